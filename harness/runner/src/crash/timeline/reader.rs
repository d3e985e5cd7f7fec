//! Replays the recordings to build a [`Timeline`] and etcd's log.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use checker::history::words::moment;
use client::clock::RunClock;
use failpoints::disk::{Crash, Metadata, Replay, Replayed};
use failpoints::fnv1a;
use failpoints::recording::{self, Call};
use scenarios::plan::{Plan, StoreKind};
use tempfile::TempDir;

use super::{BrokenPromise, Operation, Process, State, Timeline, Unsynced};
use crate::cluster::{RecordedProcess, Recordings};
use crate::crash::FULL_DISK_ADVICE;
use crate::crash::acknowledged::find_entries;
use crate::crash::commits::MemberDatabase;
use crate::crash::conf_states::SavedSnapshot;
use crate::crash::history::History;
use crate::crash::log::{ClusterLog, Logs, MemberWal, name_of};
use crate::crash::promises::check_message;
use crate::crash::raft::{Connection, Message};
use crate::crash::shapes::{Contents, Names, Transition, shape};
use crate::crash::syncs::{Change, SyncOrder, add_breach};

/// The number of the store's functions that are shown for an operation.
const FUNCTIONS_MAX: usize = 6;

/// The number of unsynced changes that are kept for an operation.
const UNSYNCED_MAX: usize = 32;

pub(in crate::crash) struct Reader<'a> {
    pub timeline: Timeline,
    /// Whether some member was told not to sync, so that an acknowledged write need not be durable.
    pub never_syncs: bool,
    plan: &'a Plan,
    recordings: &'a Recordings,
    logs: Logs,
    /// The CLOCK_MONOTONIC time of the run's start.
    origin: u64,
    /// When and why the recordings stop being usable.
    end: Option<(u64, String)>,
    functions: HashMap<Vec<u64>, (Arc<[String]>, u64)>,
}

/// The files of a member, as its processes so far have left them.
struct Files {
    replay: Replay,
    /// The value of [`Process::replay`].
    first_process: usize,
    _scratch: TempDir,
}

/// What one process of a member has written, synced and sent.
struct Durability {
    wal: MemberWal,
    database: MemberDatabase,
    /// The number and time of each change that is not durable yet.
    unsynced: Vec<(u64, u64)>,
    connections: HashMap<u64, Connection>,
}

impl Durability {
    fn written(&self) -> Contents {
        Contents {
            wal: self.wal.written,
            database: self.database.written,
        }
    }

    fn durable(&self) -> Contents {
        Contents {
            wal: self.wal.durable,
            database: self.database.durable,
        }
    }
}

impl<'a> Reader<'a> {
    pub(in crate::crash) fn new(
        plan: &'a Plan,
        recordings: &'a Recordings,
        history: History,
        clock: RunClock,
    ) -> Self {
        // A delay between the two readings would shift all operations against the requests.
        let origins = (0..5).map(|_| {
            let now = clock.now();
            recording::monotonic_ns() - now
        });
        let history_end = history
            .end
            .map(|at| (at, "the history is too long".to_owned()));
        Self {
            timeline: Timeline::new(history, plan.cluster.crash_model),
            never_syncs: plan.cluster.flag_sets().any(|flags| flags.skips_fsync()),
            plan,
            recordings,
            logs: Logs::default(),
            origin: origins.fold(u64::MAX, u64::min),
            end: recordings.end().into_iter().chain(history_end).min(),
            functions: HashMap::new(),
        }
    }

    fn until(&self) -> u64 {
        self.end.as_ref().map_or(u64::MAX, |(at, _)| *at)
    }

    pub(in crate::crash) fn ended_early(&self) -> String {
        self.end
            .as_ref()
            .map(|(at, why)| format!("from {} on, since {why}", moment(*at)))
            .unwrap_or_default()
    }

