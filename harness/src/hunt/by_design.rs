//! What looks like a bug, and is how etcd is meant to be.

use super::sign::Sign;

/// A row: what a find has to have, and why it is none.
struct Row {
    by: &'static str,
    /// A part of the call, of what is wrong, or of the functions that a process ended in.
    has: &'static str,
    why: &'static str,
}

const ROWS: &[Row] = &[
    Row {
        by: "process-stays-up",
        has: "mustDetectDowngrade",
        why: "once a downgrade is enabled, no member starts again with the release that it leaves",
    },
    Row {
        by: "process-stays-up",
        has: "incompatible with current running cluster",
        why: "once a downgrade is enabled, no member joins with the release that it leaves",
    },
    Row {
        by: "live",
        has: "Cluster/Member",
        why: "a membership change that follows too closely on another is dropped, and who asked for it has to give up",
    },
    Row {
        by: "process-stays-up",
        has: "removed member",
        why: "a member that was removed from the cluster ends by itself",
    },
    Row {
        by: "linearizable",
        has: "in-txn corrupt cluster",
        why: "under the alarm CORRUPT nothing is applied from the log, and a nested transaction goes through it even to read",
    },
];

/// Why this is no bug, if it is none.
pub(crate) fn reason(sign: &Sign) -> Option<&'static str> {
    let texts = [&sign.call, &sign.what, &sign.says, &sign.site];
    let fits = |row: &&Row| row.by == sign.by && texts.iter().any(|text| text.contains(row.has));
    ROWS.iter().find(fits).map(|row| row.why)
}
