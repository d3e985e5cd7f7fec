//! Converts a request and its response to a row.

use checker::history::words::{Detail, answer, request};
use checker::history::{
    Bytes, CompareTarget, DeleteRequest, DeleteResponse, KeyValue, PutRequest, PutResponse,
    RangeRequest, RangeResponse, Request, Response, SortOrder, SortTarget, TxnOp, TxnOpResponse,
    TxnRequest, TxnResponse,
};
use checker::run::{Class, Op};

use super::VALUE_CHARS;
use super::row::{Role, Row, Severity, Tag, Version, truncate};
use crate::recorded::purpose;

pub(super) fn row<'a>(op: &Op<'a>, value_chars: usize) -> Row<'a> {
    let detail = Detail {
        value_chars,
        items: 128,
        text_chars: 16_000,
    };
    let mut text = request(op.request, detail);
    if let Some(user) = op.user {
        text += &format!(", as {}", truncate(user.into(), VALUE_CHARS));
    }
    if let Some(reason) = op.purpose {
        text += &format!(" [{}]", purpose(reason));
    }
    let mut row = Row {
        until: op.ret,
        client: op.client,
        revision: op.revision(),
        result: result(op),
        ..Row::new(op.id.into(), op.call, op.member, text)
    };
    if op.class != Class::Ok {
        row.severity = Severity::Warning;
    }
    row.tag_request(op.request);
    if let Some(response) = op.response() {
        row.add_response(op.request, response);
    }
    row.truncate_versions();
    row
}

/// Summarizes the response. Its key-values are stored separately, in full.
fn result(op: &Op<'_>) -> String {
    match op.response() {
        Some(Response::Range(range)) if !range.kvs.is_empty() => {
            format!(
                "count {}{}",
                range.count,
                if range.more { ", more" } else { "" }
            )
        }
        Some(Response::Status(status)) => {
            let summary = answer(op.outcome, Detail::SHORT);
            let errors = truncate(status.errors.join("; "), VALUE_CHARS);
            format!("{summary}, committed {} {errors}", status.raft_index)
        }
        _ => answer(
            op.outcome,
            Detail {
                items: 16,
                text_chars: 2_000,
                ..Detail::SHORT
            },
        ),
    }
}

impl<'a> Row<'a> {
    fn tag_request(&mut self, request: &Request) {
        match request {
            Request::Range(range) => self.tag_range(range),
            Request::Put(put) => self.tag_put(put),
            Request::Delete(delete) => self.tag_keys(&delete.key, &delete.range_end),
            Request::Txn(txn) => self.tag_txn(txn),
            Request::Compact { revision, .. } => self.tag_revision(*revision),
            Request::LeaseGrant { id, .. }
            | Request::LeaseRevoke { id }
            | Request::LeaseKeepAlive { id }
            | Request::LeaseTimeToLive { id, .. } => self.tag_lease(*id),
            Request::Watch(watch) => {
                self.watch = Some(self.id.1);
                self.tag_keys(&watch.key, &watch.range_end);
                self.tag_revision(watch.start_revision);
            }
            _ => {}
        }
    }

