//! The table of the kinds of state that a member must recover.
//!
//! A step is an inline table without its braces, on a line of its own. Steps have these placeholders:
//!
//! * `$n`: the number of the instance that the step is about. In a probe, that is the instance which was changed last.
//! * `$newer`, `$older`: in a probe, the instances that were set and cleared last.
//! * `$via`: the member that receives the request.
//! * `$value`: a value that no other step writes.
//! * `$put(KEY)`, `$put(KEY LEASE)` and `$delete(KEY)`: an operation of a transaction.

use self::Phase::{Change, Clear, Set};
use super::Part;

/// What an absence does to a kind of state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Set,
    Change,
    Clear,
}

/// The number of times that a member is away.
pub(super) const ABSENCES: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Schedule {
    /// Every absence clears one instance, changes a second, and sets a third.
    Together,
    /// There is one instance, and each absence has this phase.
    InTurn([Option<Phase>; ABSENCES]),
    /// The state rejects writes, so it is set only briefly: just before an absence that clears it, or at the end of an
    /// absence. The probe then runs before it is cleared again.
    Brief([Option<Phase>; ABSENCES]),
}

pub(super) struct StateKind {
    /// Names the kind in the list of what a run did not cover.
    pub name: &'static str,
    pub schedule: Schedule,
    pub set: &'static str,
    pub change: &'static str,
    pub clear: &'static str,
    /// Requests whose results depend on the state, and which the member that was away serves as a follower.
    pub probe: &'static str,
    /// The same, while it is the leader.
    pub leader_probe: &'static str,
    pub needs: Option<Part>,
    /// A flag that the members need for this kind of state.
    pub flag: Option<&'static str>,
    /// Whether only `recovery-extended` has it, because it takes long.
    pub is_extended: bool,
}

const DEFAULT: StateKind = StateKind {
    name: "",
    schedule: Schedule::Together,
    set: "",
    change: "",
    clear: "",
    probe: "",
    leader_probe: "",
    needs: None,
    flag: None,
    is_extended: false,
};

const LENIENT_MEMBERSHIP: Option<&str> = Some("--strict-reconfig-check=false");

