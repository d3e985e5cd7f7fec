//! Runs a variant of a sequence (its twin) that must get the same responses, and compares the two.
//!
//! This needs no model, so it also covers what the checker does not: which requests are rejected, and responses about
//! users, roles and leases.

use std::collections::BTreeMap;

use checker::verdict::{Finding, FindingKind, Guarantee, Kind};
use client::calls::{Call, GrpcService};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::judging::expiry::SHORT_TTL;
use crate::member_state::differing_fields;

use crate::judging::state;
use crate::sequence::{Fault, Line, Sequence, Setup, Twin};

/// The response to a request, or the error message if it was rejected.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TwinResponse {
    Accepted(Value),
    Rejected(String),
}

/// Responses that do not depend on timing, by line index.
pub type Responses = BTreeMap<usize, TwinResponse>;

/// The responses to a sequence and to its twin, by the index of the line in the sequence.
#[derive(Debug, Serialize, Deserialize)]
pub struct TwinRecord {
    twin: Twin,
    lines: Vec<Line>,
    first: Responses,
    second: Responses,
}

impl TwinRecord {
    pub fn new(
        twin: Twin,
        mut lines: Vec<Line>,
        mut first: Responses,
        mut second: Responses,
    ) -> Self {
        for response in first.values_mut().chain(second.values_mut()) {
            if let TwinResponse::Accepted(body) = response {
                state::shorten(body);
            }
        }
        for line in &mut lines {
            state::shorten(&mut line.request);
        }
        Self {
            twin,
            lines,
            first,
            second,
        }
    }

    /// The first line whose responses differ, and the violation.
    pub fn difference(&self) -> Option<(usize, (Guarantee, Finding))> {
        self.twin.difference(&self.lines, &self.first, &self.second)
    }
}

/// The finding kind for two stores whose responses differ.
pub const STORES_DIFFER: &str = FindingKind::OtherStore.name();

/// The maximum number of restarts added to the second run of a sequence. Each takes as long as a hundred requests.
const RESTARTS_MAX: usize = 6;

/// Whether responses remain deterministic from this request on: they depend only on earlier requests, not on time or on
/// random IDs.
pub fn is_repeatable(line: &Line) -> bool {
    let number = |field: &str| line.request[field].as_str()?.parse::<i64>().ok();
    let Some(call) = line.call() else {
        return false;
    };
    match call {
        Call::LeaseGrant => {
            number("ID").is_some_and(|id| id != 0) && number("TTL") >= Some(SHORT_TTL)
        }
        Call::Alarm | Call::Defragment => true,
        Call::RangeStream => false,
        _ => matches!(
            call.service(),
            GrpcService::KV | GrpcService::Lease | GrpcService::Auth
        ),
    }
}

impl Twin {
    /// Builds the variant of the sequence for the second run. Each of its lines comes with the index of the original
    /// line.
    pub fn of(&self, first: &Sequence, responses: &Responses) -> (Sequence, Vec<Option<usize>>) {
        let mut lines = Vec::new();
        let every = first.lines.len().div_ceil(RESTARTS_MAX);
        for (number, line) in first.lines.iter().enumerate() {
            let is_rejected = matches!(responses.get(&number), Some(TwinResponse::Rejected(_)));
            let left = first.lines.len() - 1 - number;
            match self {
                Self::WithoutRefused if is_rejected => continue,
                Self::Restarted if number > 0 && left.is_multiple_of(every) => {
                    lines.push((Line::of_fault(Fault::Restart, 1), None));
                }
                _ => {}
            }
            let wrapped = (0..self.depth(line)).fold(line.clone(), |line, _| line.in_txn());
            lines.push((wrapped, Some(number)));
        }
        let (lines, numbers) = lines.into_iter().unzip();
        let setup = Setup {
            twin: None,
            empty_fields: *self == Self::EmptyFields,
            ..first.setup.clone()
        };
        (Sequence { setup, lines }, numbers)
    }

    /// The number of transactions that a request is wrapped in.
    fn depth(&self, line: &Line) -> usize {
        match self {
            _ if line.operation().is_none() => 0,
            Self::InTxn => 1,
            Self::InNestedTxn => 2,
            _ => 0,
        }
    }

    /// Describes how the second run of the sequence differs from the first, as a phrase that can follow a verb.
    pub fn describe(&self) -> String {
        match self {
            Self::InTxn => "when requests are sent in a transaction".into(),
            Self::InNestedTxn => "when requests are sent in a nested transaction".into(),
            Self::Restarted => "when the member is restarted between requests".into(),
            Self::WithoutRefused => "when the rejected requests are left out".into(),
            Self::EmptyFields => "when empty fields are sent with length 0".into(),
            Self::Store(store) => format!("on {store}"),
        }
    }

