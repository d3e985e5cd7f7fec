//! Selects the few requests that prove a finding, and describes each briefly.

use std::collections::{BTreeMap, BTreeSet};

use checker::history::words::{Detail, and, printable, range, request};
use checker::history::{
    self, Asked, Bytes, ClusterRequest, ErrorOrigin, KeyValue, MaintenanceRequest, Member, Outcome,
    Purpose, PutRequest, PutResponse, Response, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};
use checker::run::Op;
use checker::verdict::{Finding, FindingKind, Guarantee};
use serde::{Deserialize, Serialize};

use crate::recorded::Recorded;

/// More requests than these prove nothing better.
const REQUESTS_MAX: usize = 5;

/// Why to believe it: two to five requests, to be placed by member and time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof {
    /// Why they cannot all be right, in a sentence or two.
    pub lead: String,
    /// What each of them asked, where all asked the same; then [`Request::text`] is the answer alone.
    #[serde(default)]
    pub question: String,
    /// In the order of time.
    pub requests: Vec<Request>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The member that was asked.
    pub member: String,
    /// When it was sent, in nanoseconds since the run's start.
    pub from: u64,
    /// When it was answered, if ever.
    #[serde(default)]
    pub until: Option<u64>,
    /// What was asked and answered, in a few words: `k/1 is c2.64`.
    pub text: String,
    /// Whether this is the one that does not fit the others.
    #[serde(default)]
    pub odd: bool,
    /// Its number in `history.jsonl`; none where the harness asked.
    #[serde(default)]
    pub operation: Option<u64>,
}

impl Proof {
    /// The members asked, each once, by name.
    pub fn members(&self) -> Vec<&str> {
        let names: BTreeSet<_> = self
            .requests
            .iter()
            .map(|one| one.member.as_str())
            .collect();
        let mut names: Vec<_> = names.into_iter().collect();
        names.sort_by_key(|name| (name.len(), *name));
        names
    }

    /// The requests in columns of time; a member has one in each at most.
    pub fn columns(&self) -> Vec<Vec<&Request>> {
        let mut requests: Vec<&Request> = self.requests.iter().collect();
        requests.sort_by_key(|request| request.from);
        let mut columns: Vec<Vec<&Request>> = Vec::new();
        for request in requests {
            match columns.last_mut() {
                Some(column) if column.iter().all(|other| at_once(other, request)) => {
                    column.push(request);
                }
                _ => columns.push(vec![request]),
            }
        }
        columns
    }
}

/// Whether the order of two requests says nothing: they were open at the same time, or the harness
/// asked several members one after the other, which on a busy machine takes a while.
fn at_once(earlier: &Request, later: &Request) -> bool {
    const ROUND: u64 = 1_000_000_000;
    let round = earlier.operation.is_none() && later.operation.is_none();
    let open = earlier.until.is_none_or(|until| until > later.from);
    earlier.member != later.member && (open || round && later.from - earlier.from < ROUND)
}

/// The proof of a finding; none where no request shows it.
pub(super) fn of(
    recorded: &Recorded<'_>,
    guarantee: Guarantee,
    finding: &Finding,
) -> Option<Proof> {
    let odd = &finding.odd;
    let proof = match guarantee {
        Guarantee::Converges => held(recorded, odd).or_else(|| at_rest(recorded, finding)),
        Guarantee::AuthConsistent => answered(recorded, finding),
        _ => None,
    };
    let mut proof = proof.or_else(|| cited(recorded, guarantee, finding))?;
    proof.requests.sort_by_key(|one| one.from);
    Some(proof)
}

/// What a member held in the end.
struct Read<'a> {
    asked: &'a Asked,
    keys: BTreeMap<&'a Bytes, &'a KeyValue>,
}

impl<'a> Read<'a> {
    fn get(&self, key: &Bytes) -> Option<&'a KeyValue> {
        self.keys.get(key).copied()
    }
}

