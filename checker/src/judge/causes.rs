//! Searches the records for the earlier events that a known bug's mark requires.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds as _;

use api::errors;

use crate::history::words::{and, ms};
use crate::history::{
    Bytes, DeleteRequest, Event, FaultPhase, FaultRecord, Outcome, ProcessEventKind, PutRequest,
    Request, Response, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};
use crate::model::bounds;
use crate::run::{Class, Op, OperationId, Run, Watch};
use crate::verdict::Finding;

pub(super) struct Done {
    pub(super) at: u64,
    /// In words that follow "after".
    pub(super) text: String,
}

const SECOND_NS: u64 = 1_000_000_000;

type Look = fn(&Run<'_>, &Finding, u64) -> Option<Done>;

/// Makes the table: a name, what it stands for, and the function that finds it.
macro_rules! causes {
    ($($name:literal $about:literal = $look:ident;)+) => {
        /// What marks can name beside actions of the plan, with what it stands for.
        pub const CAUSES: &[(&str, &str)] = &[$(($name, $about)),+];

        fn look(name: &str) -> Option<Look> {
            match name { $($name => Some($look),)+ _ => None }
        }
    };
}

causes! {
    "compacted-rewrite" "a compaction at the revision of a transaction that deleted a key and put it again"
        = compacted_rewrite;
    "compacted-delete" "a compaction at the revision of a delete, which is among those of the finding"
        = compacted_delete;
    "refused-read-in-txn" "a transaction that would write was refused for what it reads, by a member in the wrong"
        = refused_read_in_txn;
    "negative-lease" "a lease with a negative id was granted"
        = negative_lease;
    "negative-watch" "a watch from revision -1 was opened"
        = negative_watch;
    "killed" "a member in the wrong was killed, by whatever action"
        = killed;
    "killed-in-compaction" "the same within a second after a compaction was asked for"
        = killed_in_compaction;
    "killed-alone" "the only member was killed, within a second after it had acknowledged the writes concerned"
        = killed_alone;
    "forced-after-write" "a start with --force-new-cluster, and the writes concerned were the last before it"
        = forced_after_write;
    "away" "a member in the wrong was cut off, paused or down, so that the others went on without it"
        = away;
    "promoted-and-removed" "a learner was promoted, and that member removed"
        = promoted_and_removed;
    "compacted-past" "a compaction beyond a revision of the finding"
        = compacted_past;
    "read-txn-given-up" "a transaction that only reads got no answer from a member in the wrong"
        = read_txn_given_up;
    "out-of-space" "a request was refused because the store was out of space"
        = out_of_space;
    "corrupt-cluster" "a request was refused for the alarm CORRUPT"
        = corrupt_cluster;
    "emptied" "a delete or a revocation left no key, and none was put until a second before the finding"
        = emptied;
    "first-events" "nothing: the finding is about a watch's first events, which have no previous values"
        = first_events;
    "last-events" "nothing: the same, but they are the last before its cancellation"
        = last_events;
    "negative-stream" "nothing: the finding is about a streamed range at a negative revision"
        = negative_stream;
    "tls" "nothing: members serve clients by TLS"
        = tls;
}

/// Whether this only says which answer a finding is about: such a bug leaves nothing behind in the store.
pub(super) fn leaves_nothing(name: &str) -> bool {
    ["first-events", "last-events", "negative-stream"].contains(&name)
}

/// The first time at which this was done, from some time on and before the finding. What the plan did
/// counts if it did it to a member in the wrong, where that is known.
pub(super) fn before(name: &str, run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    let until = finding.at.unwrap_or(u64::MAX);
    if finding.facts.after.iter().any(|after| after == name) {
        let (_, about) = CAUSES.iter().find(|(cause, _)| *cause == name)?;
        return Some(Done {
            at: since,
            text: (*about).to_owned(),
        });
    }
    let done = match look(name) {
        Some(look) => look(run, finding, since),
        None => acted(name, run, finding, since),
    };
    done.filter(|done| done.at <= until)
}

fn acted(name: &str, run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    let names = [name];
    let mut steps = steps(run, &names, since);
    let (name, of, at) = steps.find(|(_, targets, _)| {
        finding.odd.is_empty() || finding.odd.iter().any(|odd| targets.contains(odd))
    })?;
    Some(step(name, of, at))
}

/// The steps of the plan that did one of these, from some time on: action, targets and time.
fn steps<'r>(
    run: &'r Run<'_>,
    names: &'r [&str],
    since: u64,
) -> impl Iterator<Item = (&'r str, &'r [String], u64)> {
    let faults = run.recorded.faults.list.iter();
    faults.filter_map(move |fault| match fault {
        FaultRecord::Fault {
            at,
            action,
            targets,
            phase: FaultPhase::Begin,
            ..
        } if *at >= since && names.contains(&action.as_str()) => Some((&**action, &**targets, *at)),
        _ => None,
    })
}

