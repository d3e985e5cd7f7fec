//! Reads all that a restarted member serves, in a form that can be compared.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use api::pb::storagepb::Lease;
use checker::history::{
    AccountsRequest, Bytes, ClusterRequest, CrashProblem, CrashQuery, ErrorOrigin, KeyValue,
    MaintenanceRequest, Outcome, RangeRequest, RangeResponse, Request, Response,
};
use checker::verdict::FindingKind;
use client::rpc::{Credentials, Session};
use failpoints::fnv1a;
use futures_util::future::try_join_all;
use prost::Message as _;
use serde::{Deserialize, Serialize};

use super::queries::{self, Query};
use super::restart::{LIMIT, problem};

/// The keys that are compared one by one. etcd's hash covers the others.
const KEYS_MAX: usize = 100;

/// etcd raises a lease's TTL to 1.5 election timeouts, and a restarted member's timeout is longer than the cluster's.
const TTL_MIN: i64 = (crate::cluster::ETCD_TIMING.1 * 3 / 2_000).cast_signed();

/// The parts of a member's state, in the order in which differences are reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Part {
    Compaction,
    Keys,
    Leases,
    Accounts,
    Alarms,
    Members,
    History,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Served {
    revision: i64,
    /// A description of each thing by its name.
    parts: BTreeMap<Part, BTreeMap<String, String>>,
    /// The queries that show each thing, by its name. They take much memory, so they are listed only on request.
    #[serde(skip)]
    queries: Option<BTreeMap<String, Vec<Query>>>,
}

/// The name of the revision among the queries.
const REVISION: &str = "the revision";

pub(super) fn all_keys(revision: i64, limit: usize, serializable: bool) -> Request {
    let (key, range_end) = (Bytes::from("\0"), Bytes::from("\0"));
    Request::Range(RangeRequest {
        key,
        range_end,
        revision,
        limit: limit as i64,
        serializable,
        ..RangeRequest::default()
    })
}

