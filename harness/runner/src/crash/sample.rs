//! Chooses the states to restart if there are too many.
//!
//! A rename replaces a whole file, as at the end of a defragmentation or of a snapshot. The states around rare renames
//! are always restarted.
//!
//! The others are chosen by their [shape](super::shapes), in rounds: the first state of each shape, then the last, and then
//! those in between, by bisection. Within a round, the kinds of crash take turns, and rare shapes come first. The seed has no
//! part in this.
//!
//! A state is *settled* unless its thread is in the middle of a batch of writes.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};

use checker::history::{CrashWindow, FileOperation, Loss};
use failpoints::disk::Crash;
use scenarios::stream::Stream;

use super::timeline::{State, Timeline};

/// A kind of rename is rare if the run has it at most this often.
const RARE_MAX: usize = 12;

/// Returns the states around rare events, and others up to `budget`. The others get at least half of it.
pub(super) fn choose_first(timeline: &Timeline, budget: usize) -> Vec<State> {
    let rare = around_rare_events(timeline);
    let mut chosen = choose(timeline, 0, budget + rare.len());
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

/// The states of each shape, in order, for the processes from `from` on.
fn by_shape(timeline: &Timeline, from: usize) -> Vec<Vec<State>> {
    let mut shapes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for state in timeline.states(from) {
        shapes.entry(timeline.shape(state)).or_default().push(state);
    }
    shapes.into_values().collect()
}

/// The first state, the last, and then the settled ones in between, by bisection. Returns at most `budget`.
fn spread(timeline: &Timeline, states: &[State], budget: usize) -> Vec<State> {
    let [first, between @ .., last] = states else {
        return states.to_vec();
    };
    let mut settled = between.to_vec();
    settled.retain(|state| is_settled(timeline, *state));
    let mut order = vec![*first, *last];
    let mut parts = VecDeque::from([settled.as_slice()]);
    while order.len() < budget
        && let Some(part) = parts.pop_front()
    {
        if let (before, [middle, after @ ..]) = part.split_at(part.len() / 2) {
            order.push(*middle);
            parts.extend([before, after]);
        }
    }
    order
}

/// Returns at most `budget` states of the processes from `from` on, most important first.
pub(super) fn choose(timeline: &Timeline, from: usize, budget: usize) -> Vec<State> {
    let mut shapes = by_shape(timeline, from);
    // A member that has no data yet may start afresh, so its states show little.
    let lacks_data = |states: &[State]| !timeline.promised(states[0]).has_data();
    shapes.sort_by_cached_key(|states| (lacks_data(states), states.len(), states[0]));
    let mut orders: Vec<_> = (shapes.iter())
        .map(|states| spread(timeline, states, budget))
        .collect();
    let mut chosen = Vec::new();
    for round in 0.. {
        orders.retain(|order| round < order.len());
        if orders.is_empty() || chosen.len() == budget {
            break;
        }
        let mut by_crash: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for state in orders.iter().map(|order| &order[round]) {
            by_crash.entry(state.crash.name()).or_default().push(state);
        }
        let lists: Vec<_> = by_crash.into_values().collect();
        chosen.extend(take_turns(&lists, budget - chosen.len()));
    }
    chosen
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
    take_turns(&by_kind.into_values().collect::<Vec<_>>(), budget)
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
    take_turns(&lists, budget)
}

pub(super) fn shuffle<T>(states: &mut [T], stream: &mut Stream) {
    for index in (1..states.len()).rev() {
        states.swap(index, stream.below(index as u64 + 1) as usize);
    }
}

pub(super) fn take_turns(lists: &[Vec<&State>], budget: usize) -> Vec<State> {
    let turns = (0..lists.iter().map(Vec::len).max().unwrap_or(0))
        .flat_map(|turn| lists.iter().filter_map(move |list| list.get(turn).copied()));
    let mut chosen = HashSet::new();
    turns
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
    fn the_states_around_a_rare_rename_are_chosen_whatever_the_budget() {
        let mut verbs = vec!["write"; 500];
        verbs[300] = "rename";
        let mut timeline = timeline(1, &verbs);
        timeline.history.serving_since.insert("m1".into(), 0);
        for budget in 1..20 {
            let chosen = choose_first(&timeline, budget);
            assert!(chosen.ends_with(&[299, 300].map(|operation| state(operation, Crash::Kill))));
        }
    }

    #[test]
    fn the_ends_of_every_shape_come_before_its_other_states() {
        let verbs = [&["sync"; 9][..], &["remove"], &["create"; 3]].concat();
        let timeline = timeline(1, &verbs);
        let chosen = |budget| {
            let states = choose(&timeline, 0, budget).into_iter();
            states.map(|state| state.operation).collect::<Vec<_>>()
        };
        assert_eq!(chosen(1), [9], "the rarest shape");
        assert_eq!(chosen(7), [9, 0, 10, 12, 8, 11, 4]);
        assert_eq!(chosen(99).len(), verbs.len());
    }
}
