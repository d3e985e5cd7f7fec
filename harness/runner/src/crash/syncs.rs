//! Finds missing syncs in the order of one process's calls, without a crash.
//!
//! A store replaces a file by writing a new one and renaming it. POSIX makes that durable only if the store keeps four
//! [rules](Rule), whatever the file system happens to do. ext4 hides most breaches, so the default model of the disk cannot
//! show them, and under the strict model released etcd fails almost anywhere.
//!
//! Every file that etcd renames holds its data, so there a breach is a violation. The purpose of another store's files is
//! unknown, so the state behind its breach is restarted, and decides.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use checker::history::{CrashProblem, FileOperation, Uncompared};
use checker::verdict::FindingKind;
use failpoints::disk::{Crash, Metadata};
use failpoints::recording::{Call, Operation};

use super::Results;
use super::restart::{Restarter, StateResult, problem};
use super::timeline::{State, Timeline};

/// The number of different breaches that are kept.
const BREACHES_MAX: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    /// A file's data is synced before the file is renamed.
    DataBeforeRename,
    /// A file's data is synced before another file of its series, such as the next WAL segment, gets its name.
    DataBeforeSuccessor,
    /// A rename is synced before later writes to the file are.
    RenameBeforeSync,
    /// A rename is synced before the file is renamed again.
    RenameBeforeRename,
}

/// A write or a rename.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Change {
    /// Its index among the operations of its process.
    pub operation: usize,
    /// Its sequence number in the replay.
    pub number: u64,
}

#[derive(Default)]
struct File {
    /// The first write that is not synced.
    write: Option<Change>,
    /// When the last write returned.
    written_at: u64,
    rename: Option<UnsyncedRename>,
}

struct UnsyncedRename {
    change: Change,
    dir: PathBuf,
    at: u64,
}

/// The unsynced changes of one process.
#[derive(Default)]
pub(super) struct SyncOrder {
    files: BTreeMap<PathBuf, File>,
    paths: HashMap<u64, PathBuf>,
}

/// An operation that relies on a change which is not durable.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Reliance {
    pub rule: Rule,
    pub unsynced: Change,
}

pub(super) fn pattern(path: &Path) -> String {
    let operation = FileOperation {
        path: path.to_string_lossy().into_owned(),
        ..FileOperation::default()
    };
    operation.path_pattern()
}

impl File {
    fn unsynced_data(&self, rule: Rule) -> Option<Reliance> {
        Some(Reliance {
            rule,
            unsynced: self.write?,
        })
    }

    fn unsynced_rename(&self, rule: Rule) -> Option<Reliance> {
        Some(Reliance {
            rule,
            unsynced: self.rename.as_ref()?.change,
        })
    }
}

impl SyncOrder {
    /// Follows a call, and returns the rules that it breaks. `change` is `None` if the call changed nothing.
    pub(super) fn follow(
        &mut self,
        operation: &Operation,
        change: Option<Change>,
    ) -> Vec<Reliance> {
        // A sync covers only what had returned when it began.
        let began = operation.entered_ns;
        match (&operation.call, change) {
            (Call::Open { file, path }, _) => {
                // The path is outdated if another thread has renamed the file meanwhile.
                let path = self.paths.entry(*file).or_insert_with(|| path.clone());
                self.files.entry(path.clone()).or_default();
            }
            (Call::Write { file, .. }, Some(change)) => {
                if let Some(file) = self.file(*file) {
                    file.write.get_or_insert(change);
                    file.written_at = operation.monotonic_ns;
                }
            }
            (Call::Sync { file } | Call::SyncLastWrite { file }, _) => {
                if let Some(file) = self.file(*file)
                    && file.written_at <= began
                    && file.write.take().is_some()
                {
                    let broken = file.unsynced_rename(Rule::RenameBeforeSync);
                    // Each rename counts once.
                    file.rename = None;
                    return broken.into_iter().collect();
                }
            }
            (Call::SyncDirectory { path }, _) => {
                for file in self.files.values_mut() {
                    file.rename
                        .take_if(|rename| rename.dir == *path && rename.at <= began);
                }
            }
            (Call::SyncAll, _) => self
                .files
                .values_mut()
                .for_each(|file| *file = File::default()),
            (Call::Remove { path }, _) => self.remove(path),
            (Call::Rename { from, to }, Some(change)) => {
                return self.rename(from, to, change, operation.monotonic_ns);
            }
            _ => {}
        }
        Vec::new()
    }

    fn file(&mut self, inode: u64) -> Option<&mut File> {
        self.files.get_mut(self.paths.get(&inode)?)
    }

