//! Recognises requests that would trigger a finding again, so that the hunt can avoid them and find other bugs.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::calls::Call;
use serde_json::{Value, json};

use crate::hunter::draw;
use runner::sequence::{Line, LineAction, Sequence, Setup};

/// A shrunk sequence of at most this many requests and faults is assumed to trigger only one bug.
pub(crate) const FEW: usize = 4;

/// Requests of some shape are too common to avoid if they make up this percentage of their gRPC method's requests.
const COMMON_PERCENT: usize = 35;

/// A sample of generated requests, for estimating how often requests with a given set of fields are generated.
static SAMPLE: LazyLock<Vec<RequestShape>> = LazyLock::new(|| {
    let drawn = (0..20).flat_map(|seed| {
        draw::sequence(&Default::default(), seed, Setup::of(1, 1), 150, |_| false).lines
    });
    drawn.map(|line| RequestShape::of(&line)).collect()
});

/// A normalized request. Key-value operations are flattened, so it does not matter how they are nested in transactions.
#[derive(Clone, Debug)]
pub struct RequestShape {
    action: LineAction,
    request: Value,
}

impl RequestShape {
    pub(crate) fn of(line: &Line) -> Self {
        let Some(operation) = line.operation() else {
            return Self {
                action: line.action,
                request: line.request.clone(),
            };
        };
        let mut parts = Vec::new();
        flatten(&json!({operation: line.request}), &mut parts);
        Self {
            action: LineAction::Call(Call::Txn),
            request: parts.into(),
        }
    }

    /// Whether `other` has all the fields of this shape. A shape without fields matches only requests without fields.
    pub(crate) fn is_in(&self, other: &Self) -> bool {
        let is_bare = |shape: &Self| size(&shape.request) <= 1;
        self.action == other.action
            && has(&other.request, &self.request)
            && (!is_bare(self) || is_bare(other))
    }

    /// The percentage of generated requests to the same method that have all the fields of this request.
    fn share(&self) -> usize {
        let same = SAMPLE.iter().filter(|other| other.action == self.action);
        let all = same.clone().count().max(1);
        100 * same.filter(|other| self.is_in(other)).count() / all
    }

    /// Whether requests of this shape are generated so often that avoiding them would leave too much untested.
    pub(crate) fn is_common(&self) -> bool {
        self.share() >= COMMON_PERCENT
    }
}

/// The likely trigger in a shrunk sequence: its rarest request, or the last one on a tie.
pub(crate) fn trigger(sequence: &Sequence) -> Option<&Line> {
    let requests = sequence.lines.iter().filter(|line| line.fault().is_none());
    requests
        .rev()
        .min_by_key(|line| RequestShape::of(line).share().min(COMMON_PERCENT))
}

pub(crate) fn ends_with_trigger(sequence: &Sequence) -> bool {
    trigger(sequence) == sequence.last_request()
}

/// Whether two shrunk sequences probably trigger the same bug: their rarest requests are alike, and uncommon.
pub(crate) fn have_one_cause(one: &Sequence, other: &Sequence) -> bool {
    let shape =
        |of: &Sequence| (of.lines.len() <= FEW).then(|| trigger(of).map(RequestShape::of))?;
    let both = shape(one).zip(shape(other));
    both.is_some_and(|(one, other)| !one.is_common() && one.is_in(&other) && other.is_in(&one))
}

/// Collects the leaf operations of an operation. Comparisons are ignored, since they only select a branch.
fn flatten(operation: &Value, parts: &mut Vec<Value>) {
    let Some(txn) = operation.get("requestTxn") else {
        return parts.push(operation.clone());
    };
    let before = parts.len();
    for branch in ["success", "failure"] {
        for inner in txn[branch].as_array().into_iter().flatten() {
            flatten(inner, parts);
        }
    }
    if parts.len() == before {
        parts.push(operation.clone());
    }
}

