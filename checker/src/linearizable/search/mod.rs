//! Replays all revisions, with a backtracking search for the write behind each gap (a revision that no acknowledged
//! write produced).
//!
//! For each revision, the acknowledged write is applied and its response compared. At a gap, the search instead tries
//! each indeterminate write and lease expiry that real time and the responses allow. Then every read of that revision
//! is compared. On a contradiction, the search jumps back to the latest gap that could have affected the keys involved
//! and that has an untried candidate. If that takes too long, it starts again with a guess: see [`attempts`].

mod attempts;
mod conflict;
mod fill;
mod lease;

use std::rc::Rc;

use hashbrown::{HashMap, HashSet};

use super::budget::Budget;
use super::candidates::{Candidate, GapCandidates, MaybeWrites, Step};
use super::content::Checks;
use super::facts::{Facts, ObservedKv};
use super::footprint::Footprints;
use super::guess::Guess;
use super::leases::Leases;
use super::operation::{Op, Operations, Role};
use super::position;
use super::revisions::Revisions;
use super::tolerance::Tolerance;
use crate::history::{Bytes, Request, TxnOpResponse};
use crate::model::{Checkpoint, Difference, Refusal, Store, WrongBranch};
pub(super) use attempts::fill_gaps;
use conflict::Conflict;
pub(super) use fill::is_data_only;

/// The revision at which a replay failed, and the reason.
#[derive(Clone, Debug)]
pub(super) struct Mismatch<'a> {
    pub revision: i64,
    /// The operation whose response does not match; `None` if no write could be found for the revision.
    pub op: Option<Op>,
    pub why: Reason<'a>,
}

#[derive(Clone, Debug)]
pub(super) enum Reason<'a> {
    /// The model rejects the request with this error.
    Refused(Refusal),
    /// The write would change nothing in this state, although it produced a revision.
    NoEffect,
    /// The operation would have changed keys, although it produced no revision.
    Effect,
    /// The response differs from the model's, in this operation or branch if it is that of a transaction.
    Answer(
        Difference,
        Option<&'a TxnOpResponse>,
        Option<Box<WrongBranch<'a>>>,
    ),
    /// The write changes a key that a response shows to be unchanged.
    Overwrites(ObservedKv<'a>),
    /// The key's observed version numbers, up to revision `before`, show that it cannot have had another put.
    OneTooMany { key: &'a Bytes, before: i64 },
    /// No indeterminate write or lease expiry can have produced this revision.
    Unfilled { tried: usize },
}

pub(super) struct SearchResult<'a> {
    pub found: SearchOutcome<'a>,
    /// Responses that are wrong whichever indeterminate writes took effect. The search continued past them.
    pub noted: Vec<Mismatch<'a>>,
    /// The largest number of choice points that had untried alternatives at one time.
    pub choices: usize,
    /// Whether the search ended because of its budget.
    pub is_cut_short: bool,
    /// The highest revision before which the search had replayed everything.
    reached: i64,
    pub steps: u64,
    /// The memory that the search held at its end.
    bytes: usize,
}

impl SearchResult<'_> {
    pub(super) fn is_contradicted(&self) -> bool {
        !self.noted.is_empty() || matches!(self.found, SearchOutcome::Contradiction(_))
    }
}

pub(super) enum SearchOutcome<'a> {
    Complete(Placement),
    /// The history is contradictory whichever indeterminate writes took effect.
    Contradiction(Mismatch<'a>),
    Inconclusive {
        reached: i64,
        why: String,
    },
}

/// The step that produced each revision, and the lease operations between revisions.
pub(super) struct Placement {
    /// The write or lease expiry that produced each revision after the start state, by [`Revisions::slot`].
    pub writes: Vec<Option<Step>>,
    /// The lease operations in order, each with the revision that precedes it.
    pub between: Vec<(i64, Step)>,
    /// Set if the search did not try every order of lease operations, with the reason.
    pub lossy: Option<&'static str>,
}

/// A choice point of the search: a revision without an acknowledged write, and the untried candidates for it.
struct Frame {
    revision: i64,
    candidates: Vec<Candidate>,
    next: usize,
    mark: Savepoint,
    /// A hash of the store's state before this revision, in which the candidates are tried.
    state: u128,
    /// The earlier choice points that caused the candidates tried so far to fail.
    conflict: Conflict,
}

#[derive(Clone, Copy)]
struct Savepoint {
    store: Checkpoint,
    undo: usize,
    between: usize,
    fills: usize,
}

enum Undo<'a> {
    Used(Op),
    Granted(i64, Option<Op>),
    Supplied(&'a Bytes, i64),
}

/// The write chosen for a revision that has no acknowledged write. Summarizes the keys involved, so that the search can
/// tell which choices a later contradiction depends on.
#[derive(Clone, Copy)]
struct Fill {
    revision: i64,
    /// The mask of the keys and leases that any candidate writes.
    any_writes: u128,
    /// The mask of the keys and leases that the chosen candidate writes.
    writes: u128,
    /// The mask of the keys in the chosen candidate's comparisons.
    decided_by: u128,
    frame: Option<usize>,
}

