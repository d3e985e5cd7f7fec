//! The record of known bugs: `scenarios/bugs/*.toml`, whose form `docs/bug-format.md` describes.
//!
//! All facts about known bugs are read from here: what is expected of a scenario, what can
//! be planted, what the self-test has to catch, and what verdicts name.

mod by_design;
mod expect;
mod lint;
mod plant;
mod read;
mod releases;

use std::fmt;
use std::path::Path;
use std::sync::OnceLock;

use checker::known::{DiskSymptom, Signature};
use checker::verdict::Guarantee;
use semver::Version;
use serde::Deserialize;

pub use by_design::by_design;
pub use expect::expectations;
pub use lint::built_in_warnings;
pub use plant::{Planting, describe, note, plant};
pub use read::parse;
pub use releases::{FIRST, NEWEST, Range, Releases};

use crate::error::{Error, Problem};
use crate::names::nearest;
use crate::plan::{Plan, PlantedBy, Returns};
use crate::stores::pin::{StoreKind, StorePin};

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bug {
    /// Its number among etcd's issues; `PR 21432` where it has none, the number of an advisory, or the
    /// name of one of ours.
    pub id: String,
    /// Other accepted IDs: those of merged entries, and further names of advisories.
    #[serde(default)]
    aliases: Vec<String>,
    /// Whether an entry with the same ID in a user's file replaces this one. Set on entries that are newer than
    /// `--known`, so that existing files keep loading.
    #[serde(default)]
    replaceable: bool,
    /// What is wrong, in a line that follows a colon.
    pub title: String,
    /// What it costs a user, in a line.
    pub costs: String,
    /// How to live with it until a release without it runs, in a line.
    pub workaround: Option<String>,
    pub severity: Severity,
    /// The guarantees that it can break; none where gauntlet checks none of them.
    #[serde(default)]
    pub breaks: Vec<Guarantee>,
    #[serde(default)]
    pub releases: Releases,
    /// Whose releases these are: etcd's, or those of another store by the name of its program.
    #[serde(default = "etcd")]
    pub store: String,
    /// The scenarios that show it in nearly every run.
    #[serde(default)]
    pub scenarios: Vec<String>,
    /// Those that show it in some runs, too few to expect it of one.
    #[serde(default)]
    pub sometimes: Vec<String>,
    /// Those that show it in nearly every run where it is a switch of the embedded store, if not
    /// `scenarios`. A bug that no release has needs them.
    switched_on: Option<Vec<String>>,
    /// How the row was checked.
    pub source: Source,
    /// Kinds of finding, one of which must occur for attribution by scenario.
    #[serde(default)]
    pub marks: Vec<String>,
    /// Its signatures, any of which identifies it in every scenario.
    #[serde(default, deserialize_with = "read::signatures")]
    pub shows: Vec<Signature>,
    /// The trigger that scenarios avoid unless they are about this bug; only for minor bugs.
    pub avoid: Option<crate::Trigger>,
    /// The faults in members' files by which `inspect` names it.
    #[serde(default)]
    pub on_disk: Vec<DiskSymptom>,
    /// Whether the embedded store has it without any switch.
    #[serde(default)]
    embedded: bool,
    /// Requests that most sessions of a hunt leave out, because the bug would mask others.
    pub hunt_avoids: Option<AvoidedRequests>,
    /// How it is put back into releases that have its fix.
    pub put_back: Option<PutBack>,
}

/// A class of requests that a hunt can leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AvoidedRequests {
    /// Transactions that write, and have a read that a member can reject.
    RejectableRead,
}

/// A call of the fix that is skipped, so that the bug is back.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PutBack {
    /// The releases in which that works.
    pub into: Releases,
    /// The function that is skipped; the first pattern that the binary has.
    pub skip: Vec<String>,
    /// Only under this function.
    pub called_from: Option<String>,
    pub returns: Returns,
}

