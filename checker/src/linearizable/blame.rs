//! Decides which responses a contradiction is blamed on, and excludes them from later rounds.

use super::disagreements::Disagreement;
use super::explain::Explainer;
use super::facts::Facts;
use super::layout::Conflict;
use super::operation::{Op, Operations, Role};
use super::revisions::Revisions;
use super::search::{Mismatch, Reason, SearchInput, SearchOutcome, SearchResult, is_data_only};
use super::tolerance::required_versions;
use super::wrong_writes::WrongWrite;
use crate::history::Request;
use crate::model::DifferenceKind;
use crate::run::{ExcludedPart, LeftOut};
use crate::verdict::{Finding, FindingKind, Kind};

#[derive(Default)]
pub(super) struct Exclusions {
    pub left_out: LeftOut,
    /// The reported writes whose effect was wrong, from which later mismatches may follow.
    wrong_writes: Vec<WrongWrite>,
}

impl Exclusions {
    pub(super) fn blame_malformed(&mut self, operations: &Operations) -> Vec<Finding> {
        let revisions = Revisions::of(operations);
        let facts = Facts::of(operations, |_| false);
        let explainer = Explainer {
            operations,
            revisions: &revisions,
            facts: &facts,
        };
        let lines = operations.malformed.iter().map(|(op, why)| {
            self.left_out
                .answer(operations.all[*op].id, ExcludedPart::Whole);
            explainer.malformed(*op, why)
        });
        lines.collect()
    }

    /// Reports and excludes the responses that the search could not explain.
    pub(super) fn blame_mismatches(
        &mut self,
        result: &SearchResult,
        input: SearchInput,
    ) -> Vec<Finding> {
        // Each mismatch has the number of choices that the search tried before it gave up on that mismatch.
        let mut mismatches: Vec<_> = result.noted.iter().map(|mismatch| (mismatch, 0)).collect();
        if let SearchOutcome::Contradiction(last) = &result.found {
            mismatches.push((last, result.choices));
        }
        // One outdated response can explain all the other mismatches, so they wait for the next round.
        for (mismatch, _) in &mismatches {
            if self.cause_of(mismatch, input.facts).is_none()
                && let Some(finding) = self.blame_outdated(mismatch, input)
            {
                return vec![finding];
            }
        }
        let mut witness = Vec::new();
        for (mismatch, choices) in mismatches {
            let finding = Explainer::of(input).mismatch(mismatch, choices);
            let cause = self.cause_of(mismatch, input.facts);
            if cause.is_some_and(|write| write.kind != finding.kind) {
                // It may also be another bug, so the rest of the history must not count as holding.
                self.left_out.end_at(input.operations, mismatch.revision);
                break;
            }
            let is_independent = cause.is_none();
            self.exclude_mismatch(mismatch, input.operations);
            let write = WrongWrite::of(mismatch, input.operations, finding.kind.as_ref());
            self.wrong_writes.extend(write);
            if is_independent {
                add(&mut witness, finding);
            }
        }
        witness
    }

    /// Reports responses that disagree, and excludes both unless other responses tell which is wrong.
    pub(super) fn blame_disagreements(
        &mut self,
        pairs: &[Disagreement],
        input: SearchInput,
    ) -> Vec<Finding> {
        let mut exclude = |op: Op| {
            let operation = &input.operations.all[op];
            let part = match operation.role {
                Role::Write(_) => ExcludedPart::ReturnedData,
                _ => ExcludedPart::ReadData,
            };
            self.left_out.answer(operation.id, part);
        };
        let mut witness = Vec::new();
        for pair in pairs {
            add(&mut witness, Explainer::of(input).disagreement(pair));
            exclude(pair.op);
            if !pair.is_outvoted {
                exclude(pair.witness.op);
            }
        }
        witness
    }

    /// A reported write from which a mismatch may follow.
    fn cause_of(&self, mismatch: &Mismatch, facts: &Facts) -> Option<&WrongWrite> {
        let mut writes = self.wrong_writes.iter();
        writes.find(|write| write.may_explain(mismatch, facts))
    }