    /// Adds the recordings of the cluster's members, and returns the log in their WALs. Fails if a recording misses a
    /// change.
    pub(in crate::crash) fn add_members(
        &mut self,
        final_dirs: &BTreeMap<String, Option<PathBuf>>,
    ) -> anyhow::Result<ClusterLog> {
        let all = self.recordings.processes();
        for recorded in &all {
            let last = recording::read(&recorded.operations())?
                .map_while(Result::ok)
                .last();
            match last.map(|last| (last.call, last.monotonic_ns.saturating_sub(self.origin))) {
                Some((Call::Full, at)) if at < self.until() => {
                    self.end = Some((at, format!("the recording of {} was full", recorded.member)))
                }
                Some((Call::Full | Call::End { .. }, _)) => {}
                _ => bail!(
                    "the recording of {} has no end: {FULL_DISK_ADVICE}",
                    recorded.member
                ),
            }
        }
        // On a simulated disk, a power loss may change the files between two processes.
        let has_disks = self.plan.cluster.disk.is_some();
        let mut inherited: BTreeMap<&str, Files> = BTreeMap::new();
        for (index, recorded) in all.iter().enumerate() {
            let name = recorded.member.as_str();
            let left = match all[index + 1..].iter().find(|next| next.member == name) {
                _ if has_disks => None,
                Some(next) => Some(next.start()),
                // Steps and unrecorded processes may have changed the files since.
                None if self.end.is_some() => None,
                None => final_dirs.get(name).cloned().flatten(),
            };
            let mut files = match inherited.remove(name) {
                Some(mut files) => {
                    files.replay.resume(&recorded.start())?;
                    files
                }
                None => self.open(recorded)?,
            };
            self.add(&mut files, recorded, None, left.as_deref())
                .with_context(|| name.to_owned())?;
            // No etcd release syncs the files that it finds, so only the strict model tries that on etcd.
            let is_written_back =
                self.logs.ids.contains_key(name) && self.timeline.model != Metadata::Strict;
            if !has_disks && !is_written_back {
                inherited.insert(name, files);
            }
        }
        Ok(std::mem::take(&mut self.logs).finish())
    }

    /// Adds the recording of a recovery.
    pub(in crate::crash) fn add_recovery(
        &mut self,
        recorded: &RecordedProcess,
        from: State,
    ) -> anyhow::Result<()> {
        self.add(&mut self.open(recorded)?, recorded, Some(from), None)
    }

    fn open(&self, recorded: &RecordedProcess) -> anyhow::Result<Files> {
        let scratch = self.recordings.scratch()?;
        Ok(Files {
            replay: Replay::new(
                &recorded.start(),
                &scratch.path().join("files"),
                self.timeline.model,
            )?,
            first_process: self.timeline.processes.len(),
            _scratch: scratch,
        })
    }

    /// `left` is the directory that the process left.
    fn add(
        &mut self,
        files: &mut Files,
        recorded: &RecordedProcess,
        first_crash: Option<State>,
        left: Option<&Path>,
    ) -> anyhow::Result<()> {
        let mut process = Process {
            recorded: recorded.clone(),
            operations: Vec::new(),
            first_crash,
            replay: files.first_process,
            end: 0,
        };
        let replay = &mut files.replay;
        let until = if first_crash.is_none() {
            self.until()
        } else {
            u64::MAX
        };
        let mut durability = None;
        let mut is_creating = false;
        let mut unsynced = Vec::new();
        let mut names = Names::new(&replay.files());
        let mut sync_order = SyncOrder::default();
        let mut reliances = Vec::new();
        let syncs = self.syncs(&recorded.member);
        for (call, operation) in recording::read(&recorded.operations())?.enumerate() {
            let operation = operation?;
            let at = operation.monotonic_ns.saturating_sub(self.origin);
            process.end = at.min(until);
            if at >= until {
                break;
            }
            if first_crash.is_none() && durability.is_none() {
                durability = Some(self.start_member(&recorded.member, replay, at)?);
            }
            match (&operation.call, &mut durability, left) {
                (Call::Unseen { how }, ..) => bail!("it used {how}"),
                (Call::End { unfinished: false }, _, Some(left)) => {
                    if let Some(path) = replay.find_difference(left)? {
                        bail!("{} has changes that no recorded call made", path.display());
                    }
                }
                (
                    Call::Send { socket },
                    Some(Durability {
                        connections, wal, ..
                    }),
                    _,
                ) => {
                    for message in connections
                        .entry(*socket)
                        .or_default()
                        .push(&operation.data)
                    {
                        self.add_message(&process, at, &message, wal);
                    }
                }
                _ => {}
            }
            let replayed = replay
                .apply(&operation)
                .with_context(|| format!("cannot replay {:?}", operation.call))?;
            let index = process.operations.len();
            let change = replayed.is_some().then(|| Change {
                operation: index,
                number: replay.last_change(),
            });
            let relied = sync_order.follow(&operation, change);
            let Some(replayed) = replayed else {
                continue;
            };
            if syncs {
                reliances.extend(relied.into_iter().map(|reliance| (index, reliance)));
                self.timeline.renames += u64::from(replayed.verb == "rename");
            }
            if matches!(replayed.verb, "create" | "remove" | "rename" | "link") {
                names = Names::new(&replay.files());
            }
            let mut crashes = replay.crashes(index as u64);
            let is_sync = crashes.contains(&Crash::PowerLoss);
            let mut contents = None;
            if let Some(durability) = &mut durability {
                let before = durability.written();
                let database = &mut durability.database;
                if database.follow(
                    &operation.call,
                    &replayed,
                    replay,
                    &mut self.timeline.commits,
                ) {
                    self.add_commit(database, index);
                }
                durability
                    .wal
                    .follow(replay, &replayed, at, &mut self.logs)?;
                self.add_snapshots(durability, index);
                if replayed.verb != "sync" {
                    durability.unsynced.push((replay.last_change(), at));
                }
                if is_sync {
                    self.add_sync(&recorded.member, durability, replay, at);
                }
                // Only etcd's files can be decoded.
                contents = durability.wal.written.progress.tail.map(|_| Transition {
                    before,
                    written: durability.written(),
                    durable: durability.durable(),
                });
            }
            let Replayed {
                verb, path, file, ..
            } = replayed;
            // bbolt documents that a power loss can corrupt a database while it is being created (etcd #16596).
            if self.plan.store.kind != StoreKind::Embedded && path.ends_with("member/snap/db") {
                is_creating = verb == "create" || is_creating && !is_sync;
            }
            let may_lose_power = syncs && !is_creating;
            crashes.retain(|crash| may_lose_power || *crash == Crash::Kill);
            let (functions, callers) = self.functions_of(recorded, &operation.stack);
            let file_kind = path
                .to_string_lossy()
                .replace(|letter: char| letter.is_ascii_hexdigit(), "");
            let kind = fnv1a(format!("{verb} {file_kind} {callers}").as_bytes());
            let renamed_from = match &operation.call {
                Call::Rename { from, .. } => from.to_string_lossy().into_owned(),
                _ => String::new(),
            };
            let mut operation = Operation {
                at,
                verb,
                path,
                renamed_from,
                functions,
                kind,
                crashes,
                shapes: Vec::new(),
                is_sync,
                call,
                unsynced: Vec::new(),
            };
            track_unsynced(&mut unsynced, replay, &operation, index, file);
            if may_lose_power {
                operation.unsynced.clone_from(&unsynced);
            }
            operation.shapes = (operation.crashes.iter())
                .map(|crash| shape(*crash, &operation, &names, contents.as_ref()))
                .collect();
            process.operations.push(operation);
        }
        let index = self.timeline.processes.len();
        self.timeline.processes.push(process);
        for (operation, reliance) in reliances {
            add_breach(&mut self.timeline, index, operation, reliance);
        }
        Ok(())
    }

