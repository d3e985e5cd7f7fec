//! Groups bad states into windows, and describes them.
//!
//! A window has the consecutive bad states of one process with the same symptom. A good state ends it only if it is like
//! one of those: that a torn database page is harmless says nothing about a torn WAL record.
//!
//! * Every bad state is in exactly one window, and a window's states are in order.
//! * A state in which the member was not seen to start neither ends nor widens a window.
//! * Different symptoms or single losses never share a window, so that a known bug cannot hide another failure.

use std::collections::{BTreeMap, BTreeSet};

use checker::history::{CrashProblem, CrashStates, CrashStrip, CrashWindow, FileOperation, Loss};
use checker::known::Failure;
use checker::verdict::FindingKind;
use failpoints::disk::Crash;
use failpoints::fnv1a;

use super::Results;
use super::commits::WrongCommit;
use super::conf_states::WrongSnapshot;
use super::promises::Promised;
use super::restart::{StateResult, problem};
use super::syncs::Breach;
use super::timeline::{BrokenPromise, State, Timeline};

const WINDOWS_MAX: usize = 50;

/// The number of symptoms whose first window is narrowed down.
const NARROWED_MAX: usize = 4;

/// The number of states that are tried in each round, at each end of a window.
const PROBES: usize = 3;

const STRIPS_MAX: usize = 40;
const STRIP_CELLS: usize = 400;

/// The number of operations that are listed on each side of a window's ends.
const MARGIN: usize = 4;

struct Window<'a> {
    problem: &'a CrashProblem,
    bad: Vec<State>,
}

pub(super) struct Described {
    pub window: CrashWindow,
    /// One of its bad states, and what the member had acknowledged in it.
    pub example: State,
    pub promised: Promised,
    /// Its bad states.
    pub bad: Vec<State>,
    /// False for what is seen in the recording, and does not depend on how members are restarted.
    pub was_restarted: bool,
}

fn lost_kind(timeline: &Timeline, state: State) -> Option<&str> {
    Some(&timeline.lost_change(state)?.kind)
}

/// Says which states are alike.
fn likeness(timeline: &Timeline, state: State) -> (&'static str, u64) {
    let is_whole = matches!(state.crash, Crash::Kill | Crash::PowerLoss);
    (
        state.crash.name(),
        if is_whole {
            0
        } else if let Some(kind) = lost_kind(timeline, state) {
            fnv1a(kind.as_bytes())
        } else {
            timeline.operation(state).kind
        },
    )
}

fn find<'a>(timeline: &Timeline, results: &'a Results) -> Vec<Window<'a>> {
    let mut windows: Vec<Window<'_>> = Vec::new();
    let mut open: Vec<(usize, BTreeSet<_>)> = Vec::new();
    for (state, result) in results {
        let like = likeness(timeline, *state);
        let is_good = result.has_started();
        open.retain(|(index, likes)| {
            windows[*index].bad[0].process == state.process && !(is_good && likes.contains(&like))
        });
        let StateResult::Bad(problem) = result else {
            continue;
        };
        let same = open.iter().position(|(index, _)| {
            let window = &windows[*index];
            Failure::of_crash_state(window.problem) == Failure::of_crash_state(problem)
                && lost_kind(timeline, window.bad[0]) == lost_kind(timeline, *state)
        });
        let position = same.unwrap_or_else(|| {
            open.push((windows.len(), BTreeSet::new()));
            windows.push(Window {
                problem,
                bad: Vec::new(),
            });
            open.len() - 1
        });
        let (index, likes) = &mut open[position];
        likes.insert(like);
        windows[*index].bad.push(*state);
    }
    // The member that goes wrong first does so closest to the mistake.
    windows.sort_by_key(|window| timeline.operation(window.bad[0]).at);
    windows
}

