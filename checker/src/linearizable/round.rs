//! One round of the check, from the cheapest step to the most expensive. The first step with a result ends the round.
//!
//! 1. Replay the history once in revision order. If that works, it holds.
//! 2. Reject damaged records and malformed responses.
//! 3. Look for contradictions that need no search.
//! 4. Search for the write behind each revision gap. If two responses [disagree](disagreements), the verdict is
//!    already known, and a short search only tries to tell which of them is wrong.
//! 5. Verify the order that the search found.

use super::blame::{Exclusions, add};
use super::budget::Budget;
use super::calls::Calls;
use super::candidates::{MaybeWrites, Step};
use super::content::Checks;
use super::dropped::OpenGaps;
use super::explain::Explainer;
use super::facts::Facts;
use super::footprint::Footprints;
use super::gaps::{self, RevisionHints};
use super::layout::{LayoutError, lay_out};
use super::leases::Leases;
use super::operation::{Operation, Operations, Role};
use super::places::OrderedOp;
use super::revisions::Revisions;
use super::search::{self, Placement, Reason, SearchInput, SearchOutcome};
use super::tolerance::{Declared, SKIPPED_MAX, Tolerance};
use super::{Options, OrderStep, Progress, contradictions, disagreements, start, verify};
use crate::history::{ObservationRecord, Record, StartState};
use crate::verdict::Finding;

/// The search steps per operation for finding out which of two disagreeing responses is wrong: a few replays.
const BLAME_STEPS: u64 = 16;

pub(super) enum RoundResult {
    Holds(Vec<OrderStep>),
    Violated(Vec<Finding>),
    /// Responses that etcd could never send. They prove no violation if the records may be [partial](Options::partial).
    Malformed(Vec<Finding>),
    Inconclusive {
        reached: i64,
        why: String,
    },
}

pub(super) struct Round<'a, 'r> {
    pub declared: &'r Declared<'a>,
    pub options: &'r Options<'r>,
    pub budget: Budget<'r>,
    /// Receives the responses that this round finds invalid.
    pub exclusions: &'r mut Exclusions,
    pub progress: Progress,
}

