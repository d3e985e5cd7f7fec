//! Header revisions measured on real etcd releases.

use api::revisions::ResponseKind;

/// Compares the revisions in one kind of response, on one release, with independently known values.
///
/// The workload (`checker/api/tests/real_etcd/revisions.rs`) runs on three members. Six clients put continuously.
/// Three others each grant and revoke 700 leases with 0, 1 or 2 keys (through another member), compact,
/// change users and roles, and send queries. Auth is enabled and disabled three times.
///
/// A request that goes through the raft log is compared with the revision just after its entry, read from
/// a member's WAL. Any other request is compared with a range: from the highest revision acknowledged
/// before it was sent, to the highest revision that could exist when it returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) kind: ResponseKind,
    /// The variant of the request that was measured, such as "physical" for a compaction; may be empty.
    pub(crate) what: &'static str,
    pub(crate) release: &'static str,
    pub(crate) answers: u32,
    /// The number of responses whose header revision was lower than expected, which means that the member was lagging.
    pub(crate) below: u32,
    /// The number of responses whose header revision was higher than expected.
    pub(crate) above: u32,
}

macro_rules! seen {
    ($($release:literal { $($kind:ident $what:literal $answers:literal $below:literal $above:literal;)+ })+) => {
        &[$($(Seen {
            kind: ResponseKind::$kind,
            what: $what,
            release: $release,
            answers: $answers,
            below: $below,
            above: $above,
        }),+),+]
    };
}

/// Measurements of 2026-11-22. Columns: kind, variant, responses, below, above.
pub(crate) static SEEN: &[Seen] = seen! {
    "3.4.23" {
        RangeLinearizable "" 525 0 0;
        RangeSerializable "" 525 42 0;
        Put "" 28_873 0 0;
        Compact "" 125 0 84;
        Compact "physical" 132 0 105;
        LeaseGrant "" 2_100 0 0;
        LeaseRevoke "0 keys" 702 0 0;
        LeaseRevoke "1 key" 699 0 0;
        LeaseRevoke "2 keys" 699 0 0;
        LeaseKeepAlive "" 525 12 0;
        LeaseTimeToLive "" 525 36 0;
        LeaseLeases "" 525 57 0;
        Authenticate "" 300 0 0;
        AuthChange "" 1_572 0 0;
        AuthRead "" 522 0 0;
        Status "" 525 66 0;
        HashKv "" 525 64 0;
    }
    "3.5.1" {
        RangeLinearizable "" 525 0 0;
        RangeSerializable "" 525 22 0;
        Put "" 28_778 0 0;
        Compact "" 128 0 86;
        Compact "physical" 130 0 96;
        LeaseGrant "" 2_100 0 0;
        LeaseRevoke "0 keys" 702 0 0;
        LeaseRevoke "1 key" 699 0 0;
        LeaseRevoke "2 keys" 699 0 0;
        LeaseKeepAlive "" 525 15 0;
        LeaseTimeToLive "" 525 30 0;
        LeaseLeases "" 525 47 0;
        Authenticate "" 300 0 0;
        AuthChange "" 1_572 0 0;
        AuthRead "" 522 0 0;
        AuthStatus "" 100 0 0;
        Alarm "" 100 0 53;
        Status "" 525 41 0;
        HashKv "" 525 51 0;
    }
    "3.5.16" {
        RangeLinearizable "" 525 0 0;
        RangeSerializable "" 525 26 0;
        Put "" 29_898 0 0;
        Compact "" 124 0 81;
        Compact "physical" 131 0 109;
        LeaseGrant "" 2_100 0 0;
        LeaseRevoke "0 keys" 702 0 0;
        LeaseRevoke "1 key" 699 0 0;
        LeaseRevoke "2 keys" 699 0 0;
        LeaseKeepAlive "" 525 13 0;
        LeaseTimeToLive "" 525 32 0;
        LeaseLeases "" 525 46 0;
        Authenticate "" 300 0 0;
        AuthChange "" 1_572 0 0;
        AuthRead "" 522 0 0;
        AuthStatus "" 100 0 0;
        Alarm "" 100 0 59;
        Status "" 525 46 0;
        HashKv "" 525 51 0;
    }
};
