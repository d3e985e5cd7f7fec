//! Selects the few requests that prove a finding, and describes each briefly.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds as _;

use checker::history::words::{and, compaction, printable, range};
use checker::history::{self, Asked, Bytes, KeyValue, Purpose, Response, TxnOp};
use checker::run::Op;
use checker::verdict::{Finding, FindingKind, Guarantee, Kind};
use serde::{Deserialize, Serialize};

use super::requests::{Focus, SHORT, describe, refusal, value};
use crate::recorded::Recorded;

const REQUESTS_MAX: usize = 5;

/// Two to five requests that demonstrate a violation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof {
    /// Explains why the responses cannot all be correct.
    pub lead: String,
    /// The request, if all members received the same one. [`Request::text`] is then only the response.
    #[serde(default)]
    pub question: String,
    pub requests: Vec<Request>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub member: String,
    /// When the request was sent, in nanoseconds since the run's start.
    pub from: u64,
    /// When the response arrived, if it did.
    #[serde(default)]
    pub until: Option<u64>,
    /// A short description of the request and its response: `k/1 is c2.64`.
    pub text: String,
    /// Whether this response contradicts the others.
    #[serde(default)]
    pub odd: bool,
    /// The request's ID in `history.jsonl`. `None` if the harness sent it.
    #[serde(default)]
    pub operation: Option<u64>,
}

impl Proof {
    /// The distinct members in the proof, sorted by name.
    pub fn members(&self) -> Vec<&str> {
        let names: BTreeSet<_> = self
            .requests
            .iter()
            .map(|request| request.member.as_str())
            .collect();
        let mut names: Vec<_> = names.into_iter().collect();
        names.sort_by_key(|name| (name.len(), *name));
        names
    }

    /// Groups concurrent requests into columns, with at most one request per member in each.
    pub fn columns(&self) -> Vec<Vec<&Request>> {
        let mut requests: Vec<&Request> = self.requests.iter().collect();
        requests.sort_by_key(|request| request.from);
        let mut columns: Vec<Vec<&Request>> = Vec::new();
        for request in requests {
            match columns.last_mut() {
                Some(column) if column.iter().all(|other| are_concurrent(other, request)) => {
                    column.push(request);
                }
                _ => columns.push(vec![request]),
            }
        }
        columns
    }
}

/// Whether two requests count as concurrent: they overlapped, or the harness sent them to one member after another as
/// part of the same check, which can be slow on a busy machine.
fn are_concurrent(earlier: &Request, later: &Request) -> bool {
    const ROUND: u64 = 1_000_000_000;
    let round = earlier.operation.is_none() && later.operation.is_none();
    let open = earlier.until.is_none_or(|until| until > later.from);
    earlier.member != later.member && (open || round && later.from - earlier.from < ROUND)
}

/// Builds the proof of a finding. `None` if no request demonstrates it.
pub(super) fn of(
    recorded: &Recorded<'_>,
    guarantee: Guarantee,
    finding: &Finding,
) -> Option<Proof> {
    let odd = &finding.odd;
    let proof = match guarantee {
        Guarantee::Converges => {
            held(recorded, odd).or_else(|| from_final_status(recorded, finding))
        }
        Guarantee::AuthConsistent => from_auth_probes(recorded, finding),
        _ => None,
    };
    let mut proof = proof.or_else(|| cited(recorded, guarantee, finding))?;
    proof.requests.sort_by_key(|request| request.from);
    Some(proof)
}

struct FinalContent<'a> {
    asked: &'a Asked,
    keys: BTreeMap<&'a Bytes, &'a KeyValue>,
}

impl<'a> FinalContent<'a> {
    fn get(&self, key: &Bytes) -> Option<&'a KeyValue> {
        self.keys.get(key).copied()
    }
}

fn reads<'a>(recorded: &Recorded<'a>) -> Vec<FinalContent<'a>> {
    let mut reads: BTreeMap<&str, FinalContent<'_>> = BTreeMap::new();
    for asked in recorded.run.asked_for(Purpose::ConvergenceContent) {
        if let Some(Response::Range(content)) = asked.outcome.response() {
            // A store that cannot read all keys at once has one read for each prefix.
            let earlier = reads.remove(asked.member.as_str());
            let mut keys = earlier.map(|read| read.keys).unwrap_or_default();
            if let history::Request::Range(range) = &asked.request {
                let bounds = checker::model::bounds(&range.key, &range.range_end);
                keys.retain(|key, _| !bounds.is_some_and(|bounds| bounds.contains(*key)));
            }
            keys.extend(content.kvs.iter().map(|kv| (&kv.key, kv)));
            reads.insert(&asked.member, FinalContent { asked, keys });
        }
    }
    reads.into_values().collect()
}

/// Builds a proof of divergence from one key: its final value on each member, and the put that wrote the wrong value.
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
    // Prefer a key with different values, then a missing key, then one that differs only in revision.
    let preference = |key: &&Bytes| {
        let values: BTreeSet<_> = reads
            .iter()
            .map(|read| read.get(key).map(|kv| &kv.value))
            .collect();
        (
            values.len() < 2,
            key.as_slice().starts_with(b"gauntlet/"),
            values.contains(&None),
        )
    };
    let key = keys.into_iter().filter(differs).min_by_key(preference)?;
    let by_value = !preference(&key).0;
    let name = SHORT.key(key);
    let is_odd = |member: &str| odd.iter().any(|name| name == member);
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
        let place = requests.iter().rposition(|req| !req.odd)?;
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
        lead: match recorded
            .run
            .boundary()
            .and_then(|boundary| boundary.revision)
        {
            Some(revision) => {
                format!("Each member was read at revision {revision}. Yet {name} differs:")
            }
            None => format!("Writes have stopped{same}. Yet {name} differs:"),
        },
        question: String::new(),
        requests,
    })
}

