//! Formats keys, values and WAL entries for the inspection report. Only this module adds values to the report, and it
//! never adds a Kubernetes Secret's value.

use api::pb::etcdserverpb::compare::TargetUnion;
use api::pb::etcdserverpb::request_op::Request;
use api::pb::etcdserverpb::{PutRequest, TxnRequest};
use checker::history::words::{Detail, count, request as request_in_words};
use checker::history::{Bytes, KeyValue};
use datadir::Entry;
use reports::inspection::Key;

use crate::kubernetes::{ObjectKey, is_secret};
use crate::replay::recorded_form_with_reads;

/// Maximum number of differing keys that are listed.
pub(crate) const KEYS_MAX: usize = 100_000;
/// Maximum number of characters of a value in JSON.
const VALUE_MAX: usize = 200;
/// The number of bytes that an excerpt of a value shows before the first difference. `EXCERPT_BYTES` is its total
/// length.
const EXCERPT_CONTEXT: usize = 20;
const EXCERPT_BYTES: usize = 48;
const REDACTED: &str = "<redacted>";
/// The length limits for describing a request, which are large enough for the key of a Kubernetes object.
const REQUEST_DETAIL: Detail = Detail {
    value_chars: 120,
    items: 3,
    text_chars: 400,
};

/// Describes a key that differs. `held` has one element for each member of the report.
pub(crate) fn describe_key(key: &Bytes, held: &[Option<KeyValue>]) -> Key {
    let mut distinct: Vec<&[u8]> = Vec::new();
    for kv in held.iter().flatten() {
        if !distinct.contains(&kv.value.as_slice()) {
            distinct.push(kv.value.as_slice());
        }
    }
    let is_redacted = distinct
        .iter()
        .any(|value| is_secret(key.as_slice(), value));
    let common = common_prefix(&distinct);
    let each = |describe: &dyn Fn(&KeyValue) -> String| {
        Vec::from_iter(held.iter().map(|kv| kv.as_ref().map(describe)))
    };
    let summaries = each(&|kv| {
        let number = distinct
            .iter()
            .position(|value| *value == kv.value.as_slice());
        let label = char::from(b'A' + number.unwrap_or(0).min(25) as u8);
        let size = count(kv.value.as_slice().len(), "byte");
        let mut text = format!(
            "value {label}, {size}, revision {}, version {}",
            kv.mod_revision, kv.version
        );
        if held.iter().flatten().any(|other| other.lease != kv.lease) {
            text += &format!(", lease {:x}", kv.lease);
        }
        text
    });
    let excerpts = each(&|kv| {
        if is_redacted {
            REDACTED.into()
        } else {
            excerpt(kv.value.as_slice(), common.unwrap_or(0))
        }
    });
    let values = each(&|kv| {
        let text = match common {
            _ if is_redacted => REDACTED.into(),
            // The start of the values would not show the difference.
            Some(common) if common >= VALUE_MAX / 2 => excerpt(kv.value.as_slice(), common),
            _ => kv.value.to_string().chars().take(VALUE_MAX).collect(),
        };
        match common {
            Some(_) => text,
            None => format!(
                "{text} (revision {}, version {})",
                kv.mod_revision, kv.version
            ),
        }
    });
    let object = distinct
        .first()
        .and_then(|value| Some(ObjectKey::parse(key.as_slice(), value)?.describe(value)));
    Key {
        key: shown_key(key.as_slice()),
        object,
        values,
        summaries,
        excerpts,
    }
}

/// Formats a key. A Secret's key is cut at its first control character, since a damaged key length can make the key
/// include the value.
fn shown_key(key: &[u8]) -> String {
    match key.iter().position(u8::is_ascii_control) {
        Some(end) if is_secret(key, &[]) => format!("{}…", String::from_utf8_lossy(&key[..end])),
        _ => Bytes::from(key.to_vec()).to_string(),
    }
}

/// The number of leading bytes that the values share. `None` if there are fewer than two.
fn common_prefix(distinct: &[&[u8]]) -> Option<usize> {
    let (first, others) = distinct.split_first()?;
    let shared = |other: &&[u8]| {
        first
            .iter()
            .zip(*other)
            .take_while(|(left, right)| left == right)
            .count()
    };
    others.iter().map(shared).min()
}

