//! Cuts a recorded run into sealed segments. The model supplies what the harness would have read at a boundary.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use checker::history::{
    AuthRequest, FaultPhase, FaultRecord, Folder, ObservationRecord, Phase, Purpose, Request,
    Response, ResponseHeader,
};
use checker::linearizable::{self, OrderStep, Outcome};
use checker::model::Store;
use checker::run::{About, Class, Op, Recorded, Run, Watch};
use checker::verdict::Judgement;
use runner::sealer::check_sealed;
use serde_json::json;
use testkit::Rng;
use testkit::segments::{BOUNDARY_NS, boundary};

use super::records::{Line, Records};

/// The records of a boundary, and the time of its last one.
pub(super) struct Cut {
    at: u64,
    /// Whether every member was read.
    is_complete: bool,
    lines: Vec<Line>,
}

pub(super) struct Cutter {
    recorded: Recorded,
    order: Vec<OrderStep>,
    /// When each line was recorded.
    times: Vec<u64>,
}

impl Cutter {
    /// `run` must be linearizable.
    pub(super) fn new(run: &Records) -> Self {
        let files = run.files(&Vec::from_iter(&run.lines));
        let recorded = Recorded::read_in(Folder::Files(&files)).unwrap();
        let (history, observations) = (&recorded.history.list, &recorded.observations.list);
        let Outcome::Holds { order } =
            linearizable::check(history, observations, &Default::default())
        else {
            panic!("{} is not linearizable", run.name)
        };
        let time = |record: serde_json::Value| record["until"].as_u64().or(record["at"].as_u64());
        Self {
            recorded,
            order,
            times: Vec::from_iter(run.parse().into_iter().map(|record| time(record).unwrap())),
        }
    }

    /// One or two random boundaries. Half of the time, one is close to the record on this line. If that is a watch's
    /// message, all members are read, since only a member's later responses limit the revision in its header.
    pub(super) fn random(&self, records: &Records, line: usize, rng: &mut Rng) -> Vec<Cut> {
        let run = Run::of(&self.recorded, About::default());
        let is_message = records.lines[line].parse()["type"] == "watch";
        let mut cuts = BTreeMap::new();
        for _ in 0..1 + rng.index(2) {
            let near = self.times[if rng.percent(50) {
                line
            } else {
                rng.index(self.times.len())
            }];
            let mut times = self.times.clone();
            times.sort_by_key(|time| time.abs_diff(near));
            let possible = times.iter().filter_map(|time| self.cut(&run, time + 1));
            let mut possible = possible.filter(|cut| cut.is_complete || !is_message);
            let cut = possible.nth(rng.index(3)).expect("a quiet moment");
            cuts.insert(cut.at, cut);
        }
        cuts.into_values().collect()
    }

    /// `None` if the harness could not have ended a segment at this time.
    fn cut(&self, run: &Run<'_>, since: u64) -> Option<Cut> {
        let at = since + BOUNDARY_NS;
        if !is_quiet(run, since) || self.times.iter().any(|time| (since..=at).contains(time)) {
            return None;
        }
        let (member, header) = newest_member(run, since)?;
        let (store, leases) = self.replay(run, since, header.revision)?;
        let keys = store.key_values().map(|kv| (**kv).clone()).collect();
        let mut returned = run.ops.iter().filter(|op| has_succeeded(op, since));
        let switch = returned.rfind(|op| {
            matches!(
                op.request,
                Request::Auth(AuthRequest::Enable | AuthRequest::Disable)
            )
        });
        let has_auth = switch.is_some_and(|op| *op.request == Request::Auth(AuthRequest::Enable));
        let user = has_auth.then_some("root");
        let records = boundary(
            since,
            header.clone(),
            keys,
            leases.as_deref().unwrap_or_default(),
        );
        let [mut read, mut list, mut end] = records.map(|record| json!(record));
        for request in [&mut read, &mut list] {
            (request["member"], request["user"]) = (json!(member), json!(user));
        }
        let mut records = vec![read.clone()];
        records.extend(leases.map(|_| list));
        let members = BTreeSet::from_iter(run.processes().map(|event| event.member.as_str()));
        let readable = members
            .iter()
            .filter_map(|member| Some((member, header_at(run, member, at, header.revision)?)));
        let readable = Vec::from_iter(readable);
        for (index, (member, header)) in (1..).zip(&readable) {
            let mut read = read.clone();
            (read["id"], read["purpose"]) = (json!(at + index), json!(Purpose::ConvergenceContent));
            (read["member"], read["request"]["revision"]) = (json!(member), json!(header.revision));
            (read["at"], read["until"]) = (json!(at - 1), json!(at));
            read["outcome"]["response"]["header"] = json!(header);
            records.push(read);
        }
        end["healed"] = false.into();
        let lines = records.into_iter().chain([end]).map(observation).collect();
        let mut started = run.processes().filter(|event| event.at < at);
        let is_complete =
            started.all(|event| readable.iter().any(|(member, _)| **member == event.member));
        Some(Cut {
            at,
            is_complete,
            lines,
        })
    }

