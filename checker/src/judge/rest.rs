//! Judges a run again without its damaged members.
//!
//! A member whose state is wrong violates most guarantees, and no rule can say which of its wrong responses are consequences.
//! So none tries. The member is [left out](Run::records_without) from its damage on, and the checks run again. The violations
//! that are gone belong to the cause of the damage, which is a known bug or a corrupted value. Those that remain do not.
//!
//! A damaged member's failed expectations belong to the bug too, and so does etcd's own detection of the damage. Any other
//! crash must match a signature. Damage ends with a restore from a sound member; injected damage also ends when the
//! database is replaced. Without etcd's `info` log, every member that joined or fell behind counts as having received a snapshot.
//! If a bug loses the last writes of the whole cluster, only the responses from those writes to the restart are left
//! out. If a deposed leader has revoked leases, nothing is left out, and its [`revocations`] are added as requests.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::excuses::{self, Cause};
use super::majority::withdraw_disproved_blame;
use super::{OF_RESPONSES, Options, run_every_check};
use crate::history::words::{and, moment};
use crate::history::{Asked, ObservationRecord, ProcessEventKind};
use crate::known::defects::{self, Occurrence};
use crate::known::{
    self, BugCause, Excuse, KnownBug, Members, Names, Part, Rejudged, Violation, leader_before,
    revocations,
};
use crate::run::{Damage, Run, WalEntry};
use crate::verdict::{CheckReport, Finding, FindingKind, Guarantee, Verdict};

/// How often a signature may add damage. The run is judged again each time.
const SUSPICIONS_MAX: usize = 8;

/// The guarantees whose violations do not follow from responses alone.
const NOT_REJUDGED: [Guarantee; 4] = [
    Guarantee::ProcessStaysUp,
    Guarantee::Live,
    Guarantee::Limits,
    Guarantee::Recovers,
];

/// Why members are left out.
pub(super) enum Source<'b> {
    Bug(Occurrence<'b>),
    Injected(Cause, Vec<Damage>),
}

/// What a violation of a damaged member belongs to.
pub(super) enum Owner<'r, 'b> {
    Bug(&'r BugCause<'b>),
    Injected(&'r Cause),
}

impl<'b> Source<'b> {
    fn damage(&self) -> &[Damage] {
        match self {
            Self::Bug(occurrence) => &occurrence.damage,
            Self::Injected(_, damage) => damage,
        }
    }

    fn owner(&self) -> Owner<'_, 'b> {
        match self {
            Self::Bug(occurrence) => Owner::Bug(&occurrence.cause),
            Self::Injected(cause, _) => Owner::Injected(cause),
        }
    }

    /// Whether one of these members was damaged when a finding's evidence arose.
    fn has_part_in(&self, run: &Run<'_>, finding: &Finding, members: &Names) -> bool {
        let mut damage = self.damage().iter();
        damage.any(|damage| members.contains(&damage.member) && damage.has_part_in(run, finding))
    }

    /// Whether a violation is on a damaged member, while it was damaged.
    fn covers(&self, violation: &Violation<'_>) -> bool {
        let is_explicable = match (violation.guarantee, self) {
            // A scenario's limits state how the store must react to injected damage.
            (Guarantee::Limits, Self::Injected(..)) => false,
            (Guarantee::Limits, Self::Bug(_)) => !violation.finding.members.is_empty(),
            (Guarantee::ProcessStaysUp, _) => false,
            _ => true,
        };
        let covers = |damage: &Damage| {
            let excuse = Excuse {
                cause: (),
                members: Members::one(&damage.member),
                since: damage.since,
                until: damage.until,
                part: Part::Guarantees(vec![violation.guarantee]),
            };
            excuse.covers(violation)
        };
        is_explicable && self.damage().iter().any(covers)
    }
}

/// A run without its damaged members.
#[derive(Default)]
pub(super) struct Rest<'b> {
    sources: Vec<Source<'b>>,
    /// The requests that stand for a deposed leader's revocations.
    added: Vec<Asked>,
    /// The checks' reports on the rest. Empty if no member is damaged.
    reports: Vec<CheckReport>,
}

