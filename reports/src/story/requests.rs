//! Describes a request and its response in a few words.

use checker::history::words::{self, Detail, and, printable, range, request};
use checker::history::{
    self, Bytes, ClusterRequest, DeleteResponse, ErrorOrigin, KeyValue, MaintenanceRequest, Member,
    Outcome, PutRequest, PutResponse, RangeRequest, RangeResponse, Response, SortOrder, SortTarget,
    TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};
use checker::run::Op;

/// Limits that keep keys, values and lists short in the descriptions of proving requests.
pub(super) const SHORT: Detail = Detail {
    value_chars: 40,
    items: 3,
    text_chars: 60,
};

const ERROR_CHARS: usize = 48;

const VALUE_CHARS: usize = 20;

#[derive(Clone, Copy, Default)]
pub(super) struct Focus<'a> {
    /// The only key to show if the request has several.
    pub(super) key: Option<&'a str>,
    pub(super) revision: bool,
    /// Whether to show the revision at which a read value was set.
    pub(super) mod_revision: bool,
    pub(super) lease: bool,
    /// The field of the response that is wrong, if it is known. It is shown in place of the others.
    pub(super) field: &'a str,
    /// Whether to show the previous value that a put returned.
    pub(super) previous: bool,
    /// Whether to name the sender by its user.
    pub(super) user: bool,
}

/// Names the sender of a request.
pub(super) fn sender(op: &Op<'_>, focus: Focus<'_>) -> String {
    match op.user {
        Some(user) if focus.user => printable(user),
        None if focus.user => "an anonymous client".into(),
        _ => op
            .client
            .map_or("gauntlet".into(), |client| format!("c{client}")),
    }
}

/// Describes a request and its response, for example `c12 sets k/1 to "c12.84": done` for a put by client 12.
pub(super) fn describe(op: &Op<'_>, focus: Focus<'_>) -> String {
    let who = sender(op, focus);
    let (asked, answer_text) = match (op.request, op.response()) {
        (_, Some(Response::Txn(answer))) if focus.field == "succeeded" => {
            let branch = if answer.succeeded {
                "success"
            } else {
                "failure"
            };
            return format!("{who}'s transaction takes the {branch} branch");
        }
        (history::Request::Txn(txn), Some(Response::Txn(answer))) => of_txn(txn, answer, focus),
        (_, Some(Response::Leases { leases, .. })) if leases.is_empty() => {
            (verb(op.request, focus), "none".into())
        }
        (history::Request::Txn(txn), None) => (changes(&txn.success, focus), describe_failure(op)),
        (
            _,
            Some(Response::Accounts {
                auth_revision: Some(revision),
                ..
            }),
        ) => {
            let listed = words::answer(op.outcome, SHORT);
            (
                verb(op.request, focus),
                format!("{listed}, auth revision {revision}"),
            )
        }
        (
            _,
            Some(
                Response::Accounts { .. }
                | Response::Downgrade { .. }
                | Response::HashKv(_)
                | Response::Leases { .. }
                | Response::Observe { .. }
                | Response::Snapshot { .. },
            ),
        ) => (verb(op.request, focus), words::answer(op.outcome, SHORT)),
        (_, Some(response)) => (verb(op.request, focus), describe_response(response, focus)),
        (_, None) => (verb(op.request, focus), describe_failure(op)),
    };
    // A diverged member loses such a write because its condition fails there.
    let asked = match op.request {
        history::Request::Txn(txn) if is_conditional_put(txn, op.response(), focus) => {
            format!("conditionally {asked}")
        }
        _ => asked,
    };
    let at = op.revision().filter(|_| focus.revision);
    let at = at.map_or_else(String::new, |at| {
        // "Replaced x at revision 5" and "x at revision 5" would seem to date the value.
        if answer_text == "done" {
            format!(" at revision {at}")
        } else {
            format!(", store at revision {at}")
        }
    });
    format!("{who} {asked}: {answer_text}{at}")
}