    /// The store at a time at which it has this revision, and its leases unless one may just have expired.
    fn replay(&self, run: &Run<'_>, at: u64, revision: i64) -> Option<(Store, Option<Vec<i64>>)> {
        let op = |step: &OrderStep| match step {
            OrderStep::Operation(id) => run.op(*id),
            OrderStep::Expiry { .. } => None,
        };
        let is_past = |step| op(step).is_some_and(|op| has_succeeded(op, at));
        let last = self.order.iter().rposition(is_past)?;
        let (mut store, mut expiries) = (Store::with_past(), BTreeMap::new());
        for step in &self.order[..=last] {
            if let OrderStep::Expiry { lease } = step {
                store.revoke(*lease).unwrap();
            } else if let Some(Response::LeaseGrant { id, ttl, .. }) = op(step)?.response() {
                expiries.insert(*id, op(step)?.call + *ttl as u64 * 1_000_000_000);
                store.grant(*id).unwrap();
            } else {
                // The order also has the requests that were rejected for their revision.
                let _ = store.apply(op(step)?.request);
            }
        }
        let leases = Vec::from_iter(store.leases().map(|(id, _)| id));
        let may_revoke = |op: &Op<'_>| {
            op.class == Class::Unknown && matches!(op.request, Request::LeaseRevoke { .. })
        };
        let are_certain =
            leases.iter().all(|id| expiries.get(id) > Some(&at)) && !run.ops.iter().any(may_revoke);
        (store.revision() == revision).then_some((store, are_certain.then_some(leases)))
    }

    /// Writes a variant of the run to `dir` in segments, and checks them as a long run does: each leaves a file for the
    /// next.
    pub(super) fn judge(&self, run: &Records, cuts: &[Cut], dir: &Path) -> Judgement {
        let mut start = 0;
        for sealed in 0.. {
            let cut = cuts.get(sealed as usize);
            let end = cut.map_or(u64::MAX, |cut| cut.at);
            let continued = observation(json!(ObservationRecord::Continued { sealed }));
            let timed = run.lines.iter().zip(&self.times);
            let own = timed.filter(|(_, time)| (start..end).contains(time));
            let mut lines = Vec::from_iter((sealed > 0).then_some(&continued));
            lines.extend(own.map(|(line, _)| line));
            let Some(cut) = cut else {
                run.write(dir, &lines);
                break;
            };
            lines.extend(&cut.lines);
            let segment = dir.join(format!("segments/{:06}", sealed + 1));
            run.write(&segment, &lines);
            if sealed > 0 {
                std::fs::rename(dir.join("start.json.gz"), segment.join("start.json.gz")).unwrap();
            }
            if !check_sealed(dir, sealed + 1).unwrap() {
                return runner::judging::read_verdict(&segment).unwrap();
            }
            start = end;
        }
        runner::judging::judgement(dir).unwrap()
    }
}

