//! Decodes the messages of Status, hashes, defragmentation, snapshots and downgrades.

use api::pb::etcdserverpb::{self as pb, downgrade_request::DowngradeAction};
use checker::history::{HashKvResponse, MaintenanceRequest, Response};
use prost::Message;

use super::decode;
use crate::calls::Call;

pub(super) fn decodes(call: Call) -> bool {
    use Call::{Defragment, Downgrade, Hash, HashKV, Snapshot, Status};
    matches!(
        call,
        Status | Hash | HashKV | Defragment | Snapshot | Downgrade
    )
}

pub(super) fn request(call: Call, bytes: &[u8]) -> Option<MaintenanceRequest> {
    Some(match call {
        Call::Status => MaintenanceRequest::Status,
        Call::Hash => MaintenanceRequest::Hash,
        Call::HashKV => MaintenanceRequest::HashKv {
            revision: pb::HashKvRequest::decode(bytes).ok()?.revision,
        },
        Call::Defragment => MaintenanceRequest::Defragment,
        Call::Snapshot => MaintenanceRequest::Snapshot,
        Call::Downgrade => {
            let pb::DowngradeRequest { action, version } = Message::decode(bytes).ok()?;
            match DowngradeAction::try_from(action).ok()? {
                DowngradeAction::Validate => MaintenanceRequest::DowngradeValidate { version },
                DowngradeAction::Enable => MaintenanceRequest::DowngradeEnable { version },
                DowngradeAction::Cancel => MaintenanceRequest::DowngradeCancel,
            }
        }
        _ => return None,
    })
}

pub(super) fn response(call: Call, messages: &[impl AsRef<[u8]>]) -> Option<Response> {
    let bytes = messages.first()?.as_ref();
    Some(match call {
        Call::Status => Response::Status(Box::new(decode::status(Message::decode(bytes).ok()?))),
        Call::Hash => {
            let pb::HashResponse { header, hash } = Message::decode(bytes).ok()?;
            let header = decode::header(header);
            Response::HashKv(HashKvResponse {
                header,
                hash,
                ..Default::default()
            })
        }
        Call::HashKV => Response::HashKv(decode::hash_kv(Message::decode(bytes).ok()?)),
        Call::Defragment => Response::Defragment {
            header: decode::header(pb::DefragmentResponse::decode(bytes).ok()?.header),
        },
        Call::Snapshot => {
            let mut summary = SnapshotSummary::default();
            for message in messages {
                summary.add(&Message::decode(message.as_ref()).ok()?);
            }
            summary.into_response()
        }
        Call::Downgrade => {
            let pb::DowngradeResponse { header, version } = Message::decode(bytes).ok()?;
            let header = decode::header(header);
            Response::Downgrade { header, version }
        }
        _ => return None,
    })
}

/// The first header and the length of a streamed snapshot.
#[derive(Default)]
pub(super) struct SnapshotSummary {
    header: Option<pb::ResponseHeader>,
    bytes: u64,
}

impl SnapshotSummary {
    pub(super) fn add(&mut self, part: &pb::SnapshotResponse) {
        self.header = self.header.or(part.header);
        self.bytes += part.blob.len() as u64;
    }

    pub(super) fn into_response(self) -> Response {
        Response::Snapshot {
            header: decode::header(self.header),
            bytes: self.bytes,
        }
    }
}
