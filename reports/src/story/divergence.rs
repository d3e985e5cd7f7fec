//! Proves that members have different data, by one write that the faulty member got wrong.
//!
//! Different final values alone do not show which member is wrong. An acknowledged write does: the faulty member
//! repeated it, lacks it, or has it at another revision. Clients write unique values, so a value in a response identifies
//! its write. The member's database is the best source, since it has the first such write even if that was overwritten
//! before any client read it. Otherwise the proof is the member's earliest wrong read.
//!
//! If no majority of members agrees, the member that acknowledged the write may be the faulty one. The proof then shows a
//! write on which two members disagree, and marks neither as wrong, unless a member contradicts its own response.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeBounds as _;

use checker::history::words::count;
use checker::history::{self, Asked, Bytes, KeyValue, Purpose, Response, TxnOp};
use checker::run::{Class, Op, OperationId};
use checker::verdict::Finding;

use super::blame::involved_members;
use super::proof::{Proof, REQUESTS_MAX, Request, asked, of_op};
use super::requests::{Focus, SHORT, value};
use super::violation::removed_member;
use crate::recorded::Recorded;

/// What the harness found by comparing the members' databases with a replay of the WAL.
#[derive(Clone, Debug, Default)]
pub struct DatabaseEvidence {
    /// The members that differ from the replay.
    pub faulty: Vec<String>,
    /// The first wrong write of one of these members, with its name.
    pub write: Option<(String, WrongWrite)>,
}

#[derive(Clone, Debug)]
pub enum WrongWrite {
    /// The value that `key` got at `revision` is stored again at the revision `again`.
    Repeated {
        key: Bytes,
        revision: i64,
        again: i64,
    },
    /// The write that the other members have at `revision` is not stored.
    Missing { revision: i64 },
}

pub(super) fn prove(
    recorded: &Recorded<'_>,
    finding: &Finding,
    odd: &[String],
    databases: &DatabaseEvidence,
) -> Option<Proof> {
    if let Some(member) = removed_member(recorded, finding) {
        return in_removed_database(recorded, finding, member, odd);
    }
    let history = KeyHistory::new(&recorded.run.ops, odd);
    let lacking = || history.first_wrong_read(KeyHistory::lacks_write);
    let renumbered = || history.first_wrong_read(KeyHistory::has_other_revision);
    if odd.is_empty() {
        return history
            .first_wrong_read(KeyHistory::repeats_write)
            .or_else(|| history.first_wrong_read(KeyHistory::has_rejected_write))
            .or_else(lacking)
            .or_else(renumbered)
            .or_else(|| history.compare_final_values(recorded));
    }
    let is_ahead = finding
        .kind
        .as_ref()
        .is_some_and(|kind| kind.field == "ahead");
    history
        .in_database(databases, recorded.end)
        .or_else(|| history.first_wrong_read(KeyHistory::repeats_write))
        // A member that is ahead lacks writes only as a consequence: its revisions fail the clients' conditions.
        .or_else(|| if is_ahead { renumbered() } else { lacking() })
        .or_else(|| history.lacks_key(recorded))
        .or_else(|| if is_ahead { lacking() } else { renumbered() })
        .or_else(|| history.compare_final_values(recorded))
}

/// Shows the first revision at which a removed member's database differs, and the write that the others have there.
fn in_removed_database(
    recorded: &Recorded<'_>,
    finding: &Finding,
    member: &str,
    odd: &[String],
) -> Option<Proof> {
    let revision = *finding.revisions.first()?;
    let removed_at = finding.at?;
    let involved = involved_members(recorded, finding);
    let mut ops = recorded.run.ops.iter();
    let write = ops.find_map(|op| {
        let is_other = op.member != member && involved.iter().any(|name| name == op.member);
        if !is_other || op.revision() != Some(revision) {
            return None;
        }
        let (key, _) = *changes(op).first()?;
        Some(numbered_write(op, key))
    });
    let stored = Request {
        member: member.to_owned(),
        from: removed_at,
        until: Some(removed_at),
        text: format!("its database has another write at revision {revision}"),
        odd: odd.iter().any(|name| name == member),
        operation: None,
    };
    let lead = format!(
        "A revision is the same write on every member, but {member} stored another one as revision {revision}."
    );
    Some(Proof::new(
        lead,
        write.into_iter().chain([stored]).collect(),
    ))
}