/// The last read of each member's whole content.
fn reads<'a>(recorded: &Recorded<'a>) -> Vec<Read<'a>> {
    let mut reads: BTreeMap<&str, Read<'_>> = BTreeMap::new();
    for asked in recorded.run.asked_for(Purpose::ConvergenceContent) {
        if let Some(Response::Range(content)) = asked.outcome.response() {
            let keys = content.kvs.iter().map(|kv| (&kv.key, kv)).collect();
            reads.insert(&asked.member, Read { asked, keys });
        }
    }
    reads.into_values().collect()
}

/// One key as each member holds it in the end, and who wrote what the odd one has.
fn held(recorded: &Recorded<'_>, odd: &[String]) -> Option<Proof> {
    let reads = reads(recorded);
    let keys: BTreeSet<_> = reads
        .iter()
        .flat_map(|read| read.keys.keys().copied())
        .collect();
    let differs = |key: &&Bytes| {
        let mut held = reads.iter().map(|read| {
            let kv = read.get(key)?;
            Some((&kv.value, kv.mod_revision))
        });
        let first = held.next();
        held.any(|kv| Some(kv) != first)
    };
    // Two values say more than a value and none, and that more than two revisions of one value.
    let by_itself = |key: &&Bytes| {
        let values = reads.iter().map(|read| read.get(key).map(|kv| &kv.value));
        let values: BTreeSet<_> = values.collect();
        (
            values.len() < 2,
            key.as_slice().starts_with(b"gauntlet/"),
            values.contains(&None),
        )
    };
    let key = keys.into_iter().filter(differs).min_by_key(by_itself)?;
    let by_value = !by_itself(&key).0;
    let name = SHORT.key(key);
    let is_odd = |member: &str| odd.iter().any(|one| one == member);
    let mut requests: Vec<_> = reads
        .iter()
        .map(|read| {
            let text = match read.get(key) {
                None => format!("{name} is not there"),
                Some(kv) if by_value => format!("{name} is {}", value(&kv.value)),
                Some(kv) => format!("{name} has revision {}", kv.mod_revision),
            };
            asked(read.asked, text, is_odd(&read.asked.member))
        })
        .collect();
    // Members that agree need not all be shown.
    while requests.len() > REQUESTS_MAX - 1 {
        let place = requests.iter().rposition(|one| !one.odd)?;
        requests.remove(place);
    }
    let of_odd = reads.iter().find(|read| is_odd(&read.asked.member));
    if let Some(kv) = of_odd.and_then(|read| read.get(key)).filter(|_| by_value) {
        let wrote = recorded.run.traffic().iter().find(|op| {
            op.request
                .puts()
                .any(|put| put.key == kv.key && put.value == kv.value)
        });
        let key = key.to_string();
        let focus = Focus {
            key: Some(&key),
            ..Focus::default()
        };
        requests.extend(wrote.map(|op| of_op(op, focus)));
    }
    let members = reads.iter().map(|read| read.asked.member.as_str());
    let same = match applied(recorded) {
        Some(index) => format!(
            ", and {} have applied the same {index} log entries",
            and(members)
        ),
        None => String::new(),
    };
    Some(Proof {
        lead: format!("Nobody writes any more{same}. Yet {name} is not the same:"),
        question: String::new(),
        requests,
    })
}

/// The applied index that all members came to rest at, if it is one.
fn applied(recorded: &Recorded<'_>) -> Option<u64> {
    let mut last = BTreeMap::new();
    for asked in recorded.run.asked_for(Purpose::ConvergenceStatus) {
        if let Some(Response::Status(status)) = asked.outcome.response() {
            last.insert(&asked.member, status.raft_applied_index);
        }
    }
    let mut indexes = last.into_values();
    let first = indexes.next()?;
    indexes.all(|index| index == first).then_some(first)
}

