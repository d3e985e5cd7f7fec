//! Maps a run's keys and lease IDs to those in a shared cluster, and back.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use api::pb::{etcdserverpb as pb, mvccpb};
use checker::history::Bytes;
use client::calls::Call;
use prost::Message;
use tonic::Status;

/// Who chose the ID of a lease.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChosenBy {
    Run,
    Store,
}

pub(super) struct Namespace {
    /// The key prefix of everything that the run writes, including the harness's marker keys.
    root: String,
    /// The prefix, below `root`, that is added to the keys in the run's requests.
    prefix: Vec<u8>,
    /// The offset by which lease IDs that the run chooses are moved away from 0. This preserves their signs and their
    /// order.
    lease_offset: i64,
    /// The leases that the run may have been granted, by their IDs in the cluster.
    leases: Mutex<BTreeMap<i64, ChosenBy>>,
    is_open: AtomicBool,
}

impl Namespace {
    pub(super) fn new(parent: &str, id: u64) -> Self {
        let root = format!("{parent}{id:016x}/");
        Self {
            prefix: format!("{root}keys/").into_bytes(),
            root,
            lease_offset: (1 << 61) | (id >> 3).cast_signed(),
            leases: Mutex::default(),
            is_open: AtomicBool::new(false),
        }
    }

    pub(super) fn root(&self) -> &str {
        &self.root
    }

    pub(super) fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    pub(super) fn marker_key(&self) -> String {
        format!("{}marker", self.root)
    }

    /// Notes that the cluster may hold keys of the run from now on.
    pub(super) fn open(&self) {
        self.is_open.store(true, Ordering::SeqCst);
    }

    /// Rejects all further requests. Returns whether the namespace was open.
    pub(super) fn close(&self) -> bool {
        self.is_open.swap(false, Ordering::SeqCst)
    }

    pub(super) fn check_open(&self) -> Result<(), Status> {
        if !self.is_open.load(Ordering::SeqCst) {
            return Err(Status::unavailable("gauntlet: the run has ended"));
        }
        Ok(())
    }

    pub(super) fn leases(&self) -> Vec<i64> {
        self.lock_leases().keys().copied().collect()
    }

    fn lock_leases(&self) -> MutexGuard<'_, BTreeMap<i64, ChosenBy>> {
        self.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Rewrites a request's keys and lease IDs to those used in the shared cluster. Fails if the call could have
    /// effects outside the run's namespace.
    pub(super) fn map_request(&self, call: Call, bytes: &[u8]) -> Result<Vec<u8>, Status> {
        self.check_open()?;
        match call {
            Call::Range | Call::RangeStream => rewrite(bytes, |range| self.map_read(range)),
            Call::Put => rewrite(bytes, |put| self.map_put(put)),
            Call::DeleteRange => rewrite(bytes, |delete| self.map_delete(delete)),
            Call::Txn => rewrite(bytes, |txn| self.map_txn(txn)),
            Call::Watch => rewrite(bytes, |request: &mut pb::WatchRequest| {
                use pb::watch_request::RequestUnion::CreateRequest;
                if let Some(CreateRequest(create)) = &mut request.request_union {
                    self.map_range(&mut create.key, &mut create.range_end);
                }
            }),
            Call::LeaseGrant => rewrite(bytes, |grant: &mut pb::LeaseGrantRequest| {
                self.map_lease(&mut grant.id);
                if grant.id != 0 {
                    self.lock_leases().entry(grant.id).or_insert(ChosenBy::Run);
                }
            }),
            Call::LeaseRevoke => rewrite(bytes, |revoke: &mut pb::LeaseRevokeRequest| {
                self.map_lease(&mut revoke.id)
            }),
            Call::LeaseKeepAlive => rewrite(bytes, |renew: &mut pb::LeaseKeepAliveRequest| {
                self.map_lease(&mut renew.id)
            }),
            Call::LeaseTimeToLive => rewrite(bytes, |query: &mut pb::LeaseTimeToLiveRequest| {
                self.map_lease(&mut query.id)
            }),
            Call::LeaseLeases | Call::Status | Call::MemberList => Ok(bytes.to_vec()),
            _ => Err(Status::unimplemented(format!(
                "gauntlet: {call} affects the whole cluster, and was not sent"
            ))),
        }
    }