impl<'b> Rest<'b> {
    /// Finds the damaged members of a run with these reports, and judges the run without them.
    pub(super) fn of(
        run: &Run<'_>,
        options: &Options<'_>,
        bugs: &'b [KnownBug],
        whole: &[CheckReport],
    ) -> Self {
        let denials =
            defects::of_denials(run, whole.iter().flat_map(CheckReport::violations), bugs);
        let recorded = defects::recorded(run, bugs)
            .into_iter()
            .chain(denials)
            .map(Source::Bug);
        let injected = excuses::corrupted_values(run).into_iter();
        let injected = injected.map(|(cause, damage)| Source::Injected(cause, damage));
        let (revoked, added) = revocations::of_deposed_leaders(run, bugs).unzip();
        let mut rest = Self {
            sources: recorded
                .chain(injected)
                .chain(revoked.map(Source::Bug))
                .collect(),
            added: added.unwrap_or_default(),
            reports: Vec::new(),
        };
        if !rest.sources.is_empty() {
            rest.judge(run, options);
        }
        let undoing = excuses::of_undone_writes(run);
        let is_undone =
            |violation: &Violation<'_>| undoing.iter().any(|excuse| excuse.covers(violation));
        for _ in 0..SUSPICIONS_MAX {
            let mut findings = rest.findings(run, whole);
            findings.retain(|found| {
                found.rejudged != Rejudged::Gone && found.guarantee != Guarantee::Recovers
            });
            let violations: Vec<_> = findings.iter().map(|found| found.violation(run)).collect();
            let Some(occurrence) =
                defects::suspected(run, &violations, bugs, &rest.damage(), is_undone)
            else {
                break;
            };
            rest.sources.push(Source::Bug(occurrence));
            rest.judge(run, options);
        }
        rest
    }

    fn damage(&self) -> Vec<Damage> {
        let all = self.sources.iter().flat_map(Source::damage);
        all.cloned().collect()
    }

    /// The members that are still damaged at the end.
    fn lost_members(&self) -> Names {
        let lasting = self
            .damage()
            .into_iter()
            .filter(|damage| damage.until.is_none());
        lasting.map(|damage| damage.member).collect()
    }

    /// The members that known bugs have damaged at any time.
    pub(super) fn damaged_by_bugs(&self) -> Names {
        let damage = self.occurrences().flat_map(|own| &own.damage);
        damage.map(|damage| damage.member.clone()).collect()
    }

    fn judge(&mut self, run: &Run<'_>, options: &Options<'_>) {
        let mut records = run.records_without(&self.damage());
        let added = self.added.iter().cloned().map(ObservationRecord::Asked);
        records.observations.list.extend(added);
        let mut rest = run.part(&records);
        rest.unjudged_members = self.lost_members();
        (self.reports, _) = run_every_check(&mut rest, options);
    }

    fn report(&self, guarantee: Guarantee) -> Option<&CheckReport> {
        self.reports
            .iter()
            .find(|report| report.guarantee == guarantee)
    }

    /// The violations of the whole run, and those that only the rest shows.
    pub(super) fn findings(&self, run: &Run<'_>, whole: &[CheckReport]) -> Vec<RejudgedFinding> {
        let mut findings = Vec::new();
        for report in whole {
            let guarantee = report.guarantee;
            let remaining: Vec<_> = match self.report(guarantee) {
                // Fewer responses prove no more than all of them.
                Some(rest) if is_open(report) => rest.violations().collect(),
                _ => report.violations().collect(),
            };
            let kept = if NOT_REJUDGED.contains(&guarantee) {
                Rejudged::Impossible
            } else {
                Rejudged::Remains
            };
            let gone = report
                .violations()
                .filter(|finding| !remaining.iter().any(|other| is_same(finding, other)))
                .map(|finding| (finding, Rejudged::Gone));
            let remaining = remaining.iter().map(|finding| (*finding, kept));
            for (finding, rejudged) in remaining.chain(gone) {
                let mut finding = finding.clone();
                if rejudged == Rejudged::Gone {
                    let defective = self.defective_members(run, &finding);
                    withdraw_disproved_blame(&mut finding, &defective);
                }
                findings.push(RejudgedFinding::new(run, guarantee, &finding, rejudged));
            }
        }
        findings
    }