/// The writes of a run, by key.
pub(crate) struct KeyHistory<'a> {
    ops: &'a [Op<'a>],
    odd: &'a [String],
    /// The request that has a put of this key and value. `None` if there are several.
    writers: HashMap<(&'a Bytes, &'a Bytes), Option<&'a Op<'a>>>,
    /// The acknowledged puts and deletes of each key, in the order of their responses.
    acknowledged: HashMap<&'a Bytes, Vec<&'a Op<'a>>>,
    /// The puts with `ignore_value`, which rightly give a value a new revision.
    touches: HashMap<&'a Bytes, Vec<&'a Op<'a>>>,
}

impl<'a> KeyHistory<'a> {
    pub(crate) fn new(ops: &'a [Op<'a>], odd: &'a [String]) -> Self {
        let mut writers = HashMap::new();
        let mut acknowledged: HashMap<_, Vec<_>> = HashMap::new();
        let mut touches: HashMap<_, Vec<_>> = HashMap::new();
        for op in ops.iter().filter(|op| op.class != Class::Definite) {
            for put in op.request.puts() {
                if put.ignore_value {
                    touches.entry(&put.key).or_default().push(op);
                } else if !put.value.is_empty() {
                    writers
                        .entry((&put.key, &put.value))
                        .and_modify(|writer| *writer = None)
                        .or_insert(Some(op));
                }
            }
            for (key, _) in changes(op) {
                acknowledged.entry(key).or_default().push(op);
            }
        }
        for writes in acknowledged.values_mut() {
            writes.sort_by_key(|op| op.latest());
        }
        Self {
            ops,
            odd,
            writers,
            acknowledged,
            touches,
        }
    }

    fn is_odd(&self, member: &str) -> bool {
        self.odd.iter().any(|name| name == member)
    }

    /// The acknowledged request that wrote this value.
    fn writer(&self, kv: &'a KeyValue) -> Option<&'a Op<'a>> {
        self.writer_of(&kv.key, &kv.value)
    }

    fn writer_of(&self, key: &'a Bytes, value: &'a Bytes) -> Option<&'a Op<'a>> {
        let op = (*self.writers.get(&(key, value))?)?;
        changes(op).contains(&(key, Some(value))).then_some(op)
    }

    /// Every key-value that a read returned, with that read.
    fn reads(&self) -> impl Iterator<Item = (&'a Op<'a>, &'a KeyValue)> {
        self.ops.iter().flat_map(|op| {
            let kvs = match op.response() {
                Some(Response::Range(range)) => range.kvs.as_slice(),
                _ => &[],
            };
            kvs.iter().map(move |kv| (op, kv))
        })
    }

    /// The first proof that `prove` makes from a read of a faulty member, or of any member if none is known as faulty.
    fn first_wrong_read(
        &self,
        prove: fn(&Self, &Op<'a>, &'a KeyValue) -> Option<Proof>,
    ) -> Option<Proof> {
        self.reads()
            .filter(|(read, _)| self.odd.is_empty() || self.is_odd(read.member))
            .find_map(|(read, kv)| prove(self, read, kv))
    }

    /// The write of this value, if it was acknowledged with another revision than the read reports for it.
    fn renumbered_write(&self, read: &Op<'a>, kv: &'a KeyValue) -> Option<&'a Op<'a>> {
        let write = self.sole_write(&kv.key, &kv.value, read.latest())?;
        (write.revision()? != kv.mod_revision).then_some(write)
    }

    /// The acknowledged write of this value, unless another request can have given it a revision by `seen_at`.
    pub(crate) fn sole_write(
        &self,
        key: &'a Bytes,
        value: &'a Bytes,
        seen_at: u64,
    ) -> Option<&'a Op<'a>> {
        let write = self.writer_of(key, value)?;
        let mut touches = self.touches.get(key).into_iter().flatten();
        let is_between = |touch: &&Op<'_>| touch.latest() >= write.call && touch.call <= seen_at;
        (!touches.any(is_between)).then_some(write)
    }

    fn repeats_write(&self, read: &Op<'a>, kv: &'a KeyValue) -> Option<Proof> {
        let write = self.renumbered_write(read, kv)?;
        if write.member != read.member || write.revision()? > kv.mod_revision {
            return None;
        }
        let requests = vec![
            numbered_write(write, &kv.key),
            numbered_read(read, kv).wrong(),
        ];
        Some(Proof::new(repetition_lead(read.member), requests))
    }

    fn has_other_revision(&self, read: &Op<'a>, kv: &'a KeyValue) -> Option<Proof> {
        let write = self.renumbered_write(read, kv)?;
        if self.is_odd(write.member) || write.member == read.member || write.latest() >= read.call {
            return None;
        }
        let revision = write.revision()?;
        let distance = count(revision.abs_diff(kv.mod_revision) as usize, "revision");
        let side = if kv.mod_revision > revision {
            "later"
        } else {
            "earlier"
        };
        let lead = format!(
            "A write has the same revision on every member, but {} stored this one {distance} {side} than {}.",
            read.member, write.member
        );
        let mut requests = vec![
            numbered_write(write, &kv.key),
            Request {
                odd: self.is_odd(read.member),
                ..numbered_read(read, kv)
            },
        ];
        let right = self.right_read(write, &kv.key, read);
        requests.extend(right.map(|(read, kv)| numbered_read(read, kv)));
        Some(Proof::new(lead, requests))
    }

    /// Proves that a read returned a value which an acknowledged write had replaced.
    fn lacks_write(&self, read: &Op<'a>, kv: &'a KeyValue) -> Option<Proof> {
        let writes = self.acknowledged.get(&kv.key)?;
        let write = *writes[..writes.partition_point(|op| op.latest() < read.call)].last()?;
        // A faulty member may acknowledge a write that the others rightly reject.
        let binds_reader = write.member == read.member || !self.is_odd(write.member);
        if !binds_reader || !must_see(read, write) || self.writer(kv)?.latest() >= write.call {
            return None;
        }
        let stale = format!("still the older {}", value(&kv.value));
        let mut requests = vec![
            plain_write(write, &kv.key),
            Request {
                odd: self.is_odd(read.member),
                ..key_read(read, &kv.key, &stale)
            },
        ];
        let right = self.right_read(write, &kv.key, read);
        requests.extend(right.map(|(read, kv)| key_read(read, &kv.key, &value(&kv.value))));
        Some(Proof::new(lack_lead(write, read.member), requests))
    }

    fn has_rejected_write(&self, read: &Op<'a>, kv: &'a KeyValue) -> Option<Proof> {
        let write = (*self.writers.get(&(&kv.key, &kv.value))?)?;
        if write.class != Class::Refused || write.member == read.member || read.call < write.call {
            return None;
        }
        let lead = format!(
            "{} rejected this write, but {} applied it.",
            write.member, read.member
        );
        let requests = vec![
            plain_write(write, &kv.key),
            key_read(read, &kv.key, &value(&kv.value)),
        ];
        Some(Proof::new(lead, requests))
    }

    /// A read in which another member returned this write, as near as possible to the wrong read.
    fn right_read(
        &self,
        write: &Op<'a>,
        key: &Bytes,
        wrong: &Op<'a>,
    ) -> Option<(&'a Op<'a>, &'a KeyValue)> {
        self.reads()
            .filter(|(read, _)| read.member != wrong.member && !self.is_odd(read.member))
            .filter(|(read, _)| read.call > write.call)
            .filter(|(_, kv)| kv.key == *key && Some(kv.mod_revision) == write.revision())
            .filter(|(_, kv)| self.writer(kv).is_some_and(|writer| writer.id == write.id))
            .min_by_key(|(read, _)| read.call.abs_diff(wrong.call))
    }

    /// Proves that a faulty member's final state lacks a key which a sound member has.
    fn lacks_key(&self, recorded: &Recorded<'a>) -> Option<Proof> {
        let reads = final_reads(recorded);
        let faulty = reads.iter().find(|read| self.is_odd(&read.asked.member))?;
        let sound = reads.iter().find(|read| !self.is_odd(&read.asked.member))?;
        let (write, kv) = sound
            .keys
            .values()
            .filter(|kv| faulty.get(&kv.key).is_none())
            .filter_map(|kv| Some((self.writer(kv)?, *kv)))
            .min_by_key(|(write, _)| write.call)?;
        let requests = vec![
            plain_write(write, &kv.key),
            faulty.describe_value(&kv.key).wrong(),
            sound.describe_value(&kv.key),
        ];
        Some(Proof::new(lack_lead(write, &faulty.asked.member), requests))
    }

    /// Pairs the first wrong write in the faulty member's database, which was read at `end`, with its request.
    fn in_database(&self, databases: &DatabaseEvidence, end: u64) -> Option<Proof> {
        let (member, wrong) = databases.write.as_ref()?;
        if !self.is_odd(member) {
            return None;
        }
        let puts_at = |revision: i64| {
            let ops = self
                .ops
                .iter()
                .filter(move |op| op.revision() == Some(revision));
            ops.flat_map(|op| {
                changes(op)
                    .into_iter()
                    .filter_map(move |(key, value)| Some((op, key, value?)))
            })
        };
        let (lead, write, text) = match wrong {
            WrongWrite::Repeated {
                key,
                revision,
                again,
            } => {
                let (_, key, value) = puts_at(*revision).find(|(_, other, _)| *other == key)?;
                let write = (*self.writers.get(&(key, value))?)?;
                let text =
                    format!("its database has it at revision {revision}, and again at {again}");
                (repetition_lead(member), numbered_write(write, key), text)
            }
            WrongWrite::Missing { revision } => {
                let (write, key, _) = puts_at(*revision).find(|(op, ..)| op.member != member)?;
                let text = "its final database has no such write".to_owned();
                (lack_lead(write, member), numbered_write(write, key), text)
            }
        };
        let stored = Request {
            member: member.clone(),
            from: end,
            until: Some(end),
            text,
            odd: true,
            operation: None,
        };
        Some(Proof::new(lead, vec![write, stored]))
    }

    /// Shows one key's final value on each member or, if all values agree, its revision.
    fn compare_final_values(&self, recorded: &Recorded<'a>) -> Option<Proof> {
        let mut reads = final_reads(recorded);
        reads.sort_by_key(|read| !self.is_odd(&read.asked.member));
        reads.truncate(REQUESTS_MAX);
        let values_differ = |key: &Bytes| {
            let values = reads.iter().map(|read| read.get(key).map(|kv| &kv.value));
            values.collect::<BTreeSet<_>>().len() > 1
        };
        let revision =
            |read: &FinalContent<'_>, key: &Bytes| read.get(key).map(|kv| kv.mod_revision);
        let revisions_differ = |key: &Bytes| {
            reads
                .iter()
                .any(|read| revision(read, key) != revision(&reads[0], key))
        };
        let key = reads
            .iter()
            .flat_map(|read| read.keys.keys().copied())
            .filter(|key| values_differ(key) || revisions_differ(key))
            .min_by_key(|key| {
                (
                    !values_differ(key),
                    key.as_slice().starts_with(b"gauntlet/"),
                )
            })?;
        let mut requests = Vec::new();
        for read in &reads {
            let mut request = read.describe_value(key);
            request.odd = self.is_odd(&request.member);
            if !values_differ(key) {
                request.text += &format!(", set at revision {}", revision(read, key)?);
            }
            requests.push(request);
        }
        let lead = format!(
            "The members have applied the same log, yet {} differs.",
            SHORT.key(key)
        );
        Some(Proof::new(lead, requests))
    }
}

