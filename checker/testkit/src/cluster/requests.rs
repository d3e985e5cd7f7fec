//! Shorthands for requests.

use checker::history::{Bytes, MaintenanceRequest, RangeRequest, Request};

pub fn id(member: &str) -> u64 {
    u64::from(*member.as_bytes().last().unwrap())
}

pub fn status() -> Request {
    Request::Maintenance(MaintenanceRequest::Status)
}

pub fn everything(serializable: bool) -> Request {
    everything_at(serializable, 0)
}

pub fn everything_at(serializable: bool, revision: i64) -> Request {
    Request::Range(RangeRequest {
        key: Bytes::from([0]),
        range_end: Bytes::from([0]),
        serializable,
        revision,
        ..RangeRequest::default()
    })
}
