//! Turns a member's metrics into values that do not depend on time.

use std::collections::BTreeMap;

use super::facts::Values;
use super::normalise::StableNames;

/// What is stable about a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stability {
    /// Nothing: the series exists only after an event that may or may not happen.
    Nothing,
    /// That a series of this name exists.
    Name,
    /// Whether its value is zero.
    Sign,
    Value,
}

/// Parts of the names and labels of series whose value is not stable. The first match counts.
const UNSTABLE: &[(Stability, &[&str])] = &[
    (
        Stability::Nothing,
        &[
            "etcd_network_peer_sent_failures",
            "etcd_network_peer_received_failures",
            "etcd_network_disconnected",
            "etcd_network_server_stream_failures",
            "etcd_network_peer_round_trip",
            "etcd_network_snapshot",
            "From=\"0\"",
        ],
    ),
    (
        Stability::Name,
        &[
            "server_go_version",
            "slow_",
            "heartbeat_send",
            "leader_changes",
            "proposals_failed",
            "proposals_pending",
            "read_indexes_failed",
            "open_read",
            "compact",
            "Compact",
            "etcd_debugging_store_",
            "_snap_",
            "pending_events",
            "etcd_network_peer_",
            "backend_commit",
        ],
    ),
    (
        Stability::Sign,
        &[
            "_bytes",
            "seconds_sum",
            "etcd_disk_wal",
            "proposals_",
            "_revision",
            // Auto-compaction reads too.
            "etcd_mvcc_range_total",
            "etcd_debugging_mvcc_range_total",
        ],
    ),
];

/// Prefixes of the metrics that describe the Go runtime and the process.
const RUNTIME_PREFIXES: [&str; 4] = ["go_", "process_", "promhttp_", "os_fd_"];

fn stability(series: &str) -> Stability {
    // The member may notice first that the client has closed a stream, or that it has canceled it.
    let is_end_of_stream =
        series.contains("_stream\"") && !series.starts_with("grpc_server_started");
    if is_end_of_stream
        || RUNTIME_PREFIXES
            .iter()
            .any(|prefix| series.starts_with(prefix))
    {
        return Stability::Name;
    }
    if series.contains("quota") {
        return Stability::Value;
    }
    let row = UNSTABLE
        .iter()
        .find(|(_, parts)| parts.iter().any(|part| series.contains(part)));
    row.map_or(Stability::Value, |(stability, _)| *stability)
}

struct Sample {
    value: f64,
    is_gauge: bool,
    stability: Stability,
}

impl Sample {
    fn describe(&self, value: f64) -> String {
        if self.stability == Stability::Sign && value > 0.0 {
            "positive".into()
        } else {
            value.to_string()
        }
    }
}

/// The samples of one scrape, by name and labels. Histogram buckets are omitted.
pub(super) struct Scrape(BTreeMap<String, Sample>);

impl Scrape {
    pub(super) fn parse(page: &str, names: &StableNames) -> Self {
        let mut samples = BTreeMap::new();
        for sample in checker::measure::metric_samples(page) {
            let (series, stability) = (sample.series, stability(sample.series));
            // Every status code of every call has a series, and so have the cluster's earlier versions.
            let is_unused = sample.value == 0.0
                && (series.starts_with("grpc_") || series.starts_with("etcd_cluster_version"));
            if !is_unused && !series.contains("_bucket{") && stability != Stability::Nothing {
                let sample = Sample {
                    value: sample.value,
                    is_gauge: sample.is_gauge,
                    stability,
                };
                samples.insert(names.replace(series), sample);
            }
        }
        Self(samples)
    }

    /// The value of each gauge, and the name of each counter. A counter's total depends on retries and on WAL replay.
    pub(super) fn values(&self) -> Values {
        let describe = |(series, sample): (&String, &Sample)| {
            if sample.is_gauge && sample.stability != Stability::Name {
                (id(series), sample.describe(sample.value))
            } else {
                (
                    id(series.split('{').next().unwrap_or(series)),
                    "present".into(),
                )
            }
        };
        self.0.iter().map(describe).collect()
    }

    /// The increase of each counter that has changed since `before`.
    pub(super) fn increases(&self, before: &Self) -> Values {
        let counters = self
            .0
            .iter()
            .filter(|(_, sample)| !sample.is_gauge && sample.stability != Stability::Name);
        let increases = counters.filter_map(|(series, sample)| {
            let increase = sample.value - before.0.get(series).map_or(0.0, |earlier| earlier.value);
            (increase != 0.0).then(|| (id(series), sample.describe(increase)))
        });
        increases.collect()
    }

    /// Whether no watch, apply or snapshot transfer is in progress.
    pub(super) fn is_idle(&self) -> bool {
        let value = |name: &str| self.0.get(name).map_or(0.0, |sample| sample.value);
        value("etcd_debugging_mvcc_watch_stream_total") == 0.0
            && value("etcd_debugging_mvcc_watcher_total") == 0.0
            && value("etcd_server_snapshot_apply_in_progress_total") == 0.0
            && value("etcd_server_proposals_applied_total")
                >= value("etcd_server_proposals_committed_total")
    }
}

fn id(series: &str) -> String {
    format!("endpoint:/metrics:{series}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn scrape(count: u32) -> Scrape {
        let page = format!(
            "# TYPE peers gauge\npeers{{Remote=\"ab12\"}} 1\n# TYPE go_threads gauge\ngo_threads {count}\n\
             # TYPE puts counter\nputs{{a=\"b c\"}} {count}\nputs{{a=\"d\"}} 1\n\
             # TYPE t_seconds histogram\nt_seconds_bucket{{le=\"1\"}} {count}\nt_seconds_sum 0.{count}\n"
        );
        let mut names = StableNames::default();
        names.add("ab12", "m2");
        Scrape::parse(&page, &names)
    }

    #[test]
    fn gauges_and_increases_are_exact_unless_they_depend_on_time() {
        assert_eq!(scrape(2).values(), scrape(7).values());
        assert_eq!(scrape(2).values()[&id("peers{Remote=\"m2\"}")], "1");
        let expected = json!({id("puts{a=\"b c\"}"): "5", id("t_seconds_sum"): "positive"});
        assert_eq!(json!(scrape(7).increases(&scrape(2))), expected);
    }
}