/// An absence goes through the rows in this order.
pub(super) const STATES: &[StateKind] = &[
    // This comes first, so that the returning member gets the whole history of the other rows.
    StateKind {
        name: "compactions",
        set: r#"
            do = "puts", count = 10, prefix = "fill/", via = "$via"
            do = "compact", behind = 1, physical = true, via = "$via""#,
        leader_probe: r#"
            do = "request", target = "$via", call = "KV/Range", request = { key.text = "c", revision = 2 }, rejected = "compacted"
            do = "request", target = "$via", call = "KV/Put", request = { key.text = "c", value.text = "$value" }
            do = "request", target = "$via", call = "KV/DeleteRange", request = { key.text = "c" }
            do = "compact", physical = true, via = "$via""#,
        ..DEFAULT
    },
    StateKind {
        name: "keys",
        set: r#"
            do = "request", target = "$via", call = "KV/Put", request = { key.text = "own/$n", value.text = "$value" }"#,
        change: r#"
            do = "request", target = "$via", call = "KV/Put", request = { key.text = "own/$n", value.text = "$value" }"#,
        clear: r#"
            do = "request", target = "$via", call = "KV/DeleteRange", request = { key.text = "own/$n" }
            do = "request", target = "$via", call = "KV/DeleteRange", request = { key.text = "fill/", range_end.text = "fill0" }"#,
        probe: r#"
            do = "request", target = "$via", call = "KV/Put", request = { key.text = "own/$n", value.text = "$value", prev_kv = true }
            do = "request", target = "$via", call = "KV/Range", request = { key.text = "own/$older" }, response = { count = 0 }"#,
        ..DEFAULT
    },
    StateKind {
        name: "revisions of several keys",
        set: r#"
            do = "request", target = "$via", call = "KV/Txn", request.success = [$put(t$n/a), $put(t$n/b), $put(t$n/c), $put(t$n/d), $put(t$n/e), $put(t$n/f), $put(t$n/g)]"#,
        change: r#"
            do = "request", target = "$via", call = "KV/Txn", request.success = [$delete(t$n/a), $put(t$n/b), $delete(t$n/c), $put(t$n/d)]
            do = "request", target = "$via", call = "KV/Txn", request.success = [$put(t$n/a), $put(t$n/b)]"#,
        clear: r#"
            do = "request", target = "$via", call = "KV/DeleteRange", request = { key.text = "t$n/", range_end.text = "t$n0" }"#,
        probe: r#"
            do = "request", target = "$via", call = "KV/Txn", request.success = [$delete(t$n/g), $put(t$n/c), $put(t$n/f), $put(t$newer/g)]"#,
        ..DEFAULT
    },
    StateKind {
        name: "leases",
        set: r#"
            do = "request", target = "$via", call = "Lease/LeaseGrant", request = { ID = $n, TTL = 300$n }
            do = "request", target = "$via", call = "KV/Txn", request.success = [$put(l$n/a $n), $put(l$n/b $n)]
            do = "request", target = "$via", call = "Lease/LeaseGrant", request = { ID = 10$n, TTL = 3000 }"#,
        change: r#"
            do = "request", target = "$via", call = "KV/Txn", request.success = [$put(l$n/a), $put(l$n/c $n)]"#,
        clear: r#"
            do = "request", target = "$via", call = "Lease/LeaseRevoke", request = { ID = 10$n }
            do = "request", target = "$via", call = "Lease/LeaseRevoke", request = { ID = $n }"#,
        probe: r#"
            do = "request", target = "$via", call = "KV/Put", request = { key.text = "l$newer/d", value.text = "$value", lease = $newer }
            do = "request", target = "$via", call = "KV/Put", request = { key.text = "l$older/d", value.text = "$value", lease = $older }, rejected = "lease not found""#,
        leader_probe: r#"
            do = "request", target = "$via", call = "Lease/LeaseTimeToLive", request = { ID = $n, keys = true }, response = { grantedTTL = 300$n }
            do = "request", target = "$via", call = "Lease/LeaseKeepAlive", request = { ID = $newer }, response = { TTL = 300$newer }"#,
        ..DEFAULT
    },
    // A member that restores its keys must attach each to the lease of its last revision only.
    StateKind {
        name: "keys that change their lease",
        set: r#"
            do = "request", target = "$via", call = "Lease/LeaseGrant", request = { ID = 20$n, TTL = 3000 }
            do = "request", target = "$via", call = "Lease/LeaseGrant", request = { ID = 30$n, TTL = 3000 }"#,
        change: r#"
            do = "request", target = "$via", call = "KV/Txn", request.success = [$put(m$n/stays 20$n), $put(m$n/moves 20$n), $put(m$n/leaves 20$n), $put(m$n/returns 20$n), $put(m$n/goes 20$n), $put(m$n/joins)]
            do = "request", target = "$via", call = "KV/Txn", request.success = [$put(m$n/moves 30$n), $put(m$n/leaves), $delete(m$n/returns), $delete(m$n/goes), $put(m$n/joins 30$n)]
            do = "request", target = "$via", call = "KV/Txn", request.success = [$put(m$n/returns)]"#,
        clear: r#"
            do = "request", target = "$via", call = "KV/DeleteRange", request = { key.text = "m$n/", range_end.text = "m$n0" }"#,
        leader_probe: r#"
            do = "request", target = "$via", call = "Lease/LeaseTimeToLive", request = { ID = 20$n, keys = true }
            do = "request", target = "$via", call = "Lease/LeaseRevoke", request = { ID = 20$n }
            do = "request", target = "$via", call = "Lease/LeaseRevoke", request = { ID = 30$n }"#,
        ..DEFAULT
    },
    StateKind {
        name: "leases that expire",
        set: r#"
            do = "request", target = "$via", call = "Lease/LeaseGrant", request = { ID = 40$n, TTL = 5 }
            do = "request", target = "$via", call = "KV/Txn", request.success = [$put(e$n 40$n)]"#,
        leader_probe: r#"
            do = "request", target = "$via", call = "KV/Range", request = { key.text = "e$newer" }, response = { count = 0 }, within = "40 s"
            do = "request", target = "$via", call = "Lease/LeaseKeepAlive", request = { ID = 40$newer }, response = { TTL = 0 }"#,
        is_extended: true,
        ..DEFAULT
    },
    // `shrink` shortens the interval between checkpoints to 5 s, which the wait for an expiry outlasts.
    StateKind {
        name: "lease checkpoints",
        flag: Some("--feature-gates=LeaseCheckpoint=true"),
        is_extended: true,
        ..DEFAULT
    },
    StateKind {
        name: "roles and permissions",
        set: r#"
            do = "request", target = "$via", call = "Auth/RoleAdd", request = { name = "role$n" }
            do = "request", target = "$via", call = "Auth/RoleGrantPermission", request = { name = "role$n", perm = { permType = "READWRITE", key.text = "r$n/a" } }
            do = "request", target = "$via", call = "Auth/UserGrantRole", request = { user = "alice", role = "role$n" }"#,
        change: r#"
            do = "request", target = "$via", call = "Auth/RoleGrantPermission", request = { name = "role$n", perm = { permType = "READWRITE", key.text = "r$n/b" } }
            do = "request", target = "$via", call = "Auth/RoleRevokePermission", request = { role = "role$n", key.text = "r$n/a" }"#,
        clear: r#"
            do = "request", target = "$via", call = "Auth/RoleDelete", request = { role = "role$n" }"#,
        probe: r#"
            do = "request", target = "$via", user = "alice", call = "KV/Put", request = { key.text = "r$newer/a", value.text = "$value" }
            do = "request", target = "$via", user = "alice", call = "KV/Put", request = { key.text = "r$n/b", value.text = "$value" }
            do = "request", target = "$via", user = "alice", call = "KV/Put", request = { key.text = "r$n/a", value.text = "$value" }, rejected = "permission denied"
            do = "request", target = "$via", user = "alice", call = "KV/Put", request = { key.text = "r$older/b", value.text = "$value" }, rejected = "permission denied""#,
        needs: Some(Part::Auth),
        ..DEFAULT
    },
    StateKind {
        name: "users and passwords",
        set: r#"
            do = "request", target = "$via", call = "Auth/UserAdd", request = { name = "user$n", password = "first" }
            do = "request", target = "$via", call = "Auth/UserGrantRole", request = { user = "user$n", role = "root" }"#,
        change: r#"
            do = "request", target = "$via", call = "Auth/UserChangePassword", request = { name = "user$n", password = "second" }
            do = "request", target = "$via", call = "Auth/UserRevokeRole", request = { name = "user$n", role = "root" }"#,
        clear: r#"
            do = "request", target = "$via", call = "Auth/UserDelete", request = { name = "user$n" }"#,
        probe: r#"
            do = "request", target = "$via", user = "user$newer", call = "KV/Put", request = { key.text = "u", value.text = "$value" }
            do = "request", target = "$via", user = "user$n", call = "KV/Put", request = { key.text = "u", value.text = "$value" }, rejected = "permission denied""#,
        needs: Some(Part::Auth),
        ..DEFAULT
    },
    StateKind {
        name: "enabling and disabling auth",
        schedule: Schedule::InTurn([None, Some(Clear), Some(Set), Some(Change)]),
        set: r#"
            do = "auth_enable", via = "$via""#,
        change: r#"
            do = "auth_disable", via = "$via"
            do = "auth_enable", via = "$via""#,
        clear: r#"
            do = "auth_disable", via = "$via""#,
        needs: Some(Part::Auth),
        ..DEFAULT
    },
    StateKind {
        name: "members",
        schedule: Schedule::InTurn([Some(Set), Some(Change), Some(Clear), None]),
        set: r#"
            do = "member_add", learner = true, via = "$via", as = "new"
            do = "wait_caught_up", target = "new", timeout = "40 s""#,
        change: r#"
            do = "member_promote", target = "new", via = "$via"
            do = "member_update", target = "$via", via = "$via""#,
        clear: r#"
            do = "member_remove", target = "new", via = "$via""#,
        needs: Some(Part::Peers),
        flag: LENIENT_MEMBERSHIP,
        ..DEFAULT
    },
    StateKind {
        name: "members that never start",
        schedule: Schedule::InTurn([None, None, Some(Set), Some(Clear)]),
        set: r#"
            do = "request", target = "$via", send = ["learner_add"]"#,
        clear: r#"
            do = "request", target = "$via", call = "Cluster/MemberRemove", request = { ID = "$added" }"#,
        flag: LENIENT_MEMBERSHIP,
        ..DEFAULT
    },
    StateKind {
        name: "the NOSPACE alarm",
        schedule: Schedule::Brief([Some(Clear), Some(Set), None, Some(Set)]),
        set: r#"
            do = "alarm_raise", target = "m1", via = "$via""#,
        clear: r#"
            do = "alarm_clear", target = "m1", via = "$via""#,
        probe: r#"
            do = "request", target = "$via", call = "KV/Put", request = { key.text = "k/full", value.text = "$value" }, rejected = "space exceeded""#,
        ..DEFAULT
    },
    StateKind {
        name: "the CORRUPT alarm",
        schedule: Schedule::Brief([None, Some(Clear), Some(Set), None]),
        set: r#"
            do = "request", target = "$via", call = "Maintenance/Alarm", request = { action = "ACTIVATE", memberID = "$member1", alarm = "CORRUPT" }"#,
        clear: r#"
            do = "request", target = "$via", call = "Maintenance/Alarm", request = { action = "DEACTIVATE", memberID = "$member1", alarm = "CORRUPT" }"#,
        probe: r#"
            do = "request", target = "$via", call = "KV/Put", request = { key.text = "k/corrupt", value.text = "$value" }, rejected = "corrupt cluster""#,
        is_extended: true,
        ..DEFAULT
    },
];
