//! Sends each kind of request to its etcd service and decodes the response.

use std::time::Duration;

use api::codec::Bytes;
use api::pb::etcdserverpb::downgrade_request::DowngradeAction;
use api::pb::{authpb, etcdserverpb as pb};
use checker::history::{
    Access, AccountsRequest, AuthRequest, ClusterRequest, LockRequest, MaintenanceRequest,
    PutResponse, Request, Response, Service, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};
use prost::Message;
use tonic::Status;

use super::{RenewalStream, ResponseFuture, Session, password_by_name};
use crate::calls::Call;
use crate::rpc::maintenance::SnapshotSummary;
use crate::rpc::{Until, decode, encode, locks, recorded};

/// How long an Election.Observe stream is read.
const OBSERVE_TIME: Duration = Duration::from_millis(100);

/// The base64-encoded bcrypt hash of a random password, which no login uses.
const RANDOM_PASSWORD_HASH: &str =
    "JDJiJDA0JHl5RnA3ckpYcW4zUTFmN0FjbjVka2VFSmVkaGVBU1luYi9LMzIwalZ5ZVR0cHQxS2pjUVND";

impl Session {
    /// Like [`Session::call`], for a request that is already encoded. Also stores the response's messages.
    pub async fn call_encoded(
        &self,
        call: Call,
        message: Vec<u8>,
        limit: Duration,
        responses: &mut Vec<Vec<u8>>,
    ) -> checker::history::Outcome {
        let until = match call {
            Call::Observe => Until::Quiet(OBSERVE_TIME),
            _ if call.is_client_streaming() => Until::First,
            _ => Until::End,
        };
        let exchange = async move {
            *responses = self.exchange(&call.path(), message, until).await?;
            let response = if call == Call::Authenticate {
                recorded::log_in(&responses.concat())
                    .map(|(header, _)| super::login_response(header))
            } else {
                recorded::response(call, responses)
            };
            response.ok_or_else(|| Status::unknown("gauntlet: the response cannot be decoded"))
        };
        super::outcome_within(limit, Box::pin(exchange)).await
    }

    pub fn send<'a>(&'a self, request: &'a Request) -> ResponseFuture<'a> {
        match request {
            Request::Txn(txn) if txn.by != Service::Kv => Box::pin(self.send_lock_txn(txn)),
            Request::Lock(call) => Box::pin(self.send_lock(call)),
            Request::Range(_)
            | Request::Put(_)
            | Request::Delete(_)
            | Request::Txn(_)
            | Request::Compact { .. }
            | Request::LeaseGrant { .. }
            | Request::LeaseRevoke { .. }
            | Request::LeaseKeepAlive { .. }
            | Request::LeaseTimeToLive { .. }
            | Request::LeaseList => Box::pin(self.send_data(request)),
            Request::Auth(change) => Box::pin(self.send_auth(change)),
            Request::Accounts(query) => Box::pin(self.query_accounts(query)),
            Request::Cluster(call) => Box::pin(self.send_cluster(call)),
            Request::Maintenance(call) => Box::pin(self.send_maintenance(call)),
            Request::Watch(_) | Request::Authenticate { .. } => {
                let other = Status::internal("not a unary request of this session");
                Box::pin(std::future::ready(Err(other)))
            }
        }
    }