fn put(put: &PutRequest, focus: Focus<'_>) -> String {
    let key = SHORT.key(&put.key);
    if focus.lease {
        format!("sets {key} with {}", lease(put.lease))
    } else if put.ignore_value {
        format!("rewrites {key}")
    } else {
        format!("sets {key} to {}", value(&put.value))
    }
}

fn lease(id: i64) -> String {
    match id {
        0 => "no lease".into(),
        id => format!("lease {id:x}"),
    }
}

fn verb(asked: &history::Request, focus: Focus<'_>) -> String {
    match asked {
        history::Request::Put(asked) => put(asked, focus),
        history::Request::Delete(req) => {
            format!("deletes {}", range(&req.key, &req.range_end, SHORT))
        }
        history::Request::Range(req) => {
            let local = if req.serializable { " locally" } else { "" };
            let keys = range(&req.key, &req.range_end, SHORT);
            format!("reads {keys}{local}{}", describe_selection(req))
        }
        history::Request::Txn(txn) => changes(&txn.success, focus),
        history::Request::Compact { revision, .. } => format!("compacts up to revision {revision}"),
        history::Request::LeaseGrant { ttl, .. } => format!("asks for a lease of {ttl} s"),
        history::Request::LeaseRevoke { id } => format!("revokes lease {id:x}"),
        history::Request::LeaseKeepAlive { id } => format!("renews lease {id:x}"),
        history::Request::LeaseTimeToLive { id, .. } => format!("looks up lease {id:x}"),
        history::Request::Watch(watch) => {
            let from = match watch.start_revision {
                ..=0 => String::new(),
                from => format!(" from revision {from} on"),
            };
            format!(
                "watches {}{from}",
                range(&watch.key, &watch.range_end, SHORT)
            )
        }
        history::Request::Authenticate { user, .. } => format!("logs in as {}", printable(user)),
        history::Request::Cluster(ClusterRequest::List { .. }) => "lists the members".into(),
        history::Request::Maintenance(MaintenanceRequest::AlarmList) => "asks for alarms".into(),
        history::Request::Maintenance(MaintenanceRequest::Status) => "asks for its status".into(),
        other => request(other, SHORT),
    }
}

/// The options that decide which keys a read returns, and in which order.
fn describe_selection(request: &RangeRequest) -> String {
    let numbers = [
        ("limit", request.limit),
        ("min_mod_revision", request.min_mod_revision),
        ("max_mod_revision", request.max_mod_revision),
        ("min_create_revision", request.min_create_revision),
        ("max_create_revision", request.max_create_revision),
    ];
    let set = numbers.iter().filter(|(_, number)| *number != 0);
    let mut options: Vec<_> = set
        .map(|(name, number)| format!("{name} {number}"))
        .collect();
    let is_descending = request.sort_order == SortOrder::Descend;
    if request.sort_target != SortTarget::Key || is_descending {
        let order = if is_descending {
            "descending"
        } else {
            "ascending"
        };
        options.push(format!("by {:?}, {order}", request.sort_target).to_lowercase());
    }
    if options.is_empty() {
        String::new()
    } else {
        format!(" ({})", options.join(", "))
    }
}

