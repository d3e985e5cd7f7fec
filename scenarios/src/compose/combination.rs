//! Scenarios that combine nemeses with a workload, as in Jepsen.
//!
//! A *nemesis* is a named group of rows in the table of faults, and a *workload* is a row of `workloads.toml`. A combination's
//! name, such as `pause-and-defrag-under-leases`, determines a plain scenario file. Each run varies that file by the
//! [choices](super::swarm) of its seed.

use std::fmt::{self, Write as _};
use std::sync::LazyLock;

use serde::Deserialize;
use toml::{Table, Value, toml};

use super::episodes::{self, Episode, Length, Occurrence, Placement};
use super::swarm::Swarm;
use super::{COMPOSED, merge, schedule};
use crate::names::suggest;
use crate::plan::{Operation, STAGES, Stage};
use crate::{Error, Scenario, ScenarioOrigin};

const BEFORE_WORKLOAD: &str = "-under-";
const BETWEEN_NEMESES: &str = "-and-";

/// The flag that shortens the retained log. In releases that lack it, `shrink` has the same effect.
pub const CATCH_UP_FLAG: &str = "--snapshot-catchup-entries=30";

/// A failpoint of etcd that is not a stage. It stands for all of them if the store is not known.
const EXAMPLE_FAILPOINT: &str = "raftBeforeAdvance";

#[derive(Debug)]
pub struct Nemesis {
    pub name: &'static str,
    pub about: &'static str,
    episodes: Vec<&'static Episode>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Workload {
    pub name: String,
    pub about: String,
    /// The fields that it adds to the scenario. With `tests`, a run that checks nothing is inconclusive.
    fields: Table,
    /// Steps that take turns, one with each fault.
    #[serde(default)]
    meanwhile: Vec<Table>,
    /// Steps that some runs have between two faults.
    #[serde(default)]
    pub(super) extra: Vec<Table>,
    /// The operations that some runs send, and others omit. Every run sends the rest of `fields`.
    pub(super) varied: Vec<Operation>,
    /// Whether every run has only the watchers of its profile.
    #[serde(default)]
    pub(super) keeps_watchers: bool,
    /// The rows that the seed does not choose.
    #[serde(default)]
    pub(super) avoids: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WorkloadFile {
    common: Table,
    workload: Vec<Workload>,
}

static WORKLOADS: LazyLock<WorkloadFile> = LazyLock::new(|| {
    toml::from_str(include_str!("workloads.toml"))
        .unwrap_or_else(|error| panic!("workloads.toml: {error}"))
});

/// The first is the default.
pub fn workloads() -> &'static [Workload] {
    &WORKLOADS.workload
}

pub fn nemeses() -> &'static [Nemesis] {
    static NEMESES: LazyLock<Vec<Nemesis>> = LazyLock::new(|| {
        let mut nemeses: Vec<Nemesis> = Vec::new();
        for episode in episodes::listed() {
            let Some(name) = episode.nemesis.as_deref() else {
                continue;
            };
            match nemeses.iter_mut().find(|nemesis| nemesis.name == name) {
                Some(nemesis) => nemesis.episodes.push(episode),
                None => nemeses.push(Nemesis {
                    name,
                    about: &episode.about,
                    episodes: vec![episode],
                }),
            }
        }
        nemeses
    });
    &NEMESES
}

/// The features that a store and a machine support. A combination's scenario omits the rest.
pub struct Support<'a> {
    pub has_stage: &'a dyn Fn(&Stage) -> bool,
    /// All failpoints of the store.
    pub failpoints: &'a [String],
    pub has_tls: bool,
    pub can_shrink: bool,
    pub has_catch_up_flag: bool,
}

/// Names in Jepsen's tests, each with what to do instead.
#[rustfmt::skip]
const JEPSEN_NEMESES: [(&str, &str); 5] = [
    ("all",     "gauntlet ci --suite explore runs every nemesis"),
    ("none",    "gauntlet run steady sends traffic without faults"),
    ("admin",   "pass --nemesis compact,defrag"),
    ("member",  "pass --nemesis membership"),
    ("corrupt", "no nemesis corrupts files, but the scenario flipped-bit and the step damage_files do"),
];