    fn map_range(&self, key: &mut Vec<u8>, end: &mut Vec<u8>) {
        *key = [&self.prefix[..], key].concat();
        *end = match end.as_slice() {
            [] => Vec::new(),
            [0] => Bytes::from(&self.prefix[..]).prefix_end().to_vec(),
            end => [&self.prefix[..], end].concat(),
        };
    }

    fn map_lease(&self, id: &mut i64) {
        if self.lock_leases().get(id) != Some(&ChosenBy::Store) {
            *id = id.wrapping_add(id.signum() * self.lease_offset);
        }
    }

    fn map_read(&self, range: &mut pb::RangeRequest) {
        self.map_range(&mut range.key, &mut range.range_end);
    }

    fn map_put(&self, put: &mut pb::PutRequest) {
        self.map_range(&mut put.key, &mut Vec::new());
        self.map_lease(&mut put.lease);
    }

    fn map_delete(&self, delete: &mut pb::DeleteRangeRequest) {
        self.map_range(&mut delete.key, &mut delete.range_end);
    }

    fn map_txn(&self, txn: &mut pb::TxnRequest) {
        use pb::request_op::Request;
        for compare in &mut txn.compare {
            self.map_range(&mut compare.key, &mut compare.range_end);
            if let Some(pb::compare::TargetUnion::Lease(id)) = &mut compare.target_union {
                self.map_lease(id);
            }
        }
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut op.request {
                Some(Request::RequestRange(range)) => self.map_read(range),
                Some(Request::RequestPut(put)) => self.map_put(put),
                Some(Request::RequestDeleteRange(delete)) => self.map_delete(delete),
                Some(Request::RequestTxn(inner)) => self.map_txn(inner),
                None => {}
            }
        }
    }

    /// Rewrites a response's keys and lease IDs back to those that the run uses.
    pub(super) fn unmap_response(&self, call: Call, bytes: Vec<u8>) -> Result<Vec<u8>, Status> {
        match call {
            Call::Range => rewrite(&bytes, |range: &mut pb::RangeResponse| {
                self.unmap_all(&mut range.kvs)
            }),
            Call::RangeStream => rewrite(&bytes, |part: &mut pb::RangeStreamResponse| {
                self.unmap_all(
                    part.range_response
                        .iter_mut()
                        .flat_map(|range| &mut range.kvs),
                );
            }),
            Call::Put => rewrite(&bytes, |put: &mut pb::PutResponse| {
                self.unmap_all(&mut put.prev_kv)
            }),
            Call::DeleteRange => rewrite(&bytes, |delete: &mut pb::DeleteRangeResponse| {
                self.unmap_all(&mut delete.prev_kvs);
            }),
            Call::Txn => rewrite(&bytes, |txn| self.unmap_txn(txn)),
            Call::Watch => rewrite(&bytes, |message: &mut pb::WatchResponse| {
                for event in &mut message.events {
                    self.unmap_all(event.kv.iter_mut().chain(&mut event.prev_kv));
                }
            }),
            Call::LeaseGrant => rewrite(&bytes, |grant: &mut pb::LeaseGrantResponse| {
                if grant.id != 0 {
                    self.lock_leases()
                        .entry(grant.id)
                        .or_insert(ChosenBy::Store);
                }
                self.unmap_lease(&mut grant.id);
            }),
            Call::LeaseKeepAlive => rewrite(&bytes, |renewal: &mut pb::LeaseKeepAliveResponse| {
                self.unmap_lease(&mut renewal.id);
            }),
            Call::LeaseTimeToLive => rewrite(&bytes, |lease: &mut pb::LeaseTimeToLiveResponse| {
                self.unmap_lease(&mut lease.id);
                lease.keys.iter_mut().for_each(|key| self.unmap_key(key));
            }),
            Call::LeaseLeases => rewrite(&bytes, |list: &mut pb::LeaseLeasesResponse| {
                list.leases
                    .retain(|lease| self.lock_leases().contains_key(&lease.id));
                for lease in &mut list.leases {
                    self.unmap_lease(&mut lease.id);
                }
            }),
            _ => Ok(bytes),
        }
    }

    fn unmap_key(&self, key: &mut Vec<u8>) {
        if key.starts_with(&self.prefix) {
            key.drain(..self.prefix.len());
        }
    }

    fn unmap_lease(&self, id: &mut i64) {
        if self.lock_leases().get(id) != Some(&ChosenBy::Store) {
            *id = id.wrapping_sub(id.signum() * self.lease_offset);
        }
    }

    fn unmap_all<'a>(&self, kvs: impl IntoIterator<Item = &'a mut mvccpb::KeyValue>) {
        for kv in kvs {
            self.unmap_key(&mut kv.key);
            self.unmap_lease(&mut kv.lease);
        }
    }

    fn unmap_txn(&self, txn: &mut pb::TxnResponse) {
        use pb::response_op::Response;
        for op in &mut txn.responses {
            match &mut op.response {
                Some(Response::ResponseRange(range)) => self.unmap_all(&mut range.kvs),
                Some(Response::ResponsePut(put)) => self.unmap_all(&mut put.prev_kv),
                Some(Response::ResponseDeleteRange(delete)) => self.unmap_all(&mut delete.prev_kvs),
                Some(Response::ResponseTxn(inner)) => self.unmap_txn(inner),
                None => {}
            }
        }
    }
}

