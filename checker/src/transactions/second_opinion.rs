//! Checks a recorded history for list-append anomalies, independently of the main linearizability check.

use super::projection::{Projection, project};
use super::{Anomaly, Figures, Names, Options, Outcome, Status, check};
use crate::history::{ObservationRecord, Record};
use crate::run::OperationId;
use crate::verdict::{Finding, Kind};

pub const ENGINE: &str = "list-append 1";

/// The result of the list-append check. An anomaly proves a violation. If the revision-order check holds for the same
/// history, one of the two checks has a bug.
#[derive(Clone, Debug, PartialEq)]
pub struct SecondOpinion {
    pub violations: Vec<Finding>,
    /// Statistics of the check; all zero if no key holds a list.
    pub figures: Figures,
    /// Whether strict serializability was proved by replaying a serial order.
    pub proved: bool,
    /// The number of lists that were skipped because their keys were also written by requests other than appends.
    pub spoiled: u64,
}

/// Checks the list transactions in a recorded history. Uses revisions only to match guards with earlier reads.
pub fn second_opinion(
    history: &[Record],
    observations: &[ObservationRecord],
    options: &Options,
) -> SecondOpinion {
    let projection = project(history, observations);
    let checked = check(&projection.transactions, options);
    let proved = matches!(checked.outcome, Outcome::Holds { .. });
    let violations = match checked.outcome {
        Outcome::Violated { anomalies, .. } => anomalies
            .iter()
            .map(|anomaly| finding(&projection, anomaly))
            .collect(),
        Outcome::Holds { .. } | Outcome::Inconclusive { .. } => Vec::new(),
    };
    SecondOpinion {
        violations,
        figures: checked.figures,
        proved,
        spoiled: projection.spoiled,
    }
}

impl SecondOpinion {
    /// The statistics by name, for reports; empty if no key holds a list.
    pub fn named_figures(&self) -> Vec<(String, u64)> {
        let figures = &self.figures;
        if figures.keys + self.spoiled == 0 {
            return Vec::new();
        }
        let named = [
            ("list transactions", figures.committed),
            ("list transactions aborted", figures.aborted),
            ("list transactions unknown and unseen", figures.unseen),
            ("lists", figures.keys),
            ("lists skipped", figures.keys_skipped + self.spoiled),
            ("list dependencies", figures.edges),
            ("list order replayed", u64::from(self.proved)),
        ];
        named
            .into_iter()
            .map(|(name, figure)| (name.to_owned(), figure))
            .collect()
    }
}

fn name_of(projection: &Projection<'_>, at: usize) -> String {
    match projection.origins[at] {
        OperationId::History(id) => format!("operation {id}"),
        OperationId::Observation(id) => format!("observation {id}"),
    }
}

fn finding(projection: &Projection<'_>, anomaly: &Anomaly) -> Finding {
    let names = Names {
        transaction: &|at| name_of(projection, at),
        key: &|key| projection.keys[key as usize].to_string(),
        element: &|element| element.to_string(),
    };
    let involved = anomaly.transactions();
    let mut explanation = anomaly.sentences(&names);
    for at in &involved {
        let transaction = &projection.transactions[*at];
        let end = match (transaction.ret, transaction.status) {
            (Some(ret), Status::Aborted) => format!("failed at {ret} ns"),
            (Some(ret), _) => format!("returned at {ret} ns"),
            (None, _) => "result unknown".to_owned(),
        };
        let name = name_of(projection, *at);
        explanation.push(format!("{name}: sent at {} ns, {end}.", transaction.call));
    }
    let (mut operations, mut observations) = (Vec::new(), Vec::new());
    for at in &involved {
        match projection.origins[*at] {
            OperationId::History(id) => operations.push(id),
            OperationId::Observation(id) => observations.push(id),
        }
    }
    operations.dedup();
    observations.dedup();
    let ends = involved.iter().map(|at| &projection.transactions[*at]);
    let mut keys = anomaly.keys();
    keys.sort_unstable();
    keys.dedup();
    Finding {
        title: anomaly.title(&names),
        explanation,
        operations,
        observations,
        keys: keys.into_iter().map(|key| (names.key)(key)).collect(),
        at: ends.map(|t| t.ret.unwrap_or(t.call)).max(),
        kind: Some(Kind {
            request: "txn".to_owned(),
            ..Kind::new(anomaly.finding_kind())
        }),
        ..Finding::default()
    }
}
