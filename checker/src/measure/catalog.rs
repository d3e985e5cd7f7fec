//! The table of measurements.

use crate::measure::measurement::{Tolerance, Unit, Worse};

/// The suffix of a measurement's name that denotes a resource's growth, from before traffic to after the cluster has
/// settled.
pub const GROWTH: &str = "_growth";

pub(crate) struct Definition {
    /// The measurement's name. A name that ends in `:` is a prefix, which an HTTP path, a metric name or a
    /// kind of call follows.
    pub(crate) name: &'static str,
    pub(crate) unit: Unit,
    pub(crate) worse: Worse,
    pub(crate) tolerance: Tolerance,
    pub(crate) period: Period,
    pub(crate) members: Members,
    pub(crate) description: &'static str,
}

/// The part of a run for which a measurement is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Period {
    Traffic,
    TrafficAndSteps,
    Steps,
    /// Measured once the cluster has settled after traffic, both as a value and as growth since the start of traffic.
    RestAndGrowth,
    Rest,
}

/// How the values of members relate to the value of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Members {
    /// Only the cluster has a value.
    None,
    /// The cluster's value is measured directly, not derived from the members' values.
    Separate,
    Sum,
    Max,
    Min,
}

macro_rules! definitions {
    ($($name:literal $unit:ident $worse:ident $absolute:literal $relative:literal $period:ident $members:ident $description:literal;)+) => {
        const DEFINITIONS: &[Definition] = &[$(Definition {
            name: $name,
            unit: Unit::$unit,
            worse: Worse::$worse,
            tolerance: Tolerance { absolute: $absolute, relative: $relative },
            period: Period::$period,
            members: Members::$members,
            description: $description,
        }),+];
    };
}

// Name, unit, worse direction, absolute and relative tolerance, period, members, description.
definitions! {
    "write_pause" Seconds Higher 0.2 0.5 TrafficAndSteps Separate "the longest time that clients waited without an acknowledged write";
    "read_pause" Seconds Higher 0.2 0.5 TrafficAndSteps Separate "the longest time that clients waited without a successful linearizable read";
    "throughput" PerSecond Lower 5.0 0.3 Traffic None "successful client requests per second";
    "error_ratio" Ratio Higher 0.02 0.5 Traffic None "the share of client requests that timed out or found the store unavailable";
    "write_latency_p50" Seconds Higher 0.002 0.5 Traffic None "the median latency of acknowledged writes";
    "write_latency_p99" Seconds Higher 0.05 1.0 Traffic None "the 99th percentile of the latency of acknowledged writes";
    "read_latency_p50" Seconds Higher 0.002 0.5 Traffic None "the median latency of successful linearizable reads";
    "read_latency_p99" Seconds Higher 0.05 1.0 Traffic None "the 99th percentile of the latency of successful linearizable reads";
    "call_latency_p50:" Seconds Higher 0.015 3.0 TrafficAndSteps None "the median latency of one kind of call";
    "call_latency_p90:" Seconds Higher 0.1 4.0 TrafficAndSteps None "the 90th percentile of the latency of one kind of call";
    "call_error_ratio:" Ratio Higher 0.3 2.0 TrafficAndSteps None "the share of one kind of call that timed out or found the store unavailable";
    "cpu_per_request" Seconds Higher 0.0001 0.5 Traffic None "the CPU time of all members per successful client request";
    "step_time" Seconds Higher 0.3 1.0 Steps None "the time that a step took, such as a restart until the member serves";
    "elections" Count Higher 0.5 0.0 TrafficAndSteps None "the growth of the raft term";
    "leader_changes" Count Higher 0.5 0.0 TrafficAndSteps None "how often another member became the leader";
    "leader_watches_ended" Count Different 0.5 1.0 TrafficAndSteps Sum "require-leader watches that the store ended for lack of a leader";
    "leader_watches_open" Count Different 0.5 1.0 Steps Sum "require-leader watches that stayed open throughout a step's window";
    "leader_watch_end_time" Seconds Higher 0.5 0.5 Steps Max "the time until a member had ended its require-leader watches";
    "exit_time" Seconds Higher 0.5 1.0 TrafficAndSteps Max "the time from SIGTERM or removal to the member's exit";
    "forced_exits" Count Higher 0.5 0.0 TrafficAndSteps Sum "members that had to be killed after SIGTERM or removal";
    "lease_lifetime" Seconds Higher 60.0 1.0 Traffic None "the longest time that a client's lease lived without a renewal";
    "held_connections" Count Higher 8.0 0.2 Steps Max "connections and files that the member keeps open for unhelpful clients";
    "held_goroutines" Count Higher 15.0 0.2 Steps Max "goroutines that the member keeps for unhelpful clients";
    "held_watchers" Count Higher 15.0 0.2 Steps Max "watchers that the member keeps for unhelpful clients";
    "health_ok" Ratio Different 0.3 0.0 TrafficAndSteps Min "the share of requests to `/health` that got status 200";
    "readyz_ok" Ratio Different 0.3 0.0 TrafficAndSteps Min "the share of requests to `/readyz` that got status 200";
    "livez_ok" Ratio Different 0.3 0.0 TrafficAndSteps Min "the share of requests to `/livez` that got status 200";
    "watchers" Count Higher 0.5 0.0 RestAndGrowth Max "watchers that the member holds after all clients have left";
    "watch_streams" Count Higher 0.5 0.0 RestAndGrowth Max "watch streams that the member holds after all clients have left";
    "goroutines" Count Higher 5.0 0.0 RestAndGrowth Max "goroutines of the member";
    "open_files" Count Higher 4.0 0.0 RestAndGrowth Max "open file descriptors, including sockets";
    "memory" Bytes Higher 16777216.0 0.5 RestAndGrowth Max "resident memory, without mapped files";
    "db_size" Bytes Higher 262144.0 0.5 RestAndGrowth Max "the size of the database file";
    "db_size_in_use" Bytes Higher 65536.0 0.5 RestAndGrowth Max "the part of the database file that holds data";
    "wal_files" Count Higher 0.5 0.25 RestAndGrowth Max "`*.wal` files in the data directory";
    "snapshot_files" Count Different 1.5 0.5 RestAndGrowth Max "`*.snap` files in the data directory";
    "data_files" Count Higher 1.5 0.5 RestAndGrowth Max "all files in the data directory";
    "http_status:" Status Different 0.0 0.0 Rest Max "the status code of a GET request";
    "metric:" Count Different 0.5 2.0 Rest Sum "a value of `/metrics`, summed over labels; for a histogram, its count";
    "metric_family:" Count Different 0.0 0.0 Rest Max "1 if `/metrics` has this family";
}

