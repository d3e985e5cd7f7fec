//! Generates `recovery` and its variants, in which every event that a recovery depends on happens once.
//!
//! Sampling finds a mistake in recovery only if the event, the crash and the check happen to meet. These scenarios leave
//! nothing to chance. A member is away four times, and meanwhile each [kind of state](states) is set, changed and cleared. It
//! returns by a snapshot or by the log. All members are then compared, and the member is used as a gateway, as a replica
//! and as the leader. The whole run is recorded, so its commits, syncs and crash states are checked too.
//!
//! Members commit their databases only when they must, which exposes a missing commit. One member commits after every
//! write, which exposes a change that is split over two commits.
//!
//! A scenario consists of [parts](Part), so that a store or a machine which lacks something still gets the rest.

mod script;
mod states;

use std::fmt;
use std::sync::LazyLock;

use self::script::Script;
use self::states::{STATES, StateKind};
use crate::{Error, Scenario};

/// The scenario that the `smoke` suite has.
pub const NAME: &str = "recovery";

/// The variant in which the member is held in a defragmentation instead of being away. `smoke` has it too.
pub(crate) const DEFRAG_WINDOW: &str = "defrag-window";

const LAZY_COMMITS: &str = "--backend-batch-interval=1h";
const EAGER_COMMITS: &str = "--backend-batch-limit=1";

/// The most crash states that are restarted. That is enough for the first and the last of each shape.
const CRASH_STATES: u32 = 1_200;

/// The same, for one member or without [`Part::SmallerSizes`], when there are far fewer shapes.
const FEWER_CRASH_STATES: u32 = 400;

const ABOUT: &str = "Each kind of state is set, changed and cleared while a member is away. Members are then compared, and \
    that member serves requests that depend on what it has recovered. Every file operation is recorded: commits at the same \
    index must be equal, no sync may be missing, and members must restart from the first and the last crash state of each \
    shape. See docs/crash-states.md.";

const DEFRAG_WINDOW_ABOUT: &str = "A follower is held at a write to the copy of its database, while each kind of state is set, changed \
    and cleared. A blocking defragmentation stalls the member there. A non-blocking one keeps applying entries, which must reach \
    the copy. The member is then killed, so that it restarts from the copy, and all members are compared.";

/// One of the scenarios.
#[derive(Debug)]
pub struct Recovery {
    name: &'static str,
    title: &'static str,
    has_peers: bool,
    commits_eagerly: bool,
    /// Whether it has the events that take long.
    is_extended: bool,
    /// Whether the member is held in a defragmentation instead of being away.
    holds_defragmentation: bool,
}

const DEFAULT: Recovery = Recovery {
    name: NAME,
    title: "Every kind of state changes while a member is away",
    has_peers: true,
    commits_eagerly: false,
    is_extended: false,
    holds_defragmentation: false,
};

static VARIANTS: [Recovery; 5] = [
    DEFAULT,
    Recovery {
        name: "recovery-eager",
        title: "Every kind of state changes, with frequent commits and snapshots",
        commits_eagerly: true,
        ..DEFAULT
    },
    Recovery {
        name: "recovery-alone",
        title: "Every kind of state changes between the restarts of an only member",
        has_peers: false,
        ..DEFAULT
    },
    Recovery {
        name: "recovery-extended",
        title: "Every kind of state changes, with TLS, expiry, downgrades, interrupted snapshots and two crashes",
        is_extended: true,
        ..DEFAULT
    },
    Recovery {
        name: DEFRAG_WINDOW,
        title: "Every kind of state changes while a member defragments",
        holds_defragmentation: true,
        ..DEFAULT
    },
];

/// Something that a scenario can do without.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Without this, an only member restarts after each round of changes.
    Peers,
    /// Without this, a member that is away is killed instead.
    Partitions,
    LeaderTransfers,
    Auth,
    Tls,
    Watches,
    Defragmentation,
    Downgrade,
    Recording,
    /// The sizes and intervals with which a short run has WAL rollovers, purges and snapshots.
    SmallerSizes,
    Flag(&'static str),
    /// The row of the table of states with this name.
    State(&'static str),
}

impl Part {
    /// The part without which this one has no steps.
    pub fn needs(self) -> Option<Self> {
        match self {
            Self::Partitions | Self::LeaderTransfers => Some(Self::Peers),
            Self::State(name) => find_state(name)?.needs,
            _ => None,
        }
    }
}

fn find_state(name: &str) -> Option<&'static StateKind> {
    STATES.iter().find(|state| state.name == name)
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Peers => "a cluster of several members",
            Self::Partitions => "partitions",
            Self::LeaderTransfers => "the recovered member as the leader",
            Self::Auth => "auth",
            Self::Tls => "TLS",
            Self::Watches => "watches",
            Self::Defragmentation => "defragmentation",
            Self::Downgrade => "a canceled downgrade",
            Self::Recording => "crash states, commits and syncs",
            Self::Flag(flag) => return write!(f, "the flag {flag}"),
            Self::SmallerSizes => "WAL rollovers and purges",
            Self::State(name) => name,
        })
    }
}

