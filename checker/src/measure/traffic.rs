//! Measures what clients saw: latency, throughput and errors.

use crate::history::{ErrorOrigin, Outcome, Request};
use crate::run::{Class, Op, Run};
use api::errors::messages;

use crate::measure::machine::MachineDelays;
use crate::measure::readings::{Reading, Readings};
use crate::measure::totals::{Aggregate, Histogram};
use crate::measure::windows::{Interval, Window, Windows};
use crate::measure::{seconds, segment_start};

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
    pub(crate) member: &'a str,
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
            Request::Range(range) if range.serializable => {
                crate::measure::calls::SERIALIZABLE_RANGE
            }
            request => request.kind(),
        },
        timed_out: matches!(op.outcome?, Outcome::Error { origin, message, .. }
            if *origin == ErrorOrigin::Deadline || messages::is_timeout(message)),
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
    crate::measure::calls::read(&calls, windows, delays, readings);
    read_latency(
        &calls,
        (RequestKind::Write, "write"),
        traffic,
        delays,
        readings,
    );
    read_latency(
        &calls,
        (RequestKind::LinearizableRead, "read"),
        traffic,
        delays,
        readings,
    );
    crate::measure::pauses::read(run, &calls, windows, delays, readings);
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
pub(crate) fn add_percentile<'r>(
    (name, percent): (&str, usize),
    intervals: &[Interval],
    window: &Window<'_>,
    delays: &MachineDelays,
    readings: &'r mut Readings,
) -> Option<&'r mut Reading> {
    let (mut lengths, mut undelayed): (Vec<_>, Vec<_>) = intervals
        .iter()
        .map(|interval| (interval.length(), delays.undelayed(*interval)))
        .unzip();
    let value = percentile(&mut lengths, percent);
    let (value, discounted) = value.zip(percentile(&mut undelayed, percent))?;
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
    Some(reading)
}

/// The nearest-rank percentile. Reorders the values.
pub(crate) fn percentile(values: &mut [u64], percent: usize) -> Option<u64> {
    let rank = (values.len() * percent).div_ceil(100).checked_sub(1)?;
    Some(*values.select_nth_unstable(rank).1)
}
