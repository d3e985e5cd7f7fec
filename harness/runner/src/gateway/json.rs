//! Converts the gateway's JSON to protobuf, following the proto3 JSON mapping as etcd applies it.
//!
//! etcd 3.4 and 3.5 decode with `jsonpb`, and later releases with `protojson`. Each accepts forms that the other rejects.
//! A form is read here as the releases that accept it read it; the others respond with a [decoding
//! error](is_decoding_error). The member's release, which can change during a run, therefore need not be known.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use prost::bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::Value;

/// Fields whose name in etcd's `.proto` files is in camel case. The gateway ignores their snake case names.
const CAMEL_CASE_ONLY: [&str; 3] = ["hashed_password", "is_learner", "perm_type"];

/// Splits a body into the JSON objects that it consists of.
pub(crate) struct JsonSplitter {
    /// The current object so far. It stops growing once it exceeds the limit.
    object: Vec<u8>,
    bytes_max: usize,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    /// Whether the body has something other than an object, after which nothing is read.
    is_invalid: bool,
}

impl JsonSplitter {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            object: Vec::new(),
            bytes_max,
            depth: 0,
            is_in_string: false,
            is_escaped: false,
            is_invalid: false,
        }
    }

    /// Consumes the next bytes and returns the objects that are now complete: `None` for an invalid or oversized one.
    pub(crate) fn read(&mut self, bytes: &[u8]) -> Vec<Option<Value>> {
        let mut objects = Vec::new();
        let mut start = 0;
        for (index, byte) in bytes.iter().enumerate() {
            match byte {
                _ if self.is_invalid => return objects,
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' if self.depth > 0 => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {}
                b'{' => self.depth += 1,
                _ if self.depth == 0 && byte.is_ascii_whitespace() => start = index + 1,
                _ if self.depth == 0 => {
                    self.is_invalid = true;
                    objects.push(None);
                }
                b'}' => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        self.append(&bytes[start..=index]);
                        start = index + 1;
                        let object = std::mem::take(&mut self.object);
                        let fitting = Some(object).filter(|object| object.len() <= self.bytes_max);
                        objects
                            .push(fitting.and_then(|object| serde_json::from_slice(&object).ok()));
                    }
                }
                _ => {}
            }
        }
        self.append(&bytes[start..]);
        objects
    }

    fn append(&mut self, bytes: &[u8]) {
        if self.object.len() <= self.bytes_max {
            self.object.extend_from_slice(bytes);
        }
    }
}

/// Whether an error message comes from the gateway's decoder, so that the request never reached etcd's server.
pub(crate) fn is_decoding_error(message: &str) -> bool {
    let prefixes = [
        "proto:",
        "json:",
        "unknown value ",
        "illegal base64 ",
        "invalid character ",
    ];
    prefixes.iter().any(|prefix| message.starts_with(prefix))
}

/// Encodes a JSON object as a message. Unknown fields are ignored. Returns `None` if a value has the wrong type, or if
/// several fields of a `oneof` are set, among which etcd 3.4 chooses at random.
pub(crate) fn to_protobuf(object: &Value, descriptor: &MessageDescriptor) -> Option<Bytes> {
    let mut encoded = Vec::new();
    let mut oneofs = Vec::new();
    for (name, value) in object.as_object()? {
        let Some(field) = find_field(descriptor, name).filter(|_| !value.is_null()) else {
            continue;
        };
        // Up to 3.5, a field may have both spellings, and the one in camel case counts.
        if name != field.json_name() && object.get(field.json_name()).is_some() {
            continue;
        }
        if let Some(oneof) = field.containing_oneof() {
            if oneofs.contains(&oneof) {
                return None;
            }
            oneofs.push(oneof);
        }
        let values = if field.is_list() {
            value.as_array()?.as_slice()
        } else {
            std::slice::from_ref(value)
        };
        for value in values {
            encode_field(&field, value, &mut encoded)?;
        }
    }
    Some(encoded.into())
}

/// Finds a field by its name in etcd's `.proto` files or by the camel case form of that name.
fn find_field(descriptor: &MessageDescriptor, name: &str) -> Option<FieldDescriptor> {
    descriptor.get_field_by_json_name(name).or_else(|| {
        let field = descriptor.get_field_by_name(name)?;
        // Names with an acronym, such as `TTL` and `peerURLs`, have only that spelling.
        let mut pairs = field.json_name().as_bytes().windows(2);
        let has_acronym = pairs.any(|pair| pair.iter().all(u8::is_ascii_uppercase));
        (!has_acronym && !CAMEL_CASE_ONLY.contains(&name)).then_some(field)
    })
}

fn encode_field(field: &FieldDescriptor, value: &Value, encoded: &mut Vec<u8>) -> Option<()> {
    let mut delimited = |bytes: &[u8]| {
        encode_key(field.number(), WireType::LengthDelimited, encoded);
        encode_varint(bytes.len() as u64, encoded);
        encoded.extend_from_slice(bytes);
        Some(())
    };
    let number = match field.kind() {
        Kind::Message(descriptor) => return delimited(&to_protobuf(value, &descriptor)?),
        Kind::String => return delimited(value.as_str()?.as_bytes()),
        Kind::Bytes => return delimited(&decode_bytes(value)?),
        Kind::Bool => i128::from(value.as_bool()?),
        Kind::Enum(descriptor) => match value
            .as_str()
            .map(|name| descriptor.get_value_by_name(name))
        {
            Some(Some(named)) => named.number().into(),
            // Since 3.6, an unknown name is ignored, even if it is a number in quotes.
            Some(None) => return Some(()),
            None => integer(value)?,
        },
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 => integer(value)?,
        _ => return None,
    };
    let bits = u64::try_from(number)
        .or_else(|_| i64::try_from(number).map(i64::cast_unsigned))
        .ok()?;
    encode_key(field.number(), WireType::Varint, encoded);
    encode_varint(bits, encoded);
    Some(())
}

/// Parses an integer field, which may be a JSON number or a string, and may be written like `5.0` or `1e3`.
fn integer(value: &Value) -> Option<i128> {
    let whole = |float: f64| (float.fract() == 0.0).then_some(float as i128);
    match value {
        Value::Number(number) => number.as_i128().or_else(|| whole(number.as_f64()?)),
        Value::String(text) => text
            .trim()
            .parse()
            .ok()
            .or_else(|| whole(text.parse().ok()?)),
        _ => None,
    }
}

/// Decodes base64 or, as etcd does up to 3.5, an array of numbers.
fn decode_bytes(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Array(bytes) => bytes
            .iter()
            .map(|byte| u8::try_from(byte.as_u64()?).ok())
            .collect(),
        _ => decode_base64(value.as_str()?),
    }
}

/// Accepts the standard and the URL alphabet, with or without padding and line breaks.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD_NO_PAD
        .decode(text.trim_end_matches('='))
        .ok()
        .or_else(|| {
            let standard = text
                .replace(['\r', '\n', '='], "")
                .replace('-', "+")
                .replace('_', "/");
            STANDARD_NO_PAD.decode(standard).ok()
        })
}
