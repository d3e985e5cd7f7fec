//! Serializes keys and values: UTF-8 as text, other bytes as base64, and long padding by its length.

use std::cell::RefCell;
use std::fmt;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hashbrown::DefaultHashBuilder;
use serde::de::{self, MapAccess, Visitor};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A run of one repeated character at the end of a string is abbreviated only if the string is longer than this.
const PADDED_MIN: usize = 4_096;

/// A byte string, serialized as a JSON string if it is UTF-8 and as `{"base64": "…"}` otherwise. A long string that
/// ends in a repeated character is abbreviated: `{"text": "p7", "pad": "x", "length": 8192}`. Clones share their bytes.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Bytes(Option<Arc<[u8]>>);

impl Bytes {
    pub const EMPTY: Self = Self(None);

    #[inline]
    pub fn as_slice(&self) -> &[u8] {
        self.0.as_deref().unwrap_or_default()
    }

    pub fn to_vec(&self) -> Vec<u8> {
        self.as_slice().to_vec()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Stands for a value that must not be recorded. It has the value's `hash` and length: `#00c0ffee00c0ffee:512`.
    pub fn redacted(&self, hash: u64) -> Self {
        Self::from(format!("#{hash:016x}:{}", self.as_slice().len()))
    }

    /// An upper bound on the length of the value that was sent, which may have been [redacted](Self::redacted). Before
    /// format 1.10, a redacted value has no length, and counts as larger than any request.
    pub fn len_max(&self) -> usize {
        const UNKNOWN: usize = 1 << 31;
        let bytes = self.as_slice();
        let length = match bytes.split_at_checked(17) {
            Some(([b'#', hash @ ..], rest)) if hash.iter().all(u8::is_ascii_hexdigit) => match rest
            {
                [] => Some(UNKNOWN),
                [b':', digits @ ..] => str::from_utf8(digits)
                    .ok()
                    .and_then(|text| text.parse().ok()),
                _ => None,
            },
            _ => None,
        };
        length
            .map_or(0, |length: usize| length.min(UNKNOWN))
            .max(bytes.len())
    }

    /// The range end for all keys with this prefix, as etcd clients compute it: the last byte below 0xff is
    /// incremented. If there is no such byte, the result is `\0` (unbounded).
    pub fn prefix_end(&self) -> Self {
        let mut end = self.to_vec();
        while let Some(last) = end.pop() {
            if last < 0xff {
                end.push(last + 1);
                return Self::from(end);
            }
        }
        Self::from([0])
    }
}

impl From<&[u8]> for Bytes {
    fn from(bytes: &[u8]) -> Self {
        Self((!bytes.is_empty()).then(|| bytes.into()))
    }
}

impl<const N: usize> From<[u8; N]> for Bytes {
    fn from(bytes: [u8; N]) -> Self {
        Self::from(&bytes[..])
    }
}

impl From<&str> for Bytes {
    fn from(text: &str) -> Self {
        Self::from(text.as_bytes())
    }
}

impl From<String> for Bytes {
    fn from(text: String) -> Self {
        Self::from(text.as_bytes())
    }
}

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self::from(&bytes[..])
    }
}

/// Recently deserialized byte strings. A run has hundreds of thousands of responses, which repeat the same keys and
/// values.
struct InternCache {
    slots: Vec<Bytes>,
    hasher: DefaultHashBuilder,
}

impl InternCache {
    const SLOTS: usize = 4_096;

    /// Returns these bytes, sharing the cached allocation if there is one.
    fn share(&mut self, bytes: &[u8]) -> Bytes {
        let slot = self.hasher.hash_one(bytes) as usize % Self::SLOTS;
        let known = &mut self.slots[slot];
        if known.as_slice() != bytes {
            *known = Bytes::from(bytes);
        }
        known.clone()
    }
}

thread_local! {
    static INTERN_CACHE: RefCell<InternCache> = RefCell::new(InternCache {
        slots: vec![Bytes::EMPTY; InternCache::SLOTS],
        hasher: DefaultHashBuilder::default(),
    });
}

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match std::str::from_utf8(self.as_slice()) {
            Ok(text) => f.write_str(text),
            Err(_) => write!(f, "base64:{}", STANDARD.encode(self.as_slice())),
        }
    }
}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.to_string())
    }
}

/// Splits a long string into its text and the ASCII character that pads its end.
fn without_padding(text: &str) -> Option<(&str, &str)> {
    if text.len() <= PADDED_MIN {
        return None;
    }
    let pad = text.get(text.len() - 1..)?;
    let rest = text.trim_end_matches(pad);
    (text.len() - rest.len() > PADDED_MIN / 2).then_some((rest, pad))
}

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Ok(text) = std::str::from_utf8(self.as_slice()) {
            let Some((rest, pad)) = without_padding(text) else {
                return serializer.serialize_str(text);
            };
            let mut map = serializer.serialize_map(Some(3))?;
            map.serialize_entry("text", rest)?;
            map.serialize_entry("pad", pad)?;
            map.serialize_entry("length", &text.len())?;
            return map.end();
        }
        let mut map = serializer.serialize_map(Some(1))?;
        map.serialize_entry("base64", &STANDARD.encode(self.as_slice()))?;
        map.end()
    }
}

