//! Selects the few requests that prove a finding, and describes each briefly.

use std::collections::BTreeSet;

use checker::history::words::{and, compaction, count, printable, range};
use checker::history::{self, Asked, Bytes, Purpose, Response, TxnOp};
use checker::run::{Op, OperationId, Run};
use checker::verdict::{Finding, FindingKind, Guarantee, Kind};
use serde::{Deserialize, Serialize};

use super::blame::{Blame, response_time};
use super::divergence::{self, DatabaseEvidence};
use super::requests::{Focus, SHORT, describe, refusal, sender};
use super::revocation::Revocation;
use super::violation::{is_different_data, precedes_final_reads};
use crate::recorded::Recorded;

pub(super) const REQUESTS_MAX: usize = 5;

/// Two to five requests that demonstrate a violation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof {
    /// Explains briefly why the responses cannot all be correct.
    pub lead: String,
    /// Only in older runs: the request that all members received. [`Request::text`] is then only the response.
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
    /// A short description of the request and its response: `k/1 is "c2.64"`.
    pub text: String,
    /// Whether this response contradicts the others.
    #[serde(default)]
    pub odd: bool,
    /// The request's ID in `history.jsonl`. `None` if the harness sent it.
    #[serde(default)]
    pub operation: Option<u64>,
}

impl Request {
    pub(super) fn wrong(self) -> Self {
        Self { odd: true, ..self }
    }

    /// The record of the request. `None` for evidence that is not a request, such as a row of a database.
    pub(crate) fn record(&self, run: &Run<'_>) -> Option<OperationId> {
        let is_same = |op: &&Op<'_>| {
            op.client.is_none()
                && op.member == self.member
                && (op.call, op.ret) == (self.from, self.until)
        };
        match self.operation {
            Some(id) => Some(OperationId::History(id)),
            None => run.ops.iter().find(is_same).map(|op| op.id),
        }
    }
}

impl Proof {
    pub(super) fn new(lead: String, requests: Vec<Request>) -> Self {
        Self {
            lead,
            question: String::new(),
            requests,
        }
    }

    pub(crate) fn wrong_response(&self) -> Option<&Request> {
        self.requests.iter().find(|request| request.odd)
    }

    /// When the wrong response arrived or, if none is known as wrong, the last one.
    pub(super) fn completed_at(&self) -> Option<u64> {
        match self.wrong_response() {
            Some(wrong) => wrong.until,
            None => self
                .requests
                .iter()
                .filter_map(|request| request.until)
                .max(),
        }
    }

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
    blame: &Blame,
    databases: &DatabaseEvidence,
) -> Option<Proof> {
    // The records of a finding from an earlier segment are not at hand.
    if finding.cited().next().is_none() && finding.at.is_some_and(|at| at < recorded.start) {
        return None;
    }
    if let Some(revocation) = Revocation::behind(recorded, finding) {
        return Some(revocation.prove(finding, cited(recorded, guarantee, finding, blame)));
    }
    let odd = &blame.members;
    let proof = match guarantee {
        Guarantee::Converges if precedes_final_reads(recorded, finding) => {
            from_comparison(recorded, finding, odd)
        }
        _ if is_different_data(guarantee, finding) => {
            divergence::prove(recorded, finding, odd, databases)
                .or_else(|| from_final_status(recorded, finding, odd))
        }
        // The verdicts of early releases have no kinds.
        Guarantee::Converges if finding.finding_kind().is_none() => {
            divergence::prove(recorded, finding, odd, databases)
        }
        Guarantee::Converges => from_final_status(recorded, finding, odd),
        Guarantee::AuthConsistent => from_auth_probes(recorded, finding, odd),
        _ => None,
    };
    let mut proof = proof.or_else(|| cited(recorded, guarantee, finding, blame))?;
    proof.requests.sort_by_key(|request| request.from);
    Some(proof)
}

/// The harness's own requests that the finding cites.
fn cited_probes<'a>(recorded: &Recorded<'a>, finding: &Finding) -> impl Iterator<Item = &'a Asked> {
    let cited = finding.observations.iter().take(REQUESTS_MAX);
    cited.filter_map(|id| recorded.run.asked().find(|asked| asked.id == *id))
}

