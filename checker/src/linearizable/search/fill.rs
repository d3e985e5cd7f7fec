//! Applies the write that produced a revision, or tries the candidates if that write is unknown.

use std::rc::Rc;

use hashbrown::HashSet;

use super::super::candidates::{Candidate, GapCandidates};
use super::super::leases::lease_of;
use super::super::operation::Role;
use super::conflict::Conflict;
use super::{Fill, Frame, Mismatch, Reason, Search, Undo};
use crate::history::{Bytes, Response};
use crate::linearizable::calls::NEVER;
use crate::linearizable::candidates::Step;
use crate::linearizable::operation::Op;
use crate::model::{Checkpoint, DifferenceKind};

/// Why a revision cannot be produced, and the earlier choices of the search that caused this.
type Failure<'a> = Box<(Mismatch<'a>, Conflict)>;

/// Hashing this many keys of the store counts as one step of the search budget.
const KEYS_PER_STEP: u64 = 4;

impl<'a> Search<'a, '_> {
    /// Replays one revision: with its acknowledged write or, if it has none, with an indeterminate write or lease
    /// expiry.
    pub(super) fn fill(&mut self, revision: i64) -> Result<(), Failure<'a>> {
        let is_gap = self.revisions.writer[self.revisions.slot(revision)].is_none();
        if is_gap && !self.tolerance.is_initial(revision) {
            return self.fill_gap(revision);
        }
        self.acknowledged(revision).map_err(|mismatch| {
            let conflict = self.conflict(&mismatch);
            Box::new((mismatch, conflict))
        })
    }

    fn acknowledged(&mut self, revision: i64) -> Result<(), Mismatch<'a>> {
        let at = self.revisions.slot(revision);
        self.writes[at] = None;
        if let Some(op) = self.revisions.writer[at] {
            self.steps += 1;
            self.ensure_leases(revision - 1, op, self.revisions.deadline_with[at]);
            self.write(revision, op)?;
            self.writes[at] = Some(Step::Op(op));
        } else if revision > self.revisions.first {
            // The revision was made before the run.
            self.store.skip_revision();
            self.writes[at] = Some(Step::Skip);
        }
        self.after_write(revision)
    }

    fn fill_gap(&mut self, revision: i64) -> Result<(), Failure<'a>> {
        let domain = self.domain(revision);
        let constant = domain.candidates.len() <= 1 && domain.leases == 0;
        let state = if constant {
            0
        } else {
            // Fingerprinting visits every key, so it costs several steps.
            self.steps += self.store.key_values().len() as u64 / KEYS_PER_STEP;
            self.store.fingerprint() ^ self.used_print
        };
        if !constant && self.failed.contains(&(revision, state)) {
            let why = Reason::Unfilled { tried: 0 };
            return Err(Box::new((
                Mismatch {
                    revision,
                    op: None,
                    why,
                },
                self.all_frames(),
            )));
        }
        let mut conflict = Conflict::default();
        let mut candidates = Vec::new();
        for candidate in &domain.candidates {
            let Step::Op(op) = candidate.step else {
                candidates.push(*candidate);
                continue;
            };
            match self.used.get(&op) {
                None => candidates.push(*candidate),
                Some(Some(frame)) => conflict.add(*frame),
                Some(None) => {}
            }
        }
        if domain.leases != 0 {
            self.lease_candidates(revision, &mut candidates);
            let may_skip = self.tolerance.may_skip(revision);
            // If the revision may be skipped, an expiry that nothing rules out is still the better guess.
            candidates.sort_by_key(|candidate| match candidate.step {
                Step::Expiry { .. } if may_skip => candidate.rank.min((1, i64::MAX - 1, 0)),
                _ => candidate.rank,
            });
            conflict.merge(&self.culprits(domain.leases, revision));
        }
        if self.only_guessed {
            candidates.retain(|candidate| self.guess.is(candidate.step, revision));
        } else if self.guess.at(revision).is_some() {
            candidates.sort_by_key(|candidate| !self.guess.is(candidate.step, revision));
        }
        let mark = self.mark();
        self.advance(Frame {
            revision,
            candidates,
            next: 0,
            mark,
            state,
            conflict,
        })
    }

    /// Applies the next candidate write that fits a revision, and saves a choice point if the other candidates may be
    /// needed later.
    pub(super) fn advance(&mut self, mut frame: Frame) -> Result<(), Failure<'a>> {
        let revision = frame.revision;
        let domain = self.domain(revision);
        let constant = domain.candidates.len() <= 1 && domain.leases == 0;
        let place = (!constant).then_some(self.frames.len());
        let mut closest: Option<(Mismatch<'a>, bool)> = None;
        while let Some(candidate) = frame.candidates.get(frame.next).copied() {
            frame.next += 1;
            match self.try_candidate(revision, candidate, place, &domain) {
                Ok(()) => {
                    if !constant {
                        self.held += frame.candidates.len();
                        self.frames.push(frame);
                    }
                    return Ok(());
                }
                Err(mismatch) => {
                    self.undo_to(frame.mark);
                    frame.conflict.merge(&self.conflict(&mismatch));
                    if let Step::Op(op) = candidate.step {
                        frame.conflict.merge(&self.behind(op, revision));
                    }
                    if !matches!(closest, Some((_, true))) {
                        let is_likely = self.is_likely(candidate, &mismatch);
                        closest = Some((mismatch, is_likely));
                    }
                }
            }
        }
        if !constant {
            self.failed.insert((revision, frame.state));
        }
        let tried = frame.candidates.len();
        let mismatch = match closest {
            // The contradiction of a single candidate, or of a likely one, explains more than "nothing fits".
            Some((mismatch, is_likely)) if tried == 1 || is_likely => mismatch,
            _ => Mismatch {
                revision,
                op: None,
                why: Reason::Unfilled { tried },
            },
        };
        Err(Box::new((mismatch, frame.conflict)))
    }

    /// Whether to keep the guessed write after a mismatch, and blame the response instead. The response is blamed if
    /// only a lease differs, if it lists a key twice, or if the guess is a skipped revision or an acknowledged
    /// revocation.
    fn is_likely(&self, candidate: Candidate, mismatch: &Mismatch<'a>) -> bool {
        let (Some(op), Reason::Answer(difference, ..)) = (mismatch.op, &mismatch.why) else {
            return false;
        };
        let all = &self.operations.all;
        difference.field() == "lease"
            || candidate.step == Step::Skip
            || all[op].response().is_some_and(has_a_key_twice)
            || matches!(candidate.step, Step::Op(made) if all[made].role != Role::MaybeWrite)
    }

    /// The indeterminate writes that could have produced a revision, judging only by times and responses.
    fn domain(&mut self, revision: i64) -> Rc<GapCandidates> {
        if let Some(domain) = self.gaps.get(&revision) {
            return domain.clone();
        }
        let deadline = self.gap_deadline(revision, None);
        let mut domain = match self.guess.at(revision) {
            Some(Step::Op(op))
                if self.only_guessed && self.operations.all[op].role == Role::MaybeWrite =>
            {
                return Rc::new(GapCandidates {
                    candidates: vec![Candidate::first(Step::Op(op))],
                    ..GapCandidates::default()
                });
            }
            _ => self
                .domains
                .at(self.operations, self.facts, revision, deadline),
        };
        let is_observed = self.facts.gap_values.contains_key(&revision);
        if self.tolerance.may_skip(revision) && !is_observed {
            let all = &self.operations.all;
            domain.candidates.retain(|candidate| {
                !matches!(candidate.step, Step::Op(op) if self.tolerance.rules_out_txn(all[op].request, revision))
            });
            domain.candidates.push(Candidate::skip());
            domain.candidates.sort_by_key(|candidate| candidate.rank);
        }
        for lease in self.leases.expirable_by(deadline) {
            if !self
                .tolerance
                .rules_out_expiry(lease, [].into_iter(), revision)
            {
                domain.leases |= self.footprints.lease(lease);
            }
        }
        for (_, op) in self.revisions.revokes_at(revision) {
            domain.leases |= self.footprints.writes(self.operations, *op);
        }
        domain.any_writes = domain
            .candidates
            .iter()
            .fold(domain.leases, |mask, candidate| {
                let Step::Op(op) = candidate.step else {
                    return mask;
                };
                mask | self.footprints.writes(self.operations, op)
            });
        let domain = Rc::new(domain);
        self.gaps.insert(revision, domain.clone());
        domain
    }

    /// For a revision that no acknowledged write produced, the time by which its write must have been invoked. Lease
    /// revocations acknowledged at this revision tighten the bound. The exception is `made_by`, the revocation that is
    /// assumed to have produced the revision.
    fn gap_deadline(&self, revision: i64, made_by: Option<Op>) -> u64 {
        let revokes = self
            .revisions
            .revokes_at(revision)
            .iter()
            .map(|(_, op)| *op);
        let others = revokes.filter(|op| Some(*op) != made_by);
        let first = others
            .map(|op| self.operations.all[op].ret)
            .min()
            .unwrap_or(NEVER);
        first.min(self.revisions.deadline[self.revisions.slot(revision)])
    }

    /// Adds the lease revocations and expiries that could have produced this revision in the current state.
    fn lease_candidates(&self, revision: i64, found: &mut Vec<Candidate>) {
        for (_, op) in self.revisions.revokes_at(revision) {
            let operation = &self.operations.all[*op];
            let keys = lease_of(operation).and_then(|id| self.store.lease_keys(id));
            if keys.is_some_and(|keys| !keys.is_empty())
                && operation.call <= self.gap_deadline(revision, Some(*op))
            {
                found.push(Candidate::first(Step::Op(*op)));
            }
        }
        let deadline = self.gap_deadline(revision, None);
        let after = self.revisions.started[self.revisions.slot(revision)];
        for (lease, keys) in self.store.leases_with_keys() {
            let grant = self.granted_by.get(&lease).copied();
            let operation = grant.map(|grant| &self.operations.all[grant]);
            let unchanged = |key| self.facts.unchanged(key, revision).is_some();
            if self.leases.earliest_expiry(lease, operation, after) <= deadline
                && !keys.iter().any(unchanged)
                && !self
                    .tolerance
                    .rules_out_expiry(lease, keys.iter(), revision)
            {
                let step = Step::Expiry { lease, grant };
                found.push(Candidate::expiry(step, self.operations, revision, keys));
            }
        }
    }

    fn try_candidate(
        &mut self,
        revision: i64,
        candidate: Candidate,
        frame: Option<usize>,
        domain: &GapCandidates,
    ) -> Result<(), Mismatch<'a>> {
        self.steps += 1;
        let at = self.revisions.slot(revision);
        let any_writes = domain.any_writes;
        let fill = |writes, decided_by| Fill {
            revision,
            any_writes,
            writes,
            decided_by,
            frame,
        };
        let fill = match candidate.step {
            Step::Op(op) => {
                let before = self.store.checkpoint();
                let maybe = self.operations.all[op].role == Role::MaybeWrite;
                if maybe {
                    self.mark_used(op, frame);
                    self.ensure_leases(revision - 1, op, self.revisions.deadline_with[at]);
                }
                self.write(revision, op)?;
                let writes = self.footprints.writes(self.operations, op);
                let fill = fill(writes, self.footprints.decides(self.operations, op));
                self.supply(op, fill, before)?;
                fill
            }
            Step::Expiry { lease, .. } => {
                let answer = self.store.revoke(lease);
                debug_assert!(answer.is_ok() && self.store.revision() == revision);
                fill(self.footprints.lease(lease), 0)
            }
            Step::Skip => {
                self.store.skip_revision();
                fill(0, 0)
            }
        };
        self.fills.push(fill);
        self.writes[at] = Some(candidate.step);
        self.after_write(revision)
    }

    /// Checks that a guessed put fits the key's observed version numbers, and records it. Two observed versions of a
    /// key determine how many puts lie between them.
    fn supply(&mut self, op: Op, fill: Fill, before: Checkpoint) -> Result<(), Mismatch<'a>> {
        let revision = fill.revision;
        let facts = self.facts;
        let mut put: Vec<&'a Bytes> = Vec::new();
        for key in self.store.changed_since(before) {
            if let Some((known, _)) = facts.keys.get_key_value(key)
                && self.store.get(key).is_some()
                && !put.contains(known)
            {
                put.push(known);
            }
        }
        for key in put {
            let Some(span) = facts.span(key, revision) else {
                continue;
            };
            let supplied = self.supplied.entry((key, span.before)).or_default();
            if supplied.len() >= usize::try_from(span.missing).unwrap_or(0) {
                let why = Reason::OneTooMany {
                    key,
                    before: span.before,
                };
                return Err(Mismatch {
                    revision,
                    op: Some(op),
                    why,
                });
            }
            supplied.push(fill);
            self.undo.push(Undo::Supplied(key, span.before));
        }
        Ok(())
    }

    /// Applies a write that must produce `revision`.
    fn write(&mut self, revision: i64, index: Op) -> Result<(), Mismatch<'a>> {
        let op = &self.operations.all[index];
        let fail = |why| {
            Err(Mismatch {
                revision,
                op: Some(index),
                why,
            })
        };
        self.note_ambiguity(index);
        self.tolerance.expire_before(op, &mut self.store);
        let before = self.store.checkpoint();
        let applied = match op.response() {
            Some(response) => self.store.apply(op.request).map(|answer| {
                let difference = answer.compare(response, self.operations.partial).err()?;
                let part = answer.locate(response, self.operations.partial, &difference);
                let mut branch = None;
                if difference.kind == DifferenceKind::Branch {
                    // The replay stops here, so it does not need the effects of the transaction.
                    self.store.roll_back(before);
                    branch = self.store.find_wrong_branch(op.request, op.response());
                }
                Some(Reason::Answer(difference, part, branch))
            }),
            None => self.store.apply_unanswered(op.request).map(|()| None),
        };
        let differs = match applied {
            Ok(differs) => differs,
            Err(refusal) => return fail(Reason::Refused(refusal)),
        };
        if self.store.revision() != revision {
            return fail(differs.unwrap_or(Reason::NoEffect));
        }
        if let Some(why) = differs {
            let only_shown = matches!(&why, Reason::Answer(found, ..) if is_data_only(found.kind));
            let mismatch = Mismatch {
                revision,
                op: Some(index),
                why,
            };
            if !only_shown {
                return Err(mismatch);
            }
            self.note(mismatch)?;
        }
        let mut changed = self.store.changed_since(before);
        if let Some(shown) = changed.find_map(|key| self.facts.unchanged(key, revision)) {
            return fail(Reason::Overwrites(shown));
        }
        Ok(())
    }

    /// Marks the search as not exhaustive if the response to `op` depends on which of several keys had expired. This
    /// happens only on stores that expire keys one by one.
    fn note_ambiguity(&mut self, op: Op) {
        let request = self.operations.all[op].request;
        if self.tolerance.is_ambiguous(&self.store, request) {
            self.lossy = Some("it is unknown which keys of a request had expired");
        }
    }

    /// Replays the lease operations and reads between a revision's write and the next write.
    fn after_write(&mut self, revision: i64) -> Result<(), Mismatch<'a>> {
        self.lease_operations(revision)?;
        let checks = self.checks;
        for check in checks.at(revision) {
            self.steps += 1;
            let op = &self.operations.all[check.op];
            if let Err(difference) = self.tolerance.judge(check, op, &mut self.store) {
                self.note_ambiguity(check.op);
                let part = check.locate(op, &mut self.store, &difference);
                let branch = self.store.find_wrong_branch(op.request, op.response());
                let why = Reason::Answer(difference, part, branch);
                self.note(Mismatch {
                    revision,
                    op: Some(check.op),
                    why,
                })?;
            }
        }
        Ok(())
    }
}

fn has_a_key_twice(response: &Response) -> bool {
    let Response::Range(answer) = response else {
        return false;
    };
    let mut keys = HashSet::new();
    !answer.kvs.iter().all(|kv| keys.insert(&kv.key))
}

/// Whether a difference in a write's response concerns only the returned data, and not the write's effect.
pub(in super::super) fn is_data_only(kind: DifferenceKind) -> bool {
    match kind {
        DifferenceKind::Count
        | DifferenceKind::More
        | DifferenceKind::Presence
        | DifferenceKind::Content
        | DifferenceKind::Order
        | DifferenceKind::LimitBeforeSort
        | DifferenceKind::Previous => true,
        DifferenceKind::Deleted
        | DifferenceKind::Refusal
        | DifferenceKind::Branch
        | DifferenceKind::Shape => false,
    }
}
