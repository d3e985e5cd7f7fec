//! Decodes protobuf messages into recorded requests and responses.

use api::pb::{authpb, etcdserverpb as pb};
use checker::history::{
    AuthRequest, Bytes, Compare, CompareResult, CompareTarget, DeleteRequest, PutRequest,
    RangeRequest, Request, Response, SortOrder, SortTarget, TxnOp, TxnRequest, WatchRequest,
};
use prost::Message;

use super::session::password_name_of;
use super::{accounts, cluster, decode, maintenance};
use crate::calls::{Call, GrpcService};

pub(super) fn read<M: Message + Default>(bytes: &[u8]) -> Option<M> {
    M::decode(bytes).ok()
}

/// Decodes the request of a call. Returns `None` if the history format cannot represent it.
pub fn request(call: Call, bytes: &[u8]) -> Option<Request> {
    Some(match call {
        Call::Range | Call::RangeStream => Request::Range(RangeRequest {
            stream: call == Call::RangeStream,
            ..range(read(bytes)?)?
        }),
        _ if call.is_lock_or_election() => Request::Lock(super::locks::request(call, bytes)?),
        _ if cluster::decodes(call) => cluster::request(call, bytes)?,
        _ if accounts::decodes(call) => accounts::request(call, bytes)?,
        Call::Put => Request::Put(put(read(bytes)?)),
        Call::DeleteRange => Request::Delete(delete(read(bytes)?)),
        Call::Txn => Request::Txn(txn(read(bytes)?)?),
        Call::Compact => {
            let pb::CompactionRequest { revision, physical } = read(bytes)?;
            Request::Compact { revision, physical }
        }
        _ if maintenance::decodes(call) => Request::Maintenance(maintenance::request(call, bytes)?),
        Call::LeaseGrant => {
            let pb::LeaseGrantRequest { ttl, id } = read(bytes)?;
            Request::LeaseGrant { id, ttl }
        }
        Call::LeaseRevoke => {
            let pb::LeaseRevokeRequest { id } = read(bytes)?;
            Request::LeaseRevoke { id }
        }
        Call::LeaseKeepAlive => {
            let pb::LeaseKeepAliveRequest { id } = read(bytes)?;
            Request::LeaseKeepAlive { id }
        }
        Call::LeaseTimeToLive => {
            let pb::LeaseTimeToLiveRequest { id, keys } = read(bytes)?;
            Request::LeaseTimeToLive {
                id,
                omit_keys: !keys,
            }
        }
        Call::LeaseLeases => Request::LeaseList,
        Call::Watch => Request::Watch(watch(read(bytes)?)?),
        _ => Request::Auth(auth(call, bytes)?),
    })
}

