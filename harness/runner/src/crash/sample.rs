//! Chooses the states to restart if there are too many.
//!
//! A rename replaces a whole file, as at the end of a defragmentation or of a snapshot. The states around rare renames
//! are always restarted.
//!
//! A state is *settled* unless its thread is in the middle of a batch of writes. Three lists take turns:
//!
//! 1. One torn or reordered state for each kind of operation.
//! 2. For each kind of operation and each step of the scenario, the last settled kill or power loss. Kinds that occur in
//!    few steps come first. This list has two turns.
//! 3. All settled states.
//!
//! The seed chooses among equals, and orders the remaining states.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use checker::history::{CrashWindow, FileOperation, Loss};
use failpoints::disk::Crash;
use scenarios::stream::Stream;

use super::timeline::{State, Timeline};

/// A kind of rename is rare if the run has it at most this often.
const RARE_MAX: usize = 12;

/// Returns the states around rare events, and others up to `budget`. The others get at least half of it.
pub(super) fn choose_first(timeline: &Timeline, budget: usize, stream: &mut Stream) -> Vec<State> {
    let rare = around_rare_events(timeline);
    let mut chosen = choose(timeline, 0, budget + rare.len(), stream);
    chosen.retain(|state| !rare.contains(state));
    chosen.truncate(budget - rare.len().min(budget / 2));
    chosen.extend(rare);
    chosen
}

/// For each rare rename of a member that has served: a kill before it, a kill after it, and the rename without the
/// unsynced data.
fn around_rare_events(timeline: &Timeline) -> Vec<State> {
    let kills: Vec<_> = timeline
        .states(0)
        .filter(|state| state.crash == Crash::Kill)
        .collect();
    let mut renames: HashMap<u64, Vec<Vec<State>>> = HashMap::new();
    for pair in kills.windows(2) {
        let operation = timeline.operation(pair[1]);
        if operation.verb == "rename" && timeline.promised(pair[1]).has_data() {
            let mut around = pair.to_vec();
            if operation.crashes.contains(&Crash::Alone) {
                around.push(State {
                    crash: Crash::Alone,
                    ..pair[1]
                });
            }
            renames.entry(operation.kind).or_default().push(around);
        }
    }
    let rare = renames.into_values().filter(|all| all.len() <= RARE_MAX);
    let mut states: Vec<_> = rare.flatten().flatten().collect();
    states.sort();
    states.dedup();
    states
}

/// Returns at most `budget` states of the processes from `from` on, most important first.
pub(super) fn choose(
    timeline: &Timeline,
    from: usize,
    budget: usize,
    stream: &mut Stream,
) -> Vec<State> {
    let mut all = Vec::from_iter(timeline.states(from));
    let kind = |state: &State| timeline.operation(*state).kind;
    let group = |state: &State| (kind(state), timeline.steps_before(*state));
    let is_whole = |state: &State| matches!(state.crash, Crash::Kill | Crash::PowerLoss);
    let is_settled = |state: &&State| is_settled(timeline, **state);
    let settled = all
        .iter()
        .filter(is_settled)
        .filter(|state| is_whole(state));
    let last: HashMap<_, _> = settled
        .map(|state| ((group(state), state.process), *state))
        .collect();
    shuffle(&mut all, stream);

    let mut seen = HashSet::new();
    let mut kinds = Vec::from_iter(
        all.iter()
            .filter(|state| !is_whole(state) && seen.insert((state.crash.name(), kind(state)))),
    );
    shuffle(&mut kinds, stream);

    let mut seen = HashSet::new();
    let is_last = |state: &&State| last.get(&(group(state), state.process)) == Some(state);
    let mut groups = Vec::from_iter(
        all.iter()
            .filter(is_last)
            .filter(|state| seen.insert(group(state))),
    );
    let mut steps: HashMap<u64, usize> = HashMap::new();
    groups
        .iter()
        .for_each(|state| *steps.entry(kind(state)).or_default() += 1);
    groups.sort_by_key(|state| steps[&kind(state)]);

    let [even, odd] = [0, 1].map(|first| groups.iter().skip(first).step_by(2).copied().collect());
    take_turns(
        &[kinds, even, odd, all.iter().filter(is_settled).collect()],
        &all,
        budget,
    )
}