    /// The cause of the damage to which a violation belongs, if any.
    pub(super) fn owner(&self, run: &Run<'_>, violation: &Violation<'_>) -> Option<Owner<'_, 'b>> {
        let covering = self.sources.iter().find(|source| source.covers(violation));
        let source = match violation.rejudged {
            Rejudged::Gone => self.closest(run, violation),
            Rejudged::Impossible => covering.or_else(|| self.acting_on_all(run, violation)),
            Rejudged::Remains => self.acting_on_all(run, violation),
        };
        Some(source?.owner())
    }

    /// The damage of a member that a violation blames, or else cites, or else may depend on.
    fn closest(&self, run: &Run<'_>, violation: &Violation<'_>) -> Option<&Source<'b>> {
        let finding = violation.finding;
        let blamed = finding.odd.iter().cloned().collect();
        let cited = known::involved(run, finding);
        let is_revoked = run
            .wal_entry_of(finding)
            .is_some_and(WalEntry::is_of_deposed_leader);
        self.sources.iter().min_by_key(|source| {
            Reverse((
                is_revoked && source.damage().is_empty(),
                source.has_part_in(run, finding, &blamed),
                source.has_part_in(run, finding, &cited),
                source.covers(violation),
            ))
        })
    }

    /// The damage that causes a violation on any member: etcd detects it, a damaged leader expires the wrong leases, and
    /// nobody serves while the damaged members of a quorum are down.
    fn acting_on_all(&self, run: &Run<'_>, violation: &Violation<'_>) -> Option<&Source<'b>> {
        let finding = violation.finding;
        let at = finding.at.unwrap_or(u64::MAX);
        let is_cause = |damage: &Damage| match (violation.guarantee, finding.finding_kind()) {
            _ if finding.facts.follows_violation => damage.since <= at,
            (Guarantee::Lease, _) => {
                damage.lasts_at(at) && leader_before(run, finding) == Some(&damage.member)
            }
            (Guarantee::Live, Some(FindingKind::Unserved)) => {
                damage.since <= at && self.is_quorum_down(run, at)
            }
            _ => false,
        };
        let mut sources = self.sources.iter();
        sources.find(|source| source.damage().iter().any(is_cause))
    }

    /// Returns the guarantees that only the damaged members keep from holding. If a check is inconclusive on the rest too,
    /// notes that in its report on the whole run.
    pub(super) fn settle(&self, run: &Run<'_>, whole: &mut [CheckReport]) -> BTreeSet<Guarantee> {
        let lost = self.lost_members();
        let has_sound_voter = run
            .roster()
            .voters
            .iter()
            .any(|voter| !lost.contains(*voter));
        let mut settled = BTreeSet::new();
        for report in whole.iter_mut().filter(|report| is_open(report)) {
            let Some(rest) = self.report(report.guarantee) else {
                continue;
            };
            // A cluster without a sound member has no final state.
            let can_be_judged = has_sound_voter || OF_RESPONSES.contains(&report.guarantee);
            if !can_be_judged || rest.rest.unwrap_or(rest.verdict) != Verdict::Inconclusive {
                settled.insert(report.guarantee);
            } else if report.verdict == Verdict::Violated {
                report.rest = Some(Verdict::Inconclusive);
                let title = format!("without the damaged members, {}", rest.summary);
                report.findings.push(Finding::new(title, Vec::new()));
            }
        }
        settled
    }

    /// Whether so many damaged voters have exited that the others have no quorum.
    fn is_quorum_down(&self, run: &Run<'_>, at: u64) -> bool {
        let has_exited = |member: &str| {
            let events = run
                .all_processes()
                .filter(|event| event.member == member && event.at <= at);
            events
                .last()
                .is_some_and(|event| event.event != ProcessEventKind::Started)
        };
        let voters = run.roster().voters;
        let mut down = self.lost_members();
        down.retain(|member| voters.contains(member.as_str()) && has_exited(member));
        2 * down.len() >= voters.len()
    }

    pub(super) fn has_occurred(&self, bug: &str) -> bool {
        self.occurrences().any(|own| own.cause.bug.name == bug)
    }

    pub(super) fn occurrences(&self) -> impl Iterator<Item = &Occurrence<'b>> {
        self.sources.iter().filter_map(|source| match source {
            Source::Bug(occurrence) => Some(occurrence),
            Source::Injected(..) => None,
        })
    }

    /// The members whose recorded or copied defect can have caused a finding. Empty if any damage is only suspected.
    fn defective_members(&self, run: &Run<'_>, finding: &Finding) -> Names {
        let is_proven = |source: &Source<'_>| matches!(source, Source::Bug(occurrence) if occurrence.defect.is_some());
        if self.sources.iter().all(is_proven) {
            let mut damage = self.damage();
            damage.retain(|damage| damage.until.is_none() || damage.has_part_in(run, finding));
            damage.into_iter().map(|damage| damage.member).collect()
        } else {
            Names::new()
        }
    }

    /// A sentence that gives the first recorded defect.
    pub(super) fn describe_defect(&self) -> Option<String> {
        self.occurrences().find_map(|own| {
            Some(format!(
                "The defect of {}: {}.",
                own.cause.bug.name,
                own.defect.as_ref()?
            ))
        })
    }

    /// A sentence that says whose violations are attributed to the bugs. It does not say when a suspected damage began,
    /// since that time is only the earliest possible one.
    pub(super) fn describe_attribution(&self) -> String {
        let damage = self.occurrences().flat_map(|own| &own.damage);
        let ends: Option<Vec<_>> = damage.map(|damage| damage.until).collect();
        let bugs: BTreeSet<_> = self
            .occurrences()
            .filter(|own| !own.damage.is_empty())
            .map(|own| &own.cause.bug.name)
            .collect();
        let members = self
            .damaged_by_bugs()
            .into_iter()
            .map(|member| member + "'s");
        let violations = match ends.into_iter().flatten().max() {
            Some(end) => format!("violations until {}", moment(end)),
            None => "later violations".to_owned(),
        };
        let bugs = and(bugs.iter().map(|name| name.trim_start_matches("etcd ")));
        format!("{} {violations} are attributed to {bugs}.", and(members))
    }
}

/// A violated guarantee with its finding, and what became of it in the rest.
pub(super) struct RejudgedFinding {
    guarantee: Guarantee,
    finding: Finding,
    rejudged: Rejudged,
}

impl RejudgedFinding {
    pub(super) fn new(
        run: &Run<'_>,
        guarantee: Guarantee,
        finding: &Finding,
        rejudged: Rejudged,
    ) -> Self {
        Self {
            guarantee,
            finding: known::with_context(run, guarantee, finding),
            rejudged,
        }
    }

    pub(super) fn violation(&self, run: &Run<'_>) -> Violation<'_> {
        Violation::new(run, self.guarantee, &self.finding, self.rejudged)
    }
}

fn is_open(report: &CheckReport) -> bool {
    matches!(report.verdict, Verdict::Violated | Verdict::Inconclusive)
}

/// A finding's title can differ in the rest, because it counts or names members.
fn is_same(one: &Finding, other: &Finding) -> bool {
    one.kind == other.kind
        && (one.title == other.title
            || one.cited().next().is_some() && one.cited().eq(other.cited()))
}
