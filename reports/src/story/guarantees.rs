//! Names the violated guarantees, and the conditions under which they were tested.

use checker::history::FaultAction;
use checker::history::words::verb;
use checker::verdict::{CheckReport, Exit, Finding, FindingKind, Guarantee, Judgement, Verdict};
use serde::{Deserialize, Serialize};

use super::observed;
use super::{Crash, DatabaseEvidence, FailedStep, Proof, Story, crashes, failed_steps, sentence};
use crate::faults::{locations, required_stages};
use crate::recorded::Recorded;
use crate::{StackFrame, grouped};

pub(crate) const NOT_LINEARIZABLE: &str = "The history is not linearizable.";

/// The guarantees that a run's verdict is about, and the conditions under which they were tested.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Guarantees {
    /// The names of the violated guarantees.
    pub violated: Vec<String>,
    /// The name of the guarantee that [`Story::proof`] is about.
    pub proved: String,
    /// The number of missing acknowledged writes, for each group of members that lacks the same ones.
    pub lost_writes: Vec<u64>,
    /// For a pass, the number of operations in its linearizable history.
    pub operations: Option<u64>,
    /// The requests that fit no order, unless they are [`Story::proof`].
    pub counterexample: Option<Proof>,
    /// Whether the counterexample shows a known bug that does not explain the headline.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_counterexample_unrelated: bool,
    /// Whether the counterexample follows [`Story::proof`], since it is not the clearest proof of the headline.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_counterexample_second: bool,
    /// The number of members with which the cluster started. Only the terminal shows it.
    #[serde(skip)]
    pub(crate) members: Option<u32>,
    /// The faults other than crashes: all that landed in a pass, or those that were active around a violation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) landed: Option<String>,
    /// Equal for the violations that probably have the same cause.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) failure: String,
    /// If the headline is about a panic, the frames that identify it, innermost first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub frames: Vec<StackFrame>,
    /// Whether members were switched to another release. [`Story::store`] then names both.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) changed_release: bool,
    /// The event that the first sentence of [`Story::about`] names. It precedes the proofs of the headline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trigger: Option<Trigger>,
    /// The sentence of [`Story::about`] that describes the known bug, if one bug explains the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The sentences of [`Story::about`] before `cause`. Empty without a cause.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub before_cause: String,
    /// The members whose databases differ from a replay of the WAL.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub differ_from_replay: Vec<String>,
    /// The crashes that the plan caused. For a long run, those of the reported segment.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub crashes: Vec<Crash>,
    /// For a pass, how the cluster reacted: its elections, snapshots and lost leases. For a long run, in the reported segment.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub observed: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed_steps: Vec<FailedStep>,
    /// The stages at which an armed fault fired, and the failpoints of faults that have no other location.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reached: Vec<String>,
    /// The stages and such failpoints at which a fault was armed, and never fired.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missed: Vec<String>,
}

/// The fault after which a member went wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    pub member: String,
    /// In nanoseconds since the start of the run.
    pub at: u64,
}

impl Guarantees {
    /// Everything that needs no records.
    pub fn of(judgement: &Judgement) -> Self {
        let lost_writes = violations(judgement, Guarantee::Durable)
            .filter(|finding| finding.finding_kind() == Some(FindingKind::Lost))
            .map(|finding| finding.facts.writes as u64)
            .filter(|writes| *writes > 0);
        let operations = if judgement.verdict == Verdict::Holds {
            check(judgement, Guarantee::Linearizable, Verdict::Holds)
                .and_then(|check| check.figures.iter().find(|(name, _)| name == "operations"))
        } else {
            None
        };
        let proved = sentence::leading(judgement)
            .filter(|(check, _)| check.verdict == Verdict::Violated)
            .map(|(check, _)| check.guarantee.to_string());
        Self {
            violated: judgement.broken().map(|name| name.to_string()).collect(),
            proved: proved.unwrap_or_default(),
            lost_writes: lost_writes.collect(),
            operations: operations.map(|(_, count)| *count),
            ..Self::default()
        }
    }

