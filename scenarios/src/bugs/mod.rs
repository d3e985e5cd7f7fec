//! The known-bug list: `scenarios/bugs/*.toml`, in the format that `docs/bug-format.md` describes.
//!
//! It is the only source of facts about known bugs: scenario expectations, the bugs that can be planted, the bugs
//! that the self-test must detect, and the bugs that verdicts name.
//!
//! A signature only names a failure: on a user's build, `runner::campaign::resolution` decides whether a job passes with it.
//! A built-in one names no action in `after`, because an action only says that a step began. A bug whose cause is unknown
//! has the precondition `unknown-cause`.
//!
//! The `scenarios` and `sometimes` of a built-in entry mean only built-in scenarios and identical files. Another file
//! with such a name gets `shadows_built_in = true` in its plan. A user's entries apply to every scenario of that name.

mod by_design;
mod expect;
mod lint;
mod plant;
mod read;
mod releases;
mod retired;
mod stored;

use std::fmt;
use std::path::Path;
use std::sync::OnceLock;

use checker::history::DefectSymptom;
use checker::known::{DiskSymptom, Frequency, KnownBug, Signature};
use checker::verdict::Guarantee;
use semver::Version;
use serde::Deserialize;

pub use by_design::by_design;
pub use expect::expectations;
pub(crate) use expect::expectations_of;
pub use lint::built_in_warnings;
pub use plant::{Planting, describe, note, plant};
pub use read::parse;
pub use releases::{FIRST, NEWEST, Range, Releases, is_newer_than_known, newest_known};
pub use stored::{added_entries, added_entries_of, use_stored};

use crate::error::{Error, Problem};
use crate::names::nearest;
use crate::plan::{Plan, PlantedBy, Returns};
use crate::stores::pin::{StoreKind, StorePin};

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bug {
    /// The etcd issue number. Without an issue: a pull request (`PR 21432`), an advisory ID, or a descriptive name.
    pub id: String,
    /// Other IDs that refer to this bug: those of duplicates that were merged into it, and other names of its advisory.
    #[serde(default)]
    aliases: Vec<String>,
    /// A one-line description of the bug, worded so that it can follow the bug's name and a colon.
    pub title: String,
    /// The impact on users, in one line.
    pub costs: String,
    /// A one-line workaround for releases that have the bug.
    pub workaround: Option<String>,
    pub severity: Severity,
    /// The guarantees that the bug can violate. Empty if it violates none that gauntlet checks.
    #[serde(default)]
    pub breaks: Vec<Guarantee>,
    #[serde(default)]
    pub releases: Releases,
    /// The store that `releases` refers to: etcd, or the name of another store's program.
    #[serde(default = "etcd")]
    pub store: String,
    /// The scenarios that reproduce the bug in nearly every run.
    #[serde(default)]
    pub scenarios: Vec<String>,
    /// The scenarios that reproduce the bug only in some runs.
    #[serde(default)]
    pub sometimes: Vec<String>,
    /// The scenarios that reliably reproduce the bug when it is enabled in the embedded store, if they differ from
    /// `scenarios`. Required for a bug that no release has.
    switched_on: Option<Vec<String>>,
    /// Whether a user's entry passes a job on the user's own build. By default it does.
    accept: Option<bool>,
    /// One for each `[[accept]]` table that names the bug: the only scenario in which it is accepted, if any.
    #[serde(skip)]
    accepted_in: Vec<Option<String>>,
    /// Keys of earlier releases. See [`retired`].
    rare: Option<bool>,
    provoked_by: Option<Vec<String>>,
    loses_max: Option<usize>,
    pub source: Source,
    /// A violation in one of the bug's scenarios is attributed to the bug only if it has one of these kinds of finding.
    #[serde(default)]
    pub marks: Vec<String>,
    /// Whether the entry comes from a user's file.
    #[serde(skip)]
    pub(crate) is_users: bool,
    /// The evidence that the bug has damaged a member. Signatures then count only if a run cannot show that evidence.
    pub defect: Option<Defect>,
    /// The bug's signatures. A finding that matches one is attributed to the bug, in any scenario.
    #[serde(default, deserialize_with = "read::signatures")]
    pub shows: Vec<Signature>,
    /// Further findings that a bug can cause if it only makes responses wrong. They do not identify it.
    #[serde(default, deserialize_with = "read::signatures")]
    pub causes: Vec<Signature>,
    /// For a minor bug: what triggers it. Scenarios avoid this trigger unless they are meant to reproduce the bug.
    pub avoid: Option<crate::Trigger>,
    /// The symptoms in members' files by which `inspect` identifies the bug.
    #[serde(default)]
    pub on_disk: Vec<DiskSymptom>,
    /// Whether the embedded store always has this bug.
    #[serde(default)]
    embedded: bool,
    /// The requests that trigger this bug. Most sessions of `gauntlet hunt` omit them, because the bug would mask
    /// others.
    pub hunt_avoids: Option<AvoidedRequests>,
    /// How to reintroduce the bug in releases that have the fix.
    pub put_back: Option<PutBack>,
}

