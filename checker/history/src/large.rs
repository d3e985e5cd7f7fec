//! Compact records of large data. A preloaded key and its value follow from the key's number, so neither is stored.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, de};

use super::{Bytes, KeyValue, PutRequest, Request, TxnOp, TxnRequest, is_default};

/// The time that is added to a limit on work that processes a whole database of this size: 10 s per full 100 MB, up to
/// 20 GB.
pub fn time_allowance(bytes: u64) -> Duration {
    Duration::from_secs(10 * (bytes / 100_000_000).min(200))
}

/// The layout of a preload. If a run has this record, each batch is recorded as a write of only its first key, without
/// padding.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Preload {
    pub keys: u32,
    /// Bytes of padding in each value.
    pub padding: u32,
    /// Keys per request.
    pub batch: u32,
    /// The keys that the checks see, by number. Derived when a run is read.
    #[serde(
        default,
        skip_serializing_if = "is_default",
        deserialize_with = "by_number"
    )]
    pub modelled: BTreeMap<u32, Modelled>,
    /// The number of key-values in the digests of the members' content. Derived when a run is read.
    #[serde(skip)]
    pub digested: u64,
}

/// Inside a tagged record, serde does not convert a JSON object's keys to numbers.
fn by_number<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<u32, Modelled>, D::Error> {
    let entries = BTreeMap::<String, Modelled>::deserialize(input)?.into_iter();
    entries
        .map(|(number, how)| Ok((number.parse().map_err(de::Error::custom)?, how)))
        .collect()
}

/// How the checks see a preloaded key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Modelled {
    /// The key stands for all keys up to the next modelled one. Its value has no padding.
    Representative,
    /// The key stands for itself, with its real value.
    Exact,
}

impl Preload {
    pub const PREFIX: &str = "preload/";
    /// Numbers have six digits, so that keys sort by number.
    pub const KEYS_MAX: u32 = 1_000_000;

    pub fn key(number: u32) -> Bytes {
        Bytes::from(format!("{}{number:06}", Self::PREFIX))
    }

    /// The number of a preloaded key; `None` for any other key.
    pub fn number(&self, key: &Bytes) -> Option<u32> {
        let digits = key.as_slice().strip_prefix(Self::PREFIX.as_bytes())?;
        let digits = <[u8; 6]>::try_from(digits).ok()?;
        let append = |number, digit| Some(10 * number + char::from(digit).to_digit(10)?);
        let number = digits.into_iter().try_fold(0, append)?;
        (number < self.keys).then_some(number)
    }

    pub fn value(&self, number: u32, modelled: Modelled) -> Bytes {
        let padding = match modelled {
            Modelled::Representative => 0,
            Modelled::Exact => self.padding as usize,
        };
        Bytes::from(format!("p{number}{}", "x".repeat(padding)))
    }

    /// The numbers of the keys in the batch that starts at `first`.
    pub fn batch_from(&self, first: u32) -> Range<u32> {
        first..first.saturating_add(self.batch).min(self.keys)
    }

    /// The request that writes these values to the keys with these numbers.
    pub fn write(&self, values: impl IntoIterator<Item = (u32, Bytes)>) -> Request {
        let mut puts = values.into_iter().map(|(number, value)| PutRequest {
            key: Self::key(number),
            value,
            ..PutRequest::default()
        });
        if self.batch == 1 {
            return Request::Put(puts.next().unwrap_or_default());
        }
        Request::Txn(TxnRequest {
            success: puts.map(TxnOp::Put).collect(),
            ..TxnRequest::default()
        })
    }

    /// The total size of the values' padding.
    pub fn bytes(&self) -> u64 {
        u64::from(self.keys) * u64::from(self.padding)
    }
}

/// A part of the response to a range that the harness read in pages. The request's own record follows its pages, and
/// has no key-values.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Page {
    /// The ID of the request.
    pub of: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub digest: Vec<KeySpan>,
    /// The key-values that the digest does not describe.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kvs: Vec<KeyValue>,
}

/// Consecutive preloaded keys with the same revisions and version, and without a lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySpan {
    pub first: u32,
    pub count: u32,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    /// Whether the keys have values that nobody wrote, instead of the preloaded ones.
    #[serde(default, skip_serializing_if = "is_default")]
    pub corrupt: bool,
}

impl KeySpan {
    pub fn numbers(&self) -> Range<u32> {
        self.first..self.first.saturating_add(self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ObservationRecord;

    #[test]
    fn modelled_keys_can_be_stored_for_the_next_segment() {
        let record = ObservationRecord::Preload(Preload {
            modelled: BTreeMap::from([(9, Modelled::Exact), (10, Modelled::Representative)]),
            ..Preload::default()
        });
        let json = serde_json::to_string(&record).unwrap();
        assert_eq!(serde_json::from_str(&json).ok(), Some(record));
    }
}
