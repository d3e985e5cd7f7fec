//! Measures latency and errors for each kind of call.
//!
//! A step gets the calls that were sent in its window. Latency includes timeouts. A value needs 10 calls, and a 90th
//! percentile 50.

use std::collections::BTreeMap;

use crate::measure::machine::MachineDelays;
use crate::measure::readings::Readings;
use crate::measure::seconds;
use crate::measure::traffic::{Call, add_percentile, percentile};
use crate::measure::windows::{Window, Windows};

/// The kinds of call that are measured. Lock, Campaign and Observe are not, since they wait by design.
pub(crate) const KINDS: [&str; 12] = [
    "range",
    SERIALIZABLE_RANGE,
    "put",
    "delete",
    "txn",
    "compact",
    "lease_grant",
    "lease_revoke",
    "lease_keep_alive",
    "lease_time_to_live",
    "lease_list",
    "authenticate",
];

pub(crate) const SERIALIZABLE_RANGE: &str = "range_serializable";

/// With fewer calls, a median or a ratio is mostly chance.
const CALLS_MIN: usize = 10;

/// The measured percentiles, each with the number of calls that it needs.
const PERCENTILES: [(usize, usize); 2] = [(50, CALLS_MIN), (90, 50)];

pub(crate) fn read(
    calls: &[Call<'_>],
    windows: &Windows<'_>,
    delays: &MachineDelays,
    readings: &mut Readings,
) {
    let mut by_kind: BTreeMap<&str, Vec<&Call<'_>>> = BTreeMap::new();
    for call in calls.iter().filter(|call| KINDS.contains(&call.name)) {
        by_kind.entry(call.name).or_default().push(call);
    }
    for (kind, mut calls) in by_kind {
        calls.sort_by_key(|call| call.interval.from);
        let sent_before = |at| calls.partition_point(|call| call.interval.from < at);
        for window in windows.all() {
            let sent =
                &calls[sent_before(window.interval.from)..sent_before(window.interval.until)];
            if sent.len() >= CALLS_MIN {
                read_window(kind, sent, window, delays, readings);
            }
        }
    }
}

fn read_window(
    kind: &str,
    calls: &[&Call<'_>],
    window: &Window<'_>,
    delays: &MachineDelays,
    readings: &mut Readings,
) {
    let unserved = calls.iter().filter(|call| call.unserved).count();
    let ratio = (unserved as f64, calls.len() as f64);
    readings.add_ratio(&format!("call_error_ratio:{kind}"), window, None, ratio);
    let timed = calls.iter().filter(|call| call.succeeded || call.timed_out);
    let intervals = Vec::from_iter(timed.clone().map(|call| call.interval));
    // A call that timed out could have taken any time.
    let mut highest = Vec::from_iter(timed.map(|call| {
        if call.timed_out {
            u64::MAX
        } else {
            call.interval.length()
        }
    }));
    for (percent, calls_min) in PERCENTILES {
        if intervals.len() >= calls_min {
            let name = format!("call_latency_p{percent}:{kind}");
            if let Some(reading) =
                add_percentile((&name, percent), &intervals, window, delays, readings)
            {
                reading.ceiling = percentile(&mut highest, percent).map_or(0.0, seconds);
            }
        }
    }
}