/// What a bug leaves wrong in one member.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Defect {
    pub symptom: DefectSymptom,
    /// The earlier events that tell this bug from others with the same symptom, as in a [`Signature`].
    #[serde(default)]
    pub after: Vec<String>,
}

/// A class of requests that a hunt can leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AvoidedRequests {
    /// Transactions that contain both a write and a read that a member can reject.
    RejectableRead,
    /// Requests that create a user with the name in the members' certificate.
    MemberAsUser,
}

/// Reintroduces a bug by skipping a function call that its fix added.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PutBack {
    /// The releases in which the bug can be planted.
    pub into: Releases,
    /// Name patterns of the function to skip. The first that matches in the binary is used.
    pub skip: Vec<String>,
    /// Skip only calls made, directly or indirectly, by this function.
    pub called_from: Option<String>,
    pub returns: Returns,
}

/// Defines `Severity`. Each row has a variant, its name in files, and its description, most severe first.
macro_rules! severities {
    ($($step:ident $name:literal $about:literal;)+) => {
        /// The severity of a bug, most severe first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
        pub enum Severity { $(#[doc = $about] #[serde(rename = $name)] $step,)+ }

        impl Severity {
            pub const ALL: &[Self] = &[$(Self::$step),+];

            pub fn name(self) -> &'static str {
                match self { $(Self::$step => $name),+ }
            }

            pub fn about(self) -> &'static str {
                match self { $(Self::$step => $about),+ }
            }
        }
    };
}

severities! {
    Data "data" "acknowledged data is lost, or members hold different data";
    Answers "answers" "reads, events or leases are wrong";
    Security "security" "a user can read, write or learn something without permission";
    Availability "availability" "a member crashes or does not start, or valid requests are rejected";
    Minor "minor" "incorrect, but with little impact";
}

/// How an entry of the known-bug list was verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Source {
    /// Verified by running an affected release.
    Run,
    /// Verified by reading the releases' source code.
    Source,
    /// Taken from etcd's changelog.
    Changelog,
    /// Taken from a user's report. The cause is unknown, and so are the unaffected releases.
    Report,
}

impl Bug {
    /// The range of affected releases that contains this store, if any.
    fn range_in(&self, store: &StorePin) -> Option<&Range> {
        if self.store == ETCD && self.is_declared_by(store) {
            return self.releases.ranges().last();
        }
        self.releases.range_of(&self.release_of(store)?)
    }

    /// The release that brought this bug's fix to the store, if the store's version should have the fix.
    pub(crate) fn fix_in(&self, store: &StorePin) -> Option<&Version> {
        self.releases.fix_in(&self.release_of(store)?)
    }

    /// The bug's signatures, consequences and defect, as the checker takes them.
    pub fn signatures(&self) -> Vec<Signature> {
        let mut signatures = if self.severity == Severity::Minor {
            self.shows.iter().map(Signature::for_minor_bug).collect()
        } else {
            self.shows.clone()
        };
        signatures.extend(self.causes.iter().map(|signature| Signature {
            is_consequence: true,
            ..signature.clone()
        }));
        let defect = self.defect.as_ref();
        signatures.extend(defect.map(|defect| Signature::of_defect(defect.symptom, &defect.after)));
        signatures
    }