/// The final applied index, if it is the same on all members.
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

/// The harness's own requests that the finding cites.
fn cited_probes<'a>(recorded: &Recorded<'a>, finding: &Finding) -> impl Iterator<Item = &'a Asked> {
    let cited = finding.observations.iter().take(REQUESTS_MAX);
    cited.filter_map(|id| recorded.run.asked().find(|asked| asked.id == *id))
}

/// Proves divergence with differing Status or HashKV responses.
fn from_final_status(recorded: &Recorded<'_>, finding: &Finding) -> Option<Proof> {
    let cited_probes = cited_probes(recorded, finding);
    let requests = cited_probes.filter_map(|req| {
        let text = match req.outcome.response()? {
            Response::Status(status) => format!("revision {}", status.header.revision),
            Response::HashKv(hash) if finding.finding_kind() == Some(FindingKind::Compaction) => {
                compaction(hash.compact_revision)
            }
            Response::HashKv(hash) => format!("hash {:08x}", hash.hash),
            _ => return None,
        };
        Some(asked(req, text, finding.odd.contains(&req.member)))
    });
    let requests: Vec<_> = requests.collect();
    (requests.len() > 1).then(|| Proof {
        lead: printable(finding.rule()),
        question: String::new(),
        requests,
    })
}

/// The user who sent the request, or who logs in with it.
pub(super) fn user_of(asked: &Asked) -> Option<&str> {
    match &asked.request {
        history::Request::Authenticate { user, .. } => Some(user),
        _ => asked.user.as_deref(),
    }
}

/// Proves inconsistent auth with every member's response to the same request.
fn from_auth_probes(recorded: &Recorded<'_>, finding: &Finding) -> Option<Proof> {
    let cited_probes: Vec<_> = cited_probes(recorded, finding).collect();
    let first = cited_probes.first()?;
    let same = |req: &&Asked| req.request.kind() == first.request.kind();
    if cited_probes.len() < 2
        || !cited_probes.iter().all(same)
        || first.purpose == Purpose::Accounts
    {
        return None;
    }
    let user = printable(user_of(first)?);
    let (question, may) = match &first.request {
        history::Request::Put(put) => {
            let key = SHORT.key(&put.key);
            (format!("{user} writes {key}"), format!("write {key}"))
        }
        history::Request::Range(req) => {
            let keys = range(&req.key, &req.range_end, SHORT);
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
            format!("{user} has a new password, and may not {may} with an older token")
        }
        _ => format!("{user} may {may}"),
    };
    let requests = cited_probes.iter().map(|req| {
        let text = refusal(&req.outcome);
        asked(req, text, finding.odd.contains(&req.member))
    });
    Some(Proof {
        lead: format!("{may}. The members have caught up, and each is asked:"),
        question,
        requests: requests.collect(),
    })
}

fn cited(recorded: &Recorded<'_>, guarantee: Guarantee, finding: &Finding) -> Option<Proof> {
    let ops: Vec<_> = finding
        .cited()
        .filter_map(|id| recorded.run.op(id))
        .take(REQUESTS_MAX)
        .collect();
    let kind = finding.kinds().last().and_then(Kind::finding_kind);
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
    // Focus on the key that all the requests share; their other keys are incidental.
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
        lease: field == "lease" || field == "lease_id",
        count: kind == Some(FindingKind::Count),
    };
    let mut requests: Vec<_> = ops.iter().map(|op| of_op(op, focus)).collect();
    if guarantee == Guarantee::Watch {
        events(finding, &ops, &mut requests);
    }
    let lead = match guarantee {
        Guarantee::RefusedHasNoEffect => "A rejected request must have no effect, yet:",
        Guarantee::Live if recorded.run.about.undisturbed => {
            "The last attempt after traffic had ended:"
        }
        Guarantee::Live => "The last attempt after every fault was healed:",
        Guarantee::Quota
            if matches!(
                kind,
                Some(
                    FindingKind::Added | FindingKind::AddedByNestedTxn | FindingKind::LeaseGranted
                )
            ) =>
        {
            "While the store is out of space, nothing may be added, yet:"
        }
        Guarantee::Membership => "Membership changes go through consensus like any write, yet:",
        _ => finding.rule(),
    };
    (!requests.is_empty()).then(|| Proof {
        lead: printable(lead),
        question: String::new(),
        requests,
    })
}

/// Whether a request writes the key or returns it.
fn concerns(op: &Op<'_>, key: &str) -> bool {
    let matches_key = |other: &Bytes| other.to_string() == key;
    match (op.request, op.response()) {
        (history::Request::Put(put), _) => matches_key(&put.key),
        (history::Request::Delete(req), _) => matches_key(&req.key),
        (history::Request::Txn(txn), _) => txn.ops().filter_map(TxnOp::key).any(matches_key),
        (_, Some(Response::Range(answer))) => answer.kvs.iter().any(|kv| matches_key(&kv.key)),
        _ => false,
    }
}

/// Replaces the description of a watch request with what the watch received, and when.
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
    fn only_concurrent_requests_share_a_column() {
        let (write, stale) = (at("m1", 0, 10), at("m2", 11, 20));
        assert_eq!(columns(vec![stale.clone(), write.clone()]), [1, 1]);
        assert_eq!(columns(vec![write, at("m3", 9, 30), stale]), [2, 1]);
    }

    #[test]
    fn requests_of_one_member_never_share_a_column() {
        let requests = vec![at("m1", 5, 9), at("m1", 5, 9), at("m2", 5, 9)];
        assert_eq!(columns(requests), [1, 2]);
    }
}