/// Logs in as root. Returns the error's message, as for a store without auth.
pub(super) async fn log_in(session: &mut Session, limit: Duration) -> Option<String> {
    session.forget_token();
    let request = Request::Authenticate {
        user: "root".into(),
        password: Credentials::of("root").password_name(),
    };
    match session.call(&request, limit).await {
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

impl Served {
    pub(super) fn of_digest<'a>(revision: i64, kvs: impl Iterator<Item = &'a KeyValue>) -> Self {
        let mut served = Self {
            revision,
            ..Self::default()
        };
        served.add(Part::Keys, "the content", digest(kvs));
        served
    }

    fn add(&mut self, part: Part, name: impl Into<String>, value: impl ToString) {
        self.parts
            .entry(part)
            .or_default()
            .insert(name.into(), value.to_string());
    }

    /// Adds a thing that etcdctl can show.
    fn add_shown(
        &mut self,
        part: Part,
        name: &str,
        value: impl ToString,
        queries: impl FnOnce() -> Vec<Query>,
    ) {
        self.add(part, name, value);
        if let Some(listed) = &mut self.queries {
            listed.insert(name.into(), queries());
        }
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
        let mut requests = vec![
            (Part::Keys, all_keys(0, KEYS_MAX, true)),
            (Part::Leases, Request::LeaseList),
            (Part::Accounts, Request::Accounts(AccountsRequest::Status)),
            (Part::Accounts, Request::Accounts(AccountsRequest::Users)),
            (Part::Accounts, Request::Accounts(AccountsRequest::Roles)),
            (
                Part::Alarms,
                Request::Maintenance(MaintenanceRequest::AlarmList),
            ),
            (
                Part::Members,
                Request::Cluster(ClusterRequest::List {
                    linearizable: false,
                }),
            ),
        ];
        requests.extend(is_at_rest.then_some((
            Part::History,
            Request::Maintenance(MaintenanceRequest::HashKv { revision: 0 }),
        )));
        while !requests.is_empty() {
            let responses = try_join_all(
                requests
                    .iter()
                    .map(|(_, request)| ask(session, request.clone())),
            )
            .await?;
            for ((part, request), response) in
                std::mem::take(&mut requests).into_iter().zip(responses)
            {
                let name = checker::history::words::request(
                    &request,
                    checker::history::words::Detail::SHORT,
                );
                match response {
                    Ok(response) => requests.extend(served.add_response(
                        part,
                        (&request, name),
                        response,
                        (id, was_learner),
                    )),
                    Err(message) => served.add(part, format!("the response to {name:?}"), message),
                }
            }
        }
        // A follower does not serve the TTL of a lease.
        for row in is_at_rest.then(|| lease_rows(data)).into_iter().flatten() {
            served.add(
                Part::Leases,
                format!("the TTL of lease {:x}", row.id),
                format!(
                    "{} s, of which {} s at its last checkpoint",
                    row.ttl.max(TTL_MIN),
                    row.remaining_ttl
                ),
            );
        }
        Ok(served)
    }

    /// Adds a response, and returns the requests that it leads to.
    fn add_response(
        &mut self,
        part: Part,
        (request, name): (&Request, String),
        response: Response,
        (id, was_learner): (u64, bool),
    ) -> Vec<(Part, Request)> {
        match response {
            Response::Range(RangeResponse {
                header, kvs, count, ..
            }) if part == Part::Keys => {
                self.revision = header.revision;
                self.add_shown(part, REVISION, header.revision, || {
                    queries::of_range("Revision", header.revision)
                });
                self.add_shown(part, "the number of keys", count, || {
                    queries::of_range("Count", count)
                });
                for kv in &kvs {
                    self.add_shown(part, &format!("key {}", kv.key), describe(kv), || {
                        queries::of_key(kv)
                    });
                }
            }
            Response::Range(range) => self.add(
                part,
                format!("the response to {name:?}"),
                digest(range.kvs.iter()),
            ),
            Response::HashKv(hash) => {
                self.add_shown(
                    Part::Compaction,
                    "the compacted revision",
                    hash.compact_revision.max(0),
                    || queries::of_hash("compact_revision", hash.compact_revision),
                );
                self.add_shown(
                    part,
                    "the hash of all revisions",
                    format!("{:x}", hash.hash),
                    || queries::of_hash("hash", hash.hash),
                );
                let oldest = hash.compact_revision.max(1);
                return [oldest, oldest.midpoint(hash.header.revision)]
                    .map(|revision| (part, all_keys(revision, KEYS_MAX, true)))
                    .into();
            }
            Response::Leases { leases, .. } => {
                for lease in &leases {
                    self.add_shown(part, &format!("lease {lease}"), "present", || {
                        queries::of_lease(lease)
                    });
                }
            }
            Response::Alarms { alarms, .. } => {
                for alarm in &alarms {
                    self.add_shown(part, &format!("the alarm {alarm}"), "active", || {
                        queries::of_alarm(alarm)
                    });
                }
            }
            Response::Cluster { members, .. } => {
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
                            member.client_urls.unwrap_or_default()
                        )
                    });
                    self.add(
                        part,
                        format!("member {:x}", member.id),
                        format!(
                            "a {role} at {:?}{}",
                            member.peer_urls,
                            published.unwrap_or_default()
                        ),
                    );
                }
            }
            Response::Accounts {
                listed,
                auth_revision,
                ..
            } => {
                let revision =
                    auth_revision.map(|revision| format!(" at auth revision {revision}"));
                self.add_shown(
                    part,
                    &format!("the response to {name:?}"),
                    format!("{listed:?}{}", revision.unwrap_or_default()),
                    || queries::of_accounts(request, &listed, auth_revision),
                );
                let details = listed
                    .into_iter()
                    .take(KEYS_MAX)
                    .filter_map(|name| match request {
                        Request::Accounts(AccountsRequest::Users) => {
                            Some(AccountsRequest::User { user: name })
                        }
                        Request::Accounts(AccountsRequest::Roles) => {
                            Some(AccountsRequest::Role { role: name })
                        }
                        _ => None,
                    });
                return details
                    .map(|request| (part, Request::Accounts(request)))
                    .collect();
            }
            _ => {}
        }
        Vec::new()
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
        let (part, name) = self.first_difference(expected)?;
        let values = [self, expected].map(|served| served.get(part, name).unwrap_or("absent"));
        let brief = values.map(without_details);
        let [own, other] = if brief[0] == brief[1] { values } else { brief };
        wrong(
            &format!("{part:?}").to_lowercase(),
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
            REVISION
        };
        let [wrong, right] = [self, expected].map(|served| {
            let listed = served
                .queries
                .as_ref()
                .and_then(|queries| queries.get(name));
            listed.map_or(&[][..], Vec::as_slice)
        });
        queries::first_difference(wrong, right)
    }

    fn get(&self, part: Part, name: &str) -> Option<&str> {
        Some(self.parts.get(&part)?.get(name)?)
    }

    fn first_difference<'a>(&'a self, other: &'a Self) -> Option<(Part, &'a str)> {
        let parts = self.parts.iter().chain(&other.parts);
        parts
            .flat_map(|(part, items)| items.keys().map(|name| (*part, name.as_str())))
            .filter(|(part, name)| self.get(*part, name) != other.get(*part, name))
            .min()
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
            items
                .iter()
                .for_each(|(part, name)| served.add(*part, *name, "present"));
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
            field(served(5, &[(Part::History, "the hash")])).unwrap(),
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
}