/// Returns at most `budget` settled states after the operations that these functions made. Kinds of operation take turns.
pub(super) fn within(
    timeline: &Timeline,
    functions: &BTreeSet<String>,
    budget: usize,
    stream: &mut Stream,
) -> Vec<State> {
    let mut all: Vec<_> = timeline
        .states(0)
        .filter(|state| {
            timeline
                .operation(*state)
                .functions
                .iter()
                .any(|name| functions.contains(name))
        })
        .filter(|state| is_settled(timeline, *state))
        .collect();
    shuffle(&mut all, stream);
    let mut by_kind: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for state in &all {
        by_kind
            .entry((state.crash.name(), timeline.operation(*state).kind))
            .or_default()
            .push(state);
    }
    take_turns(&by_kind.into_values().collect::<Vec<_>>(), &[], budget)
}

fn is_settled(timeline: &Timeline, state: State) -> bool {
    let next = timeline.processes[state.process]
        .operations
        .get(state.operation + 1);
    !next.is_some_and(|next| next.kind == timeline.operation(state).kind && next.verb == "write")
}

/// The states that lose the same as a window's crash. If that is unknown, those of the same kinds of crash.
fn with_same_loss(timeline: &Timeline, window: &CrashWindow) -> Vec<State> {
    let kills = timeline.kills().filter(|kill| is_settled(timeline, *kill));
    match &window.lost {
        Some(Loss::Nothing) => kills.collect(),
        Some(Loss::Change(lost)) => {
            // The function that made the change may have another name in this build.
            let change = lost.change();
            kills
                .flat_map(|kill| timeline.single_losses(kill))
                .filter_map(|(state, other)| other.kind.starts_with(&change).then_some(state))
                .collect()
        }
        _ => timeline
            .states(0)
            .filter(|state| {
                window.crashes.is_empty()
                    || window
                        .crashes
                        .iter()
                        .any(|crash| crash == state.crash.name())
            })
            .collect(),
    }
}

/// Returns at most `budget` states like those in another run's window. Four lists take turns: the states whose call stacks
/// are most like that of its first operation, the same for its last, those during the same step, and all.
pub(super) fn near(
    timeline: &Timeline,
    window: &CrashWindow,
    budget: usize,
    stream: &mut Stream,
) -> Vec<State> {
    let mut all = with_same_loss(timeline, window);
    shuffle(&mut all, stream);
    let sorted_by = |distance: &dyn Fn(State) -> usize| {
        let mut states: Vec<_> = all.iter().collect();
        states.sort_by_cached_key(|state| distance(**state));
        states
    };
    let stack_distance = |end: &FileOperation, state| {
        let functions = &timeline.operation(state).functions;
        end.functions
            .iter()
            .filter(|name| !functions.contains(name))
            .count()
    };
    let lists = [
        sorted_by(&|state| stack_distance(&window.first, state)),
        sorted_by(&|state| stack_distance(&window.last, state)),
        sorted_by(&|state| {
            timeline
                .steps_before(state)
                .abs_diff(window.steps_before as usize)
        }),
        all.iter().rev().collect(),
    ];
    take_turns(&lists, &[], budget)
}

pub(super) fn shuffle<T>(states: &mut [T], stream: &mut Stream) {
    for index in (1..states.len()).rev() {
        states.swap(index, stream.below(index as u64 + 1) as usize);
    }
}

pub(super) fn take_turns(lists: &[Vec<&State>], rest: &[State], budget: usize) -> Vec<State> {
    let turns = (0..lists.iter().map(Vec::len).max().unwrap_or(0))
        .flat_map(|turn| lists.iter().filter_map(move |list| list.get(turn).copied()));
    let mut chosen = HashSet::new();
    turns
        .chain(rest)
        .copied()
        .filter(|state| chosen.insert(*state))
        .take(budget)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::timeline::tests::{state, timeline};
    use super::*;

    #[test]
    fn the_states_around_a_rare_rename_are_chosen_whatever_the_budget_and_seed() {
        let mut verbs = vec!["write"; 500];
        verbs[300] = "rename";
        let mut timeline = timeline(1, &verbs);
        timeline.history.serving_since.insert("m1".into(), 0);
        for budget in 1..20 {
            let chosen = choose_first(&timeline, budget, &mut Stream::new(budget as u64, "test"));
            assert!(chosen.ends_with(&[299, 300].map(|operation| state(operation, Crash::Kill))));
            assert!(budget < 4 || chosen.len() == budget);
        }
    }
}