impl Recovery {
    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        VARIANTS.iter().find(|variant| variant.name == name)
    }

    /// All parts of the scenario. A part can depend only on earlier ones.
    pub fn parts(&self) -> Vec<Part> {
        let commits = if self.commits_eagerly {
            EAGER_COMMITS
        } else {
            LAZY_COMMITS
        };
        let mut parts = vec![
            Part::Recording,
            Part::SmallerSizes,
            Part::Auth,
            Part::Watches,
            Part::Defragmentation,
            Part::Flag(commits),
            Part::Flag("--compaction-batch-limit=8"),
        ];
        if self.has_peers {
            parts.extend([
                Part::Peers,
                Part::Partitions,
                Part::LeaderTransfers,
                Part::Flag("--pre-vote=true"),
            ]);
        }
        if self.is_extended {
            parts.extend([Part::Tls, Part::Downgrade]);
        }
        if self.holds_defragmentation {
            let unused = [
                Part::Recording,
                Part::SmallerSizes,
                Part::Defragmentation,
                Part::Partitions,
            ];
            parts.retain(|part| !unused.contains(part));
        }
        for state in STATES {
            let is_possible = state.needs.is_none_or(|needed| parts.contains(&needed));
            // A new member that starts would wait for the stalled one.
            let is_slow = self.holds_defragmentation && state.needs == Some(Part::Peers);
            if is_possible && !is_slow && (self.is_extended || !state.is_extended) {
                parts.push(Part::State(state.name));
            }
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

    /// Since 3.6, etcd takes a snapshot in memory every 100 entries. Unless commits are eager, those alternate with
    /// snapshots on disk.
    fn snapshot_count(&self) -> u32 {
        if self.commits_eagerly { 20 } else { 140 }
    }

    fn text(&self, parts: &[Part]) -> String {
        let Self { name, title, .. } = self;
        let mut parts = parts.to_vec();
        let (about, steps) = if self.holds_defragmentation {
            // A blocking defragmentation would stall an only member.
            parts.push(Part::Peers);
            (
                DEFRAG_WINDOW_ABOUT,
                Script::new(self, &parts).write_defragmentations(),
            )
        } else {
            (ABOUT, Script::new(self, &parts).write())
        };
        let mut text = format!(
            "name = \"{name}\"\ntitle = \"{title}\"\nabout = \"{about}\"\n\nstep = [\n{steps}]\n\n"
        );
        text += &self.cluster_table(&parts);
        let profile = if parts.contains(&Part::Auth) {
            text += "\n[auth.users]\nalice = [\"k/\"]\n";
            "auth"
        } else {
            "writes"
        };
        text += &format!(
            r#"
[traffic]
profile = "{profile}"
time = "100 ms"
request_timeout = "10 s"
clients = 1
rate = 10
value_bytes = 700
weights.watch = 0
weights.compact = 0
"#
        );
        if parts.contains(&Part::Watches) {
            text += "\n[[traffic.watchers]]\nstart = \"now\"\nof = \"all\"\n";
        }
        text
    }

    fn cluster_table(&self, parts: &[Part]) -> String {
        let has = |part| parts.contains(&part);
        let mut flags = Vec::new();
        for part in parts {
            let flag = match part {
                Part::Flag(flag) => Some(*flag),
                // Frequent purges would provoke the known bug `wal-purged-in-downgrade`.
                Part::SmallerSizes if !has(Part::Downgrade) => Some("--max-wals=1"),
                Part::State(name) => find_state(name).and_then(|state| state.flag),
                _ => None,
            };
            flags.extend(flag.filter(|flag| !flags.contains(flag)));
        }
        let mut table = format!(
            r#"[cluster]
members = {}
heartbeat = "100 ms"
election = "1 s"
peer_proxies = {}
tls = {}
snapshot_count = {}
shrink = {}
flags = {flags:?}
env = ["GOMAXPROCS=8", "GOGC=off", "ETCD_VERIFY="]
"#,
            if has(Part::Peers) { 3 } else { 1 },
            has(Part::Peers) && has(Part::Partitions),
            has(Part::Tls),
            self.snapshot_count(),
            has(Part::SmallerSizes),
        );
        if has(Part::Recording) {
            let states = if has(Part::Peers) && has(Part::SmallerSizes) {
                CRASH_STATES
            } else {
                FEWER_CRASH_STATES
            };
            table += &format!("crash_states = {states}\nbrief_holds = true\n");
        }
        if has(Part::Peers) && has(Part::Flag(LAZY_COMMITS)) {
            table += &format!("\n[[cluster.member]]\nname = \"m2\"\nflags = [{EAGER_COMMITS:?}]\n");
        }
        table
    }
}

/// The name and text of each scenario's file.
pub(crate) fn files() -> impl Iterator<Item = (&'static str, &'static str)> {
    static FILES: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
        let file = |variant: &Recovery| (variant.file(), variant.text(&variant.parts()));
        VARIANTS.iter().map(file).collect()
    });
    FILES
        .iter()
        .map(|(file, text)| (file.as_str(), text.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_can_be_added_one_by_one_and_each_can_be_left_out() {
        let variant = &VARIANTS[3];
        let parts = variant.parts();
        for (index, part) in parts.iter().enumerate() {
            let mut others = parts.clone();
            others.remove(index);
            for subset in [&parts[..index], &others] {
                if let Err(error) = variant.scenario_with(subset) {
                    panic!("without {part}: {error}");
                }
            }
        }
    }
}