fn repetition_lead(member: &str) -> String {
    format!("A write was sent once, but {member} applied it twice.")
}

fn lack_lead(write: &Op<'_>, member: &str) -> String {
    format!(
        "{} acknowledged this write, but {member} does not have it.",
        write.member
    )
}

/// The keys that an acknowledged request set to a value or deleted, without range deletes and nested transactions.
fn changes<'a>(op: &Op<'a>) -> Vec<(&'a Bytes, Option<&'a Bytes>)> {
    let of_put =
        |put: &'a history::PutRequest| (!put.ignore_value).then_some((&put.key, Some(&put.value)));
    let of_delete = |delete: &'a history::DeleteRequest| {
        delete.range_end.is_empty().then_some((&delete.key, None))
    };
    match (op.request, op.response()) {
        (history::Request::Put(put), Some(_)) => of_put(put).into_iter().collect(),
        (history::Request::Delete(delete), Some(_)) => of_delete(delete).into_iter().collect(),
        (history::Request::Txn(txn), Some(Response::Txn(response))) => txn
            .taken(response)
            .iter()
            .filter_map(|op| match op {
                TxnOp::Put(put) => of_put(put),
                TxnOp::Delete(delete) => of_delete(delete),
                TxnOp::Range(_) | TxnOp::Txn(_) => None,
            })
            .collect(),
        _ => Vec::new(),
    }
}

