//! Cases that run a sound store in every feasible pair of features.
//!
//! The dimensions of `sound-NN` are the topic of the steps, the kind of store, the traffic profile, the cluster's
//! shape, the machine, TLS, auth, crash states and segments. A pair is infeasible if the planner rejects it, the store
//! lacks a feature, or this test states a reason. A test checks that no other pair is missing.
//!
//! `workload-NAME` runs each generated workload, on the embedded store or on a release.

use std::collections::BTreeSet;

use scenarios::overlaps::is_overlap;
use scenarios::plan::{Action, Plan};
use scenarios::stream::Stream;
use scenarios::workloads::is_workload;
use scenarios::{PROFILES, TOPICS};
use testkit::{Extent, sweep};

use super::array::{cover, missing_pairs, shuffle};
use super::bugs::copy_of;
use super::case::{Case, SMALL_SEGMENTS, ScenarioFile, Shape, Truth};
use super::episodes::{DELAYS, EPISODES, Episode, OMITTED};
use super::machine::Machine;
use super::stores::Store;

const STORES: [Store; 6] = [
    Store::Release("3.7.4"),
    Store::Path("3.5.37"),
    Store::Wrapper("3.5.16"),
    Store::Command("3.5.16"),
    Store::Embedded,
    Store::EmbeddedCommand,
];

const EPISODES_MAX: usize = 3;

type Row = [usize; 9];

const SIZES: Row = [
    TOPICS.len(),
    STORES.len(),
    PROFILES.len(),
    Shape::ALL.len(),
    Machine::ALL.len(),
    2,
    2,
    2,
    2,
];

struct Features {
    topic: &'static str,
    store: Store,
    profile: &'static str,
    shape: Shape,
    machine: Machine,
    tls: bool,
    auth: bool,
    crash_states: bool,
    segments: bool,
}

impl Features {
    fn of(row: Row) -> Self {
        Self {
            topic: TOPICS[row[0]].0,
            store: STORES[row[1]],
            profile: PROFILES[row[2]],
            shape: Shape::ALL[row[3]],
            machine: Machine::ALL[row[4]],
            tls: row[5] == 1,
            auth: row[6] == 1,
            crash_states: row[7] == 1,
            segments: row[8] == 1,
        }
    }

    fn labels(&self) -> [String; 9] {
        [
            format!("steps={}", self.topic),
            format!("store={:?}", self.store),
            format!("profile={}", self.profile),
            format!("shape={:?}", self.shape),
            format!("machine={:?}", self.machine),
            format!("tls={}", self.tls),
            format!("auth={}", self.auth),
            format!("crash_states={}", self.crash_states),
            format!("segments={}", self.segments),
        ]
    }

    fn episodes(&self) -> impl Iterator<Item = &'static Episode> {
        EPISODES
            .iter()
            .filter(|episode| episode.topic == self.topic)
    }

    fn scenario(&self, episodes: &[&Episode]) -> ScenarioFile {
        let mut file = self
            .shape
            .scenario()
            .set(&format!("cluster.tls = {}", self.tls))
            .set(&format!("traffic.profile = '{}'", self.profile))
            .append("do = 'sleep', after = '200 ms'");
        if self.auth {
            file = file.set(
                "auth.users.alice = ['k/', '/registry/']
                traffic = { clients = 2, rate = 20, users = ['alice', 'root'] }",
            );
        }
        if self.auth && self.profile == "writes" {
            file = file.set("traffic.watchers = [{ user = 'alice', together = 3, stagger = '50 ms', lives = '300 ms' }]");
        }
        if self.crash_states {
            file = file.set("cluster.crash_states = 12");
        }
        for episode in episodes {
            for settings in &episode.settings {
                file = file.set(settings);
            }
            file = file.append(episode.opening);
        }
        let release = self.store.release().unwrap_or(store::ETCD_VERSION);
        for episode in episodes {
            file = file.append(&episode.steps.replace("RELEASE", release));
        }
        file.append("do = 'sleep', after = '300 ms'")
    }

    /// The plan with these episodes, if it can run with all the features.
    fn plan(&self, episodes: &[&Episode]) -> Option<Plan> {
        let plan = self.scenario(episodes).plan(self.store)?;
        let allows_steps = plan.steps.iter().all(|step| match step.action {
            // Such a run is never split.
            Action::RestoreBackup { .. } => !self.segments,
            // A release can replace only a binary of etcd.
            Action::Swap { .. } => self.store.is_etcd_binary(),
            Action::DelayThreads(_) | Action::Clock(_) => {
                matches!(self.store, Store::Release(_) | Store::Path(_))
            }
            _ => true,
        });
        let lacks_root = plan.cluster.disk.is_some() && self.machine == Machine::NoRoot;
        (allows_steps && !lacks_root).then_some(plan)
    }

    fn is_feasible(&self) -> bool {
        self.episodes()
            .any(|episode| self.plan(&[episode]).is_some())
    }

    /// Chooses episodes that can run together, and prefers those that earlier cases have not `used`.
    fn choose_episodes(
        &self,
        used: &BTreeSet<&String>,
        stream: &mut Stream,
    ) -> Vec<&'static Episode> {
        let mut candidates: Vec<_> = self.episodes().collect();
        shuffle(&mut candidates, stream);
        candidates.sort_by_key(|episode| used.contains(&episode.steps));
        let mut chosen = Vec::new();
        for episode in candidates {
            chosen.push(episode);
            if chosen.len() > EPISODES_MAX || self.plan(&chosen).is_none() {
                chosen.pop();
            }
        }
        chosen
    }
}

