//! Builds the `gauntlet reproduce` commands of a job's summaries.

use super::{Cell, Outcome, Store, Suite};
use crate::artifact::consent_flags;
use crate::commands::quoted;

impl Suite {
    /// The command that reproduces a scenario's new failure from the job's artifact.
    pub(super) fn reproduce_cell(&self, cell: &Cell) -> Option<String> {
        let run = cell.deciding().filter(|run| run.outcome == Outcome::New)?;
        Some(self.reproduce_run(self.stores.get(cell.store), run.dir.as_ref()?))
    }

    /// The command that a summary offers for a scenario. Without a stored failure, it reruns the seed.
    pub(super) fn command_for(&self, cell: &Cell) -> Option<String> {
        self.reproduce_cell(cell)
            .or_else(|| cell.deciding()?.command.clone())
    }

    /// The command that reproduces the hunt's finding in `dir`. With several stores, its plan names the right one.
    pub(super) fn reproduce_finding(&self, dir: &str) -> String {
        let store = self.stores.first().filter(|_| self.stores.len() == 1);
        self.reproduce_run(store, &format!("{dir}/run"))
    }

    fn reproduce_run(&self, store: Option<&Store>, dir: &str) -> String {
        let failures = self.runs().1.get(&Outcome::New).unwrap_or(&0) + self.finds.len();
        self.reproduce_command(store, dir, failures > 1)
    }

    /// The command for the run in `dir`. It names the run if this job or another shard may have other failures.
    pub(super) fn reproduce_command(
        &self,
        store: Option<&Store>,
        dir: &str,
        has_others: bool,
    ) -> String {
        let scope = self.scope.as_ref();
        let artifact = scope.and_then(|scope| scope.artifact.as_deref());
        let mut words = vec!["gauntlet", "reproduce", artifact.unwrap_or("ARTIFACT")];
        words.extend(store.iter().flat_map(|store| ["--store", &store.spec]));
        if has_others || scope.is_some_and(|scope| scope.shard.is_some()) {
            words.extend(["--run", dir]);
        }
        let consent = consent_flags(dir, store.map(|store| store.spec.as_str()));
        Vec::from_iter(words.into_iter().map(quoted)).join(" ") + &consent
    }
}