impl Window<'_> {
    fn last(&self) -> State {
        self.bad[self.bad.len() - 1]
    }

    /// The states between each end of the window and the next judged state, if they are like those in the window. The
    /// nearest come first.
    fn gaps(&self, timeline: &Timeline, results: &Results) -> [Vec<State>; 2] {
        let likes = BTreeSet::from_iter(self.bad.iter().map(|state| likeness(timeline, *state)));
        let (first, has_kill) = (self.bad[0], likes.contains(&(Crash::Kill.name(), 0)));
        let is_like = |state: &State| {
            if has_kill {
                state.crash == Crash::Kill
            } else {
                // A power loss after a sync often leaves the same files as a kill before it.
                let precedes = state.crash == Crash::Kill
                    && state.operation + 1 == first.operation
                    && !results.contains_key(state);
                precedes || likes.contains(&likeness(timeline, *state))
            }
        };
        let like = Vec::from_iter(
            timeline
                .states(first.process)
                .take_while(|state| state.process == first.process)
                .filter(is_like),
        );
        let is_open = |state: &&State| !results.contains_key(state);
        let before = like
            .iter()
            .rev()
            .skip_while(|state| state.operation >= first.operation)
            .take_while(is_open);
        let after = like
            .iter()
            .skip_while(|state| state.operation <= self.last().operation)
            .take_while(is_open);
        [before.copied().collect(), after.copied().collect()]
    }
}

/// The states to judge next, to find the ends of the first window of each symptom.
pub(super) fn states_at_edges(timeline: &Timeline, results: &Results) -> Vec<State> {
    let mut symptoms = BTreeSet::new();
    let firsts = find(timeline, results)
        .into_iter()
        .filter(|window| lost_kind(timeline, window.bad[0]).is_none())
        .filter(|window| symptoms.insert(Failure::of_crash_state(window.problem)));
    let gaps = firsts
        .take(NARROWED_MAX)
        .flat_map(|window| window.gaps(timeline, results))
        .filter(|gap| !gap.is_empty());
    let probes = gaps.flat_map(|gap| (0..PROBES).map(move |probe| gap[gap.len() * probe / PROBES]));
    BTreeSet::from_iter(probes).into_iter().collect()
}

/// For each operation of a process with a judged state, whether one of its states was bad.
fn marks(results: &Results, broken: &[BrokenPromise], process: usize) -> BTreeMap<usize, bool> {
    let mut marks = BTreeMap::new();
    for (state, result) in results.iter().filter(|(state, result)| {
        state.process == process && (result.has_started() || result.is_bad())
    }) {
        *marks.entry(state.operation).or_default() |= result.is_bad();
    }
    marks.extend(
        broken
            .iter()
            .filter(|broken| broken.state.process == process)
            .map(|broken| (broken.state.operation, true)),
    );
    marks
}

fn strip(timeline: &Timeline, process: usize, marks: &BTreeMap<usize, bool>) -> Option<CrashStrip> {
    let operations = &timeline.processes[process].operations;
    let mut strip = CrashStrip::default();
    strip
        .member
        .clone_from(&timeline.processes[process].recorded.member);
    (strip.from, strip.until, strip.operations) = (
        operations.first()?.at,
        operations.last()?.at,
        operations.len() as u64,
    );
    let size = operations.len().div_ceil(STRIP_CELLS);
    for (cell, operations) in operations.chunks(size).enumerate() {
        let letter = |verb| match verb {
            "write" | "truncate" | "allocate" => 'w',
            "sync" => 's',
            _ => 'd',
        };
        // A directory operation is the rarest, and comes first in the alphabet.
        strip.verbs.extend(
            operations
                .iter()
                .map(|operation| letter(operation.verb))
                .min(),
        );
        let is_bad = marks
            .range(cell * size..(cell + 1) * size)
            .map(|(_, is_bad)| *is_bad)
            .max();
        strip
            .results
            .push(is_bad.map_or('.', |is_bad| if is_bad { 'x' } else { 'o' }));
    }
    Some(strip)
}