/// Proves divergence with differing Status or HashKV responses.
fn from_final_status(recorded: &Recorded<'_>, finding: &Finding, odd: &[String]) -> Option<Proof> {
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
        Some(asked(req, text, odd.contains(&req.member)))
    });
    let requests: Vec<_> = requests.collect();
    let lead = match finding.finding_kind()? {
        FindingKind::Revision => {
            "Members that have applied the same log must be at the same revision.".into()
        }
        FindingKind::Hash => "All members must return the same hash for the same revision.".into(),
        _ => printable(finding.rule()),
    };
    (requests.len() > 1).then(|| Proof::new(lead, requests))
}

/// Proves a difference during the run with the responses that show it.
fn from_comparison(recorded: &Recorded<'_>, finding: &Finding, odd: &[String]) -> Option<Proof> {
    let kind = finding.finding_kind()?;
    let describe = |response: &Response| {
        Some(match (response, kind) {
            (Response::Status(status), FindingKind::Revision) => format!(
                "revision {}, applied index {}",
                status.header.revision, status.raft_applied_index
            ),
            (Response::Status(status), _) => {
                let errors = status.errors.iter();
                let alarms = errors.filter(|error| error.contains("alarm:")).count();
                format!("Status lists {}", count(alarms, "alarm"))
            }
            (Response::HashKv(hash), FindingKind::Compaction) => compaction(hash.compact_revision),
            (Response::HashKv(hash), _) => format!("hash {:08x}", hash.hash),
            (Response::Leases { leases, .. }, _) => {
                format!("lists {}", count(leases.len(), "lease"))
            }
            (
                Response::Accounts {
                    listed,
                    auth_revision,
                    ..
                },
                _,
            ) => format!("auth {}, revision {}", listed.first()?, (*auth_revision)?),
            _ => return None,
        })
    };
    let requests: Vec<_> = cited_probes(recorded, finding)
        .filter_map(|probe| {
            let text = describe(probe.outcome.response()?)?;
            Some(asked(probe, text, odd.contains(&probe.member)))
        })
        .collect();
    (requests.len() > 1).then(|| Proof::new(printable(finding.rule()), requests))
}

/// The user who sent the request, or who logs in with it.
pub(super) fn user_of(asked: &Asked) -> Option<&str> {
    match &asked.request {
        history::Request::Authenticate { user, .. } => Some(user),
        _ => asked.user.as_deref(),
    }
}

/// Proves inconsistent auth with every member's response to the same request.
fn from_auth_probes(recorded: &Recorded<'_>, finding: &Finding, odd: &[String]) -> Option<Proof> {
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
        let text = format!("{question}: {}", refusal(&req.outcome));
        asked(req, text, odd.contains(&req.member))
    });
    let (wrong, right): (Vec<_>, Vec<_>) = cited_probes
        .iter()
        .partition::<Vec<&&Asked>, _>(|req| odd.contains(&req.member));
    let lead = match (&wrong[..], right.len()) {
        ([], _) | (_, 0) => format!("{may}, but not every member agrees."),
        _ => {
            let did = if wrong[0].outcome.response().is_some() {
                "accepted"
            } else {
                "rejected"
            };
            format!(
                "{may}, but {} {did} it, unlike {}.",
                and(wrong.iter().map(|req| &req.member)),
                and(right.iter().map(|req| &req.member))
            )
        }
    };
    Some(Proof::new(lead, requests.collect()))
}

