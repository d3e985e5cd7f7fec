//! The rules that apply only to some stores, releases or configurations.
//!
//! Checks learn about the store only through this module, so no rule can be off without the verdict listing it.

use std::borrow::Cow;

use api::flags::Flags;
use api::release::Release;

use super::{ApiArea, Run};
use crate::history::parse_duration;
use crate::verdict::{Guarantee, RuleOff};

/// A condition on the store or its configuration.
#[derive(Clone, Copy)]
enum Need {
    /// The store responds as etcd does in this area.
    Area(ApiArea),
    Etcd,
    /// All members run etcd releases that have a change; see [`Release::is_since`].
    Since(&'static [Release]),
    /// No member runs an etcd release before this one. Other stores qualify.
    NotBefore(Release),
    /// The plan has all of the members' settings.
    KnownFlags,
    /// The function returns false for every member's flags. The text describes the opposite.
    Unless(fn(&Flags<'_>) -> bool, &'static str),
    /// The function returns the same for every member's flags. The text describes the opposite.
    Uniform(fn(&Flags<'_>) -> bool, &'static str),
    /// gauntlet started the cluster, and nobody else uses it.
    OwnCluster,
    EmptyAtStart,
    ConsecutiveRevisions,
    WholeLeases,
    WholeKeyValues,
    RecordedCompactions,
    RecordedWatchProtocol,
    HashKv,
    /// No restore or forced new cluster has replaced the cluster.
    OneCluster,
    NotHunt,
}

/// Defines [`OptionalRule`]. A row is a variant, its guarantee, its description and its needs.
macro_rules! optional_rules {
    ($($rule:ident $guarantee:ident $text:literal [$($need:expr),+];)+) => {
        #[derive(Clone, Copy)]
        #[expect(dead_code, reason = "the linearizability engine takes `RevisionGaps` from its options")]
        pub(crate) enum OptionalRule { $(#[doc = $text] $rule,)+ }

        const RULES: &[(Guarantee, &str, &[Need])] = {
            use {ApiArea as A, Need::*};
            &[$((Guarantee::$guarantee, $text, &[$($need),+])),+]
        };
    };
}

const V3_5: Release = Release::new(3, 5, 0);
const V3_6: Release = Release::new(3, 6, 0);

optional_rules! {
    CompactedErrors Linearizable "causes of \"compacted\" errors" [RecordedCompactions];
    RevisionGaps Linearizable "a write for every revision" [ConsecutiveRevisions];
    KeyValueFields Linearizable "missing versions and revisions of key-values" [WholeKeyValues];
    FinalRevisions Converges "equal final revisions" [OwnCluster];
    FinalHashes Converges "equal hashes" [HashKv];
    FinalCompactions Converges "equal compact revisions" [HashKv, RecordedCompactions];
    SameIndex Converges "equal state at the same index during the run"
        [OwnCluster, Area(A::Status), Area(A::Headers), ConsecutiveRevisions, NotHunt];
    WatchCompactions Watch "cancellations and missing previous values after a compaction" [RecordedCompactions];
    WatchCreation Watch "creation responses" [RecordedWatchProtocol];
    WatchMessages Watch "form of messages, and causes of cancellations" [RecordedWatchProtocol, Area(A::Watches)];
    WatchHeaders Watch "header revisions, and order within a revision" [Area(A::Watches), OwnCluster];
    WatchBatches Watch "completeness of a batch of events" [Area(A::Watches), OwnCluster, Etcd];
    RevokedKeys Watch "deletes of a revoked lease's keys" [Area(A::Leases), WholeLeases];
    LocalReads Serializable "order of local reads" [OwnCluster];
    LeaseLives Lease "renewal and expiry of a lease as a whole" [WholeLeases];
    LeaseFields Lease "IDs and TTLs in responses" [Area(A::Leases), WholeLeases];
    LeaseStates Lease "lists, errors, keys and remaining TTLs" [Area(A::Leases), WholeLeases, OwnCluster];
    MinimumTtl Lease "minimum TTL" [Etcd, OwnCluster, KnownFlags];
    LeaseExtension Lease "a new leader adds only the plan's election timeout" [KnownFlags];
    CurrentTimeToLive Lease "TimeToLive has the leader's current state" [NotBefore(V3_6)];
    Checkpoints Lease "checkpointed TTLs" [Etcd, OwnCluster, KnownFlags, OneCluster,
        Uniform(|flags| flags.checkpoints_leases(), "only some members checkpoint leases")];
    AuthDetails Permitted "auth errors and lists of accounts" [Area(A::Accounts)];
    AuthCalls Permitted "logins and changes of accounts" [EmptyAtStart, OwnCluster];
    Anonymous Permitted "calls without a token"
        [Unless(|flags| flags.has_certificate_users(), "certificates identify users")];
    // CVE-2026-33413.
    EveryCallGuarded Permitted "compactions and other maintenance calls need the root role"
        [Since(&[Release::new(3, 4, 42), Release::new(3, 5, 28), Release::new(3, 6, 9)])];
    RootAccessListed Permitted "the root role lists access to all keys" [Since(&[V3_6])];
    PermissionRanges Permitted "invalid ranges are not granted" [Since(&[Release::new(3, 5, 8)])];
    WatchDenials Permitted "causes of denied watches" [Since(&[V3_6])];
    FreshTokens AuthConsistent "new tokens are accepted"
        [OwnCluster, Unless(has_short_lived_tokens, "signed tokens may expire within a second")];
    MemberChanges Membership "lists and errors fit the changes" [OwnCluster];
    MemberDetails Membership "errors, learners and attributes" [Area(A::Members)];
    LinearizableLists Membership "linearizable member lists" [Since(&[V3_5])];
    ClientUrls Membership "client URLs" [Etcd, KnownFlags,
        Unless(|flags| flags.has("advertise-client-urls"), "a flag sets them")];
    LearnerLimit Membership "limit on learners" [Etcd, KnownFlags,
        Unless(|flags| flags.has("max-learners"), "--max-learners is passed")];
    AlarmDetails Quota "lists of alarms, their errors, and CORRUPT" [Area(A::Alarms), OwnCluster];
    QuotaSize Quota "the quota is that of the plan" [KnownFlags];
    StatusErrors Quota "errors in Status" [Etcd];
    BothAlarms Quota "enforcement after both kinds of alarm" [Since(&[V3_6])];
    CauselessNoSpace Quota "NOSPACE alarms without a request" [Etcd, KnownFlags, EmptyAtStart,
        Unless(|flags| flags.has("quota-backend-bytes"), "--quota-backend-bytes is passed")];
    CauselessCorrupt Quota "CORRUPT alarms without a request" [Etcd, KnownFlags, EmptyAtStart,
        Unless(|flags| flags.checks_corruption(), "members check for corruption")];
    InvalidRequests Errors "invalid requests and causes of errors" [Area(A::Errors)];
    RequestLimits Errors "limits on operations and bytes" [KnownFlags];
    KeyErrors Errors "errors fit the keys and revisions" [OwnCluster, EmptyAtStart, ConsecutiveRevisions];
    UnrequestedKeys Errors "TimeToLive lists keys only on request" [Area(A::Leases)];
    HeaderFields Headers "IDs and terms" [OwnCluster, Area(A::Headers)];
    HeaderRevisions Headers "revisions" [OwnCluster, Area(A::Headers), ConsecutiveRevisions];
    StatusFields Headers "Status, hashes, snapshots and downgrades" [OwnCluster, Area(A::Status)];
    EtcdCounters Headers "versions, page sizes and terms of writes" [Etcd];
    HashCompactions Headers "compact revisions of hashes" [RecordedCompactions, EmptyAtStart];
    LockKeys Locks "responses fit the history of their keys" [WholeKeyValues];
    RemovedPuts Converges "acknowledged puts in removed members' databases" [Area(A::Headers)];
    UncreatedWatches Live "watches that are never created" [RecordedWatchProtocol];
    ConstantErrors Live "kinds of request that always get an error" [Area(A::Errors)];
}

/// A JWT's expiry is rounded down to a whole second.
fn has_short_lived_tokens(flags: &Flags<'_>) -> bool {
    let options = flags.get("auth-token").unwrap_or_default().split(',');
    let mut ttls = options.filter_map(|option| option.strip_prefix("ttl="));
    ttls.any(|ttl| !parse_duration(ttl).is_ok_and(|ttl| ttl.as_secs() >= 2))
}

impl Need {
    /// Whether the need depends on how the store is started or declared, and not on what it is.
    fn is_up_to_user(self, run: &Run<'_>) -> bool {
        match self {
            Self::Area(_) | Self::Unless(..) | Self::Uniform(..) => true,
            Self::KnownFlags | Self::RecordedCompactions => {
                !run.conformance.release.is_empty() && !run.shares_cluster()
            }
            Self::Etcd
            | Self::Since(_)
            | Self::NotBefore(_)
            | Self::OwnCluster
            | Self::EmptyAtStart
            | Self::ConsecutiveRevisions
            | Self::WholeLeases
            | Self::WholeKeyValues
            | Self::RecordedWatchProtocol
            | Self::HashKv
            | Self::OneCluster
            | Self::NotHunt => false,
        }
    }

    /// The reason why the run does not meet this need.
    fn objection(self, run: &Run<'_>) -> Option<Cow<'static, str>> {
        let (store, about) = (&run.conformance, &run.about);
        let (is_met, why) = match self {
            Self::Area(area) if store.covers(area) => return None,
            Self::Area(area) => {
                let area = format!("{area:?}").to_lowercase();
                return Some(format!("the store is not declared to conform in {area}").into());
            }
            Self::Etcd => (!store.release.is_empty(), "the store is not etcd"),
            Self::Since(firsts) => match run.releases() {
                Some(releases) => return older(releases, firsts),
                None => (false, "the store is not a known release of etcd"),
            },
            Self::NotBefore(first) => {
                return older(run.versions().filter_map(Release::parse), &[first]);
            }
            Self::KnownFlags => (
                !store.has_own_command && !run.flag_sets().any(|flags| flags.has("config-file")),
                "a wrapper, command, file or variable may configure the members",
            ),
            Self::Unless(is_set, why) => (!run.flag_sets().any(|flags| is_set(&flags)), why),
            Self::Uniform(is_set, why) => {
                let common = is_set(&run.flags());
                (run.flag_sets().all(|flags| is_set(&flags) == common), why)
            }
            Self::OwnCluster => (
                !run.shares_cluster(),
                "others may use the cluster and restart its members",
            ),
            Self::EmptyAtStart => (
                !about.differences.initial_data,
                "the store may have had data before the run",
            ),
            Self::ConsecutiveRevisions => (
                !about.differences.allows_skips(),
                "the store may skip revisions",
            ),
            Self::WholeLeases => (!about.differences.expiry_by_key, "keys expire one by one"),
            Self::WholeKeyValues => (!about.partial, "the store omits fields of key-values"),
            Self::RecordedCompactions => (
                !about.foreign_compactions,
                "the store may compact without a recorded request",
            ),
            Self::RecordedWatchProtocol => (
                store.records_watch_protocol,
                "the history does not record them",
            ),
            Self::HashKv => (!about.no_hashes, "the store has no HashKV"),
            Self::NotHunt => (!store.is_hunt, "a hunt compares the members itself"),
            Self::OneCluster => (
                run.replacements().is_empty(),
                "the cluster was rebuilt from data that may lack the end of its WAL",
            ),
        };
        (!is_met).then_some(why.into())
    }
}

fn older(
    releases: impl IntoIterator<Item = Release>,
    firsts: &[Release],
) -> Option<Cow<'static, str>> {
    let old = releases
        .into_iter()
        .find(|release| !release.is_since(firsts))?;
    Some(format!("etcd {old} behaves differently").into())
}

impl Run<'_> {
    /// Whether a rule applies to this run. Some rules need a pass over the records, so call this outside loops.
    pub(crate) fn applies(&self, rule: OptionalRule) -> bool {
        self.why_off(rule).is_none()
    }

    pub(crate) fn why_off(&self, rule: OptionalRule) -> Option<Cow<'static, str>> {
        self.first_objection(RULES[rule as usize].2)
    }

    fn first_objection(&self, needs: &[Need]) -> Option<Cow<'static, str>> {
        needs.iter().find_map(|need| need.objection(self))
    }

    /// The rules of a guarantee that the store or its configuration turned off.
    pub(crate) fn rules_off(&self, guarantee: Guarantee) -> Vec<RuleOff> {
        let own = RULES.iter().filter(|(of, ..)| *of == guarantee);
        own.filter_map(|(_, rule, needs)| {
            let mut off = RuleOff::new(rule, &self.first_objection(needs)?);
            off.avoidable = needs
                .iter()
                .all(|need| need.is_up_to_user(self) || need.objection(self).is_none());
            Some(off)
        })
        .collect()
    }

    pub(crate) fn is_newer_build(&self) -> bool {
        self.conformance.is_newer_build
    }

    /// The minor version of the run directory's format, if the run was read from one.
    pub(crate) fn format_minor(&self) -> Option<u32> {
        self.conformance.format_minor
    }

    /// Whether every snapshot that a member receives is recorded. That needs the `info` lines of etcd's own log.
    pub(crate) fn records_snapshots(&self, member: &str) -> bool {
        let flags = self.flags_of(member);
        super::released::has_effects(self)
            && !self.conformance.release.is_empty()
            && !self.conformance.has_own_command
            && ["log-level", "log-outputs", "log-format", "logger"]
                .iter()
                .all(|name| flags.get(name).is_none())
    }

    /// The flags of the members that have none of their own.
    pub(crate) fn flags(&self) -> Flags<'_> {
        Flags::parse(&self.conformance.flags)
    }

    pub(crate) fn flags_of(&self, member: &str) -> Flags<'_> {
        let own = self
            .conformance
            .member_flags
            .get(member)
            .into_iter()
            .flatten();
        Flags::parse(self.conformance.flags.iter().chain(own))
    }

