//! The flags that each etcd release accepts. For an actual etcd binary, this table only says which spellings to try.

use semver::Version;

use super::is_in;
use crate::plan::Plan;

/// Precedes a list of feature gates, such as `A=true,B=false`.
pub const FEATURE_GATES: &str = "--feature-gates=";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SetBy {
    /// The harness sets this flag in the releases that the table entry lists. The entry's `text` explains why a
    /// scenario cannot set it.
    Harness,
    /// The harness sets this flag, and a scenario may override it.
    Default,
    /// The flag is never set. `text` explains why a scenario cannot set it.
    Nobody,
    /// Scenarios may set this flag. In the table entry, `flag` is its spelling in `releases`, and `text` is its
    /// spelling in `others`. All remaining releases run without it. An entry whose flag includes `=value` applies only
    /// to that value.
    Scenarios,
}

struct Flag {
    by: SetBy,
    flag: &'static str,
    releases: &'static str,
    text: &'static str,
    /// The releases in which the flag has its alternative spelling, `text`.
    others: &'static str,
}

macro_rules! flags {
    ($($by:ident $flag:literal $releases:literal $text:literal $($others:literal)?)*) => {
        const FLAGS: &[Flag] = &[$(Flag {
            by: SetBy::$by,
            flag: $flag,
            releases: $releases,
            text: $text,
            others: concat!($($others)?),
        },)*];
    };
}

// The harness fills in the placeholders in braces for each member (harness/runner/src/cluster/host/flags.rs), and omits a flag
// whose value is empty.
flags! {
    Harness "--name={name}" "*" "the harness sets it"
    Harness "--data-dir={data_dir}" "*" "the harness sets it"
    Nobody "--wal-dir" "*" "the harness sets it"
    Nobody "--config-file" "*" "use cluster.configured_by"
    Harness "--listen-client-urls={client_url}" "*" "the harness sets it"
    Harness "--advertise-client-urls={advertised_client_url}" "*" "the harness sets it"
    Harness "--listen-peer-urls={peer_url}" "*" "the harness sets it"
    Harness "--initial-advertise-peer-urls={advertised_peer_url}" "*" "the harness sets it"
    Harness "--initial-cluster={initial_cluster}" "*" "the harness sets it"
    Harness "--initial-cluster-state={initial_cluster_state}" "*" "the harness sets it"
    Harness "--initial-cluster-token={token}" "*" "the harness sets it"
    Harness "--heartbeat-interval={heartbeat_ms}" "*" "use cluster.heartbeat"
    Harness "--election-timeout={election_ms}" "*" "use cluster.election"
    // Always passed, because the default varies: 100,000, or 10,000 since 3.6.
    Harness "--snapshot-count={snapshot_count}" "*" "use cluster.snapshot_count"
    // Nothing is purged, so that a member's whole history can be inspected after a violation.
    Default "--max-wals=0" "*" ""
    Default "--max-snapshots=0" "*" ""
    Harness "--logger=zap" "*" "the harness sets it"
    Harness "--log-outputs=stderr" "*" "the harness sets it"
    Harness "--bcrypt-cost={bcrypt_cost}" "*" "the harness sets it"
    Harness "--cert-file={cert_file}" "*" "use cluster.tls"
    Harness "--key-file={key_file}" "*" "use cluster.tls"
    Harness "--peer-cert-file={cert_file}" "*" "use cluster.tls"
    Harness "--peer-key-file={key_file}" "*" "use cluster.tls"
    // Only for peers. For clients, etcd would then require a certificate and treat its name as a user.
    Harness "--peer-trusted-ca-file={ca_file}" "*" "use cluster.tls"
    Harness "--peer-client-cert-auth={tls}" "*" "use cluster.tls"
    Scenarios "--compaction-batch-limit" ">=3.6" "--experimental-compaction-batch-limit" "<3.6"
    Scenarios "--compaction-sleep-interval" ">=3.6" "--experimental-compaction-sleep-interval" ">=3.5.16, <3.6"
    Scenarios "--compact-hash-check-time" ">=3.6" "--experimental-compact-hash-check-time" ">=3.5.5, <3.6"
    Scenarios "--feature-gates=CompactHashCheck=true" ">=3.6" "--experimental-compact-hash-check-enabled=true"
        ">=3.5.5, <3.6"
    Scenarios "--feature-gates=InitialCorruptCheck=true" ">=3.6" "--experimental-initial-corrupt-check=true" "<3.6"
    Scenarios "--feature-gates=LeaseCheckpoint=true" ">=3.6" "--experimental-enable-lease-checkpoint=true" "<3.6"
    Scenarios "--feature-gates=LeaseCheckpointPersist=true" ">=3.6"
        "--experimental-enable-lease-checkpoint-persist=true" ">=3.5.2, <3.6"
    Scenarios "--feature-gates=StopGRPCServiceOnDefrag=true" ">=3.6"
        "--experimental-stop-grpc-service-on-defrag=true" ">=3.5.14, <3.6"
    Scenarios "--feature-gates=TxnModeWriteWithSharedBuffer=false" ">=3.6"
        "--experimental-txn-mode-write-with-shared-buffer=false" ">=3.5, <3.6"
    Scenarios "--feature-gates=FastLeaseKeepAlive=false" ">=3.7" ""
    Scenarios "--feature-gates=PriorityRequest=true" ">=3.7" ""
    Scenarios "--backend-bbolt-freelist-type" ">=3.5" "--experimental-backend-bbolt-freelist-type" "<3.5"
    Scenarios "--bootstrap-defrag-threshold-megabytes" ">=3.6" "--experimental-bootstrap-defrag-threshold-megabytes"
        ">=3.5, <3.6"
    Scenarios "--warning-apply-duration" ">=3.6" "--experimental-warning-apply-duration" ">=3.4.16, <3.6"
    Scenarios "--warning-unary-request-duration" ">=3.6" ""
    Scenarios "--downgrade-check-time" ">=3.6" "--experimental-downgrade-check-time" ">=3.5, <3.6"
    Scenarios "--max-learners" ">=3.6" ""
    Scenarios "--corrupt-check-time" ">=3.6" "--experimental-corrupt-check-time" "<3.6"
    Scenarios "--snapshot-catchup-entries" ">=3.6" "--experimental-snapshot-catchup-entries" ">=3.5.14, <3.6"
    // Ed25519 signs tokens since 3.6.
    Scenarios "--auth-token=jwt,sign-method=EdDSA,pub-key=ed25519-public-key,priv-key=ed25519-key" ">=3.6"
        "--auth-token=jwt,sign-method=ES256,pub-key=public-key,priv-key=key" "<3.6"
    Scenarios "--auth-token-ttl" ">=3.4.10" ""
    Scenarios "--unsafe-no-fsync" ">=3.4.10" ""
    Scenarios "--watch-progress-notify-interval" ">=3.6" "--experimental-watch-progress-notify-interval"
        ">=3.4.11, <3.6"
}