    /// The first request whose responses differ. Nothing is compared after a request whose outcome is unknown.
    fn difference(
        &self,
        lines: &[Line],
        first: &Responses,
        second: &Responses,
    ) -> Option<(usize, (Guarantee, Finding))> {
        let repeatable = lines.iter().take_while(|line| is_repeatable(line));
        for (number, line) in repeatable.enumerate() {
            let one = first.get(&number)?;
            if *self == Self::WithoutRefused && matches!(one, TwinResponse::Rejected(_)) {
                continue;
            }
            let (field, one, other) = match (one, second.get(&number)?) {
                // etcd does not specify which of several applicable errors it returns.
                (TwinResponse::Rejected(_), TwinResponse::Rejected(_)) => continue,
                (TwinResponse::Rejected(why), _) => (
                    format!("not {}", reason(why)),
                    json!(why),
                    json!("accepted"),
                ),
                (_, TwinResponse::Rejected(why)) => (reason(why), json!("accepted"), json!(why)),
                // Nor does it specify the order of keys that compare equal in a sort.
                _ if matches!(self, Self::Store(_)) && line.has_field("sortTarget") => {
                    continue;
                }
                (TwinResponse::Accepted(one), TwinResponse::Accepted(other)) => {
                    let call = line.call()?;
                    let other = comparable(call, other, self.depth(line));
                    match differing_fields(&comparable(call, one, 0), &other).next() {
                        Some(difference) => difference,
                        None => continue,
                    }
                }
            };
            return Some((number, self.finding(line, field, &one, &other)));
        }
        None
    }

    fn finding(
        &self,
        line: &Line,
        field: String,
        one: &Value,
        other: &Value,
    ) -> (Guarantee, Finding) {
        let (guarantee, kind) = match self {
            Self::InTxn | Self::InNestedTxn => (Guarantee::Linearizable, FindingKind::InTxn),
            Self::Restarted => (Guarantee::Durable, FindingKind::Restarted),
            Self::WithoutRefused => (Guarantee::RefusedHasNoEffect, FindingKind::WithoutRefused),
            Self::EmptyFields => (Guarantee::Linearizable, FindingKind::EmptyFields),
            Self::Store(_) => (Guarantee::Converges, FindingKind::OtherStore),
        };
        let (call, when) = (line.action, self.describe());
        let explanation = vec![
            format!("{call} {:.300}", line.request.to_string()),
            format!("originally: {:.300}", one.to_string()),
            format!("{when}: {:.300}", other.to_string()),
        ];
        let title = format!("the response to {call} differs {when}: {field}");
        let mut finding = Finding::new(title, explanation);
        finding.kind = Some(Kind {
            request: call.to_string(),
            // Whichever response field differs, the cause is in how the request was decoded.
            field: if *self == Self::EmptyFields {
                String::new()
            } else {
                field
            },
            ..Kind::new(kind)
        });
        (guarantee, finding)
    }
}

fn reason(refusal: &str) -> String {
    refusal.trim_start_matches("etcdserver: ").to_owned()
}

/// The part of a response that must be equal on both clusters, unwrapped from `depth` transactions.
pub fn comparable(call: Call, response: &Value, depth: usize) -> Value {
    // Tokens and member IDs differ between clusters.
    if call == Call::Authenticate || call.service() == GrpcService::Maintenance {
        return Value::Null;
    }
    let inner = (0..depth).try_fold(response, |txn, _| {
        txn["responses"][0].as_object()?.values().next()
    });
    let mut inner = inner.cloned().unwrap_or_default();
    remove_headers(&mut inner);
    if call.service() == GrpcService::KV {
        inner["revision"] = response["header"]["revision"].clone();
        return inner;
    }
    state::without_volatile_fields(call, inner)
}

fn remove_headers(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.remove("header");
            fields.values_mut().for_each(remove_headers);
        }
        Value::Array(list) => list.iter_mut().for_each(remove_headers),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delete() -> Line {
        Line::new(Call::DeleteRange, json!({"key": "YQ=="}))
    }

    fn field(twin: &Twin, lines: &[Line], first: Responses, second: Responses) -> Option<String> {
        Some(twin.difference(lines, &first, &second)?.1.1.kind?.field)
    }

    #[test]
    fn response_inside_a_transaction_is_compared_with_the_standalone_response() {
        let alone = json!({"header": {"revision": "3", "memberId": "1"}, "deleted": "1"});
        let differs = |revision: &str, deleted: &str| {
            let inner = json!({"responseDeleteRange": {"header": {}, "deleted": deleted}});
            let within = json!({"header": {"revision": revision}, "responses": [inner]});
            let [first, second] = [alone.clone(), within]
                .map(|response| [(0, TwinResponse::Accepted(response))].into());
            field(&Twin::InTxn, &[delete()], first, second)
        };
        assert_eq!(differs("3", "1"), None);
        assert_eq!(differs("3", "2").unwrap(), "deleted");
        assert_eq!(differs("4", "1").unwrap(), "revision");
    }

    #[test]
    fn nothing_is_compared_after_an_unknown_outcome_or_a_lease_that_may_expire() {
        let (yes, no) = (
            || TwinResponse::Accepted(json!({})),
            || TwinResponse::Rejected("no".into()),
        );
        let first = || Responses::from([(0, yes()), (1, yes())]);
        let second = || Responses::from([(0, yes()), (1, no())]);
        let grant = |ttl| {
            [
                Line::new(Call::LeaseGrant, json!({"ID": "1", "TTL": ttl})),
                delete(),
            ]
        };
        let twin = Twin::Restarted;
        assert_eq!(
            field(&twin, &grant("600"), first(), second()).unwrap(),
            "no"
        );
        assert_eq!(field(&twin, &grant("2"), first(), second()), None);
        assert_eq!(
            field(&twin, &grant("600"), first(), [(1, no())].into()),
            None
        );
    }
}
