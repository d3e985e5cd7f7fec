//! Durable: every acknowledged write is there at the end, or was overwritten or deleted since.
//!
//! Evidence: the whole history, the harness's own puts, deletes, transactions and lease calls, and each member's final
//! content ([`Purpose::ConvergenceContent`](crate::history::Purpose::ConvergenceContent)).
//!
//! The check uses only values and real time, so wrong revisions cannot hide a loss. A key's final value must come from
//! an operation that can be ordered after every acknowledged write of that key, that is, one that had not completed
//! when the write was sent. A request with an unknown outcome can take effect at any later time. An acknowledged delete
//! counts as a write. So does a key-value that an earlier segment left.
//!
//! A member's content is judged only if the member must have applied every acknowledged write: it settled at the
//! highest applied index, or it first served a linearizable read. A truncated history proves nothing here, because an
//! unrecorded overwrite would look like a loss.

mod events;

use std::collections::{BTreeMap, BTreeSet};

use self::events::{KeyChanges, Removal, Write};
use super::at_rest::{FinalRead, FinalReads, StatusRounds, UNREAD_AT_BOUNDARY, describe};
use super::findings::Findings;
use crate::history::words::{and, count, quote, timestamp, verb};
use crate::history::{Bytes, KeyValue};
use crate::run::{Class, Op, OperationId, Run, error_text};
use crate::verdict::{Finding, FindingKind, Gap};

const SAMPLES_MAX: usize = 5;

pub(super) fn check(run: &Run<'_>, (): &(), findings: &mut Findings) {
    let roster = run.judged_roster();
    let contents = FinalReads::of(run, &roster);
    let events = KeyChanges::of(run);
    let acknowledged = events
        .writes
        .values()
        .flatten()
        .filter(|write| write.acknowledged)
        .count();
    let mut figures = vec![
        ("acknowledged_writes", acknowledged as u64),
        ("keys", events.writes.len() as u64),
    ];
    if !run.recorded.history.is_whole()
        || !run.recorded.observations.is_whole() && contents.is_empty()
    {
        findings.inconclusive(Finding::new(
            "the run's records are truncated, so durability cannot be checked: an unrecorded write or delete could explain the members' final data",
            vec![],
        ));
        return findings.finish(String::new(), &figures);
    }
    if contents.is_empty() && contents.pinned_at.is_none() {
        findings.inconclusive(Finding::new(
            "no member's content was read at the end, so nothing shows whether acknowledged writes are still there",
            contents.missing.iter().map(|(member, why)| format!("{member}: {why}.")).collect(),
        ));
        return findings.finish(String::new(), &figures);
    }

    let quiet = StatusRounds::of(run, &roster);
    let mut judged = 0;
    let mut final_reads = Vec::new();
    let mut by_loss: BTreeMap<String, (Vec<&str>, Vec<Loss<'_, '_>>)> = BTreeMap::new();
    for member in roster.members() {
        match judgeable(member, &contents, &quiet) {
            Ok((content, before)) => {
                judged += 1;
                final_reads.push((content, before));
                let losses = losses(content, before, &events);
                if !losses.is_empty() {
                    let same = losses.iter().map(Loss::identity).collect();
                    let group = by_loss.entry(same).or_insert((vec![], losses));
                    group.0.push(member);
                }
            }
            Err(_) if contents.pinned_at.is_some() => {
                findings.not_judged(Gap::OtherSegment, 1, "member", UNREAD_AT_BOUNDARY)
            }
            Err(why) => {
                let title = format!(
                    "whether {member} still holds every acknowledged write could not be judged: {why}"
                );
                findings.inconclusive(Finding::new(title, vec![]).about(&[member]));
            }
        }
    }
    // A correct member also lacks the writes that only a diverged member applied, so blame needs a majority that agrees.
    let sizes = || by_loss.values().map(|(members, _)| members.len());
    let intact = judged - sizes().sum::<usize>();
    let has_majority = sizes().chain([intact]).any(|size| 2 * size > judged);
    for (members, losses) in by_loss.into_values() {
        for kind in [
            FindingKind::Lost,
            FindingKind::Undeleted,
            FindingKind::FromNowhere,
        ] {
            let of_kind: Vec<_> = losses.iter().filter(|loss| loss.kind() == kind).collect();
            if !of_kind.is_empty() {
                let mut found = report(kind, &members, &of_kind);
                if has_majority && 2 * members.len() < judged {
                    found.odd.clone_from(&found.members);
                }
                findings.add_violation(kind, found);
            }
        }
    }
    figures.push(("members_judged", judged as u64));
    let covered = count_coverage(&events, &final_reads, findings);
    let holds = format!(
        "all {} are there or were overwritten or deleted since, on {}",
        count(covered, "acknowledged write"),
        count(judged, "member"),
    );
    findings.finish(holds, &figures)
}