    /// Adds the commit that an operation of the current process has made.
    fn add_commit(&mut self, database: &MemberDatabase, operation: usize) {
        let Some(commit) = database.written else {
            return;
        };
        let state = self.kill_after(operation);
        // A cluster that has lost unsynced entries uses their indexes again.
        let scope = if self.never_syncs { state.process } else { 0 };
        self.timeline.commits.add(scope, commit, state);
    }

    /// Adds the snapshots that an operation of the current process has saved.
    fn add_snapshots(&mut self, durability: &mut Durability, operation: usize) {
        let applied = durability.database.written.map_or(0, |it| it.index);
        for (index, members) in std::mem::take(&mut durability.wal.snapshots) {
            // While a member replays its WAL, it has the members of its database, which can be ahead.
            if applied <= index && !self.never_syncs {
                let state = self.kill_after(operation);
                self.timeline.snapshots.push(SavedSnapshot {
                    state,
                    index,
                    members,
                });
            }
        }
    }

    fn kill_after(&self, operation: usize) -> State {
        State {
            process: self.timeline.processes.len(),
            operation,
            crash: Crash::Kill,
        }
    }

    /// The files that a process finds count as durable for its acknowledgements. Restarts show whether they were.
    fn start_member(&mut self, name: &str, replay: &Replay, at: u64) -> anyhow::Result<Durability> {
        let wal = MemberWal::start(replay, name, at, &mut self.logs)?;
        let member = self.timeline.members.entry(name.to_owned()).or_default();
        member.durable_index.set(at, wal.durable.last);
        member.durable_change.set(at, at);
        Ok(Durability {
            wal,
            database: MemberDatabase::start(replay, &mut self.timeline.commits),
            unsynced: Vec::new(),
            connections: HashMap::new(),
        })
    }

    fn add_sync(&mut self, name: &str, durability: &mut Durability, replay: &Replay, at: u64) {
        let unsynced = replay.unsynced_changes();
        let member = self.timeline.members.entry(name.to_owned()).or_default();
        durability.wal.sync(&unsynced);
        durability.database.sync(&unsynced);
        member.durable_index.set(at, durability.wal.durable.last);
        let synced = durability
            .unsynced
            .extract_if(.., |(change, _)| !unsynced.contains(change));
        let newest = synced
            .map(|(_, made)| made)
            .fold(member.durable_change.at(at), u64::max);
        member.durable_change.set(at, newest);
    }

