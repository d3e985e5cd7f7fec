//! Formats keys, values and WAL entries for the report. No other module puts a value into it.

use checker::history::words::{Detail, request as request_in_words};
use checker::history::{Bytes, KeyValue};
use datadir::Entry;
use reports::inspection::Key;

use crate::replay::recorded_form_with_reads;

/// Maximum number of differing keys that are listed.
pub(crate) const KEYS_MAX: usize = 100_000;
/// Maximum number of characters shown of a value.
const VALUE_MAX: usize = 200;

/// Describes a key that differs. `held` has one element for each member of the report.
pub(crate) fn describe_key(key: &Bytes, held: &[Option<KeyValue>]) -> Key {
    let others = || held.iter().flatten().map(|kv| kv.value.as_slice());
    let show = |kv: &KeyValue| shown_value(&kv.value, kv.mod_revision, kv.version, others());
    Key {
        key: key.to_string(),
        values: held.iter().map(|kv| kv.as_ref().map(show)).collect(),
    }
}

/// Formats a value for comparison. If all members have the same value, adds the revision and version.
pub(crate) fn shown_value<'v>(
    value: &Bytes,
    revision: i64,
    version: i64,
    mut others: impl Iterator<Item = &'v [u8]>,
) -> String {
    let text: String = value.to_string().chars().take(VALUE_MAX).collect();
    if others.all(|other| other == value.as_slice()) {
        format!("{text} (revision {revision}, version {version})")
    } else {
        text
    }
}

/// Describes an entry's request and the user who sent it.
pub(crate) fn describe_entry(entry: &Entry) -> Option<String> {
    if entry.is_change {
        return Some("a membership change".into());
    }
    let request = entry.request()?;
    let user = request.header.clone().unwrap_or_default().username;
    let text = match recorded_form_with_reads(request) {
        Some(request) => request_in_words(&request, Detail::SHORT),
        None => "a request that changes no keys".into(),
    };
    if user.is_empty() {
        Some(text)
    } else {
        Some(format!("{text}, requested by {user}"))
    }
}