fn auth(call: Call, bytes: &[u8]) -> Option<AuthRequest> {
    Some(match call {
        Call::AuthEnable => AuthRequest::Enable,
        Call::AuthDisable => AuthRequest::Disable,
        Call::UserAdd => {
            let add: pb::AuthUserAddRequest = read(bytes)?;
            let without = add.options.is_some_and(|options| options.no_password);
            AuthRequest::UserAdd {
                user: add.name,
                // etcd hashes even an empty password, and overwrites `hashed_password`.
                password: if without {
                    String::new()
                } else {
                    password_name_of(&add.password)
                },
            }
        }
        Call::UserDelete => {
            let pb::AuthUserDeleteRequest { name: user } = read(bytes)?;
            AuthRequest::UserDelete { user }
        }
        Call::UserChangePassword => {
            let change: pb::AuthUserChangePasswordRequest = read(bytes)?;
            AuthRequest::UserChangePassword {
                user: change.name,
                // etcd uses `hashed_password` only if the password is empty.
                password: if change.password.is_empty() {
                    String::new()
                } else {
                    password_name_of(&change.password)
                },
            }
        }
        Call::UserGrantRole => {
            let pb::AuthUserGrantRoleRequest { user, role } = read(bytes)?;
            AuthRequest::UserGrantRole { user, role }
        }
        Call::UserRevokeRole => {
            let pb::AuthUserRevokeRoleRequest { name: user, role } = read(bytes)?;
            AuthRequest::UserRevokeRole { user, role }
        }
        Call::RoleAdd => {
            let pb::AuthRoleAddRequest { name: role } = read(bytes)?;
            AuthRequest::RoleAdd { role }
        }
        Call::RoleDelete => {
            let pb::AuthRoleDeleteRequest { role } = read(bytes)?;
            AuthRequest::RoleDelete { role }
        }
        Call::RoleGrantPermission => {
            use authpb::permission::Type;
            let grant: pb::AuthRoleGrantPermissionRequest = read(bytes)?;
            let permission = grant.perm?;
            AuthRequest::RoleGrantPermission {
                role: grant.name,
                access: accounts::access(Type::try_from(permission.perm_type).ok()?),
                key: permission.key.into(),
                range_end: permission.range_end.into(),
            }
        }
        Call::RoleRevokePermission => {
            let revoke: pb::AuthRoleRevokePermissionRequest = read(bytes)?;
            AuthRequest::RoleRevokePermission {
                role: revoke.role,
                key: revoke.key.into(),
                range_end: revoke.range_end.into(),
            }
        }
        _ => return None,
    })
}

fn range(r: pb::RangeRequest) -> Option<RangeRequest> {
    use pb::range_request::{SortOrder as Order, SortTarget as By};
    Some(RangeRequest {
        sort_order: match Order::try_from(r.sort_order).ok()? {
            Order::None => SortOrder::None,
            Order::Ascend => SortOrder::Ascend,
            Order::Descend => SortOrder::Descend,
        },
        sort_target: match By::try_from(r.sort_target).ok()? {
            By::Key => SortTarget::Key,
            By::Version => SortTarget::Version,
            By::Create => SortTarget::Create,
            By::Mod => SortTarget::Mod,
            By::Value => SortTarget::Value,
        },
        key: r.key.into(),
        range_end: r.range_end.into(),
        limit: r.limit,
        revision: r.revision,
        serializable: r.serializable,
        keys_only: r.keys_only,
        count_only: r.count_only,
        min_mod_revision: r.min_mod_revision,
        max_mod_revision: r.max_mod_revision,
        min_create_revision: r.min_create_revision,
        max_create_revision: r.max_create_revision,
        stream: false,
        values_dropped: false,
    })
}

pub fn put(r: pb::PutRequest) -> PutRequest {
    PutRequest {
        key: r.key.into(),
        value: r.value.into(),
        lease: r.lease,
        prev_kv: r.prev_kv,
        ignore_value: r.ignore_value,
        ignore_lease: r.ignore_lease,
    }
}

pub fn delete(r: pb::DeleteRangeRequest) -> DeleteRequest {
    DeleteRequest {
        key: r.key.into(),
        range_end: r.range_end.into(),
        prev_kv: r.prev_kv,
    }
}

pub fn txn(r: pb::TxnRequest) -> Option<TxnRequest> {
    let branch = |ops: Vec<pb::RequestOp>| ops.into_iter().map(op).collect::<Option<Vec<_>>>();
    let compare = r.compare.into_iter().map(compare);
    Some(TxnRequest {
        compare: compare.collect::<Option<_>>()?,
        success: branch(r.success)?,
        failure: branch(r.failure)?,
        ..TxnRequest::default()
    })
}

fn op(r: pb::RequestOp) -> Option<TxnOp> {
    use pb::request_op::Request as Op;
    Some(match r.request? {
        Op::RequestRange(r) => TxnOp::Range(range(r)?),
        Op::RequestPut(r) => TxnOp::Put(put(r)),
        Op::RequestDeleteRange(r) => TxnOp::Delete(delete(r)),
        Op::RequestTxn(r) => TxnOp::Txn(txn(r)?),
    })
}

