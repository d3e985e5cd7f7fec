//! Replays the recordings: once to list their operations and crash states, and again for each batch of states to export.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use checker::history::words::moment;
use checker::history::{CrashProblem, CrashStates, FileOperation};
use checker::verdict::FindingKind;
use client::clock::RunClock;
use failpoints::disk::{Crash, Metadata, Replay, Replayed};
use failpoints::fnv1a;
use failpoints::recording::{self, Call};
use scenarios::plan::{Plan, StoreKind};
use tempfile::TempDir;

use super::history::History;
use super::log::{ClusterLog, Logs, MemberWal, request_of};
use super::promises::{Promised, check_message};
use super::raft::Connection;
use super::restart::problem;
use crate::cluster::{RecordedProcess, Recordings};

/// The number of the store's functions that are shown for an operation.
const FUNCTIONS_MAX: usize = 6;

/// One crash after one operation of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct State {
    pub process: usize,
    pub operation: usize,
    pub crash: Crash,
}

pub(super) struct Operation {
    pub at: u64,
    pub verb: &'static str,
    path: PathBuf,
    pub functions: Arc<[String]>,
    /// Equal for operations with the same verb, kind of file and callers.
    pub kind: u64,
    pub crashes: Vec<Crash>,
}

pub(super) struct Process {
    pub recorded: RecordedProcess,
    pub operations: Vec<Operation>,
    /// For a recovery, the state from which it started.
    pub first_crash: Option<State>,
}

/// A promise that was not durable. A power loss in `state` breaks it.
pub(super) struct BrokenPromise {
    pub state: State,
    pub promised: Promised,
    pub problem: CrashProblem,
    pub count: u64,
}

/// Values that change over time, in the order of their times.
struct Series<T>(Vec<(u64, T)>);

impl<T> Default for Series<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Copy + Default + PartialEq> Series<T> {
    fn at(&self, time: u64) -> T {
        let earlier = &self.0[..self.0.partition_point(|(at, _)| *at <= time)];
        earlier.last().map(|(_, value)| *value).unwrap_or_default()
    }

    fn set(&mut self, at: u64, value: T) {
        if self.at(u64::MAX) != value {
            self.0.push((at, value));
        }
    }
}

#[derive(Default)]
struct Member {
    promised: Series<Promised>,
    /// The last index in the synced WAL.
    durable: Series<u64>,
}

pub(super) struct Timeline {
    pub processes: Vec<Process>,
    pub logs: Logs,
    /// When each step began.
    pub steps: Vec<u64>,
    members: BTreeMap<String, Member>,
    /// The value of [`Promised::write`].
    writes: Series<u64>,
    broken: Vec<BrokenPromise>,
    messages: u64,
    /// The CLOCK_MONOTONIC time of the run's start.
    origin: u64,
    end: Option<(u64, String)>,
    model: Metadata,
    is_etcd: bool,
    /// Whether the store was told not to sync, so that it can survive only a kill.
    never_syncs: bool,
    /// Whether a power loss may change a member's files between its processes.
    has_disks: bool,
    has_tls: bool,
    functions: HashMap<Vec<u64>, (Arc<[String]>, u64)>,
}

impl Timeline {
    pub(super) fn new(plan: &Plan, clock: RunClock, end: Option<(u64, String)>) -> Self {
        // In this order, a delay between the two readings makes operations seem earlier, which accuses nobody.
        let now = clock.now();
        Self {
            origin: recording::monotonic_ns() - now,
            processes: Vec::new(),
            logs: Logs::default(),
            steps: Vec::new(),
            members: BTreeMap::new(),
            writes: Series::default(),
            broken: Vec::new(),
            messages: 0,
            end,
            model: plan.cluster.crash_model,
            is_etcd: plan.store.kind == StoreKind::Etcd,
            never_syncs: plan.cluster.parsed_flags().is_on("unsafe-no-fsync"),
            has_disks: plan.cluster.disk.is_some(),
            has_tls: plan.cluster.tls,
            functions: HashMap::new(),
        }
    }

    fn until(&self) -> u64 {
        self.end.as_ref().map_or(u64::MAX, |(at, _)| *at)
    }

    pub(super) fn ended_early(&self) -> String {
        self.end
            .as_ref()
            .map(|(at, why)| format!("from {} on, since {why}", moment(*at)))
            .unwrap_or_default()
    }

