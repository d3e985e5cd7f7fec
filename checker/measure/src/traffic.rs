//! Measures what clients saw: pauses, latency, throughput and errors.

use std::collections::BTreeMap;

use checker::history::{ErrorOrigin, Outcome, Purpose, Request};
use checker::run::{Class, Op, Run};

use crate::machine::MachineDelays;
use crate::readings::Readings;
use crate::totals::{Aggregate, Histogram};
use crate::windows::{Interval, Window, Windows};
use crate::{seconds, segment_start};

/// The gRPC codes with which a store declines to serve: ResourceExhausted, Unavailable and DataLoss.
const NOT_SERVING_CODES: [i32; 3] = [8, 14, 15];

/// The kinds of request that need a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Write,
    LinearizableRead,
}

/// A completed client request other than a watch.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    member: &'a str,
    /// The kind of call, as in the names of measurements.
    pub(crate) name: &'static str,
    pub(crate) kind: Option<RequestKind>,
    pub(crate) interval: Interval,
    pub(crate) succeeded: bool,
    pub(crate) timed_out: bool,
    /// Whether the request timed out or found the store unavailable. An invalid or unauthorized request does not count.
    pub(crate) unserved: bool,
}

/// The completed client requests, in the order of their responses.
pub(crate) fn calls<'a>(run: &Run<'a>) -> Vec<Call<'a>> {
    let (all, start) = (run.traffic().iter().filter_map(call_of), segment_start(run));
    let mut calls = Vec::from_iter(all.filter(|call| call.interval.until >= start));
    calls.sort_by_key(|call| call.interval.until);
    calls
}

fn call_of<'a>(op: &Op<'a>) -> Option<Call<'a>> {
    let kind = match op.request {
        Request::Watch(_) => return None,
        Request::Range(range) if !range.serializable => Some(RequestKind::LinearizableRead),
        request => request.writes().then_some(RequestKind::Write),
    };
    let unserved = match op.outcome? {
        Outcome::Ok { .. } => false,
        Outcome::Error { code, origin, .. } => {
            op.class == Class::Unknown
                || *origin != ErrorOrigin::Server
                || NOT_SERVING_CODES.contains(code)
        }
    };
    Some(Call {
        member: op.member,
        name: match op.request {
            Request::Range(range) if range.serializable => crate::calls::SERIALIZABLE_RANGE,
            request => request.kind(),
        },
        timed_out: matches!(
            op.outcome?,
            Outcome::Error {
                origin: ErrorOrigin::Deadline,
                ..
            }
        ),
        kind,
        interval: Interval::new(op.call, op.ret?),
        succeeded: op.class == Class::Ok,
        unserved,
    })
}

pub(crate) fn read(
    run: &Run<'_>,
    windows: &Windows<'_>,
    delays: &MachineDelays,
    readings: &mut Readings,
) {
    for window in &windows.steps {
        let step = window
            .done
            .map(|at| Interval::new(window.interval.from, at));
        readings.add_longest("step_time", window, None, step.into_iter(), delays);
    }
    let calls = calls(run);
    let Some(traffic) = windows.traffic.as_ref().filter(|_| !calls.is_empty()) else {
        return;
    };
    read_rates(&calls, traffic, delays, readings);
    crate::calls::read(&calls, windows, delays, readings);
    let mut by_member: BTreeMap<Option<&str>, Vec<Call<'_>>> = BTreeMap::new();
    for call in &calls {
        by_member.entry(Some(call.member)).or_default().push(*call);
    }
    let suspensions = client_suspensions(run);
    for (kind, prefix) in [
        (RequestKind::Write, "write"),
        (RequestKind::LinearizableRead, "read"),
    ] {
        read_latency(&calls, (kind, prefix), traffic, delays, readings);
        let name = format!("{prefix}_pause");
        for (member, calls) in [(&None, &calls)].into_iter().chain(&by_member) {
            let pauses = pauses(calls, kind, &suspensions);
            for window in windows.all() {
                let within = clip(&pauses, window.interval);
                readings.add_longest(&name, window, *member, within, delays);
            }
        }
    }
}

fn read_rates(
    calls: &[Call<'_>],
    traffic: &Window<'_>,
    delays: &MachineDelays,
    readings: &mut Readings,
) {
    let succeeded = calls.iter().filter(|call| call.succeeded).count() as f64;
    let unserved = calls.iter().filter(|call| call.unserved).count() as f64;
    let rate = |ns: u64| succeeded / seconds(ns.max(1));
    let throughput = readings.add("throughput", traffic, None, rate(traffic.interval.length()));
    throughput.undelayed = rate(delays.undelayed(traffic.interval));
    throughput.aggregate = Aggregate::Mean(traffic.interval.length() as f64);
    readings.add_ratio("error_ratio", traffic, None, (unserved, calls.len() as f64));
    if let Some(cpu) = delays.cpu_time().filter(|_| succeeded > 0.0) {
        readings.add_ratio("cpu_per_request", traffic, None, (seconds(cpu), succeeded));
    }
}

fn read_latency(
    calls: &[Call<'_>],
    (kind, prefix): (RequestKind, &str),
    traffic: &Window<'_>,
    delays: &MachineDelays,
    readings: &mut Readings,
) {
    let served = calls
        .iter()
        .filter(|call| call.succeeded && call.kind == Some(kind));
    let intervals = Vec::from_iter(served.map(|call| call.interval));
    for percent in [50, 99] {
        let name = format!("{prefix}_latency_p{percent}");
        add_percentile((&name, percent), &intervals, traffic, delays, readings);
    }
}

/// Adds a percentile of the intervals' lengths, if there are any.
pub(crate) fn add_percentile(
    (name, percent): (&str, usize),
    intervals: &[Interval],
    window: &Window<'_>,
    delays: &MachineDelays,
    readings: &mut Readings,
) {
    let (mut lengths, mut undelayed): (Vec<_>, Vec<_>) = intervals
        .iter()
        .map(|interval| (interval.length(), delays.undelayed(*interval)))
        .unzip();
    let value = percentile(&mut lengths, percent);
    let Some((value, discounted)) = value.zip(percentile(&mut undelayed, percent)) else {
        return;
    };
    let is_aggregated = readings.is_of_segment && window.step.is_none();
    let reading = readings.add(name, window, None, seconds(value));
    reading.undelayed = seconds(discounted);
    if is_aggregated {
        reading.aggregate = Aggregate::Percentile {
            percent: percent as u64,
            values: Histogram::of(&lengths),
            undelayed: Histogram::of(&undelayed),
        };
    }
}

/// The nearest-rank percentile. Reorders the values.
pub(crate) fn percentile(values: &mut [u64], percent: usize) -> Option<u64> {
    let rank = (values.len() * percent).div_ceil(100).checked_sub(1)?;
    Some(*values.select_nth_unstable(rank).1)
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

/// The intervals in which a client was waiting and no request of this kind succeeded, in order and disjoint.
///
/// A pause starts when a client sends a request of this kind, or sends any request that needs a quorum and then fails.
/// Time in which clients send nothing is therefore not a pause. Failed reads also start a pause of writes, because
/// after a timeout a client sends only reads.
fn pauses(calls: &[Call<'_>], kind: RequestKind, suspensions: &[u64]) -> Vec<Interval> {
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
