//! Sends a request through etcd's JSON gateway, and converts the result to that of the gRPC call.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::calls::Call;
use client::connect::HttpClient;
use serde_json::Value;
use tonic::{Code, Status};

use super::Reply;
use crate::gateway::json::to_protobuf;
use crate::gateway::{grpc_error, path_of};

pub(super) struct GatewayRequest<'a> {
    pub(super) http: HttpClient,
    pub(super) headers: &'a BTreeMap<String, String>,
    pub(super) body: &'a Value,
}

impl GatewayRequest<'_> {
    pub(super) async fn send(&self, call: Call, token: Option<&str>) -> Reply {
        let Some(path) = path_of(call) else {
            return not_forwarded("the gateway has no such call");
        };
        let own = self.headers.iter();
        let own = own.map(|(name, value)| (name.as_str(), value.as_str()));
        let headers: Vec<_> = own
            .chain(token.map(|token| ("authorization", token)))
            .collect();
        let body = if self.body.is_null() {
            "{}".to_owned()
        } else {
            self.body.to_string()
        };
        match self.http.post(&path, &headers, body).await {
            Ok(response) => to_reply(call, response.status().as_u16(), response.body()),
            Err(error) => unknown(&format!("{error:#}")),
        }
    }
}

fn to_reply(call: Call, http_status: u16, body: &str) -> Reply {
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    if http_status == 200 {
        return match to_protobuf(&json, &call.output()) {
            Some(message) => Reply::of(Ok(vec![message.to_vec()])),
            None => unknown("the response is not valid JSON for this call"),
        };
    }
    match (http_status, grpc_error(&json)) {
        // An older release lacks the path.
        (404, (_, "Not Found")) => not_forwarded("Not Found"),
        (_, (Some(code), message)) => Reply::of(Err(Status::new(Code::from(code), message))),
        (400..500, _) => not_forwarded(body.trim()),
        _ => unknown(&format!("HTTP status {http_status}")),
    }
}

/// The member's HTTP server rejected the request, which therefore had no effect.
fn not_forwarded(why: &str) -> Reply {
    Reply {
        was_forwarded: false,
        ..Reply::of(Err(Status::invalid_argument(format!("{why:.200}"))))
    }
}

/// The request may have taken effect. A status with a source counts as the client's own.
fn unknown(why: &str) -> Reply {
    let mut status = Status::unavailable(format!("gauntlet: {why}"));
    status.set_source(Arc::new(std::io::Error::other(why)));
    Reply::of(Err(status))
}

#[cfg(test)]
mod tests {
    use checker::history::{ErrorOrigin, Outcome};

    use super::*;

    #[test]
    fn only_a_grpc_status_is_recorded_as_the_stores_error() {
        let denied = r#"{"code":7,"message":"etcdserver: permission denied"}"#;
        for (http_status, body, expected) in [
            (200, r#"{"header":{"revision":"3"}}"#, None),
            (200, "<html>", Some(ErrorOrigin::Client)),
            (403, denied, Some(ErrorOrigin::Server)),
            (
                404,
                r#"{"code":5,"message":"Not Found"}"#,
                Some(ErrorOrigin::NotSent),
            ),
            (400, "no such certificate\n", Some(ErrorOrigin::NotSent)),
            (502, "Bad Gateway", Some(ErrorOrigin::Client)),
        ] {
            let origin = match to_reply(Call::Put, http_status, body).outcome(Call::Put) {
                Outcome::Ok { .. } => None,
                Outcome::Error { origin, .. } => Some(origin),
            };
            assert_eq!(origin, expected, "{http_status} {body}");
        }
    }
}