fn observation(record: serde_json::Value) -> Line {
    Line {
        stream: "observations.jsonl",
        text: record.to_string(),
    }
}

fn has_succeeded(op: &Op<'_>, by: u64) -> bool {
    op.class == Class::Ok && op.ret.is_some_and(|ret| ret < by)
}

/// Whether the time is in the traffic, with no step under way, and only reads, watches and lock calls in flight.
fn is_quiet(run: &Run<'_>, at: u64) -> bool {
    let is_in_flight = |op: &&Op<'_>| op.call < at && op.ret.is_some_and(|ret| at < ret);
    let may_stay = |op: &Op<'_>| {
        matches!(
            op.request,
            Request::Range(_) | Request::Watch(_) | Request::Lock(_)
        )
    };
    let mut running = BTreeMap::new();
    for record in &run.recorded.faults.list {
        if let FaultRecord::Fault {
            step,
            at: time,
            phase,
            ..
        } = record
            && *time < at
        {
            running.insert(step, *phase == FaultPhase::Begin);
        }
    }
    let end = run.phase_at(Phase::Heal).or(run.phase_at(Phase::Stop));
    run.phase_at(Phase::Traffic) < Some(at)
        && Some(at) < end
        && run.ops.iter().filter(is_in_flight).all(may_stay)
        && !running.into_values().any(|is_running| is_running)
}

fn is_linearizable(op: &Op<'_>) -> bool {
    match op.request {
        Request::Range(range) => !range.serializable,
        request => request.writes(),
    }
}

/// The headers of all responses and watch messages, each with its member and its arrival time.
fn headers<'a>(run: &Run<'a>) -> impl Iterator<Item = (&'a str, u64, &'a ResponseHeader)> {
    let messages = run.watches.iter().flat_map(|watch| {
        let messages = watch.messages.iter();
        messages.map(|message| (watch.op.member, message.at, &message.response.header))
    });
    let responses = run
        .ops
        .iter()
        .filter_map(|op| Some((op.member, op.ret?, op.response()?.header()?)));
    responses
        .chain(messages)
        .filter(|(.., header)| header.revision > 0)
}

/// A member that can serve the highest revision that any has reported by this time, and its header.
fn newest_member<'a>(run: &Run<'a>, at: u64) -> Option<(&'a str, ResponseHeader)> {
    let earlier = headers(run).filter(|(_, time, _)| *time < at);
    let (member, _, newest) = earlier.max_by_key(|(.., header)| header.revision)?;
    Some((member, header_at(run, member, at, newest.revision)?))
}

/// The header of a member's response to a read at this time and revision. `None` if the member has not served since it
/// started, or was still behind later.
fn header_at(run: &Run<'_>, member: &str, at: u64, revision: i64) -> Option<ResponseHeader> {
    let events = run
        .processes()
        .filter(|event| event.member == member && event.at < at);
    let since = events.last()?.at;
    let has_served = |op: &Op<'_>| {
        op.member == member && since < op.call && has_succeeded(op, at) && is_linearizable(op)
    };
    let is_behind = |op: &Op<'_>| {
        op.member == member && at < op.call && (Some(1)..Some(revision)).contains(&op.revision())
    };
    let is_message_behind = |watch: &Watch<'_>| {
        let mut later = watch
            .messages
            .iter()
            .filter(|message| at < message.at && message.response.events.is_empty());
        watch.op.member == member
            && later.any(|message| (1..revision).contains(&message.response.header.revision))
    };
    let own = headers(run).filter(|(own, time, _)| *own == member && *time < at);
    let (.., header) = own.max_by_key(|(.., header)| header.raft_term)?;
    (run.ops.iter().any(has_served)
        && !run.ops.iter().any(is_behind)
        && !run.watches.iter().any(is_message_behind))
    .then(|| ResponseHeader {
        revision,
        ..header.clone()
    })
}