fn describe_response(response: &Response, focus: Focus<'_>) -> String {
    match response {
        Response::Range(answer) => describe_range(answer, focus),
        Response::Delete(answer) if focus.field == "deleted" => {
            format!("the count is {}", answer.deleted)
        }
        Response::Delete(DeleteResponse { prev_kvs, .. })
            if focus.previous && !prev_kvs.is_empty() =>
        {
            format!("removed {}", describe_read(prev_kvs, focus))
        }
        Response::LeaseGrant { ttl, .. } if focus.field == "ttl" => format!("granted for {ttl} s"),
        Response::LeaseTimeToLive { granted_ttl, .. } if focus.field == "granted_ttl" => {
            format!("granted for {granted_ttl} s")
        }
        Response::LeaseTimeToLive { keys, .. } if focus.field == "keys" => list_keys(keys),
        Response::Put(PutResponse {
            prev_kv: Some(before),
            ..
        }) if focus.previous => format!("replaced {}", value(&before.value)),
        Response::LeaseKeepAlive { ttl: 0, .. } | Response::LeaseTimeToLive { ttl: ..0, .. } => {
            "it is gone".into()
        }
        Response::LeaseKeepAlive { ttl, .. } | Response::LeaseTimeToLive { ttl, .. } => {
            format!("{ttl} s left")
        }
        Response::Lock(response) => match &response.kv {
            Some(kv) => format!("{} leads", SHORT.key(&kv.key)),
            None => format!("done at revision {}", response.header.revision),
        },
        Response::WatchEnd { messages, .. } => format!("{messages} messages"),
        Response::Cluster { members, .. } => list_members(members),
        Response::Alarms { alarms, .. } => match alarms.first() {
            None => "there is none".into(),
            Some(alarm) => printable(alarm.rsplit(": ").next().unwrap_or(alarm)).to_uppercase(),
        },
        Response::Status(status) => format!(
            "revision {}, {} bytes of data",
            status.header.revision, status.db_size
        ),
        _ => "done".into(),
    }
}

fn describe_range(response: &RangeResponse, focus: Focus<'_>) -> String {
    match focus.field {
        "count" => format!("the count is {}", response.count),
        "more" => format!("`more` is {}", response.more),
        "order" => {
            let keys: Vec<_> = response.kvs.iter().map(|kv| kv.key.clone()).collect();
            list_keys(&keys)
        }
        _ => describe_read(&response.kvs, focus),
    }
}

fn list_keys(keys: &[Bytes]) -> String {
    const KEYS_MAX: usize = 6;
    let mut names: Vec<_> = keys
        .iter()
        .take(KEYS_MAX)
        .map(|key| SHORT.key(key))
        .collect();
    if keys.len() > KEYS_MAX {
        names.push(format!("{} more", keys.len() - KEYS_MAX));
    }
    match keys {
        [] => "it has no keys".into(),
        _ => format!("it has {}", and(names)),
    }
}

/// Formats a member list as `m1, m2, m3, learner m4`.
fn list_members(members: &[Member]) -> String {
    let names = members.iter().map(|member| {
        let prefix = if member.learner { "learner " } else { "" };
        match member.name.as_str() {
            // A member has no name until it has started.
            "" => format!("{prefix}{:x}", member.id),
            name => format!("{prefix}{}", printable(name)),
        }
    });
    let mut names: Vec<_> = names.collect();
    names.sort_by_key(|name| (name.len(), name.clone()));
    names.join(", ")
}

/// Describes the result of a read, limited to `focus.key` if that is set.
fn describe_read(kvs: &[KeyValue], focus: Focus<'_>) -> String {
    let wanted = |kv: &&KeyValue| focus.key.is_some_and(|key| kv.key.to_string() == key);
    match (kvs.iter().find(wanted), focus.key, kvs) {
        (Some(kv), ..) if focus.lease => format!("{} has {}", SHORT.key(&kv.key), lease(kv.lease)),
        (Some(kv), ..) if focus.field == "version" => {
            format!("{} has version {}", SHORT.key(&kv.key), kv.version)
        }
        (Some(kv), ..) if focus.field == "create_revision" => format!(
            "{} was created at revision {}",
            SHORT.key(&kv.key),
            kv.create_revision
        ),
        (Some(kv), ..) if focus.mod_revision => format!(
            "{} is {}, set at revision {}",
            SHORT.key(&kv.key),
            value(&kv.value),
            kv.mod_revision
        ),
        (Some(kv), _, [_, _, ..]) => format!("{} is {}", SHORT.key(&kv.key), value(&kv.value)),
        (Some(kv), ..) | (None, _, [kv]) => value(&kv.value),
        (None, Some(key), [_, ..]) => format!("{} is not there", printable(key)),
        (None, _, []) => "nothing".into(),
        (None, None, kvs) => format!("{} keys", kvs.len()),
    }
}