fn step(name: &str, targets: &[String], at: u64) -> Done {
    let of = match targets {
        [] => String::new(),
        some => format!(" of {}", and(some)),
    };
    Done {
        at,
        text: format!("the step {name}{of} at {}", ms(at)),
    }
}

/// The members in the wrong; where that is not known, those that the finding is about.
fn concerned(finding: &Finding) -> &[String] {
    match finding.odd.as_slice() {
        [] => &finding.members,
        odd => odd,
    }
}

fn away(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    const AWAY: &[&str] = &[
        "cut",
        "slow_link",
        "pause",
        "kill",
        "terminate",
        "power_loss",
    ];
    let members = concerned(finding);
    let mut steps = steps(run, AWAY, since);
    let (name, of, at) =
        steps.find(|(_, targets, _)| members.iter().any(|one| targets.contains(one)))?;
    Some(step(name, of, at))
}

fn promoted_and_removed(run: &Run<'_>, _: &Finding, since: u64) -> Option<Done> {
    let mut promoted = steps(run, &["member_promote"], since);
    promoted.find_map(|(_, of, at)| {
        let mut removed = steps(run, &["member_remove"], at);
        let (name, of, at) =
            removed.find(|(_, gone, _)| gone.iter().any(|one| of.contains(one)))?;
        Some(step(name, of, at))
    })
}

fn compacted_past(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    let missed = finding.revisions.iter().min()?;
    let past = |op: &&Op<'_>| {
        let beyond = matches!(op.request, Request::Compact { revision, .. } if revision >= missed);
        op.call >= since && beyond && may_have_acted(op)
    };
    run.ops.iter().find(past).map(|op| Done {
        at: op.call,
        text: format!("a compaction ({}) beyond revision {missed}", op.id),
    })
}

fn read_txn_given_up(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    let given_up = |op: &&Op<'_>| {
        op.call >= since
            && op.class == Class::Unknown
            && op.request.reads_in_txn()
            && matches!(op.outcome, Some(Outcome::Error { code, message, .. }) if errors::is_refused_read(*code, message))
            && !op.request.writes()
            && concerned(finding).iter().any(|member| member == op.member)
    };
    run.ops.iter().find(given_up).map(|op| Done {
        at: op.call,
        text: format!("a transaction that only reads went unanswered ({})", op.id),
    })
}

/// The first request that was answered with an error of this kind.
fn answered(run: &Run<'_>, since: u64, is: fn(i32, &str) -> bool, why: &str) -> Option<Done> {
    let refused = |op: &&Op<'_>| {
        op.call >= since
            && matches!(op.outcome, Some(Outcome::Error { code, message, .. }) if is(*code, message))
    };
    run.ops.iter().find(refused).map(|op| Done {
        at: op.call,
        text: format!("{why} ({})", op.id),
    })
}

fn out_of_space(run: &Run<'_>, _: &Finding, since: u64) -> Option<Done> {
    answered(
        run,
        since,
        errors::is_no_space,
        "the store was out of space",
    )
}

fn first_events(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    let watch = cited_watch(run, finding)?;
    is_about_bare(finding, events(watch)).then(|| Done {
        at: since,
        text: "a watch had begun whose first events these are".into(),
    })
}

fn last_events(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    let watch = cited_watch(run, finding)?;
    let mut responses = watch.messages.iter().map(|message| &message.response);
    let is_canceled = responses.any(|one| one.canceled && one.compact_revision == 0);
    (is_canceled && is_about_bare(finding, events(watch).rev())).then(|| Done {
        at: since,
        text: "a watch was canceled whose last events these are".into(),
    })
}

