//! Compares a response with the fields that a user expects of it.
//!
//! Protobuf cannot tell a missing field from one with its default value. So the user's JSON says which fields count, and
//! the message parsed from it has their values.

use prost_reflect::{DynamicMessage, ReflectMessage as _, Value as Field};
use serde_json::Value;

use crate::calls::Call;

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

    /// Whether an encoded response has the expected fields. Lists must also have the expected length.
    pub fn matches(&self, response: &[u8]) -> bool {
        DynamicMessage::decode(self.message.descriptor(), response)
            .is_ok_and(|actual| message_matches(&self.written, &self.message, &actual))
    }
}

fn message_matches(written: &Value, expected: &DynamicMessage, actual: &DynamicMessage) -> bool {
    expected.descriptor().fields().all(|field| {
        let written = written.get(field.json_name()).or(written.get(field.name()));
        written.is_none_or(|written| {
            expected.has_field(&field) == actual.has_field(&field)
                && field_matches(
                    written,
                    &expected.get_field(&field),
                    &actual.get_field(&field),
                )
        })
    })
}

fn field_matches(written: &Value, expected: &Field, actual: &Field) -> bool {
    match (expected, actual) {
        (Field::Message(expected), Field::Message(actual)) => {
            message_matches(written, expected, actual)
        }
        (Field::List(expected), Field::List(actual)) => {
            expected.len() == actual.len()
                && (0..actual.len())
                    .all(|index| field_matches(&written[index], &expected[index], &actual[index]))
        }
        _ => expected == actual,
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_written_fields_count_even_if_they_have_their_default() {
        let parse = |written| ExpectedResponse::parse(Call::Range, written);
        let response = parse(json!({"count": 1, "kvs": [{"key": "YQ==", "modRevision": 7}]}));
        let response = response.unwrap().message.encode_to_vec();
        for (written, matches) in [
            (json!({}), true),
            (json!({"count": "1", "more": false}), true),
            (json!({"kvs": [{"mod_revision": 7, "lease": 0}]}), true),
            (json!({"count": 0}), false),
            (json!({"kvs": []}), false),
            (json!({"kvs": [{}, {}]}), false),
            (json!({"kvs": [{"mod_revision": 8}]}), false),
            (json!({"header": {}}), false),
        ] {
            assert_eq!(
                parse(written.clone()).unwrap().matches(&response),
                matches,
                "{written}"
            );
        }
        assert!(parse(json!({"cuont": 1})).is_err());
    }
}
