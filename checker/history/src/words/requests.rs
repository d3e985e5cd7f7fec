//! Formats a request as one line.

use crate::{
    Access, AccountsRequest, AuthRequest, ClusterRequest, Compare, CompareResult, CompareTarget,
    DeleteRequest, LockRequest, MaintenanceRequest, PutRequest, RangeRequest, Request, TxnOp,
    TxnRequest, WatchRequest,
};

use super::{Detail, range};

pub fn request(request: &Request, detail: Detail) -> String {
    let text = match request {
        Request::Range(asked) => get(asked, detail),
        Request::Put(asked) => put(asked, detail),
        Request::Delete(asked) => delete(asked, detail),
        Request::Txn(asked) => txn(asked, detail),
        Request::Compact { revision, physical } => {
            let how = if *physical { ", physical" } else { "" };
            format!("compact at {revision}{how}")
        }
        Request::LeaseGrant { id, ttl } => match id {
            0 => format!("lease grant, {ttl} s"),
            id => format!("lease grant {id:x}, {ttl} s"),
        },
        Request::LeaseRevoke { id } => format!("lease revoke {id:x}"),
        Request::LeaseKeepAlive { id } => format!("lease keep-alive {id:x}"),
        Request::LeaseTimeToLive { id, .. } => format!("lease time-to-live {id:x}"),
        Request::LeaseList => "lease list".into(),
        Request::Watch(asked) => watch(asked, detail),
        Request::Authenticate { user, password } => {
            format!("log in as {user} with {password}")
        }
        Request::Auth(asked) => auth(asked, detail),
        Request::Accounts(asked) => accounts(asked),
        Request::Cluster(asked) => cluster(asked),
        Request::Maintenance(asked) => maintenance(asked),
        Request::Lock(call) => lock(call, detail),
    };
    detail.whole(&text)
}

fn lock(call: &LockRequest, detail: Detail) -> String {
    let subject = call
        .name()
        .cloned()
        .or_else(|| call.key())
        .unwrap_or_default();
    let mut text = format!("{} {}", call.kind(), detail.key(&subject));
    if let LockRequest::Campaign { value, .. } | LockRequest::Proclaim { value, .. } = call {
        text.push_str(&format!(" = {}", detail.value(value)));
    }
    text.extend(call.lease().map(|lease| format!(", lease {lease:x}")));
    text
}

fn with_options(mut text: String, options: &[(bool, &str)]) -> String {
    for (_, option) in options.iter().filter(|(set, _)| *set) {
        text.push_str(", ");
        text.push_str(option);
    }
    text
}

fn get(asked: &RangeRequest, detail: Detail) -> String {
    let verb = if asked.count_only {
        "count"
    } else if asked.range_end.is_empty() {
        "get"
    } else {
        "list"
    };
    let mut text = format!("{verb} {}", range(&asked.key, &asked.range_end, detail));
    if asked.revision > 0 {
        text.push_str(&format!(" at {}", asked.revision));
    }
    if asked.limit > 0 {
        text.push_str(&format!(", limit {}", asked.limit));
    }
    let bounded = asked.is_filtered();
    let options = [
        (asked.serializable, "serializable"),
        (asked.keys_only && !asked.values_dropped, "keys only"),
        (asked.values_dropped, "values not recorded"),
        (asked.stream, "as a stream"),
        (bounded, "revision bounds"),
    ];
    with_options(text, &options)
}

fn put(asked: &PutRequest, detail: Detail) -> String {
    let mut text = format!(
        "put {} = {}",
        detail.key(&asked.key),
        detail.value(&asked.value)
    );
    if asked.lease != 0 {
        text.push_str(&format!(", lease {:x}", asked.lease));
    }
    let options = [
        (asked.prev_kv, "prev kv"),
        (asked.ignore_value, "ignore value"),
        (asked.ignore_lease, "ignore lease"),
    ];
    with_options(text, &options)
}

fn delete(asked: &DeleteRequest, detail: Detail) -> String {
    let text = format!("delete {}", range(&asked.key, &asked.range_end, detail));
    with_options(text, &[(asked.prev_kv, "prev kv")])
}

fn txn(asked: &TxnRequest, detail: Detail) -> String {
    let branch = |ops: &[TxnOp]| match ops {
        [] => "nothing".to_owned(),
        ops => detail.list(ops, "; ", |op| txn_op(op, detail)),
    };
    if asked.compare.is_empty() {
        return format!("txn {{ {} }}", branch(&asked.success));
    }
    let guards = detail.list(&asked.compare, " and ", |guard| compare(guard, detail));
    let then = branch(&asked.success);
    let otherwise = branch(&asked.failure);
    format!("txn if {guards} {{ {then} }} else {{ {otherwise} }}")
}

fn txn_op(op: &TxnOp, detail: Detail) -> String {
    match op {
        TxnOp::Range(asked) => get(asked, detail),
        TxnOp::Put(asked) => put(asked, detail),
        TxnOp::Delete(asked) => delete(asked, detail),
        TxnOp::Txn(asked) => txn(asked, detail),
    }
}

