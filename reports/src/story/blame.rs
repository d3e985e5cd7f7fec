//! Says which of a finding's members are faulty, and by what evidence.
//!
//! Responses that contradict each other do not show which of them is wrong. The best evidence is a WAL entry or a
//! defect that the run has recorded. Next is a replay of the WAL, and then the vote of the members. Without any of these, no member is blamed.

use checker::history::Request;
use checker::judge::DefectiveMember;
use checker::run::Op;
use checker::verdict::{Finding, Guarantee};

use super::DatabaseEvidence;
use super::guarantees::violations;
use super::revocation::Revocation;
use super::violation::is_different_data;
use crate::faults::landed;
use crate::recorded::Recorded;

pub(crate) struct Blame {
    /// The faulty members. The finding names or cites each of them, unless they are unavailable or have revoked a lease.
    pub(crate) members: Vec<String>,
    /// The run's defects, if the finding is attributed to one of them. All other members are then sound.
    defects: Vec<DefectiveMember>,
}

impl Blame {
    pub(crate) fn of(
        recorded: &Recorded<'_>,
        guarantee: Guarantee,
        finding: &Finding,
        databases: &DatabaseEvidence,
    ) -> Self {
        if let Some(revocation) = Revocation::behind(recorded, finding) {
            return Self {
                members: vec![revocation.proposer.to_owned()],
                defects: Vec::new(),
            };
        }
        let judgement = recorded.report.judgement;
        let mut defects = DefectiveMember::all_of(judgement);
        if !defects
            .iter()
            .any(|defect| Some(&defect.bug) == finding.issue.as_ref())
        {
            defects.clear();
        }
        let mut blame = Self {
            members: Vec::new(),
            defects,
        };
        let mut members = involved_members(recorded, finding);
        if blame.has_defects() {
            members.retain(|member| {
                let at = last_response(recorded, finding, member).or(finding.at);
                blame
                    .damaged_since(member, at.unwrap_or(recorded.end))
                    .is_some()
            });
        } else if guarantee == Guarantee::Live {
            let members = unavailable_minority(recorded);
            return Self { members, ..blame };
        } else if is_decided_by_replay(recorded, guarantee, finding, databases) {
            let compared = members.len();
            members.retain(|member| databases.faulty.contains(member));
            // Files that blame every member do not say whose responses are wrong.
            if members.len() == compared {
                let first = first_outvoted(recorded);
                members.retain(|member| Some(member) == first.as_ref());
            }
            return Self { members, ..blame };
        } else if guarantee == Guarantee::Durable
            || guarantee == Guarantee::Linearizable && finding.odd.is_empty()
        {
            // A diverged member acknowledges writes that the others rightly lack.
            members.retain(|member| {
                violations(judgement, Guarantee::Converges)
                    .any(|other| other.issue == finding.issue && other.odd.contains(member))
            });
        } else if is_different_data(guarantee, finding) && finding.odd.is_empty() {
            let first = first_outvoted(recorded);
            members.retain(|member| Some(member) == first.as_ref());
        } else {
            members.clear();
        }
        let is_confirmed =
            !finding.odd.is_empty() && finding.odd.iter().all(|member| members.contains(member));
        let is_only_evidence = members.is_empty() && !blame.has_defects();
        blame.members = if is_only_evidence {
            finding.odd.clone()
        } else if is_confirmed {
            // A damaged member can side with the majority by chance, such as by ending at the same revision.
            let has_replay = is_decided_by_replay(recorded, guarantee, finding, databases);
            members.retain(|member| {
                finding.odd.contains(member) || has_replay && databases.faulty.contains(member)
            });
            members
        } else {
            members
        };
        blame
    }

    /// Whether the members that are not blamed are known to be sound.
    pub(crate) fn is_known(&self) -> bool {
        self.has_defects() || !self.members.is_empty()
    }

    pub(super) fn has_defects(&self) -> bool {
        !self.defects.is_empty()
    }

