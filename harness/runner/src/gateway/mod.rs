//! The paths and errors of etcd's JSON gateway.
//!
//! Sources: the `google.api.http` options in etcd's `.proto` files, and grpc-gateway, which wraps each message of a
//! response stream in `{"result": …}` or `{"error": …}`.

pub(crate) mod json;

use client::calls::Call;
use serde_json::Value;

/// Extracts the gRPC code and message of an error. Streams nest them in `error`, and etcd 3.5 and older call the code
/// `grpc_code`.
pub(crate) fn grpc_error(message: &Value) -> (Option<i32>, &str) {
    let status = message
        .get("error")
        .filter(|error| error.is_object())
        .unwrap_or(message);
    let code = status["code"]
        .as_i64()
        .or_else(|| status["grpc_code"].as_i64());
    let code = code
        .and_then(|code| i32::try_from(code).ok())
        .filter(|code| *code != 0);
    (code, status["message"].as_str().unwrap_or_default())
}

/// The gRPC method that the path of an HTTP request maps to.
pub(crate) fn route(target: &str) -> Option<Call> {
    let path = match target.strip_prefix("http://") {
        Some(absolute) => &absolute[absolute.find('/')?..],
        None => target,
    };
    let path = percent_encoding::percent_decode_str(path.split('?').next()?).decode_utf8_lossy();
    let mut prefixes = ["/v3/", "/v3beta/", "/v3alpha/"].into_iter();
    let path = prefixes.find_map(|prefix| path.strip_prefix(prefix))?;
    ROUTES
        .iter()
        .find_map(|(known, call)| (*known == path).then_some(*call))
}

/// The path at which the gateway serves a gRPC method.
pub(crate) fn path_of(call: Call) -> Option<String> {
    let (path, _) = ROUTES.iter().find(|(_, routed)| *routed == call)?;
    Some(format!("/v3/{path}"))
}

/// The gateway's paths, without the version prefix.
const ROUTES: &[(&str, Call)] = &[
    ("kv/range", Call::Range),
    ("kv/put", Call::Put),
    ("kv/deleterange", Call::DeleteRange),
    ("kv/txn", Call::Txn),
    ("kv/compaction", Call::Compact),
    ("watch", Call::Watch),
    ("lease/grant", Call::LeaseGrant),
    ("lease/revoke", Call::LeaseRevoke),
    ("kv/lease/revoke", Call::LeaseRevoke),
    ("lease/keepalive", Call::LeaseKeepAlive),
    ("lease/timetolive", Call::LeaseTimeToLive),
    ("kv/lease/timetolive", Call::LeaseTimeToLive),
    ("lease/leases", Call::LeaseLeases),
    ("kv/lease/leases", Call::LeaseLeases),
    ("cluster/member/add", Call::MemberAdd),
    ("cluster/member/remove", Call::MemberRemove),
    ("cluster/member/update", Call::MemberUpdate),
    ("cluster/member/promote", Call::MemberPromote),
    ("cluster/member/list", Call::MemberList),
    ("maintenance/alarm", Call::Alarm),
    ("maintenance/downgrade", Call::Downgrade),
    ("maintenance/status", Call::Status),
    ("maintenance/defragment", Call::Defragment),
    ("maintenance/hash", Call::Hash),
    ("maintenance/hashkv", Call::HashKV),
    ("maintenance/snapshot", Call::Snapshot),
    ("maintenance/transfer-leadership", Call::MoveLeader),
    ("auth/status", Call::AuthStatus),
    ("auth/enable", Call::AuthEnable),
    ("auth/disable", Call::AuthDisable),
    ("auth/authenticate", Call::Authenticate),
    ("auth/user/add", Call::UserAdd),
    ("auth/user/get", Call::UserGet),
    ("auth/user/list", Call::UserList),
    ("auth/user/delete", Call::UserDelete),
    ("auth/user/changepw", Call::UserChangePassword),
    ("auth/user/grant", Call::UserGrantRole),
    ("auth/user/revoke", Call::UserRevokeRole),
    ("auth/role/add", Call::RoleAdd),
    ("auth/role/get", Call::RoleGet),
    ("auth/role/list", Call::RoleList),
    ("auth/role/delete", Call::RoleDelete),
    ("auth/role/grant", Call::RoleGrantPermission),
    ("auth/role/revoke", Call::RoleRevokePermission),
    ("lock/lock", Call::Lock),
    ("lock/unlock", Call::Unlock),
    ("election/campaign", Call::Campaign),
    ("election/leader", Call::Leader),
    ("election/observe", Call::Observe),
    ("election/proclaim", Call::Proclaim),
    ("election/resign", Call::Resign),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_call_that_the_gateway_serves_has_a_route() {
        let routed = Vec::from_iter(
            ROUTES
                .iter()
                .filter_map(|(path, _)| route(&format!("/v3/{path}"))),
        );
        let missing = Call::ALL.iter().filter(|call| !routed.contains(call));
        assert_eq!(Vec::from_iter(missing), [&Call::RangeStream]);
    }
}
