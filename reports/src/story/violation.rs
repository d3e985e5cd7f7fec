//! The one violation that a summary tells.
//!
//! A broken member usually violates several guarantees, and each finding has its own members and times. A summary that
//! mixes them contradicts itself. So [`Violation`] selects one finding, and settles its proofs, members and time. The
//! headline, the sentences below it and the context are all derived from that value.

use checker::history::go_trace::Frame;
use checker::history::{CrashWindow, DefectSymptom, Purpose, Response};
use checker::judge::DefectiveMember;
use checker::verdict::{CheckReport, Finding, FindingKind, Guarantee, Verdict};
use scenarios::bugs;

use super::blame::{first_outvoted, involved_members};
use super::context::last_write;
use super::counterexample::Counterexample;
use super::revocation::Revocation;
use super::{Blame, DatabaseEvidence, Proof, panics, proof, sentence};
use crate::recorded::Recorded;

pub(super) struct Violation<'a> {
    pub(super) check: &'a CheckReport,
    pub(super) finding: &'a Finding,
    /// The members that are known to be faulty.
    pub(super) odd: Vec<String>,
    /// The members that the summary is about: the faulty ones if known, or else those on which the violation was seen.
    /// Empty if it is about the whole cluster.
    pub(super) members: Vec<String>,
    /// The leader, if the violation is in a task that only the leader has. It is then the only one of `members`.
    pub(super) leader: Option<&'a str>,
    /// When the proof's wrong response arrived or, if a faulty member showed the same failure earlier, that time.
    pub(super) since: Option<u64>,
    /// When the faulty member got its recorded defect. `since` is not earlier.
    pub(super) damaged_at: Option<u64>,
    pub(super) proof: Option<Proof>,
    pub(super) crash_window: Option<&'a CrashWindow>,
    /// The frames of the crash, if the finding is about one.
    pub(super) frames: Vec<Frame>,
    pub(super) revocation: Option<Revocation<'a>>,
    pub(super) counterexample: Option<Counterexample<'a>>,
}

impl<'a> Violation<'a> {
    /// `None` if no guarantee is violated.
    pub(super) fn of(recorded: &Recorded<'a>, databases: &DatabaseEvidence) -> Option<Self> {
        let (check, leading) = sentence::leading(recorded.report.judgement)?;
        if check.verdict != Verdict::Violated {
            return None;
        }
        let finding = plainest_form(recorded, check, leading);
        let blame = Blame::of(recorded, check.guarantee, finding, databases);
        let proof = proof::of(recorded, check.guarantee, finding, &blame, databases);
        let odd = blame.members.clone();
        let wrong_response = proof.as_ref().and_then(Proof::wrong_response);
        let crash_states = recorded.run.crash_states();
        let crash_window = crash_states.and_then(|record| finding.crash_window(record));
        let proved_at = wrong_response.and_then(|request| request.until);
        let damaged_at = match wrong_response {
            Some(request) => {
                blame.damaged_since(&request.member, proved_at.unwrap_or(request.from))
            }
            None => odd
                .first()
                .and_then(|member| blame.damaged_since(member, finding.at?)),
        };
        let is_lasting = matches!(check.guarantee, Guarantee::Converges | Guarantee::Live);
        let since = match crash_window {
            Some(window) => Some(window.crashed_at()),
            // Unless a member is broken, each wrong response is a failure of its own.
            None if odd.is_empty() && !is_lasting => proved_at.or(finding.at),
            None => first_sign(recorded, check, finding, &odd, damaged_at)
                .into_iter()
                .chain(proved_at)
                .min(),
        };
        let leader = responsible_leader(recorded, finding);
        let members = if !odd.is_empty() {
            odd.clone()
        } else if let Some(leader) = leader {
            vec![leader.to_owned()]
        } else if let Some(request) = wrong_response {
            vec![request.member.clone()]
        } else if is_about_cluster(check.guarantee, finding) {
            Vec::new()
        } else {
            finding.members.clone()
        };
        let mut violation = Self {
            check,
            finding,
            odd,
            members,
            leader,
            since,
            damaged_at,
            proof,
            crash_window,
            frames: panics::frames_of(recorded, check.guarantee, finding),
            revocation: Revocation::behind(recorded, finding),
            counterexample: None,
        };
        violation.counterexample = Counterexample::of(recorded, &violation);
        if let Some(counterexample) = &violation.counterexample
            && counterexample.is_first
        {
            violation.since = since
                .into_iter()
                .chain(counterexample.proof.completed_at())
                .min();
        }
        Some(violation)
    }