    fn remove(&mut self, path: &Path) {
        self.files.remove(path);
        self.paths.retain(|_, known| known != path);
    }

    /// Renames a file, or a directory with all its files.
    fn rename(&mut self, from: &Path, to: &Path, change: Change, at: u64) -> Vec<Reliance> {
        self.remove(to);
        let new_path = |path: &Path| Some(to.iter().chain(path.strip_prefix(from).ok()?).collect());
        // The process may not have opened the file yet.
        self.files.entry(from.to_owned()).or_default();
        let series = pattern(to);
        let mut broken = Vec::new();
        for (path, mut file) in std::mem::take(&mut self.files) {
            let Some(renamed) = new_path(&path) else {
                if pattern(&path) == series {
                    broken.extend(file.unsynced_data(Rule::DataBeforeSuccessor));
                }
                self.files.insert(path, file);
                continue;
            };
            broken.extend(file.unsynced_data(Rule::DataBeforeRename));
            broken.extend(file.unsynced_rename(Rule::RenameBeforeRename));
            file.rename = Some(UnsyncedRename {
                change,
                dir: to.parent().unwrap_or(to).to_owned(),
                at,
            });
            self.files.insert(renamed, file);
        }
        for path in self.paths.values_mut() {
            if let Some(renamed) = new_path(path) {
                *path = renamed;
            }
        }
        broken
    }
}

/// The first breach of one kind in a run.
pub(super) struct Breach {
    rule: Rule,
    /// A crash after the operation that relies on the change, in which only that change is lost.
    pub state: State,
    pub unsynced: FileOperation,
    pub count: u64,
}

/// Adds what the last operation of a process relied on.
pub(super) fn add_breach(timeline: &mut Timeline, process: usize, at: usize, reliance: Reliance) {
    let breach = Breach {
        rule: reliance.rule,
        state: State {
            process,
            operation: at,
            crash: Crash::Without(reliance.unsynced.number),
        },
        unsynced: timeline.describe(process, reliance.unsynced.operation),
        count: 1,
    };
    let cause = |breach: &Breach| {
        let from = pattern(Path::new(&breach.unsynced.renamed_from));
        (breach.rule, from, breach.unsynced.change_with_caller())
    };
    let is_full = timeline.breaches.len() >= BREACHES_MAX;
    let mut earlier = timeline.breaches.iter_mut();
    match earlier.find(|earlier| cause(earlier) == cause(&breach)) {
        Some(first) => first.count += 1,
        None if is_full => {}
        None => timeline.breaches.push(breach),
    }
}

impl Breach {
    fn describe(&self, timeline: &Timeline) -> CrashProblem {
        let member = timeline.member(self.state);
        let later = timeline.describe(self.state.process, self.state.operation);
        let file = self.unsynced.path_pattern();
        let new_name = later.path_pattern();
        let (field, earlier, missing) = if self.unsynced.changes_data() {
            ("data", format!("wrote {file}"), "the file")
        } else {
            let from = pattern(Path::new(&self.unsynced.renamed_from));
            (
                "rename",
                format!("renamed {from} to {file}"),
                "the directory",
            )
        };
        let reliance = match self.rule {
            Rule::DataBeforeRename | Rule::RenameBeforeRename => {
                later.with_caller(&format!("renamed it to {new_name}"))
            }
            Rule::DataBeforeSuccessor => later.with_caller("began its successor"),
            Rule::RenameBeforeSync => "synced later writes to it".into(),
        };
        let text = format!(
            "{member} {}, and {reliance}, without a sync of {missing} in between.",
            self.unsynced.with_caller(&earlier),
        );
        problem(FindingKind::MissingSync, field, text)
    }
}

/// What a run's breaches have turned out to be.
#[derive(Default)]
pub(super) struct JudgedBreaches {
    pub violations: Vec<(Breach, CrashProblem)>,
    /// A description of each from whose state the member recovered.
    pub harmless: Vec<String>,
    /// Why the states behind the others could not be judged.
    pub unjudged: Vec<Uncompared>,
}