    /// Whether the plan passes `--unsafe-no-fsync` to a member of etcd. Other stores may ignore that flag.
    pub(crate) fn has_no_fsync_flag(&self, member: &str) -> bool {
        !self.conformance.release.is_empty() && self.flags_of(member).skips_fsync()
    }

    /// Each combination of flags that a member may have.
    pub(crate) fn flag_sets(&self) -> impl Iterator<Item = Flags<'_>> {
        let members = self.conformance.member_flags.keys();
        members
            .map(|member| self.flags_of(member))
            .chain([self.flags()])
    }

    /// The quota that the plan sets for a member, in bytes.
    pub(crate) fn quota_of(&self, member: &str) -> Option<i64> {
        match self.conformance.member_flags.get(member).map(Flags::parse) {
            Some(own) if own.has("quota-backend-bytes") => own.quota(),
            _ => self.about.quota,
        }
    }

    /// The releases that members ran; `None` unless all are known releases of etcd.
    pub(crate) fn releases(&self) -> Option<Vec<Release>> {
        self.versions().map(Release::parse).collect()
    }

    fn versions(&self) -> impl Iterator<Item = &str> {
        let later = self.about.releases.iter().map(|process| &process.release);
        later.chain([&self.conformance.release]).map(String::as_str)
    }
}
