//! Scenarios that come with gauntlet, and finding one by name or path.

use std::path::Path;
use std::sync::LazyLock;

use crate::clients::{self, client_scenarios};
use crate::combination::Combination;
use crate::compose::storms;
use crate::error::Error;
use crate::names::{did_you_mean, nearest};
use crate::origin::ScenarioOrigin;
use crate::scenario::Scenario;
use crate::survey::{self, SURVEYS};
use crate::{overlaps, recovery, workloads};

macro_rules! library {
    ($($name:literal),* $(,)?) => {
        [$((
            concat!("scenarios/library/", $name, ".toml"),
            include_str!(concat!("../library/", $name, ".toml")),
        )),*]
    };
}

/// Scenarios that only the nightly suite runs, because they wait a long time for etcd's timers or for a stall to end.
pub const SLOW: [&str; 6] = [
    "lease-checkpoints",
    "compact-revision",
    "partial-partition",
    "stalled-leader",
    "removed-stuck-disk",
    "blocked-log",
];

const LARGE_FILES: [(&str, &str); 1] = library!["kubernetes-scale"];

fn files() -> Vec<(&'static str, &'static str)> {
    let files = library![
        "steady",
        "requests-alone",
        "requests-cluster",
        "random-kills",
        "kubernetes",
        "lease-checkpoints",
        "defrag-crash",
        "auth-member-add",
        "auth-member-crash",
        "auth-stale-permissions",
        "auth-txn-read",
        "auth-trespass",
        "accounts",
        "signed-tokens",
        "certificate-users",
        "list-append",
        "apply-crash",
        "wal-crash",
        "long-log",
        "torn-log",
        "flipped-bit",
        "partitions",
        "power-loss",
        "disk-full",
        "failing-disk",
        "compact-crash",
        "compact-resume",
        "compact-rewrite",
        "corrupt-alarm",
        "self-checks",
        "defrag-leftover",
        "defrag-snapshot",
        "read-index",
        "auth-crash",
        "lease-keepalive",
        "lease-expiry",
        "lease-crowd",
        "lease-revoked",
        "lease-negative",
        "locks",
        "list-stream",
        "keys-only",
        "reads-given-up",
        "force-new-cluster",
        "force-new-join",
        "force-new-learner",
        "power-cycle",
        "deposed-leader",
        "learner",
        "promotion",
        "quota",
        "space-trespass",
        "endurance",
        "upgrade",
        "upgrade-log",
        "upgrade-replace",
        "downgrade",
        "downgrade-cancelled",
        "watch-progress",
        "watch-snapshot",
        "watch-quiet",
        "watch-slow",
        "watch-starved",
        "watch-tombstone",
        "watch-compacted",
        "watch-buffer",
        "clients-leave",
        "stalled-connections",
        "abandoned-streams",
        "apply-backlog",
        "compact-latency",
        "retention",
        "wal-purge",
        "compact-space",
        "compact-revision",
        "compact-hash-resume",
        "snapshot-restore",
        "snapshot-install",
        "auth-admin",
        "auth-tokens",
        "health-alarms",
        "corrupt-periodic",
        "corrupt-compacted",
        "corrupt-compact-hash",
        "reconfig-learner",
        "reconfig-strict",
        "leader-handover",
        "isolated-member",
        "partial-partition",
        "stalled-leader",
        "removed-stuck-disk",
        "blocked-log",
        "damaged-files",
        "rolling-restore",
        "force-removed",
        "remove-leader",
        "removed-leader-reads",
        "lease-clock",
        "two-snapshots",
        "replace-member",
    ];
    files
        .into_iter()
        .chain(recovery::files())
        .chain(workloads::files())
        .chain(overlaps::files())
        .chain(storms::files())
        .chain(LARGE_FILES)
        .collect()
}

static LIBRARY: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
    let parse = |(file, text)| match load(file, text) {
        Ok(scenario) => scenario,
        Err(error) => panic!("a built-in scenario is invalid:\n{error}"),
    };
    files().into_iter().map(parse).collect()
});

fn load(file: &str, text: &str) -> Result<Scenario, Error> {
    let mut scenario = Scenario::built_in(file, text)?;
    scenario.origin = ScenarioOrigin::in_library(&scenario.name);
    Ok(scenario)
}

pub(crate) fn has_text(text: &str) -> bool {
    files().iter().any(|(_, own)| *own == text)
}

pub(crate) fn names() -> Vec<&'static str> {
    let name = |(file, _): (&'static str, _)| file.rsplit(['/', '.']).nth(1).unwrap_or(file);
    files().into_iter().map(name).collect()
}