/// Adds the strips to the record, and returns the windows. The first window of each symptom and loss comes before the
/// others.
pub(super) fn describe(
    timeline: &Timeline,
    results: &Results,
    record: &mut CrashStates,
) -> Vec<Described> {
    let broken = &timeline.broken;
    let of_members = (0..timeline.processes.len())
        .filter(|process| timeline.processes[*process].first_crash.is_none());
    record.strips = of_members
        .filter_map(|process| strip(timeline, process, &marks(results, broken, process)))
        .take(STRIPS_MAX)
        .collect();
    let mut windows = find(timeline, results);
    windows.retain(|window| {
        !broken.iter().any(|broken| {
            broken.state.process == window.bad[0].process
                && Failure::of_crash_state(&broken.problem)
                    == Failure::of_crash_state(window.problem)
        })
    });
    let of_restarts = windows.into_iter().map(|window| (window, None));
    let of_promises = broken.iter().map(|broken| {
        (
            Window {
                problem: &broken.problem,
                bad: vec![broken.state],
            },
            Some(broken),
        )
    });
    let mut symptoms = BTreeSet::new();
    let mut all = Vec::from_iter(of_promises.chain(of_restarts).map(|(window, broken)| {
        let cause = (
            Failure::of_crash_state(window.problem),
            lost_kind(timeline, window.bad[0]),
        );
        (!symptoms.insert(cause), window, broken)
    }));
    all.retain(|(is_repeated, window, _)| {
        !is_repeated || lost_kind(timeline, window.bad[0]).is_none()
    });
    all.sort_by_key(|(is_repeated, ..)| *is_repeated);
    let describe = |(_, window, promise): (bool, Window<'_>, Option<&BrokenPromise>)| {
        let (first, last) = (window.bad[0], window.last());
        let (process, marks) = (first.process, marks(results, broken, first.process));
        let operation = |index: usize| {
            let mut operation = timeline.describe(process, index);
            operation.is_bad = marks.get(&index).copied();
            operation
        };
        // A kill needs nothing from the disk, so it is the best example.
        let example = window
            .bad
            .iter()
            .copied()
            .min_by_key(|state| state.crash)
            .unwrap_or(first);
        let mut described = CrashWindow {
            member: timeline.member(first).to_owned(),
            steps_before: timeline.steps_before(first) as u64,
            ..CrashWindow::default()
        };
        let has_one_voter = timeline
            .history
            .voters
            .may_have_one_voter(timeline.possible_during(example));
        described.has_one_voter =
            Some(promise.map_or(has_one_voter, |promise| promise.has_one_voter));
        described.loss_depth = promise.map_or(0, |promise| promise.loss_depth);
        described.problem = match results.get(&example) {
            Some(StateResult::Bad(problem)) if promise.is_none() => problem.clone(),
            _ => window.problem.clone(),
        };
        if promise.is_some() {
            described.problem.text += &describe_nearest_wal_write(timeline, first);
        }
        described.crashes = BTreeSet::from_iter(window.bad.iter().map(|state| state.crash))
            .into_iter()
            .map(|crash| crash.name().to_owned())
            .collect();
        described.crashes.dedup();
        described.bad_states = promise.map_or(window.bad.len() as u64, |promise| promise.count);
        (described.first, described.last) = (operation(first.operation), operation(last.operation));
        let mut crash = operation(example.operation);
        crash.at = promise.map_or(crash.at, |promise| promise.at);
        described.example = Some(crash);
        described.is_exact = promise.is_some()
            || lost_kind(timeline, first).is_none()
                && window.gaps(timeline, results).iter().all(Vec::is_empty);
        described.first_crash = describe_first_crash(timeline, process);
        let count = timeline.processes[process].operations.len();
        let near = [first, last]
            .map(|end| end.operation.saturating_sub(MARGIN)..count.min(end.operation + MARGIN + 1));
        described.around = BTreeSet::from_iter(near.into_iter().flatten())
            .into_iter()
            .map(operation)
            .collect();
        Described {
            window: described,
            example,
            promised: promise
                .map_or_else(|| timeline.promised(example), |promise| promise.promised),
            was_restarted: promise.is_none(),
            bad: window.bad,
        }
    };
    all.into_iter().take(WINDOWS_MAX).map(describe).collect()
}

/// A sentence that names the code which writes the WAL after a broken promise, or else before it. Empty if it is unknown.
fn describe_nearest_wal_write(timeline: &Timeline, state: State) -> String {
    let operations = &timeline.processes[state.process].operations;
    let (earlier, later) = operations.split_at(state.operation + 1);
    let write = later.iter().chain(earlier.iter().rev()).find(|operation| {
        operation.verb == "write" && operation.path.extension().is_some_and(|it| it == "wal")
    });
    let callers = write.map_or(&[][..], |write| &write.functions);
    let mut telling = callers.iter().filter(|name| !name.ends_with(".sync"));
    match (telling.next(), callers.last()) {
        (Some(inner), Some(outer)) => {
            format!(" It writes its WAL in {inner}, called from {outer}.")
        }
        _ => String::new(),
    }
}

/// The window of one operation that the recording shows to be wrong.
fn at_operation(timeline: &Timeline, state: State, problem: CrashProblem) -> Described {
    let mut operation = timeline.describe(state.process, state.operation);
    operation.is_bad = Some(true);
    let window = CrashWindow {
        member: timeline.member(state).to_owned(),
        problem,
        crashes: vec![state.crash.name().to_owned()],
        bad_states: 1,
        steps_before: timeline.steps_before(state) as u64,
        first: operation.clone(),
        last: operation.clone(),
        example: Some(operation),
        is_exact: true,
        first_crash: describe_first_crash(timeline, state.process),
        ..CrashWindow::default()
    };
    Described {
        window,
        example: state,
        promised: timeline.promised(state),
        bad: vec![state],
        was_restarted: false,
    }
}

