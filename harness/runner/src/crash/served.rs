//! Reads all that a restarted member serves, in a form that can be compared.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use api::pb::storagepb::Lease;
use checker::history::words::{self, Detail};
use checker::history::{
    CrashProblem, CrashQuery, ErrorOrigin, KeyValue, Outcome, RangeResponse, Request, Response,
};
use checker::verdict::FindingKind;
use client::rpc::{Credentials, Session};
use failpoints::fnv1a;
use futures_util::future::try_join_all;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::queries::{self, Query};
use super::restart::{LIMIT, problem};
use crate::member_state::{MemberState, Part, StateReader, all_keys};

/// The keys that are compared one by one. etcd's hash covers the others.
const KEYS_MAX: usize = 100;

/// etcd raises a lease's TTL to 1.5 election timeouts, and a restarted member's timeout is longer than the cluster's.
const TTL_MIN: i64 = (crate::cluster::ETCD_TIMING.1 * 3 / 2_000).cast_signed();

/// The fields of findings, in the order in which differences are reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Field {
    Compaction,
    Keys,
    Leases,
    Accounts,
    Alarms,
    Members,
    History,
}

impl Field {
    fn of(part: &Part, name: &str) -> Self {
        match part {
            Part::Hash if name == COMPACTED_REVISION => Self::Compaction,
            Part::Keys => Self::Keys,
            Part::Leases | Part::Lease(_) => Self::Leases,
            Part::AuthStatus | Part::Users | Part::User(_) | Part::Roles | Part::Role(_) => {
                Self::Accounts
            }
            Part::Alarms => Self::Alarms,
            Part::Members => Self::Members,
            Part::Hash | Part::KeysAt(_) => Self::History,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Served {
    revision: i64,
    /// Each part is an object, with a description of each thing by its name.
    parts: MemberState,
    /// The queries that show each thing, by its name. They take much memory, so they are listed only on request.
    #[serde(skip)]
    queries: Option<BTreeMap<String, Vec<Query>>>,
}

/// The name of the revision among the queries.
const REVISION: &str = "the revision";

const COMPACTED_REVISION: &str = "the compacted revision";

/// Logs in as root. Returns the error's message, as for a store without auth.
pub(super) async fn log_in(session: &mut Session, limit: Duration) -> Option<String> {
    session.forget_token();
    match session.call(&Credentials::of("root").login(), limit).await {
        Outcome::Ok { .. } => None,
        Outcome::Error { message, .. } => Some(message),
    }
}

/// A member's response, or the message of its error. Fails if the member did not respond.
pub(super) async fn ask(
    session: &Session,
    request: Request,
) -> anyhow::Result<Result<Response, String>> {
    match session.clone().call(&request, 2 * LIMIT).await {
        Outcome::Ok { response } => Ok(Ok(response)),
        Outcome::Error {
            message,
            origin: ErrorOrigin::Server,
            ..
        } if !api::errors::messages::is_timeout(&message) => Ok(Err(message)),
        Outcome::Error { message, .. } => bail!("a request failed: {message}"),
    }
}

fn describe(kv: &KeyValue) -> String {
    let value = kv.value.as_slice();
    let KeyValue {
        create_revision,
        mod_revision,
        version,
        lease,
        ..
    } = kv;
    let start = value[..value.len().min(16)].escape_ascii();
    let hash = fnv1a(value) as u32;
    format!(
        "\"{start}\" (hash {hash:x}, mod revision {mod_revision}, create revision {create_revision}, version {version}, lease {lease:x})"
    )
}

fn digest<'a>(kvs: impl Iterator<Item = &'a KeyValue>) -> String {
    let add = |(count, hash): (u64, u64), kv: &KeyValue| {
        (
            count + 1,
            fnv1a(format!("{hash}{}{}", kv.key, describe(kv)).as_bytes()),
        )
    };
    let (count, hash) = kvs.fold((0, 0), add);
    format!("{count} keys with the hash {hash:x}")
}

/// The description of each thing in a response, by its name.
struct Things<'a> {
    described: serde_json::Map<String, Value>,
    queries: Option<&'a mut BTreeMap<String, Vec<Query>>>,
}

impl Things<'_> {
    fn add(&mut self, name: impl Into<String>, value: impl ToString) {
        self.described.insert(name.into(), value.to_string().into());
    }

