//! Finds the rows that etcd's own decoders reject. Our decoders are stricter, for example about UTF-8, so a row that
//! fails [`Database::check`] may still load.

use std::collections::BTreeSet;

use api::pb::authpb::User;
use prost::Message as _;
use serde::de::IgnoredAny;

use crate::membership::parse_id;
use crate::schema::{is_version, parse_revision};
use crate::{Database, Error, Row};

/// The kinds of row that some releases decode at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowKind {
    KeyValue,
    Lease,
    Alarm,
    /// A user, or a role that a user has.
    Account,
    /// A member, a removed member's ID, or the cluster version.
    Membership,
    Downgrade,
}

#[derive(Debug)]
pub struct UndecodableRow {
    pub kind: RowKind,
    pub error: Error,
}

/// The type of a protobuf field. A message is the list of its fields, from number 1 on.
#[derive(Clone, Copy)]
enum Field {
    Varint,
    Bytes,
    Nested(&'static [Field]),
}

use Field::{Bytes, Nested, Varint};

const KEY_VALUE: &[Field] = &[Bytes, Varint, Varint, Varint, Bytes, Varint];
const LEASE: &[Field] = &[Varint, Varint, Varint];
const ALARM: &[Field] = &[Varint, Varint];
const USER: &[Field] = &[Bytes, Bytes, Bytes, Nested(&[Varint])];
const ROLE: &[Field] = &[Bytes, Nested(&[Varint, Bytes, Bytes])];

const FIELD_NUMBER_MAX: u64 = (1 << 29) - 1;

impl Database {
    /// The first row of each bucket that etcd cannot decode, as far as the bucket is readable. `checks_types` says whether
    /// a protobuf field of the wrong type is an error, as it is before 3.7.
    pub fn undecodable_rows(&self, checks_types: bool) -> Vec<UndecodableRow> {
        let rows = |bucket: &str| {
            let rows = self.rows(bucket).into_iter().flatten();
            rows.map_while(Result::ok).filter(|row| !row.is_bucket)
        };
        let users = rows("authUsers").flat_map(|row| User::decode(row.value()));
        let roles = users.flat_map(|user| user.roles);
        let granted: BTreeSet<_> = roles.map(String::into_bytes).collect();
        let is_invalid =
            |bytes: &[u8], fields: &[Field]| read_message(bytes, fields, checks_types).is_none();

        let mut found = Vec::new();
        let mut search = |bucket: &str, kind, is_undecodable: &dyn Fn(&Row) -> bool| {
            if let Some(row) = rows(bucket).find(is_undecodable) {
                let why = format!("a row of the bucket {bucket:?} cannot be decoded");
                // A small bucket has no page of its own.
                let page = Some(row.page_id()).filter(|id| *id != 0);
                let error = self.damaged_page(page.unwrap_or(self.root()), why);
                found.push(UndecodableRow { kind, error });
            }
        };
        search("key", RowKind::KeyValue, &|row| {
            parse_revision(row.key()).is_some_and(|(main, ..)| main > 0)
                && is_invalid(row.value(), KEY_VALUE)
        });
        // Some releases skip leases with a negative ID.
        search("lease", RowKind::Lease, &|row| {
            matches!(row.key(), [..0x80, ..]) && is_invalid(row.value(), LEASE)
        });
        search("alarm", RowKind::Alarm, &|row| is_invalid(row.key(), ALARM));
        search("authUsers", RowKind::Account, &|row| {
            is_invalid(row.value(), USER)
        });
        search("authRoles", RowKind::Account, &|row| {
            granted.contains(row.key()) && is_invalid(row.value(), ROLE)
        });
        search("members", RowKind::Membership, &|row| {
            parse_id(row.key()).is_none() || !is_json(row.value())
        });
        search("members_removed", RowKind::Membership, &|row| {
            parse_id(row.key()).is_none()
        });
        search("cluster", RowKind::Membership, &|row| {
            let mut parts = row.value().split(|byte| b"-+".contains(byte));
            row.key() == b"clusterVersion" && !parts.next().is_some_and(is_version)
        });
        search("cluster", RowKind::Downgrade, &|row| {
            row.key() == b"downgrade" && !is_json(row.value())
        });
        found
    }
}

/// Go accepts invalid UTF-8 in a JSON string.
pub(crate) fn is_json(bytes: &[u8]) -> bool {
    serde_json::from_str::<IgnoredAny>(&String::from_utf8_lossy(bytes)).is_ok()
}

/// Reads a message's fields without their values. `None` only if etcd is certain to reject it.
fn read_message(mut bytes: &[u8], fields: &[Field], checks_types: bool) -> Option<()> {
    while !bytes.is_empty() {
        let tag = read_varint(&mut bytes)?;
        let number = tag >> 3;
        let wire_type = tag & 7;
        // Releases differ on a number that is too large.
        if number > FIELD_NUMBER_MAX {
            break;
        }
        let field = fields.get(number.checked_sub(1)? as usize);
        match (field, wire_type) {
            (None, _) | (Some(Varint), 0) | (Some(Bytes | Nested(_)), 2) => {}
            _ if checks_types => return None,
            _ => {}
        }
        let length = match wire_type {
            0 => read_varint(&mut bytes).map(|_| 0)?,
            1 => 8,
            2 => usize::try_from(read_varint(&mut bytes)?).ok()?,
            // They also differ on how they skip a group.
            3 => break,
            5 => 4,
            _ => return None,
        };
        let (value, rest) = bytes.split_at_checked(length)?;
        bytes = rest;
        if let (Some(Nested(inner)), 2) = (field, wire_type) {
            read_message(value, inner, checks_types)?;
        }
    }
    Some(())
}

fn read_varint(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(10).position(|byte| *byte < 0x80)?;
    let (varint, rest) = bytes.split_at(last + 1);
    *bytes = rest;
    let groups = varint.iter().rev();
    Some(groups.fold(0, |value, byte| (value << 7) | u64::from(byte & 0x7f)))
}