/// Makes the scale: a row is a step, its name in files, and what belongs there, the worst first.
macro_rules! severities {
    ($($step:ident $name:literal $about:literal;)+) => {
        /// How bad a bug is, the worst first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
        pub enum Severity { $(#[doc = $about] #[serde(rename = $name)] $step,)+ }

        impl Severity {
            /// Every step, the worst first.
            pub const ALL: &[Self] = &[$(Self::$step),+];

            /// The name, as in files.
            pub fn name(self) -> &'static str {
                match self { $(Self::$step => $name),+ }
            }

            /// What belongs there.
            pub fn about(self) -> &'static str {
                match self { $(Self::$step => $about),+ }
            }
        }
    };
}

severities! {
    Data "data" "acknowledged data is lost, or members hold different data";
    Answers "answers" "reads, events or leases are wrong";
    Security "security" "somebody reads, writes or learns what he may not";
    Availability "availability" "a member ends or does not start, or service is refused";
    Minor "minor" "wrong, and easily lived with";
}

/// How a row was checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Source {
    /// By running a release that has it.
    Run,
    /// In the source of the releases.
    Source,
    /// It is taken from a changelog.
    Changelog,
    /// Somebody reported it; its cause is not known, so neither is which releases are without it.
    Report,
}

impl Bug {
    /// The range of affected releases that contains this store, if any.
    fn range_in(&self, store: &StorePin) -> Option<&Range> {
        let release = match store.kind {
            StoreKind::Etcd if self.store == ETCD => store.release()?,
            StoreKind::Embedded if self.embedded => EMBEDDED.clone(),
            StoreKind::Command if store.program().as_ref() == Some(&self.store) => {
                store.version.parse().ok()?
            }
            _ => return None,
        };
        self.releases.range_of(&release)
    }

    fn has_id(&self, id: &str) -> bool {
        let bare = id.trim_start_matches('#');
        self.id == id || self.id == bare || self.aliases.iter().any(|alias| alias == bare)
    }

    /// The scenario to show it by; none where none shows it, or too rarely.
    pub fn shown_by(&self) -> Option<&str> {
        // What is known by its kind may show rarely: it is certain when it does.
        let rare = self.sometimes.first().filter(|_| !self.shows.is_empty());
        self.scenarios.first().or(rare).map(String::as_str)
    }

    /// The scenarios that catch it where it is a switch of the embedded store.
    pub fn switched_on(&self) -> &[String] {
        self.switched_on.as_ref().unwrap_or(&self.scenarios)
    }

    /// The scenarios that catch it where it was planted so.
    pub fn scenarios_with(&self, planted: &PlantedBy) -> &[String] {
        match planted {
            PlantedBy::Flag { .. } => self.switched_on(),
            PlantedBy::Skip { .. } => &self.scenarios,
        }
    }

    /// Its page at etcd's; none where it has none.
    pub fn url(&self) -> Option<String> {
        let (kind, number) = match self.id.strip_prefix("PR ") {
            Some(number) => ("pull", number),
            None => ("issues", self.id.as_str()),
        };
        let number = number.parse::<u32>().ok()?;
        Some(format!("https://github.com/etcd-io/etcd/{kind}/{number}"))
    }

    /// As it is called in sentences.
    pub fn name(&self) -> String {
        named(&self.id)
    }
}

/// `etcd #14685`.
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

const ETCD: &str = "etcd";

fn etcd() -> String {
    ETCD.into()
}

/// The release that the embedded store imitates.
static EMBEDDED: Version = Version::new(3, 5, 16);

static RECORD: OnceLock<Vec<Bug>> = OnceLock::new();

/// Every known bug, the worst first.
pub fn record() -> &'static [Bug] {
    RECORD.get_or_init(|| worst_first(built_in()))
}

/// Adds the bugs of a user's file to the record of this process.
/// Fails with [`Error::Read`], and [`Error::File`]: what is wrong, by line and column.
///
/// # Panics
///
/// If the record was read before: what was answered then would no longer hold.
pub fn add(file: &str) -> Result<(), Error> {
    change(Some(file), &[])
}

