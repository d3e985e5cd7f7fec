//! Decodes the Cluster service's calls, Alarm and MoveLeader into their recorded form.

use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::alarm_request::AlarmAction;
use checker::history::{ClusterRequest, MaintenanceRequest, Member, Request, Response};

use super::decode;
use super::recorded::read;
use crate::calls::{Call, GrpcService};

pub(super) fn decodes(call: Call) -> bool {
    call.service() == GrpcService::Cluster || matches!(call, Call::Alarm | Call::MoveLeader)
}

pub(super) fn request(call: Call, bytes: &[u8]) -> Option<Request> {
    Some(match call {
        Call::Alarm => Request::Maintenance(alarm(read(bytes)?)?),
        Call::MoveLeader => {
            let pb::MoveLeaderRequest { target_id: target } = read(bytes)?;
            Request::Maintenance(MaintenanceRequest::MoveLeader { target })
        }
        Call::MemberList => {
            let pb::MemberListRequest { linearizable } = read(bytes)?;
            Request::Cluster(ClusterRequest::List { linearizable })
        }
        Call::MemberAdd => {
            let pb::MemberAddRequest {
                peer_urls,
                is_learner: learner,
            } = read(bytes)?;
            Request::Cluster(ClusterRequest::Add { peer_urls, learner })
        }
        Call::MemberRemove => {
            let pb::MemberRemoveRequest { id } = read(bytes)?;
            Request::Cluster(ClusterRequest::Remove { id })
        }
        Call::MemberPromote => {
            let pb::MemberPromoteRequest { id } = read(bytes)?;
            Request::Cluster(ClusterRequest::Promote { id })
        }
        Call::MemberUpdate => {
            let pb::MemberUpdateRequest { id, peer_urls } = read(bytes)?;
            Request::Cluster(ClusterRequest::Update { id, peer_urls })
        }
        _ => return None,
    })
}

/// Returns `None` for a list of one type and for an undefined action or type. These change neither NOSPACE nor CORRUPT.
fn alarm(request: pb::AlarmRequest) -> Option<MaintenanceRequest> {
    let kind = pb::AlarmType::try_from(request.alarm).ok()?;
    let (member, corrupt) = (request.member_id, kind == pb::AlarmType::Corrupt);
    match (AlarmAction::try_from(request.action).ok()?, kind) {
        (AlarmAction::Get, pb::AlarmType::None) => Some(MaintenanceRequest::AlarmList),
        (AlarmAction::Get, _) | (_, pb::AlarmType::None) => None,
        (AlarmAction::Activate, _) => Some(MaintenanceRequest::AlarmRaise { member, corrupt }),
        (AlarmAction::Deactivate, _) => Some(MaintenanceRequest::AlarmClear { member, corrupt }),
    }
}

pub(super) fn response(call: Call, bytes: &[u8]) -> Option<Response> {
    let cluster = |header, members: Vec<_>, added| Response::Cluster {
        header: decode::header(header),
        members: members.into_iter().map(member).collect(),
        added,
    };
    Some(match call {
        Call::Alarm => {
            let pb::AlarmResponse { header, alarms } = read(bytes)?;
            let alarms = alarms
                .iter()
                .map(|alarm| format!("{:x}: {:?}", alarm.member_id, alarm.alarm()));
            Response::Alarms {
                header: decode::header(header),
                alarms: alarms.collect(),
            }
        }
        Call::MoveLeader => Response::MoveLeader {
            header: decode::header(read::<pb::MoveLeaderResponse>(bytes)?.header),
        },
        Call::MemberAdd => {
            let response: pb::MemberAddResponse = read(bytes)?;
            let added = member(response.member.unwrap_or_default());
            cluster(response.header, response.members, Some(Box::new(added)))
        }
        // The other responses have the same fields.
        _ => {
            let pb::MemberListResponse { header, members } = read(bytes)?;
            cluster(header, members, None)
        }
    })
}

fn member(member: pb::Member) -> Member {
    Member {
        id: member.id,
        name: member.name,
        peer_urls: member.peer_urls,
        client_urls: Some(member.client_urls),
        learner: member.is_learner,
    }
}
