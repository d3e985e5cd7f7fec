//! Scenarios that come with gauntlet, and finding one by name or path.

use std::path::Path;
use std::sync::LazyLock;

use crate::error::Error;
use crate::names::suggest;
use crate::scenario::Scenario;

macro_rules! library {
    ($($name:literal),* $(,)?) => {
        [$((
            concat!("scenarios/library/", $name, ".toml"),
            include_str!(concat!("../library/", $name, ".toml")),
        )),*]
    };
}

fn files() -> Vec<(&'static str, &'static str)> {
    let files = library![
        "steady",
        "random-kills",
        "kubernetes",
        "lease-checkpoints",
        "defrag-crash",
        "auth-member-add",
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
        "list-stream",
        "keys-only",
        "reads-given-up",
        "force-new-cluster",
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
    ];
    files.into()
}

static LIBRARY: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
    let parse = |(file, text)| match Scenario::built_in(file, text) {
        Ok(scenario) => scenario,
        Err(error) => panic!("a built-in scenario is invalid:\n{error}"),
    };
    files().into_iter().map(parse).collect()
});

/// The names of the built-in scenarios. Unlike [`library`] this reads none of them.
pub(crate) fn names() -> Vec<&'static str> {
    let name = |(file, _): (&'static str, _)| file.rsplit(['/', '.']).nth(1).unwrap_or(file);
    files().into_iter().map(name).collect()
}

pub fn library() -> &'static [Scenario] {
    &LIBRARY
}

/// Loads a built-in scenario by name, or a file if the argument contains `/` or ends in `.toml`.
/// Fails with [`Error::UnknownScenario`], [`Error::Read`] or [`Error::File`].
pub fn find(name_or_path: &str) -> Result<Scenario, Error> {
    if name_or_path.contains('/') || name_or_path.ends_with(".toml") {
        let text =
            checker::history::read_text(Path::new(name_or_path)).map_err(|source| Error::Read {
                path: name_or_path.into(),
                source,
            })?;
        return Scenario::parse(name_or_path, &text);
    }
    let names: Vec<_> = library().iter().map(|s| s.name.as_str()).collect();
    let found = library()
        .iter()
        .find(|scenario| scenario.name == name_or_path);
    found.cloned().ok_or_else(|| Error::UnknownScenario {
        name: name_or_path.into(),
        hint: suggest(name_or_path, names),
    })
}