    /// The proof that a summary shows first.
    pub(super) fn first_proof(&self) -> Option<&Proof> {
        match &self.counterexample {
            Some(counterexample) if counterexample.is_first => Some(&counterexample.proof),
            _ => self.proof.as_ref(),
        }
    }

    /// When the trouble began. An outage is reported only after a long wait, so it begins within a second of the last acknowledged write.
    pub(super) fn onset(&self, recorded: &Recorded<'_>) -> Option<u64> {
        let seen = self.damaged_at.or(self.since).or(self.finding.at)?;
        if self.check.guarantee != Guarantee::Live {
            return Some(seen);
        }
        let mut members = recorded.members.clone();
        members.retain(|member| {
            self.members.is_empty() || self.members.iter().any(|name| name == member)
        });
        Some(
            last_write(recorded, &members, seen)
                .map_or(seen, |write| seen.min(write.at + 1_000_000_000)),
        )
    }
}

/// The finding of the first screen's first proof, on which the timeline opens.
pub(crate) fn first_finding<'a>(
    recorded: &Recorded<'a>,
    databases: &DatabaseEvidence,
) -> Option<&'a Finding> {
    let violation = Violation::of(recorded, databases)?;
    match violation.counterexample {
        Some(counterexample) if counterexample.is_first => Some(counterexample.finding),
        _ => Some(sentence::leading(recorded.report.judgement)?.1),
    }
}

/// The defect of the known bug to which the verdict attributes a finding, or else of the planted bug.
pub(super) fn defect_of(recorded: &Recorded<'_>, finding: &Finding) -> Option<DefectSymptom> {
    let planted = recorded.report.plan.planted.as_ref();
    let name = finding
        .issue
        .clone()
        .or_else(|| Some(bugs::named(&planted?.issue)))?;
    let bug = bugs::record().iter().find(|bug| bug.name() == name)?;
    Some(bug.defect.as_ref()?.symptom)
}

/// Whether a finding says that members have different revisions or key-values.
pub(super) fn is_different_data(guarantee: Guarantee, finding: &Finding) -> bool {
    guarantee == Guarantee::Converges
        && matches!(
            finding.finding_kind(),
            Some(FindingKind::Revision | FindingKind::Content)
        )
}

/// Whether a finding compares responses from before the final reads. The difference may be gone at the end.
pub(super) fn precedes_final_reads(recorded: &Recorded<'_>, finding: &Finding) -> bool {
    use Purpose::{Boundary, ConvergenceContent, ConvergenceHash, ConvergenceStatus};
    let cited = finding.cited().filter_map(|id| recorded.run.op(id));
    let purposes: Vec<_> = cited.map(|op| op.purpose).collect();
    purposes.len() > 1
        && purposes.iter().all(|purpose| {
            !matches!(
                purpose,
                None | Some(Boundary | ConvergenceContent | ConvergenceHash | ConvergenceStatus)
            )
        })
}

/// The removed member, if a finding about different data compares its database with the final members.
pub(super) fn removed_member<'f>(recorded: &Recorded<'_>, finding: &'f Finding) -> Option<&'f str> {
    let [member] = finding.members.as_slice() else {
        return None;
    };
    let removed = recorded.run.roster().removed;
    removed.contains_key(member.as_str()).then_some(member)
}

/// Prefers different data to the different hashes that follow from it. A finding about revisions cites every member that
/// it compares, whereas one about contents cites only two. If all members differ, it prefers the first that was damaged.
fn plainest_form<'a>(
    recorded: &Recorded<'_>,
    check: &'a CheckReport,
    leading: &'a Finding,
) -> &'a Finding {
    let defects = DefectiveMember::all_of(recorded.report.judgement);
    let first_damaged = defects.first().map(|defect| defect.member.clone());
    let first_damaged = first_damaged.or_else(|| first_outvoted(recorded));
    let omits_first_damaged = |other: &Finding| {
        leading.odd.is_empty()
            && first_damaged
                .as_ref()
                .is_some_and(|first| !involved_members(recorded, other).contains(first))
    };
    check
        .findings
        .iter()
        .filter(|other| other.issue == leading.issue && is_different_data(check.guarantee, other))
        .min_by_key(|other| {
            (
                omits_first_damaged(other),
                other.finding_kind() != Some(FindingKind::Revision)
                    || other.members != leading.members,
            )
        })
        .unwrap_or(leading)
}