#[rustfmt::skip]
const JEPSEN_WORKLOADS: [(&str, &str); 9] = [
    ("register",      "pass --workload kv"),
    ("wr",            "pass --workload kv"),
    ("set",           "pass --workload appends"),
    ("append",        "pass --workload appends"),
    ("lock",          "pass --workload locks"),
    ("lock-set",      "pass --workload locks"),
    ("lock-etcd-set", "pass --workload locks"),
    ("watch",         "pass --workload watches"),
    ("all",           "gauntlet ci --suite explore runs every workload"),
];

fn equivalent(table: &[(&str, &str)], name: &str) -> Option<String> {
    let (_, advice) = table.iter().find(|(other, _)| *other == name)?;
    Some(format!("; {advice}"))
}

impl Nemesis {
    pub fn find(name: &str) -> Result<&'static Self, String> {
        let found = nemeses().iter().find(|nemesis| nemesis.name == name);
        found.ok_or_else(|| {
            let names = nemeses().iter().map(|nemesis| nemesis.name);
            let hint = equivalent(&JEPSEN_NEMESES, name).unwrap_or_else(|| suggest(name, names));
            format!("unknown nemesis {name:?}{hint}")
        })
    }

    /// The stages at which every run arms a fault.
    fn stages(&self) -> impl Iterator<Item = &'static Stage> {
        let episodes = self.episodes.iter();
        let at_each_stage = episodes.filter(|episode| !episode.is_only_long());
        at_each_stage.flat_map(|episode| episode.stages())
    }

    pub fn kills_at_stages(&self) -> bool {
        self.episodes
            .iter()
            .any(|episode| episode.kills_at_stages())
    }

    fn is_upgrade(&self) -> bool {
        self.episodes[0].placement == Placement::Around
    }

    fn depends_on_failpoints(&self) -> bool {
        self.episodes.iter().any(|episode| episode.per_failpoint)
    }

    /// A brief fault occurs at each of its stages, and a long one at the stage that the seed chooses.
    fn occurrences(&self, support: &Support<'_>) -> Vec<Occurrence> {
        let mut occurrences = Vec::new();
        for episode in &self.episodes {
            let brief = std::iter::repeat_n(&episode.brief, episode.times.unwrap_or(1));
            let brief = brief.flatten().map(|role| (role, Length::Brief));
            let long = episode.long.iter().map(|role| (role, Length::Long));
            for (role, length) in brief.chain(long) {
                let mut occurrence = Occurrence::new(episode, role.clone(), length);
                occurrence.stages.retain(|stage| {
                    (support.has_stage)(stage)
                        || episode.kills_at_stages() && stage.operation.has_fallback()
                });
                if episode.per_failpoint {
                    let is_stage = |name: &&String| STAGES.iter().any(|stage| stage.point == *name);
                    let others = support.failpoints.iter().filter(|name| !is_stage(name));
                    occurrences.extend(others.map(|name| Occurrence {
                        failpoint: Some(name.clone()),
                        ..occurrence.clone()
                    }));
                } else if episode.has_stages() && length == Length::Brief {
                    occurrences.extend(occurrence.stages.iter().map(|stage| Occurrence {
                        stages: vec![stage],
                        ..occurrence.clone()
                    }));
                } else if !episode.has_stages() || !occurrence.stages.is_empty() {
                    occurrences.push(occurrence);
                }
            }
        }
        occurrences
    }
}

impl Workload {
    pub fn find(name: &str) -> Result<&'static Self, String> {
        let found = workloads().iter().find(|workload| workload.name == name);
        found.ok_or_else(|| {
            let names = workloads().iter().map(|workload| workload.name.as_str());
            let hint = equivalent(&JEPSEN_WORKLOADS, name).unwrap_or_else(|| suggest(name, names));
            format!("unknown workload {name:?}{hint}")
        })
    }
}

/// Nemeses under a workload. It is displayed as the name of its scenario.
#[derive(Clone, Debug)]
pub struct Combination {
    /// Each once.
    pub nemeses: Vec<&'static Nemesis>,
    pub workload: &'static Workload,
}