    /// Adds a thing that etcdctl can show.
    fn add_shown(
        &mut self,
        name: &str,
        value: impl ToString,
        queries: impl FnOnce() -> Vec<Query>,
    ) {
        self.add(name, value);
        if let Some(listed) = &mut self.queries {
            listed.insert(name.into(), queries());
        }
    }
}

/// Keys are read from the member's own state, and only the first ones.
fn request_for(part: &Part) -> Request {
    match *part {
        Part::Keys => all_keys(0, KEYS_MAX, true),
        Part::KeysAt(revision) => all_keys(revision, KEYS_MAX, true),
        _ => part.request(),
    }
}

impl Served {
    pub(super) fn of_digest<'a>(revision: i64, kvs: impl Iterator<Item = &'a KeyValue>) -> Self {
        let mut served = Self {
            revision,
            ..Self::default()
        };
        let content = json!({"the content": digest(kvs)});
        served.parts.insert(Part::Keys, content);
        served
    }

    /// Reads the state of the etcd member `id`, whose data directory is `data`. `was_learner` says that it is a voter only
    /// to be read.
    pub(super) async fn read(
        session: &Session,
        data: &Path,
        (id, was_learner): (u64, bool),
        lists_queries: bool,
    ) -> anyhow::Result<Self> {
        let mut served = Self {
            queries: lists_queries.then(BTreeMap::new),
            ..Self::default()
        };
        // A compaction at a past revision waits for the one that is running, and then commits the database.
        let barrier = ask(
            session,
            Request::Compact {
                revision: -1,
                physical: true,
            },
        )
        .await?;
        let is_at_rest = barrier.is_err_and(|message| message.contains("has been compacted"));
        let mut reader = StateReader::default();
        loop {
            let mut parts: Vec<_> = reader.by_ref().collect();
            // A follower does not serve the TTL of a lease, so that is read from its database.
            parts.retain(|part| !matches!(part, Part::Lease(_)));
            parts.retain(|part| is_at_rest || *part != Part::Hash);
            if parts.is_empty() {
                break;
            }
            let requests = parts.iter().map(|part| ask(session, request_for(part)));
            let responses = try_join_all(requests).await?;
            for (part, mut response) in parts.into_iter().zip(responses) {
                let compared = served.describe_response(&part, &response, id, was_learner);
                if let Ok(Response::Accounts { listed, .. }) = &mut response {
                    listed.truncate(KEYS_MAX);
                }
                reader.add(part, response.as_ref().ok(), compared);
            }
        }
        served.parts = reader.finish();
        for row in is_at_rest.then(|| lease_rows(data)).into_iter().flatten() {
            let name = format!("the TTL of lease {:x}", row.id);
            let ttl = format!(
                "{} s, of which {} s at its last checkpoint",
                row.ttl.max(TTL_MIN),
                row.remaining_ttl
            );
            served.parts.insert(Part::Lease(row.id), json!({name: ttl}));
        }
        Ok(served)
    }

    /// Returns what is compared of a response or an error. Also notes the revision and the queries.
    fn describe_response(
        &mut self,
        part: &Part,
        response: &Result<Response, String>,
        id: u64,
        was_learner: bool,
    ) -> Value {
        let request = request_for(part);
        let name = format!(
            "the response to {:?}",
            words::request(&request, Detail::SHORT)
        );
        let mut things = Things {
            described: serde_json::Map::new(),
            queries: self.queries.as_mut(),
        };
        match response {
            Err(message) => things.add(name, message),
            Ok(Response::Range(RangeResponse {
                header, kvs, count, ..
            })) if *part == Part::Keys => {
                self.revision = header.revision;
                things.add_shown(REVISION, header.revision, || {
                    queries::of_range("Revision", header.revision)
                });
                things.add_shown("the number of keys", count, || {
                    queries::of_range("Count", count)
                });
                for kv in kvs {
                    things.add_shown(&format!("key {}", kv.key), describe(kv), || {
                        queries::of_key(kv)
                    });
                }
            }
            Ok(Response::Range(range)) => things.add(name, digest(range.kvs.iter())),
            Ok(Response::HashKv(hash)) => {
                things.add_shown(COMPACTED_REVISION, hash.compact_revision.max(0), || {
                    queries::of_hash("compact_revision", hash.compact_revision)
                });
                things.add_shown(
                    "the hash of all revisions",
                    format!("{:x}", hash.hash),
                    || queries::of_hash("hash", hash.hash),
                );
            }
            Ok(Response::Leases { leases, .. }) => {
                for lease in leases {
                    things.add_shown(&format!("lease {lease}"), "present", || {
                        queries::of_lease(lease)
                    });
                }
            }
            Ok(Response::Alarms { alarms, .. }) => {
                for alarm in alarms {
                    things.add_shown(&format!("the alarm {alarm}"), "active", || {
                        queries::of_alarm(alarm)
                    });
                }
            }
            Ok(Response::Cluster { members, .. }) => {
                for member in members {
                    let role = if member.learner || member.id == id && was_learner {
                        "learner"
                    } else {
                        "voter"
                    };
                    // The member has just published its own name and new ports.
                    let published = (member.id != id).then(|| {
                        format!(
                            ", named {:?}, with clients at {:?}",
                            member.name,
                            member.client_urls.as_deref().unwrap_or_default()
                        )
                    });
                    things.add(
                        format!("member {:x}", member.id),
                        format!(
                            "a {role} at {:?}{}",
                            member.peer_urls,
                            published.unwrap_or_default()
                        ),
                    );
                }
            }
            Ok(Response::Accounts {
                listed,
                auth_revision,
                ..
            }) => {
                let revision =
                    auth_revision.map(|revision| format!(" at auth revision {revision}"));
                let value = format!("{listed:?}{}", revision.unwrap_or_default());
                things.add_shown(&name, value, || {
                    queries::of_accounts(&request, listed, *auth_revision)
                });
            }
            Ok(_) => {}
        }
        things.described.into()
    }

    /// The first difference from the expected state. `at` says where in the cluster's history both are.
    pub(super) fn compare(&self, expected: &Self, at: &str) -> Option<CrashProblem> {
        let wrong = |field: &str, text| Some(problem(FindingKind::WrongRecovery, field, text));
        if self.revision != expected.revision {
            let field = if self.revision > expected.revision {
                "ahead"
            } else {
                "behind"
            };
            return wrong(
                field,
                format!(
                    "{at}, the restarted member has revision {}, and the cluster had {}.",
                    self.revision, expected.revision
                ),
            );
        }
        let (field, name, part) = self.first_difference(expected)?;
        let values = [self, expected].map(|served| served.get(&part, &name).unwrap_or("absent"));
        let brief = values.map(without_details);
        let [own, other] = if brief[0] == brief[1] { values } else { brief };
        wrong(
            &format!("{field:?}").to_lowercase(),
            format!(
                "{at}, {name} is {own} on the restarted member, and was {other} in the cluster."
            ),
        )
    }

    /// A query that shows the difference which [`compare`](Self::compare) reports.
    pub(super) fn find_query(&self, expected: &Self) -> Option<CrashQuery> {
        let name = if self.revision == expected.revision {
            self.first_difference(expected)?.1
        } else {
            REVISION.to_owned()
        };
        let [wrong, right] = [self, expected].map(|served| {
            let listed = served
                .queries
                .as_ref()
                .and_then(|queries| queries.get(&name));
            listed.map_or(&[][..], Vec::as_slice)
        });
        queries::first_difference(wrong, right)
    }

    fn get(&self, part: &Part, name: &str) -> Option<&str> {
        self.parts.get(part)?[name].as_str()
    }

    /// The differing thing that is reported: its field, its name and its part.
    fn first_difference(&self, other: &Self) -> Option<(Field, String, Part)> {
        let mut things = Vec::new();
        for found in self.parts.diff(&other.parts) {
            // If only one member has a part, all things in it differ.
            let names = match found.one.as_object().or(found.other.as_object()) {
                Some(whole) => whole.keys().cloned().collect(),
                None => vec![found.field],
            };
            for name in names {
                things.push((Field::of(&found.part, &name), name, found.part.clone()));
            }
        }
        things.into_iter().min()
    }
}