fn rows(seed: u64) -> Vec<Row> {
    let mut stream = Stream::new(seed, "sound/rows");
    cover(SIZES, |row| Features::of(row).is_feasible(), &mut stream)
}

pub(super) fn cases(seed: u64) -> Vec<Case> {
    let mut stream = Stream::new(seed, "sound/cases");
    let mut used = BTreeSet::new();
    let case = |(index, row)| {
        let features = Features::of(row);
        let episodes = features.choose_episodes(&used, &mut stream);
        used.extend(episodes.iter().map(|episode| &episode.steps));
        Case {
            name: format!("sound-{index:02}"),
            features: features.labels().join(" "),
            scenario: features.scenario(&episodes),
            seed: stream.bits(),
            store: features.store,
            machine: features.machine,
            segment_size: features.segments.then_some(SMALL_SEGMENTS),
            truth: Truth::Sound,
        }
    };
    rows(seed).into_iter().enumerate().map(case).collect()
}

/// The generated workloads, which are much longer than an episode. On a release, overlapping requests get delays.
pub(super) fn workload_cases(seed: u64) -> Vec<Case> {
    let mut stream = Stream::new(seed, "sound/workloads");
    let mut cases = Vec::new();
    for workload in scenarios::library() {
        let store = [Store::Embedded, STORES[0]][stream.below(2) as usize];
        let scenario = if is_workload(workload) {
            copy_of(&workload.name).set("cluster.crash_states = 12")
        } else if !is_overlap(workload) {
            continue;
        } else if store.is_etcd_binary() {
            copy_of(&workload.name).prepend(DELAYS)
        } else {
            copy_of(&workload.name)
        };
        cases.push(Case {
            name: format!("workload-{}", workload.name),
            features: format!("store={store:?}"),
            scenario,
            seed: stream.bits(),
            store,
            machine: Machine::Plain,
            segment_size: None,
            truth: Truth::Sound,
        });
    }
    cases
}

fn only_infeasible_pairs_are_missing(extent: Extent) {
    for seed in 1..=extent.count(2, 2) {
        assert_eq!(
            missing_pairs(SIZES, &rows(seed), |row| Features::of(row).labels()),
            [
                // An only member has no link to a peer.
                "steps=network shape=One",
                // The embedded store has one version.
                "steps=releases store=Embedded",
                "steps=releases store=EmbeddedCommand",
            ]
        );
    }
}
sweep!(only_infeasible_pairs_are_missing);

#[test]
fn every_action_is_in_a_valid_episode_or_is_omitted_for_a_reason() {
    let mut unused: BTreeSet<_> = TOPICS
        .iter()
        .flat_map(|(_, actions)| actions.split(' '))
        .collect();
    for shape in Shape::ALL {
        let features = Features {
            shape,
            auth: true,
            ..Features::of(Row::default())
        };
        let plans = EPISODES
            .iter()
            .filter_map(|episode| features.plan(&[episode]));
        for step in plans.flat_map(|plan| plan.steps) {
            unused.remove(step.action.name());
        }
    }
    assert_eq!(unused, OMITTED.map(|(action, _)| action).into());
}