impl Combination {
    pub fn new(nemeses: &[&'static Nemesis], workload: &'static Workload) -> Self {
        let mut distinct: Vec<&'static Nemesis> = Vec::new();
        for nemesis in nemeses {
            if distinct.iter().all(|other| other.name != nemesis.name) {
                distinct.push(nemesis);
            }
        }
        Self {
            nemeses: distinct,
            workload,
        }
    }

    /// `None` if the name does not have the form of a combination's.
    pub fn parse(name: &str) -> Option<Result<Self, String>> {
        let (nemeses, workload) = name.split_once(BEFORE_WORKLOAD)?;
        let nemeses = nemeses.split(BETWEEN_NEMESES).map(Nemesis::find);
        let nemeses: Result<Vec<_>, _> = nemeses.collect();
        Some(nemeses.and_then(|nemeses| Ok(Self::new(&nemeses, Workload::find(workload)?))))
    }

    /// Whether [`Self::with_upgrade`] is another combination, and can run on an older release without failpoints.
    pub fn allows_upgrade(&self) -> bool {
        !self.has_upgrade() && !self.tries_all_failpoints()
    }

    /// Whether it arms each failpoint of the build that is not a stage.
    pub fn tries_all_failpoints(&self) -> bool {
        let mut nemeses = self.nemeses.iter();
        nemeses.any(|nemesis| nemesis.depends_on_failpoints())
    }

    pub(super) fn has_upgrade(&self) -> bool {
        self.nemeses.iter().any(|nemesis| nemesis.is_upgrade())
    }

    /// The same faults, on members that run different releases.
    pub fn with_upgrade(&self) -> Self {
        let upgrade = nemeses().iter().filter(|nemesis| nemesis.is_upgrade());
        let nemeses: Vec<_> = upgrade.chain(self.nemeses.iter().copied()).collect();
        Self::new(&nemeses, self.workload)
    }

    /// The stages at which every run arms a fault, if the store has them.
    pub fn stages(&self) -> impl Iterator<Item = &'static Stage> {
        self.nemeses.iter().flat_map(|nemesis| nemesis.stages())
    }

    /// The scenario for a store that supports everything.
    pub fn scenario(&self) -> Result<Scenario, Error> {
        Ok(Scenario {
            origin: ScenarioOrigin::Combination(self.clone()),
            ..self.parse_text(&self.text())?
        })
    }

    /// Why a nemesis could not act at all on this store, in a cluster of this size.
    pub fn why_unfit(&self, support: &Support<'_>, members: u32) -> Option<String> {
        if self.overlaps() && members < 3 {
            return Some("several nemeses need 3 members".into());
        }
        self.nemeses.iter().find_map(|nemesis| {
            let needed = nemesis.episodes.iter().map(|episode| episode.members).max();
            let need = if let Some(needed) = needed.filter(|needed| *needed > members as usize) {
                format!("{needed} members")
            } else if !nemesis.occurrences(support).is_empty() {
                return None;
            } else if nemesis.depends_on_failpoints() {
                "a build with failpoints, such as etcd@3.7.5+gofail".to_owned()
            } else {
                "failpoints, or etcd's functions and ptrace".to_owned()
            };
            Some(format!("the nemesis {} needs {need}", nemesis.name))
        })
    }

    /// The scenario without what the store lacks, and with the choices of one run, if any. Ask [`Self::why_unfit`] first.
    pub fn scenario_with(
        &self,
        support: &Support<'_>,
        swarm: Option<&Swarm>,
    ) -> Result<Scenario, Error> {
        self.parse_text(&self.text_for(support, swarm))
    }

    fn parse_text(&self, text: &str) -> Result<Scenario, Error> {
        Scenario::built_in(&format!("generated/{self}.toml"), text)
    }

    pub(crate) fn text(&self) -> String {
        let support = Support {
            has_stage: &|_| true,
            failpoints: &[EXAMPLE_FAILPOINT.to_owned()],
            has_tls: true,
            can_shrink: true,
            has_catch_up_flag: true,
        };
        self.text_for(&support, None)
    }

    fn steps(&self, support: &Support<'_>, swarm: Option<&Swarm>, members: u32) -> Vec<Vec<Table>> {
        let nemeses = self.nemeses.iter();
        let mut faults: Vec<_> = nemeses
            .map(|nemesis| nemesis.occurrences(support))
            .collect();
        if let Some(swarm) = swarm {
            faults.iter_mut().for_each(|own| swarm.vary_faults(own));
        }
        let mut groups = schedule::arrange(faults, &self.workload.meanwhile, members >= 3);
        if let Some(swarm) = swarm {
            swarm.add_steps(self, &mut groups);
        }
        if swarm.is_none_or(Swarm::restarts) {
            groups.push(schedule::final_restart(swarm.is_some_and(Swarm::is_idle)));
        }
        groups.push(schedule::final_traffic());
        groups
    }