/// The part of a value around `position`, with binary bytes escaped.
fn excerpt(value: &[u8], position: usize) -> String {
    let start = position.saturating_sub(EXCERPT_CONTEXT).min(value.len());
    let end = value.len().min(start + EXCERPT_BYTES);
    let mut text = String::from(if start > 0 { "…" } else { "" });
    for chunk in value[start..end].utf8_chunks() {
        for character in chunk.valid().chars() {
            match u8::try_from(character) {
                Ok(byte) if byte.is_ascii_control() => text += &byte.escape_ascii().to_string(),
                _ => text.push(character),
            }
        }
        text += &chunk.invalid().escape_ascii().to_string();
    }
    text + if end < value.len() { "…" } else { "" }
}

/// Describes an entry's request and the user who sent it. Values appear as their sizes.
pub(crate) fn describe_entry(entry: &Entry) -> Option<String> {
    describe_entry_with(entry, false)
}

pub(crate) fn describe_entry_with(entry: &Entry, shows_values: bool) -> Option<String> {
    if entry.is_change {
        return Some("a membership change".into());
    }
    let mut request = entry.request()?;
    let user = request.header.clone().unwrap_or_default().username;
    let hide = |key: &[u8], value: &mut Vec<u8>| {
        if !shows_values || is_secret(key, value) {
            *value = format!("<{}>", count(value.len(), "byte")).into();
        }
    };
    if let Some(PutRequest { key, value, .. }) = &mut request.put {
        hide(key, value);
    }
    if let Some(txn) = &mut request.txn {
        for_each_value(txn, &hide);
    }
    let text = match recorded_form_with_reads(request) {
        Some(request) => request_in_words(&request, REQUEST_DETAIL),
        None => "a request that changes no keys".into(),
    };
    if user.is_empty() {
        Some(text)
    } else {
        Some(format!("{text}, requested by {user}"))
    }
}

fn for_each_value(txn: &mut TxnRequest, visit: &dyn Fn(&[u8], &mut Vec<u8>)) {
    for compare in &mut txn.compare {
        if let Some(TargetUnion::Value(value)) = &mut compare.target_union {
            visit(&compare.key, value);
        }
    }
    for operation in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut operation.request {
            Some(Request::RequestPut(put)) => visit(&put.key, &mut put.value),
            Some(Request::RequestTxn(nested)) => for_each_value(nested, visit),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use reports::inspection::{Inspection, Member, Verdict, View};

    use super::*;
    use crate::kubernetes::tests::protobuf;

    /// Renders a differing key in three ways: as text and HTML without values, as text and HTML with values, and as
    /// JSON.
    fn outputs(key: &str, values: [Vec<u8>; 2]) -> [String; 3] {
        let key = Bytes::from(key.as_bytes().to_vec());
        let held = values.map(|value| {
            Some(KeyValue {
                key: key.clone(),
                create_revision: 2,
                mod_revision: 9,
                version: 3,
                value: value.into(),
                lease: 0,
            })
        });
        let found = Inspection {
            verdict: Verdict::Differ,
            members: vec![Member::default(); 2],
            keys: vec![describe_key(&key, &held)],
            keys_differ: 1,
            ..Inspection::default()
        };
        let view = View {
            values: true,
            all_keys: true,
        };
        [
            found.text(View {
                all_keys: true,
                values: false,
            }) + &found.html(Default::default()),
            found.text(view) + &found.html(view),
            serde_json::to_string(&found).unwrap(),
        ]
    }

    #[test]
    fn values_are_shown_on_request_where_they_differ() {
        let pod = |phase: &str| protobuf("Pod", &format!("{}{phase}", "x".repeat(900)));
        let [hidden, shown, json] =
            outputs("/registry/pods/mail/imap", [pod("Ready"), pod("Stuck")]);
        assert!(
            hidden.contains("Pod mail/imap") && hidden.contains("value B"),
            "{hidden}"
        );
        assert!(!hidden.contains("Stuck"), "{hidden}");
        assert!(
            shown.matches("xStuck").count() == 2 && json.contains("xStuck"),
            "{shown}"
        );
    }

    #[test]
    fn a_secret_is_in_no_output() {
        let secret = |password: &str| protobuf("Secret", password);
        for key in [
            "/registry/secrets/mail/db",
            "/registry/secrets/mail/db\x10swordfish",
            "moved",
        ] {
            for output in outputs(key, [secret("swordfish"), secret("swordfisH")]) {
                assert!(!output.contains("swordf"), "{output}");
            }
        }
    }
}