pub fn compare(guard: &Compare, detail: Detail) -> String {
    let (what, with) = match &guard.target {
        CompareTarget::Version(with) => ("version", with.to_string()),
        CompareTarget::Create(with) => ("create", with.to_string()),
        CompareTarget::Mod(with) => ("mod", with.to_string()),
        CompareTarget::Value(with) => ("value", detail.value(with)),
        CompareTarget::Lease(with) => ("lease", format!("{with:x}")),
    };
    let sign = match guard.result {
        CompareResult::Equal => "=",
        CompareResult::Greater => ">",
        CompareResult::Less => "<",
        CompareResult::NotEqual => "≠",
    };
    format!(
        "{what}({}) {sign} {with}",
        range(&guard.key, &guard.range_end, detail)
    )
}

fn watch(asked: &WatchRequest, detail: Detail) -> String {
    let mut text = format!("watch {}", range(&asked.key, &asked.range_end, detail));
    if asked.start_revision > 0 {
        text.push_str(&format!(" from {}", asked.start_revision));
    }
    let options = [
        (asked.prev_kv, "prev kv"),
        (asked.progress_notify, "progress"),
        (asked.filter_put, "no puts"),
        (asked.filter_delete, "no deletes"),
    ];
    with_options(text, &options)
}

fn auth(asked: &AuthRequest, detail: Detail) -> String {
    match asked {
        AuthRequest::Enable => "auth enable".into(),
        AuthRequest::Disable => "auth disable".into(),
        AuthRequest::UserAdd { user, .. } => format!("user add {user}"),
        AuthRequest::UserDelete { user } => format!("user delete {user}"),
        AuthRequest::UserChangePassword { user, password } => {
            format!("password of {user} to {password}")
        }
        AuthRequest::UserGrantRole { user, role } => format!("grant role {role} to {user}"),
        AuthRequest::UserRevokeRole { user, role } => format!("revoke role {role} of {user}"),
        AuthRequest::RoleAdd { role } => format!("role add {role}"),
        AuthRequest::RoleDelete { role } => format!("role delete {role}"),
        AuthRequest::RoleGrantPermission {
            role,
            access,
            key,
            range_end,
        } => {
            let verb = match access {
                Access::ReadWrite => "use",
                Access::Read => "read",
                Access::Write => "write",
            };
            format!("let {role} {verb} {}", range(key, range_end, detail))
        }
        AuthRequest::RoleRevokePermission {
            role,
            key,
            range_end,
        } => format!("bar {role} from {}", range(key, range_end, detail)),
    }
}

fn accounts(asked: &AccountsRequest) -> String {
    match asked {
        AccountsRequest::Users => "users".into(),
        AccountsRequest::User { user } => format!("roles of user {user}"),
        AccountsRequest::Roles => "roles".into(),
        AccountsRequest::Role { role } => format!("permissions of role {role}"),
        AccountsRequest::Status => "auth status".into(),
    }
}

fn cluster(asked: &ClusterRequest) -> String {
    match asked {
        ClusterRequest::List { linearizable: true } => "member list, linearizable".into(),
        ClusterRequest::List { .. } => "member list".into(),
        ClusterRequest::Add { peer_urls, learner } => {
            let what = if *learner { "learner" } else { "member" };
            format!("add {what} {}", peer_urls.join(", "))
        }
        ClusterRequest::Remove { id } => format!("remove member {id:x}"),
        ClusterRequest::Promote { id } => format!("promote member {id:x}"),
        ClusterRequest::Update { id, peer_urls } => {
            format!("set peer URLs of member {id:x} to {}", peer_urls.join(", "))
        }
    }
}

fn maintenance(asked: &MaintenanceRequest) -> String {
    use MaintenanceRequest as M;
    match asked {
        M::Status => "status".into(),
        M::HashKv { revision: 0 } => "hash".into(),
        M::HashKv { revision } => format!("hash at {revision}"),
        M::Hash => "hash of all".into(),
        M::Defragment => "defragment".into(),
        M::MoveLeader { target } => format!("move leader to {target:x}"),
        M::AlarmList => "alarm list".into(),
        M::AlarmRaise { member, corrupt } => format!("raise {} of {member:x}", alarm(*corrupt)),
        M::AlarmClear { member, corrupt } => format!("clear {} of {member:x}", alarm(*corrupt)),
        M::Snapshot => "snapshot".into(),
        M::DowngradeValidate { version } => format!("validate a downgrade to {version}"),
        M::DowngradeEnable { version } => format!("downgrade to {version}"),
        M::DowngradeCancel => "cancel the downgrade".into(),
    }
}

fn alarm(corrupt: bool) -> &'static str {
    if corrupt { "CORRUPT" } else { "NOSPACE" }
}

#[cfg(test)]
mod tests {
    use crate::Bytes;

    use super::*;

    #[test]
    fn a_compare_and_set_reads_as_a_sentence() {
        let key = Bytes::from("k/1");
        let target = CompareTarget::Mod(12);
        let guard = Compare {
            key: key.clone(),
            range_end: Bytes::default(),
            result: CompareResult::Equal,
            target,
        };
        let put = PutRequest {
            key: key.clone(),
            value: Bytes::from("v"),
            ..Default::default()
        };
        let get = RangeRequest {
            key,
            serializable: true,
            ..Default::default()
        };
        let txn = TxnRequest {
            compare: vec![guard],
            success: vec![TxnOp::Put(put)],
            failure: vec![TxnOp::Range(get)],
            ..Default::default()
        };
        assert_eq!(
            request(&Request::Txn(txn), Detail::SHORT),
            "txn if mod(k/1) = 12 { put k/1 = \"v\" } else { get k/1, serializable }"
        );
    }
}
