//! Compares a response with the fields that a user expects of it.
//!
//! Protobuf cannot tell a missing field from one with its default value. So the user's JSON says which fields count, and
//! the message parsed from it has their values.

use checker::history::Bytes;
use checker::history::words::count;
use prost_reflect::{DynamicMessage, FieldDescriptor, ReflectMessage as _, Value as Field};
use serde_json::Value;

use crate::calls::Call;

/// The lists in responses whose order is defined. All others match in any order.
const ORDERED_LISTS: [&str; 4] = [
    "etcdserverpb.DeleteRangeResponse.prev_kvs",
    "etcdserverpb.RangeResponse.kvs",
    "etcdserverpb.TxnResponse.responses",
    "etcdserverpb.WatchResponse.events",
];

/// The fields that tell the items of a list apart.
const IDENTIFYING_FIELDS: [&str; 4] = ["id", "key", "member_id", "name"];

/// How many differences a mismatch names.
const DIFFERENCES_MAX: usize = 3;

/// How much of a value is quoted, in characters.
const QUOTE_MAX: usize = 60;

pub struct ExpectedResponse {
    written: Value,
    message: DynamicMessage,
}

impl ExpectedResponse {
    pub fn parse(call: Call, written: Value) -> Result<Self, String> {
        let message = DynamicMessage::deserialize(call.output(), &written)
            .map_err(|error| format!("{call} has no such response: {error}"))?;
        Ok(Self { written, message })
    }

    /// Names the fields in which an encoded response differs, as in `kvs[0].version: expected 2, got 1`.
    pub fn mismatch(&self, response: &[u8]) -> Option<String> {
        let Ok(actual) = DynamicMessage::decode(self.message.descriptor(), response) else {
            return Some("the response cannot be decoded".into());
        };
        let differences = compare_messages(&self.written, &self.message, &actual);
        let named = differences.iter().take(DIFFERENCES_MAX);
        let mut parts: Vec<_> = named.map(Difference::describe).collect();
        if differences.len() > DIFFERENCES_MAX {
            parts.push("and more".into());
        }
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}

struct Difference {
    /// The path from the compared value to the field, such as `.kvs[0].version`.
    path: String,
    field: FieldDescriptor,
    /// `None` for a message that is absent.
    expected: Option<Field>,
    actual: Option<Field>,
}

impl Difference {
    fn inside(mut self, parent: &str) -> Self {
        self.path.insert_str(0, parent);
        self
    }