/// Adds the bugs of a user's file, and leaves those of these ids out: they are unknown then, as if nobody had ever
/// found them.
/// Fails as [`add`], and with [`Error::Plan`] for an id that there is not.
///
/// # Panics
///
/// If the record was read before: what was answered then would no longer hold.
pub fn change(file: Option<&str>, forgotten: &[String]) -> Result<(), Error> {
    load(file, forgotten, &[]).map(drop)
}

/// As [`change`], and returns a warning for each value in the file that no finding can have. `methods` are the API's
/// gRPC methods, such as `KV/Range`.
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
        let text = checker::history::read_text(Path::new(file)).map_err(|source| Error::Read {
            path: file.into(),
            source,
        })?;
        let mut reserved = bugs.clone();
        reserved.retain(|bug| !bug.replaceable);
        for bug in read::parse_beside(&reserved, file, &text)? {
            let messages = lint::unknown_values(bug.get_ref(), methods).into_iter();
            warnings.extend(
                messages
                    .map(|message| format!("{file}:{}", Problem::at(&text, bug.span(), message))),
            );
            bugs.retain(|built_in| built_in.id != bug.get_ref().id);
            bugs.push(bug.into_inner());
        }
    }
    for id in forgotten {
        if !bugs.iter().any(|bug| bug.has_id(id)) {
            let id = id.trim_start_matches('#');
            let hint = nearest(
                id,
                &bugs.iter().map(|bug| bug.id.as_str()).collect::<Vec<_>>(),
            );
            let unknown = format!(
                "--forget {id}: there is no such bug{hint}; `gauntlet list --bugs` has all"
            );
            return Err(Error::Plan(vec![unknown]));
        }
    }
    bugs.retain(|bug| !forgotten.iter().any(|id| bug.has_id(id)));
    let changed = RECORD.set(worst_first(bugs));
    assert!(changed.is_ok(), "the record is changed before it is read");
    Ok(warnings)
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
        Err(error) => panic!("the built-in record is invalid:\n{error}"),
    };
    files.into_iter().flat_map(parse).collect()
}

/// The bug with this ID or alias. A number may have a `#` before it.
pub fn find(id: &str) -> Option<&'static Bug> {
    record().iter().find(|bug| bug.has_id(id))
}

/// The bugs of all stores that this plan runs, each with its range in the first store that has it.
pub fn of(plan: &Plan) -> Vec<(&'static Bug, &'static Range)> {
    let has = |bug: &'static Bug| {
        let mut stores = std::iter::once(&plan.store).chain(&plan.swaps);
        Some((bug, stores.find_map(|store| bug.range_in(store))?))
    };
    record().iter().filter_map(has).collect()
}

/// The bugs of one store, each with its range. A custom build has the bugs of the version that it reports.
pub fn of_store(store: &StorePin) -> Vec<(&'static Bug, &'static Range)> {
    let has = |bug: &'static Bug| Some((bug, bug.range_in(store)?));
    record().iter().filter_map(has).collect()
}

/// Those that this release of etcd has, the worst first, each with the range that it is in.
pub fn of_release(version: &Version) -> Vec<(&'static Bug, &'static Range)> {
    let has = |bug: &'static Bug| Some((bug, bug.releases.range_of(version)?));
    let bugs = record().iter().filter(|bug| bug.store == ETCD);
    bugs.filter_map(has).collect()
}

/// A bug as it is called in sentences: `etcd #14685`, `etcd PR 21432`, or by the name that it has.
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
    fn every_row_names_what_there_is_and_no_bug_is_there_twice() {
        let library = crate::library().iter();
        let library: BTreeSet<_> = library.map(|scenario| scenario.name.as_str()).collect();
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

    /// Members that differ for good answer and deliver differently, and one side of them lacks what was acknowledged.
    #[test]
    fn a_bug_by_which_data_differ_breaks_all_that_follows() {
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
    fn bugs_have_names_for_sentences() {
        assert_eq!(find("#14685").unwrap().to_string(), "etcd #14685");
        assert_eq!(find("PR 13676").unwrap().to_string(), "etcd PR 13676");
        assert_eq!(find("prev-kv").unwrap().to_string(), "prev-kv");
        assert_eq!(find("1"), None);
    }
}