    /// Adds the recordings of the cluster's members. Fails if one of them misses a change.
    pub(super) fn add_members(
        &mut self,
        recordings: &Recordings,
        final_dirs: &BTreeMap<String, Option<PathBuf>>,
    ) -> anyhow::Result<()> {
        let all = recordings.processes();
        for recorded in &all {
            let last = recording::read(&recorded.operations())?
                .last()
                .transpose()?;
            match last.map(|last| (last.call, last.monotonic_ns.saturating_sub(self.origin))) {
                Some((Call::Full, at)) if at < self.until() => {
                    self.end = Some((at, format!("the recording of {} was full", recorded.member)))
                }
                Some((Call::Full | Call::End { .. }, _)) => {}
                _ => bail!(
                    "the recording of {} has no end: is the temporary directory full?",
                    recorded.member
                ),
            }
        }
        for (index, recorded) in all.iter().enumerate() {
            let next = all[index + 1..]
                .iter()
                .find(|next| next.member == recorded.member);
            let left = next
                .map(RecordedProcess::start)
                .or_else(|| final_dirs.get(&recorded.member)?.clone());
            let process = Process {
                recorded: recorded.clone(),
                operations: Vec::new(),
                first_crash: None,
            };
            self.add(
                recordings,
                process,
                left.filter(|_| !self.has_disks).as_deref(),
            )
            .with_context(|| recorded.member.clone())?;
        }
        Ok(())
    }

    /// Adds the recording of a recovery, unless it is incomplete.
    pub(super) fn add_recovery(
        &mut self,
        recordings: &Recordings,
        recorded: RecordedProcess,
        from: State,
    ) {
        let _ = self.add(
            recordings,
            Process {
                recorded,
                operations: Vec::new(),
                first_crash: Some(from),
            },
            None,
        );
    }