/// What the harness asked, of what the finding names.
fn asks<'a>(recorded: &Recorded<'a>, finding: &Finding) -> impl Iterator<Item = &'a Asked> {
    let cited = finding.observations.iter().take(REQUESTS_MAX);
    cited.filter_map(|id| recorded.run.asked().find(|asked| asked.id == *id))
}

/// The answers to Status or HashKV that differ.
fn at_rest(recorded: &Recorded<'_>, finding: &Finding) -> Option<Proof> {
    let asks = asks(recorded, finding);
    let requests = asks.filter_map(|one| {
        let text = match one.outcome.response()? {
            Response::Status(status) => format!("revision {}", status.header.revision),
            Response::HashKv(hash) => format!("hash {:08x}", hash.hash),
            _ => return None,
        };
        Some(asked(one, text, finding.odd.contains(&one.member)))
    });
    let requests: Vec<_> = requests.collect();
    (requests.len() > 1).then(|| Proof {
        lead: printable(finding.rule()),
        question: String::new(),
        requests,
    })
}

/// The user that a request is about: who logs in, or who asked.
pub(super) fn user_of(asked: &Asked) -> Option<&str> {
    match &asked.request {
        history::Request::Authenticate { user, .. } => Some(user),
        _ => asked.user.as_deref(),
    }
}

/// One question to every member, and its answers.
fn answered(recorded: &Recorded<'_>, finding: &Finding) -> Option<Proof> {
    let asks: Vec<_> = asks(recorded, finding).collect();
    let first = asks.first()?;
    let same = |one: &&Asked| one.request.kind() == first.request.kind();
    if asks.len() < 2 || !asks.iter().all(same) || first.purpose == Purpose::Accounts {
        return None;
    }
    let user = printable(user_of(first)?);
    let (question, may) = match &first.request {
        history::Request::Put(put) => {
            let key = SHORT.key(&put.key);
            (format!("{user} writes {key}"), format!("write {key}"))
        }
        history::Request::Range(one) => {
            let keys = range(&one.key, &one.range_end, SHORT);
            (format!("{user} reads {keys}"), format!("read {keys}"))
        }
        _ if first.purpose == Purpose::AuthDenied => {
            let how = "with a wrong password";
            (format!("{user} logs in {how}"), format!("log in {how}"))
        }
        _ => (format!("{user} logs in"), "log in".into()),
    };
    let may = match first.purpose {
        Purpose::AuthDenied => format!("{user} may not {may}"),
        Purpose::AuthOutdated => {
            format!("{user} has a new password, and may not {may} with a token from before")
        }
        _ => format!("{user} may {may}"),
    };
    let requests = asks.iter().map(|one| {
        let text = refusal(&one.outcome);
        asked(one, text, finding.odd.contains(&one.member))
    });
    Some(Proof {
        lead: format!("{may}. The members have caught up, and each is asked:"),
        question,
        requests: requests.collect(),
    })
}

/// The requests that the finding names.
fn cited(recorded: &Recorded<'_>, guarantee: Guarantee, finding: &Finding) -> Option<Proof> {
    let ops = finding.cited().filter_map(|id| recorded.run.op(id));
    let ops: Vec<_> = ops.take(REQUESTS_MAX).collect();
    let kind = finding.finding_kind();
    let field = finding.kind.as_ref().map_or("", |kind| &kind.field);
    let order = matches!(
        kind,
        Some(
            FindingKind::DuplicateRevision
                | FindingKind::Inversion
                | FindingKind::PhantomRevision
                | FindingKind::FirstRevision
                | FindingKind::WentBack
        )
    );
    // The key that all of them are about: others only happen to be in the same requests.
    let shared = finding
        .keys
        .iter()
        .find(|key| ops.iter().all(|op| concerns(op, key)));
    let focus = Focus {
        key: shared
            .or(finding.keys.first())
            .map(String::as_str)
            .filter(|_| !order),
        revision: order,
        lease: field == "lease",
    };
    let mut requests: Vec<_> = ops.iter().map(|op| of_op(op, focus)).collect();
    if guarantee == Guarantee::Watch {
        events(finding, &ops, &mut requests);
    }
    let lead = match guarantee {
        Guarantee::RefusedHasNoEffect => "What was refused must have no effect, yet:",
        Guarantee::Live if recorded.run.about.undisturbed => {
            "Traffic had ended 30 s before, yet the last answer was:"
        }
        Guarantee::Live => "Every fault was healed 30 s before, yet the last answer was:",
        Guarantee::Quota if kind != Some(FindingKind::Refused) => {
            "While the store is out of space, nothing may be added, yet:"
        }
        Guarantee::Membership => "Who is a member is agreed on like any write. In the end:",
        _ => finding.rule(),
    };
    (!requests.is_empty()).then(|| Proof {
        lead: printable(lead),
        question: String::new(),
        requests,
    })
}