/// Whether a finding that blames no member names only an arbitrary one of those that it concerns: one of an unavailable
/// majority, of members that all differ, or of those whose log lines were counted.
fn is_about_cluster(guarantee: Guarantee, finding: &Finding) -> bool {
    match finding.finding_kind() {
        Some(FindingKind::LogLine) => true,
        Some(FindingKind::OwnContent) => false,
        // Early formats have no kinds, and list the faulty members in `members`.
        None => guarantee == Guarantee::Live,
        _ => matches!(guarantee, Guarantee::Live | Guarantee::Converges),
    }
}

/// The leader that failed to expire a lease; other members only reported that the lease existed. `None` unless the
/// Status responses of the preceding seconds, for which the lease was overdue, agree on it.
fn responsible_leader<'a>(recorded: &Recorded<'a>, finding: &Finding) -> Option<&'a str> {
    const STABLE_NS: u64 = 5_000_000_000;
    if finding.finding_kind() != Some(FindingKind::Outlived) {
        return None;
    }
    let at = finding.at?;
    let mut reports: Vec<_> = recorded
        .run
        .asked()
        .filter_map(|asked| match asked.outcome.response()? {
            Response::Status(status) => Some((asked.until, status.leader)),
            _ => None,
        })
        .collect();
    reports.sort_unstable();
    // Status is not polled all the time, so the responses just outside the period count too.
    let start = reports.partition_point(|(time, _)| *time < at.saturating_sub(STABLE_NS));
    let end = reports.partition_point(|(time, _)| *time <= at);
    let mut leaders = reports
        .iter()
        .take(end + 1)
        .skip(start.saturating_sub(1))
        .map(|(_, leader)| *leader);
    let leader = leaders.next()?;
    if leader == 0 || leaders.any(|other| other != leader) {
        return None;
    }
    let (name, _) = recorded
        .known
        .iter()
        .find(|(_, member)| member.id == leader)?;
    Some(name)
}

/// When the first wrong message of the leading finding's failure arrived.
pub(super) fn first_sign(
    recorded: &Recorded<'_>,
    leading: &CheckReport,
    finding: &Finding,
    odd: &[String],
    damaged_at: Option<u64>,
) -> Option<u64> {
    // Different crashes and limits are not signs of one failure.
    if matches!(
        leading.guarantee,
        Guarantee::ProcessStaysUp | Guarantee::Limits
    ) {
        return finding.at;
    }
    let is_divergence = is_divergence(leading.guarantee);
    let checks = recorded.report.judgement.checks.iter().filter(|check| {
        check.guarantee == leading.guarantee
            || is_divergence && shows_divergence(check.guarantee)
            // The probes of `auth-consistent` come last, long after a client was first rejected.
            || leading.guarantee == Guarantee::AuthConsistent && check.guarantee == Guarantee::Permitted
    });
    let related = checks.flat_map(|check| &check.findings).filter(|other| {
        other.kind.is_some()
            && other.issue == finding.issue
            && other.is_harmless() == finding.is_harmless()
            && (odd.is_empty() || involves(other, odd))
    });
    let times = related.flat_map(|other| [other.since, other.at]);
    times.filter(|at| *at >= damaged_at).flatten().min()
}

/// Whether a member that violates this guarantee has a different state from the others.
pub(super) fn is_divergence(guarantee: Guarantee) -> bool {
    use Guarantee as G;
    matches!(
        guarantee,
        G::Converges | G::Durable | G::Linearizable | G::AuthConsistent
    )
}

/// Whether a violation of this guarantee can be the first sign of a divergence.
fn shows_divergence(guarantee: Guarantee) -> bool {
    use Guarantee as G;
    is_divergence(guarantee)
        || matches!(
            guarantee,
            G::Watch | G::Serializable | G::RefusedHasNoEffect
        )
}

/// Whether a finding blames one of `members` or, if it blames no member, concerns one.
fn involves(finding: &Finding, members: &[String]) -> bool {
    let named = if finding.odd.is_empty() {
        &finding.members
    } else {
        &finding.odd
    };
    named.iter().any(|member| members.contains(member))
}