/// Whether a built-in scenario has this name and different content. Comments and layout do not count.
pub(crate) fn shadows_built_in(name: &str, text: &str) -> bool {
    let content = |text| toml::from_str::<toml::Table>(text).ok();
    let mut built_in = names().into_iter().zip(files());
    built_in.any(|(other, (_, original))| {
        other == name && original != text && content(original) != content(text)
    })
}

impl Scenario {
    /// The argument that selects this scenario on a command line: its file, or its name if it is built in or generated.
    pub fn argument(&self) -> &str {
        if self.is_built_in() {
            &self.name
        } else {
            &self.file
        }
    }

    /// Whether the scenario comes with gauntlet or is generated by it, and so is not a user's file.
    pub fn is_built_in(&self) -> bool {
        let file = (self.file.as_str(), self.text.as_str());
        files().contains(&file)
            || clients::FILES.contains(&file)
            || survey::FILES.contains(&file)
            || !Path::new(&self.file).exists()
    }
}

/// The built-in scenarios, except for the [large ones](large_scenarios).
pub fn library() -> &'static [Scenario] {
    &LIBRARY[..LIBRARY.len() - LARGE_FILES.len()]
}

/// The built-in scenarios that need gigabytes and minutes. They run only by name, or in the nightly suite.
pub fn large_scenarios() -> &'static [Scenario] {
    &LIBRARY[library().len()..]
}

/// Loads a built-in scenario or a combination of nemeses and a workload by name, or a file if the argument contains `/` or ends in `.toml`.
/// Fails with [`Error::UnknownScenario`], [`Error::Read`] or [`Error::File`].
pub fn find(name_or_path: &str) -> Result<Scenario, Error> {
    if name_or_path.contains('/') || name_or_path.ends_with(".toml") {
        let text = checker::history::limits::TOML
            .read_text(Path::new(name_or_path))
            .map_err(|source| Error::Read {
                path: name_or_path.into(),
                source,
            })?;
        return Scenario::parse(name_or_path, &text);
    }
    if let Some(index) = SURVEYS.iter().position(|name| *name == name_or_path) {
        let (file, text) = survey::FILES[index];
        return Scenario::built_in(file, text);
    }
    // Only this file is parsed, since parsing all of them would delay the start of every run.
    let mut own_files = names().into_iter().zip(files());
    if let Some((_, (file, text))) = own_files.find(|(name, _)| *name == name_or_path) {
        return load(file, text);
    }
    if let Some(combination) = Combination::parse(name_or_path) {
        let combination = combination.map_err(|why| Error::UnknownScenario {
            name: name_or_path.into(),
            hint: format!(": {why}."),
        })?;
        return combination.scenario();
    }
    let built_in = || LIBRARY.iter().chain(client_scenarios());
    let known: Vec<_> = built_in().map(|s| s.name.as_str()).collect();
    let found = built_in().find(|scenario| scenario.name == name_or_path);
    found.cloned().ok_or_else(|| Error::UnknownScenario {
        name: name_or_path.into(),
        hint: suggest_scenarios(name_or_path, &known),
    })
}

/// Suggests the scenarios with a similar name or with this word in their name.
fn suggest_scenarios(name: &str, known: &[&str]) -> String {
    const SUGGESTIONS_MAX: usize = 4;
    let with_word = known
        .iter()
        .copied()
        .filter(|known| known.split('-').any(|word| word == name));
    let hints = [
        nearest(name, known),
        did_you_mean(with_word.take(SUGGESTIONS_MAX)),
    ];
    hints
        .into_iter()
        .find(|hint| !hint.is_empty())
        .unwrap_or_else(|| ".".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{ExpectedVerdict, Plan};
    use crate::{Overrides, plan};

    #[test]
    fn only_the_built_in_content_has_the_built_in_expectations() {
        let original = find("apply-crash").unwrap().text;
        for (text, is_built_in) in [
            (format!("# A copy.\n{original}"), true),
            (
                "name = \"apply-crash\"\ntitle = \"Mine\"\n".to_owned(),
                false,
            ),
        ] {
            let scenario = Scenario::parse("mine.toml", &text).unwrap();
            let plan = plan(&scenario, 1, &Overrides::default()).unwrap();
            let plan = Plan::from_toml("plan.toml", &plan.to_toml()).unwrap();
            let mut verdicts = plan.expect.iter().map(|row| row.verdict);
            assert_eq!(
                verdicts.any(|verdict| verdict == ExpectedVerdict::Violated),
                is_built_in
            );
            assert_eq!(plan.shadows_built_in, !is_built_in);
        }
    }
}