/// Whether a request writes the key or its answer shows it.
fn concerns(op: &Op<'_>, key: &str) -> bool {
    let is_it = |other: &Bytes| other.to_string() == key;
    match (op.request, op.response()) {
        (history::Request::Put(put), _) => is_it(&put.key),
        (history::Request::Delete(one), _) => is_it(&one.key),
        (history::Request::Txn(txn), _) => txn.ops().filter_map(TxnOp::key).any(is_it),
        (_, Some(Response::Range(answer))) => answer.kvs.iter().any(|kv| is_it(&kv.key)),
        _ => false,
    }
}

/// Describes what a watch received, and when, instead of how it was asked for.
fn events(finding: &Finding, ops: &[&Op<'_>], requests: &mut [Request]) {
    let did = &finding.facts.watch;
    let is_watch = |op: &&Op<'_>| matches!(op.request, history::Request::Watch(_));
    let place = ops.iter().position(is_watch);
    if let (false, Some(place), Some(at)) = (did.is_empty(), place, finding.at) {
        let who = ops[place]
            .client
            .map_or_else(String::new, |client| format!("c{client}'s "));
        let request = &mut requests[place];
        request.text = format!("{who}watch {}", printable(did));
        (request.from, request.until, request.odd) = (at, Some(at), true);
    }
}

fn asked(asked: &Asked, text: String, odd: bool) -> Request {
    Request {
        member: asked.member.clone(),
        from: asked.at,
        until: Some(asked.until),
        text,
        odd,
        operation: None,
    }
}

fn of_op(op: &Op<'_>, focus: Focus<'_>) -> Request {
    Request {
        member: op.member.to_owned(),
        from: op.call,
        until: op.ret,
        text: describe(op, focus),
        odd: false,
        operation: op.client.map(|_| op.id.number()),
    }
}

/// For keys, and lists of them.
pub(super) const SHORT: Detail = Detail {
    value_chars: 40,
    items: 3,
    text_chars: 60,
};

const ERROR_CHARS: usize = 48;

const VALUE_CHARS: usize = 20;

/// What of a request and its answer is shown.
#[derive(Clone, Copy, Default)]
pub(super) struct Focus<'a> {
    /// Of requests about several keys, this one alone.
    pub(super) key: Option<&'a str>,
    /// The revision that the answer states, too.
    pub(super) revision: bool,
    pub(super) lease: bool,
}

/// A request with its answer: `c12 sets k/1 to c12.84: done`.
pub(super) fn describe(op: &Op<'_>, focus: Focus<'_>) -> String {
    let who = match op.client {
        Some(client) => format!("c{client} "),
        None => String::new(),
    };
    let (asked, answer_text) = match (op.request, op.response()) {
        (history::Request::Txn(txn), Some(Response::Txn(answer))) => of_txn(txn, answer, focus),
        (history::Request::Txn(txn), None) => (changes(&txn.success, focus), failed(op)),
        (_, Some(response)) => (verb(op.request, focus), answer_in_words(response, focus)),
        (_, None) => (verb(op.request, focus), failed(op)),
    };
    let at = op.revision().filter(|_| focus.revision);
    let at = at.map_or_else(String::new, |at| format!(", revision {at}"));
    format!("{who}{asked}: {answer_text}{at}")
}