/// The flags that the harness passes to members of this release, with placeholders.
pub fn of_harness(release: &Version) -> impl Iterator<Item = &'static str> {
    let flags = FLAGS
        .iter()
        .filter(|row| matches!(row.by, SetBy::Harness | SetBy::Default));
    flags
        .filter(|row| is_in(row.releases, release))
        .map(|row| row.flag)
}

/// Checks that a scenario may pass this flag to members.
pub fn given(flag: &str) -> Result<(), String> {
    let given = name(flag);
    if !given.starts_with("--") || given.len() < 3 {
        return Err(format!(
            "{flag:?} is not a flag; allowed: for example \"--auto-compaction-retention=1\""
        ));
    }
    let row = FLAGS.iter().find(|row| name(row.flag) == given);
    match row.filter(|row| matches!(row.by, SetBy::Harness | SetBy::Nobody)) {
        Some(row) => Err(format!("flag {given:?} cannot be set here: {}", row.text)),
        None => Ok(()),
    }
}

/// Translates a scenario's flag to this release's spelling. Empty if the release has no such flag.
pub fn called(flag: &str, release: &Version) -> String {
    let known = |given: &str| {
        let mut rows = FLAGS.iter().filter(|row| row.by == SetBy::Scenarios);
        rows.find(|row| [row.flag, row.text].contains(&given))
    };
    let called = |row: &Flag| {
        let names = [(row.releases, row.flag), (row.others, row.text)];
        let mut names = names.into_iter();
        let known = names.find(|(releases, _)| is_in(releases, release));
        known.map(|(_, name)| name)
    };
    let given = name(flag);
    match known(flag) {
        Some(row) => called(row).unwrap_or_default().to_owned(),
        None => match known(given) {
            Some(row) => {
                let named = called(row).map(|name| format!("{name}{}", &flag[given.len()..]));
                named.unwrap_or_default()
            }
            None => flag.to_owned(),
        },
    }
}

/// Every spelling that a binary may have for a scenario's flag, starting with that of its release. Never empty.
pub fn spellings(flag: &str, release: &Version) -> Vec<String> {
    // The last release before and the first after the flags lost their `experimental-` prefix.
    let others = [Version::new(3, 5, u64::MAX), Version::new(3, 6, 0)];
    let releases = std::iter::once(release).chain(&others);
    let by_table = releases.map(|release| called(flag, release));
    let toggled = (name(flag) != "--feature-gates").then(|| toggle_experimental(flag));
    let mut spellings = Vec::new();
    for spelling in by_table.chain([flag.to_owned()]).chain(toggled) {
        if !spelling.is_empty() && !spellings.contains(&spelling) {
            spellings.push(spelling);
        }
    }
    spellings
}

