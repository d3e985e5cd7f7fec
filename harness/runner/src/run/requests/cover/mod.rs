//! Derives from the API's descriptors a sequence that covers it, so that a new call or field joins the cases.
//!
//! | module | one case for each |
//! | --- | --- |
//! | `options` | call, with each pair of its options at their boundary values |
//! | `transactions` | comparison, and small shape of a transaction with each branch taken |
//! | `objects` | pair of operations on the same object, with reads before and after a restart |
//! | `access` | call, with each kind of credentials, by gRPC and through the gateway |
//!
//! The seed chooses each request's member, and which of the other cases go through the gateway or in a transaction. All
//! values are such as a client library can send: hunts try the others.

mod access;
mod builder;
mod fields;
mod fixtures;
mod objects;
mod options;
mod transactions;

use std::collections::BTreeSet;

use checker::history::{CoveredCases, ObservationRecord};
use futures_util::future::LocalBoxFuture;
use scenarios::plan::Plan;
use scenarios::stores::Without;

use self::builder::Builder;
use super::support::Support;
use super::{CheckMode, send_sequence};
use crate::nemesis::Tally;
use crate::run::progress::Progress;
use crate::sequence::{CERTIFICATE_FLAGS, Sequence, Setup};
use crate::workload::admin::Admin;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CaseKind {
    Options,
    Transaction,
    Operations,
    Access,
}

impl CaseKind {
    const ALL: [(Self, &str); 4] = [
        (Self::Options, "sets of options"),
        (Self::Transaction, "transactions"),
        (Self::Operations, "pairs of operations"),
        (Self::Access, "ways to call"),
    ];
}

struct Case {
    kind: CaseKind,
    /// The indexes of its requests in the sequence. Empty if the case is left out.
    lines: Vec<usize>,
}

pub struct Cover {
    pub sequence: Sequence,
    support: Support,
    cases: Vec<Case>,
}

impl Cover {
    /// Generates the requests for a plan that is pinned to its store.
    pub fn of(plan: &Plan) -> anyhow::Result<Self> {
        let without = Without::of_names(&plan.store.without).map_err(anyhow::Error::msg)?;
        let support = Support::of([&without]);
        let mut setup = Setup::of(plan.cluster.members, 1);
        setup.snapshot_count = Some(plan.cluster.snapshot_count);
        setup.certificates = plan.cluster.parsed_flags().has_certificate_users();
        setup.flags.clone_from(&plan.cluster.flags);
        setup
            .flags
            .retain(|flag| !CERTIFICATE_FLAGS.contains(&flag.as_str()));

        let mut builder = Builder::new(plan, &support, &setup);
        options::add_calls(&mut builder);
        transactions::add(&mut builder);
        objects::add_without_auth(&mut builder);
        access::enable_auth(&mut builder);
        objects::add_accounts(&mut builder);
        access::add(&mut builder);
        access::disable_auth(&mut builder);
        // Watches stay open, and would receive the events of all later cases.
        options::add_watches(&mut builder);
        let (lines, cases) = builder.finish();
        Ok(Self {
            sequence: Sequence { setup, lines },
            support,
            cases,
        })
    }

    fn count(&self, served: &BTreeSet<usize>) -> [CoveredCases; 4] {
        let is_covered = |case: &&Case| {
            !case.lines.is_empty() && case.lines.iter().all(|line| served.contains(line))
        };
        CaseKind::ALL.map(|(kind, what)| {
            let cases = || self.cases.iter().filter(|case| case.kind == kind);
            CoveredCases {
                what: what.to_owned(),
                covered: cases().filter(is_covered).count() as u64,
                all: cases().count() as u64,
            }
        })
    }
}

/// Takes a run through its phases with the covering requests, and records how many cases they covered.
pub(crate) fn run<'a>(
    plan: &'a Plan,
    admin: &'a Admin,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, anyhow::Result<Tally>> {
    Box::pin(async move {
        let cover = Cover::of(plan)?;
        let support = cover.support.clone();
        let mode = CheckMode::WindDown;
        let end = send_sequence(plan, admin, progress, &cover.sequence, mode, support).await?;
        for cases in cover.count(&end.served) {
            let record = ObservationRecord::CoveredCases(cases);
            admin.recorder().observe(record).await?;
        }
        Ok(end.steps)
    })
}

#[cfg(test)]
mod tests;
