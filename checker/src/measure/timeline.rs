//! Latency and throughput over time, in a fixed number of buckets.

use crate::run::Run;
use serde::{Deserialize, Serialize};

use crate::measure::seconds;
use crate::measure::traffic::{Call, RequestKind, calls, percentile};
use crate::measure::windows::traffic_interval;

/// The minimum length of a bucket. Shorter buckets, like those with too few requests, would mostly show noise.
const BUCKET_NS_MIN: u64 = 100_000_000;
const BUCKET_CALLS_MIN: u64 = 8;

/// The traffic phase, divided into buckets of equal length. A request belongs to the bucket of its response.
#[derive(Clone, Debug, PartialEq)]
pub struct Timeline {
    /// The start of traffic, in nanoseconds since the run's start.
    pub from: u64,
    pub until: u64,
    pub buckets: Vec<Bucket>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Bucket {
    /// Successful requests per second.
    pub succeeded: f64,
    /// Requests per second that timed out or found the store unavailable.
    pub unserved: f64,
    /// The latency of acknowledged writes, if there were any.
    pub writes: Option<Latency>,
    /// The latency of successful linearizable reads, if there were any.
    pub reads: Option<Latency>,
}

/// Latencies in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Latency {
    pub median: f64,
    pub max: f64,
}

impl Timeline {
    /// Divides a run's traffic into at most `buckets_max` buckets. `None` if no client request completed.
    pub fn of(run: &Run<'_>, buckets_max: u64) -> Option<Self> {
        let (traffic, calls) = (traffic_interval(run)?, calls(run));
        if calls.is_empty() || traffic.length() == 0 {
            return None;
        }
        let count = (traffic.length() / BUCKET_NS_MIN)
            .min(calls.len() as u64 / BUCKET_CALLS_MIN)
            .min(buckets_max)
            .max(1);
        let length = traffic.length() / count;
        let mut remaining = calls.as_slice();
        let buckets = (1..=count).map(|number| {
            let end = traffic.from + number * length;
            let within =
                remaining.partition_point(|call| number == count || call.interval.until < end);
            let (within, later) = remaining.split_at(within);
            remaining = later;
            Bucket::of(within, seconds(length))
        });
        Some(Self {
            from: traffic.from,
            until: traffic.until,
            buckets: buckets.collect(),
        })
    }
}

impl Bucket {
    fn of(calls: &[Call<'_>], length: f64) -> Self {
        let succeeded = || calls.iter().filter(|call| call.succeeded);
        let latency = |kind| {
            let of_kind = succeeded().filter(|call| call.kind == Some(kind));
            let mut latencies: Vec<_> = of_kind.map(|call| call.interval.length()).collect();
            Some(Latency {
                median: seconds(percentile(&mut latencies, 50)?),
                max: seconds(percentile(&mut latencies, 100)?),
            })
        };
        Self {
            succeeded: succeeded().count() as f64 / length,
            unserved: calls.iter().filter(|call| call.unserved).count() as f64 / length,
            writes: latency(RequestKind::Write),
            reads: latency(RequestKind::LinearizableRead),
        }
    }
}