    /// The store's version, if `releases` refers to this store.
    fn release_of(&self, store: &StorePin) -> Option<Version> {
        Some(match store.kind {
            StoreKind::Etcd if self.store == ETCD => store.release()?,
            StoreKind::Embedded if self.embedded => EMBEDDED.clone(),
            StoreKind::Command if self.store == ETCD && !store.wrapped_etcd.is_empty() => {
                store.wrapped_etcd.parse().ok()?
            }
            StoreKind::Command if store.program().as_ref() == Some(&self.store) => {
                store.version.parse().ok()?
            }
            _ => return None,
        })
    }

    /// Whether the plan's scenario is in `names`, which is one of this bug's lists of scenarios.
    pub fn lists(&self, names: &[String], plan: &Plan) -> bool {
        self.can_name(plan.shadows_built_in) && names.contains(&plan.scenario)
    }

    /// Whether this bug's lists of scenario names can refer to the scenario. They cannot if the bug is built in and the
    /// scenario is a user's file that merely has the name of a built-in one (`shadows_built_in`).
    fn can_name(&self, shadows_built_in: bool) -> bool {
        self.is_users || !shadows_built_in
    }

    fn has_id(&self, id: &str) -> bool {
        let bare = id.trim_start_matches('#');
        self.id == id || self.id == bare || self.aliases.iter().any(|alias| alias == bare)
    }

    /// Whether the bug has a defect or a signature, by which it is recognised in any scenario.
    pub fn is_recognisable(&self) -> bool {
        self.defect.is_some() || !self.shows.is_empty()
    }

    /// Whether a failure that matches this bug may be a regression instead: the store is the user's own build, and the user
    /// does not accept the bug in this scenario.
    pub fn may_hide_regression(&self, store: &StorePin, scenario: &str) -> bool {
        let mut tables = self.accepted_in.iter();
        let is_accepted = self.is_users && self.accept != Some(false)
            || tables.any(|only| only.as_ref().is_none_or(|name| name == scenario))
            || self.is_declared_by(store);
        store.is_own_build() && !is_accepted
    }

    /// How often a plan reproduces the bug, if these are the scenarios that nearly always do.
    pub fn frequency_in(&self, plan: &Plan, scenarios: &[String]) -> Frequency {
        if self.lists(scenarios, plan) {
            Frequency::Always
        } else if self.lists(&self.sometimes, plan) {
            Frequency::Sometimes
        } else {
            Frequency::Unknown
        }
    }

    /// The scenario that best reproduces the bug. `None` if no scenario does so often enough.
    pub fn shown_by(&self) -> Option<&str> {
        // A rare reproduction is enough if the bug has a signature, since a match is conclusive.
        let rare = self.sometimes.first().filter(|_| !self.shows.is_empty());
        self.scenarios.first().or(rare).map(String::as_str)
    }

    /// The scenarios that detect the bug when it is enabled in the embedded store.
    pub fn switched_on(&self) -> &[String] {
        self.switched_on.as_ref().unwrap_or(&self.scenarios)
    }

    /// The scenarios that detect the bug when it is planted in this way.
    pub fn scenarios_with(&self, planted: &PlantedBy) -> &[String] {
        match planted {
            PlantedBy::Flag { .. } => self.switched_on(),
            PlantedBy::Skip { .. } => &self.scenarios,
        }
    }

    /// The URL of the bug's etcd issue or pull request, if any.
    pub fn url(&self) -> Option<String> {
        let (kind, number) = match self.id.strip_prefix("PR ") {
            Some(number) => ("pull", number),
            None => ("issues", self.id.as_str()),
        };
        let number = number.parse::<u32>().ok()?;
        Some(format!("https://github.com/etcd-io/etcd/{kind}/{number}"))
    }

    pub fn name(&self) -> String {
        named(&self.id)
    }
}

/// Formats the bug as `etcd #14685`.
impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name())
    }
}

macro_rules! files {
    ($($name:literal),+ $(,)?) => {
        [$((
            concat!("scenarios/bugs/", $name, ".toml"),
            include_str!(concat!("../../bugs/", $name, ".toml")),
        )),+]
    };
}

