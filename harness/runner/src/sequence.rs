//! The text format of request sequences: one JSON line per request, whose `request` field is valid for etcd's JSON gateway.
//!
//! The first line describes the cluster, and a line may also be a [`Fault`]. Values known only at run time are
//! placeholders: `$revision` (the latest revision seen), `$compacted` (the last compacted revision), `$member1` (the first
//! member's ID), `$added` (the ID of the member last added by a request), `$peer1` (the first member's peer port),
//! `$port1` (an unused port), and `$modified` (the mod revision of the key that the last transaction wrote or read).
//! The first two accept an offset, as in `$revision-3`.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::calls::{Call, GrpcService};
pub use client::placeholders::Placeholders;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

/// The users who have a client certificate, if members require one.
pub const CERTIFICATES: [&str; 3] = ["bob", "alice", "root"];

/// The flags that [`Setup::certificates`] stands for.
pub const CERTIFICATE_FLAGS: [&str; 2] = ["--client-cert-auth=true", "--trusted-ca-file=authority"];

/// The name of a sequence's file in a run directory.
pub const REQUESTS: &str = "requests.jsonl";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Setup {
    pub members: u32,
    /// The number of clients that share the requests. A single client sends them in order.
    pub clients: u32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flags: Vec<String>,
    /// etcd's `--snapshot-count`. A low value makes lagging members catch up by snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_count: Option<u64>,
    /// The store that even-numbered members run, in a mixed cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mixed: Option<String>,
    /// Send empty fields with length 0 instead of omitting them. The history cannot represent such requests.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub empty_fields: bool,
    /// Whether members use TLS, and require client certificates.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub certificates: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub twin: Option<Twin>,
}

/// How a sequence is varied for a second run on a fresh cluster, which must return the same responses.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Twin {
    InTxn,
    InNestedTxn,
    Restarted,
    WithoutRefused,
    EmptyFields,
    /// Run the sequence on another store, named as for `--store`.
    Store(String),
}

impl Setup {
    pub fn of(members: u32, clients: u32) -> Self {
        Self {
            members,
            clients,
            flags: Vec::new(),
            snapshot_count: None,
            mixed: None,
            empty_fields: false,
            certificates: false,
            twin: None,
        }
    }

    /// The second store that the sequence needs, if any.
    pub fn other_store(&self) -> Option<&str> {
        match &self.twin {
            Some(Twin::Store(store)) => Some(store),
            _ => self.mixed.as_deref(),
        }
    }
}

/// A line that injects a fault. Only one member at a time is killed, paused or partitioned, so the others keep quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Restart,
    /// Kills and restarts the member while the preceding requests are in flight: `micros` microseconds after they are
    /// sent.
    Crash,
    /// Kills the member. It stays down until a `heal` line.
    Kill,
    /// Pauses the member with a signal, until a `heal` line.
    Pause,
    /// Partitions the member from its peers, until a `heal` line. Clients can still reach it.
    Cut,
    Heal,
    /// Waits half a second, so that leases can expire and members can elect a leader.
    Wait,
    /// A learner joins, with the next member number.
    Join,
}

impl Fault {
    const ALL: [(&'static str, Self); 8] = [
        ("restart", Self::Restart),
        ("crash", Self::Crash),
        ("kill", Self::Kill),
        ("pause", Self::Pause),
        ("cut", Self::Cut),
        ("heal", Self::Heal),
        ("wait", Self::Wait),
        ("join", Self::Join),
    ];

    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }
}

/// A `bytes` field in JSON.
pub fn base64(bytes: impl AsRef<[u8]>) -> Value {
    STANDARD.encode(bytes).into()
}

/// The key range that covers all keys, for a read, a delete or a watch.
pub fn all_keys() -> Value {
    json!({"key": "AA==", "rangeEnd": "AA=="})
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineAction {
    Call(Call),
    Fault(Fault),
}

impl LineAction {
    fn from_name(name: &str) -> Option<Self> {
        let fault = Fault::ALL.into_iter().find(|(other, _)| *other == name);
        fault
            .map(|(_, fault)| Self::Fault(fault))
            .or_else(|| Call::from_name(name).map(Self::Call))
    }
}

impl fmt::Display for LineAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Call(call) => call.name(),
            Self::Fault(fault) => fault.name(),
        })
    }
}

impl Serialize for LineAction {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for LineAction {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        Self::from_name(&name).ok_or_else(|| {
            D::Error::custom(format!(
                "unknown call {name:?}: expected a gRPC method such as KV/Put, or a fault such as restart"
            ))
        })
    }
}

/// One line of a sequence: a request or a fault.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Line {
    #[serde(rename = "call")]
    pub action: LineAction,
    /// The target member, counted from 1.
    #[serde(default = "first", skip_serializing_if = "is_first")]
    pub member: u32,
    /// The user whose token is sent. Empty means no token; the default is root if auth is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The name in the client's certificate: one of [`CERTIFICATES`]. By default it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    /// If set, the request goes through the JSON gateway, with these further HTTP headers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<BTreeMap<String, String>>,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub request: Value,
}

