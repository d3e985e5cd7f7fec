//! States that lack exactly one unsynced change: a directory operation, or the unsynced data of one file.
//!
//! They have two uses:
//!
//! * They identify a window by *what was lost*. Unrelated bugs often end in the same panic.
//! * Under the strict model, a whole power loss breaks stock etcd almost anywhere, which hides every other missing sync.
//!   So the recording is reduced to its [`MissingSync`]s, and each of those is tried on its own.

use std::collections::{BTreeMap, BTreeSet};

use checker::history::{CrashProblem, Loss, MissingSync};
use checker::known::Failure;
use checker::verdict::FindingKind;
use failpoints::disk::{Crash, Metadata};
use scenarios::stream::Stream;

use super::Results;
use super::restart::{Restarter, StateResult};
use super::sample::{shuffle, take_turns};
use super::timeline::{State, Timeline};
use super::windows::Described;

/// The number of states that are tried for one missing sync.
const ATTEMPTS: usize = 3;

/// The events for which an earlier change may have to be durable: the state's operation, and an acknowledgement that
/// directly follows it.
fn commit_points(timeline: &Timeline, state: State) -> Vec<String> {
    let mut points = Vec::new();
    if matches!(timeline.operation(state).verb, "rename" | "remove" | "sync") {
        let operation = timeline.describe(state.process, state.operation);
        points.push(format!("{} {}", operation.verb, operation.path_pattern()));
    }
    let acknowledged = |operation| {
        let promised = timeline.promised(State { operation, ..state });
        (promised.term, promised.index, promised.write)
    };
    if acknowledged(state.operation) != acknowledged(state.operation.saturating_sub(1)) {
        points.push("acknowledgement".into());
    }
    points
}

/// Each missing sync of the members, with the states that exploit it.
pub(super) fn missing_syncs(timeline: &Timeline) -> BTreeMap<MissingSync, Vec<State>> {
    let mut missing: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for kill in timeline
        .kills()
        .filter(|kill| timeline.promised(*kill).has_data())
    {
        for point in commit_points(timeline, kill) {
            for (state, change) in timeline.single_losses(kill) {
                missing
                    .entry(MissingSync::new(&change.kind, &point))
                    .or_default()
                    .push(state);
            }
        }
    }
    missing
}

/// Returns at most `budget` states for the missing syncs that are not `known`. The kinds of change take turns.
pub(super) fn choose(
    timeline: &Timeline,
    known: &BTreeSet<MissingSync>,
    budget: usize,
    stream: &mut Stream,
) -> Vec<State> {
    let mut by_change: BTreeMap<String, Vec<State>> = BTreeMap::new();
    for (sync, mut states) in missing_syncs(timeline) {
        if !known.contains(&sync) {
            shuffle(&mut states, stream);
            states.truncate(ATTEMPTS);
            by_change.entry(sync.change).or_default().extend(states);
        }
    }
    by_change
        .values_mut()
        .for_each(|states| shuffle(states, stream));
    let lists: Vec<_> = by_change
        .values()
        .map(|states| states.iter().collect())
        .collect();
    take_turns(&lists, budget)
}

/// The simpler crashes that may explain a bad state: a kill, and then each single loss, the latest first.
fn explanations(timeline: &Timeline, state: State) -> Vec<State> {
    if matches!(state.crash, Crash::Kill | Crash::Without(_)) {
        return vec![state];
    }
    let kill = State {
        crash: Crash::Kill,
        ..state
    };
    let losses = timeline.single_losses(kill).rev().map(|(state, _)| state);
    std::iter::once(kill).chain(losses).collect()
}

fn has_symptom(result: &StateResult, problem: &CrashProblem) -> bool {
    matches!(result, StateResult::Bad(found) if Failure::of_crash_state(found) == Failure::of_crash_state(problem))
}

/// Finds what the crash of each window must lose, and whether the default model allows that.
pub(super) async fn explain(
    restarter: &Restarter<'_>,
    timeline: &mut Timeline,
    mut results: Results,
    windows: &mut [Described],
) -> anyhow::Result<()> {
    let mut restarted: Vec<_> = windows
        .iter_mut()
        .filter(|found| found.was_restarted)
        .collect();
    // Each further hang would take the whole time limit.
    let is_quick =
        |found: &&&mut Described| found.window.problem.kind != FindingKind::RecoveryHang.name();
    let untried: BTreeSet<_> = restarted
        .iter()
        .filter(is_quick)
        .flat_map(|found| explanations(timeline, found.example))
        .filter(|state| !results.contains_key(state))
        .collect();
    restarter
        .judge(
            timeline,
            untried.into_iter().collect(),
            &mut results,
            0,
            &|_| {},
        )
        .await?;
    for Described {
        window,
        example,
        promised,
        ..
    } in &mut restarted
    {
        let simplest = explanations(timeline, *example).into_iter().find(|state| {
            results
                .get(state)
                .is_some_and(|result| has_symptom(result, &window.problem))
        });
        window.lost = simplest.map(|state| match timeline.lost_change(state) {
            Some(change) => Loss::Change(timeline.describe(state.process, change.operation)),
            None => Loss::Nothing,
        });
        if window.lost == Some(Loss::Nothing) && example.crash != Crash::Kill {
            window.crashes.insert(0, Crash::Kill.name().into());
            // The finding now names a kill, so that is the state to describe and to keep.
            example.crash = Crash::Kill;
            *promised = timeline.promised(*example);
            if let Some(StateResult::Bad(problem)) = results.get(example) {
                window.problem.clone_from(problem);
            }
        }
    }
    if timeline.model != Metadata::Strict {
        return Ok(());
    }

    restarted.retain(|found| found.window.lost != Some(Loss::Nothing));
    let examples = restarted.iter().map(|found| found.example).collect();
    let mut ordered = Results::new();
    timeline.model = Metadata::Ordered;
    let judged = restarter
        .judge(timeline, examples, &mut ordered, 0, &|_| {})
        .await;
    timeline.model = Metadata::Strict;
    for found in restarted {
        found.window.needs_strict_model = !ordered
            .get(&found.example)
            .is_some_and(|result| has_symptom(result, &found.window.problem));
    }
    judged
}

#[cfg(test)]
mod tests {
    use super::super::timeline::Unsynced;
    use super::super::timeline::tests::{state, timeline};
    use super::*;

    /// A write that stays unsynced during this many operations, of which the third is a rename.
    fn unsynced_for(operations: usize) -> Timeline {
        let mut timeline = timeline(1, &["write", "sync", "rename", "write"]);
        timeline.history.serving_since.insert("m1".into(), 0);
        for operation in &mut timeline.processes[0].operations[..operations] {
            operation.unsynced = vec![Unsynced {
                change: 7,
                operation: 0,
                file: Some(1),
                kind: "data".into(),
            }];
        }
        timeline
    }

    #[test]
    fn only_an_order_that_the_base_keeps_is_tried() {
        let base = missing_syncs(&unsynced_for(2)).into_keys().collect();
        let chosen = |operations| {
            choose(
                &unsynced_for(operations),
                &base,
                10,
                &mut Stream::new(1, "test"),
            )
        };
        assert_eq!(chosen(2), []);
        assert_eq!(chosen(4), [state(2, Crash::Without(7))]);
    }
}
