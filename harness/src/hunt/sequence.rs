//! Sequences of requests as text: a line of JSON for each, whose `request` curl can send as it is.
//!
//! The first line has the cluster. Values that only a running cluster has are given by name: `$revision` is the
//! newest that was seen, `$compacted` the last that was compacted at, `$member1` the id of the first member, `$added` that
//! of the last one that a request added, `$peer1` the first member's peer port, `$port1` a port that nobody listens on;
//! the first two with a difference, as `$revision-3`. A line may also be a [`Fault`].

use std::collections::BTreeMap;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::calls;

/// What a sequence is played on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Setup {
    pub(crate) members: u32,
    /// Clients that share the requests; one sends them in order.
    pub(crate) clients: u32,
    /// Further flags of every member.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) flags: Vec<String>,
    /// Entries after which a member takes a snapshot; whoever is far behind gets it then. Not by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) snapshot_count: Option<u64>,
    /// The store that every second member runs, where that is another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mixed: Option<String>,
    /// Empty fields are sent with length 0, and not left out. Records cannot say that, and have no requests then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) empty_fields: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) twin: Option<Twin>,
}

/// How a sequence is played a second time, on a fresh cluster, where it has to get the same answers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Twin {
    InTxn,
    InNestedTxn,
    Restarted,
    WithoutRefused,
    EmptyFields,
    /// On another store, as `--store` names it.
    Store(String),
}

/// Whether the member with this number, counted from 1, runs [`Setup::mixed`].
pub(crate) fn runs_second_store(number: u32) -> bool {
    number.is_multiple_of(2)
}

impl Setup {
    /// So many members and clients, and nothing else.
    pub(crate) fn of(members: u32, clients: u32) -> Self {
        Self {
            members,
            clients,
            flags: Vec::new(),
            snapshot_count: None,
            mixed: None,
            empty_fields: false,
            twin: None,
        }
    }

    /// The second store that it needs.
    pub(crate) fn other_store(&self) -> Option<&str> {
        match &self.twin {
            Some(Twin::Store(store)) => Some(store),
            _ => self.mixed.as_deref(),
        }
    }
}

/// A call that is none. Only one member at a time is killed, paused or cut off: the others have a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The member is killed and started again.
    Restart,
    /// The same while the requests before it are under way: so many `micros` after they were sent.
    Crash,
    /// The member is killed until `heal`.
    Kill,
    /// The member is stopped by a signal until `heal`.
    Pause,
    /// The other members do not reach it until `heal`; clients do.
    Cut,
    /// Ends the fault that goes on.
    Heal,
    /// Half a second passes: leases end, and members elect another leader.
    Wait,
    /// A learner joins, as the member after the last.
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

    pub(crate) fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }
}

/// The request for all keys, and of a deletion or a watch of them.
pub(super) fn all_keys() -> Value {
    json!({"key": "AA==", "rangeEnd": "AA=="})
}

/// A request, or a fault.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Line {
    /// As `KV/Put`, or the name of a [`Fault`].
    pub(crate) call: String,
    /// The member that is asked, counted from 1.
    #[serde(default = "first", skip_serializing_if = "is_first")]
    pub(crate) member: u32,
    /// Whose token goes with it: nobody's where it is empty, and root's where it is not given and auth is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub(crate) request: Value,
}

fn first() -> u32 {
    1
}

fn is_first(member: &u32) -> bool {
    *member == 1
}

/// Calls that can be operations of a transaction, with their names there.
pub(super) const OPERATIONS: [(&str, &str); 4] = [
    ("KV/Range", "requestRange"),
    ("KV/Put", "requestPut"),
    ("KV/DeleteRange", "requestDeleteRange"),
    ("KV/Txn", "requestTxn"),
];

impl Line {
    pub(crate) fn new(call: &str, request: Value) -> Self {
        Self {
            call: call.to_owned(),
            member: 1,
            user: None,
            request,
        }
    }

    pub(crate) fn of_fault(fault: Fault, member: u32) -> Self {
        Self {
            member,
            ..Self::new(fault.name(), Value::Null)
        }
    }