/// The start of the `difference` of an `[[accept]]` table that accepts a known bug. The bug's ID follows.
pub const ACCEPTED_BUG: &str = "bug:";

const ETCD: &str = "etcd";

fn etcd() -> String {
    ETCD.into()
}

/// The release that the embedded store imitates.
static EMBEDDED: Version = Version::new(3, 5, 16);

static KNOWN_BUGS: OnceLock<Vec<Bug>> = OnceLock::new();
static USERS_FILE: OnceLock<String> = OnceLock::new();

/// The path of the file whose bugs were added to the known-bug list.
pub fn users_file() -> Option<&'static str> {
    USERS_FILE.get().map(String::as_str)
}

/// Every known bug, most severe first.
pub fn record() -> &'static [Bug] {
    stored::list().unwrap_or_else(|| KNOWN_BUGS.get_or_init(|| worst_first(built_in())))
}

/// Adds the bugs in a user's file to this process's known-bug list, and removes the `forgotten` ones, which are then
/// reported as new. Returns a warning for each value in the file that no finding can have. `methods` are the API's gRPC
/// methods, such as `KV/Range`.
///
/// Fails with [`Error::Read`], with [`Error::File`] if the file is invalid, and with [`Error::Plan`] for an unknown ID.
///
/// # Panics
///
/// If the known-bug list has already been read.
pub fn load(
    file: Option<&str>,
    forgotten: &[String],
    methods: &[&str],
) -> Result<Vec<String>, Error> {
    let mut bugs = built_in();
    let mut warnings = Vec::new();
    if let Some(file) = file {
        let text = checker::history::limits::TOML
            .read_text(Path::new(file))
            .map_err(|source| Error::Read {
                path: file.into(),
                source,
            })?;
        warnings = add_entries(&mut bugs, file, &text, methods)?;
        stored::note_users_text(&text);
    }
    for id in forgotten {
        if !bugs.iter().any(|bug| bug.has_id(id)) {
            let id = id.trim_start_matches('#');
            let unknown = format!("--forget {id}: {}", no_such_bug(id, &bugs));
            return Err(Error::Plan(vec![unknown]));
        }
    }
    bugs.retain(|bug| !forgotten.iter().any(|id| bug.has_id(id)));
    if let Some(file) = file {
        USERS_FILE.get_or_init(|| file.into());
    }
    let changed = KNOWN_BUGS.set(worst_first(bugs));
    assert!(
        changed.is_ok(),
        "the known-bug list must be changed before it is read"
    );
    Ok(warnings)
}

/// Adds the entries of a user's file to `bugs`, in place of those with the same IDs, and returns its warnings.
fn add_entries(
    bugs: &mut Vec<Bug>,
    file: &str,
    text: &str,
    methods: &[&str],
) -> Result<Vec<String>, Error> {
    let mut users = Vec::new();
    let read::Parsed {
        bugs: entries,
        accepted,
        warnings: mut messages,
    } = read::parse_file(file, text)?;
    for bug in entries {
        let unknown = lint::unknown_values(bug.get_ref(), methods).into_iter();
        messages.extend(unknown.map(|message| (bug.span().start, message)));
        bugs.retain(|built_in| built_in.id != bug.get_ref().id);
        users.push(Bug {
            is_users: true,
            ..bug.into_inner()
        });
    }
    bugs.append(&mut users);
    for table in accepted {
        let start = table.span().start;
        let read::Accept {
            difference,
            scenario,
        } = table.into_inner();
        let Some(id) = difference.strip_prefix(ACCEPTED_BUG) else {
            continue;
        };
        let Some(bug) = bugs.iter_mut().find(|bug| bug.has_id(id)) else {
            return Err(Error::File {
                file: file.into(),
                problems: Problem::all_at(text, vec![(start, no_such_bug(id, bugs))]),
            });
        };
        bug.accepted_in.push(scenario);
    }
    let problems = Problem::all_at(text, messages).into_iter();
    Ok(problems
        .map(|problem| format!("{file}:{problem}"))
        .collect())
}

