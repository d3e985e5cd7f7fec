//! Shorthands for requests.

use checker::history::{Bytes, MaintenanceRequest, RangeRequest, Request};

pub fn id(member: &str) -> u64 {
    u64::from(*member.as_bytes().last().unwrap())
}

pub fn status() -> Request {
    Request::Maintenance(MaintenanceRequest::Status)
}

pub fn everything(serializable: bool) -> Request {
    Request::Range(RangeRequest {
        key: Bytes::from([0]),
        range_end: Bytes::from([0]),
        serializable,
        ..RangeRequest::default()
    })
}
