//! The operations of all processes, the crash states after each, and what must survive those states.
//!
//! * A process's operations are in the order of their times, and all precede its [end](Process::end).
//! * A state is listed once, at the operation after which it first arises, but stays possible for longer. It must keep
//!   the promises of the [last moment](Timeline::possible_during) that can leave it.
//! * A thread stays stopped until its operation has a time, so a response that waits for a sync is later than that sync.
//!
//! `reader` builds a timeline from the recordings.

mod reader;
#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

use checker::history::words::{count, moment};
use checker::history::{CrashProblem, FileOperation};
use checker::verdict::FindingKind;
use failpoints::disk::{Crash, Metadata};

pub(super) use self::reader::Reader;
use super::acknowledged::Acknowledged;
use super::commits::Commits;
use super::conf_states::SavedSnapshot;
use super::history::History;
use super::promises::Promised;
use super::restart::problem;
use super::shapes::Shape;
use super::syncs::Breach;
use crate::cluster::RecordedProcess;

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
    pub path: PathBuf,
    /// The earlier path, if it is a rename.
    renamed_from: String,
    pub functions: Arc<[String]>,
    /// Equal for operations with the same verb, kind of file and callers.
    pub kind: u64,
    pub crashes: Vec<Crash>,
    /// The shape of the state that each of those crashes leaves.
    pub shapes: Vec<Shape>,
    /// Whether it made an earlier change, or itself, durable.
    is_sync: bool,
    /// Its index among the recorded calls. Which of those change something depends on the model.
    pub call: usize,
    /// The process's changes that are not durable after it, in order: the latest directory operation of each kind, and the
    /// first change to each file's data.
    pub unsynced: Vec<Unsynced>,
}

impl Operation {
    fn describe(&self, index: usize) -> FileOperation {
        let mut described = FileOperation::default();
        (described.number, described.at, described.verb) =
            (index as u64 + 1, self.at, self.verb.into());
        described.path = match self.path.to_string_lossy() {
            path if !path.is_empty() => path.into_owned(),
            _ => "a removed file, or the data directory".into(),
        };
        described.renamed_from.clone_from(&self.renamed_from);
        described.functions = self.functions.to_vec();
        described
    }
}

#[derive(Clone)]
pub(super) struct Unsynced {
    /// Its sequence number in the replay.
    pub change: u64,
    pub operation: usize,
    /// The file, if its data was changed.
    pub file: Option<u64>,
    /// The value of [`FileOperation::change_with_caller`].
    pub kind: Arc<str>,
}

pub(super) struct Process {
    pub recorded: RecordedProcess,
    pub operations: Vec<Operation>,
    /// For a recovery, the state from which it started.
    pub first_crash: Option<State>,
    /// The first of the processes that share a replay with this one, which inherits their unsynced changes.
    pub replay: usize,
    /// When the process or its usable recording ended.
    end: u64,
}

/// A promise that was not durable. A power loss in `state` breaks it.
pub(super) struct BrokenPromise {
    /// When the member sent the acknowledgement.
    pub at: u64,
    pub state: State,
    pub promised: Promised,
    pub problem: CrashProblem,
    pub count: u64,
    /// Whether the cluster may have had only one voter.
    pub has_one_voter: bool,
    /// The value of [`CrashWindow::loss_depth`](checker::history::CrashWindow::loss_depth).
    pub loss_depth: usize,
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
    durable_index: Series<u64>,
    /// The time of the newest change to a file that is durable.
    durable_change: Series<u64>,
}

impl Member {
    /// Whether a change can have been durable at this time. In any store, that takes a write after the
    /// request was sent.
    fn may_hold(&self, change: &Acknowledged, at: u64) -> bool {
        match change.index {
            Some(index) => self.durable_index.at(at) >= index,
            None => self.durable_change.at(at) >= change.sent,
        }
    }
}

