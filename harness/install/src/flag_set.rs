//! The flags that a binary of etcd accepts.
//!
//! Neither the version nor `--help`, which is written by hand, is reliable. So the binary is started with the flags
//! in question, followed by one that no etcd has. Go's parser stops at the first flag or feature gate that it rejects
//! and names it, before the server does anything.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use scenarios::stores::flags;
use semver::Version;

use crate::failure_cause::is_flag_error;
use crate::probe;

/// A flag that no etcd accepts. It ends the command line of every probe, so that etcd exits before it starts serving.
/// It is passed twice, because the preceding flag may consume the first copy as its value.
const UNKNOWN_FLAG: &str = "--gauntlet-probe";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlagSet {
    release: Version,
    /// The flags that gauntlet passes to every member, spelled as this binary expects them. Their values still have
    /// placeholders.
    harness_flags: Vec<String>,
    /// The names of the flags that gauntlet normally passes to every member, but that this binary lacks.
    missing: Vec<&'static str>,
    /// Tests which flags the binary accepts. `None` if the binary cannot be probed, in which case a static table of
    /// each release's flags is used.
    probe: Option<Arc<Probe>>,
    own_build: bool,
}

/// Whether a store accepts a scenario's flag, and under which spelling.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Spelling {
    /// The store accepts the flag in this form.
    Accepted(String),
    /// The release predates the flag or no longer needs it, so the scenario runs without the flag.
    TooNew,
    /// The store rejects the flag with this error message.
    Rejected(String),
}

impl FlagSet {
    /// Looks up a release's flags in the static table, for stores that cannot be probed.
    pub fn of_release(release: &Version) -> Self {
        Self {
            release: release.clone(),
            harness_flags: flags::of_harness(release).map(String::from).collect(),
            missing: Vec::new(),
            probe: None,
            own_build: false,
        }
    }

    /// Finds the flags that a binary of version `release` accepts, by running it. `own_build` is true if the user named
    /// the binary by its path.
    pub fn of_binary(binary: &Path, release: &Version, own_build: bool) -> Self {
        let mut set = Self {
            own_build,
            ..Self::of_release(release)
        };
        let mut names: Vec<_> = flags::of_harness(release).map(flags::name).collect();
        loop {
            let arguments = Vec::from_iter(set.harness_flags.iter().map(|flag| fill(flag)));
            let Some(output) = run(binary, &arguments) else {
                return set;
            };
            let mut spelled = set.harness_flags.iter();
            let Some(index) = spelled.position(|flag| rejection(&output, flag).is_some()) else {
                set.probe = Some(Arc::new(Probe {
                    binary: binary.to_owned(),
                    arguments,
                    rejections: Mutex::default(),
                }));
                return set;
            };
            let flag = &mut set.harness_flags[index];
            if flags::name(flag) == names[index] {
                *flag = flags::toggle_experimental(flag);
            } else {
                set.harness_flags.remove(index);
                set.missing.push(names.remove(index));
            }
        }
    }

    pub fn harness_flags(&self) -> &[String] {
        &self.harness_flags
    }

    pub fn missing(&self) -> &[&'static str] {
        &self.missing
    }

    pub fn is_own_build(&self) -> bool {
        self.own_build
    }

    /// The feature gates that the binary's `--help` lists, each with its default.
    pub fn feature_gates(&self) -> Vec<(String, bool)> {
        let help = self
            .probe
            .as_ref()
            .and_then(|probe| run(&probe.binary, &["--help".to_owned()]));
        let help = help.unwrap_or_default();
        let gates = help
            .lines()
            .filter_map(|line| line.trim().split_once("=true|false ("));
        gates
            .filter(|(name, _)| !["AllAlpha", "AllBeta"].contains(name))
            .map(|(name, stage)| (name.to_owned(), stage.contains("default=true")))
            .collect()
    }

    /// Probes these flags with one start of the binary, plus one for each flag that it rejects. This spares
    /// [`FlagSet::spell`] a start for each flag.
    pub fn probe_together(&self, wanted: &[String]) {
        let Some(probe) = &self.probe else { return };
        let spellings = wanted
            .iter()
            .map(|flag| flags::spellings(flag, &self.release).swap_remove(0));
        let mut batch: Vec<_> = spellings.collect();
        while let Some(output) = run(&probe.binary, &[&probe.arguments[..], &batch].concat()) {
            if rejection(&output, UNKNOWN_FLAG).is_some() {
                let mut cache = probe
                    .rejections
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner);
                return cache.extend(batch.into_iter().map(|flag| (flag, None)));
            }
            let before = batch.len();
            batch.retain(|flag| rejection(&output, flag).is_none());
            if batch.len() == before {
                return;
            }
        }
    }

    /// Finds the spelling under which the store accepts a scenario's flag. Each spelling is probed only once.
    pub fn spell(&self, flag: &str) -> Spelling {
        let by_table = flags::called(flag, &self.release);
        let Some(probe) = &self.probe else {
            return if by_table.is_empty() {
                Spelling::TooNew
            } else {
                Spelling::Accepted(by_table)
            };
        };
        let mut errors = Vec::new();
        for spelling in flags::spellings(flag, &self.release) {
            match probe.rejection(&spelling) {
                None => return Spelling::Accepted(spelling),
                Some(error) => errors.push(error),
            }
        }
        if by_table.is_empty() || flags::is_obsolete(flag, &self.release) {
            return Spelling::TooNew;
        }
        // An error about the value is more useful than an error about a guessed spelling.
        let about_value = errors.iter().position(|error| error.contains("invalid"));
        Spelling::Rejected(errors.swap_remove(about_value.unwrap_or(0)))
    }
}