fn cited_watch<'r, 'a>(run: &'r Run<'a>, finding: &Finding) -> Option<&'r Watch<'a>> {
    run.watches.iter().find(|watch| {
        let mut cited = finding.operations.iter();
        cited.any(|id| watch.op.id == OperationId::History(*id))
    })
}

/// Its events, each with the time at which it arrived.
fn events<'w>(watch: &'w Watch<'_>) -> impl DoubleEndedIterator<Item = (u64, &'w Event)> {
    watch.messages.iter().flat_map(|message| {
        let events = message.response.events.iter();
        events.map(|event| (message.at, event))
    })
}

/// Whether the finding is about no other events than those, from the first of these on, that have no previous value.
fn is_about_bare<'e>(finding: &Finding, events: impl Iterator<Item = (u64, &'e Event)>) -> bool {
    let bare = events.take_while(|(_, event)| event.prev_kv.is_none());
    // A put that creates its key has no previous value to lack.
    let lacking = bare.filter(|(_, event)| event.kv.version != 1);
    let times = Vec::from_iter(lacking.map(|(at, _)| at));
    finding.more < times.len() as u64 && times.into_iter().min() == finding.at
}

fn negative_stream(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    let is_it = |op: &&Op<'_>| {
        matches!(op.request, Request::Range(range) if range.stream && range.revision < 0)
            && finding
                .operations
                .iter()
                .any(|id| op.id == OperationId::History(*id))
    };
    run.ops.iter().find(is_it).map(|op| Done {
        at: since,
        text: format!("a range was streamed at a negative revision ({})", op.id),
    })
}

fn tls(run: &Run<'_>, _: &Finding, since: u64) -> Option<Done> {
    run.about.tls.then(|| Done {
        at: since,
        text: "a start with TLS for clients".into(),
    })
}

fn corrupt_cluster(run: &Run<'_>, _: &Finding, since: u64) -> Option<Done> {
    answered(run, since, errors::is_corrupt, "the alarm CORRUPT was up")
}

fn emptied(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    let until = finding.at.unwrap_or(u64::MAX);
    let mut done = Vec::from_iter(run.ops.iter().filter(|op| op.latest() < until));
    done.sort_by_key(|op| op.revision());
    let (mut keys, mut last) = (Keys::default(), None);
    for op in done {
        let had_keys = !keys.0.is_empty();
        match (op.request, op.response()) {
            (Request::Put(put), Some(_)) => keys.put(put),
            (Request::Delete(delete), Some(Response::Delete(answer))) if answer.deleted > 0 => {
                keys.delete(delete);
            }
            (Request::Txn(txn), Some(Response::Txn(answer))) => keys.txn(txn, answer),
            (Request::LeaseRevoke { id }, Some(_)) => keys.0.retain(|_, lease| lease != id),
            _ => continue,
        }
        if keys.0.is_empty() {
            last = had_keys.then_some(op).or(last);
        } else if op.call.saturating_add(SECOND_NS) < until {
            // A member that was killed meanwhile may lack the writes of the last second, and no earlier ones.
            last = None;
        }
    }
    let last = last.filter(|op| op.call >= since)?;
    Some(Done {
        at: last.call,
        text: format!("a delete of all keys that were left ({})", last.id),
    })
}

/// The keys that acknowledged writes leave, each with its lease.
#[derive(Default)]
struct Keys(BTreeMap<Bytes, i64>);

impl Keys {
    fn put(&mut self, put: &PutRequest) {
        let lease = self.0.entry(put.key.clone()).or_default();
        if !put.ignore_lease {
            *lease = put.lease;
        }
    }

    fn delete(&mut self, delete: &DeleteRequest) {
        let span = bounds(&delete.key, &delete.range_end).into_iter();
        let gone = span.flat_map(|span| self.0.range::<Bytes, _>(span));
        for key in Vec::from_iter(gone.map(|(key, _)| key.clone())) {
            self.0.remove(&key);
        }
    }

    fn txn(&mut self, txn: &TxnRequest, answer: &TxnResponse) {
        for step in txn.taken(answer).iter().zip(&answer.responses) {
            match step {
                (TxnOp::Put(put), _) => self.put(put),
                (TxnOp::Delete(delete), TxnOpResponse::Delete(answer)) if answer.deleted > 0 => {
                    self.delete(delete);
                }
                (TxnOp::Txn(txn), TxnOpResponse::Txn(answer)) => self.txn(txn, answer),
                _ => {}
            }
        }
    }
}

