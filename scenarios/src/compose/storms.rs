//! Generates the *storms*: short, crowded scenarios that look for races between goroutines.
//!
//! A hold exposes a race only if the conflicting operation happens during it, so the traffic limits detection. In a storm,
//! many slow clients share a few keys and follow up on each other's requests, and something disturbs the store several
//! times per second. Threads are delayed wherever etcd synchronises. A storm is a row of `storms.toml`.

use std::fmt;
use std::sync::LazyLock;

use serde::Deserialize;
use toml::{Table, toml};

use super::combination::write_fields;
use super::swarm::{reader_operations, set_weight};
use super::{COMPOSED, merge, schedule};
use crate::plan::{DelayThreads, Operation};
use crate::{Error, Scenario};

/// The writing clients of all members together. There are as many readers.
const CROWD: u32 = 15;

/// The requests per second of all writing clients in a cluster, and of all readers. A single member gets twice as many.
const PACE: u32 = 150;

/// About half of a writing client's requests follow up on another one, and most of a reader's.
const FOLLOW_UP_WEIGHT: i64 = 100;

const ABOUT: &str = "Many clients share a few keys, and act at once on each other's requests. Meanwhile threads are held \
    briefly wherever etcd synchronises, and its queues and retry timers are short. At the end, all members are compared, \
    restarted and compared again. See docs/races.md.";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Storm {
    name: String,
    title: String,
    /// How many seeds a suite runs, unless the user sets a number of runs.
    pub seeds: u64,
    members: u32,
    /// Whether its file operations are recorded. That exposes a race whose only harm is a wrong commit, without a kill right after it.
    #[serde(default)]
    records: bool,
    /// How often `steps` repeat.
    rounds: usize,
    steps: Vec<Table>,
    /// What it adds to the common fields.
    fields: Table,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StormFile {
    common: Table,
    storm: Vec<Storm>,
}

static STORMS: LazyLock<StormFile> = LazyLock::new(|| {
    toml::from_str(include_str!("storms.toml"))
        .unwrap_or_else(|error| panic!("storms.toml: {error}"))
});

/// Something that a storm can do without.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Delays,
    ShortQueues,
    Recording,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Delays => "delayed threads",
            Self::ShortQueues => "short queues and retry timers",
            Self::Recording => "the check of every commit and sync",
        })
    }
}

impl Storm {
    pub fn named(name: &str) -> Option<&'static Self> {
        STORMS.storm.iter().find(|storm| storm.name == name)
    }

    pub fn parts(&self) -> Vec<Part> {
        let mut parts = vec![Part::Delays, Part::ShortQueues];
        if self.records {
            parts.push(Part::Recording);
        }
        parts
    }

    /// The scenario with only these parts.
    pub fn scenario_with(&self, parts: &[Part]) -> Result<Scenario, Error> {
        Scenario::built_in(&self.file(), &self.text(parts))
    }

    fn file(&self) -> String {
        format!("generated/{}.toml", self.name)
    }

    fn text(&self, parts: &[Part]) -> String {
        let Self {
            name,
            title,
            members,
            ..
        } = self;
        let shrinks = parts.contains(&Part::ShortQueues);
        let mut fields = STORMS.common.clone();
        let cluster = toml! { members = (*members) shrink = shrinks };
        merge(&mut fields, toml! { cluster = cluster });
        if *members == 1 {
            // No peer can time out, and a restart waits for an election.
            let timers = toml! { heartbeat = "20 ms" election = "100 ms" };
            merge(&mut fields, toml! { cluster = timers });
        }
        if parts.contains(&Part::Recording) {
            merge(&mut fields, toml! { cluster = { crash_states = 1 } });
        }
        merge(&mut fields, self.fields.clone());
        add_crowd(&mut fields, *members);

        let mut groups = vec![self.steps.clone(); self.rounds];
        if parts.contains(&Part::Delays) {
            add_delays(&mut groups, Budget::of_storm(*members));
        }
        groups.push(schedule::final_restart(false));
        groups.push(schedule::final_traffic());

        let mut text = format!(
            "name = \"{name}\"\ntitle = \"{title}\"\nabout = \"{ABOUT}\"\n{COMPOSED} = true\n"
        );
        write_fields(&mut text, &fields, &groups);
        text
    }
}

/// The name and text of each storm's file.
pub(crate) fn files() -> impl Iterator<Item = (&'static str, &'static str)> {
    static FILES: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
        let file = |storm: &Storm| (storm.file(), storm.text(&storm.parts()));
        STORMS.storm.iter().map(file).collect()
    });
    FILES
        .iter()
        .map(|(file, text)| (file.as_str(), text.as_str()))
}

/// Replaces the clients of a scenario by a crowd, which sends the same operations. Its requests outlast a round of holds.
pub(super) fn add_crowd(fields: &mut Table, members: u32) {
    set_weight(fields, Operation::FollowUp, FOLLOW_UP_WEIGHT);
    let each = CROWD.div_ceil(members);
    let pace = if members == 1 { 2 * PACE } else { PACE };
    let rate = pace / (each * members);
    let reads = reader_operations(fields);
    let traffic = toml! {
        clients = each
        rate = rate
        readers = each
        reader_rate = rate
        reader_operations = reads
        request_timeout = "2 s"
    };
    merge(fields, toml! { traffic = traffic });
}

/// Delays threads during these steps. They end before the final restart, which a busy machine could not finish with them.
pub(super) fn add_delays(groups: &mut Vec<Vec<Table>>, budget: Budget) {
    groups.insert(0, vec![delay_threads(budget)]);
    groups.push(vec![
        toml! { do = "disarm" after = "500 ms" fault = (DelayThreads::OF_COMPARISON) },
    ]);
}

/// The sum of the holds of a member, and of one of its goroutines, in percent of the time.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    member: u32,
    goroutine: u32,
}

impl Budget {
    /// With a larger budget for its apply loop, a member that lags would never catch up. A write waits for the holds of
    /// several members, so each member of a cluster has less.
    fn of_storm(members: u32) -> Self {
        let (member, goroutine) = if members == 1 { (900, 40) } else { (400, 25) };
        Self { member, goroutine }
    }

    /// The members of a combination must also recover from its faults, and each hold costs processor time. So they share
    /// one budget.
    pub(super) fn of_combination(members: u32) -> Self {
        Self {
            member: 300 / members,
            goroutine: 15,
        }
    }
}

/// Some races need one long hold, and others many short ones.
fn delay_threads(budget: Budget) -> Table {
    toml! {
        do = "delay_threads"
        target = "all"
        fault = (DelayThreads::OF_COMPARISON)
        up_to = ["60 ms", "120 ms"]
        threads = 12
        budget = (budget.member)
        goroutine_budget = (budget.goroutine)
        optional = true
    }
}