    /// When a member got the first recorded defect that it has at this time.
    pub(crate) fn damaged_since(&self, member: &str, at: u64) -> Option<u64> {
        self.defects
            .iter()
            .find(|defect| defect.member == member && defect.is_damaged_at(at))
            .map(|defect| defect.since)
    }

    /// Whether a member was faulty when it responded at this time.
    pub(super) fn covers(&self, member: &str, at: u64) -> bool {
        self.members.iter().any(|name| name == member)
            && (!self.has_defects() || self.damaged_since(member, at).is_some())
    }
}

/// The member that contradicted two others before any other pair of members disagreed, if only it had met a fault by then. If all
/// members differ at the end, it diverged first.
pub(super) fn first_outvoted(recorded: &Recorded<'_>) -> Option<String> {
    let findings = violations(recorded.report.judgement, Guarantee::Linearizable);
    let mut pairs: Vec<_> = findings
        .filter(|finding| finding.members.len() == 2 && finding.at.is_some())
        .collect();
    pairs.sort_by_key(|finding| finding.at);
    let first = &pairs.first()?.members;
    let is_other_pair =
        |finding: &&&Finding| finding.members.iter().any(|member| !first.contains(member));
    let second = pairs.iter().find(is_other_pair)?;
    let common = first
        .iter()
        .find(|member| second.members.contains(member))?;
    // Two members that were damaged together can outvote a sound one.
    let mut faults = landed(&recorded.faults);
    faults.retain(|fault| Some(fault.from) <= second.at && !fault.step.is_of_delays());
    let has_met_fault =
        |member: &String| faults.iter().any(|fault| fault.members().contains(member));
    let mut members = first.iter().chain(&second.members);
    members
        .all(|member| has_met_fault(member) == (member == common))
        .then(|| common.clone())
}

/// The members that a finding names, or whose responses it cites. No sentence about it may name another.
pub(super) fn involved_members(recorded: &Recorded<'_>, finding: &Finding) -> Vec<String> {
    let cited = finding.cited().filter_map(|id| recorded.run.op(id));
    let mut members: Vec<_> = cited.map(|op| op.member.to_owned()).collect();
    members.extend_from_slice(&finding.members);
    members.sort_by_key(|name| (name.len(), name.clone()));
    members.dedup();
    members
}

/// When the last of a member's cited responses arrived.
fn last_response(recorded: &Recorded<'_>, finding: &Finding, member: &str) -> Option<u64> {
    finding
        .cited()
        .filter_map(|id| recorded.run.op(id))
        .filter(|op| op.member == member)
        .filter_map(|op| response_time(finding, op))
        .max()
}

/// When a cited request got the response that matters. A watch gets it long before its stream ends.
pub(super) fn response_time(finding: &Finding, op: &Op<'_>) -> Option<u64> {
    match op.request {
        Request::Watch(_) => finding.at,
        _ => op.ret.or(finding.at),
    }
}

/// The members that did not recover. If a majority is unavailable, no single member is blamed.
fn unavailable_minority(recorded: &Recorded<'_>) -> Vec<String> {
    let mut odd: Vec<_> = recorded
        .report
        .judgement
        .checks
        .iter()
        .filter(|check| check.guarantee == Guarantee::Live)
        .flat_map(|check| &check.findings)
        .flat_map(|finding| &finding.odd)
        .cloned()
        .collect();
    odd.sort_unstable();
    odd.dedup();
    let most = 2 * odd.len() > recorded.run.roster().members().len();
    if most { Vec::new() } else { odd }
}

/// With auth, sound members reject entries too, so the replay alone does not decide.
fn is_decided_by_replay(
    recorded: &Recorded<'_>,
    guarantee: Guarantee,
    finding: &Finding,
    databases: &DatabaseEvidence,
) -> bool {
    is_different_data(guarantee, finding)
        && !databases.faulty.is_empty()
        && !(finding.odd.is_empty() && recorded.run.auth_was_on())
}