/// Builds a proof from the requests that the finding cites.
fn cited(
    recorded: &Recorded<'_>,
    guarantee: Guarantee,
    finding: &Finding,
    blame: &Blame,
) -> Option<Proof> {
    let mut ops: Vec<_> = finding
        .cited()
        .filter_map(|id| recorded.run.op(id))
        .collect();
    // Of several lost keys, one is enough.
    if let (Guarantee::Durable, Some(key)) = (guarantee, finding.keys.first())
        && ops
            .iter()
            .any(|op| op.request.writes() && concerns(op, key))
    {
        ops.retain(|op| !op.request.writes() || concerns(op, key));
    }
    // The last request is usually the one that contradicts the others.
    if ops.len() > REQUESTS_MAX {
        ops.drain(REQUESTS_MAX - 1..ops.len() - 1);
    }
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
    let dates_value = field == "mod_revision"
        || matches!(
            finding.finding_kind(),
            Some(
                FindingKind::WriteRevision
                    | FindingKind::StaleList
                    | FindingKind::LostWrite
                    | FindingKind::NotWritten
                    | FindingKind::NobodyWrote
            )
        );
    // Focus on the key that all the requests share; their other keys are incidental.
    // The response lacks a missing key, which is the finding's first.
    let shared = finding
        .keys
        .iter()
        .find(|key| finding.facts.missing.is_some() || ops.iter().all(|op| concerns(op, key)));
    let focus = Focus {
        key: shared
            .or(finding.keys.first())
            .map(String::as_str)
            .filter(|_| !order),
        mod_revision: dates_value,
        revision: order
            || dates_value
            || guarantee == Guarantee::Watch
            || finding.finding_kind() == Some(FindingKind::Previous),
        previous: matches!(
            guarantee,
            Guarantee::Linearizable | Guarantee::Permitted | Guarantee::RefusedHasNoEffect
        ) && !order
            && field != "lease",
        user: guarantee == Guarantee::Permitted,
        lease: field == "lease" || field == "lease_id",
        field: match kind {
            Some(FindingKind::Count) => "count",
            Some(FindingKind::More) => "more",
            Some(FindingKind::Order) => "order",
            Some(FindingKind::Deleted) => "deleted",
            Some(FindingKind::Branch) => "succeeded",
            _ => field,
        },
    };
    let mut requests: Vec<_> = ops.iter().map(|op| of_op(op, focus)).collect();
    let wrong = wrong_response(guarantee, finding, blame, &ops);
    let reported_watch = first_watch(&ops);
    for (index, (op, request)) in ops.iter().zip(&mut requests).enumerate() {
        request.odd = wrong == Some(index);
        let is_reported = reported_watch == Some(index);
        if let Some((at, did)) = watch_message(recorded, finding, op, is_reported) {
            request.text = format!("{}'s watch {did}", sender(op, focus));
            request.from = at;
            request.until = Some(at);
        }
    }
    let lead = impossible_order(kind, &ops).unwrap_or_else(|| lead(recorded, guarantee, finding));
    (!requests.is_empty()).then(|| Proof::new(lead, requests))
}

