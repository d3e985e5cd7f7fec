//! Measures elections, and how require-leader watches ended.
//!
//! Watchers with `start = "listed"` require a leader. If a step's target keeps such a watch open,
//! `leader_watch_end_time` is the length of the step's window.

use std::collections::BTreeMap;

use crate::history::{Outcome, Response};
use crate::run::Run;
use api::errors::messages;
use serde::{Deserialize, Serialize};

use crate::measure::machine::MachineDelays;
use crate::measure::readings::Readings;
use crate::measure::segment_start;
use crate::measure::windows::{Interval, Window, Windows};

/// The state at the start of a segment. Zero stands for unknown.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Leadership {
    term: u64,
    /// The last leader's term and ID.
    leader: (u64, u64),
}

impl Leadership {
    pub(crate) fn after(self, run: &Run<'_>) -> Self {
        Self {
            term: terms(run, self.term).last().map_or(0, |(_, term)| *term),
            leader: leader_changes(run, self.leader).1,
        }
    }
}

pub(crate) fn read(
    run: &Run<'_>,
    start: Leadership,
    windows: &Windows<'_>,
    delays: &MachineDelays,
    readings: &mut Readings,
) {
    let (terms, leader_changes) = (terms(run, start.term), leader_changes(run, start.leader).0);
    let watches = leader_watches(run);
    for window in windows.all() {
        for (name, counter) in [("elections", &terms), ("leader_changes", &leader_changes)] {
            if let Some(growth) = growth(counter, window.interval) {
                readings.add(name, window, None, growth as f64);
            }
        }
        for (member, watches) in &watches {
            read_watches(member, watches, window, delays, readings);
        }
    }
}

/// The times at which a counter rose, with its new values.
type Counter = Vec<(u64, u64)>;

fn growth(counter: &Counter, interval: Interval) -> Option<u64> {
    let value_at = |time| {
        let earlier = &counter[..counter.partition_point(|(at, _)| *at <= time)];
        earlier.last().map(|(_, value)| *value)
    };
    Some(value_at(interval.until)? - value_at(interval.from)?)
}

/// The highest raft term in any response so far. Empty for a store that reports no terms.
fn terms(run: &Run<'_>, at_start: u64) -> Counter {
    let responses = run.ops.iter();
    let mut terms: Counter = responses
        .filter_map(|op| Some((op.ret?, op.response()?.header()?.raft_term)))
        .chain([(0, at_start)])
        .collect();
    terms.sort_unstable();
    let mut highest = 0;
    terms.retain(|(_, term)| {
        let is_new = *term > highest;
        highest = highest.max(*term);
        is_new
    });
    terms
}

/// The number of leader changes so far. Only the first Status of each new term counts, since members that lag behind
/// still name an earlier leader. Also returns the last leader's term and ID.
fn leader_changes(run: &Run<'_>, at_start: (u64, u64)) -> (Counter, (u64, u64)) {
    let statuses = run
        .asked()
        .filter_map(|asked| match asked.outcome.response()? {
            Response::Status(status) if status.leader != 0 => {
                Some((asked.until, status.header.raft_term, status.leader))
            }
            _ => None,
        });
    let mut statuses: Vec<_> = statuses.chain([(0, at_start.0, at_start.1)]).collect();
    statuses.sort_unstable();
    let (mut last_term, mut last_leader) = (0, 0);
    let mut changes = Counter::new();
    for (at, term, leader) in statuses {
        if term > last_term {
            if leader != last_leader {
                changes.push((at, changes.len() as u64));
            }
            (last_term, last_leader) = (term, leader);
        }
    }
    (changes, (last_term, last_leader))
}

struct LeaderWatch {
    /// The time from the confirmation of the watch's creation to its end. Unbounded if the watch lasts until traffic
    /// stops.
    open: Interval,
    lost_leader: bool,
}

fn leader_watches<'a>(run: &Run<'a>) -> BTreeMap<&'a str, Vec<LeaderWatch>> {
    let mut by_member: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let writes = run.traffic().iter().filter(|op| op.request.writes());
    let last_write = writes.map(|op| op.call).max().unwrap_or(0);
    let (start, still_open) = (segment_start(run), run.boundary().map(|_| u64::MAX));
    for watch in run
        .watches
        .iter()
        .filter(|watch| watch.request.require_leader)
    {
        let inherited = (watch.op.call < start).then_some(start);
        let created = inherited.or(watch.messages.first().map(|message| message.at));
        if let Some((created, ended)) = created.zip(watch.op.ret.or(still_open)) {
            let lasted = watch.op.response().is_some() && ended >= last_write;
            let ended = if lasted { u64::MAX } else { ended };
            by_member
                .entry(watch.op.member)
                .or_default()
                .push(LeaderWatch {
                    open: Interval::new(created, ended),
                    lost_leader: matches!(watch.op.outcome, Some(Outcome::Error { message, .. })
                    if messages::is_no_leader(message)),
                });
        }
    }
    by_member
}

fn read_watches(
    member: &str,
    watches: &[LeaderWatch],
    window: &Window<'_>,
    delays: &MachineDelays,
    readings: &mut Readings,
) {
    let Interval { from, until } = window.interval;
    let overlapping = watches
        .iter()
        .filter(|watch| watch.open.from < until && watch.open.until > from);
    if overlapping.clone().next().is_none() {
        return;
    }
    let is_ended = |watch: &&LeaderWatch| watch.lost_leader && watch.open.until <= until;
    let ended = overlapping.clone().filter(is_ended).count();
    readings.add("leader_watches_ended", window, Some(member), ended as f64);
    if window.step.is_none() {
        return;
    }
    let stayed_open = |watch: &&LeaderWatch| watch.open.from <= from && watch.open.until > until;
    let open = overlapping.clone().filter(stayed_open).count();
    readings.add("leader_watches_open", window, Some(member), open as f64);
    // On a target that keeps a watch open, the time is at least the window's length.
    let is_target = window.targets.iter().any(|target| target == member);
    let times = overlapping
        .filter(|watch| watch.open.from <= from)
        .filter(|watch| is_ended(watch) || is_target && stayed_open(watch))
        .map(|watch| watch.open.intersect(window.interval));
    readings.add_longest("leader_watch_end_time", window, Some(member), times, delays);
}