    pub(crate) fn fault(&self) -> Option<Fault> {
        let mut all = Fault::ALL.into_iter();
        all.find_map(|(name, fault)| (name == self.call).then_some(fault))
    }

    /// Its name as an operation of a transaction, if it can be one.
    pub(super) fn operation(&self) -> Option<&'static str> {
        let mut all = OPERATIONS.into_iter();
        all.find_map(|(call, name)| (call == self.call).then_some(name))
    }

    /// A transaction of this request alone, if it can be in one.
    pub(super) fn in_txn(self) -> Self {
        let Some(name) = self.operation() else {
            return self;
        };
        Self {
            call: "KV/Txn".into(),
            request: json!({"success": [{name: self.request}]}),
            ..self
        }
    }

    /// The user that it gives a password, and the password.
    pub(super) fn sets_password(&self) -> Option<(&str, &str)> {
        let sets = ["Auth/UserAdd", "Auth/UserChangePassword"].contains(&self.call.as_str());
        let text = |field: &str| self.request[field].as_str().unwrap_or_default();
        sets.then(|| (text("name"), text("password")))
    }

    /// Whether a cluster may not serve any more after it, by design: a member that runs is removed or given another
    /// address, or a voter is added that nobody starts.
    pub(crate) fn unsettles(&self) -> bool {
        let id = self.request["ID"].as_str();
        let of_running = id.is_some_and(|id| id.starts_with("$member"));
        match self.call.as_str() {
            "Cluster/MemberRemove" | "Cluster/MemberUpdate" => of_running,
            "Cluster/MemberAdd" => self.request["isLearner"] != true,
            _ => false,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sequence {
    pub(crate) setup: Setup,
    pub(crate) lines: Vec<Line>,
}

impl Sequence {
    /// Leaves out the lines for members that have not joined: they would not be sent, and no file may have them.
    pub(super) fn drop_absent(&mut self) {
        let mut members = self.setup.members;
        self.lines.retain_mut(|line| {
            if line.fault() == Some(Fault::Join) {
                members += 1;
                line.member = members;
            }
            line.member <= members
        });
    }

    pub(crate) fn last_request(&self) -> Option<&Line> {
        self.lines.iter().rfind(|line| line.fault().is_none())
    }

    pub(crate) fn text(&self) -> String {
        let json = |error| unreachable!("plain data: {error}");
        let mut text = serde_json::to_string(&self.setup).unwrap_or_else(json);
        for line in &self.lines {
            text.push('\n');
            text.push_str(&serde_json::to_string(line).unwrap_or_else(json));
        }
        text.push('\n');
        text
    }

    /// Reads the text of a file that is called so. The error has its line.
    pub(crate) fn parse(file: &str, text: &str) -> anyhow::Result<Self> {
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
            "{}: a twin needs one member and one client: answers of more differ by chance",
            wrong(number)
        );
        let mut members = setup.members;
        let names = Names::any();
        let lines = lines.map(|(number, line)| {
            let line: Line = serde_json::from_str(line).with_context(|| wrong(number))?;
            let known = line.fault().is_some() || calls::find(&line.call).is_some();
            anyhow::ensure!(known, "{}: there is no call {:?}", wrong(number), line.call);
            if let Some(call) = calls::find(&line.call) {
                let encoded = call.encode(&names.fill(&line.request));
                encoded
                    .map_err(anyhow::Error::msg)
                    .with_context(|| wrong(number))?;
            }
            members += u32::from(line.fault() == Some(Fault::Join));
            anyhow::ensure!(
                (1..=members).contains(&line.member),
                "{}: there is no member {}",
                wrong(number),
                line.member
            );
            Ok(line)
        });
        let lines = lines.collect::<anyhow::Result<_>>()?;
        Ok(Self { setup, lines })
    }
}

/// What names in requests stand for at some moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names(pub(crate) BTreeMap<String, i128>);

impl Names {
    /// Some value for each name: what a request is made of does not depend on it.
    pub(super) fn any() -> Self {
        let members = (1..=9).map(|number| format!("member{number}"));
        let ports = (1..=3).map(|number| format!("port{number}"));
        let names = ["revision", "compacted", "added", "peer1"]
            .map(str::to_owned)
            .into_iter();
        let names = names.chain(members).chain(ports);
        Self(names.map(|name| (name, 20)).collect())
    }

    /// The request with values for names.
    pub(crate) fn fill(&self, request: &Value) -> Value {
        match request {
            Value::String(text) => self
                .replace(text, |name, difference| {
                    self.0[name].saturating_add(difference).to_string()
                })
                .into(),
            Value::Array(list) => list.iter().map(|one| self.fill(one)).collect(),
            Value::Object(fields) => {
                let fields = fields.iter();
                let filled = fields.map(|(name, value)| (name.clone(), self.fill(value)));
                Value::Object(filled.collect())
            }
            other => other.clone(),
        }
    }

    /// Replaces each name in a text, and the difference after it.
    pub(super) fn replace(&self, text: &str, by: impl Fn(&str, i128) -> String) -> String {
        let mut filled = String::new();
        let mut rest = text;
        while let Some(at) = rest.find('$') {
            let (before, after) = rest.split_at(at);
            filled.push_str(before);
            let name = after[1..].split(|c: char| !c.is_ascii_alphanumeric());
            let name = name.clone().next().unwrap_or_default();
            if !self.0.contains_key(name) {
                filled.push('$');
                rest = &after[1..];
                continue;
            }
            rest = &after[1 + name.len()..];
            let sign = rest.starts_with(['+', '-']);
            let digits = rest.get(1..).filter(|_| sign).map_or(0, |rest| {
                rest.bytes().take_while(u8::is_ascii_digit).count()
            });
            let (difference, left) = match digits {
                0 => (0, rest),
                digits => (rest[..=digits].parse().unwrap_or(0), &rest[1 + digits..]),
            };
            filled.push_str(&by(name, difference));
            rest = left;
        }
        filled + rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sequence_is_read_as_it_was_written() {
        let sequence = Sequence {
            setup: Setup {
                flags: vec!["--pre-vote=false".into()],
                ..Setup::of(3, 1)
            },
            lines: vec![
                Line::new("KV/Put", json!({"key": "YQ=="})),
                Line {
                    member: 3,
                    user: Some("alice".into()),
                    ..Line::new("Maintenance/Status", Value::Null)
                },
                Line::of_fault(Fault::Restart, 1),
            ],
        };
        let text = sequence.text();
        assert!(text.contains("\n{\"call\":\"KV/Put\",\"request\":{\"key\":\"YQ==\"}}\n"));
        assert_eq!(Sequence::parse("x.jsonl", &text).unwrap(), sequence);
    }

    #[test]
    fn what_is_wrong_is_named_by_line() {
        let setup = r#"{"members":1,"clients":1}"#;
        for (text, says) in [
            (String::new(), "x.jsonl:1: expected the cluster"),
            ("{\"members\":2,\"clients\":1}".into(), "x.jsonl:1: allowed"),
            (
                format!("{setup}\n{{\"call\":\"KV/Pt\"}}"),
                "x.jsonl:2: there is no call \"KV/Pt\"",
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
                "x.jsonl:2: KV/Put takes no such request",
            ),
            (format!("{setup}\n{{\"cal\":1}}"), "x.jsonl:2"),
        ] {
            let error = Sequence::parse("x.jsonl", &text).unwrap_err();
            assert!(format!("{error:#}").contains(says), "{error:#}");
        }
    }

    #[test]
    fn names_stand_for_numbers_of_the_moment() {
        let names =
            [("revision", 10), ("port1", 2000)].map(|(name, value)| (name.to_owned(), value));
        let names = Names(names.into());
        let given = json!({"revision": "$revision-3", "peerURLs": ["http://127.0.0.1:$port1/x"], "limit": 3, "a": "$b$revision+1"});
        let filled = json!({"revision": "7", "peerURLs": ["http://127.0.0.1:2000/x"], "limit": 3, "a": "$b11"});
        assert_eq!(names.fill(&given), filled);
    }
}