/// Counts each acknowledged write as judged if a final read can show whether it survived, and otherwise as not judged.
/// Returns the number judged.
fn count_coverage(
    events: &KeyChanges<'_>,
    final_reads: &[(&FinalRead<'_>, u64)],
    findings: &mut Findings,
) -> usize {
    let mut covered = 0;
    for (key, writes) in &events.writes {
        let reads = final_reads.iter().filter(|(read, _)| read.covers(key));
        let read_at = reads.map(|(_, at)| *at).max();
        for write in writes.iter().filter(|write| write.acknowledged) {
            let (gap, why) = match read_at {
                None => (Gap::NotExposed, "no final read covers the key"),
                Some(at) if write.latest > at => {
                    (Gap::Ambiguous, "acknowledged after the final reads began")
                }
                Some(_) if write.value.is_none() => {
                    (Gap::NothingToJudge, "the put kept the key's value")
                }
                Some(_) => {
                    covered += 1;
                    continue;
                }
            };
            findings.not_judged(gap, 1, "acknowledged write", why);
        }
    }
    findings.judged(covered, "acknowledged write");
    covered
}

/// Returns a member's final key-values, and a time such that they must reflect every write acknowledged before it.
/// Otherwise returns the reason why the member's durability cannot be judged.
fn judgeable<'c, 'a>(
    member: &str,
    contents: &'c FinalReads<'a>,
    quiet: &StatusRounds<'_>,
) -> Result<(&'c FinalRead<'a>, u64), String> {
    let own = contents.serializable.get(member);
    let quorum = contents.linearizable.get(member);
    if let Some(pinned) = own.zip(contents.pinned_at) {
        return Ok(pinned);
    }
    match (own, quorum) {
        (Some(own), Some(quorum)) if quorum.ended() <= own.began() => {
            Ok((own, quorum.began()))
        }
        (Some(own), _) if quiet.is_newest(member) => Ok((own, quiet.began.min(own.began()))),
        (_, Some(quorum)) => Ok((quorum, quorum.began())),
        (Some(_), None) => Err(
            "it served only a serializable read, and was not seen to reach the other members' applied index".to_owned(),
        ),
        (None, None) => Err(contents
            .missing
            .get(member)
            .cloned()
            .unwrap_or_else(|| "its content was not read".to_owned())),
    }
}

/// One key whose value on a member cannot be explained.
struct Loss<'c, 'a> {
    key: &'a Bytes,
    content: &'c FinalRead<'a>,
    how: LossKind<'c, 'a>,
    /// The latest time at which the value that the member still holds can have been written.
    stale_since: Option<u64>,
}

enum LossKind<'c, 'a> {
    /// Acknowledged writes to the key were lost. Holds the last of them, and how many there are.
    Lost(&'c Write<'a>, usize),
    Undeleted(&'c Removal<'a>),
    /// The key's state at the end of the previous segment, which it holds here, was lost.
    Inherited(Option<&'a KeyValue>),
    /// No request can have written the value. Holds the request that contained it but had no effect, if any.
    FromNowhere(Option<&'c Op<'a>>),
}

impl Loss<'_, '_> {
    fn kind(&self) -> FindingKind {
        match self.how {
            LossKind::Lost(..) | LossKind::Inherited(Some(_)) => FindingKind::Lost,
            LossKind::Undeleted(_) | LossKind::Inherited(None) => FindingKind::Undeleted,
            LossKind::FromNowhere(_) => FindingKind::FromNowhere,
        }
    }

    fn writes(&self) -> usize {
        match self.how {
            LossKind::Lost(_, writes) => writes,
            LossKind::Inherited(Some(_)) => 1,
            _ => 0,
        }
    }

    /// A key for grouping: members with equal keys lost the same data and are reported in one finding.
    fn identity(&self) -> String {
        let held = self.content.keys.get(self.key).map(|kv| &kv.value);
        let (kind, writes) = (self.kind(), self.writes());
        format!("{kind} {:?} {held:?} {writes};", self.key)
    }
}

fn losses<'c, 'a>(
    content: &'c FinalRead<'a>,
    before: u64,
    events: &'c KeyChanges<'a>,
) -> Vec<Loss<'c, 'a>> {
    let inherited = events
        .start
        .into_iter()
        .flat_map(|start| &start.keys)
        .map(|kv| &kv.key);
    let written = events
        .writes
        .keys()
        .copied()
        .chain(inherited)
        .filter(|key| content.covers(key));
    let keys: BTreeSet<_> = written.chain(content.keys.keys().copied()).collect();
    let loss = |key| {
        let (how, stale_since) = lost(key, content, before, events)?;
        Some(Loss {
            key,
            content,
            how,
            stale_since,
        })
    };
    keys.into_iter().filter_map(loss).collect()
}

/// Checks a key's final value on one member. If it is wrong, returns the kind of loss and the latest time at which that
/// value can have been written.
fn lost<'c, 'a>(
    key: &'a Bytes,
    content: &'c FinalRead<'a>,
    before: u64,
    events: &'c KeyChanges<'a>,
) -> Option<(LossKind<'c, 'a>, Option<u64>)> {
    let writes = events.writes.get(key).map_or(&[][..], Vec::as_slice);
    let acknowledged = writes
        .iter()
        .filter(|write| write.acknowledged && write.value.is_some() && write.latest <= before);
    let last = |gone: Vec<&'c Write<'a>>| {
        let last = *gone.iter().max_by_key(|write| write.op.call)?;
        Some(LossKind::Lost(last, gone.len()))
    };
    let Some(kv) = content.keys.get(key) else {
        let removable = events.latest_removal(key, content.ended());
        let gone = acknowledged.filter(|write| !removable.explains(write));
        let inherited = events
            .inherited(key)
            .filter(|kv| !removable.explains_inherited(kv));
        let inherited = inherited.map(|kv| LossKind::Inherited(Some(kv)));
        return Some((last(gone.collect()).or(inherited)?, None));
    };
    let Some(latest) = events.latest_write(key, &kv.value) else {
        if events
            .start
            .is_some_and(|start| kv.mod_revision <= start.revision)
        {
            return Some((LossKind::Inherited(events.inherited(key)), None));
        }
        return Some((LossKind::FromNowhere(events.carrier(key, &kv.value)), None));
    };
    let gone = acknowledged.filter(|write| write.op.call > latest);
    let undone = || {
        let undone = events.removals(key).filter(|removal| {
            removal.acknowledged && removal.latest <= before && removal.op.call > latest
        });
        undone
            .max_by_key(|removal| removal.op.call)
            .map(LossKind::Undeleted)
    };
    Some((last(gone.collect()).or_else(undone)?, Some(latest)))
}

fn report(kind: FindingKind, members: &[&str], losses: &[&Loss<'_, '_>]) -> Finding {
    let names = and(members);
    let first = losses.first();
    let key = first.map_or_else(String::new, |loss| loss.key.to_string());
    let writes = losses.iter().map(|loss| loss.writes()).sum();
    let title = match kind {
        FindingKind::Lost => format!(
            "{} of {} {} gone on {names}, first on {key}: the final state is older, and no later request replaced them",
            count(writes, "acknowledged write"),
            count(losses.len(), "key"),
            verb(writes, "is", "are"),
        ),
        FindingKind::Undeleted => format!(
            "{} {} back on {names}, first {key}, after an acknowledged delete and with no write since",
            count(losses.len(), "deleted key"),
            verb(losses.len(), "is", "are"),
        ),
        _ => format!(
            "{} on {names} {} a value that no successful put wrote, first {key}",
            count(losses.len(), "key"),
            verb(losses.len(), "has", "have"),
        ),
    };
    let mut found = Finding::new(title, vec![]).about(members);
    (found.facts.writes, found.facts.keys) = (writes, losses.len());
    for loss in losses.iter().take(SAMPLES_MAX) {
        let op = match loss.how {
            LossKind::Lost(write, _) => Some(write.op.id),
            LossKind::Undeleted(removal) => Some(removal.op.id),
            LossKind::Inherited(_) => None,
            LossKind::FromNowhere(carrier) => carrier.map(|op| op.id),
        };
        let read = OperationId::Observation(loss.content.read_of(Some(loss.key)).id);
        found = found
            .because(explain(loss))
            .of_key(loss.key)
            .citing(op.into_iter().chain([read]));
        let held = loss.content.keys.get(loss.key);
        found.revisions.extend(held.map(|kv| kv.mod_revision));
    }
    if losses.len() > SAMPLES_MAX {
        let more = losses.len() - SAMPLES_MAX;
        found = found.because(format!("{more} more keys are affected."));
    }
    found.at = first.map(|loss| loss.content.ended());
    found.by_rule(match kind {
        FindingKind::Lost | FindingKind::Undeleted => "An acknowledged request takes effect before its response, and a request sent after that takes effect later, so the older state cannot be the final one.",
        _ => "Every request of clients and harness is recorded before it is sent; failed ones count as possible writers unless the failure proves that they had no effect.",
    })
}

fn explain(loss: &Loss<'_, '_>) -> String {
    let (key, content) = (loss.key, loss.content);
    let read = format!(
        "{} read at {} holds {}",
        content.member,
        timestamp(content.read_of(Some(key)).at),
        describe(content.keys.get(key).copied()),
    );
    let since = loss.stale_since.map_or_else(
        || ", and no delete or lease expiry can have followed".to_owned(),
        |latest| match latest {
            0 => ", which it held from the start".to_owned(),
            _ => format!(", whose last put was acknowledged at {}", timestamp(latest)),
        },
    );
    let through = |op: &Op<'_>| format!("{} through {}", op.name(), op.member);
    match loss.how {
        LossKind::Lost(write, _) => {
            let value = write.value.map(|value| quote(&value.to_string()));
            let (op, value) = (through(&write.op), value.unwrap_or_default());
            let (sent, done) = (timestamp(write.op.call), timestamp(write.latest));
            format!(
                "{key}: {op} put {value}, sent at {sent}, acknowledged at {done}; {read}{since}."
            )
        }
        LossKind::Undeleted(removal) => {
            let op = through(&removal.op);
            let (sent, done) = (timestamp(removal.op.call), timestamp(removal.latest));
            format!("{key}: {op} was sent at {sent} and acknowledged at {done}; {read}{since}.")
        }
        LossKind::Inherited(kv) => {
            let held = describe(kv);
            format!(
                "{key}: the previous segment ended with {held}; {read}, and no request since explains that."
            )
        }
        LossKind::FromNowhere(None) => {
            format!("{key}: {read}, which no request wrote to this key.")
        }
        LossKind::FromNowhere(Some(op)) => {
            let why = match op.outcome {
                Some(outcome) if op.class == Class::Definite => {
                    format!("failed with {}", error_text(outcome))
                }
                _ => "took its other branch according to its response".to_owned(),
            };
            let op = through(op);
            format!("{key}: {read}, which only {op} tried to write, but that request {why}.")
        }
    }
}