fn compare(c: pb::Compare) -> Option<Compare> {
    use pb::compare::{CompareResult as How, CompareTarget as What, TargetUnion as Given};
    // If the operand is missing or has a different type than the target, etcd compares with 0.
    let number = match c.target_union {
        Some(
            Given::Version(n) | Given::CreateRevision(n) | Given::ModRevision(n) | Given::Lease(n),
        ) => n,
        _ => 0,
    };
    let given = What::try_from(c.target).ok()?;
    let fits = matches!(
        (given, &c.target_union),
        (What::Version, Some(Given::Version(_)))
            | (What::Create, Some(Given::CreateRevision(_)))
            | (What::Mod, Some(Given::ModRevision(_)))
            | (What::Lease, Some(Given::Lease(_)))
    );
    let number = if fits { number } else { 0 };
    let target = match (given, c.target_union) {
        (What::Version, _) => CompareTarget::Version(number),
        (What::Create, _) => CompareTarget::Create(number),
        (What::Mod, _) => CompareTarget::Mod(number),
        (What::Lease, _) => CompareTarget::Lease(number),
        (What::Value, Some(Given::Value(v))) => CompareTarget::Value(v.into()),
        (What::Value, _) => CompareTarget::Value(Bytes::EMPTY),
    };
    Some(Compare {
        key: c.key.into(),
        range_end: c.range_end.into(),
        result: match How::try_from(c.result).ok()? {
            How::Equal => CompareResult::Equal,
            How::Greater => CompareResult::Greater,
            How::Less => CompareResult::Less,
            How::NotEqual => CompareResult::NotEqual,
        },
        target,
    })
}

fn watch(r: pb::WatchRequest) -> Option<WatchRequest> {
    use pb::watch_create_request::FilterType;
    use pb::watch_request::RequestUnion;
    let Some(RequestUnion::CreateRequest(r)) = r.request_union else {
        return None;
    };
    let has = |filter: FilterType| r.filters.contains(&filter.into());
    let (filter_put, filter_delete) = (has(FilterType::Noput), has(FilterType::Nodelete));
    let known = [FilterType::Noput, FilterType::Nodelete].map(i32::from);
    let plain = r.watch_id == 0 && r.filters.iter().all(|filter| known.contains(filter));
    plain.then(|| WatchRequest {
        key: r.key.into(),
        range_end: r.range_end.into(),
        start_revision: r.start_revision,
        prev_kv: r.prev_kv,
        progress_notify: r.progress_notify,
        filter_put,
        filter_delete,
        fragment: r.fragment,
        stream: None,
        require_leader: false,
        watch_id: 0,
    })
}

/// Decodes the header and token of an `Authenticate` response.
pub fn log_in(message: &[u8]) -> Option<(checker::history::ResponseHeader, String)> {
    let response: pb::AuthenticateResponse = read(message)?;
    Some((decode::header(response.header), response.token))
}