/// Whether builds of this version may lack the flag because they no longer need it.
pub fn is_obsolete(flag: &str, release: &Version) -> bool {
    name(flag) == "--max-snapshots" && is_in(">3.7", release)
}

/// Adds the `experimental-` prefix to a flag, or removes it.
pub fn toggle_experimental(flag: &str) -> String {
    let bare = flag.trim_start_matches('-');
    match bare.strip_prefix("experimental-") {
        Some(stable) => format!("--{stable}"),
        None => format!("--experimental-{bare}"),
    }
}

/// Whether gauntlet passes the flag of this name to set up TLS.
pub fn is_for_tls(flag: &str) -> bool {
    let mut rows = FLAGS.iter();
    rows.any(|row| name(row.flag) == flag && row.text.ends_with("cluster.tls"))
}

/// The name of a flag, without `=value`.
pub fn name(flag: &str) -> &str {
    flag.split('=').next().unwrap_or(flag)
}

impl Plan {
    /// Whether a wrapper, a command or a variable may add flags to those of the plan, or override them.
    pub fn may_have_other_flags(&self) -> bool {
        let mut stores = self.swaps.iter().chain([&self.store]);
        stores.any(|store| store.is_wrapper || !store.is_started_directly())
            || self.cluster.has_flag_variables()
    }

    /// The TTL of simple auth tokens in seconds, if the scenario sets it.
    pub fn auth_token_ttl(&self) -> Option<u32> {
        self.cluster.parsed_flags().number("auth-token-ttl")
    }
}

#[cfg(test)]
mod tests {
    use semver::VersionReq;

    use super::*;

    #[test]
    fn releases_get_the_flags_that_they_have() {
        for row in FLAGS {
            for releases in [row.releases, row.others] {
                let read = VersionReq::parse(releases);
                assert!(
                    read.is_ok() || releases.is_empty(),
                    "{}: {releases}",
                    row.flag
                );
            }
        }
        let has = |release: &str, flag: &str| {
            of_harness(&release.parse().unwrap()).any(|other| name(other) == flag)
        };
        assert!(has("3.7.4", "--max-snapshots"));
        assert!(!has("3.5.16", "--wal-dir"));
    }

    #[test]
    fn flags_are_renamed_for_each_release() {
        let called = |flag: &str, release: &str| called(flag, &release.parse().unwrap());
        let (new, old) = (
            "--compaction-batch-limit=1",
            "--experimental-compaction-batch-limit=1",
        );
        for flag in [new, old] {
            assert_eq!(called(flag, "3.5.36"), old);
            assert_eq!(called(flag, "3.6.0-rc.1"), new);
            assert_eq!(called(flag, "3.7.4"), new);
        }
        assert_eq!(called("--pre-vote=false", "3.7.4"), "--pre-vote=false");
        let gate = "--feature-gates=InitialCorruptCheck=true";
        assert_eq!(called(gate, "3.7.4"), gate);
        let old = "--experimental-initial-corrupt-check=true";
        assert_eq!(called(gate, "3.5.36"), old);
    }

    /// The expected values come from `etcdmain/config.go` in the releases before and after each change.
    #[test]
    fn flag_is_omitted_for_releases_that_predate_it() {
        for (flag, without, with, named) in [
            (
                "--auth-token-ttl=1",
                "3.4.9",
                "3.4.10",
                "--auth-token-ttl=1",
            ),
            (
                "--unsafe-no-fsync=true",
                "3.4.9",
                "3.4.10",
                "--unsafe-no-fsync=true",
            ),
            ("--unsafe-no-fsync", "3.4.9", "3.5.0", "--unsafe-no-fsync"),
            (
                "--watch-progress-notify-interval=1s",
                "3.4.10",
                "3.4.11",
                "--experimental-watch-progress-notify-interval=1s",
            ),
            (
                "--compaction-sleep-interval=1s",
                "3.5.15",
                "3.5.16",
                "--experimental-compaction-sleep-interval=1s",
            ),
            (
                "--snapshot-catchup-entries=5",
                "3.5.13",
                "3.5.14",
                "--experimental-snapshot-catchup-entries=5",
            ),
        ] {
            let called = |release: &str| called(flag, &release.parse().unwrap());
            assert_eq!(called(without), "", "{flag}");
            assert_eq!(called(with), named);
        }
    }
}