fn put(put: &PutRequest, focus: Focus<'_>) -> String {
    let key = SHORT.key(&put.key);
    match focus.lease {
        true => format!("sets {key} with {}", lease(put.lease)),
        false => format!("sets {key} to {}", value(&put.value)),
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
        history::Request::Delete(one) => {
            format!("deletes {}", range(&one.key, &one.range_end, SHORT))
        }
        history::Request::Range(one) => {
            let local = if one.serializable { " locally" } else { "" };
            format!("reads {}{local}", range(&one.key, &one.range_end, SHORT))
        }
        history::Request::Txn(txn) => changes(&txn.success, focus),
        history::Request::Compact { revision, .. } => format!("compacts up to revision {revision}"),
        history::Request::LeaseGrant { ttl, .. } => format!("asks for a lease of {ttl} s"),
        history::Request::LeaseRevoke { id } => format!("revokes lease {id:x}"),
        history::Request::LeaseKeepAlive { id } => format!("renews lease {id:x}"),
        history::Request::LeaseTimeToLive { id } => format!("asks for lease {id:x}"),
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

fn answer_in_words(response: &Response, focus: Focus<'_>) -> String {
    match response {
        Response::Range(answer) => shown(&answer.kvs, focus),
        Response::Put(PutResponse {
            prev_kv: Some(before),
            ..
        }) => format!("done, it was {}", value(&before.value)),
        Response::LeaseKeepAlive { ttl: 0, .. } | Response::LeaseTimeToLive { ttl: ..0, .. } => {
            "it is gone".into()
        }
        Response::LeaseKeepAlive { ttl, .. } | Response::LeaseTimeToLive { ttl, .. } => {
            format!("{ttl} s left")
        }
        Response::WatchEnd { messages, .. } => format!("{messages} messages"),
        Response::Cluster { members, .. } => listed(members),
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

/// `m1, m2, m3, learner m4`.
fn listed(members: &[Member]) -> String {
    let names = members.iter().map(|one| match one.learner {
        true => format!("learner {}", printable(&one.name)),
        false => printable(&one.name),
    });
    let mut names: Vec<_> = names.collect();
    names.sort_by_key(|name| (name.len(), name.clone()));
    names.join(", ")
}

/// What a read showed, of one key if it is given.
fn shown(kvs: &[KeyValue], focus: Focus<'_>) -> String {
    let wanted = |kv: &&KeyValue| focus.key.is_some_and(|key| kv.key.to_string() == key);
    match (kvs.iter().find(wanted), focus.key, kvs) {
        (Some(kv), ..) if focus.lease => format!("{} has {}", SHORT.key(&kv.key), lease(kv.lease)),
        (Some(kv), _, [_, _, ..]) => format!("{} is {}", SHORT.key(&kv.key), value(&kv.value)),
        (Some(kv), ..) | (None, _, [kv]) => value(&kv.value),
        (None, Some(key), [_, ..]) => format!("{} is not there", printable(key)),
        (None, _, []) => "nothing".into(),
        (None, None, kvs) => format!("{} keys", kvs.len()),
    }
}

/// The part of a transaction that is about the key, or all of it.
fn of_txn(txn: &TxnRequest, answer: &TxnResponse, focus: Focus<'_>) -> (String, String) {
    let (branch, other) = match answer.succeeded {
        true => (&txn.success, &txn.failure),
        false => (&txn.failure, &txn.success),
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
                Some((asked, shown(&answer.kvs, focus)))
            }
            _ => None,
        });
    read.unwrap_or_else(|| (changes(branch, focus), "done".into()))
}

/// The operation about the key: one that writes it, or else one that reads it.
fn about<'t>(ops: &'t [TxnOp], focus: Focus<'_>) -> Option<&'t TxnOp> {
    let key = focus.key?;
    let is_it = |op: &&TxnOp| op.key().is_some_and(|one| one.to_string() == key);
    let found = ops.iter().filter(is_it);
    found.min_by_key(|op| matches!(op, TxnOp::Range(_)))
}

/// `sets k/1 to c3.4`, or `changes k/1 and k/4`, or what a transaction within it does.
fn changes(ops: &[TxnOp], focus: Focus<'_>) -> String {
    let is_write = |op: &&TxnOp| op.writes();
    let nested = ops.iter().find_map(|op| match op {
        TxnOp::Txn(nested) => Some(nested),
        _ => None,
    });
    if let (Some(nested), None) = (nested, ops.iter().find(is_write)) {
        let inner = changes(&nested.success, focus);
        return format!("{inner} in a transaction within a transaction");
    }
    let writes: Vec<_> = ops.iter().filter(is_write).collect();
    let one = match (about(ops, focus), writes.as_slice()) {
        (Some(about), _) => Some(about),
        (None, [only]) => Some(*only),
        _ => None,
    };
    match one {
        Some(TxnOp::Put(asked)) => return put(asked, focus),
        Some(TxnOp::Delete(one)) => {
            return format!("deletes {}", range(&one.key, &one.range_end, SHORT));
        }
        _ => {}
    }
    let (verb, shown_ops) = match writes.is_empty() {
        true => ("reads", ops.iter().collect()),
        false => ("changes", writes),
    };
    let mut names = Vec::new();
    for op in shown_ops {
        let name = match op {
            TxnOp::Put(put) => SHORT.key(&put.key),
            TxnOp::Delete(one) => range(&one.key, &one.range_end, SHORT),
            TxnOp::Range(one) => range(&one.key, &one.range_end, SHORT),
            TxnOp::Txn(_) => continue,
        };
        if !names.contains(&name) {
            names.push(name);
        }
    }
    match names.as_slice() {
        [] => "changes nothing".into(),
        [only] => format!("{verb} {only}"),
        [one, other] => format!("{verb} {one} and {other}"),
        several => format!("{verb} {} keys", several.len()),
    }
}

fn failed(op: &Op<'_>) -> String {
    match op.outcome {
        None => "no answer".into(),
        Some(Outcome::Error {
            origin: ErrorOrigin::NotSent,
            ..
        }) => "not sent".into(),
        Some(outcome) => refusal(outcome),
    }
}

/// What a member answered instead: `permission denied`.
pub(super) fn refusal(outcome: &Outcome) -> String {
    let Outcome::Error { message, .. } = outcome else {
        return "done".into();
    };
    let plain = printable(message.trim_start_matches("etcdserver: "));
    plain.chars().take(ERROR_CHARS).collect()
}

/// A value without the padding that the harness gives it, and cut where it is long.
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
        1..=VALUE_CHARS => plain,
        _ => plain.chars().take(VALUE_CHARS - 1).chain(['…']).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(member: &str, from: u64, until: u64) -> Request {
        Request {
            member: member.into(),
            from,
            until: Some(until),
            text: "k is 1".into(),
            operation: Some(from),
            ..Request::default()
        }
    }

    fn columns(requests: Vec<Request>) -> Vec<usize> {
        let proof = Proof {
            requests,
            ..Proof::default()
        };
        proof.columns().iter().map(Vec::len).collect()
    }

    #[test]
    fn only_what_was_open_at_once_shares_a_column() {
        let (write, stale) = (at("m1", 0, 10), at("m2", 11, 20));
        assert_eq!(columns(vec![stale.clone(), write.clone()]), [1, 1]);
        assert_eq!(columns(vec![write, at("m3", 9, 30), stale]), [2, 1]);
    }

    #[test]
    fn a_member_never_has_two_in_a_column() {
        let requests = vec![at("m1", 5, 9), at("m1", 5, 9), at("m2", 5, 9)];
        assert_eq!(columns(requests), [1, 2]);
    }
}