/// The measurements that cannot fall if their period is extended.
pub(crate) const MONOTONIC: [&str; 13] = [
    "lease_lifetime",
    "write_pause",
    "read_pause",
    "step_time",
    "elections",
    "leader_changes",
    "leader_watches_ended",
    "leader_watch_end_time",
    "exit_time",
    "forced_exits",
    "held_connections",
    "held_goroutines",
    "held_watchers",
];

/// Looks up a measurement by name, and returns its position in the table too.
pub(crate) fn find(name: &str) -> Option<(usize, &'static Definition)> {
    let mut definitions = DEFINITIONS.iter().enumerate();
    definitions.find(|(_, definition)| match name.strip_prefix(definition.name) {
        Some(suffix) if definition.name.ends_with(':') => !suffix.is_empty(),
        Some(GROWTH) => definition.period == Period::RestAndGrowth,
        suffix => suffix == Some(""),
    })
}

/// Describes a measurement in a phrase. The description of `NAME_growth` is that of `NAME`.
pub fn describe(name: &str) -> Option<&'static str> {
    find(name).map(|(_, definition)| definition.description)
}

/// The names of all measurements. A name that ends in `:` is a prefix.
pub fn names() -> Vec<String> {
    let mut names = Vec::new();
    for definition in DEFINITIONS {
        names.push(definition.name.to_owned());
        if definition.period == Period::RestAndGrowth {
            names.push(format!("{}{GROWTH}", definition.name));
        }
    }
    names
}

impl Period {
    pub(crate) fn is_at_rest(self) -> bool {
        matches!(self, Self::Rest | Self::RestAndGrowth)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_describes_every_measurement() {
        let manual = include_str!("../../../docs/measurements.md");
        for Definition {
            name, description, ..
        } in DEFINITIONS
        {
            let is_its_row =
                |line: &str| line.starts_with(&format!("| `{name}")) && line.contains(description);
            assert!(manual.lines().any(is_its_row), "{name}: {description}");
        }
    }

    #[test]
    fn only_resources_have_a_growth() {
        assert!(find("goroutines_growth").is_some() && find("db_size_in_use_growth").is_some());
        for unknown in ["elections_growth", "metric:", "db_size_in"] {
            assert!(find(unknown).is_none(), "{unknown}");
        }
    }
}