/// The part of a [description](describe) or [digest] before its hash, or that of a member before its URLs.
fn without_details(value: &str) -> &str {
    let split = value
        .rsplit_once(" (hash ")
        .or_else(|| value.rsplit_once(" with the hash "))
        .or_else(|| value.split_once(" at [\""));
    split.map_or(value, |(start, _)| start)
}

fn lease_rows(data: &Path) -> Vec<Lease> {
    let database = datadir::Database::find(data).ok();
    let rows = database
        .iter()
        .filter_map(|database| database.rows("lease").ok())
        .flatten()
        .flatten();
    rows.filter_map(|row| Lease::decode(row.value()).ok())
        .take(KEYS_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use failpoints::fixture::{MemberConfig, MemberProcess};

    use super::*;

    /// Adds one thing of each kind. The last put exceeds the quota, which raises an alarm.
    const FILL: &str = r#"set -e
        ctl put a old; ctl put a a-value-of-over-sixteen-bytes; ctl put empty ''; ctl compact --physical 3
        ctl put b leased --lease "$(ctl lease grant 600 | cut -d ' ' -f 2)"
        for name in x y; do
            ctl user add $name:secret; ctl role add $name
            ctl user grant-role x $name; ctl role grant-permission x read $name
        done
        ! head -c 1000000 /dev/zero | ctl put large"#;

    #[tokio::test]
    #[ignore = "needs etcd 3.5.16"]
    async fn every_query_prints_what_it_predicts() {
        let options = install::Options::from_env().unwrap();
        let release = install::install(&"3.5.16".parse().unwrap(), &options, &mut |_| {}).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let config = MemberConfig::new("m1");
        let mut etcd = Command::new(&release.binary);
        etcd.args(config.flags(&data))
            .arg("--quota-backend-bytes=500000");
        let _member = MemberProcess::spawn(&mut etcd, dir.path().join("log"));
        let shell = |script: &str| {
            Command::new("sh")
                .arg("-c")
                .arg(format!(
                    r#"ctl() {{ "$CTL" --command-timeout=60s "$@"; }}; {script}"#
                ))
                .env("CTL", release.etcdctl.as_ref().unwrap())
                .env("ETCDCTL_ENDPOINTS", config.client.url())
                .output()
                .unwrap()
        };
        let filled = shell(FILL);
        assert!(filled.status.success(), "{filled:?}");

        let endpoint = client::rpc::Endpoint {
            address: format!("127.0.0.1:{}", config.client.port()),
            tls: None,
        };
        let session = Session::new(&endpoint).unwrap();
        let served = Served::read(&session, &data, (0, false), true)
            .await
            .unwrap();
        let mut verbs = std::collections::BTreeSet::new();
        for query in served.queries.unwrap().into_values().flatten() {
            let Some(query) = queries::first_difference(&[query], &[]) else {
                continue;
            };
            let arguments = shlex::try_join(query.etcdctl.iter().map(String::as_str)).unwrap();
            let output = shell(&format!(
                "ctl {arguments} | grep -oe {}",
                reports::quoted(&query.pattern)
            ));
            assert_eq!(
                String::from_utf8_lossy(&output.stdout).trim_end(),
                query.wrong,
                "{arguments}: {output:?}"
            );
            verbs.insert(query.etcdctl[0].clone());
        }
        assert_eq!(
            Vec::from_iter(verbs),
            ["alarm", "auth", "endpoint", "get", "lease", "role", "user"]
        );
    }

    #[test]
    fn the_revision_is_compared_first_and_a_missing_item_is_a_difference() {
        let served = |revision, items: &[(Part, &str)]| {
            let mut served = Served {
                revision,
                ..Served::default()
            };
            for (part, name) in items {
                served.parts.insert(part.clone(), json!({*name: "present"}));
            }
            served
        };
        let expected = served(5, &[(Part::Leases, "lease 1")]);
        let field = |own: Served| {
            own.compare(&expected, "At index 9")
                .map(|problem| problem.field)
        };
        assert_eq!(field(expected.clone()), None);
        assert_eq!(field(served(6, &[])).unwrap(), "ahead");
        assert_eq!(
            field(served(5, &[(Part::Hash, "the hash")])).unwrap(),
            "leases"
        );
        assert_eq!(
            field(served(
                5,
                &[(Part::Leases, "lease 1"), (Part::Alarms, "NOSPACE")]
            ))
            .unwrap(),
            "alarms"
        );
    }

    #[test]
    fn a_state_of_an_earlier_release_is_read() {
        let stored = r#"{"revision":3,"parts":{"keys":{"the content":"0 keys with the hash 0"}}}"#;
        let served = Served::of_digest(3, [].iter());
        assert_eq!(serde_json::from_str::<Served>(stored).unwrap(), served);
        assert_eq!(serde_json::to_string(&served).unwrap(), stored);
    }

    #[test]
    fn the_compacted_revision_is_reported_before_keys() {
        let served = |value: &str| {
            let mut served = Served::default();
            served.parts.insert(Part::Keys, json!({"key a": value}));
            served
                .parts
                .insert(Part::Hash, json!({COMPACTED_REVISION: value}));
            served
        };
        let problem = served("1").compare(&served("2"), "At index 9").unwrap();
        assert_eq!(problem.field, "compaction");
    }
}