fn rewrite<M: Message + Default>(
    bytes: &[u8],
    change: impl FnOnce(&mut M),
) -> Result<Vec<u8>, Status> {
    let message = M::decode(bytes);
    let mut message = message.map_err(|error| Status::internal(format!("gauntlet: {error}")))?;
    change(&mut message);
    Ok(message.encode_to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn namespace() -> Namespace {
        let namespace = Namespace::new("/t/", 0xab);
        namespace.open();
        namespace
    }

    fn map<M: Message + Default>(namespace: &Namespace, call: Call, message: &M) -> M {
        let mapped = namespace.map_request(call, &message.encode_to_vec());
        M::decode(&mapped.unwrap()[..]).unwrap()
    }

    #[test]
    fn a_nested_delete_of_all_keys_stays_under_the_prefix() {
        use pb::request_op::Request::{RequestDeleteRange, RequestTxn};
        let txn = |request| pb::TxnRequest {
            failure: vec![pb::RequestOp {
                request: Some(request),
            }],
            ..Default::default()
        };
        let nested_delete = |key: &str, range_end: &str| {
            txn(RequestTxn(txn(RequestDeleteRange(
                pb::DeleteRangeRequest {
                    key: key.into(),
                    range_end: range_end.into(),
                    prev_kv: false,
                },
            ))))
        };
        assert_eq!(
            map(&namespace(), Call::Txn, &nested_delete("", "\0")),
            nested_delete("/t/00000000000000ab/keys/", "/t/00000000000000ab/keys0")
        );
    }

    #[test]
    fn only_confined_calls_pass() {
        let namespace = namespace();
        let mut passing = Call::ALL.to_vec();
        passing.retain(|call| namespace.map_request(*call, &[]).is_ok());
        let names = Vec::from_iter(passing.iter().map(|call| format!("{call:?}")));
        let expected = "MemberList DeleteRange Put Range RangeStream Txn LeaseGrant LeaseKeepAlive LeaseLeases \
            LeaseRevoke LeaseTimeToLive Status Watch";
        assert_eq!(names.join(" "), expected);
        namespace.close();
        assert!(namespace.map_request(Call::Put, &[]).is_err());
    }

    #[test]
    fn other_leases_can_be_neither_revoked_nor_listed() {
        let namespace = namespace();
        assert_ne!(
            map(
                &namespace,
                Call::LeaseRevoke,
                &pb::LeaseRevokeRequest { id: 1 }
            )
            .id,
            1
        );
        let grant = |id| {
            map(
                &namespace,
                Call::LeaseGrant,
                &pb::LeaseGrantRequest { id, ttl: 5 },
            )
            .id
        };
        let list = |ids: &[i64]| {
            let leases = Vec::from_iter(ids.iter().map(|id| pb::LeaseStatus { id: *id }));
            let header = None;
            pb::LeaseLeasesResponse { header, leases }.encode_to_vec()
        };
        let chosen_by_store = pb::LeaseGrantResponse {
            id: 77,
            ..Default::default()
        };
        let granted = chosen_by_store.encode_to_vec();
        assert_eq!(
            namespace
                .unmap_response(Call::LeaseGrant, granted.clone())
                .unwrap(),
            granted
        );
        let in_cluster = list(&[1, grant(-4), grant(9), 77]);
        let listed = namespace.unmap_response(Call::LeaseLeases, in_cluster);
        assert_eq!(listed.unwrap(), list(&[-4, 9, 77]));
    }
}