    /// Handles a response that lacks a key that the model still has. If only an earlier, probably stale response rules
    /// out that the key was deleted or expired, reports and excludes that earlier response.
    fn blame_outdated(&mut self, mismatch: &Mismatch, input: SearchInput) -> Option<Finding> {
        let SearchInput {
            operations,
            facts,
            tolerance,
            ..
        } = input;
        let created = facts
            .gap_values
            .get(&mismatch.revision)
            .and_then(|values| values.first());
        let created = created.filter(|shown| shown.kv.create_revision == mismatch.revision);
        let (witness, key) = match (&mismatch.why, mismatch.op) {
            (Reason::Answer(difference, ..), Some(op)) => {
                match (difference.kind, operations.all[op].request) {
                    (DifferenceKind::Presence | DifferenceKind::Order, _) => {
                        (op, &difference.expected.key_value()?.key)
                    }
                    (DifferenceKind::Branch, Request::Txn(txn)) => {
                        (op, required_versions(txn).next()?.0)
                    }
                    _ => return None,
                }
            }
            _ => (created?.op, &created?.kv.key),
        };
        let (outdated, gap) = tolerance.outdated_observation(operations, key, mismatch.revision)?;
        let operation = &operations.all[outdated.op];
        if matches!(operation.role, Role::Write(_)) {
            return None;
        }
        self.left_out.answer(operation.id, ExcludedPart::Whole);
        let explainer = Explainer::of(input);
        let mut finding = explainer.unseen_change(outdated, witness, gap, "was deleted");
        finding.kind = Some(Kind::new(FindingKind::LostWrite));
        if let Some(specific) = explainer.stale_kind(outdated.op) {
            finding.facts.general_kind = finding.kind.replace(Kind::new(specific));
        }
        Some(finding)
    }

    /// Excludes the response for which no position in the order exists.
    pub(super) fn exclude_conflict(&mut self, conflict: Conflict, operations: &Operations) {
        let out = &mut self.left_out;
        let is_write = |op: Op| matches!(operations.all[op].role, Role::Write(_));
        let op = match conflict {
            Conflict::RealTime { earlier, later } if is_write(earlier) && is_write(later) => {
                return out.writes(operations, &[earlier, later]);
            }
            Conflict::RealTime { earlier, later } if is_write(later) => earlier,
            Conflict::RealTime { later, .. } => later,
            Conflict::ReadBelowCompaction { read, .. } if is_write(read) => {
                return out.answer(operations.all[read].id, ExcludedPart::ReturnedData);
            }
            Conflict::ReadBelowCompaction { read, .. } => read,
            Conflict::CompactionOfFuture { compaction, .. } => compaction,
            Conflict::CompactedTwice { second, .. } => second,
            Conflict::NeverCompacted { error, .. } => error,
        };
        out.answer(operations.all[op].id, ExcludedPart::Whole);
    }

    /// Excludes the response that differed from the model's during the replay.
    pub(super) fn exclude_mismatch(&mut self, mismatch: &Mismatch, operations: &Operations) {
        let out = &mut self.left_out;
        let Mismatch { revision, op, why } = mismatch;
        let (op, only_shown) = match (op, why) {
            (_, Reason::Overwrites(shown)) => (shown.op, true),
            (Some(op), Reason::Answer(difference, ..)) => (*op, is_data_only(difference.kind)),
            (Some(op), _) => (*op, false),
            (None, _) => return out.end_at(operations, *revision),
        };
        match operations.all[op].role {
            Role::Write(_) if only_shown => {
                out.answer(operations.all[op].id, ExcludedPart::ReturnedData)
            }
            Role::Write(_) => out.writes(operations, &[op]),
            // An indeterminate write has no response to exclude.
            Role::MaybeWrite => out.end_at(operations, *revision),
            _ if only_shown => out.answer(operations.all[op].id, ExcludedPart::ReadData),
            _ => out.answer(operations.all[op].id, ExcludedPart::Whole),
        }
    }
}

/// Adds a finding, or increments the count of an existing one with the same kind and members.
pub(super) fn add(list: &mut Vec<Finding>, finding: Finding) {
    let same = |known: &&mut Finding| {
        known.kind == finding.kind && known.facts.general_kind == finding.facts.general_kind && {
            let mut members = [known.members.clone(), finding.members.clone()];
            members.iter_mut().for_each(|members| members.sort());
            members[0] == members[1]
        }
    };
    match list.iter_mut().find(same) {
        Some(known) => {
            known.more += 1 + finding.more;
            known.add_repeats(finding.arrivals());
        }
        None => list.push(finding),
    }
}