    /// The store's functions on a stack, and a hash of their call sites.
    fn functions_of(&mut self, recorded: &RecordedProcess, stack: &[u64]) -> (Arc<[String]>, u64) {
        let Some((symbols, bias)) = &recorded.symbols else {
            return Default::default();
        };
        let addresses = Vec::from_iter(stack.iter().map(|address| address.wrapping_sub(bias + 1)));
        let describe = |addresses: &Vec<u64>| {
            let calls = addresses.iter().filter_map(|address| {
                Some((symbols.function_containing(*address)?.name, *address))
            });
            let is_own = |(name, _): &(&str, u64)| {
                name.contains("etcd")
                    && !["bbolt", "/pkg/", "gowrap"]
                        .iter()
                        .any(|part| name.contains(part))
            };
            let own = Vec::from_iter(calls.filter(is_own));
            // Every commit and WAL write passes through these.
            let is_telling = |(name, _): &&(&str, u64)| {
                !name.contains("batchTx") && !name.contains("(*encoder)")
            };
            let shown = own
                .iter()
                .filter(is_telling)
                .take(FUNCTIONS_MAX)
                .map(|(name, _)| name.rsplit('/').next().unwrap_or(name).to_owned());
            (
                shown.collect(),
                fnv1a(&Vec::from_iter(
                    own.iter().flat_map(|(_, address)| address.to_le_bytes()),
                )),
            )
        };
        self.functions
            .entry(addresses)
            .or_insert_with_key(describe)
            .clone()
    }

    /// Whether a member syncs its files. If not, it can survive only a kill.
    fn syncs(&self, member: &str) -> bool {
        !self.never_syncs || !self.plan.cluster.parsed_flags_of(member).skips_fsync()
    }

    fn add_message(&mut self, process: &Process, at: u64, message: &Message, wal: &MemberWal) {
        let name = &process.recorded.member;
        let syncs = self.syncs(name);
        let timeline = &mut self.timeline;
        let member = timeline.members.entry(name.clone()).or_default();
        let mut promised = member.promised.at(u64::MAX);
        let is_own = self
            .logs
            .ids
            .get(name)
            .is_some_and(|ids| ids.member == message.from);
        if !is_own || !promised.add(message) {
            return;
        }
        member.promised.set(at, promised);
        if !syncs || process.operations.is_empty() {
            return;
        }
        timeline.promises += 1;
        let name_of = |id| name_of(&self.logs.ids, id);
        if let Some(problem) = check_message(name, at, message, wal.durable, name_of) {
            let state = State {
                process: timeline.processes.len(),
                operation: process.operations.len() - 1,
                crash: Crash::PowerLoss,
            };
            timeline.add_broken(BrokenPromise {
                at,
                state,
                promised,
                problem,
                count: 1,
                has_one_voter: false,
                loss_depth: 0,
            });
        }
    }

    /// Checks the changes that clients saw succeed. `log` is `None` unless restarted members are read by their index.
    pub(in crate::crash) fn add_acknowledged(&mut self, log: Option<&ClusterLog>) {
        let mut changes = std::mem::take(&mut self.timeline.history.acknowledged);
        changes.retain(|change| change.at < self.until());
        if let Some(log) = log {
            find_entries(&mut changes, log);
        }
        let timeline = &mut self.timeline;
        for change in &changes {
            let position = if log.is_some() {
                change.index.unwrap_or(0)
            } else {
                change.revision
            };
            timeline.add_write(change, position);
        }
        if !self.never_syncs {
            timeline.check_changes(&changes);
        }
    }
}

/// Updates the value of [`Operation::unsynced`] after the operation with this index.
fn track_unsynced(
    unsynced: &mut Vec<Unsynced>,
    replay: &Replay,
    operation: &Operation,
    index: usize,
    file: Option<u64>,
) {
    let has_unsynced_data = file.is_some() && unsynced.iter().any(|earlier| earlier.file == file);
    if operation.verb != "sync" && !has_unsynced_data {
        let described = operation.describe(index);
        let kind = described.change_with_caller().into();
        let file = if described.changes_data() { file } else { None };
        unsynced.retain(|earlier| earlier.file.is_some() || earlier.kind != kind);
        unsynced.push(Unsynced {
            change: replay.last_change(),
            operation: index,
            file,
            kind,
        });
    }
    if operation.is_sync {
        let changes = replay.unsynced_changes();
        unsynced.retain(|earlier| changes.contains(&earlier.change));
    }
    if unsynced.len() > UNSYNCED_MAX {
        unsynced.remove(0);
    }
}