/// The keys that a transaction deletes and puts.
fn rewritten(txn: &TxnRequest) -> BTreeSet<String> {
    fn each<'a>(txn: &'a TxnRequest, visit: &mut impl FnMut(&'a TxnOp)) {
        for op in txn.success.iter().chain(&txn.failure) {
            visit(op);
            if let TxnOp::Txn(inner) = op {
                each(inner, visit);
            }
        }
    }
    let (mut deleted, mut put) = (Vec::new(), Vec::new());
    each(txn, &mut |op| match op {
        TxnOp::Delete(delete) => deleted.extend(bounds(&delete.key, &delete.range_end)),
        TxnOp::Put(one) => put.push(&one.key),
        TxnOp::Range(_) | TxnOp::Txn(_) => {}
    });
    put.retain(|key| deleted.iter().any(|span| span.contains(*key)));
    put.into_iter().map(ToString::to_string).collect()
}

fn compacted_rewrite(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    let rewrites = run
        .ops
        .iter()
        .filter_map(|op| match (op.request, op.response()) {
            (Request::Txn(txn), Some(Response::Txn(answer))) => {
                let keys = rewritten(txn);
                let concerns =
                    finding.keys.is_empty() || finding.keys.iter().any(|key| keys.contains(key));
                (!keys.is_empty() && concerns).then_some((answer.header.revision, op.id))
            }
            _ => None,
        });
    let rewrites: Vec<_> = rewrites.collect();
    run.ops.iter().filter(|op| op.call >= since).find_map(|op| {
        let Request::Compact { revision, .. } = op.request else {
            return None;
        };
        let at_it = |(made, _): &&(i64, OperationId)| made == revision;
        let (_, rewrite) = rewrites.iter().find(at_it).filter(|_| may_have_acted(op))?;
        Some(Done {
            at: op.call,
            text: format!(
                "a compaction ({}) at revision {revision}, at which a transaction deleted and put a key ({rewrite})",
                op.id
            ),
        })
    })
}

fn may_have_acted(op: &Op<'_>) -> bool {
    matches!(op.class, Class::Ok | Class::Unknown)
}

/// A member that refuses it leaves it out, and is then the one that differs.
fn refused_read_in_txn(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    let odd = &finding.odd;
    let refused = |op: &&Op<'_>| {
        op.call >= since
            && (odd.is_empty() || odd.iter().any(|odd| odd == op.member))
            && op.class == Class::Refused
            && op.request.writes()
            && op.request.reads_in_txn()
    };
    run.ops.iter().find(refused).map(|op| Done {
        at: op.call,
        text: format!(
            "{} refused a transaction that would write for what it reads ({})",
            op.member, op.id
        ),
    })
}

fn forced_after_write(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    let cited = finding
        .operations
        .iter()
        .filter_map(|id| run.op(OperationId::History(*id)));
    let written = cited.filter(|op| op.class == Class::Ok && op.request.writes());
    let written: Vec<_> = written.collect();
    let forced = run
        .recorded
        .faults
        .list
        .iter()
        .filter_map(|fault| match fault {
            FaultRecord::Fault {
                at,
                action,
                phase: FaultPhase::Begin,
                ..
            } if action == "force_new_cluster" && *at >= since => Some(*at),
            _ => None,
        });
    // The members end a little later than the step begins.
    let ends: Vec<_> = forced
        .filter_map(|began| {
            let mut ends = run
                .processes()
                .filter(|event| event.event != ProcessEventKind::Started);
            ends.find(|event| event.at >= began).map(|event| event.at)
        })
        .collect();
    let next = |op: &Op<'_>| ends.iter().copied().find(|end| op.latest() <= *end);
    let is_last = |op: &Op<'_>, end: u64| {
        !run.ops.iter().any(|other| {
            other.call > op.latest()
                && other.latest() <= end
                && other.class == Class::Ok
                && other.request.writes()
        })
    };
    let before: Vec<_> = written
        .iter()
        .filter_map(|op| Some((op, next(op)?)))
        .collect();
    let (last, end) = before.iter().find(|(op, end)| is_last(op, *end))?;
    // Of writes that are gone each has to be such a one; other findings name what they clash with, too.
    let lost = finding
        .kind
        .as_ref()
        .is_some_and(|kind| kind.what == "lost");
    let all = !lost || before.iter().all(|(op, end)| is_last(op, *end));
    all.then(|| Done {
        at: *end,
        text: format!(
            "a start with --force-new-cluster, before which it was the last write ({})",
            last.id
        ),
    })
}