    fn text_for(&self, support: &Support<'_>, swarm: Option<&Swarm>) -> String {
        let sizes = swarm.map_or_else(|| self.cluster_sizes(), |swarm| vec![swarm.members]);
        let smallest = sizes.iter().copied().fold(u32::MAX, u32::min);
        let groups = self.steps(support, swarm, smallest);

        let mut fields = WORKLOADS.common.clone();
        merge(&mut fields, toml! { cluster = { members = sizes } });
        merge(&mut fields, self.workload.fields.clone());
        if let Some(swarm) = swarm {
            swarm.vary_fields(self, &mut fields);
        }
        for episode in self.episodes() {
            merge(&mut fields, episode.fields.clone());
        }
        if !support.has_tls {
            merge(&mut fields, toml! { cluster = { tls = false } });
        }
        if !support.can_shrink {
            merge(&mut fields, toml! { cluster = { shrink = false } });
        } else if !support.has_catch_up_flag
            && let Some(flags) = fields["cluster"]["flags"].as_array_mut()
        {
            flags.retain(|flag| flag.as_str() != Some(CATCH_UP_FLAG));
        }

        let names: Vec<_> = self.nemeses.iter().map(|nemesis| nemesis.name).collect();
        let title = format!("{} under {}", names.join(" and "), self.workload.name);
        let mut text = format!("name = \"{self}\"\ntitle = \"{title}\"\n{COMPOSED} = true\n");
        write_fields(&mut text, &fields, &groups);
        text
    }

    pub(super) fn episodes(&self) -> impl Iterator<Item = &'static Episode> {
        let nemeses = self.nemeses.iter();
        nemeses.flat_map(|nemesis| nemesis.episodes.iter().copied())
    }

    /// Whether faults are active on several members at once.
    pub(super) fn overlaps(&self) -> bool {
        let nemeses = self.nemeses.iter();
        nemeses.filter(|nemesis| !nemesis.is_upgrade()).count() > 1
    }

    /// The numbers of members from which the seed chooses. Overlapping faults need five, to leave a quorum. One member
    /// shows most of what can go wrong inside it, at a third of the cost.
    fn cluster_sizes(&self) -> Vec<u32> {
        if self.overlaps() {
            vec![5]
        } else if self.episodes().any(|episode| episode.members > 1) {
            vec![3, 3, 3, 3, 3, 3, 3, 3, 3, 5]
        } else if self.episodes().all(Episode::is_inside_member) {
            vec![1, 1, 1, 3, 3]
        } else {
            vec![1, 1, 3, 3, 3, 3, 3, 5]
        }
    }
}

impl fmt::Display for Combination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.nemeses.iter().map(|nemesis| nemesis.name).collect();
        let names = names.join(BETWEEN_NEMESES);
        write!(f, "{names}{BEFORE_WORKLOAD}{}", self.workload.name)
    }
}

/// Writes the rest of a scenario file as a person would: a line for each step, and an empty one between the groups.
pub(super) fn write_fields(text: &mut String, fields: &Table, groups: &[Vec<Table>]) {
    let (sections, plain): (Vec<_>, Vec<_>) =
        fields.iter().partition(|(_, value)| value.is_table());
    for (name, value) in plain {
        let _ = writeln!(text, "{name} = {value}");
    }
    let groups: Vec<String> = groups
        .iter()
        .map(|steps| steps.iter().map(step_line).collect())
        .collect();
    let _ = writeln!(text, "\nstep = [\n{}]", groups.join("\n"));
    for (name, section) in sections {
        let _ = writeln!(text, "\n[{name}]");
        for (field, value) in section.as_table().into_iter().flatten() {
            let _ = writeln!(text, "{field} = {value}");
        }
    }
}

fn step_line(step: &Table) -> String {
    format!("  {{ {} }},\n", step_fields(step))
}

pub(super) fn step_fields(step: &Table) -> String {
    const FIRST: [&str; 5] = ["do", "when", "after", "target", "as"];
    let mut fields: Vec<(&String, &Value)> = step.iter().collect();
    fields.sort_by_key(|(name, _)| {
        let rank = FIRST.iter().position(|first| first == name);
        rank.unwrap_or(FIRST.len())
    });
    let fields = fields
        .iter()
        .map(|(name, value)| format!("{name} = {value}"));
    fields.collect::<Vec<_>>().join(", ")
}
