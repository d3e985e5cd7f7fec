//! Puts the faults of a combination in order.
//!
//! The faults of one nemesis follow each other. With several nemeses, each fault is paired with one of another nemesis: the
//! *inner* fault begins and ends while the *outer* one is active. The cluster is healed after each fault or pair.

use std::collections::VecDeque;

use toml::{Table, Value, toml};

use super::episodes::{Episode, Occurrence, Placement};

/// Arranges the faults of each nemesis in groups of steps.
///
/// The workload's steps in `meanwhile` take turns. Each runs during a fault if that leaves a quorum, and otherwise just before it.
pub(super) fn arrange(
    by_nemesis: Vec<Vec<Occurrence>>,
    meanwhile: &[Table],
    has_spare_member: bool,
) -> Vec<Vec<Table>> {
    let is_around = |faults: &Vec<Occurrence>| faults[0].episode.placement == Placement::Around;
    let (around, others): (Vec<_>, Vec<_>) = by_nemesis.into_iter().partition(is_around);
    let mut turns = meanwhile.iter().cycle().cloned();
    let mut groups: Vec<Vec<Table>> = match &others[..] {
        [faults] => {
            let group = |fault| alone(fault, turns.next(), has_spare_member);
            faults.iter().map(group).collect()
        }
        _ => {
            let group = |pair| turns.next().into_iter().chain(pair).collect();
            in_pairs(&others).into_iter().map(group).collect()
        }
    };
    if groups.len() < meanwhile.len() {
        groups.push(meanwhile[groups.len()..].to_vec());
    }
    for group in &mut groups {
        group.insert(0, wait_for_traffic());
        group.push(toml! { do = "heal" });
    }
    for fault in around.iter().flatten() {
        let [mut open, close] = fault.steps();
        open.insert(0, wait_for_traffic());
        groups.insert(0, open);
        groups.push(close);
    }
    groups
}

/// The steps that make all members start from their files. The `heal` before that compares what they have in memory.
pub(super) fn final_restart(is_idle: bool) -> Vec<Table> {
    let mut steps = vec![wait_for_traffic(), toml! { do = "heal" after = "300 ms" }];
    if is_idle {
        steps.push(toml! { do = "clients_pause" });
    }
    steps.push(toml! { do = "power_cycle" after = "0..300 ms" });
    steps.push(toml! { do = "heal" });
    steps
}

/// The state after the last fault must meet some traffic too.
pub(super) fn final_traffic() -> Vec<Table> {
    vec![wait_for_traffic(), toml! { do = "sleep" after = "400 ms" }]
}

/// Waits until clients write, which also shows that there is a leader.
pub(super) fn wait_for_traffic() -> Table {
    toml! { do = "sleep" when = { writes = 5, within = "15 s" } after = "50..250 ms" }
}

/// The steps of a fault that no other nemesis overlaps.
///
/// A second episode runs as early as the victim can take it: during a hold or an operation, or else as the victim recovers.
fn alone(fault: &Occurrence, meanwhile: Option<Table>, has_spare_member: bool) -> Vec<Table> {
    let episode = fault.episode;
    let [mut steps, mut close] = fault.steps();
    let mut second = fault.second_steps();
    let leaves_quorum = has_spare_member && !episode.is_innermost && !may_hit_all(fault);
    if episode.lasts() && leaves_quorum && !episode.adds_member() {
        steps.extend(meanwhile);
    } else {
        steps.splice(..0, meanwhile);
    }
    let is_operation = fault.second.is_some_and(|second| !second.lasts());
    let index = if episode.holds_thread() {
        // The operation may wait for the held thread.
        if is_operation {
            run_last_in_background(&mut second);
        }
        0
    } else if episode.lasts() {
        let is_restart = |step: &Table| step["do"].as_str() == Some("restart");
        close.iter().position(is_restart).unwrap_or(0) + 1
    } else {
        if let Some(first) = second.first_mut() {
            first.insert("after".into(), "0..10 ms".into());
            run_last_in_background(&mut steps);
        }
        0
    };
    close.splice(index..index, second);
    [steps, close].concat()
}

fn run_last_in_background(steps: &mut [Table]) {
    if let Some(step) = steps.last_mut() {
        step.insert("background".into(), true.into());
    }
}

fn may_hit_all(fault: &Occurrence) -> bool {
    let all = Value::from("all");
    fault.role == all
        || fault
            .role
            .as_array()
            .is_some_and(|roles| roles.contains(&all))
}

/// Pairs the next faults of the two nemeses that have the most left. A nemesis that has none left repeats its own.
fn in_pairs(by_nemesis: &[Vec<Occurrence>]) -> Vec<Vec<Table>> {
    let mut queues: Vec<_> = by_nemesis
        .iter()
        .map(|faults| (faults.len(), faults.iter().collect::<VecDeque<_>>()))
        .collect();
    let mut groups = Vec::new();
    loop {
        queues.sort_by_key(|(left, _)| std::cmp::Reverse(*left));
        let [first @ (1.., _), second, ..] = &mut queues[..] else {
            return groups;
        };
        let mut pair = [first, second].map(|(left, faults)| {
            let fault = faults[0];
            faults.rotate_left(1);
            *left = left.saturating_sub(1);
            fault
        });
        if groups.len() % 2 == 1 {
            pair.reverse();
        }
        pair.sort_by_key(|fault| nesting(fault.episode));
        groups.push(overlap(pair[0], pair[1]));
    }
}

/// Of two episodes, the one with the lower number is the outer one.
fn nesting(episode: &Episode) -> u8 {
    if episode.adds_member() {
        // A new member waits for a long time if a peer does not respond.
        0
    } else if episode.is_innermost {
        3
    } else if episode.lasts() {
        1
    } else {
        2
    }
}

fn overlap(outer: &Occurrence, inner: &Occurrence) -> Vec<Table> {
    // etcd changes its membership by one member at a time.
    if outer.episode.adds_member() && inner.episode.adds_member() {
        return [outer.steps(), inner.steps()].concat().concat();
    }
    let mut outer = outer.clone();
    if may_hit_all(&outer) {
        outer.role = "leader".into();
    }
    let [mut steps, mut close] = outer.steps();
    if !outer.episode.lasts() {
        run_last_in_background(&mut steps);
    }
    // The outer fault may have hit the leader. A follower is never the same member, and does not wait for an election.
    let mut inner = inner.clone();
    let needs_leader = inner.episode.has_stages() || inner.episode.is_for_leader();
    if needs_leader {
        steps.push(wait_for_traffic());
    } else {
        inner.role = "follower".into();
    }
    let inner = inner.steps().concat();
    // An inner fault that heals every link also ends an outer network fault.
    let heals_network = |step: &Table| step["do"].as_str() == Some("heal_network");
    let heals_all = |step: &Table| heals_network(step) && step["target"].as_str() == Some("all");
    if inner.iter().any(heals_all) {
        close.retain(|step| !heals_network(step));
    }
    [steps, inner, close].concat()
}
