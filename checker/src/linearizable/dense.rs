//! Orders a history of puts and gets by their revisions, in little memory.
//!
//! Any order found is verified by replay. Failing to find one proves nothing; the full records must then be checked.

use std::sync::atomic::Ordering;

use hashbrown::HashMap;

use super::{NEVER, Options};
use crate::zones;

/// The sentinel for a missing operation, and for the value of an absent key.
const NONE: u32 = u32::MAX;

/// The maximum number of indeterminate puts considered for one revision.
const MAX_CANDIDATES: usize = 1024;

/// The number of revisions between two checks of the stop flag.
const STOP_CHECK_INTERVAL: u32 = 1 << 12;

/// A compact history of puts and gets: about 50 bytes per operation, with keys and values interned.
#[derive(Default)]
pub struct Dense {
    ops: Vec<DenseOp>,
    keys: HashMap<Box<[u8]>, u32>,
    values: HashMap<Box<[u8]>, u32>,
    /// The reason that the history cannot be represented, if any.
    unsupported: Option<&'static str>,
}

#[derive(Clone, Copy)]
struct DenseOp {
    call: u64,
    /// The return time; [`NEVER`] for a put whose result is unknown.
    ret: u64,
    /// The revision in the response; 0 for a put whose result is unknown.
    revision: u32,
    key: u32,
    /// The value that was written or read.
    value: u32,
    /// For a get, the mod revision that it returned, or 0 if the key was absent. `None` for a put.
    modified: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ordered {
    /// The highest revision in the order that was found.
    pub revisions: u64,
    /// The number of revisions produced by unacknowledged puts.
    pub gaps: u64,
}

struct RevisionIndex {
    /// The put that produced each revision, or [`NONE`].
    writer: Vec<u32>,
    /// The gets at revision `r` are `gets[starts[r]..starts[r + 1]]`, sorted by invocation time.
    starts: Vec<u32>,
    gets: Vec<u32>,
}

impl RevisionIndex {
    fn gets(&self, revision: usize) -> &[u32] {
        &self.gets[self.starts[revision] as usize..self.starts[revision + 1] as usize]
    }
}

impl Dense {
    /// Adds a put. `ret` holds its return time and revision if it was acknowledged.
    pub fn put_of(&mut self, call: u64, ret: Option<(u64, i64)>, key: &[u8], value: &[u8]) {
        let (ret, revision) = ret.map_or((NEVER, 0), |(ret, revision)| (ret, revision.max(1)));
        self.push((call, ret), revision, key, Some(value), None);
    }

    /// Adds a get that returned at `revision`. `seen` holds the value and mod revision if the key existed.
    pub fn get_of(
        &mut self,
        times: (u64, u64),
        key: &[u8],
        seen: Option<(&[u8], i64)>,
        revision: i64,
    ) {
        let (value, modified) = seen.unzip();
        self.push(times, revision, key, value, Some(modified.unwrap_or(0)));
    }

    fn push(
        &mut self,
        (call, ret): (u64, u64),
        revision: i64,
        key: &[u8],
        value: Option<&[u8]>,
        modified: Option<i64>,
    ) {
        let numbers = || {
            let modified = modified.map(u32::try_from).transpose().ok()?;
            Some((u32::try_from(revision).ok()?, modified))
        };
        match numbers() {
            Some((revision, modified)) if ret >= call && self.ops.len() < NONE as usize => {
                let op = DenseOp {
                    call,
                    ret,
                    revision,
                    key: intern(&mut self.keys, key),
                    value: value.map_or(NONE, |value| intern(&mut self.values, value)),
                    modified,
                };
                self.ops.push(op);
            }
            _ => self.unsupported = Some("a revision, time or operation count is out of range"),
        }
    }

    pub fn operations(&self) -> u64 {
        self.ops.len() as u64
    }

    /// The history as register operations, without revisions.
    pub fn registers(&self) -> Vec<zones::Operation<u32, u32>> {
        let register = |op: &DenseOp| zones::Operation {
            key: op.key,
            kind: match op.modified {
                None => zones::Kind::Write(op.value),
                Some(_) => zones::Kind::Read((op.value != NONE).then_some(op.value)),
            },
            call: op.call,
            ret: (op.ret != NEVER).then_some(op.ret),
        };
        self.ops.iter().map(register).collect()
    }