/// The index of the response that is wrong. `None` if the responses conflict, and any of them may be the wrong one.
pub(crate) fn wrong_response(
    guarantee: Guarantee,
    finding: &Finding,
    blame: &Blame,
    ops: &[&Op<'_>],
) -> Option<usize> {
    use Guarantee as G;
    let kind = finding.kind.as_ref()?;
    let is_faulty =
        |op: &&Op<'_>| blame.covers(op.member, response_time(finding, op).unwrap_or(op.call));
    let is_wrong_rejection =
        |op: &&Op<'_>| is_faulty(op) && op.response().is_none() && op.request.writes();
    match guarantee {
        G::Watch if !blame.has_defects() => first_watch(ops),
        // A member's earlier response may be from before it became faulty.
        G::Linearizable | G::Watch if blame.is_known() => (0..ops.len())
            .filter(|index| is_faulty(&ops[*index]))
            .max_by_key(|index| response_time(finding, ops[*index])),
        // Another faulty member is right to have the write.
        G::RefusedHasNoEffect if ops.iter().any(is_wrong_rejection) => {
            ops.iter().position(is_wrong_rejection)
        }
        _ if blame.is_known() => ops.iter().rposition(is_faulty),
        G::Linearizable => match kind.finding_kind()? {
            FindingKind::DuplicateRevision
            | FindingKind::CompactedTwice
            | FindingKind::Inversion => None,
            _ => ops.iter().rposition(|op| {
                op.request.kind() == kind.request && finding.members == [op.member]
            }),
        },
        // The response is true: the lease still exists.
        G::Lease if kind.finding_kind()? == FindingKind::Outlived => None,
        G::Permitted | G::Errors | G::Headers | G::Membership | G::Lease if ops.len() == 1 => {
            Some(0)
        }
        G::Permitted | G::Errors | G::Lease | G::Quota | G::Durable => ops
            .iter()
            .rposition(|op| op.ret.is_some() && op.ret == finding.at),
        _ => None,
    }
}

/// The index of the watch that a finding of the watch check is about.
fn first_watch(ops: &[&Op<'_>]) -> Option<usize> {
    ops.iter()
        .position(|op| matches!(op.request, history::Request::Watch(_)))
}

/// Says why no order of two requests explains their revisions.
fn impossible_order(kind: Option<FindingKind>, ops: &[&Op<'_>]) -> Option<String> {
    let mut pair: [&Op<'_>; 2] = ops.try_into().ok()?;
    pair.sort_by_key(|op| op.call);
    let [first, second] = pair;
    let earlier = first.revision()?;
    let later = second.revision()?;
    match kind? {
        FindingKind::Inversion | FindingKind::WentBack
            if first.latest() < second.call && later < earlier =>
        {
            Some(format!(
                "The second request began after the first had ended, but the revision went back from {earlier} to {later}."
            ))
        }
        FindingKind::DuplicateRevision if earlier == later => Some(format!(
            "Every write raises the revision, so in neither order can both writes get revision {later}."
        )),
        _ => None,
    }
}

/// Says which rule the cited requests break.
fn lead(recorded: &Recorded<'_>, guarantee: Guarantee, finding: &Finding) -> String {
    if let Some(entry) = recorded.run.wal_entry_of(finding) {
        return printable(&entry.describe());
    }
    let kind = finding.finding_kind();
    let lead = match guarantee {
        Guarantee::Linearizable
            if kind == Some(FindingKind::Previous) && finding.rule().is_empty() =>
        {
            "A write must return the value that its key had just before it."
        }
        Guarantee::Durable if kind == Some(FindingKind::Lost) => {
            "This write was acknowledged and never replaced, but the final state lacks it."
        }
        Guarantee::Permitted if kind == Some(FindingKind::Unguarded) && finding.keys.is_empty() => {
            "Auth was enabled, so this request had to be rejected."
        }
        Guarantee::Watch
            if finding.facts.missing.is_some() && kind == Some(FindingKind::Reliable) =>
        {
            "A watch must deliver every change to its keys, without gaps."
        }
        Guarantee::Lease => match kind {
            Some(FindingKind::Outlived) => {
                "The lease was not renewed, yet it still existed long after its TTL."
            }
            Some(FindingKind::EndedEarly) => {
                "The lease was not revoked and had time left, yet it was gone."
            }
            Some(FindingKind::RenewedWhenGone | FindingKind::ShownWhenGone) => {
                "The lease was gone and not granted again, yet a later request found it alive."
            }
            _ => return printable(finding.rule()),
        },
        Guarantee::RefusedHasNoEffect => "A rejected request must have no effect, yet:",
        Guarantee::Live if kind == Some(FindingKind::NeverSucceeds) => {
            "A member that serves writes must also respond to other requests, yet:"
        }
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
        Guarantee::Membership if kind == Some(FindingKind::Differs) => {
            "All members must return the same member list."
        }
        Guarantee::Membership => "Membership changes go through consensus like any write, yet:",
        _ => return printable(finding.rule()),
    };
    lead.to_owned()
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

/// When a cited watch received the message that matters, and what it received. `None` for any other request.
fn watch_message(
    recorded: &Recorded<'_>,
    finding: &Finding,
    op: &Op<'_>,
    is_reported: bool,
) -> Option<(u64, String)> {
    let watch = recorded
        .run
        .watches
        .iter()
        .find(|watch| watch.op.id == op.id)?;
    if is_reported && !finding.facts.watch.is_empty() {
        let did = finding
            .facts
            .watch
            .replace(" on went on to ", " went on to ");
        return Some((finding.at?, printable(&did)));
    }
    let key = finding.keys.first()?;
    let revision = finding.revisions.first();
    watch.messages.iter().find_map(|message| {
        let event = message.response.events.iter().find(|event| {
            revision.is_none_or(|revision| *revision == event.kv.mod_revision)
                && event.kv.key.to_string() == *key
        })?;
        let change = match event.kind {
            history::EventKind::Put => "put",
            history::EventKind::Delete => "delete",
        };
        let did = format!(
            "got the {change} of {} at revision {}",
            SHORT.key(&event.kv.key),
            event.kv.mod_revision
        );
        Some((message.at, did))
    })
}

pub(super) fn asked(asked: &Asked, text: String, odd: bool) -> Request {
    Request {
        member: asked.member.clone(),
        from: asked.at,
        until: Some(asked.until),
        text,
        odd,
        operation: None,
    }
}

pub(super) fn of_op(op: &Op<'_>, focus: Focus<'_>) -> Request {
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