struct Search<'a, 's> {
    operations: &'s Operations<'a>,
    revisions: &'s Revisions,
    facts: &'s Facts<'a>,
    domains: &'s MaybeWrites,
    footprints: &'s Footprints<'a>,
    leases: &'s Leases,
    checks: &'s Checks<'a>,
    tolerance: &'s Tolerance<'a, 's>,
    /// The steps to try first.
    guess: &'s Guess,
    only_guessed: bool,
    /// Acknowledged lease grants, by the revision in their response.
    grants: HashMap<i64, Vec<Op>>,
    gaps: HashMap<i64, Rc<GapCandidates>>,
    store: Store,
    /// The indeterminate operations that the current order uses, each with the choice point that chose it.
    used: HashMap<Op, Option<usize>>,
    /// A hash of the set of indeterminate operations that the current order uses.
    used_print: u128,
    granted_by: HashMap<i64, Op>,
    /// The indeterminate puts placed between two observed versions of a key, by key and the later version's revision.
    supplied: HashMap<(&'a Bytes, i64), Vec<Fill>>,
    writes: Vec<Option<Step>>,
    between: Vec<(i64, Step)>,
    fills: Vec<Fill>,
    undo: Vec<Undo<'a>>,
    frames: Vec<Frame>,
    held: usize,
    /// Dead ends: pairs of a revision and a hash of the store's state for which every candidate write has failed.
    failed: HashSet<(i64, u128)>,
    steps: u64,
    /// See [`SearchResult`].
    choices: usize,
    reached: i64,
    /// Set if the search did not try every order of lease operations, with the reason.
    lossy: Option<&'static str>,
    /// Whether to backtrack to the latest choice instead of jumping to the one that a contradiction depends on.
    step_by_step: bool,
    noted: Vec<Mismatch<'a>>,
    /// The operations in `noted`, and whether their difference is minor, so that another is still noted.
    noted_ops: HashSet<(Option<Op>, bool)>,
}

#[derive(Clone, Copy)]
pub(super) struct SearchInput<'a, 's> {
    pub operations: &'s Operations<'a>,
    pub revisions: &'s Revisions,
    pub facts: &'s Facts<'a>,
    pub domains: &'s MaybeWrites,
    pub footprints: &'s Footprints<'a>,
    pub leases: &'s Leases,
    pub checks: &'s Checks<'a>,
    pub tolerance: &'s Tolerance<'a, 's>,
}

impl SearchInput<'_, '_> {
    /// The revision at which the store had the keys that the replay starts with.
    pub(super) fn first_revision(&self) -> i64 {
        let initial = self.tolerance.declared.initial.revision;
        self.revisions.first.max(initial)
    }
}

impl<'a, 's> Search<'a, 's> {
    fn new(known: SearchInput<'a, 's>, guess: &'s Guess) -> Self {
        let mut grants: HashMap<i64, Vec<Op>> = HashMap::new();
        for (index, op) in known.operations.all.iter().enumerate() {
            if let (Role::Read(revision), Request::LeaseGrant { .. }) = (op.role, op.request) {
                grants.entry(revision).or_default().push(index);
            }
        }
        Self {
            operations: known.operations,
            revisions: known.revisions,
            facts: known.facts,
            domains: known.domains,
            footprints: known.footprints,
            leases: known.leases,
            checks: known.checks,
            tolerance: known.tolerance,
            guess,
            only_guessed: false,
            grants,
            gaps: HashMap::new(),
            store: known.tolerance.new_store(),
            used: HashMap::new(),
            used_print: 0,
            granted_by: HashMap::new(),
            supplied: HashMap::new(),
            writes: vec![None; known.revisions.writer.len()],
            between: Vec::new(),
            fills: Vec::new(),
            undo: Vec::new(),
            frames: Vec::new(),
            held: 0,
            failed: HashSet::new(),
            steps: 0,
            choices: 0,
            reached: known.revisions.first,
            lossy: None,
            step_by_step: false,
            noted: Vec::new(),
            noted_ops: HashSet::new(),
        }
    }

    /// Makes the search use plain backtracking, which is slower than backjumping but does not rely on the analysis of
    /// which choices a contradiction depends on.
    fn step_by_step(mut self) -> Self {
        self.step_by_step = true;
        self
    }

    /// Makes the search try only the guessed step of each gap, so that a contradiction proves nothing.
    fn only_guessed(mut self) -> Self {
        self.only_guessed = true;
        self
    }

    fn run(mut self, budget: Budget) -> SearchResult<'a> {
        let found = self.search(budget);
        let is_cut_short = found.is_err();
        let reached = self.reached;
        SearchResult {
            found: found.unwrap_or_else(|why| SearchOutcome::Inconclusive { reached, why }),
            is_cut_short,
            reached,
            choices: self.choices,
            steps: self.steps,
            bytes: self.bytes(),
            noted: self.noted,
        }
    }

