//! Plays a sequence a second time in a way that must not change its answers, and compares them.
//!
//! This needs no model, so it also covers what the checker does not judge: which requests are refused, and the answers
//! about users, roles and leases.

use std::collections::BTreeMap;

use checker::verdict::{Finding, FindingKind, Guarantee, Kind};
use serde_json::{Value, json};

use super::sequence::{Fault, Line, Sequence, Setup, Twin};
use super::state;

/// What a request was answered with.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Answer {
    Accepted(Value),
    Refused(String),
}

/// Definite answers, by the number of their line.
pub(crate) type Answers = BTreeMap<usize, Answer>;

/// The kind of a finding that two stores answer differently.
pub(crate) const STORES_DIFFER: &str = FindingKind::OtherStore.name();

/// Restarts of a twin at most: each takes as long as a hundred requests.
const RESTARTS_MAX: usize = 6;

/// Whether the answers to a request, and to those after it, depend on nothing but the requests before: not on time, or
/// on a number that the store draws.
pub(crate) fn is_repeatable(line: &Line) -> bool {
    let number = |field: &str| line.request[field].as_str()?.parse::<i64>().ok();
    match line.call.as_str() {
        "Lease/LeaseGrant" => {
            number("ID").is_some_and(|id| id != 0) && number("TTL") >= Some(state::SHORT_TTL)
        }
        "Maintenance/Alarm" | "Maintenance/Defragment" => true,
        "KV/RangeStream" => false,
        call => ["KV/", "Lease/", "Auth/"]
            .iter()
            .any(|service| call.starts_with(service)),
    }
}

impl Twin {
    /// The sequence that is played second, and for each of its lines the number of the original.
    pub(super) fn of(&self, first: &Sequence, answers: &Answers) -> (Sequence, Vec<Option<usize>>) {
        let mut lines = Vec::new();
        let every = first.lines.len().div_ceil(RESTARTS_MAX);
        for (number, line) in first.lines.iter().enumerate() {
            let is_refused = matches!(answers.get(&number), Some(Answer::Refused(_)));
            let left = first.lines.len() - 1 - number;
            match self {
                Self::WithoutRefused if is_refused => continue,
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

    /// How many transactions are put around a request.
    fn depth(&self, line: &Line) -> usize {
        match self {
            _ if line.operation().is_none() => 0,
            Self::InTxn => 1,
            Self::InNestedTxn => 2,
            _ => 0,
        }
    }

    /// What is different the second time, in words that follow a verb.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::InTxn => "when requests are sent in a transaction".into(),
            Self::InNestedTxn => "when requests are sent in a nested transaction".into(),
            Self::Restarted => "when the member is restarted between requests".into(),
            Self::WithoutRefused => "when the refused requests are left out".into(),
            Self::EmptyFields => "when empty fields are sent with length 0".into(),
            Self::Store(store) => format!("on {store}"),
        }
    }

    /// The first request that is answered differently. Nothing is compared after one whose outcome is unknown.
    pub(super) fn difference(
        &self,
        lines: &[Line],
        first: &Answers,
        second: &Answers,
    ) -> Option<(usize, (Guarantee, Finding))> {
        let repeatable = lines.iter().take_while(|line| is_repeatable(line));
        for (number, line) in repeatable.enumerate() {
            let one = first.get(&number)?;
            if *self == Self::WithoutRefused && matches!(one, Answer::Refused(_)) {
                continue;
            }
            let (field, one, other) = match (one, second.get(&number)?) {
                // Which of several reasons is named is not specified.
                (Answer::Refused(_), Answer::Refused(_)) => continue,
                (Answer::Refused(why), _) => (
                    format!("not {}", reason(why)),
                    json!(why),
                    json!("accepted"),
                ),
                (_, Answer::Refused(why)) => (reason(why), json!("accepted"), json!(why)),
                // Nor is the order of keys that sort alike.
                _ if matches!(self, Self::Store(_))
                    && line.request.to_string().contains("sortTarget") =>
                {
                    continue;
                }
                (Answer::Accepted(one), Answer::Accepted(other)) => {
                    let other = comparable(&line.call, other, self.depth(line));
                    match state::difference(&comparable(&line.call, one, 0), &other) {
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
        let (call, when) = (&line.call, self.describe());
        let explanation = vec![
            format!("{call} {:.300}", line.request.to_string()),
            format!("as it is: {:.300}", one.to_string()),
            format!("{when}: {:.300}", other.to_string()),
        ];
        let title = format!("{call} is answered differently {when}: {field}");
        let mut finding = Finding::new(title, explanation);
        finding.kind = Some(Kind {
            request: call.clone(),
            // Whichever field of the answer differs, the cause is in how the request was decoded.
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

/// What two clusters have to agree on of an answer that is within so many transactions.
fn comparable(call: &str, answer: &Value, depth: usize) -> Value {
    // Tokens and the ids of members are the cluster's own.
    if call == "Auth/Authenticate" || call.starts_with("Maintenance/") {
        return Value::Null;
    }
    let inner = (0..depth).try_fold(answer, |txn, _| {
        txn["responses"][0].as_object()?.values().next()
    });
    let mut inner = inner.cloned().unwrap_or_default();
    remove_headers(&mut inner);
    if call.starts_with("KV/") {
        inner["revision"] = answer["header"]["revision"].clone();
        return inner;
    }
    state::lasting(call, inner)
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
        Line::new("KV/DeleteRange", json!({"key": "YQ=="}))
    }

    fn field(twin: &Twin, lines: &[Line], first: Answers, second: Answers) -> Option<String> {
        Some(twin.difference(lines, &first, &second)?.1.1.kind?.field)
    }

    #[test]
    fn an_answer_in_a_transaction_is_compared_with_the_one_alone() {
        let alone = json!({"header": {"revision": "3", "memberId": "1"}, "deleted": "1"});
        let differs = |revision: &str, deleted: &str| {
            let inner = json!({"responseDeleteRange": {"header": {}, "deleted": deleted}});
            let within = json!({"header": {"revision": revision}, "responses": [inner]});
            let [first, second] =
                [alone.clone(), within].map(|one| [(0, Answer::Accepted(one))].into());
            field(&Twin::InTxn, &[delete()], first, second)
        };
        assert_eq!(differs("3", "1"), None);
        assert_eq!(differs("3", "2").unwrap(), "deleted");
        assert_eq!(differs("4", "1").unwrap(), "revision");
    }

    #[test]
    fn nothing_is_compared_after_an_unknown_outcome_or_a_lease_that_may_expire() {
        let (yes, no) = (
            || Answer::Accepted(json!({})),
            || Answer::Refused("no".into()),
        );
        let first = || Answers::from([(0, yes()), (1, yes())]);
        let second = || Answers::from([(0, yes()), (1, no())]);
        let grant = |ttl| {
            [
                Line::new("Lease/LeaseGrant", json!({"ID": "1", "TTL": ttl})),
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