    async fn send_data(&self, request: &Request) -> Result<Response, Status> {
        let (call, message) = match *request {
            Request::Range(ref r) if r.stream => {
                let message = encode::range(r).encode_to_vec();
                let parts = self
                    .exchange(&Call::RangeStream.path(), message, Until::End)
                    .await?;
                return decode_response(Call::RangeStream, &parts);
            }
            Request::Range(ref r) if r.values_dropped => {
                let mut response: pb::RangeResponse =
                    self.call_unary(Call::Range, encode::range(r)).await?;
                response.kvs.iter_mut().for_each(|kv| kv.value.clear());
                return Ok(Response::Range(decode::range(response)));
            }
            Request::Range(ref r) => (Call::Range, encode::range(r).encode_to_vec()),
            Request::Put(ref r) => (Call::Put, encode::put(r).encode_to_vec()),
            Request::Delete(ref r) => (Call::DeleteRange, encode::delete(r).encode_to_vec()),
            Request::Txn(ref r) => (Call::Txn, encode::txn(r).encode_to_vec()),
            Request::Compact { revision, physical } => {
                let message = pb::CompactionRequest { revision, physical };
                (Call::Compact, message.encode_to_vec())
            }
            Request::LeaseGrant { id, ttl } => {
                let message = pb::LeaseGrantRequest { id, ttl };
                let response: pb::LeaseGrantResponse =
                    self.call_unary(Call::LeaseGrant, message).await?;
                if !response.error.is_empty() {
                    return Err(Status::unknown(response.error));
                }
                return Ok(Response::LeaseGrant {
                    header: decode::header(response.header),
                    id: response.id,
                    ttl: response.ttl,
                });
            }
            Request::LeaseRevoke { id } => (
                Call::LeaseRevoke,
                pb::LeaseRevokeRequest { id }.encode_to_vec(),
            ),
            Request::LeaseKeepAlive { id } => {
                return RenewalStream::default().send(self, id).await;
            }
            Request::LeaseTimeToLive { id, omit_keys } => {
                let message = pb::LeaseTimeToLiveRequest {
                    id,
                    keys: !omit_keys,
                };
                (Call::LeaseTimeToLive, message.encode_to_vec())
            }
            Request::LeaseList => (Call::LeaseLeases, Vec::new()),
            _ => return Err(wrong_service(request)),
        };
        decode_response(call, &[self.unary(call, message).await?])
    }

    async fn call_unary<A: Message + Default>(
        &self,
        call: Call,
        message: impl Message,
    ) -> Result<A, Status> {
        read(&self.unary(call, message.encode_to_vec()).await?)
    }

