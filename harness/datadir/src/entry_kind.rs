//! Recognises the WAL entries that gauntlet understands. It lists what is known to apply, so a new kind of request, a
//! new field or an unusual value is unknown until it is added here.
//!
//! Source: etcd's `api/etcdserverpb/raft_internal.proto`.

use api::pb::authpb::permission;
use api::pb::etcdserverpb::alarm_request::AlarmAction;
use api::pb::etcdserverpb::compare::{CompareResult, CompareTarget};
use api::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::pb::etcdserverpb::request_op::Request;
use api::pb::etcdserverpb::{AlarmType, TxnRequest};
use api::pb::storagepb::{InternalRequest, RequestHeader};
use prost::Message;

use crate::Entry;

/// The largest ordinary request that is not about keys.
const SMALL_REQUEST_BYTES: usize = 4096;

/// What etcd needs in order to apply an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// Nothing: every release applies or rejects it.
    Ordinary,
    /// A release of this version or later.
    NeedsVersion(String),
    /// A member list that has or had this ID.
    NeedsMember(u64),
    Unknown,
}

/// The requests that [`InternalRequest`] omits, because they change neither keys nor permissions.
#[derive(Message)]
struct OtherRequest {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(bytes = "vec", optional, tag = "11")]
    lease_checkpoint: Option<Vec<u8>>,
    #[prost(message, optional, tag = "100")]
    header: Option<RequestHeader>,
    #[prost(bytes = "vec", optional, tag = "1012")]
    authenticate: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "1013")]
    auth_status: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "1102")]
    user_get: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "1106")]
    user_list: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "1107")]
    role_list: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "1202")]
    role_get: Option<Vec<u8>>,
    #[prost(message, optional, tag = "1300")]
    cluster_version: Option<ClusterVersion>,
}

#[derive(Message)]
struct ClusterVersion {
    #[prost(string, tag = "1")]
    version: String,
}

impl Entry {
    pub fn kind(&self) -> EntryKind {
        let ordinary_if = |is_ordinary| {
            if is_ordinary {
                EntryKind::Ordinary
            } else {
                EntryKind::Unknown
            }
        };
        if self.is_change {
            return ordinary_if(self.is_well_formed_change());
        }
        if let Some(peer) = self.published_attributes() {
            return EntryKind::NeedsMember(peer.id);
        }
        if let Some(version) = self.cluster_version() {
            return EntryKind::NeedsVersion(version);
        }
        // A new leader writes an empty entry.
        if self.data.is_empty() || self.is_v2_request() {
            return EntryKind::Ordinary;
        }
        if let Some(request) = self.decode_completely::<InternalRequest>() {
            return ordinary_if(is_ordinary(&request) && !self.is_unmodelled());
        }
        let request = self.decode_completely::<OtherRequest>();
        match request.filter(|request| request.header.is_some()) {
            Some(OtherRequest {
                cluster_version: Some(ClusterVersion { version }),
                ..
            }) => EntryKind::NeedsVersion(version),
            Some(request) if request.auth_status.is_some() => {
                EntryKind::NeedsVersion("3.5.0".into())
            }
            request => ordinary_if(request.is_some()),
        }
    }

    /// `None` if the entry has a field that `M` lacks, at any depth.
    fn decode_completely<M: Message + Default>(&self) -> Option<M> {
        let message = M::decode(self.data.as_slice()).ok()?;
        (message.encoded_len() == self.data.len()).then_some(message)
    }
}

fn is_ordinary(request: &InternalRequest) -> bool {
    let without_operation = InternalRequest {
        id: request.id,
        header: request.header.clone(),
        ..InternalRequest::default()
    };
    if request.header.is_none() || *request == without_operation {
        false
    } else if request.put.is_some() || request.delete_range.is_some() {
        true
    } else if let Some(txn) = &request.txn {
        is_ordinary_txn(txn)
    } else if request.encoded_len() > SMALL_REQUEST_BYTES {
        false
    } else if let Some(alarm) = &request.alarm {
        match AlarmAction::try_from(alarm.action) {
            Ok(AlarmAction::Get | AlarmAction::Deactivate) => is_defined::<AlarmType>(alarm.alarm),
            Ok(AlarmAction::Activate) => alarm.alarm() != AlarmType::None,
            Err(_) => false,
        }
    } else if let Some(grant) = &request.auth_role_grant_permission {
        let permission = grant.perm.as_ref();
        permission.is_some_and(|permission| is_defined::<permission::Type>(permission.perm_type))
    } else {
        true
    }
}

fn is_ordinary_txn(txn: &TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    txn.compare.iter().all(|compare| {
        is_defined::<CompareResult>(compare.result) && is_defined::<CompareTarget>(compare.target)
    }) && operations.all(|operation| match &operation.request {
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => true,
        Some(Request::RequestRange(range)) => {
            is_defined::<SortOrder>(range.sort_order) && is_defined::<SortTarget>(range.sort_target)
        }
        Some(Request::RequestTxn(nested)) => is_ordinary_txn(nested),
        None => false,
    })
}

fn is_defined<E: TryFrom<i32>>(value: i32) -> bool {
    E::try_from(value).is_ok()
}