/// The number of nodes in a JSON value, not counting those with default values.
fn size(value: &Value) -> usize {
    match value {
        Value::Object(fields) => 1 + fields.values().map(size).sum::<usize>(),
        Value::Array(list) => 1 + list.iter().map(size).sum::<usize>(),
        Value::Null | Value::Bool(false) => 0,
        Value::String(text) if text.is_empty() || text == "0" => 0,
        _ => 1,
    }
}

fn has(value: &Value, part: &Value) -> bool {
    match (value, part) {
        (_, Value::Null) => true,
        (Value::Object(fields), Value::Object(parts)) => parts
            .iter()
            .all(|(name, part)| fields.get(name).is_some_and(|value| has(value, part))),
        (Value::Array(list), Value::Array(parts)) => parts
            .iter()
            .all(|part| list.iter().any(|value| has(value, part))),
        (Value::String(text), Value::String(part)) => {
            text == part || category(text) == category(part)
        }
        _ => value == part,
    }
}

/// Maps any generated key, value or lease ID to its category, and a placeholder to its name. Other strings are unchanged.
fn category(text: &str) -> &str {
    if let Some(name) = text.strip_prefix('$') {
        let end = name.find(|c: char| !c.is_ascii_alphabetic());
        return &name[..end.unwrap_or(name.len())];
    }
    let bytes = STANDARD.decode(text).unwrap_or_default();
    let numbered = |letter: u8| {
        let digits = bytes
            .strip_prefix(&[letter])
            .filter(|digits| !digits.is_empty());
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_digit))
    };
    match text.parse() {
        Ok(101..=103) => "a lease",
        _ if numbered(b'k') => "a key",
        _ if numbered(b'v') => "a value",
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(number: u32, lease: Option<&str>) -> Line {
        let key = STANDARD.encode(format!("k{number:02}"));
        let mut line = Line::new(Call::Put, json!({"key": key}));
        if let Some(lease) = lease {
            line.request["lease"] = lease.into();
        }
        line
    }

    fn of(lines: &[Line]) -> Sequence {
        Sequence {
            setup: Setup::of(1, 1),
            lines: lines.to_vec(),
        }
    }

    #[test]
    fn a_trigger_matches_similar_requests() {
        let sequence = of(&[put(1, Some("101")).in_txn(), put(1, None)]);
        let shape = RequestShape::of(trigger(&sequence).unwrap());
        let is_in = |line: Line| shape.is_in(&RequestShape::of(&line));
        assert!(is_in(put(7, Some("103"))));
        assert!(is_in(put(7, Some("103")).in_txn().in_txn()));
        assert!(!is_in(put(7, None).in_txn()));
        assert!(!is_in(Line::new(
            Call::Put,
            json!({"key": "AA==", "lease": "101"})
        )));
    }

    #[test]
    fn a_trigger_may_need_further_requests() {
        let (unusual, usual) = (put(1, Some("101")), put(1, None));
        assert!(ends_with_trigger(&of(&[usual.clone(), unusual.clone()])));
        assert!(!ends_with_trigger(&of(&[unusual, usual])));
    }

    #[test]
    fn long_or_ordinary_sequences_are_not_assumed_to_share_a_cause() {
        let leased = of(&[put(1, Some("101"))]);
        assert!(have_one_cause(
            &leased,
            &of(&[put(2, Some("102")).in_txn()])
        ));
        let mut many = leased.clone();
        many.lines.extend([(); FEW].map(|()| put(1, None)));
        assert!(!have_one_cause(&leased, &many));
        let plain = of(&[put(1, None)]);
        assert!(!have_one_cause(&plain, &plain));
    }

    #[test]
    fn request_without_fields_matches_only_requests_with_default_fields() {
        let shape = |request| RequestShape::of(&Line::new(Call::LeaseRevoke, request));
        assert!(shape(json!({})).is_in(&shape(json!({"ID": "0"}))));
        assert!(!shape(json!({})).is_in(&shape(json!({"ID": "101"}))));
    }
}
