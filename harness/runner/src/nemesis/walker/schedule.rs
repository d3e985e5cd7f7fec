//! The plan of the open segment: generates rounds when they are needed, and keeps `plan.toml` up to date.

use std::sync::Arc;
use std::time::Instant;

use scenarios::plan::{Plan, RoundGenerator};
use scenarios::stores::Without;

use super::Tally;
use crate::cluster::Cluster;
use crate::subject::fit_topology;
use crate::system::output::write_own;
use crate::workload::traffic::ClientPool;

/// Rounds are generated one at a time, until the plan has this many generated steps. From then on it grows by an eighth
/// at a time, since it is stored each time.
const BATCHED_FROM: usize = 1_000;

pub(crate) struct Schedule {
    pub(super) plan: Plan,
    /// The index of the next step.
    pub(super) next: usize,
    pub(crate) tally: Tally,
    generator: Option<RoundGenerator>,
    cluster: Cluster,
    /// `None` if the clients are the user's.
    clients: Option<Arc<ClientPool>>,
    began: Instant,
}

impl Schedule {
    pub(crate) fn new(plan: &Plan, cluster: &Cluster, clients: Option<Arc<ClientPool>>) -> Self {
        Self {
            plan: plan.rewound(),
            next: 0,
            tally: Tally::default(),
            generator: None,
            cluster: cluster.clone(),
            clients,
            began: Instant::now(),
        }
    }

    /// Whether the next step starts a round other than the first.
    pub(super) fn starts_round(&self) -> bool {
        self.plan.rounds.binary_search(&self.next).is_ok()
    }

    /// Generates more rounds if no step is left and the plan has a source of them.
    pub(super) fn refill(&mut self) -> anyhow::Result<()> {
        if self.next < self.plan.steps.len() {
            return Ok(());
        }
        if self.generator.is_none() {
            self.generator = RoundGenerator::new(&self.plan)?;
        }
        let Some(generator) = &mut self.generator else {
            return Ok(());
        };
        let without = Without::of_names(&self.plan.store.without).unwrap_or_default();
        let program = &self.cluster.options().program;
        let fit = |round: &mut Plan| {
            // Whether these can be tested does not depend on a single round.
            round.tests.clear();
            [without.fit(round), fit_topology(round, program)].concat()
        };
        let ahead = self.plan.generated_steps().saturating_sub(BATCHED_FROM) / 8;
        while self.plan.steps.len() <= self.next + ahead {
            let round = generator.generate(fit)?;
            if let Some(clients) = &self.clients {
                clients.start(&round.traffic)?;
            }
            self.plan.push_round(round);
        }
        self.store()
    }

    /// Removes the generated rounds that are over. The next step must start a round and a segment.
    pub(super) async fn forget_rounds(&mut self) -> anyhow::Result<()> {
        let present = self.cluster.roster().names().await;
        self.next = self.plan.forget_rounds_before(self.next, &present);
        self.store()
    }

    /// Stores how far the traffic has come, which limits the length of a rerun.
    pub(crate) fn note_progress(&mut self) -> anyhow::Result<()> {
        let before = self.plan.reached_ms;
        self.plan
            .note_reached(self.began.elapsed().as_millis() as u64);
        if self.plan.reached_ms == before {
            return Ok(());
        }
        self.store()
    }

    fn store(&self) -> anyhow::Result<()> {
        let path = self.cluster.options().dir.join("plan.toml");
        write_own(&path, self.plan.to_toml().as_bytes())
    }
}
