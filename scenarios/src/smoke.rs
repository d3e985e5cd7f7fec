//! The scenarios of `smoke`, the default suite. None needs root.
//!
//! Its core covers etcd's subsystems, and the storms look for races. The known-bug list adds the scenarios of each data bug that has a fix, so that the
//! default job notices if such a bug comes back. Many of those need ptrace, so shards divide the core first, and only the
//! core decides whether a comparison covered enough.

use crate::bugs::{self, Severity};
use crate::recovery;
use crate::storms::Storm;

pub const CORE: [&str; 19] = [
    "steady",
    "requests-alone",
    "requests-cluster",
    "random-kills",
    "partitions",
    "defrag-crash",
    "auth-member-add",
    "auth-member-crash",
    "auth-stale-permissions",
    "watch-progress",
    "clients-leave",
    "compact-space",
    "retention",
    "auth-admin",
    "health-alarms",
    "reconfig-learner",
    "corrupt-periodic",
    recovery::NAME,
    recovery::DEFRAG_WINDOW,
];

pub fn contains(name: &str) -> bool {
    CORE.contains(&name) || Storm::named(name).is_some() || is_added(name)
}

/// Whether the suite has this scenario only because it reproduces a fixed bug.
pub fn is_added(name: &str) -> bool {
    !CORE.contains(&name)
        && bugs::record()
            .iter()
            .filter(|bug| !bug.is_users && bug.severity == Severity::Data && bug.releases.has_fix())
            .any(|bug| bug.scenarios.iter().any(|scenario| scenario == name))
}