fn first() -> u32 {
    1
}

fn is_first(member: &u32) -> bool {
    *member == 1
}

/// Calls that can be operations of a transaction, with their field names in `RequestOp`.
pub const OPERATIONS: [(Call, &str); 4] = [
    (Call::Range, "requestRange"),
    (Call::Put, "requestPut"),
    (Call::DeleteRange, "requestDeleteRange"),
    (Call::Txn, "requestTxn"),
];

impl Line {
    pub fn new(call: Call, request: Value) -> Self {
        Self {
            action: LineAction::Call(call),
            member: 1,
            user: None,
            certificate: None,
            gateway: None,
            request,
        }
    }

    pub fn of_fault(fault: Fault, member: u32) -> Self {
        Self {
            action: LineAction::Fault(fault),
            member,
            user: None,
            certificate: None,
            gateway: None,
            request: Value::Null,
        }
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let line: Self = serde_json::from_str(text)?;
        if let Some(call) = line.call() {
            call.encode(&Placeholders::any().fill(&line.request))
                .map_err(anyhow::Error::msg)?;
        }
        anyhow::ensure!(
            line.gateway.is_none() || line.can_use_gateway(),
            "{} cannot be sent through the gateway: only calls without a stream can",
            line.action
        );
        Ok(line)
    }

    pub fn call(&self) -> Option<Call> {
        match self.action {
            LineAction::Call(call) => Some(call),
            LineAction::Fault(_) => None,
        }
    }

    pub fn fault(&self) -> Option<Fault> {
        match self.action {
            LineAction::Call(_) => None,
            LineAction::Fault(fault) => Some(fault),
        }
    }

    /// Whether the request has a field with this name, at any depth.
    pub fn has_field(&self, name: &str) -> bool {
        self.has_value(|value| value.get(name).is_some())
    }

    /// Whether the request or any value nested in it satisfies `predicate`.
    pub fn has_value(&self, predicate: impl Fn(&Value) -> bool) -> bool {
        let mut pending = vec![&self.request];
        while let Some(value) = pending.pop() {
            match value {
                _ if predicate(value) => return true,
                Value::Object(fields) => pending.extend(fields.values()),
                Value::Array(items) => pending.extend(items),
                _ => {}
            }
        }
        false
    }

    pub fn is_call(&self, call: Call) -> bool {
        self.call() == Some(call)
    }

    pub fn can_use_gateway(&self) -> bool {
        self.call().is_some_and(Call::is_unary)
    }

    pub fn is_to(&self, service: GrpcService) -> bool {
        self.call().is_some_and(|call| call.service() == service)
    }

