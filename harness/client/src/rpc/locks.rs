//! Converts the messages of the Lock and Election services from and to their recorded form.

use api::pb::{v3electionpb as election, v3lockpb as lock};
use checker::history::{LeaderKey, LockRequest, LockResponse, Response};
use prost::Message as _;

use super::decode;
use super::recorded::read;
use crate::calls::Call;

pub(super) fn encode(request: &LockRequest) -> (Call, Vec<u8>) {
    let name = request.name().map(|name| name.to_vec()).unwrap_or_default();
    let lease = request.lease().unwrap_or(0);
    match request {
        LockRequest::Lock { .. } => (
            Call::Lock,
            lock::LockRequest { name, lease }.encode_to_vec(),
        ),
        LockRequest::Unlock { key } => (
            Call::Unlock,
            lock::UnlockRequest { key: key.to_vec() }.encode_to_vec(),
        ),
        LockRequest::Campaign { value, .. } => {
            let value = value.to_vec();
            (
                Call::Campaign,
                election::CampaignRequest { name, lease, value }.encode_to_vec(),
            )
        }
        LockRequest::Proclaim { leader, value } => {
            let (leader, value) = (Some(encode_leader(leader)), value.to_vec());
            (
                Call::Proclaim,
                election::ProclaimRequest { leader, value }.encode_to_vec(),
            )
        }
        LockRequest::Resign { leader } => {
            let leader = Some(encode_leader(leader));
            (
                Call::Resign,
                election::ResignRequest { leader }.encode_to_vec(),
            )
        }
        LockRequest::Leader { .. } => (
            Call::Leader,
            election::LeaderRequest { name }.encode_to_vec(),
        ),
        LockRequest::Observe { .. } => (
            Call::Observe,
            election::LeaderRequest { name }.encode_to_vec(),
        ),
    }
}

fn encode_leader(leader: &LeaderKey) -> election::LeaderKey {
    election::LeaderKey {
        name: leader.name.to_vec(),
        key: leader.key.to_vec(),
        rev: leader.rev,
        lease: leader.lease,
    }
}

fn decode_leader(leader: election::LeaderKey) -> LeaderKey {
    LeaderKey {
        name: leader.name.into(),
        key: leader.key.into(),
        rev: leader.rev,
        lease: leader.lease,
    }
}

/// Returns `None` for a request without a lease. etcd then grants one, whose ID and key a failed call never reveals.
pub(super) fn request(call: Call, bytes: &[u8]) -> Option<LockRequest> {
    let name = || Some(read::<election::LeaderRequest>(bytes)?.name.into());
    let request = match call {
        Call::Lock => {
            let lock::LockRequest { name, lease } = read(bytes)?;
            LockRequest::Lock {
                name: name.into(),
                lease,
            }
        }
        Call::Unlock => LockRequest::Unlock {
            key: read::<lock::UnlockRequest>(bytes)?.key.into(),
        },
        Call::Campaign => {
            let election::CampaignRequest { name, lease, value } = read(bytes)?;
            LockRequest::Campaign {
                name: name.into(),
                lease,
                value: value.into(),
            }
        }
        Call::Proclaim => {
            let election::ProclaimRequest { leader, value } = read(bytes)?;
            LockRequest::Proclaim {
                leader: decode_leader(leader?),
                value: value.into(),
            }
        }
        Call::Resign => LockRequest::Resign {
            leader: decode_leader(read::<election::ResignRequest>(bytes)?.leader?),
        },
        Call::Leader => LockRequest::Leader { name: name()? },
        Call::Observe => LockRequest::Observe { name: name()? },
        _ => return None,
    };
    (request.lease() != Some(0)).then_some(request)
}

pub(super) fn response(call: Call, messages: &[impl AsRef<[u8]>]) -> Option<Response> {
    let mut messages = messages.iter().map(|bytes| message(call, bytes.as_ref()));
    Some(if call == Call::Observe {
        Response::Observe {
            messages: messages.collect::<Option<_>>()?,
        }
    } else {
        Response::Lock(Box::new(messages.next()??))
    })
}

fn message(call: Call, bytes: &[u8]) -> Option<LockResponse> {
    let mut response = LockResponse {
        // Every response has the header as its first field.
        header: decode::header(read::<lock::UnlockResponse>(bytes)?.header),
        ..LockResponse::default()
    };
    match call {
        Call::Lock => response.key = read::<lock::LockResponse>(bytes)?.key.into(),
        Call::Campaign => {
            response.leader = read::<election::CampaignResponse>(bytes)?
                .leader
                .map(decode_leader)
        }
        Call::Leader | Call::Observe => {
            response.kv = read::<election::LeaderResponse>(bytes)?
                .kv
                .map(decode::key_value)
        }
        _ => {}
    }
    Some(response)
}