    /// Like [`Self::of`], with what the plan did and how the cluster reacted.
    pub(super) fn of_records(recorded: &Recorded<'_>) -> Self {
        let judgement = recorded.report.judgement;
        let mut guarantees = Self::of(judgement);
        guarantees.crashes = crashes::Locator::new(recorded).crashes();
        let plan = recorded.report.plan;
        guarantees.members = Some(plan.cluster.members);
        let mut reached = locations(plan, &recorded.faults, FaultAction::Hit.name());
        if recorded.segment.is_some()
            && [Exit::Holds, Exit::Known].contains(&Exit::of(judgement.exit))
        {
            // The hits may be in earlier segments. Without them, the run would be inconclusive.
            reached.extend(required_stages(plan));
        }
        let armed = locations(plan, &recorded.faults, "arm");
        guarantees.missed = armed.difference(&reached).cloned().collect();
        guarantees.reached = reached.into_iter().collect();
        guarantees.failed_steps = failed_steps::of(recorded.run.steps());
        if judgement.verdict == Verdict::Holds {
            guarantees.observed = observed::of(recorded);
            guarantees.landed = observed::landed_faults(recorded);
        }
        guarantees
    }

    /// The part of the databases' evidence that decides which members are blamed.
    pub(crate) fn replay(&self) -> DatabaseEvidence {
        DatabaseEvidence {
            faulty: self.differ_from_replay.clone(),
            write: None,
        }
    }

    /// For results that have only the names.
    pub fn of_names(violated: &[String]) -> Self {
        Self {
            violated: violated.to_vec(),
            ..Self::default()
        }
    }

    /// The line below the headline: `Violated: linearizable, converges.` Empty for an inconclusive run.
    pub fn line(&self) -> String {
        if let Some(operations) = self.operations {
            let noun = verb(operations as usize, "operation", "operations");
            return format!(
                "The history of {} {noun} is linearizable.",
                grouped(operations)
            );
        }
        if self.violated.is_empty() {
            return String::new();
        }
        let names: Vec<_> = self
            .violated
            .iter()
            .map(|name| format!("{name}{}", self.extent(name)))
            .collect();
        format!("Violated: {}.", names.join(", "))
    }

    /// The text after a guarantee's name in [`Self::line`].
    pub(crate) fn extent(&self, name: &str) -> String {
        match self.lost_writes.iter().max() {
            Some(most) if name == Guarantee::Durable.name() => {
                // A lost write that was overwritten is not counted.
                let noun = verb(*most as usize, "write", "writes");
                format!(" (at least {} acknowledged {noun} missing)", grouped(*most))
            }
            _ => String::new(),
        }
    }
}

impl Story {
    /// The proofs, each with the name of its guarantee. The counterexample is first, unless the guarantees say otherwise.
    pub(crate) fn proofs(&self) -> impl Iterator<Item = (&str, &Proof)> {
        let guarantees = &self.guarantees;
        let mut proofs = [
            (Guarantee::Linearizable.name(), &guarantees.counterexample),
            (guarantees.proved.as_str(), &self.proof),
        ];
        if guarantees.is_counterexample_unrelated || guarantees.is_counterexample_second {
            proofs.reverse();
        }
        proofs
            .into_iter()
            .filter_map(|(name, proof)| Some((name, proof.as_ref()?)))
    }
}

fn check(judgement: &Judgement, guarantee: Guarantee, verdict: Verdict) -> Option<&CheckReport> {
    judgement
        .checks
        .iter()
        .find(|check| check.guarantee == guarantee && check.verdict == verdict)
}

pub(super) fn violations(
    judgement: &Judgement,
    guarantee: Guarantee,
) -> impl Iterator<Item = &Finding> {
    check(judgement, guarantee, Verdict::Violated)
        .into_iter()
        .flat_map(|check| &check.findings)
        .filter(|finding| finding.kind.is_some())
}