pub fn response(call: Call, messages: &[impl AsRef<[u8]>]) -> Option<Response> {
    if call.is_lock_or_election() {
        return super::locks::response(call, messages);
    }
    if call == Call::RangeStream {
        let mut whole = pb::RangeResponse::default();
        for message in messages {
            let part: pb::RangeStreamResponse = read(message.as_ref())?;
            let part = part.range_response.unwrap_or_default();
            whole.kvs.extend(part.kvs);
            whole.header = part.header.or(whole.header);
            (whole.more, whole.count) = (part.more, part.count);
        }
        return Some(Response::Range(decode::range(whole)));
    }
    let bytes = messages.first()?.as_ref();
    Some(match call {
        Call::Range => Response::Range(decode::range(read(bytes)?)),
        Call::Put => Response::Put(decode::put(read(bytes)?)),
        Call::DeleteRange => Response::Delete(decode::delete(read(bytes)?)),
        Call::Txn => Response::Txn(decode::txn(read(bytes)?)),
        _ if maintenance::decodes(call) => maintenance::response(call, messages)?,
        Call::Compact => Response::Compact {
            header: decode::header(read::<pb::CompactionResponse>(bytes)?.header),
        },
        Call::LeaseGrant => {
            let response: pb::LeaseGrantResponse = read(bytes)?;
            Response::LeaseGrant {
                header: decode::header(response.header),
                id: response.id,
                ttl: response.ttl,
            }
        }
        Call::LeaseRevoke => Response::LeaseRevoke {
            header: decode::header(read::<pb::LeaseRevokeResponse>(bytes)?.header),
        },
        Call::LeaseKeepAlive => {
            let response: pb::LeaseKeepAliveResponse = read(bytes)?;
            Response::LeaseKeepAlive {
                header: decode::header(response.header),
                id: response.id,
                ttl: response.ttl,
            }
        }
        Call::LeaseTimeToLive => {
            let response: pb::LeaseTimeToLiveResponse = read(bytes)?;
            Response::LeaseTimeToLive {
                header: decode::header(response.header),
                id: response.id,
                ttl: response.ttl,
                granted_ttl: response.granted_ttl,
                keys: response.keys.into_iter().map(Bytes::from).collect(),
            }
        }
        Call::LeaseLeases => {
            let response: pb::LeaseLeasesResponse = read(bytes)?;
            let leases = response
                .leases
                .iter()
                .map(|lease| format!("{:x}", lease.id));
            Response::Leases {
                header: decode::header(response.header),
                leases: leases.collect(),
            }
        }
        _ if cluster::decodes(call) => cluster::response(call, bytes)?,
        _ if accounts::decodes(call) => accounts::response(call, bytes)?,
        // Every Auth response has the header as its first field.
        _ if call.service() == GrpcService::Auth => Response::Auth {
            header: decode::header(read::<pb::AuthEnableResponse>(bytes)?.header),
        },
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::encode;
    use super::*;

    #[test]
    fn encoded_requests_decode_to_the_original() {
        let get = RangeRequest {
            key: "a".into(),
            range_end: [0].into(),
            sort_target: SortTarget::Value,
            sort_order: SortOrder::Descend,
            max_mod_revision: 7,
            ..RangeRequest::default()
        };
        let change = PutRequest {
            key: "a".into(),
            ignore_value: true,
            lease: -3,
            ..PutRequest::default()
        };
        let inner = TxnRequest {
            compare: vec![Compare {
                key: "b".into(),
                range_end: "c".into(),
                result: CompareResult::NotEqual,
                target: CompareTarget::Lease(4),
            }],
            success: vec![TxnOp::Range(get.clone()), TxnOp::Put(change)],
            ..TxnRequest::default()
        };
        let outer = TxnRequest {
            failure: vec![TxnOp::Txn(inner)],
            ..TxnRequest::default()
        };
        let bytes = encode::txn(&outer).encode_to_vec();
        assert_eq!(request(Call::Txn, &bytes), Some(Request::Txn(outer)));
        let bytes = encode::range(&get).encode_to_vec();
        assert_eq!(request(Call::Range, &bytes), Some(Request::Range(get)));
    }

    #[test]
    fn unrepresentable_requests_are_not_decoded() {
        let odd = pb::RangeRequest {
            sort_order: 99,
            ..pb::RangeRequest::default()
        };
        assert_eq!(request(Call::Range, &odd.encode_to_vec()), None);
        let nothing = pb::TxnRequest {
            success: vec![pb::RequestOp::default()],
            ..pb::TxnRequest::default()
        };
        assert_eq!(request(Call::Txn, &nothing.encode_to_vec()), None);
        let unknown = pb::DowngradeRequest {
            action: 9,
            ..Default::default()
        };
        assert_eq!(request(Call::Downgrade, &unknown.encode_to_vec()), None);
    }
}