pub(super) struct Timeline {
    pub processes: Vec<Process>,
    pub history: History,
    pub model: Metadata,
    /// The first broken promise of each kind and process.
    pub broken: Vec<BrokenPromise>,
    /// The number of messages and responses that were compared with what was durable.
    pub promises: u64,
    pub commits: Commits,
    pub snapshots: Vec<SavedSnapshot>,
    /// The first breach of each kind of the rules on syncs.
    pub breaches: Vec<Breach>,
    /// The number of renames that were checked against those rules.
    pub renames: u64,
    members: BTreeMap<String, Member>,
    /// The value of [`Promised::write`] for an only voter.
    writes: Series<u64>,
}

impl Timeline {
    fn new(history: History, model: Metadata) -> Self {
        Self {
            processes: Vec::new(),
            history,
            model,
            broken: Vec::new(),
            promises: 0,
            commits: Commits::default(),
            snapshots: Vec::new(),
            breaches: Vec::new(),
            renames: 0,
            members: BTreeMap::new(),
            writes: Series::default(),
        }
    }

    fn add_broken(&mut self, broken: BrokenPromise) {
        let is_same = |other: &&mut BrokenPromise| {
            other.state.process == broken.state.process
                && other.problem.kind == broken.problem.kind
                && other.has_one_voter == broken.has_one_voter
        };
        match self.broken.iter_mut().find(is_same) {
            Some(first) => {
                first.count += 1;
                first.loss_depth = first.loss_depth.max(broken.loss_depth);
            }
            None => self.broken.push(broken),
        }
    }

    /// Adds a change that a client saw succeed, at this position in the cluster's history.
    fn add_write(&mut self, change: &Acknowledged, position: u64) {
        self.writes
            .set(change.at, position.max(self.writes.at(u64::MAX)));
    }

    /// Compares changes, which are in the order of their responses, with what was durable.
    fn check_changes(&mut self, changes: &[Acknowledged]) {
        self.promises += changes.len() as u64;
        // Changes that one power loss would take, each sent after the response to the previous one.
        let mut lost: VecDeque<&Acknowledged> = VecDeque::new();
        for change in changes {
            let Some(broken) = self.check_majority(change) else {
                continue;
            };
            let member = &self.members[self.member(broken.state)];
            while lost
                .front()
                .is_some_and(|earlier| member.may_hold(earlier, change.at))
            {
                lost.pop_front();
            }
            if lost.back().is_none_or(|earlier| earlier.at < change.sent) {
                lost.push_back(change);
            }
            self.add_broken(BrokenPromise {
                loss_depth: lost.len(),
                ..broken
            });
        }
    }

    /// The broken promise if no possible majority of voters can have had a change on disk when it was acknowledged.
    fn check_majority(&self, change: &Acknowledged) -> Option<BrokenPromise> {
        let during = change.sent..=change.at;
        let everyone: BTreeSet<_> = self.members.keys().cloned().collect();
        let lacks = |name: &&String| {
            self.members
                .get(*name)
                .is_some_and(|member| !member.may_hold(change, change.at))
        };
        let mut shortfall = None;
        for voters in self.history.voters.possible(during.clone()) {
            let quorum = voters.map_or(1, |voters| voters.len() / 2 + 1);
            let (lacking, holders): (Vec<_>, Vec<_>) =
                voters.unwrap_or(&everyone).iter().partition(lacks);
            if holders.len() >= quorum {
                return None;
            }
            shortfall.get_or_insert((lacking, holders.len(), quorum));
        }
        let (mut lacking, holders, quorum) = shortfall?;
        lacking.sort_by_key(|name| **name != change.member);
        let state = lacking
            .iter()
            .find_map(|name| self.power_loss_at(name, change.at))?;
        let text = format!(
            "At {} {} acknowledged a change ({}) that {} had synced, while a majority is {quorum}.",
            moment(change.at),
            change.member,
            change.name,
            count(holders, "voter"),
        );
        let promised = self.promised(state);
        Some(BrokenPromise {
            at: change.at,
            state,
            promised: Promised {
                write: change.index.unwrap_or(promised.write),
                ..promised
            },
            problem: problem(FindingKind::EarlyResponse, "", text),
            count: 1,
            loss_depth: 1,
            has_one_voter: self.history.voters.may_have_one_voter(during),
        })
    }