fn no_such_bug(id: &str, bugs: &[Bug]) -> String {
    let ids: Vec<_> = bugs.iter().map(|bug| bug.id.as_str()).collect();
    let hint = nearest(id, &ids);
    format!("there is no such bug{hint}; `gauntlet list --bugs` lists them all")
}

fn worst_first(mut bugs: Vec<Bug>) -> Vec<Bug> {
    bugs.sort_by_key(|bug| bug.severity);
    bugs
}

fn built_in() -> Vec<Bug> {
    let files = files![
        "data",
        "answers",
        "watch",
        "lease",
        "auth",
        "security",
        "availability",
        "membership",
        "embedded",
    ];
    let parse = |(file, text)| match parse(file, text) {
        Ok(bugs) => bugs,
        Err(error) => panic!("the built-in known-bug list is invalid:\n{error}"),
    };
    files.into_iter().flat_map(parse).collect()
}

/// The bug with this ID or alias. A number may have a `#` before it.
pub fn find(id: &str) -> Option<&'static Bug> {
    record().iter().find(|bug| bug.has_id(id))
}

/// The known release that is most like a build of etcd or of a store that wraps etcd.
pub fn nearest_release(store: &StorePin) -> Option<Version> {
    let version = match store.kind {
        StoreKind::Etcd => store.release()?,
        StoreKind::Command => store.wrapped_etcd.parse().ok()?,
        StoreKind::Embedded => return None,
    };
    let release = Version::new(version.major, version.minor, version.patch);
    Some(release.min(newest_known(&version).clone()))
}

/// The bug that verdicts call by this name.
pub fn find_by_name(name: &str) -> Option<&'static Bug> {
    record().iter().find(|bug| bug.name() == name)
}

/// The known bugs of all stores that this plan runs. Each comes with its range of affected releases, taken from the
/// first store that has the bug.
pub fn of(plan: &Plan) -> Vec<(&'static Bug, &'static Range)> {
    let has = |bug: &'static Bug| {
        let mut stores = std::iter::once(&plan.store).chain(&plan.swaps);
        Some((bug, stores.find_map(|store| bug.range_in(store))?))
    };
    record().iter().filter_map(has).collect()
}

/// The bugs that the tested store should no longer have, as the checker takes them.
pub fn fixed_in_store(plan: &Plan) -> Vec<KnownBug> {
    let listed = of(plan);
    record()
        .iter()
        .filter(|bug| listed.iter().all(|(other, _)| other.id != bug.id))
        .filter_map(|bug| {
            let state = bug.fix_in(plan.tested_store())?.to_string();
            let mut bug = bug.clone();
            // Such a defect belongs to the release's own bug.
            bug.defect.take_if(|defect| {
                let mut others = listed.iter().filter_map(|(other, _)| other.defect.as_ref());
                others.any(|other| other.symptom == defect.symptom)
            });
            Some(KnownBug {
                name: bug.name(),
                shows: bug.signatures(),
                here: bug.frequency_in(plan, &bug.scenarios),
                title: bug.title,
                state,
                breaks: bug.breaks,
                marks: bug.marks,
                own_build: None,
            })
        })
        .collect()
}

/// The known bugs of one store, each with its range of affected releases. A custom build has the bugs of the version
/// that it reports.
pub fn of_store(store: &StorePin) -> Vec<(&'static Bug, &'static Range)> {
    let has = |bug: &'static Bug| Some((bug, bug.range_in(store)?));
    record().iter().filter_map(has).collect()
}

/// The bugs of an etcd release, most severe first, each with the range that contains the release.
pub fn of_release(version: &Version) -> Vec<(&'static Bug, &'static Range)> {
    let has = |bug: &'static Bug| Some((bug, bug.releases.range_of(version)?));
    let bugs = record().iter().filter(|bug| bug.store == ETCD);
    bugs.filter_map(has).collect()
}