    fn describe(&self) -> String {
        let path = self.path.trim_start_matches('.');
        let [expected, actual] = [&self.expected, &self.actual].map(|value| match value {
            Some(value) => show(&self.field, value),
            None => "nothing".into(),
        });
        if let (Some(Field::List(wanted)), Some(Field::List(found))) =
            (&self.expected, &self.actual)
        {
            let wanted = count(wanted.len(), "item");
            let found = found.len();
            return format!(
                "{path}: expected {wanted}, got {found}: {}",
                excerpt(&actual, 0)
            );
        }
        let pairs = expected.chars().zip(actual.chars());
        let common = pairs.take_while(|(left, right)| left == right).count();
        // Long values are quoted around their first difference.
        let from = if common < QUOTE_MAX {
            0
        } else {
            common - QUOTE_MAX / 2
        };
        format!(
            "{path}: expected {}, got {}",
            excerpt(&expected, from),
            excerpt(&actual, from)
        )
    }
}

fn excerpt(text: &str, from: usize) -> String {
    let mut rest = text.chars().skip(from);
    let quoted: String = rest.by_ref().take(QUOTE_MAX).collect();
    let before = if from > 0 { "…" } else { "" };
    let after = if rest.next().is_some() { "…" } else { "" };
    format!("{before}{quoted}{after}")
}

/// Formats a value, with keys and values as text if they are UTF-8.
fn show(field: &FieldDescriptor, value: &Field) -> String {
    match value {
        Field::Bool(value) => value.to_string(),
        Field::I64(value) => value.to_string(),
        Field::U32(value) => value.to_string(),
        Field::U64(value) => value.to_string(),
        Field::String(text) => format!("{text:?}"),
        Field::Bytes(bytes) => format!("{:?}", Bytes::from(bytes.to_vec())),
        Field::EnumNumber(number) => {
            let kind = field.kind();
            let value = kind.as_enum().and_then(|values| values.get_value(*number));
            value.map_or_else(|| number.to_string(), |value| value.name().into())
        }
        Field::List(items) => {
            let items: Vec<_> = items.iter().map(|item| show(field, item)).collect();
            format!("[{}]", items.join(", "))
        }
        Field::Message(message) => {
            let fields: Vec<_> = message
                .fields()
                .map(|(field, value)| format!("{} = {}", field.name(), show(&field, value)))
                .collect();
            format!("{{{}}}", fields.join(", "))
        }
        other => format!("{other:?}"),
    }
}

fn compare_messages(
    written: &Value,
    expected: &DynamicMessage,
    actual: &DynamicMessage,
) -> Vec<Difference> {
    let mut differences = Vec::new();
    for field in expected.descriptor().fields() {
        let names = [field.json_name(), field.name()];
        let Some(name) = names.into_iter().find(|name| written.get(name).is_some()) else {
            continue;
        };
        let [expected, actual] = [expected, actual].map(|message| {
            let is_absent = field.supports_presence() && !message.has_field(&field);
            (!is_absent).then(|| message.get_field(&field))
        });
        let found = match (expected, actual) {
            (None, None) => continue,
            (Some(expected), Some(actual)) => {
                compare_values(&field, &written[name], &expected, &actual)
            }
            (expected, actual) => vec![Difference {
                path: String::new(),
                field: field.clone(),
                expected: expected.map(|value| value.into_owned()),
                actual: actual.map(|value| value.into_owned()),
            }],
        };
        let inside = |difference: Difference| difference.inside(&format!(".{name}"));
        differences.extend(found.into_iter().map(inside));
    }
    differences
}

fn compare_values(
    field: &FieldDescriptor,
    written: &Value,
    expected: &Field,
    actual: &Field,
) -> Vec<Difference> {
    match (expected, actual) {
        (Field::Message(expected), Field::Message(actual)) => {
            compare_messages(written, expected, actual)
        }
        (Field::List(expected), Field::List(actual)) if expected.len() == actual.len() => {
            compare_lists(field, written, expected, actual)
        }
        _ if expected == actual => Vec::new(),
        _ => vec![Difference {
            path: String::new(),
            field: field.clone(),
            expected: Some(expected.clone()),
            actual: Some(actual.clone()),
        }],
    }
}

/// Compares lists of the same length. Paths have the index of the expected item. Stops once it has enough differences.
fn compare_lists(
    field: &FieldDescriptor,
    written: &Value,
    expected: &[Field],
    actual: &[Field],
) -> Vec<Difference> {
    let compare = |wanted: usize, found: usize| {
        compare_values(field, &written[wanted], &expected[wanted], &actual[found])
    };
    let is_ordered = ORDERED_LISTS.contains(&field.full_name());
    let mut pairing = Pairing(vec![None; actual.len()]);
    let mut unpaired: Vec<_> = (0..expected.len()).collect();
    if !is_ordered {
        let matches = |wanted: usize, found: usize| match &expected[wanted] {
            Field::Message(_) => compare(wanted, found).is_empty(),
            scalar => *scalar == actual[found],
        };
        unpaired.retain(|wanted| !pairing.add(*wanted, &matches, &mut vec![false; actual.len()]));
    }
    let mut differences = Vec::new();
    for wanted in unpaired {
        if differences.len() > DIFFERENCES_MAX {
            break;
        }
        // An item without a match is compared with the most similar one that is left.
        let found = if is_ordered {
            wanted
        } else {
            let left = (0..actual.len()).filter(|found| pairing.0[*found].is_none());
            let nearest = left.min_by_key(|found| {
                let differences = compare(wanted, *found);
                let is_another_item = differences
                    .iter()
                    .any(|it| IDENTIFYING_FIELDS.contains(&it.field.name()));
                (is_another_item, differences.len())
            });
            nearest.unwrap_or(wanted)
        };
        pairing.0[found] = Some(wanted);
        let inside = |difference: Difference| difference.inside(&format!("[{wanted}]"));
        differences.extend(compare(wanted, found).into_iter().map(inside));
    }
    differences
}

/// For each item of a response, the index of the expected item that it matches.
struct Pairing(Vec<Option<usize>>);

impl Pairing {
    /// Finds a match for an expected item. One with few fields matches several, so earlier items may have to move.
    fn add(
        &mut self,
        wanted: usize,
        matches: &dyn Fn(usize, usize) -> bool,
        visited: &mut [bool],
    ) -> bool {
        let items = 0..self.0.len();
        let is_free_match = |found: &usize| self.0[*found].is_none() && matches(wanted, *found);
        if let Some(found) = items.clone().find(is_free_match) {
            self.0[found] = Some(wanted);
            return true;
        }
        for found in items {
            if let Some(earlier) = self.0[found]
                && !visited[found]
                && matches(wanted, found)
            {
                visited[found] = true;
                if self.add(earlier, matches, visited) {
                    self.0[found] = Some(wanted);
                    return true;
                }
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::Message as _;
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn assert_mismatches(call: Call, response: Value, cases: &[(Value, &str)]) {
        let parse = |written| ExpectedResponse::parse(call, written).unwrap();
        let response = parse(response).message.encode_to_vec();
        for (written, mismatch) in cases {
            let found = parse(written.clone()).mismatch(&response);
            assert_eq!(found.unwrap_or_default(), *mismatch, "{written}");
        }
    }

    #[test]
    fn only_the_written_fields_count_even_if_they_have_their_default() {
        assert_mismatches(
            Call::Range,
            json!({"count": 1, "kvs": [{"key": "YQ==", "modRevision": 7}]}),
            &[
                (json!({}), ""),
                (json!({"count": "1", "more": false}), ""),
                (json!({"kvs": [{"mod_revision": 7, "lease": 0}]}), ""),
                (json!({"count": 0}), "count: expected 0, got 1"),
                (
                    json!({"kvs": []}),
                    r#"kvs: expected 0 items, got 1: [{key = "a", mod_revision = 7}]"#,
                ),
                (
                    json!({"kvs": [{}, {}]}),
                    r#"kvs: expected 2 items, got 1: [{key = "a", mod_revision = 7}]"#,
                ),
                (
                    json!({"kvs": [{"key": "/w==", "modRevision": 8}]}),
                    r#"kvs[0].key: expected "base64:/w==", got "a"; kvs[0].modRevision: expected 8, got 7"#,
                ),
                (json!({"header": {}}), "header: expected {}, got nothing"),
            ],
        );
        assert!(ExpectedResponse::parse(Call::Range, json!({"cuont": 1})).is_err());
    }

    #[test]
    fn long_values_are_quoted_where_they_differ() {
        let version = |end| json!({"version": format!("{}{end}", "x".repeat(500))});
        let context = "x".repeat(30);
        let mismatch = format!(r#"version: expected …{context}b", got …{context}a""#);
        assert_mismatches(Call::Status, version("a"), &[(version("b"), &mismatch)]);
    }

    #[test]
    fn lists_match_in_any_order_unless_theirs_is_defined() {
        let (m1, m2) = (json!({"name": "m1"}), json!({"name": "m2"}));
        assert_mismatches(
            Call::MemberList,
            json!({"members": [{"name": "m2", "isLearner": true}, m1]}),
            &[
                (json!({"members": [m1, m2]}), ""),
                (json!({"members": [{}, m2]}), ""),
                (
                    json!({"members": [m1, m1]}),
                    r#"members[1].name: expected "m1", got "m2""#,
                ),
                (
                    json!({"members": [{"name": "m1", "isLearner": true}, {"name": "m2", "isLearner": false}]}),
                    "members[0].isLearner: expected true, got false; members[1].isLearner: expected false, got true",
                ),
            ],
        );
        assert_mismatches(
            Call::Alarm,
            json!({"alarms": [{"alarm": "NOSPACE"}]}),
            &[(
                json!({"alarms": [{"alarm": "CORRUPT"}]}),
                "alarms[0].alarm: expected CORRUPT, got NOSPACE",
            )],
        );
        let versions =
            |list: [u8; 2]| json!({"kvs": list.map(|number| json!({"version": number}))});
        let mismatch = "kvs[0].version: expected 2, got 1; kvs[1].version: expected 1, got 2";
        assert_mismatches(
            Call::Range,
            versions([1, 2]),
            &[(versions([2, 1]), mismatch)],
        );
    }

    #[test]
    fn the_order_of_every_list_in_a_response_is_decided() {
        let unordered = [
            "etcdserverpb.AlarmResponse.alarms",
            "etcdserverpb.AuthRoleGetResponse.perm",
            "etcdserverpb.AuthRoleListResponse.roles",
            "etcdserverpb.AuthUserGetResponse.roles",
            "etcdserverpb.AuthUserListResponse.users",
            "etcdserverpb.LeaseLeasesResponse.leases",
            "etcdserverpb.LeaseTimeToLiveResponse.keys",
            "etcdserverpb.Member.client_urls",
            "etcdserverpb.Member.peer_urls",
            "etcdserverpb.MemberAddResponse.members",
            "etcdserverpb.MemberListResponse.members",
            "etcdserverpb.MemberPromoteResponse.members",
            "etcdserverpb.MemberRemoveResponse.members",
            "etcdserverpb.MemberUpdateResponse.members",
            "etcdserverpb.StatusResponse.errors",
        ];
        let mut pending: Vec<_> = Call::ALL.iter().map(|call| call.output()).collect();
        let mut seen = BTreeSet::new();
        let mut lists = BTreeSet::new();
        while let Some(message) = pending.pop() {
            if !seen.insert(message.full_name().to_owned()) {
                continue;
            }
            for field in message.fields() {
                pending.extend(field.kind().as_message().cloned());
                if field.is_list() {
                    lists.insert(field.full_name().to_owned());
                }
            }
        }
        let decided = unordered.into_iter().chain(ORDERED_LISTS);
        assert_eq!(lists, decided.map(str::to_owned).collect());
    }
}