    /// All unary calls are sent as bytes, because the generated clients would instantiate tonic's generics for each
    /// call.
    fn unary(&self, call: Call, message: Vec<u8>) -> ResponseFuture<'_, Result<Vec<u8>, Status>> {
        Box::pin(async move {
            let (request, path) = (self.with_token(message), call.path());
            let response = self.client().await?.unary(request, path, Bytes).await?;
            Ok(response.into_inner())
        })
    }

    async fn send_lock(&self, request: &LockRequest) -> Result<Response, Status> {
        let (call, message) = locks::encode(request);
        if call != Call::Observe {
            return decode_response(call, &[self.unary(call, message).await?]);
        }
        let mut messages = Vec::new();
        let observe = async {
            let mut stream = self
                .stream(&call.path(), futures_util::stream::iter([message]))
                .await?;
            while let Some(message) = stream.message().await? {
                messages.push(message);
            }
            Ok::<_, Status>(())
        };
        let result = tokio::time::timeout(OBSERVE_TIME, observe).await;
        match result {
            Ok(Err(status)) if messages.is_empty() => Err(status),
            // Without a message, nothing shows that the member received the request.
            Err(elapsed) if messages.is_empty() => Err(Status::from_error(Box::new(elapsed))),
            _ => decode_response(call, &messages),
        }
    }

    /// Sends a Lock or Campaign request. The history records it as the transaction that the member executes for it.
    async fn send_lock_txn(&self, txn: &TxnRequest) -> Result<Response, Status> {
        let Some(TxnOp::Put(put)) = txn.success.first() else {
            return Err(Status::internal("a lock transaction must start with a put"));
        };
        let name = put.key.as_slice().rsplitn(2, |byte| *byte == b'/').last();
        let (name, lease) = (name.unwrap_or_default().into(), put.lease);
        let call = if txn.by == Service::Election {
            let value = put.value.clone();
            LockRequest::Campaign { name, lease, value }
        } else {
            LockRequest::Lock { name, lease }
        };
        let response = self.send_lock(&call).await?;
        Ok(Response::Txn(TxnResponse {
            header: response.header().cloned().unwrap_or_default(),
            succeeded: true,
            responses: vec![TxnOpResponse::Put(PutResponse::default())],
        }))
    }

    async fn query_accounts(&self, query: &AccountsRequest) -> Result<Response, Status> {
        match query.clone() {
            AccountsRequest::Users => {
                self.call_decoded(Call::UserList, pb::AuthUserListRequest {})
                    .await
            }
            AccountsRequest::User { user: name } => {
                self.call_decoded(Call::UserGet, pb::AuthUserGetRequest { name })
                    .await
            }
            AccountsRequest::Roles => {
                self.call_decoded(Call::RoleList, pb::AuthRoleListRequest {})
                    .await
            }
            AccountsRequest::Role { role } => {
                self.call_decoded(Call::RoleGet, pb::AuthRoleGetRequest { role })
                    .await
            }
            AccountsRequest::Status => {
                self.call_decoded(Call::AuthStatus, pb::AuthStatusRequest {})
                    .await
            }
        }
    }

    async fn send_auth(&self, change: &AuthRequest) -> Result<Response, Status> {
        let (call, message) = match change.clone() {
            AuthRequest::Enable => (Call::AuthEnable, pb::AuthEnableRequest {}.encode_to_vec()),
            AuthRequest::Disable => (Call::AuthDisable, pb::AuthDisableRequest {}.encode_to_vec()),
            AuthRequest::UserAdd { user, password } => (
                Call::UserAdd,
                match password.as_str() {
                    "" => pb::AuthUserAddRequest {
                        name: user,
                        options: Some(authpb::UserAddOptions { no_password: true }),
                        ..Default::default()
                    },
                    name => pb::AuthUserAddRequest {
                        name: user,
                        password: password_by_name(name),
                        ..Default::default()
                    },
                }
                .encode_to_vec(),
            ),
            AuthRequest::UserDelete { user } => (
                Call::UserDelete,
                pb::AuthUserDeleteRequest { name: user }.encode_to_vec(),
            ),
            AuthRequest::UserChangePassword { user, password } if password.is_empty() => (
                Call::UserChangePassword,
                pb::AuthUserChangePasswordRequest {
                    name: user,
                    hashed_password: RANDOM_PASSWORD_HASH.to_owned(),
                    ..Default::default()
                }
                .encode_to_vec(),
            ),
            AuthRequest::UserChangePassword { user, password } => (
                Call::UserChangePassword,
                pb::AuthUserChangePasswordRequest {
                    name: user,
                    password: password_by_name(&password),
                    ..Default::default()
                }
                .encode_to_vec(),
            ),
            AuthRequest::UserGrantRole { user, role } => (
                Call::UserGrantRole,
                pb::AuthUserGrantRoleRequest { user, role }.encode_to_vec(),
            ),
            AuthRequest::UserRevokeRole { user, role } => (
                Call::UserRevokeRole,
                pb::AuthUserRevokeRoleRequest { name: user, role }.encode_to_vec(),
            ),
            AuthRequest::RoleAdd { role } => (
                Call::RoleAdd,
                pb::AuthRoleAddRequest { name: role }.encode_to_vec(),
            ),
            AuthRequest::RoleDelete { role } => (
                Call::RoleDelete,
                pb::AuthRoleDeleteRequest { role }.encode_to_vec(),
            ),
            AuthRequest::RoleGrantPermission {
                role,
                access,
                key,
                range_end,
            } => (
                Call::RoleGrantPermission,
                pb::AuthRoleGrantPermissionRequest {
                    name: role,
                    perm: Some(authpb::Permission {
                        perm_type: match access {
                            Access::ReadWrite => authpb::permission::Type::Readwrite,
                            Access::Read => authpb::permission::Type::Read,
                            Access::Write => authpb::permission::Type::Write,
                        }
                        .into(),
                        key: key.to_vec(),
                        range_end: range_end.to_vec(),
                    }),
                }
                .encode_to_vec(),
            ),
            AuthRequest::RoleRevokePermission {
                role,
                key,
                range_end,
            } => (
                Call::RoleRevokePermission,
                pb::AuthRoleRevokePermissionRequest {
                    role,
                    key: key.to_vec(),
                    range_end: range_end.to_vec(),
                }
                .encode_to_vec(),
            ),
        };
        decode_response(call, &[self.unary(call, message).await?])
    }

    async fn send_cluster(&self, call: &ClusterRequest) -> Result<Response, Status> {
        let (call, message) = match call {
            ClusterRequest::List { linearizable } => {
                let message = pb::MemberListRequest {
                    linearizable: *linearizable,
                };
                (Call::MemberList, message.encode_to_vec())
            }
            ClusterRequest::Add { peer_urls, learner } => {
                let message = pb::MemberAddRequest {
                    peer_urls: peer_urls.clone(),
                    is_learner: *learner,
                };
                (Call::MemberAdd, message.encode_to_vec())
            }
            ClusterRequest::Remove { id } => {
                let message = pb::MemberRemoveRequest { id: *id };
                (Call::MemberRemove, message.encode_to_vec())
            }
            ClusterRequest::Promote { id } => {
                let message = pb::MemberPromoteRequest { id: *id };
                (Call::MemberPromote, message.encode_to_vec())
            }
            ClusterRequest::Update { id, peer_urls } => {
                let message = pb::MemberUpdateRequest {
                    id: *id,
                    peer_urls: peer_urls.clone(),
                };
                (Call::MemberUpdate, message.encode_to_vec())
            }
        };
        decode_response(call, &[self.unary(call, message).await?])
    }

    async fn send_maintenance(&self, call: &MaintenanceRequest) -> Result<Response, Status> {
        Ok(match call {
            MaintenanceRequest::Status => self.call_decoded(Call::Status, ()).await?,
            &MaintenanceRequest::HashKv { revision } => {
                self.call_decoded(Call::HashKV, pb::HashKvRequest { revision })
                    .await?
            }
            MaintenanceRequest::Hash => self.call_decoded(Call::Hash, ()).await?,
            MaintenanceRequest::Defragment => self.call_decoded(Call::Defragment, ()).await?,
            MaintenanceRequest::MoveLeader { target } => {
                let message = pb::MoveLeaderRequest { target_id: *target };
                let response = self
                    .unary(Call::MoveLeader, message.encode_to_vec())
                    .await?;
                decode_response(Call::MoveLeader, &[response])?
            }
            MaintenanceRequest::AlarmList => {
                let get = pb::alarm_request::AlarmAction::Get;
                self.alarm(get, pb::AlarmType::None, 0).await?
            }
            MaintenanceRequest::AlarmRaise { member, corrupt } => {
                let raise = pb::alarm_request::AlarmAction::Activate;
                self.alarm(raise, alarm_kind(*corrupt), *member).await?
            }
            MaintenanceRequest::AlarmClear { member, corrupt } => {
                let clear = pb::alarm_request::AlarmAction::Deactivate;
                self.alarm(clear, alarm_kind(*corrupt), *member).await?
            }
            MaintenanceRequest::DowngradeValidate { version } => {
                self.downgrade(DowngradeAction::Validate, version).await?
            }
            MaintenanceRequest::DowngradeEnable { version } => {
                self.downgrade(DowngradeAction::Enable, version).await?
            }
            MaintenanceRequest::DowngradeCancel => {
                self.downgrade(DowngradeAction::Cancel, "").await?
            }
            MaintenanceRequest::Snapshot => {
                let mut stream = self
                    .stream(&Call::Snapshot.path(), tokio_stream::once(Vec::new()))
                    .await?;
                let mut summary = SnapshotSummary::default();
                while let Some(part) = stream.message().await? {
                    summary.add(&read(&part)?);
                }
                summary.into_response()
            }
        })
    }

    async fn call_decoded(&self, call: Call, message: impl Message) -> Result<Response, Status> {
        decode_response(call, &[self.unary(call, message.encode_to_vec()).await?])
    }

    async fn downgrade(&self, action: DowngradeAction, version: &str) -> Result<Response, Status> {
        let message = pb::DowngradeRequest {
            action: action.into(),
            version: version.to_owned(),
        };
        self.call_decoded(Call::Downgrade, message).await
    }

    async fn alarm(
        &self,
        action: pb::alarm_request::AlarmAction,
        kind: pb::AlarmType,
        member: u64,
    ) -> Result<Response, Status> {
        let message = pb::AlarmRequest {
            action: action.into(),
            member_id: member,
            alarm: kind.into(),
        };
        let response = self.unary(Call::Alarm, message.encode_to_vec()).await?;
        decode_response(Call::Alarm, &[response])
    }
}

fn read<A: Message + Default>(response: &[u8]) -> Result<A, Status> {
    A::decode(response).map_err(|error| Status::internal(error.to_string()))
}

pub(super) fn decode_response(call: Call, messages: &[Vec<u8>]) -> Result<Response, Status> {
    recorded::response(call, messages)
        .ok_or_else(|| Status::internal(format!("cannot decode the response to {call}")))
}

fn alarm_kind(corrupt: bool) -> pb::AlarmType {
    if corrupt {
        pb::AlarmType::Corrupt
    } else {
        pb::AlarmType::Nospace
    }
}

fn wrong_service(request: &Request) -> Status {
    Status::internal(format!(
        "{} does not belong to this service",
        request.kind()
    ))
}