/// When members in the wrong were killed by the plan.
fn kills<'r>(run: &'r Run<'_>, finding: &'r Finding) -> impl Iterator<Item = (&'r str, u64)> {
    let killed = ProcessEventKind::Signalled { signal: 9 };
    let concerns = |member: &String| finding.odd.is_empty() || finding.odd.contains(member);
    let kills = run
        .processes()
        .filter(move |event| event.planned && event.event == killed);
    let kills = kills.filter(move |event| concerns(&event.member));
    kills.map(|event| (event.member.as_str(), event.at))
}

fn killed(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    let (member, at) = kills(run, finding).find(|(_, at)| *at >= since)?;
    Some(Done {
        at,
        text: format!("{member} was killed at {}", ms(at)),
    })
}

fn killed_in_compaction(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    kills(run, finding)
        .filter(|(_, at)| *at >= since)
        .find_map(|(member, at)| {
            let under_way = |op: &&Op<'_>| {
                matches!(op.request, Request::Compact { .. })
                    && op.call <= at
                    && op.call + SECOND_NS >= at
            };
            let compaction = run.ops.iter().find(under_way)?;
            Some(Done {
                at,
                text: format!(
                    "{member} was killed at {}, right after a compaction ({})",
                    ms(at),
                    compaction.id
                ),
            })
        })
}

fn killed_alone(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    if run.roster().members().len() != 1 {
        return None;
    }
    let mut cited = finding
        .operations
        .iter()
        .filter_map(|id| run.op(OperationId::History(*id)));
    let is_late = |op: &&Op<'_>| {
        let mut kills = kills(run, finding);
        op.class == Class::Ok
            && (op.request.writes() || matches!(op.request, Request::LeaseGrant { .. }))
            && kills
                .any(|(_, at)| at >= since && op.latest() <= at && op.latest() + SECOND_NS >= at)
    };
    let write = cited.find(is_late)?;
    Some(Done {
        at: write.latest(),
        text: format!(
            "the only member was killed, within a second after it had acknowledged {}",
            write.id
        ),
    })
}

fn negative_watch(run: &Run<'_>, _: &Finding, since: u64) -> Option<Done> {
    let mut watches = run.watches.iter();
    let watch = watches.find(|one| one.op.call >= since && one.request.start_revision == -1)?;
    Some(Done {
        at: watch.op.call,
        text: format!("a watch from revision -1 ({})", watch.op.id),
    })
}

fn negative_lease(run: &Run<'_>, _: &Finding, since: u64) -> Option<Done> {
    let granted = |op: &&Op<'_>| {
        op.call >= since
            && op.class == Class::Ok
            && matches!(op.request, Request::LeaseGrant { id, .. } if *id < 0)
    };
    run.ops.iter().find(granted).map(|op| Done {
        at: op.call,
        text: format!("a lease with a negative id was granted ({})", op.id),
    })
}

fn deletes(request: &Request) -> bool {
    let Request::Txn(txn) = request else {
        return matches!(request, Request::Delete(_) | Request::LeaseRevoke { .. });
    };
    let mut ops = TxnOp::all_of(&txn.success).chain(TxnOp::all_of(&txn.failure));
    ops.any(|op| matches!(op, TxnOp::Delete(_)))
}

fn compacted_delete(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Done> {
    let deleted = |revision: i64| {
        run.ops.iter().find(|op| {
            deletes(op.request) && op.class == Class::Ok && op.revision() == Some(revision)
        })
    };
    run.ops.iter().filter(|op| op.call >= since).find_map(|op| {
        let Request::Compact { revision, .. } = op.request else {
            return None;
        };
        let concerns = may_have_acted(op) && finding.revisions.contains(revision);
        let delete = deleted(*revision).filter(|_| concerns)?;
        Some(Done {
            at: op.call,
            text: format!(
                "a compaction ({}) at revision {revision}, that of a delete ({})",
                op.id, delete.id
            ),
        })
    })
}