/// Whether a read must reflect a write that was acknowledged before it was sent.
fn must_see(read: &Op<'_>, write: &Op<'_>) -> bool {
    let history::Request::Range(range) = read.request else {
        return false;
    };
    let is_final = read.purpose == Some(Purpose::ConvergenceContent);
    if range.revision > 0 {
        is_final && write.revision() <= Some(range.revision)
    } else {
        is_final || !range.serializable
    }
}

fn plain_write(write: &Op<'_>, key: &Bytes) -> Request {
    of_op(
        write,
        Focus {
            key: Some(&key.to_string()),
            ..Focus::default()
        },
    )
}

fn numbered_write(write: &Op<'_>, key: &Bytes) -> Request {
    of_op(
        write,
        Focus {
            key: Some(&key.to_string()),
            revision: true,
            ..Focus::default()
        },
    )
}

fn key_read(read: &Op<'_>, key: &Bytes, result: &str) -> Request {
    let key = SHORT.key(key);
    let text = match read.client {
        Some(client) => format!("c{client} reads {key}: {result}"),
        None => format!("{key} is {result}"),
    };
    Request {
        text,
        ..of_op(read, Focus::default())
    }
}

fn numbered_read(read: &Op<'_>, kv: &KeyValue) -> Request {
    let result = format!("{}, set at revision {}", value(&kv.value), kv.mod_revision);
    key_read(read, &kv.key, &result)
}

/// A member's keys at the end of the run.
pub(crate) struct FinalContent<'a> {
    asked: &'a Asked,
    pub(crate) keys: BTreeMap<&'a Bytes, &'a KeyValue>,
}

impl<'a> FinalContent<'a> {
    pub(crate) fn id(&self) -> OperationId {
        OperationId::Observation(self.asked.id)
    }

    pub(crate) fn get(&self, key: &Bytes) -> Option<&'a KeyValue> {
        self.keys.get(key).copied()
    }

    fn describe_value(&self, key: &Bytes) -> Request {
        let state = self
            .get(key)
            .map_or("not there".into(), |kv| value(&kv.value));
        asked(self.asked, format!("{} is {state}", SHORT.key(key)), false)
    }
}

pub(crate) fn final_reads<'a>(recorded: &Recorded<'a>) -> Vec<FinalContent<'a>> {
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