    fn tag_txn(&mut self, txn: &TxnRequest) {
        for compare in &txn.compare {
            self.tag_keys(&compare.key, &compare.range_end);
            match compare.target {
                CompareTarget::Mod(revision) | CompareTarget::Create(revision) => {
                    self.tag_revision(revision)
                }
                CompareTarget::Lease(id) => self.tag_lease(id),
                CompareTarget::Version(_) | CompareTarget::Value(_) => {}
            }
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                TxnOp::Range(range) => self.tag_range(range),
                TxnOp::Put(put) => self.tag_put(put),
                TxnOp::Delete(delete) => self.tag_keys(&delete.key, &delete.range_end),
                TxnOp::Txn(inner) => self.tag_txn(inner),
            }
        }
    }

    /// Also notes the options that the request's one-line form omits.
    fn tag_range(&mut self, range: &RangeRequest) {
        self.tag_keys(&range.key, &range.range_end);
        self.tag_revision(range.revision);
        let (target, order) = (range.sort_target, range.sort_order);
        if (target, order) != (SortTarget::Key, SortOrder::None) {
            self.extra()
                .notes
                .push(format!("sort_target: {target:?}, sort_order: {order:?}"));
        }
        for (name, bound) in [
            ("min_mod", range.min_mod_revision),
            ("max_mod", range.max_mod_revision),
            ("min_create", range.min_create_revision),
            ("max_create", range.max_create_revision),
        ] {
            if bound != 0 {
                self.extra().notes.push(format!("{name}_revision: {bound}"));
            }
        }
    }

    fn tag_put(&mut self, put: &PutRequest) {
        self.tag_keys(&put.key, &Bytes::EMPTY);
        self.tag_lease(put.lease);
    }

    fn tag_keys(&mut self, key: &Bytes, end: &Bytes) {
        // Bounds are compared and not shown, so they must keep their order, which base64 would not.
        let bound = |bytes: &Bytes| {
            truncate(
                String::from_utf8_lossy(bytes.as_slice()).into(),
                VALUE_CHARS,
            )
        };
        let tag = if end.is_empty() {
            Tag::Key(truncate(key.to_string(), VALUE_CHARS))
        } else {
            Tag::Range(bound(key), bound(end))
        };
        if self.tags.first() != Some(&tag) {
            self.tags.push(tag);
        }
    }

    pub(super) fn tag_revision(&mut self, revision: i64) {
        if revision > 0 {
            self.tags.push(Tag::Revision(revision));
        }
    }

    fn tag_lease(&mut self, id: i64) {
        if id != 0 {
            self.tags.push(Tag::Lease(format!("{id:x}")));
        }
    }

    fn add_response(&mut self, request: &'a Request, response: &'a Response) {
        match (request, response) {
            (Request::Range(range), Response::Range(response)) => self.add_range(range, response),
            (Request::Put(put), Response::Put(response)) => self.add_put(put, response),
            (Request::Delete(delete), Response::Delete(response)) => {
                self.add_delete(delete, response)
            }
            (Request::Txn(txn), Response::Txn(response)) => self.add_txn(txn, response),
            (_, Response::Compact { .. }) => self.extra().mark = Some("compaction".into()),
            (_, Response::LeaseGrant { id, .. }) => self.tag_lease(*id),
            (_, Response::Leases { leases, .. }) => {
                self.tags.extend(leases.iter().cloned().map(Tag::Lease))
            }
            (_, Response::LeaseTimeToLive { keys, .. }) => {
                for key in keys {
                    self.tag_keys(key, &Bytes::EMPTY);
                }
            }
            _ => {}
        }
    }

    fn add_txn(&mut self, txn: &'a TxnRequest, response: &'a TxnResponse) {
        for executed in txn.taken(response).iter().zip(&response.responses) {
            match executed {
                (TxnOp::Range(range), TxnOpResponse::Range(response)) => {
                    self.add_range(range, response)
                }
                (TxnOp::Put(put), TxnOpResponse::Put(response)) => self.add_put(put, response),
                (TxnOp::Delete(delete), TxnOpResponse::Delete(response)) => {
                    self.add_delete(delete, response)
                }
                (TxnOp::Txn(inner), TxnOpResponse::Txn(response)) => self.add_txn(inner, response),
                _ => {}
            }
        }
    }

    fn add_range(&mut self, range: &RangeRequest, response: &'a RangeResponse) {
        for kv in &response.kvs {
            let is_omitted = (range.keys_only || range.values_dropped) && kv.value.is_empty();
            let value = (!is_omitted).then_some(&kv.value);
            self.versions.push((
                Role::Read,
                Version {
                    value,
                    ..Version::of(kv)
                },
            ));
        }
    }

    fn add_put(&mut self, put: &'a PutRequest, response: &'a PutResponse) {
        self.add_previous(response.prev_kv.as_slice());
        let written = Version {
            modified: self.revision.unwrap_or(0),
            key: &put.key,
            value: (!put.ignore_value).then_some(&put.value),
            created: 0,
            version: 0,
            lease: put.lease,
        };
        self.versions.push((Role::Written, written));
    }

    fn add_delete(&mut self, delete: &'a DeleteRequest, response: &'a DeleteResponse) {
        self.add_previous(&response.prev_kvs);
        let revision = self.revision.unwrap_or(0);
        let deleted = |key| (Role::Written, Version::deleted(key, revision));
        if delete.range_end.is_empty() && response.deleted > 0 {
            self.versions.push(deleted(&delete.key));
        } else {
            self.versions
                .extend(response.prev_kvs.iter().map(|kv| deleted(&kv.key)));
        }
    }

    pub(super) fn add_previous(&mut self, kvs: &'a [KeyValue]) {
        for kv in kvs {
            self.versions.push((Role::Previous, Version::of(kv)));
        }
    }
}
