//! Reads internally tagged enums without buffering them.
//!
//! serde copies such an object into memory to find its tag, and does so again at each level of nesting. gauntlet writes
//! the tag first, so the frequent variants can be read directly. Everything else goes to the derived implementation,
//! which `#[serde(remote = "Self")]` turns into inherent functions.

use std::borrow::Cow;
use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};

use super::{ObservationRecord, Outcome, Record, Request, Response, TxnOp, TxnOpResponse};

/// A string that is borrowed from the input if possible.
#[derive(Deserialize)]
#[serde(transparent)]
pub(crate) struct Text<'a>(#[serde(borrow)] pub Cow<'a, str>);

#[derive(Deserialize)]
struct Success {
    response: Response,
}

/// Collects an object whose first field has already been read.
fn collect<'de, A: MapAccess<'de>>(
    key: &str,
    value: Value,
    mut rest: A,
) -> Result<Value, A::Error> {
    let mut fields = Map::from_iter([(key.to_owned(), value)]);
    while let Some((key, value)) = rest.next_entry::<String, Value>()? {
        if fields.contains_key(&key) {
            return Err(A::Error::custom(format!("duplicate field `{key}`")));
        }
        fields.insert(key, value);
    }
    Ok(Value::Object(fields))
}

/// Implements serde's traits for each enum, given its tag and the constructors of its frequent variants.
macro_rules! tagged {
    ($($name:ident by $tag:literal { $($variant:literal => $new:expr),+ })+) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                Self::serialize(self, serializer)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct TagVisitor;

                impl<'de> Visitor<'de> for TagVisitor {
                    type Value = $name;

                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        write!(f, "an object with the field `{}`", $tag)
                    }

                    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<$name, A::Error> {
                        let Text(key) = map.next_key()?.ok_or_else(|| A::Error::missing_field($tag))?;
                        let value = if key == $tag {
                            match &*map.next_value::<Text<'_>>()?.0 {
                                $($variant => return Deserialize::deserialize(MapAccessDeserializer::new(map)).map($new),)+
                                other => other.into(),
                            }
                        } else {
                            map.next_value()?
                        };
                        derived(collect(&key, value, map)?).map_err(A::Error::custom)
                    }
                }

                fn derived(object: Value) -> serde_json::Result<$name> {
                    $name::deserialize(object)
                }

                deserializer.deserialize_map(TagVisitor)
            }
        }
    )+};
}

tagged! {
    Record by "type" { "invoke" => Record::Invoke, "return" => Record::Return, "watch" => Record::Watch }
    ObservationRecord by "type" { "asked" => ObservationRecord::Asked }
    Outcome by "status" { "ok" => |Success { response }| Outcome::Ok { response } }
    Request by "op" { "range" => Request::Range, "put" => Request::Put, "delete" => Request::Delete, "txn" => Request::Txn }
    Response by "op" { "range" => Response::Range, "put" => Response::Put, "delete" => Response::Delete, "txn" => Response::Txn }
    TxnOp by "op" { "range" => TxnOp::Range, "put" => TxnOp::Put, "delete" => TxnOp::Delete }
    TxnOpResponse by "op" { "range" => TxnOpResponse::Range, "put" => TxnOpResponse::Put, "delete" => TxnOpResponse::Delete }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(json: &str) -> Result<Request, String> {
        serde_json::from_str(json).map_err(|error| error.to_string())
    }

    #[test]
    fn the_tag_may_be_anywhere() {
        let written = r#"{"op":"put","key":"a","value":"1","lease":"7"}"#;
        for json in [
            written,
            r#"{"key":"a","lease":"7","op":"put","value":"1"}"#,
            r#"{"\u006fp":"p\u0075t","key":"a","new":[],"value":"1","lease":"\u0037"}"#,
        ] {
            let request = read(json).unwrap();
            assert_eq!(serde_json::to_string(&request).unwrap(), written);
        }
        assert_eq!(read(r#"{"op":"lease_list"}"#), Ok(Request::LeaseList));
    }

    #[test]
    fn errors_name_the_problem() {
        for (json, problem) in [
            ("{}", "missing field `op`"),
            (r#"{"key":"a"}"#, "missing field `op`"),
            (r#"{"op":"get"}"#, "unknown variant `get`"),
            (r#"{"op":"lease_revoke","id":"1","id":"2"}"#, "duplicate"),
            ("7", "an object with the field `op`"),
        ] {
            assert!(read(json).unwrap_err().contains(problem), "{json}");
        }
    }
}