/// The display name for a bug ID: `etcd #14685`, `etcd PR 21432`, or the ID itself.
pub fn named(id: &str) -> String {
    match id.strip_prefix("PR ") {
        Some(number) => format!("etcd PR {number}"),
        None if id.parse::<u32>().is_ok() => format!("etcd #{id}"),
        None => id.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_command_has_the_bugs_of_the_etcd_that_it_wraps() {
        let count = |wrapped_etcd: &str| {
            let pin = StorePin {
                spec: "cmd:./gateway.sh".into(),
                kind: StoreKind::Command,
                wrapped_etcd: wrapped_etcd.into(),
                ..StorePin::default()
            };
            of_store(&pin).len()
        };
        let of_release = of_release(&Version::new(3, 5, 9)).len();
        assert!(of_release > 0);
        assert_eq!((count(""), count("3.5.9")), (0, of_release));
    }

    #[test]
    fn a_crash_with_a_known_site_is_also_known_if_a_kill_interrupts_it() {
        for bug in record() {
            for signature in bug.shows.iter().filter(|shows| !shows.site.is_empty()) {
                let matches = |kind: &str| signature.what.iter().any(|what| what == kind);
                assert!(!matches("exit") || matches("fatal-line"), "{bug}");
            }
        }
    }

    #[test]
    fn bug_ids_are_unique_and_their_scenarios_exist() {
        let library: BTreeSet<_> = crate::library()
            .iter()
            .map(|scenario| scenario.name.as_str())
            .collect();
        let mut ids = BTreeSet::new();
        for bug in record() {
            assert!(ids.insert(&bug.id), "{bug} is there twice");
            let named = bug.scenarios.iter().chain(&bug.sometimes);
            for name in named.chain(bug.switched_on()) {
                assert!(library.contains(name.as_str()), "{bug}: {name}");
            }
        }
        assert!(ids.len() > 60);
    }

    /// Permanently diverged members also return different responses and events, and lack acknowledged writes.
    #[test]
    fn divergence_bugs_also_list_linearizability_durability_and_watch() {
        let data = record().iter().filter(|bug| bug.severity == Severity::Data);
        for bug in data.filter(|bug| bug.breaks.contains(&Guarantee::Converges)) {
            for follows in [
                Guarantee::Linearizable,
                Guarantee::Durable,
                Guarantee::Watch,
            ] {
                assert!(bug.breaks.contains(&follows), "{bug}: {follows:?}");
            }
        }
    }

    #[test]
    fn a_plan_has_the_bugs_of_its_release() {
        let steady = crate::find("steady").unwrap();
        let mut plan = crate::plan(&steady, 1, &crate::Overrides::default()).unwrap();
        for (version, known) in [("3.6.17", false), ("3.7.0", true), ("3.8.0-alpha.0", true)] {
            plan.store.version = version.into();
            let has = of(&plan).iter().any(|(bug, _)| bug.id == "22209");
            assert_eq!(has, known, "{version}");
        }
    }

    #[test]
    fn the_nearest_release_is_the_version_itself_or_the_newest_known_one() {
        for (version, nearest) in [
            ("3.5.4", Version::new(3, 5, 4)),
            ("3.6.0-rc.1", Version::new(3, 6, 0)),
            ("3.5.99", NEWEST[1].clone()),
            ("3.8.0-alpha.0", NEWEST[3].clone()),
        ] {
            let pin = StorePin {
                version: version.into(),
                ..StorePin::default()
            };
            assert_eq!(nearest_release(&pin), Some(nearest));
        }
    }

    #[test]
    fn an_alias_names_an_entry_and_is_not_one_itself() {
        for bug in record() {
            for alias in &bug.aliases {
                assert_eq!(find(alias), Some(bug));
                assert!(record().iter().all(|other| other.id != *alias), "{alias}");
            }
        }
        assert!(
            !find("range-to-the-end")
                .unwrap()
                .releases
                .affects(&Version::new(3, 6, 18))
        );
    }

    #[test]
    fn bugs_have_display_names() {
        assert_eq!(find("#14685").unwrap().to_string(), "etcd #14685");
        assert_eq!(find("PR 13676").unwrap().to_string(), "etcd PR 13676");
        assert_eq!(find("prev-kv").unwrap().to_string(), "prev-kv");
        assert_eq!(find("1"), None);
    }
}