    /// Records a mismatch that no earlier choice can have caused, and continues so that it hides no other violation.
    /// Returns the mismatch as an error if a different choice might fix it.
    fn note(&mut self, mismatch: Mismatch<'a>) -> Result<(), Mismatch<'a>> {
        let is_minor =
            matches!(&mismatch.why, Reason::Answer(difference, ..) if difference.is_minor());
        let entry = (mismatch.op, is_minor);
        if self.noted_ops.contains(&entry) {
            return Ok(());
        }
        let certain = !self.step_by_step && self.lossy.is_none() && mismatch.op.is_some();
        if !certain || !self.conflict(&mismatch).is_empty() {
            return Err(mismatch);
        }
        self.noted_ops.insert(entry);
        self.noted.push(mismatch);
        Ok(())
    }

    /// Fails with the reason if the budget is exceeded.
    fn search(&mut self, budget: Budget) -> Result<SearchOutcome<'a>, String> {
        let mut revision = self.revisions.first;
        let mut deepest: Option<Mismatch<'a>> = None;
        loop {
            self.choices = self.choices.max(self.frames.len());
            self.reached = self.reached.max(revision);
            position::publish(self.reached, self.revisions.last);
            if let Some(why) = budget.exceeded(self.steps, self.bytes()) {
                return Err(why);
            }
            let (mismatch, conflict) = match self.fill(revision) {
                Ok(()) if revision == self.revisions.last => {
                    return Ok(SearchOutcome::Complete(Placement {
                        writes: std::mem::take(&mut self.writes),
                        between: std::mem::take(&mut self.between),
                        lossy: self.lossy,
                    }));
                }
                Ok(()) => {
                    if self.frames.is_empty() {
                        self.store.forget_changes();
                        self.undo.clear();
                        self.fills.clear();
                    }
                    revision += 1;
                    continue;
                }
                Err(failure) => *failure,
            };
            let deeper = |deepest: &Mismatch| deepest.revision < mismatch.revision;
            if deepest.as_ref().is_none_or(deeper) {
                deepest = Some(mismatch);
            }
            let conflict = if self.step_by_step {
                self.all_frames()
            } else {
                conflict
            };
            match self.backjump(conflict) {
                Some(from) => revision = from + 1,
                None => {
                    let mismatch = deepest.expect("just set");
                    return Ok(match self.lossy {
                        Some(why) => SearchOutcome::Inconclusive {
                            reached: mismatch.revision,
                            why: why.to_owned(),
                        },
                        None => SearchOutcome::Contradiction(mismatch),
                    });
                }
            }
        }
    }

    /// An estimate of the memory that the search holds.
    fn bytes(&self) -> usize {
        const CHANGE_BYTES: usize = 160;
        self.store.changes() * CHANGE_BYTES
            + (self.undo.len() + self.fills.len() + self.held + self.failed.len()) * 64
    }

    /// Backtracks to the latest choice point in `conflict` that has an untried candidate that fits. Applies that
    /// candidate and returns its revision.
    fn backjump(&mut self, mut conflict: Conflict) -> Option<i64> {
        while let Some(mut frame) = self.frames.pop() {
            self.undo_to(frame.mark);
            self.held -= frame.candidates.len();
            if !conflict.take(self.frames.len()) {
                // No other choice in this frame can remove the contradiction.
                continue;
            }
            frame.conflict.merge(&conflict);
            let revision = frame.revision;
            match self.advance(frame) {
                Ok(()) => return Some(revision),
                Err(_) if self.step_by_step => conflict = self.all_frames(),
                Err(failure) => conflict = failure.1,
            }
        }
        None
    }

    fn mark(&self) -> Savepoint {
        Savepoint {
            store: self.store.checkpoint(),
            undo: self.undo.len(),
            between: self.between.len(),
            fills: self.fills.len(),
        }
    }

    fn undo_to(&mut self, mark: Savepoint) {
        self.store.roll_back(mark.store);
        self.between.truncate(mark.between);
        self.fills.truncate(mark.fills);
        while self.undo.len() > mark.undo {
            match self.undo.pop().expect("longer than that") {
                Undo::Used(op) => {
                    self.used.remove(&op);
                    self.used_print ^= MaybeWrites::fingerprint(op);
                }
                Undo::Granted(lease, Some(grant)) => {
                    self.granted_by.insert(lease, grant);
                }
                Undo::Granted(lease, None) => {
                    self.granted_by.remove(&lease);
                }
                Undo::Supplied(key, end) => {
                    let supplied = self.supplied.get_mut(&(key, end));
                    supplied.expect("supplied before").pop();
                }
            }
        }
    }

    fn mark_used(&mut self, op: Op, frame: Option<usize>) {
        let before = self.used.insert(op, frame);
        debug_assert!(before.is_none(), "an operation takes effect once");
        self.used_print ^= MaybeWrites::fingerprint(op);
        self.undo.push(Undo::Used(op));
    }

    fn note_grant(&mut self, lease: i64, grant: Op) {
        let before = self.granted_by.insert(lease, grant);
        self.undo.push(Undo::Granted(lease, before));
    }
}
