//! Describes how a recorded response differs from the model's.

use std::fmt;

use history::{Bytes, KeyValue};

/// The part of a recorded response that differs from the model's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DifferenceKind {
    Count,
    More,
    /// A key is returned that does not exist, or is missing although it exists.
    Presence,
    /// A key has the wrong value, revision, version or lease.
    Content,
    /// Key-values are not in the requested order.
    Order,
    /// The previous key-value that a put or delete returned is wrong.
    Previous,
    Deleted,
    /// The request succeeded when it had to fail, or the reverse.
    Refusal,
    Branch,
    /// The response belongs to a different kind of request.
    Shape,
    /// The limit was applied before the sort, so the response has the wrong keys.
    LimitBeforeSort,
}

impl DifferenceKind {
    /// The name of the kind of finding that this difference causes.
    pub fn name(self) -> &'static str {
        match self {
            Self::Count => "count",
            Self::More => "more",
            Self::Presence => "presence",
            Self::Content => "content",
            Self::Order => "order",
            Self::Previous => "previous",
            Self::Deleted => "deleted",
            Self::Refusal => "refusal",
            Self::Branch => "branch",
            Self::Shape => "shape",
            Self::LimitBeforeSort => "limit-before-sort",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Side {
    KeyValue(Option<Box<KeyValue>>),
    Number(i64),
    /// An expected or returned value that is shown as this text.
    Words(&'static str),
}

impl Side {
    pub fn key_value(&self) -> Option<&KeyValue> {
        match self {
            Self::KeyValue(kv) => kv.as_deref(),
            Self::Number(_) | Self::Words(_) => None,
        }
    }
}

/// One difference between a recorded response and the model's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub kind: DifferenceKind,
    /// The key that differs, if the difference concerns one key.
    pub key: Option<Bytes>,
    pub expected: Side,
    pub answered: Side,
}

impl Difference {
    pub fn of(kind: DifferenceKind, expected: Side, answered: Side) -> Self {
        Self {
            kind,
            key: None,
            expected,
            answered,
        }
    }

    /// The name of the key-value field that differs; empty if the difference is not in a field.
    pub fn field(&self) -> &'static str {
        let (Side::KeyValue(Some(own)), Side::KeyValue(Some(answered))) =
            (&self.expected, &self.answered)
        else {
            return "";
        };
        if own.key != answered.key {
            return "";
        }
        // A keys-only response has empty values.
        let value = !answered.value.as_slice().is_empty() && own.value != answered.value;
        [
            ("mod_revision", own.mod_revision != answered.mod_revision),
            (
                "create_revision",
                answered.create_revision != 0 && own.create_revision != answered.create_revision,
            ),
            ("version", own.version != answered.version),
            ("value", value),
            ("lease", own.lease != answered.lease),
        ]
        .into_iter()
        .find_map(|(field, differs)| differs.then_some(field))
        .unwrap_or("value")
    }

    /// Whether this is one of etcd's harmless deviations: a key without its value and lease, or a limit that was applied
    /// before the sort. A response is reported for such a difference only if it has no other.
    pub(crate) fn is_minor(&self) -> bool {
        let is_bare = |kv: &KeyValue| kv.lease == 0 && kv.value.is_empty();
        match self.kind {
            DifferenceKind::Content => {
                self.field() == "lease" && self.answered.key_value().is_some_and(is_bare)
            }
            kind => kind == DifferenceKind::LimitBeforeSort,
        }
    }

    pub(crate) fn of_key(
        kind: DifferenceKind,
        expected: Option<&KeyValue>,
        answered: Option<&KeyValue>,
    ) -> Self {
        Self {
            kind,
            key: expected.or(answered).map(|kv| kv.key.clone()),
            expected: Side::KeyValue(expected.cloned().map(Box::new)),
            answered: Side::KeyValue(answered.cloned().map(Box::new)),
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "expected {}, got {}", self.expected, self.answered)
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeyValue(kv) => f.write_str(&describe(kv.as_deref())),
            Self::Number(number) => write!(f, "{number}"),
            Self::Words(words) => f.write_str(words),
        }
    }
}

/// Describes a key-value for a finding.
pub fn describe(kv: Option<&KeyValue>) -> String {
    let Some(kv) = kv else {
        return "no key-value".to_owned();
    };
    let known = |name: &str, number: i64| match number {
        0 => String::new(),
        number => format!(", {name} {number}"),
    };
    format!(
        "{} = {:?} (mod revision {}{}{}{})",
        kv.key,
        shorten(&kv.value.to_string()),
        kv.mod_revision,
        known("create revision", kv.create_revision),
        known("version", kv.version),
        known("lease", kv.lease),
    )
}

fn shorten(text: &str) -> String {
    const CHARS_MAX: usize = 60;
    if text.chars().count() <= CHARS_MAX {
        return text.to_owned();
    }
    text.chars().take(CHARS_MAX).chain(['…']).collect()
}