#[derive(Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "expected an object with `base64`, or with `text`, `pad` and `length`"
)]
enum TaggedBytes {
    Binary {
        base64: String,
    },
    Padded {
        text: String,
        pad: char,
        length: usize,
    },
}

impl TaggedBytes {
    /// The maximum length to which an abbreviated string may expand when it is read. etcd's gRPC messages are smaller.
    const LENGTH_MAX: usize = 64 << 20;

    fn bytes(self) -> Result<Bytes, String> {
        match self {
            Self::Binary { base64 } => match STANDARD.decode(base64) {
                Ok(bytes) => Ok(Bytes::from(bytes)),
                Err(error) => Err(error.to_string()),
            },
            Self::Padded { text, pad, length } => {
                let missing = length.checked_sub(text.len());
                match missing.filter(|_| pad.is_ascii() && length <= Self::LENGTH_MAX) {
                    Some(missing) => {
                        let padding = String::from(pad).repeat(missing);
                        let text = text + &padding;
                        Ok(INTERN_CACHE.with_borrow_mut(|known| known.share(text.as_bytes())))
                    }
                    None => Err(format!(
                        "a text cannot be padded by {pad:?} to {length} bytes"
                    )),
                }
            }
        }
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct BytesVisitor;

        impl<'de> Visitor<'de> for BytesVisitor {
            type Value = Bytes;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string, or {\"base64\": \"…\"}")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Bytes, E> {
                Ok(INTERN_CACHE.with_borrow_mut(|known| known.share(text.as_bytes())))
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Bytes, A::Error> {
                let marked = TaggedBytes::deserialize(de::value::MapAccessDeserializer::new(map))?;
                marked.bytes().map_err(de::Error::custom)
            }
        }

        deserializer.deserialize_any(BytesVisitor)
    }
}

/// 64-bit ids as decimal strings: JSON numbers lose precision above 2^53 in many readers.
pub(crate) mod id_string {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::{Deserialize as _, Deserializer, Serializer, de};

    pub(crate) fn serialize<T: Display, S: Serializer>(
        id: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(id)
    }

    pub(crate) fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
    where
        T: FromStr,
        T::Err: Display,
        D: Deserializer<'de>,
    {
        let text = crate::tagged::Text::deserialize(deserializer)?.0;
        text.parse()
            .map_err(|error| de::Error::custom(format!("{text:?} is not an id: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redacted_value_keeps_its_length() {
        let value = Bytes::from("v".repeat(5_000));
        assert_eq!(
            (value.len_max(), value.redacted(7).len_max()),
            (5_000, 5_000)
        );
        assert_eq!(Bytes::from("#not-a-hash-at-all:9000").len_max(), 23);
        assert!(Bytes::from("#00c0ffee00c0ffee").len_max() > 1 << 30);
    }

    #[test]
    fn utf8_is_serialized_as_text_and_other_bytes_as_base64() {
        let text = Bytes::from("k1");
        let raw = Bytes::from([0xff, 0x00]);
        assert_eq!(serde_json::to_string(&text).unwrap(), "\"k1\"");
        assert_eq!(serde_json::to_string(&raw).unwrap(), r#"{"base64":"/wA="}"#);
        for bytes in [text, raw, Bytes::default()] {
            let line = serde_json::to_string(&bytes).unwrap();
            assert_eq!(serde_json::from_str::<Bytes>(&line).unwrap(), bytes);
        }
    }

    #[test]
    fn long_padding_is_written_by_its_length() {
        let long = Bytes::from("p7".to_owned() + &"x".repeat(8_190));
        let line = serde_json::to_string(&long).unwrap();
        assert_eq!(line, r#"{"text":"p7","pad":"x","length":8192}"#);
        assert_eq!(serde_json::from_str::<Bytes>(&line).unwrap(), long);

        let varied: String = (0..2_000).map(|n| n.to_string()).collect();
        for text in ["x".repeat(PADDED_MIN), varied, "é".repeat(4_000)] {
            let line = serde_json::to_string(&Bytes::from(text.clone())).unwrap();
            assert_eq!(line, format!("{text:?}"));
        }
        for wrong in [
            r#"{"text":"p7","pad":"x","length":1}"#,
            r#"{"text":"p7","pad":"x","length":99999999999}"#,
            r#"{"text":"p7","pad":"é","length":9}"#,
            r#"{"text":"p7"}"#,
        ] {
            assert!(serde_json::from_str::<Bytes>(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn prefix_end_carries_over_0xff() {
        assert_eq!(Bytes::from("a").prefix_end(), Bytes::from("b"));
        assert_eq!(Bytes::from([b'a', 0xff]).prefix_end(), Bytes::from("b"));
        assert_eq!(Bytes::from([0xff]).prefix_end(), Bytes::from([0]));
    }
}