/// Describes a transaction and its result, limited to `focus.key` if that is set.
fn of_txn(txn: &TxnRequest, answer: &TxnResponse, focus: Focus<'_>) -> (String, String) {
    let (branch, other) = if answer.succeeded {
        (&txn.success, &txn.failure)
    } else {
        (&txn.failure, &txn.success)
    };
    if about(branch, focus).is_none()
        && let Some(left) = about(other, focus).filter(|op| !matches!(op, TxnOp::Range(_)))
    {
        let asked = changes(std::slice::from_ref(left), focus);
        return (format!("{asked} on a condition"), "not met".into());
    }
    let read = branch
        .iter()
        .zip(&answer.responses)
        .find_map(|(op, answer)| match (op, answer) {
            (TxnOp::Range(range), TxnOpResponse::Range(answer))
                if Some(op) == about(branch, focus) =>
            {
                let asked = verb(&history::Request::Range(range.clone()), focus);
                Some((asked, describe_range(answer, focus)))
            }
            (TxnOp::Put(asked), TxnOpResponse::Put(answer)) if Some(op) == about(branch, focus) => {
                let result = match &answer.prev_kv {
                    _ if !focus.previous || !asked.prev_kv => "done".into(),
                    Some(before) => format!("replaced {}", value(&before.value)),
                    None if focus.user => "learns that the key did not exist".into(),
                    None => "no previous key-value".into(),
                };
                Some((put(asked, focus), result))
            }
            (TxnOp::Delete(_), TxnOpResponse::Delete(answer))
                if focus.field == "deleted" && Some(op) == single_change(branch, focus) =>
            {
                Some((
                    changes(branch, focus),
                    format!("the count is {}", answer.deleted),
                ))
            }
            _ => None,
        });
    read.unwrap_or_else(|| (changes(branch, focus), "done".into()))
}

/// Finds a transaction's operation on `focus.key`, preferring a write to a read.
fn about<'t>(ops: &'t [TxnOp], focus: Focus<'_>) -> Option<&'t TxnOp> {
    let key = focus.key?;
    let matches_key = |op: &&TxnOp| op.key().is_some_and(|other| other.to_string() == key);
    let found = ops.iter().filter(matches_key);
    found.min_by_key(|op| matches!(op, TxnOp::Range(_)))
}

/// Whether a transaction has a condition, and is described by one put of the branch that it took or was meant to take.
fn is_conditional_put(txn: &TxnRequest, response: Option<&Response>, focus: Focus<'_>) -> bool {
    let branch = match response {
        Some(Response::Txn(response)) if !response.succeeded => &txn.failure,
        _ => &txn.success,
    };
    !txn.compare.is_empty() && matches!(single_change(branch, focus), Some(TxnOp::Put(_)))
}

/// The operation by which a branch is described: the one on `focus.key`, or else its only write.
fn single_change<'t>(ops: &'t [TxnOp], focus: Focus<'_>) -> Option<&'t TxnOp> {
    let mut writes = ops.iter().filter(|op| op.writes());
    about(ops, focus).or_else(|| match (writes.next(), writes.next()) {
        (only, None) => only,
        _ => None,
    })
}