    /// The request's field name in `RequestOp`, if it can be part of a transaction.
    pub fn operation(&self) -> Option<&'static str> {
        let mut all = OPERATIONS.into_iter();
        all.find_map(|(call, name)| self.is_call(call).then_some(name))
    }

    /// Wraps the request in a transaction, if transactions can contain it.
    pub fn in_txn(self) -> Self {
        let Some(name) = self.operation() else {
            return self;
        };
        Self {
            action: LineAction::Call(Call::Txn),
            request: json!({"success": [{name: self.request}]}),
            ..self
        }
    }

    /// The user and the new password, if this request sets one.
    pub fn sets_password(&self) -> Option<(&str, &str)> {
        let sets = matches!(self.call(), Some(Call::UserAdd | Call::UserChangePassword));
        let text = |field: &str| self.request[field].as_str().unwrap_or_default();
        sets.then(|| (text("name"), text("password")))
    }

    /// Whether this request may legitimately make the cluster unavailable: it removes a running member, changes a running
    /// member's peer URL, or adds a voter that is never started.
    pub fn is_disruptive(&self) -> bool {
        let field = |json_name, name| self.request.get(name).unwrap_or(&self.request[json_name]);
        let id = field("ID", "id").as_str();
        let of_running = id.is_some_and(|id| id.starts_with("$member"));
        match self.call() {
            Some(Call::MemberRemove | Call::MemberUpdate) => of_running,
            Some(Call::MemberAdd) => *field("isLearner", "is_learner") != true,
            _ => false,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Sequence {
    pub setup: Setup,
    pub lines: Vec<Line>,
}

impl Sequence {
    /// Removes the lines that target members that have not joined. Such lines would not be sent, and are invalid in a
    /// file.
    pub fn drop_absent(&mut self) {
        let mut members = self.setup.members;
        self.lines.retain_mut(|line| {
            if line.fault() == Some(Fault::Join) {
                members += 1;
                line.member = members;
            }
            line.member <= members
        });
    }

    pub fn last_request(&self) -> Option<&Line> {
        self.lines.iter().rfind(|line| line.fault().is_none())
    }

    pub fn text(&self) -> String {
        let json = |error| unreachable!("plain data: {error}");
        let mut text = serde_json::to_string(&self.setup).unwrap_or_else(json);
        for line in &self.lines {
            text.push('\n');
            text.push_str(&serde_json::to_string(line).unwrap_or_else(json));
        }
        text.push('\n');
        text
    }

    /// Parses a sequence. Errors include `file` and the line number.
    pub fn parse(file: &str, text: &str) -> anyhow::Result<Self> {
        let mut lines = text
            .lines()
            .enumerate()
            .filter(|(_, line)| !line.trim().is_empty());
        let wrong = |number: usize| format!("{file}:{}", number + 1);
        let (number, line) = lines.next().with_context(|| {
            format!("{file}:1: expected the cluster, as {{\"members\": 1, \"clients\": 1}}")
        })?;
        let setup: Setup = serde_json::from_str(line).with_context(|| wrong(number))?;
        let allowed = matches!(setup.members, 1 | 3 | 5) && (1..=64).contains(&setup.clients);
        anyhow::ensure!(
            allowed,
            "{}: allowed: 1, 3 or 5 members, and 1 to 64 clients",
            wrong(number)
        );
        anyhow::ensure!(
            setup.twin.is_none() || (setup.members, setup.clients) == (1, 1),
            "{}: a twin needs one member and one client: with more, responses are not deterministic",
            wrong(number)
        );
        let mut members = setup.members;
        let lines = lines.map(|(number, line)| {
            let line = Line::parse(line).with_context(|| wrong(number))?;
            members += u32::from(line.fault() == Some(Fault::Join));
            anyhow::ensure!(
                (1..=members).contains(&line.member),
                "{}: there is no member {}",
                wrong(number),
                line.member
            );
            if let Some(name) = &line.certificate {
                anyhow::ensure!(
                    setup.certificates && CERTIFICATES.contains(&name.as_str()),
                    "{}: there is no certificate {name:?}: with \"certificates\": true in the first line, {} have one",
                    wrong(number),
                    checker::history::words::and(CERTIFICATES)
                );
            }
            Ok(line)
        });
        let lines = lines.collect::<anyhow::Result<_>>()?;
        Ok(Self { setup, lines })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_round_trips_through_text() {
        let sequence = Sequence {
            setup: Setup {
                flags: vec!["--pre-vote=false".into()],
                ..Setup::of(3, 1)
            },
            lines: vec![
                Line::new(Call::Put, json!({"key": "YQ=="})),
                Line {
                    member: 3,
                    user: Some("alice".into()),
                    ..Line::new(Call::Status, Value::Null)
                },
                Line::of_fault(Fault::Restart, 1),
            ],
        };
        let text = sequence.text();
        assert!(text.contains("\n{\"call\":\"KV/Put\",\"request\":{\"key\":\"YQ==\"}}\n"));
        assert_eq!(Sequence::parse("x.jsonl", &text).unwrap(), sequence);
    }

    #[test]
    fn errors_name_the_line() {
        let setup = r#"{"members":1,"clients":1}"#;
        for (text, says) in [
            (String::new(), "x.jsonl:1: expected the cluster"),
            ("{\"members\":2,\"clients\":1}".into(), "x.jsonl:1: allowed"),
            (
                format!("{setup}\n{{\"call\":\"KV/Pt\"}}"),
                "x.jsonl:2: unknown call \"KV/Pt\"",
            ),
            (
                format!("{setup}\n\n{{\"call\":\"restart\",\"member\":2}}"),
                "x.jsonl:3: there is no member 2",
            ),
            (
                format!(
                    "{setup}\n{}",
                    json!({"call": "KV/Put", "request": {"ky": ""}})
                ),
                "x.jsonl:2: KV/Put does not accept this request",
            ),
            (format!("{setup}\n{{\"cal\":1}}"), "x.jsonl:2"),
            (
                format!("{setup}\n{}", json!({"call": "Watch/Watch", "gateway": {}})),
                "x.jsonl:2: Watch/Watch cannot be sent through the gateway",
            ),
            (
                format!(
                    "{setup}\n{}",
                    json!({"call": "KV/Put", "certificate": "root"})
                ),
                "x.jsonl:2: there is no certificate \"root\"",
            ),
        ] {
            let error = Sequence::parse("x.jsonl", &text).unwrap_err();
            assert!(format!("{error:#}").contains(says), "{error:#}");
        }
    }

    #[test]
    fn placeholders_are_substituted() {
        let names =
            [("revision", 10), ("port1", 2000)].map(|(name, value)| (name.to_owned(), value));
        let names = Placeholders(names.into());
        let given = json!({"revision": "$revision-3", "peerURLs": ["http://127.0.0.1:$port1/x"], "limit": 3, "a": "$b$revision+1"});
        let filled = json!({"revision": "7", "peerURLs": ["http://127.0.0.1:2000/x"], "limit": 3, "a": "$b11"});
        assert_eq!(names.fill(&given), filled);
    }

    #[test]
    fn a_field_is_found_at_any_depth_but_not_in_a_value() {
        let request = serde_json::json!({"success": [{"requestRange": {"key": "sortTarget"}}]});
        let line = Line::new(Call::Txn, request);
        assert!(line.has_field("requestRange") && line.has_field("key"));
        assert!(!line.has_field("sortTarget"));
    }
}
