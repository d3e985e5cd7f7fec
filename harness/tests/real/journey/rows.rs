//! Reads `rows.toml`, and turns a row into a scenario and builds.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;

use crate::pairs::{Installation, ScenarioFile};
use crate::support::{text, write_script};

const BRIEF_SCENARIO: &str = "
    name = 'journey'
    title = 'Brief traffic'
    cluster = { members = 1, heartbeat = '10 ms', election = '100 ms', snapshot_count = 100000 }
    traffic = { profile = 'writes', time = '100 ms', clients = 1, rate = 50, request_timeout = '5 s' }";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Row {
    #[serde(default)]
    pub(super) is_sampled: bool,
    pub(super) builds: Builds,
    pub(super) job: Job,
    /// Text that gauntlet prints for the faulty build's failure, and for no other.
    pub(super) symptom: String,
    /// Whether both builds also fail the scenario through another bug.
    #[serde(default)]
    pub(super) shares_bug: bool,
    /// Whether the sound build is also compared with the faulty one as its base. The two must differ in nothing else.
    #[serde(default)]
    pub(super) compares_fix: bool,
    /// Changes to [`BRIEF_SCENARIO`].
    #[serde(default)]
    settings: String,
    #[serde(default)]
    steps: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Job {
    Suite,
    Comparison,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub(super) enum Builds {
    Releases {
        faulty: String,
        sound: String,
        /// The values of `--from` and `--to`.
        bisect: [String; 2],
        /// Of the installed releases with the bug, the nearest to the change.
        nearest_faulty: String,
    },
    /// Shell code that runs before each start of a member. It can read `$data` and set `$flags`.
    Wrappers {
        /// The wrapped release. The default is the embedded store.
        release: Option<String>,
        faulty: String,
        #[serde(default)]
        sound: String,
        #[serde(default)]
        both: String,
    },
}

pub(super) fn read() -> BTreeMap<String, Row> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/real/journey/rows.toml");
    toml::from_str(&text(&path)).unwrap()
}

impl Row {
    pub(super) fn scenario(&self) -> String {
        let brief = ScenarioFile::default().set(BRIEF_SCENARIO);
        brief.set(&self.settings).append(&self.steps).text()
    }
}

impl Builds {
    pub(super) fn releases(&self) -> Vec<&str> {
        match self {
            Self::Releases {
                faulty,
                sound,
                bisect: [from, to],
                nearest_faulty,
            } => {
                vec![faulty, sound, from, to, nearest_faulty]
            }
            Self::Wrappers { release, .. } => release.as_deref().into_iter().collect(),
        }
    }

    /// Writes the builds `faulty` and `sound`, and `broken`, which does not start for a reason that no row has.
    pub(super) fn write(&self, installation: &Installation, dir: &Path) {
        std::fs::create_dir_all(dir).unwrap();
        let store = match self.releases().first() {
            Some(release) => format!("'{}'", installation.etcd(release).display()),
            None => format!("'{}' store", installation.gauntlet().display()),
        };
        let write_wrapper = |name: &str, code: &str| {
            let script = format!(
                r#"#!/bin/sh
data= flags=
for flag; do case $flag in --data-dir=*) data=${{flag#*=}} ;; esac; done
[ -n "$data" ] || exec {store} "$@"
{code}
exec {store} "$@" $flags
"#
            );
            write_script(&dir.join(name), &script);
        };
        write_wrapper("broken", "echo 'panic: duplicate metric' >&2; exit 2");
        match self {
            Self::Releases { faulty, sound, .. } => {
                std::fs::hard_link(installation.etcd(faulty), dir.join("faulty")).unwrap();
                std::fs::hard_link(installation.etcd(sound), dir.join("sound")).unwrap();
            }
            Self::Wrappers {
                faulty,
                sound,
                both,
                ..
            } => {
                write_wrapper("faulty", &format!("{faulty}\n{both}"));
                write_wrapper("sound", &format!("{sound}\n{both}"));
            }
        }
    }
}