fn describe_first_crash(timeline: &Timeline, process: usize) -> Option<(String, FileOperation)> {
    let state = timeline.processes[process].first_crash?;
    let operation = timeline.describe(state.process, state.operation);
    Some((state.crash.name().to_owned(), operation))
}

/// Names the rows of each wrong commit in the window that has its state. If the restart showed no harm, the first wrong
/// commit of each bucket gets a window of its own.
pub(super) fn add_wrong_commits(
    timeline: &Timeline,
    commits: Vec<WrongCommit>,
    windows: &mut Vec<Described>,
) {
    let mut buckets = BTreeSet::new();
    for commit in commits {
        let is_first = buckets.insert(commit.bucket);
        let mut restarted = windows.iter_mut().filter(|found| found.was_restarted);
        if let Some(found) = restarted.find(|found| found.bad.contains(&commit.state)) {
            if found.window.wrong_rows.is_empty() {
                found.window.wrong_rows = commit.text;
            }
        } else if is_first {
            let mut problem = problem(FindingKind::WrongCommit, commit.bucket, commit.text.clone());
            problem.index = Some(commit.index);
            let mut found = at_operation(timeline, commit.state, problem);
            found.window.lost = Some(Loss::Nothing);
            found.window.wrong_rows = commit.text;
            found.window.tied_with = commit.tied_with;
            windows.push(found);
        }
    }
}

pub(super) fn of_snapshot(timeline: &Timeline, snapshot: WrongSnapshot) -> Described {
    let mut found = at_operation(timeline, snapshot.state, snapshot.problem);
    found.window.lost = Some(Loss::Nothing);
    found.window.tied_with = snapshot.tied_with;
    found
}

/// The window from a change that was not synced to the operation that relies on it.
pub(super) fn of_breach(timeline: &Timeline, breach: Breach, problem: CrashProblem) -> Described {
    let mut found = at_operation(timeline, breach.state, problem);
    let window = &mut found.window;
    window.first = breach.unsynced.clone();
    window.bad_states = breach.count;
    window.lost = Some(Loss::Change(breach.unsynced));
    window.around = vec![window.first.clone(), window.last.clone()];
    found
}

#[cfg(test)]
mod tests {
    use checker::history::Uncompared;

    use super::super::timeline::tests::{state, timeline};
    use super::*;

    /// A result for the kill after each operation: `o` is good, `?` was not read, `.` was not restarted, and any other
    /// letter is a panic with that message.
    fn results(letters: &str) -> Results {
        let result = |letter, operation| match letter {
            'o' => StateResult::Good,
            '?' => StateResult::Uncompared(Uncompared::Starved),
            _ => {
                let mut problem = problem(FindingKind::CannotRecover, "", String::new());
                problem.lines = vec![format!("panic: {letter} at 0xc0{operation}f")];
                StateResult::Bad(problem)
            }
        };
        let restarted = letters.char_indices().filter(|(_, letter)| *letter != '.');
        restarted
            .map(|(operation, letter)| (state(operation, Crash::Kill), result(letter, operation)))
            .collect()
    }

    fn operations(states: &[State]) -> Vec<usize> {
        states.iter().map(|state| state.operation).collect()
    }

    fn windows(letters: &str) -> Vec<Vec<usize>> {
        let timeline = timeline(1, &vec!["write"; letters.len()]);
        find(&timeline, &results(letters))
            .iter()
            .map(|window| operations(&window.bad))
            .collect()
    }

    #[test]
    fn only_a_good_state_ends_a_window() {
        assert_eq!(windows("ox.x?xox"), [vec![1, 3, 5], vec![7]]);
    }

    #[test]
    fn different_panics_have_their_own_windows() {
        assert_eq!(windows("xxyyx"), [vec![0, 1, 4], vec![2, 3]]);
    }

    #[test]
    fn narrowing_ends_when_both_neighbours_were_restarted() {
        let timeline = timeline(1, &["write"; 7]);
        let next = |letters| operations(&states_at_edges(&timeline, &results(letters)));
        assert_eq!(next("o..x.o."), [1, 2, 4]);
        assert_eq!(next("..oxo.."), [0; 0]);
    }
}