/// Describes a transaction branch: `sets k/1 to "c3.4"`, or `changes k/1 and k/4`.
fn changes(ops: &[TxnOp], focus: Focus<'_>) -> String {
    let is_write = |op: &&TxnOp| op.writes();
    let nested = ops.iter().find_map(|op| match op {
        TxnOp::Txn(nested) => Some(nested),
        _ => None,
    });
    if let (Some(nested), None) = (nested, ops.iter().find(is_write)) {
        let inner = changes(&nested.success, focus);
        return format!("{inner} in a nested transaction");
    }
    let writes: Vec<_> = ops.iter().filter(is_write).collect();
    match single_change(ops, focus) {
        Some(TxnOp::Put(asked)) => return put(asked, focus),
        Some(TxnOp::Delete(req)) => {
            return format!("deletes {}", range(&req.key, &req.range_end, SHORT));
        }
        _ => {}
    }
    let (verb, shown_ops) = if writes.is_empty() {
        ("reads", ops.iter().collect())
    } else {
        ("changes", writes)
    };
    let mut names = Vec::new();
    for op in shown_ops {
        let name = match op {
            TxnOp::Put(put) => SHORT.key(&put.key),
            TxnOp::Delete(req) => range(&req.key, &req.range_end, SHORT),
            TxnOp::Range(req) => range(&req.key, &req.range_end, SHORT),
            TxnOp::Txn(_) => continue,
        };
        if !names.contains(&name) {
            names.push(name);
        }
    }
    match names.as_slice() {
        [] => "changes nothing".into(),
        [only] => format!("{verb} {only}"),
        [first, second] => format!("{verb} {first} and {second}"),
        several => format!("{verb} {} keys", several.len()),
    }
}

fn describe_failure(op: &Op<'_>) -> String {
    match op.outcome {
        None => "no response".into(),
        Some(Outcome::Error {
            origin: ErrorOrigin::NotSent,
            ..
        }) => "not sent".into(),
        Some(outcome) => refusal(outcome),
    }
}

/// A shortened error message such as `permission denied`, or `done` on success.
pub(super) fn refusal(outcome: &Outcome) -> String {
    let Outcome::Error { message, .. } = outcome else {
        return "done".into();
    };
    let plain = printable(message.trim_start_matches("etcdserver: "));
    plain.chars().take(ERROR_CHARS).collect()
}

/// Quotes a value without the harness's padding, truncated if it is long.
pub(super) fn value(bytes: &Bytes) -> String {
    let text = bytes.to_string();
    let bare = text.trim_end_matches('x');
    let text = if text.len() > bare.len() + 8 {
        bare
    } else {
        &text
    };
    let plain = printable(text);
    match plain.chars().count() {
        0 => "nothing".into(),
        1..=VALUE_CHARS => format!("\"{plain}\""),
        _ => {
            let start: String = plain.chars().take(VALUE_CHARS - 1).collect();
            format!("\"{start}…\"")
        }
    }
}

#[cfg(test)]
mod tests {
    use checker::history::ResponseHeader;

    use super::*;

    #[test]
    fn a_read_is_described_with_its_filters_and_order() {
        let request = RangeRequest {
            max_create_revision: 1,
            sort_target: SortTarget::Version,
            ..RangeRequest::default()
        };
        assert_eq!(
            describe_selection(&request),
            " (max_create_revision 1, by version, ascending)"
        );
        assert_eq!(describe_selection(&RangeRequest::default()), "");
    }

    #[test]
    fn a_response_is_described_by_its_wrong_field() {
        let lease = Response::LeaseTimeToLive {
            header: ResponseHeader::default(),
            id: 1,
            ttl: 1,
            granted_ttl: 5,
            keys: vec!["k/1".into(), "k/8".into()],
        };
        let range = Response::Range(RangeResponse {
            kvs: vec![KeyValue {
                key: "k/1".into(),
                value: "a".into(),
                version: 3,
                create_revision: 2,
                ..KeyValue::default()
            }],
            count: 9,
            ..RangeResponse::default()
        });
        for (response, field, expected) in [
            (&lease, "ttl", "1 s left"),
            (&lease, "granted_ttl", "granted for 5 s"),
            (&lease, "keys", "it has k/1 and k/8"),
            (&range, "value", "\"a\""),
            (&range, "version", "k/1 has version 3"),
            (&range, "create_revision", "k/1 was created at revision 2"),
            (&range, "count", "the count is 9"),
            (&range, "more", "`more` is false"),
        ] {
            let focus = Focus {
                key: Some("k/1"),
                field,
                ..Focus::default()
            };
            assert_eq!(describe_response(response, focus), expected);
        }
    }
}