    /// Looks for a linearization and verifies it by replay. Uses only the stop flag of `options`.
    /// The error says why none was found, which does not prove that none exists.
    pub fn order(&self, options: &Options<'_>) -> Result<Ordered, &'static str> {
        if let Some(unsupported) = self.unsupported {
            return Err(unsupported);
        }
        let mut by_revision = self.by_revision()?;
        let gaps = self.fill_gaps(&mut by_revision)?;
        self.replay(&by_revision, options)?;
        Ok(Ordered {
            revisions: by_revision.writer.len() as u64 - 1,
            gaps,
        })
    }

    fn by_revision(&self) -> Result<RevisionIndex, &'static str> {
        let revisions = self.ops.iter().map(|op| op.revision as usize);
        let last = revisions.max().unwrap_or(1).max(1);
        if last > self.ops.len() + 1 {
            return Err("more revisions than puts");
        }
        let mut writer = vec![NONE; last + 1];
        let mut starts = vec![0; last + 2];
        for (index, op) in (0..).zip(&self.ops) {
            let at = op.revision as usize;
            match op.modified {
                Some(_) => starts[at + 1] += 1,
                None if at == 0 => {}
                None if at == 1 || writer[at] != NONE => return Err("two writes at one revision"),
                None => writer[at] = index,
            }
        }
        for at in 1..starts.len() {
            starts[at] += starts[at - 1];
        }
        let mut next = starts.clone();
        let mut gets = vec![0; next[last + 1] as usize];
        for (index, op) in (0..).zip(&self.ops) {
            if op.modified.is_some() {
                let slot = &mut next[op.revision as usize];
                gets[*slot as usize] = index;
                *slot += 1;
            }
        }
        for here in starts.windows(2) {
            gets[here[0] as usize..here[1] as usize]
                .sort_by_key(|get| self.ops[*get as usize].call);
        }
        Ok(RevisionIndex {
            writer,
            starts,
            gets,
        })
    }

    /// Assigns an indeterminate put to each revision without an acknowledged put. Returns the number of such revisions.
    fn fill_gaps(&self, by_revision: &mut RevisionIndex) -> Result<u64, &'static str> {
        let op = |index: u32| &self.ops[index as usize];
        let gaps = by_revision.writer.iter().skip(2).filter(|op| **op == NONE);
        let gaps = gaps.count() as u64;
        if gaps == 0 {
            return Ok(0);
        }
        let mut unknown: Vec<u32> = (0..).zip(&self.ops).map(|(index, _)| index).collect();
        unknown.retain(|index| op(*index).revision == 0 && op(*index).modified.is_none());
        unknown.sort_by_key(|index| op(*index).call);
        // A put whose value was read belongs at that read's mod revision.
        let mut putting = HashMap::with_capacity(unknown.len());
        for index in &unknown {
            let put = op(*index);
            putting.entry((put.key, put.value)).or_insert(*index);
        }
        for get in &self.ops {
            if let Some(at @ 2..) = get.modified
                && let Some(writer @ &mut NONE) = by_revision.writer.get_mut(at as usize)
                && let Some(put) = putting.remove(&(get.key, get.value))
            {
                *writer = put;
            }
        }
        let mut seen = by_revision.writer.clone();
        seen.sort_unstable();
        unknown.retain(|index| seen.binary_search(index).is_err());
        // Walk the revisions backwards. Track the earliest return of any later operation and, for each key, the lowest
        // mod revision that a later get returned.
        let mut returned = NEVER;
        let mut newest = vec![u32::MAX; self.keys.len()];
        for revision in (2..by_revision.writer.len()).rev() {
            for get in by_revision.gets(revision) {
                let get = op(*get);
                returned = returned.min(get.ret);
                let newest = &mut newest[get.key as usize];
                *newest = get.modified.unwrap_or(0).min(*newest);
            }
            if by_revision.writer[revision] == NONE {
                // A put invoked too late for this revision is also too late for all earlier ones.
                let in_time = unknown.partition_point(|index| op(*index).call <= returned);
                unknown.truncate(in_time);
                let fits = |at: &usize| newest[op(unknown[*at]).key as usize] as usize >= revision;
                let latest = (0..in_time).rev().take(MAX_CANDIDATES).find(fits);
                let latest = latest.ok_or("no put was found for a revision gap")?;
                by_revision.writer[revision] = unknown.remove(latest);
            }
            returned = returned.min(op(by_revision.writer[revision]).ret);
        }
        Ok(gaps)
    }

    /// Replays the order, checking each get's result and the real-time order.
    fn replay(
        &self,
        by_revision: &RevisionIndex,
        options: &Options<'_>,
    ) -> Result<(), &'static str> {
        let mut keys = vec![(NONE, 0); self.keys.len()];
        let mut latest = 0;
        let mut in_time = |op: &DenseOp| {
            latest = latest.max(op.call);
            let in_time = op.ret >= latest;
            in_time
                .then_some(())
                .ok_or("an operation returned before an operation ordered before it was invoked")
        };
        for (revision, writer) in (0..).zip(&by_revision.writer) {
            if revision % STOP_CHECK_INTERVAL == 0
                && options
                    .stop
                    .is_some_and(|stop| stop.load(Ordering::Relaxed))
            {
                return Err("stopped by the caller");
            }
            if let Some(put) = self.ops.get(*writer as usize) {
                in_time(put)?;
                keys[put.key as usize] = (put.value, revision);
            }
            for get in by_revision.gets(revision as usize) {
                let get = &self.ops[*get as usize];
                in_time(get)?;
                if Some(keys[get.key as usize]) != get.modified.map(|at| (get.value, at)) {
                    return Err("a get returned a key-value that differs from the store's");
                }
            }
        }
        Ok(())
    }
}

/// Interns a byte string. IDs are assigned in order of first appearance.
fn intern(known: &mut HashMap<Box<[u8]>, u32>, bytes: &[u8]) -> u32 {
    if let Some(intern) = known.get(bytes) {
        return *intern;
    }
    // The cast cannot overflow: there are at most as many strings as operations.
    let intern = known.len() as u32;
    known.insert(bytes.into(), intern);
    intern
}
