//! Durable: every acknowledged write is there at the end, or was overwritten or deleted since.
//!
//! Evidence: the whole history, every put, delete, transaction and lease call among the
//! observations, and the content of each member at the end
//! ([`Purpose::ConvergenceContent`](crate::history::Purpose::ConvergenceContent)).
//!
//! The argument uses values and real time only, no revisions, so that a store which counts wrongly
//! cannot excuse itself. The value that a member holds for a key must come from an operation that can
//! come after each acknowledged write of that key: one that was not answered before the write was
//! sent. A failed request of which it is not certain that it had no effect counts as one that can
//! come at any time. An acknowledged delete counts like a write.
//!
//! A member's content is judged only if the member must have applied every acknowledged write: it
//! stood still at the highest applied index of all, or it served a linearizable read first. A
//! missing overwrite would look like a loss, so a history that is a prefix proves nothing here.

mod events;

use std::collections::{BTreeMap, BTreeSet};

use self::events::{Events, Removal, Write};
use super::at_rest::{Content, Contents, Quiet, describe};
use super::findings::{Findings, Found};
use crate::history::Bytes;
use crate::history::words::{and, count, ms, quote, verb};
use crate::run::{Class, Op, OperationId, Run, error_text};
use crate::verdict::{Finding, FindingKind};

const SAMPLES_MAX: usize = 5;

pub(super) fn judge(run: &Run<'_>) -> Found {
    let mut findings = Findings::default();
    let roster = run.roster();
    let contents = Contents::of(run, &roster);
    let events = Events::of(&run.ops);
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
        findings.undecided(Finding::new(
            "the run directory is a prefix: writes and deletes may be missing from it, and any of them could explain what the members hold",
            vec![],
        ));
        return findings.found(String::new(), &figures);
    }
    if contents.is_empty() {
        findings.undecided(Finding::new(
            "no member's content was read at the end, so nothing shows whether acknowledged writes are still there",
            contents.missing.iter().map(|(member, why)| format!("{member}: {why}.")).collect(),
        ));
        return findings.found(String::new(), &figures);
    }

    let quiet = Quiet::of(run, &roster);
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
            Err(why) => {
                let title = format!(
                    "whether {member} still holds every acknowledged write could not be judged: {why}"
                );
                findings.undecided(Finding::new(title, vec![]).about(&[member]));
            }
        }
    }
    for (members, losses) in by_loss.into_values() {
        for kind in [
            FindingKind::Lost,
            FindingKind::Undeleted,
            FindingKind::FromNowhere,
        ] {
            let of_kind: Vec<_> = losses.iter().filter(|loss| loss.kind() == kind).collect();
            if !of_kind.is_empty() {
                let mut found = report(kind, &members, &of_kind);
                if 2 * members.len() < judged {
                    found.odd.clone_from(&found.members);
                }
                findings.broken(kind, found);
            }
        }
    }
    figures.push(("members_judged", judged as u64));
    let covered = count_coverage(&events, &final_reads, &mut findings);
    let holds = format!(
        "all {} are there or were overwritten or deleted since, on {}",
        count(covered, "acknowledged write"),
        count(judged, "member"),
    );
    findings.found(holds, &figures)
}

