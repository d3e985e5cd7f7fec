//! Measures how long clients waited for a write or a linearizable read.
//!
//! A member's pause lasts from a request that has to wait until its next success. The cluster's pause ends at any
//! success. Time without requests does not count, and a step gets the part that lies in its window.
//!
//! After a failed read, a client tries a write. After a failed write, it sends only linearizable reads until one
//! succeeds, which counts as `write_pause`. If a limit names `write_pause`, it alternates between the two instead.

use std::collections::BTreeMap;

use crate::history::Purpose;
use crate::run::Run;

use crate::measure::machine::MachineDelays;
use crate::measure::readings::Readings;
use crate::measure::seconds;
use crate::measure::traffic::{Call, RequestKind};
use crate::measure::windows::{Interval, Window, Windows};

/// A client is still waiting if it sends its next request this soon after a failure. Its backoff is at most 200 ms.
const RETRY_NS: u64 = 500_000_000;

pub(crate) fn read(
    run: &Run<'_>,
    calls: &[Call<'_>],
    windows: &Windows<'_>,
    delays: &MachineDelays,
    readings: &mut Readings,
) {
    let mut by_member: BTreeMap<Option<&str>, Vec<Call<'_>>> = BTreeMap::new();
    for call in calls {
        by_member.entry(Some(call.member)).or_default().push(*call);
    }
    let by_member = by_member
        .iter()
        .map(|(member, own)| (*member, own.as_slice()));
    let suspensions = client_suspensions(run);
    for (member, calls) in [(None, calls)].into_iter().chain(by_member) {
        for (kind, name) in [
            (RequestKind::Write, "write_pause"),
            (RequestKind::LinearizableRead, "read_pause"),
        ] {
            let (gaps, attempts) = (gaps(calls, kind, &suspensions), attempts(calls, kind));
            let pauses = Vec::from_iter(gaps.iter().flat_map(|gap| clip(&attempts, *gap)));
            for window in windows.all() {
                let within = clip(&pauses, window.interval);
                if let Some(reading) = readings.add_longest(name, window, member, within, delays) {
                    let longest_gap = clip(&gaps, window.interval).map(Interval::length).max();
                    reading.ceiling = seconds(longest_gap.unwrap_or(0));
                }
            }
        }
    }
}

/// The intervals in which clients were trying requests of this kind, in order and disjoint.
///
/// An attempt goes on after a failure if another request follows at once. That may be a read, with which a client waits
/// for its member after a failed write.
fn attempts(calls: &[Call<'_>], kind: RequestKind) -> Vec<Interval> {
    let needs_quorum = |call: &&Call<'_>| call.kind.is_some() && (call.succeeded || call.unserved);
    let mut calls = Vec::from_iter(calls.iter().filter(needs_quorum));
    calls.sort_by_key(|call| call.interval.from);
    let mut attempts: Vec<Interval> = Vec::new();
    let mut retry_until = None;
    for call in calls {
        let Interval { from, until } = call.interval;
        let is_own = call.kind == Some(kind);
        let is_retry = retry_until.is_some_and(|limit| from <= limit);
        if !is_own && !is_retry {
            continue;
        }
        match attempts.last_mut() {
            Some(last) if is_retry || from <= last.until => last.until = last.until.max(until),
            _ => attempts.push(call.interval),
        }
        if call.unserved {
            retry_until = retry_until.max(Some(until.saturating_add(RETRY_NS)));
        } else if is_own {
            retry_until = None;
        }
    }
    attempts
}

/// The times at which `clients_pause` steps or attempts to end a segment stopped the clients from sending.
fn client_suspensions(run: &Run<'_>) -> Vec<u64> {
    let steps = Windows::of(run).steps.into_iter();
    let is_pause = |window: &Window<'_>| matches!(window.step, Some((_, "clients_pause")));
    let mut times = Vec::from_iter(steps.filter(is_pause).filter_map(|window| window.done));
    times.extend(run.asked_for(Purpose::Boundary).map(|asked| asked.at));
    times.sort_unstable();
    times
}

/// The intervals in which no request of this kind succeeded, in order and disjoint.
///
/// Each starts when a client sends a request of this kind, or a read that then fails. A pause may be this long, but only
/// the parts with [`attempts`] show that it is.
fn gaps(calls: &[Call<'_>], kind: RequestKind, suspensions: &[u64]) -> Vec<Interval> {
    let is_success = |call: &Call<'_>| call.succeeded && call.kind == Some(kind);
    let is_failure = |call: &Call<'_>| {
        call.unserved
            && (call.kind == Some(kind) || call.kind == Some(RequestKind::LinearizableRead))
    };
    let waits: Vec<_> = calls
        .iter()
        .filter(|call| is_success(call) || is_failure(call))
        .collect();
    let mut members: BTreeMap<&str, MemberWaits> = BTreeMap::new();
    for call in calls {
        let member = members.entry(call.member).or_insert(MemberWaits {
            active: call.interval,
            earliest: u64::MAX,
        });
        member.active = Interval::new(
            member.active.from.min(call.interval.from),
            call.interval.until,
        );
    }
    // Walks backwards, to know the earliest start among the requests that have not returned yet.
    let mut pauses = Vec::new();
    let mut end = None;
    for call in waits.into_iter().rev() {
        let returned = call.interval.until;
        let next_suspension = suspensions.get(suspensions.partition_point(|at| *at < returned));
        let is_suspended = next_suspension.is_some_and(|at| end.is_some_and(|end| *at < end));
        if is_success(call) || is_suspended {
            pauses.extend(end.map(|end| pause_within(Interval::new(returned, end), &members)));
            end = None;
        }
        end.get_or_insert(returned);
        if let Some(member) = members.get_mut(call.member) {
            member.earliest = member.earliest.min(call.interval.from);
        }
    }
    pauses.extend(end.map(|end| pause_within(Interval::new(0, end), &members)));
    pauses.reverse();
    pauses
}

struct MemberWaits {
    /// The time from the first request of the member's clients to their last response.
    active: Interval,
    /// When the earliest outstanding request of the member's clients was sent.
    earliest: u64,
}

/// Narrows a gap between successful requests to the time in which clients of at least two members were waiting, so that
/// one member being down does not count as a pause of the cluster. If only one member had clients, one is enough.
fn pause_within(gap: Interval, members: &BTreeMap<&str, MemberWaits>) -> Interval {
    let is_active =
        |member: &&MemberWaits| member.active.from <= gap.until && member.active.until >= gap.from;
    let active = members.values().filter(is_active);
    let mut starts = active.map(|member| member.earliest);
    let start = match (starts.next(), starts.next()) {
        (Some(a), Some(b)) => {
            let lowest_two =
                |(first, second): (u64, u64), at: u64| (first.min(at), at.clamp(first, second));
            Some(starts.fold((a.min(b), a.max(b)), lowest_two).1)
        }
        (only, _) => only,
    };
    Interval::new(
        start.unwrap_or(gap.until).clamp(gap.from, gap.until),
        gap.until,
    )
}

/// The parts of ordered, disjoint intervals that lie in a window.
fn clip(intervals: &[Interval], window: Interval) -> impl Iterator<Item = Interval> + Clone {
    let first = intervals.partition_point(|interval| interval.until <= window.from);
    intervals[first..]
        .iter()
        .take_while(move |interval| interval.from < window.until)
        .map(move |interval| interval.intersect(window))
}