    fn power_loss_at(&self, member: &str, at: u64) -> Option<State> {
        let own = self.processes.iter().enumerate().filter(|(_, process)| {
            process.recorded.member == member && process.first_crash.is_none()
        });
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

    /// The directory that a member left, which has all of its writes.
    pub(super) fn intact_state(&self, member: &str) -> Option<State> {
        let last = self.power_loss_at(member, u64::MAX)?;
        Some(State {
            crash: Crash::Kill,
            ..last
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

    /// A kill after each operation of the members, including the syncs, which leave no new state.
    pub(super) fn kills(&self) -> impl Iterator<Item = State> + '_ {
        self.processes
            .iter()
            .enumerate()
            .filter(|(_, process)| process.first_crash.is_none())
            .flat_map(|(process, recorded)| {
                (0..recorded.operations.len()).map(move |operation| State {
                    process,
                    operation,
                    crash: Crash::Kill,
                })
            })
    }

    /// The states after the same operation that lack one change.
    pub(super) fn single_losses(
        &self,
        state: State,
    ) -> impl DoubleEndedIterator<Item = (State, &Unsynced)> {
        self.operation(state).unsynced.iter().map(move |unsynced| {
            let crash = Crash::Without(unsynced.change);
            (State { crash, ..state }, unsynced)
        })
    }

    /// The change that a state lacks, if it lacks exactly one.
    pub(super) fn lost_change(&self, state: State) -> Option<&Unsynced> {
        self.single_losses(state)
            .find_map(|(other, change)| (other == state).then_some(change))
    }

    pub(super) fn operation(&self, state: State) -> &Operation {
        &self.processes[state.process].operations[state.operation]
    }

    /// `None` for a state that the timeline does not list, such as a single loss.
    pub(super) fn shape(&self, state: State) -> Option<Shape> {
        let operation = self.operation(state);
        let mut crashes = operation.crashes.iter();
        let position = crashes.position(|crash| *crash == state.crash)?;
        operation.shapes.get(position).copied()
    }

    /// The number of steps that began before a state.
    pub(super) fn steps_before(&self, state: State) -> usize {
        let at = self.operation(self.first_crash(state)).at;
        self.history.steps.partition_point(|step| *step <= at)
    }

    pub(super) fn member(&self, state: State) -> &str {
        &self.processes[state.process].recorded.member
    }

    pub(super) fn describe(&self, process: usize, index: usize) -> FileOperation {
        self.processes[process].operations[index].describe(index)
    }

    /// The crash during the run that leads to a state: that state itself, unless it is the result of a second crash.
    fn first_crash(&self, state: State) -> State {
        self.processes[state.process].first_crash.unwrap_or(state)
    }

    /// The time during which a crash can leave a state: a kill or a single loss until the next operation returns, and
    /// any other until the next sync does.
    pub(super) fn possible_during(&self, state: State) -> RangeInclusive<u64> {
        let state = self.first_crash(state);
        let process = &self.processes[state.process];
        let mut later = process.operations[state.operation + 1..].iter();
        let next = later
            .find(|next| next.is_sync || matches!(state.crash, Crash::Kill | Crash::Without(_)));
        let from = self.operation(state).at;
        let until = next.map_or(process.end, |next| next.at);
        debug_assert!(from <= until, "operations are out of order");
        from..=until.saturating_sub(1).max(from)
    }

    /// What the member had acknowledged by the last moment that can leave a state.
    pub(super) fn promised(&self, state: State) -> Promised {
        let name = self.member(state);
        let during = self.possible_during(state);
        let at = *during.end();
        let History {
            voters,
            serving_since,
            ..
        } = &self.history;
        let member = self.members.get(name);
        let to_peers = member.map(|member| member.promised.at(at));
        Promised {
            synced: member.map_or(0, |member| member.durable_index.at(*during.start())),
            write: if voters.is_only_voter(name, during) {
                self.writes.at(at)
            } else {
                0
            },
            has_served: serving_since.get(name).is_some_and(|since| *since <= at),
            may_be_removed: voters.may_be_removed(name, at),
            ..to_peers.unwrap_or_default()
        }
    }
}