impl<'a> Round<'a, '_> {
    pub(super) fn check(
        &mut self,
        history: &'a [Record],
        observations: &'a [ObservationRecord],
    ) -> RoundResult {
        let (calls, order) = self.read_and_replay(history, observations);
        if let Some(order) = order {
            return RoundResult::Holds(order);
        }
        let operations = self.interpret(&calls);
        if let Some(why) = operations.damaged {
            let reached = calls.start.revision;
            return RoundResult::Inconclusive { reached, why };
        }
        if !operations.malformed.is_empty() {
            return RoundResult::Malformed(self.exclusions.blame_malformed(&operations));
        }
        self.index_and_search(&calls, &operations)
    }

    /// Pairs requests with responses, and tries the fast path. One pass over the records serves both.
    fn read_and_replay(
        &mut self,
        history: &'a [Record],
        observations: &'a [ObservationRecord],
    ) -> (Calls<'a>, Option<Vec<OrderStep>>) {
        let start = StartState::of(observations);
        let mut placed = Vec::with_capacity(history.len() / 2);
        let mut hints = RevisionHints::new(start.revision, history.len());
        let mut is_sound = true;
        let ignores_leases = self.declared.differences.expiry_by_key;
        let calls = Calls::read(history, observations, ignores_leases, |call| {
            let (op, malformed) = Operation::of(&call);
            is_sound &=
                malformed.is_none() && op.stray_revision().is_none() && call.at <= call.until;
            hints.answer(&op);
            placed.push(OrderedOp::of(&op, start.revision));
            self.progress.operations += u64::from(!start::is_carried(start, &op));
        });
        calls.events().for_each(|event| hints.event(event));
        self.progress.unknown_past_reads = start::count_unknown_past_reads(&calls);
        if self.options.fast_path
            && self.declared.is_strict()
            && is_sound
            && calls.damaged.is_none()
            && let Some(found) = gaps::order(&calls, &placed, &hints, self.options)
        {
            self.progress.revisions = found.revisions as u64 - u64::from(start.is_inherited());
            self.progress.gaps = found.gaps as u64;
            self.progress.steps = placed.len() as u64;
            return (calls, Some(found.order));
        }
        (calls, None)
    }

    /// Gives each call its role in the revision order, allowing for the store's declared differences.
    fn interpret(&self, calls: &Calls<'a>) -> Operations<'a> {
        let declared = self.declared;
        let mut operations = Operations::read(calls);
        operations.partial = self.options.partial;
        operations.spare_revisions = declared.spare_revisions();
        for op in &mut operations.all {
            // Compactions before the run are unknown.
            if matches!(op.role, Role::SawCompacted(revision) if declared.may_be_compacted(revision))
            {
                op.role = Role::Nothing;
            }
        }
        operations
    }

    fn index_and_search(&mut self, calls: &Calls<'a>, operations: &Operations<'a>) -> RoundResult {
        let revisions = Revisions::of(operations);
        self.count_revisions(operations, &revisions);
        let is_beyond = |op: &Operation| op.proves_revision() > Some(revisions.last);
        if operations.spare_revisions == SKIPPED_MAX && operations.all.iter().any(is_beyond) {
            return RoundResult::Inconclusive {
                reached: revisions.first,
                why: format!("more than {SKIPPED_MAX} revisions have no write"),
            };
        }
        let facts = Facts::of(operations, |revision| revisions.is_gap(revision));
        let input = SearchInput {
            operations,
            revisions: &revisions,
            facts: &facts,
            domains: &MaybeWrites::of(operations, &facts),
            footprints: &Footprints::of(operations),
            leases: &Leases::of(operations),
            checks: &Checks::of(operations),
            tolerance: &Tolerance::of(self.declared, operations, &revisions, &facts),
        };
        self.find_direct_contradictions(input)
            .or_else(|| self.find_layout_conflict(input))
            .or_else(|| self.find_wrong_past_reads(input))
            .unwrap_or_else(|| self.search(calls, input))
    }

    fn count_revisions(&mut self, operations: &Operations, revisions: &Revisions) {
        let inherited = u64::from(operations.start.is_inherited());
        self.progress.revisions = revisions.slot(revisions.last) as u64 - inherited;
        let initial = self.declared.initial.revision;
        self.progress.gaps = revisions.gaps().filter(|gap| *gap > initial).count() as u64;
    }

    fn find_direct_contradictions(&mut self, input: SearchInput<'a, '_>) -> Option<RoundResult> {
        let witness = contradictions::contradictions(
            &Explainer::of(input),
            input.tolerance,
            input.domains,
            &mut self.exclusions.left_out,
        );
        (!witness.is_empty()).then_some(RoundResult::Violated(witness))
    }

    /// Finds an operation, such as a compaction, that has no position in the order however the gaps are filled.
    fn find_layout_conflict(&mut self, input: SearchInput<'a, '_>) -> Option<RoundResult> {
        let foreign = self.options.foreign_compactions;
        match lay_out(
            input.operations,
            input.revisions,
            input.leases,
            None,
            foreign,
        )
        .err()?
        {
            LayoutError::Conflict(conflict) => {
                self.exclusions.exclude_conflict(conflict, input.operations);
                let finding = Explainer::of(input).conflict(conflict);
                Some(RoundResult::Violated(vec![finding]))
            }
            LayoutError::BeyondLast => Some(RoundResult::Inconclusive {
                reached: input.revisions.last,
                why: "an error reports a compaction beyond every observed revision".to_owned(),
            }),
        }
    }

    /// Compares the reads of an earlier segment's revisions, which the search does not replay.
    fn find_wrong_past_reads(&mut self, input: SearchInput<'a, '_>) -> Option<RoundResult> {
        let mut witness = Vec::new();
        for mismatch in start::wrong_past_reads(input.operations, input.checks) {
            self.exclusions
                .exclude_mismatch(&mismatch, input.operations);
            add(&mut witness, Explainer::of(input).mismatch(&mismatch, 0));
        }
        (!witness.is_empty()).then_some(RoundResult::Violated(witness))
    }

    fn search(&mut self, calls: &Calls<'a>, input: SearchInput<'a, '_>) -> RoundResult {
        // Without gaps, the search is one replay.
        let pairs = if self.progress.gaps == 0 {
            Vec::new()
        } else {
            disagreements::find(input)
        };
        let budget = if pairs.is_empty() {
            self.budget
        } else {
            self.budget
                .at_most(BLAME_STEPS * input.operations.all.len() as u64)
        };
        let mut result = search::fill_gaps(input, budget);
        self.progress.steps = result.steps;
        if result.is_contradicted() {
            let open = OpenGaps::of(input.operations, input.revisions, input.facts);
            self.progress.dropped_write_at = open.excuse(&mut result.noted, &mut result.found);
        } else {
            self.progress.is_cut_short = result.is_cut_short;
        }
        // After a choice, the search fails wherever its best attempt did, which may be at a correct response.
        let is_exact = match &result.found {
            SearchOutcome::Complete(_) => true,
            SearchOutcome::Contradiction(last) => {
                result.choices == 0
                    && !matches!(
                        last.why,
                        Reason::Unfilled { .. } | Reason::OneTooMany { .. }
                    )
            }
            SearchOutcome::Inconclusive { .. } => !result.noted.is_empty(),
        };
        if !is_exact && !pairs.is_empty() {
            return RoundResult::Violated(self.exclusions.blame_disagreements(&pairs, input));
        }
        match result.found {
            SearchOutcome::Complete(placement) if result.noted.is_empty() => {
                self.build_and_verify(calls, input, &placement)
            }
            SearchOutcome::Inconclusive { reached, why } if result.noted.is_empty() => {
                RoundResult::Inconclusive { reached, why }
            }
            _ => RoundResult::Violated(self.exclusions.blame_mismatches(&result, input)),
        }
    }

    /// Builds the order once every revision has a write assigned, and verifies it by replay.
    fn build_and_verify(
        &self,
        calls: &Calls<'a>,
        input: SearchInput<'a, '_>,
        placement: &Placement,
    ) -> RoundResult {
        let options = self.options;
        let SearchInput {
            operations,
            revisions,
            leases,
            tolerance,
            ..
        } = input;
        let inconclusive = |why| RoundResult::Inconclusive {
            reached: revisions.last,
            why,
        };
        let steps = match lay_out(
            operations,
            revisions,
            leases,
            Some(placement),
            options.foreign_compactions,
        ) {
            Ok(steps) => steps,
            Err(stuck) => {
                return inconclusive(match placement.lossy {
                    Some(why) => why.to_owned(),
                    None => format!(
                        "no order exists for the writes assigned to the revision gaps ({stuck:?})"
                    ),
                });
            }
        };
        let with_skips: Vec<_> = steps
            .into_iter()
            .map(|step| match step {
                Step::Op(op) => Some(OrderStep::Operation(operations.all[op].id)),
                Step::Expiry { lease, .. } => Some(OrderStep::Expiry { lease }),
                Step::Skip => None,
            })
            .collect();
        let order: Vec<OrderStep> = with_skips.iter().flatten().copied().collect();
        let confirmed = if tolerance.declared.is_strict() && !calls.start.is_inherited() {
            verify::confirm(calls, &order, options)
        } else {
            verify::confirm_with_tolerance(calls, &with_skips, options, tolerance)
        };
        match confirmed {
            Ok(()) => RoundResult::Holds(order),
            Err(why) => inconclusive(format!("the order found failed verification: {why}")),
        }
    }
}