/// Takes the timeline's breaches, and restarts the state behind each that may be harmless.
pub(super) async fn judge(
    restarter: &Restarter<'_>,
    timeline: &mut Timeline,
) -> anyhow::Result<JudgedBreaches> {
    let breaches = std::mem::take(&mut timeline.breaches);
    let states = if restarter.is_etcd {
        Vec::new()
    } else {
        breaches.iter().map(|breach| breach.state).collect()
    };
    let mut results = Results::new();
    let model = std::mem::replace(&mut timeline.model, Metadata::Strict);
    let restarted = restarter
        .judge(timeline, states, &mut results, 0, &|_| {})
        .await;
    timeline.model = model;
    restarted?;

    let mut judged = JudgedBreaches::default();
    for breach in breaches {
        let mut problem = breach.describe(timeline);
        match results.get(&breach.state) {
            None => judged.violations.push((breach, problem)),
            Some(StateResult::Bad(failure)) => {
                problem.text = format!("{} {}", problem.text, failure.text);
                problem.lines.clone_from(&failure.lines);
                judged.violations.push((breach, problem));
            }
            Some(StateResult::Uncompared(why)) if !why.has_started() => {
                judged.unjudged.push(why.clone());
            }
            Some(_) => judged.harmless.push(format!(
                "{} It recovered from a state that lacks only that change.",
                problem.text
            )),
        }
    }
    Ok(judged)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rules that these calls break. A file's inode is the length of its first name.
    fn broken_by(calls: &str) -> Vec<Rule> {
        let mut order = SyncOrder::default();
        let mut broken = Vec::new();
        for (operation, line) in calls.split(", ").enumerate() {
            let words: Vec<_> = line.split(' ').collect();
            let path = PathBuf::from(words[1]);
            let file = words[1].len() as u64;
            let call = match words[0] {
                "open" => Call::Open { file, path },
                "write" => Call::Write { file, at: 0 },
                "sync" => Call::Sync { file },
                "syncdir" => Call::SyncDirectory { path },
                "remove" => Call::Remove { path },
                _ => Call::Rename {
                    from: path,
                    to: words[2].into(),
                },
            };
            let change = Change {
                operation,
                number: operation as u64,
            };
            let relied = order.follow(&Operation::new(call, Vec::new()), Some(change));
            broken.extend(relied.into_iter().map(|reliance| reliance.rule));
        }
        broken
    }

    #[test]
    fn each_missing_sync_breaks_its_rule() {
        let old = "open d/1.wal, write d/1.wal";
        let new = "open d/tmp, write d/tmp";
        let rename = "rename d/tmp d/2.wal";
        let append = "write d/tmp, sync d/tmp";
        for (calls, expected) in [
            (
                format!("{old}, sync d/1.wal, {new}, sync d/tmp, {rename}, syncdir d, {append}"),
                None,
            ),
            (
                format!("{new}, {rename}, syncdir d"),
                Some(Rule::DataBeforeRename),
            ),
            (
                format!("{old}, {new}, sync d/tmp, {rename}"),
                Some(Rule::DataBeforeSuccessor),
            ),
            (
                format!("{old}, remove d/1.wal, {new}, sync d/tmp, {rename}"),
                None,
            ),
            (
                format!("{new}, sync d/tmp, syncdir d, {rename}, {append}"),
                Some(Rule::RenameBeforeSync),
            ),
            (
                format!("{new}, sync d/tmp, {rename}, syncdir e, {append}"),
                Some(Rule::RenameBeforeSync),
            ),
            (
                format!("{new}, sync d/tmp, {rename}, rename d/2.wal d/db"),
                Some(Rule::RenameBeforeRename),
            ),
        ] {
            assert_eq!(broken_by(&calls), Vec::from_iter(expected), "{calls}");
        }
    }

    #[test]
    fn a_renamed_directory_is_synced_by_its_parent() {
        let create = "open m/tmp/0.wal, write m/tmp/0.wal, sync m/tmp/0.wal, rename m/tmp m/wal";
        let append = "write m/tmp/0.wal, sync m/tmp/0.wal";
        assert_eq!(broken_by(&format!("{create}, syncdir m, {append}")), []);
        assert_eq!(
            broken_by(&format!("{create}, syncdir m/wal, {append}")),
            [Rule::RenameBeforeSync]
        );
    }

    #[test]
    fn a_sync_that_began_before_a_rename_does_not_cover_it() {
        let mut order = SyncOrder::default();
        let change = Some(Change {
            operation: 0,
            number: 0,
        });
        let rename = |from: &str, to: &str| {
            let call = Call::Rename {
                from: from.into(),
                to: to.into(),
            };
            Operation::new(call, Vec::new())
        };
        let mut sync = Operation::new(Call::SyncDirectory { path: "d".into() }, Vec::new());
        sync.entered_ns = 0;
        order.follow(&rename("d/a", "d/b"), change);
        order.follow(&sync, None);
        assert_eq!(order.follow(&rename("d/b", "d/c"), change).len(), 1);
    }
}
