//! The flags `--nemesis` and `--workload`.

use scenarios::combination::{Combination, Nemesis, Workload, nemeses, workloads};

#[derive(Debug, clap::Args)]
pub(super) struct CombinationArgs {
    /// Faults by name, such as pause,defrag, instead of a scenario. Several overlap. See `gauntlet list`.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = Nemesis::find)]
    nemesis: Vec<&'static Nemesis>,
    /// The traffic under --nemesis, such as leases. Several are run one after another [default: kv].
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = Workload::find)]
    workload: Vec<&'static Workload>,
}

impl CombinationArgs {
    pub(super) fn is_empty(&self) -> bool {
        self.nemesis.is_empty() && self.workload.is_empty()
    }

    /// The names of the scenarios in which all the nemeses overlap, one for each workload. Empty without a nemesis.
    pub(super) fn overlapping(&self) -> Vec<String> {
        if self.nemesis.is_empty() {
            return Vec::new();
        }
        let mut chosen = self.workload.clone();
        if chosen.is_empty() {
            chosen.push(&workloads()[0]);
        }
        let name = |workload| Combination::new(&self.nemesis, workload).to_string();
        chosen.into_iter().map(name).collect()
    }

    /// The part of the grid that the flags select. An omitted flag selects all.
    pub(super) fn grid(&self) -> Vec<Combination> {
        let mut grid = grid();
        grid.retain(|cell| {
            let is_nemesis = |nemesis: &&Nemesis| nemesis.name == cell.nemeses[0].name;
            let is_workload = |workload: &&Workload| workload.name == cell.workload.name;
            (self.nemesis.is_empty() || self.nemesis.iter().any(is_nemesis))
                && (self.workload.is_empty() || self.workload.iter().any(is_workload))
        });
        grid
    }
}

/// Every nemesis under every workload.
fn grid() -> Vec<Combination> {
    let row = |nemesis| {
        let workloads = workloads().iter();
        workloads.map(move |workload| Combination::new(&[nemesis], workload))
    };
    nemeses().iter().flat_map(row).collect()
}

/// The combinations that together crash a member once at each stage.
pub(super) fn crashes_at_stages() -> Vec<Combination> {
    let crashing = nemeses().iter().filter(|nemesis| nemesis.kills_at_stages());
    crashing
        .map(|nemesis| Combination::new(&[nemesis], &workloads()[0]))
        .collect()
}
