//! The faults that a faulty store can have, and the steps that turn each into harm that a client can see.
//!
//! A fault is either in the store's wrapper, which records its harm in a file, or is a function of etcd that a step skips.
//! The hit of that step is then the record.
//!
//! The faults make a recovery exit, lose data, or revive a permission or a lease. Others skip or delay syncs, or drop a
//! write, a watch's events or a lease's expiry.

use std::path::Path;

use super::machine::Installation;
use super::stores::Store;

/// A key prefix that is written only after every member has acknowledged other writes. A data directory that contains
/// it has something to lose.
pub(super) const MARKER: &str = "after-acknowledged-writes/";

/// The name of the armed fault that skips a function.
pub(super) const SKIP: &str = "planted skip";

/// The ID of a lease whose varint is `f1 f1 f1 f1 71`. The next ID differs only in its first byte.
const LEASE: i64 = 0x71 * (1 + (1 << 7) + (1 << 14) + (1 << 21) + (1 << 28));

/// A permission for the keys from `granted/` to `granted0`.
const GRANTED: &str = "permType = 'READWRITE', key = 'Z3JhbnRlZC8=', rangeEnd = 'Z3JhbnRlZDA='";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    RecoveryExits,
    RecoveryLosesData,
    RecoveryRevivesPermission,
    RecoveryRevivesLease,
    SkippedSync,
    /// Each sync of the WAL happens only before the next write.
    LateSync,
    UnsyncedDatabase,
    DroppedWrite,
    DeadWatch,
    EndlessLease,
}

impl Fault {
    pub(super) const ALL: [Self; 10] = [
        Self::RecoveryExits,
        Self::RecoveryLosesData,
        Self::RecoveryRevivesPermission,
        Self::RecoveryRevivesLease,
        Self::SkippedSync,
        Self::LateSync,
        Self::UnsyncedDatabase,
        Self::DroppedWrite,
        Self::DeadWatch,
        Self::EndlessLease,
    ];

    pub(super) fn is_in_wrapper(self) -> bool {
        !matches!(
            self,
            Self::UnsyncedDatabase | Self::DroppedWrite | Self::DeadWatch | Self::EndlessLease
        )
    }

    /// The shell commands that precede the store's start. They append to the file `harm`.
    pub(super) fn script(self, store: Store, installation: &Installation, harm: &Path) -> String {
        let preload = format!(
            "export LD_PRELOAD='{}'",
            installation.sync_library().display()
        );
        let commands = match self {
            Self::RecoveryExits => "if is_bad_state; then exit 1; fi",
            Self::RecoveryLosesData => r#"if is_bad_state; then rm -r "${data:?}"/*; fi"#,
            Self::RecoveryRevivesPermission => r"edit_database 's|granted\([/0]\)|revoked\1|g'",
            Self::RecoveryRevivesLease => r"edit_database 's|\xf1\(\xf1\xf1\xf1q\)|\xf2\1|g'",
            Self::SkippedSync if store.release().is_some() => {
                r#"if [ -n "$data" ]; then echo "$name syncs nothing" >>"$HARM"; set -- "$@" --unsafe-no-fsync; fi"#
            }
            Self::SkippedSync => &preload,
            Self::LateSync => &format!("{preload} SYNC_LATE=1"),
            Self::UnsyncedDatabase | Self::DroppedWrite | Self::DeadWatch | Self::EndlessLease => {
                ""
            }
        };
        format!(
            "export HARM='{}' MARKER='{MARKER}'\n{}{commands}",
            harm.display(),
            include_str!("recovery.sh")
        )
    }

    pub(super) fn settings(self) -> &'static str {
        match self {
            // The database is rarely committed, so acknowledged writes depend on the WAL.
            Self::RecoveryExits | Self::RecoveryLosesData | Self::SkippedSync | Self::LateSync => {
                "cluster.flags = ['--backend-batch-interval=60s']"
            }
            // After a Raft snapshot, the WAL no longer makes up for the database.
            Self::UnsyncedDatabase => "cluster.snapshot_count = 20",
            Self::DeadWatch => "traffic.watchers = [{ of = 'all', start = 'now', user = 'USER' }]",
            Self::RecoveryRevivesPermission
            | Self::RecoveryRevivesLease
            | Self::DroppedWrite
            | Self::EndlessLease => "",
        }
    }

    pub(super) fn steps_before_recovery(self) -> String {
        match self {
            // The final probes would test a prefix of `grant_permission`, and so find the edit without any model.
            Self::RecoveryRevivesPermission => [
                "do = 'grant_permission', user = 'alice', prefix = 'revoked/'",
                "do = 'revoke_permission', user = 'alice', prefix = 'revoked/'",
                &call(
                    "Auth/RoleGrantPermission",
                    &format!("name = 'alice', perm = {{ {GRANTED} }}"),
                ),
            ]
            .join("\n"),
            Self::RecoveryRevivesLease => [
                call(
                    "Lease/LeaseGrant",
                    &format!("ID = {}, TTL = 600", LEASE + 1),
                ),
                call("Lease/LeaseRevoke", &format!("ID = {}", LEASE + 1)),
                call("Lease/LeaseGrant", &format!("ID = {LEASE}, TTL = 600")),
            ]
            .join("\n"),
            Self::UnsyncedDatabase => format!(
                "{}\ndo = 'puts', count = 60, prefix = 'unsynced/'",
                skip("m1", "symbol = 'bbolt.fdatasync', returns = 'zero'")
            ),
            _ => String::new(),
        }
    }

    pub(super) fn steps_after_recovery(self) -> String {
        let steps = match self {
            Self::RecoveryRevivesLease => vec![call("Lease/LeaseLeases", "")],
            Self::DroppedWrite => vec![
                skip(
                    "m1",
                    "symbol = 'mvcc.(*storeTxnWrite).put', returns = 'nothing', times = 1",
                ),
                "do = 'puts', count = 3, prefix = 'late/'".to_owned(),
            ],
            Self::DeadWatch => vec![
                // Watchers reconnect meanwhile.
                "do = 'sleep', after = '1500 ms'".to_owned(),
                skip(
                    "m1",
                    "symbol = 'mvcc.(*watchableStore).notify', returns = 'nothing'",
                ),
                "do = 'puts', after = '500 ms', count = 3, prefix = 'k/late/'".to_owned(),
                // A watch may ask only for deletes.
                "do = 'lease_churn', count = 2, prefix = 'k/gone/'".to_owned(),
            ],
            Self::EndlessLease => vec![
                skip(
                    "all",
                    "symbol = 'lease.(*lessor).revokeExpiredLeases', returns = 'nothing'",
                ),
                call("Lease/LeaseGrant", "ID = 7, TTL = 1"),
                call("KV/Put", "key = 'bGVhc2Vk', lease = 7"),
                "do = 'sleep', after = '11 s'".to_owned(),
                call("KV/Range", "key = 'bGVhc2Vk'"),
            ],
            _ => Vec::new(),
        };
        steps.join("\n")
    }
}

fn call(method: &str, fields: &str) -> String {
    format!("do = 'request', target = 'm1', call = '{method}', request = {{ {fields} }}")
}

fn skip(target: &str, fields: &str) -> String {
    format!("do = 'arm', target = '{target}', fault = '{SKIP}', act = 'skip', {fields}")
}
