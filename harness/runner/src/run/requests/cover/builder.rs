//! Collects the lines of a covering sequence, and leaves out those that must not be sent.

use std::collections::BTreeMap;

use client::calls::{Call, GrpcService};
use scenarios::plan::Plan;
use scenarios::stream::Stream;
use serde_json::{Value, json};

use super::{Case, CaseKind};
use crate::run::requests::avoid::{KnownTriggers, is_recorded};
use crate::run::requests::support::{Support, has_gateway};
use crate::sequence::{Fault, Line, Setup, base64};

/// Stands for a value that no other request writes, by which the checker identifies the write. It is valid base64.
pub(super) const NEW_VALUE: &str = "bmV3";

/// The headers that HTTP clients commonly send, and that the gateway does not need.
const OPTIONAL_HEADERS: [(&str, &str); 3] = [
    ("accept", "application/json"),
    ("content-type", "application/json"),
    ("user-agent", "gauntlet"),
];

/// The share of the cases that [`Builder::vary`] sends through the gateway.
const GATEWAY_SHARE: f64 = 0.25;

/// The share of the options and transactions that a cluster of several members gets. Each member evaluates them alone.
const CLUSTER_SHARE: f64 = 0.25;

pub(super) struct Builder<'a> {
    pub(super) stream: Stream,
    pub(super) setup: &'a Setup,
    pub(super) triggers: KnownTriggers,
    support: &'a Support,
    has_gateway: bool,
    lines: Vec<Line>,
    cases: Vec<Case>,
    numbers: u32,
    restarts: u32,
}

impl<'a> Builder<'a> {
    pub(super) fn new(plan: &Plan, support: &'a Support, setup: &'a Setup) -> Self {
        Self {
            stream: Stream::new(plan.seed, "requests/cover"),
            setup,
            triggers: KnownTriggers::of(plan),
            support,
            has_gateway: has_gateway(plan),
            lines: Vec::new(),
            cases: Vec::new(),
            numbers: 0,
            restarts: 0,
        }
    }

    pub(super) fn finish(self) -> (Vec<Line>, Vec<Case>) {
        (self.lines, self.cases)
    }

    /// A number that no earlier call has returned.
    pub(super) fn next_number(&mut self) -> u32 {
        self.numbers += 1;
        self.numbers
    }

    pub(super) fn can_send(&self, line: &Line) -> bool {
        self.support.fit(line).as_ref() == Some(line)
            && (self.has_gateway || line.gateway.is_none())
            && (self.setup.certificates || line.certificate.is_none())
            && !line.is_disruptive()
            && is_recorded(line)
            && !self.triggers.contains(line)
    }

    /// Adds a case, unless one of its requests cannot be sent. `between` follows each request.
    pub(super) fn add_case(&mut self, kind: CaseKind, requests: &[Line], between: &[Line]) -> bool {
        let can_send = requests.iter().all(|line| self.can_send(line));
        let mut lines = Vec::new();
        if can_send {
            for line in requests {
                lines.push(self.lines.len());
                let member = self.any_member();
                self.push(line, member);
                self.add(between);
            }
        }
        self.cases.push(Case { kind, lines });
        can_send
    }

    /// The requests that this run sends of many similar cases. The others count as not covered.
    pub(super) fn sample(&mut self, kind: CaseKind, mut requests: Vec<Value>) -> Vec<Value> {
        let all = requests.len();
        if self.setup.members > 1 {
            requests.retain(|_| self.stream.chance(CLUSTER_SHARE));
        }
        let omitted = (requests.len()..all).map(|_| Case {
            kind,
            lines: Vec::new(),
        });
        self.cases.extend(omitted);
        requests
    }

    /// Adds requests that prepare or observe cases, each for a random member.
    pub(super) fn add(&mut self, requests: &[Line]) {
        for line in requests {
            let member = self.any_member();
            self.add_for(member, std::slice::from_ref(line));
        }
    }

    pub(super) fn add_for(&mut self, member: u32, requests: &[Line]) {
        for line in requests {
            if self.can_send(line) {
                self.push(line, member);
            }
        }
    }

    /// Restarts the members in turn, one for each call. Returns the member.
    pub(super) fn restart(&mut self) -> u32 {
        let member = 1 + self.restarts % self.setup.members;
        self.restarts += 1;
        self.lines.push(Line::of_fault(Fault::Restart, member));
        member
    }

    /// Sends some requests through the gateway, with a random choice of headers.
    pub(super) fn vary(&mut self, mut line: Line) -> Line {
        if self.stream.chance(GATEWAY_SHARE) && self.has_gateway && line.can_use_gateway() {
            let mut headers = optional_headers();
            headers.retain(|_, _| self.stream.chance(0.5));
            line.gateway = Some(headers);
        }
        line
    }

    fn any_member(&mut self) -> u32 {
        1 + self.stream.below(self.setup.members.into()) as u32
    }

    fn push(&mut self, line: &Line, member: u32) {
        let mut line = Line {
            member,
            ..line.clone()
        };
        self.set_new_values(&mut line.request);
        let changes_members = line.is_to(GrpcService::Cluster) && !line.is_call(Call::MemberList);
        self.lines.push(line);
        // Raft drops a membership change unless the leader has applied the previous one.
        if changes_members && self.setup.members > 1 {
            let list = [Line::new(Call::MemberList, json!({"linearizable": true}))];
            for member in 1..=self.setup.members {
                self.add_for(member, &list);
            }
        }
    }

    fn set_new_values(&mut self, value: &mut Value) {
        match value {
            Value::String(text) if text == NEW_VALUE => {
                // The first letter makes the order of the values differ from that of the writes.
                let letter = char::from(b'a' + self.stream.below(26) as u8);
                *value = base64(format!("{letter}{}", self.next_number()));
            }
            Value::Array(list) => list.iter_mut().for_each(|item| self.set_new_values(item)),
            Value::Object(fields) => {
                for field in fields.values_mut() {
                    self.set_new_values(field);
                }
            }
            _ => {}
        }
    }
}

pub(super) fn optional_headers() -> BTreeMap<String, String> {
    let headers = OPTIONAL_HEADERS.into_iter();
    headers
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}