/// Counts the acknowledged writes that the final reads can and cannot judge. Returns the number of the former.
fn count_coverage(
    events: &Events<'_>,
    final_reads: &[(&Content<'_>, u64)],
    findings: &mut Findings,
) -> usize {
    let mut covered = 0;
    for (key, writes) in &events.writes {
        let reads = final_reads.iter().filter(|(read, _)| read.covers(key));
        let read_at = reads.map(|(_, at)| *at).max();
        for write in writes.iter().filter(|write| write.acknowledged) {
            let why = match read_at {
                None => "no final read covers the key",
                Some(at) if write.latest > at => "acknowledged after the final reads began",
                Some(_) if write.value.is_none() => "the put kept the key's value",
                Some(_) => {
                    covered += 1;
                    continue;
                }
            };
            findings.not_judged(1, "acknowledged write", why);
        }
    }
    findings.judged(covered, "acknowledged write");
    covered
}

/// A member's content, if it must hold every write that was acknowledged before a time, and that
/// time.
fn judgeable<'c, 'a>(
    member: &str,
    contents: &'c Contents<'a>,
    quiet: &Quiet<'_>,
) -> Result<(&'c Content<'a>, u64), String> {
    let own = contents.serializable.get(member);
    let quorum = contents.linearizable.get(member);
    match (own, quorum) {
        (Some(own), Some(quorum)) if quorum.asked.until <= own.asked.at => {
            Ok((own, quorum.asked.at))
        }
        (Some(own), _) if quiet.is_newest(member) => Ok((own, quiet.began.min(own.asked.at))),
        (_, Some(quorum)) => Ok((quorum, quorum.asked.at)),
        (Some(_), None) => Err(
            "it was read from its own state alone, and was not seen to have applied as much as the others".to_owned(),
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
    content: &'c Content<'a>,
    how: How<'c, 'a>,
    /// The latest time at which the present value can have been written.
    stale_since: Option<u64>,
}

enum How<'c, 'a> {
    /// So many acknowledged writes of the key are gone; this is the last of them.
    Lost(&'c Write<'a>, usize),
    Undeleted(&'c Removal<'a>),
    /// Nobody can have written the value. This request carried it, though without effect.
    FromNowhere(Option<&'c Op<'a>>),
}

impl Loss<'_, '_> {
    fn kind(&self) -> FindingKind {
        match self.how {
            How::Lost(..) => FindingKind::Lost,
            How::Undeleted(_) => FindingKind::Undeleted,
            How::FromNowhere(_) => FindingKind::FromNowhere,
        }
    }

    fn writes(&self) -> usize {
        match self.how {
            How::Lost(_, writes) => writes,
            _ => 0,
        }
    }

    /// Members with an equal one are reported together.
    fn identity(&self) -> String {
        let held = self.content.keys.get(self.key).map(|kv| &kv.value);
        let (kind, writes) = (self.kind(), self.writes());
        format!("{kind} {:?} {held:?} {writes};", self.key)
    }
}

fn losses<'c, 'a>(
    content: &'c Content<'a>,
    before: u64,
    events: &'c Events<'a>,
) -> Vec<Loss<'c, 'a>> {
    let written = events.writes.keys().filter(|key| content.covers(key));
    let keys: BTreeSet<_> = written.chain(content.keys.keys()).copied().collect();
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

/// What is wrong with a key, and since when its value is too old.
fn lost<'c, 'a>(
    key: &'a Bytes,
    content: &'c Content<'a>,
    before: u64,
    events: &'c Events<'a>,
) -> Option<(How<'c, 'a>, Option<u64>)> {
    let writes = events.writes.get(key).map_or(&[][..], Vec::as_slice);
    let acknowledged = writes
        .iter()
        .filter(|write| write.acknowledged && write.value.is_some() && write.latest <= before);
    let last = |gone: Vec<&'c Write<'a>>| {
        let last = *gone.iter().max_by_key(|write| write.op.call)?;
        Some(How::Lost(last, gone.len()))
    };
    let Some(kv) = content.keys.get(key) else {
        let removable = events.latest_removal(key, content.asked.until);
        let gone = acknowledged.filter(|write| !removable.explains(write));
        return Some((last(gone.collect())?, None));
    };
    let Some(latest) = events.latest_write(key, &kv.value) else {
        return Some((How::FromNowhere(events.carrier(key, &kv.value)), None));
    };
    let gone = acknowledged.filter(|write| write.op.call > latest);
    let undone = || {
        let undone = events.removals(key).filter(|removal| {
            removal.acknowledged && removal.latest <= before && removal.op.call > latest
        });
        undone
            .max_by_key(|removal| removal.op.call)
            .map(How::Undeleted)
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
            "{} of {} {} gone on {names}, first on {key}: what is there now is older, and nothing removed them",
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
            "{} on {names} {} a value that no request can have written, first {key}",
            count(losses.len(), "key"),
            verb(losses.len(), "has", "have"),
        ),
    };
    let mut found = Finding::new(title, vec![]).about(members);
    (found.facts.writes, found.facts.keys) = (writes, losses.len());
    for loss in losses.iter().take(SAMPLES_MAX) {
        let op = match loss.how {
            How::Lost(write, _) => Some(write.op.id),
            How::Undeleted(removal) => Some(removal.op.id),
            How::FromNowhere(carrier) => carrier.map(|op| op.id),
        };
        let read = OperationId::Observation(loss.content.asked.id);
        found = found
            .because(explain(loss))
            .of_key(loss.key)
            .citing(op.into_iter().chain([read]));
        let held = loss.content.keys.get(loss.key);
        found.revisions.extend(held.map(|kv| kv.mod_revision));
    }
    if losses.len() > SAMPLES_MAX {
        let more = losses.len() - SAMPLES_MAX;
        found = found.because(format!("{more} more keys likewise."));
    }
    found.at = first.map(|loss| loss.content.asked.until);
    found.by_rule(match kind {
        FindingKind::Lost | FindingKind::Undeleted => "An answered request took effect before its answer, and one that was sent later takes effect later: so the older state cannot be the last.",
        _ => "Every request of clients and harness is recorded before it is sent; failed ones count as possible writers unless the failure proves that they had no effect.",
    })
}

fn explain(loss: &Loss<'_, '_>) -> String {
    let (key, content) = (loss.key, loss.content);
    let read = format!(
        "{} read at {} holds {}",
        content.member,
        ms(content.asked.at),
        describe(content.keys.get(key).copied()),
    );
    let since = loss.stale_since.map_or_else(
        || ", and no delete or lease end can have come after".to_owned(),
        |latest| format!(", whose last put was answered at {}", ms(latest)),
    );
    let through = |op: &Op<'_>| format!("{} through {}", op.name(), op.member);
    match loss.how {
        How::Lost(write, _) => {
            let value = write.value.map(|value| quote(&value.to_string()));
            let (op, value) = (through(&write.op), value.unwrap_or_default());
            let (sent, done) = (ms(write.op.call), ms(write.latest));
            format!(
                "{key}: {op} put {value}, sent at {sent}, acknowledged at {done}; {read}{since}."
            )
        }
        How::Undeleted(removal) => {
            let op = through(&removal.op);
            let (sent, done) = (ms(removal.op.call), ms(removal.latest));
            format!("{key}: {op} was sent at {sent} and acknowledged at {done}; {read}{since}.")
        }
        How::FromNowhere(None) => format!("{key}: {read}, which is in no request of this key."),
        How::FromNowhere(Some(op)) => {
            let why = match op.outcome {
                Some(outcome) if op.class == Class::Definite => {
                    format!("failed with {}", error_text(outcome))
                }
                _ => "was answered as having taken its other branch".to_owned(),
            };
            let op = through(op);
            format!("{key}: {read}, which {op} carried, and that {why}.")
        }
    }
}