/// Probes one binary for flags, and caches the results.
#[derive(Debug)]
struct Probe {
    binary: PathBuf,
    /// Flags that the binary is known to accept. They are passed before the flag being probed, since a wrapper script
    /// may need them.
    arguments: Vec<String>,
    rejections: Mutex<BTreeMap<String, Option<String>>>,
}

impl PartialEq for Probe {
    fn eq(&self, other: &Self) -> bool {
        self.binary == other.binary
    }
}

impl Eq for Probe {}

impl Probe {
    fn rejection(&self, flag: &str) -> Option<String> {
        let ask = || {
            let arguments = [&self.arguments[..], &[flag.to_owned()]].concat();
            rejection(&run(&self.binary, &arguments)?, flag)
        };
        let mut cache = self
            .rejections
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        cache.entry(flag.to_owned()).or_insert_with(ask).clone()
    }
}

/// The binary's output for these flags; `None` if it does not exit in time.
fn run(binary: &Path, arguments: &[String]) -> Option<String> {
    let arguments = arguments.iter().map(String::as_str);
    let finished = probe::run_isolated(binary, arguments.chain([UNKNOWN_FLAG; 2])).ok()?;
    Some(format!("{}\n{}", finished.stderr, finished.stdout))
}

fn rejection(output: &str, flag: &str) -> Option<String> {
    let name = flags::name(flag).trim_start_matches('-');
    let names_flag = |word: &str| {
        let word = flags::name(word).trim_end_matches(':');
        word.starts_with('-') && word.trim_start_matches('-') == name
    };
    let mut errors = output.lines().filter(|line| is_flag_error(line));
    let line = errors.find(|line| line.split_whitespace().any(names_flag))?;
    Some(checker::history::words::printable(line))
}

/// Replaces the `{placeholder}` in a flag with a dummy value that etcd can parse. URLs get port 0.
fn fill(flag: &str) -> String {
    let Some((name, placeholder)) = flag.trim_end_matches('}').split_once("={") else {
        return flag.to_owned();
    };
    let value = match placeholder {
        "initial_cluster_state" => "new",
        "tls" => "false",
        url if url.ends_with("_url") => "http://127.0.0.1:0",
        _ => "10",
    };
    format!("{name}={value}")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn fake_etcd(dir: &Path, version: &str, rejected: &str) -> PathBuf {
        let script = include_str!("../testdata/fake-etcd.sh")
            .replace("VERSION", version)
            .replace("REJECTED", rejected);
        let path = dir.join(format!("etcd-{version}"));
        std::fs::write(&path, script).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    fn flag_set(dir: &Path, version: &str, rejected: &str, own_build: bool) -> FlagSet {
        let binary = fake_etcd(dir, version, rejected);
        FlagSet::of_binary(&binary, &version.parse().unwrap(), own_build)
    }

    #[test]
    fn own_flags_are_omitted_or_respelled() {
        let dir = tempfile::tempdir().unwrap();
        let rejected = "--*max-wals=*|--*initial-cluster-token=*|--bcrypt-cost=*";
        let set = flag_set(dir.path(), "3.7.4", rejected, true);
        assert_eq!(set.missing(), ["--initial-cluster-token", "--max-wals"]);
        let has = |flag: &str| set.harness_flags().iter().any(|other| other == flag);
        assert!(has("--experimental-bcrypt-cost={bcrypt_cost}") && !has("--max-wals=0"));
        assert!(has("--initial-cluster={initial_cluster}") && has("--max-snapshots=0"));
    }

    #[test]
    fn the_binary_decides_how_a_flag_is_spelled_whatever_its_version() {
        let dir = tempfile::tempdir().unwrap();
        let accepted = |flag: &str| Spelling::Accepted(flag.into());
        let newer = flag_set(dir.path(), "3.5.16", "--experimental-*", true);
        for flag in ["--compaction-batch-limit=1", "--max-learners=2"] {
            assert_eq!(newer.spell(flag), accepted(flag));
        }
        assert_eq!(newer.spell("--experimental-x"), accepted("--x"));
        let older = flag_set(dir.path(), "3.8.0", "--feature-gates=*", true);
        assert_eq!(
            older.spell("--feature-gates=InitialCorruptCheck=true"),
            accepted("--experimental-initial-corrupt-check=true")
        );
    }

    #[test]
    fn only_a_release_that_predates_a_flag_runs_without_it() {
        let dir = tempfile::tempdir().unwrap();
        let spell = |version, own_build, flag| {
            flag_set(dir.path(), version, "--*max-learners=*", own_build).spell(flag)
        };
        let rejected = Spelling::Rejected("flag provided but not defined: -max-learners".into());
        assert_eq!(spell("3.5.16", false, "--max-learners=2"), Spelling::TooNew);
        assert_eq!(spell("3.5.17", true, "--max-learners=2"), Spelling::TooNew);
        assert_eq!(spell("3.7.4", false, "--max-learners=2"), rejected);
        let gate = spell("3.7.5", true, "--feature-gates=Gone=true");
        assert!(matches!(gate, Spelling::Rejected(error) if error.ends_with("gate: Gone")));
    }
}