    /// `left` is the directory that the process left.
    fn add(
        &mut self,
        recordings: &Recordings,
        mut process: Process,
        left: Option<&Path>,
    ) -> anyhow::Result<()> {
        let scratch = recordings.scratch()?;
        let mut replay = Replay::new(
            &process.recorded.start(),
            &scratch.path().join("files"),
            self.model,
        )?;
        let name = process.recorded.member.clone();
        let is_member = process.first_crash.is_none();
        let mut wal = (is_member && self.is_etcd)
            .then(|| MemberWal::start(&replay, &name, &mut self.logs))
            .transpose()?;
        let mut is_creating = false;
        let mut connections: HashMap<u64, Connection> = HashMap::new();
        for operation in recording::read(&process.recorded.operations())? {
            let operation = operation?;
            let at = operation.monotonic_ns.saturating_sub(self.origin);
            if is_member && at >= self.until() {
                break;
            }
            match (&operation.call, &wal, left) {
                (Call::Unseen { how }, ..) => bail!("it used {how}"),
                (Call::End { unfinished: false }, _, Some(left)) => {
                    if let Some(path) = replay.find_difference(left)? {
                        bail!("{} has changes that no recorded call made", path.display());
                    }
                }
                (Call::Send { socket }, Some(wal), _) => {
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
            if let Some(replayed) = replay
                .apply(&operation)
                .with_context(|| format!("cannot replay {:?}", operation.call))?
            {
                if let Some(wal) = &mut wal {
                    wal.follow(&replay, &replayed, &name, &mut self.logs)?;
                    self.members
                        .entry(name.clone())
                        .or_default()
                        .durable
                        .set(at, wal.durable.last);
                }
                let mut crashes = replay.crashes(process.operations.len() as u64);
                // bbolt documents that a power loss can corrupt a database while it is being created (etcd #16596).
                if self.is_etcd && replayed.path == Path::new("member/snap/db") {
                    is_creating =
                        replayed.verb == "create" || is_creating && replayed.verb != "sync";
                }
                crashes.retain(|crash| !self.never_syncs && !is_creating || *crash == Crash::Kill);
                let (functions, callers) = self.functions_of(&process.recorded, &operation.stack);
                let Replayed { verb, path, .. } = replayed;
                let file_kind = String::from_iter(
                    path.to_string_lossy()
                        .chars()
                        .filter(|letter| !letter.is_ascii_hexdigit()),
                );
                let kind = fnv1a(format!("{verb} {file_kind} {callers}").as_bytes());
                process.operations.push(Operation {
                    at,
                    verb,
                    path,
                    functions,
                    kind,
                    crashes,
                });
            }
        }
        self.processes.push(process);
        Ok(())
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

    fn add_message(
        &mut self,
        process: &Process,
        at: u64,
        message: &super::raft::Message,
        wal: &MemberWal,
    ) {
        let name = &process.recorded.member;
        let member = self.members.entry(name.clone()).or_default();
        let mut promised = member.promised.at(u64::MAX);
        if self
            .logs
            .ids
            .get(name)
            .is_none_or(|ids| ids.member != message.from)
            || !promised.add(message)
        {
            return;
        }
        member.promised.set(at, promised);
        self.messages += 1;
        let name_of = |id| {
            let known = self.logs.ids.iter().find(|(_, ids)| ids.member == id);
            known.map_or_else(|| format!("{id:x}"), |(name, _)| name.clone())
        };
        if let Some(problem) =
            check_message(name, at, message, wal.durable, name_of).filter(|_| !self.never_syncs)
        {
            let operation = process.operations.len().saturating_sub(1);
            self.add_broken(
                State {
                    process: self.processes.len(),
                    operation,
                    crash: Crash::PowerLoss,
                },
                promised,
                problem,
            );
        }
    }

    /// Keeps the first broken promise of each kind and process, and counts the others.
    fn add_broken(&mut self, state: State, promised: Promised, problem: CrashProblem) {
        let is_same = |other: &&mut BrokenPromise| {
            other.state.process == state.process && other.problem.kind == problem.kind
        };
        match self.broken.iter_mut().find(is_same) {
            Some(first) => first.count += 1,
            None => self.broken.push(BrokenPromise {
                state,
                promised,
                problem,
                count: 1,
            }),
        }
    }

    /// Adds the puts that clients saw succeed to the messages that were checked, and returns all broken promises.
    pub(super) fn check_promises(
        &mut self,
        history: &History,
        log: &ClusterLog,
        record: &mut CrashStates,
    ) -> Vec<BrokenPromise> {
        let digest = |key: &[u8], value: &[u8]| (fnv1a(key), fnv1a(value));
        let mut indexes = HashMap::new();
        for (index, put) in log
            .entries
            .iter()
            .filter_map(|entry| Some((entry.index, request_of(entry)?.put?)))
        {
            indexes.entry(digest(&put.key, &put.value)).or_insert(index);
        }
        let (quorum, until) = (history.voters.0 / 2 + 1, self.until());
        for put in history.puts.iter().take_while(|put| put.at < until) {
            let index = indexes
                .get(&digest(put.key.as_slice(), put.value.as_slice()))
                .copied();
            let Some(write) = index.or((!self.is_etcd).then_some(put.revision)) else {
                continue;
            };
            if history.voters.1 == 1 {
                self.writes.set(put.at, write.max(self.writes.at(u64::MAX)));
            }
            if !self.is_etcd || self.never_syncs {
                continue;
            }
            record.promises += 1;
            let holders = self
                .members
                .values()
                .filter(|member| member.durable.at(put.at) >= write)
                .count();
            let lacks = |name: &String| {
                self.members
                    .get(name)
                    .is_some_and(|member| member.durable.at(put.at) < write)
            };
            let culprit = std::iter::once(&put.member)
                .chain(self.members.keys())
                .filter(|name| holders < quorum && lacks(name));
            if let Some(state) = { culprit }.find_map(|name| self.power_loss_at(name, put.at)) {
                let (member, at, key) = (&put.member, moment(put.at), &put.key);
                let text = format!(
                    "At {at} {member} acknowledged a put of {key} at index {write}, while {holders} of the required {quorum} synced WALs had it."
                );
                self.add_broken(
                    state,
                    Promised {
                        write,
                        ..Promised::default()
                    },
                    problem(FindingKind::EarlyResponse, "", text),
                );
            }
        }
        record.promises += if self.never_syncs { 0 } else { self.messages };
        record.without_promises = match (self.is_etcd, self.has_tls, self.never_syncs) {
            (false, ..) => "only etcd's peer protocol can be read",
            (_, true, _) => "TLS hides the votes and append responses",
            (.., true) => "--unsafe-no-fsync makes nothing durable",
            _ => "",
        }
        .into();
        let mut broken = std::mem::take(&mut self.broken);
        broken.retain(|broken| !self.processes[broken.state.process].operations.is_empty());
        broken
    }

    fn power_loss_at(&self, member: &str, at: u64) -> Option<State> {
        let own = self
            .processes
            .iter()
            .enumerate()
            .filter(|(_, process)| process.recorded.member == member);
        own.rev().find_map(|(index, process)| {
            let operation = process
                .operations
                .partition_point(|operation| operation.at <= at)
                .checked_sub(1)?;
            Some(State {
                process: index,
                operation,
                crash: Crash::PowerLoss,
            })
        })
    }

    /// The states of the processes from this one on, in order.
    pub(super) fn states(&self, from: usize) -> impl Iterator<Item = State> + '_ {
        self.processes
            .iter()
            .enumerate()
            .skip(from)
            .flat_map(|(process, recorded)| {
                let operations = recorded.operations.iter().enumerate();
                operations.flat_map(move |(operation, made)| {
                    made.crashes.iter().map(move |&crash| State {
                        process,
                        operation,
                        crash,
                    })
                })
            })
    }

    pub(super) fn operation(&self, state: State) -> &Operation {
        &self.processes[state.process].operations[state.operation]
    }

    /// The number of steps that began before a state or, for a second crash, before the first.
    pub(super) fn steps_before(&self, state: State) -> usize {
        let at = self
            .operation(self.processes[state.process].first_crash.unwrap_or(state))
            .at;
        self.steps.partition_point(|step| *step <= at)
    }

    pub(super) fn member(&self, state: State) -> &str {
        &self.processes[state.process].recorded.member
    }

    pub(super) fn describe(&self, process: usize, index: usize) -> FileOperation {
        let operation = &self.processes[process].operations[index];
        let mut described = FileOperation::default();
        (described.number, described.at, described.verb) =
            (index as u64 + 1, operation.at, operation.verb.into());
        described.path = match operation.path.to_string_lossy() {
            path if !path.is_empty() => path.into_owned(),
            _ => "a removed file, or the data directory".into(),
        };
        described.functions = operation.functions.to_vec();
        described
    }

    /// What the member had acknowledged before the operation of a state returned.
    pub(super) fn promised(&self, state: State) -> Promised {
        let state = self.processes[state.process].first_crash.unwrap_or(state);
        let at = self.operation(state).at;
        let to_peers = self
            .members
            .get(self.member(state))
            .map(|member| member.promised.at(at));
        Promised {
            write: self.writes.at(at),
            ..to_peers.unwrap_or_default()
        }
    }

    /// Prepares to write these states, which are in order.
    pub(super) fn exporter(
        &self,
        recordings: &Recordings,
        states: &[State],
    ) -> anyhow::Result<Exporter> {
        let of_process = |states: &[State]| {
            (
                self.processes[states[0].process].recorded.clone(),
                states.to_vec(),
            )
        };
        let states = states
            .chunk_by(|one, other| one.process == other.process)
            .map(of_process)
            .collect();
        Ok(Exporter {
            states,
            model: self.model,
            scratch: recordings.scratch()?.keep(),
        })
    }

    pub(super) fn export_one(
        &self,
        recordings: &Recordings,
        state: State,
    ) -> anyhow::Result<TempDir> {
        let (exporter, mut exported) = (self.exporter(recordings, &[state])?, None);
        tokio::task::block_in_place(|| exporter.run(|_, dir| exported.replace(dir).is_none()))?;
        exported.context("a crash state was not written")
    }
}

pub(super) struct Exporter {
    states: Vec<(RecordedProcess, Vec<State>)>,
    model: Metadata,
    scratch: PathBuf,
}

impl Exporter {
    /// Writes each state to `data` in a new directory. Stops if `deliver` returns false.
    pub(super) fn run(self, mut deliver: impl FnMut(State, TempDir) -> bool) -> anyhow::Result<()> {
        for (recorded, states) in self.states {
            let scratch = tempfile::tempdir_in(&self.scratch)?;
            let mut replay =
                Replay::new(&recorded.start(), &scratch.path().join("files"), self.model)?;
            let (mut operations, mut applied) = (recording::read(&recorded.operations())?, 0);
            for state in states {
                while applied <= state.operation {
                    let operation = operations
                        .next()
                        .context("a recording has become shorter")??;
                    applied += usize::from(replay.apply(&operation)?.is_some());
                }
                let dir = tempfile::tempdir_in(&self.scratch)?;
                replay
                    .export(state.crash, &dir.path().join("data"))
                    .context("cannot write a crash state")?;
                if !deliver(state, dir) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
