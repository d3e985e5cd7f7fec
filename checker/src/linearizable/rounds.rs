//! Checks in rounds: reports and excludes operations that fit no order, then checks the rest again.

use super::calls::Calls;
use super::candidates::{MaybeWrites, Step};
use super::content::Checks;
use super::dropped::OpenGaps;
use super::explain::Explainer;
use super::facts::Facts;
use super::footprint::Footprints;
use super::gaps::{self, RevisionHints};
use super::layout::{Conflict, LayoutError, lay_out};
use super::leases::Leases;
use super::operation::{Op, Operation, Operations, Role};
use super::places::OrderedOp;
use super::revisions::Revisions;
use super::search::{
    Mismatch, Placement, Reason, Search, SearchInput, SearchOutcome, SearchResult, is_data_only,
};
use super::tolerance::{Declared, Protection, SKIPPED_MAX, Tolerance, required_versions};
use super::wrong_writes::WrongWrite;
use super::{Options, OrderStep, Outcome, Progress, Rest, contradictions, start, unnamed, verify};
use crate::history::{ObservationRecord, Record, Request, StartState};
use crate::model::DifferenceKind;
use crate::run::{ExcludedPart, LeftOut};
use crate::verdict::{Finding, FindingKind, Kind, sort_by_harm};

/// The maximum number of times that the check is repeated, each time without the responses found invalid so far.
const ROUNDS_MAX: usize = 16;

/// The step budget of a second search with plain backtracking, which confirms a contradiction that the first search
/// reached after guessing writes.
const SECOND_SEARCH_STEPS: u64 = 1_000_000;

enum Round {
    Holds(Vec<OrderStep>),
    Violated(Vec<Finding>),
    /// Responses that etcd could never send. They prove no violation if the records may be [partial](Options::partial).
    Malformed(Vec<Finding>),
    Inconclusive {
        reached: i64,
        why: String,
    },
}

pub(super) fn judge(
    history: &[Record],
    observations: &[ObservationRecord],
    options: &Options,
    progress: &mut Progress,
) -> Outcome {
    let declared = Declared::of(history, observations, options.differences);
    let mut left_out = LeftOut::default();
    let mut wrong_writes = Vec::new();
    let (mut witness, mut malformed) = (Vec::new(), Vec::new());
    let mut rest: Option<(Vec<Record>, Vec<ObservationRecord>)> = None;
    let first_revision = StartState::of(observations).revision;
    let mut order = Err((
        first_revision,
        format!("more than {ROUNDS_MAX} rounds were needed"),
    ));
    for _ in 0..ROUNDS_MAX {
        let result = match &rest {
            Some((history, observations)) => (&history[..], &observations[..]),
            None => (history, observations),
        };
        let options = Options {
            steps_max: options.steps_max.saturating_sub(progress.steps),
            // The compaction that caused an error may have been excluded.
            foreign_compactions: options.foreign_compactions || left_out.from().is_some(),
            ..*options
        };
        let mut now = Progress::default();
        let before = left_out.size();
        // A revision may lack its write because of a violation that is already reported.
        let lacks_writes = left_out.writes > 0
            || witness.iter().any(|finding: &Finding| {
                declared.differences.revision_gaps
                    || finding.finding_kind() == Some(FindingKind::NobodyWrote)
            });
        let round = round(
            result,
            &declared,
            &options,
            &mut now,
            &mut left_out,
            &mut wrong_writes,
        );
        now.steps += progress.steps;
        *progress = if rest.is_none() {
            now
        } else {
            Progress {
                steps: now.steps,
                ..*progress
            }
        };
        let (list, found) = match round {
            Round::Violated(mut found) => {
                let is_consequence = |finding: &Finding| {
                    matches!(
                        finding.finding_kind(),
                        Some(FindingKind::PhantomRevision | FindingKind::NoEffect)
                    )
                };
                if lacks_writes {
                    found.retain(|finding| !is_consequence(finding));
                }
                (&mut witness, found)
            }
            Round::Malformed(found) if options.partial => (&mut malformed, found),
            Round::Malformed(found) => (&mut witness, found),
            Round::Holds(found) => {
                order = Ok(found);
                break;
            }
            Round::Inconclusive { reached, why } => {
                order = Err((reached, why));
                break;
            }
        };
        found.into_iter().for_each(|finding| add(list, finding));
        if left_out.size() == before {
            order = Err((
                first_revision,
                "the contradicting operations cannot be isolated".to_owned(),
            ));
            break;
        }
        rest = Some(left_out.rest(history, observations));
    }
    if witness.is_empty() {
        return match (order, malformed.first()) {
            (Ok(order), None) => Outcome::Holds { order },
            (Err((reached, why)), None) => Outcome::Inconclusive { reached, why },
            (order, Some(first)) => Outcome::Inconclusive {
                reached: order.map_or_else(|(reached, _)| reached, |_| first_revision),
                why: first.title.clone(),
            },
        };
    }
    if order.is_err() {
        left_out.unchecked_since = Some(0);
    }
    // Malformed partial responses prove no violation, but the rest cannot be said to hold without them.
    if let Some(first) = malformed.first() {
        order = order.and(Err((1, first.title.clone())));
    }
    malformed.iter_mut().for_each(|finding| finding.kind = None);
    sort_by_harm(&mut witness, options.differences == Default::default());
    witness.extend(malformed);
    witness.iter_mut().for_each(append_count);
    Outcome::Violated {
        witness,
        rest: Rest {
            left_out,
            order: order.map_err(|(_, why)| why),
        },
    }
}

/// Whether a history has a linearization without the protected expiries. `None` if the search does not finish.
pub(crate) fn has_order_with(
    history: &[Record],
    observations: &[ObservationRecord],
    options: &Options,
    protections: Vec<Protection>,
) -> Option<bool> {
    let named = unnamed::named(history, observations);
    let options = Options {
        fast_path: false,
        ..*options
    };
    let search = |history: &[Record], observations: &[ObservationRecord]| {
        let mut declared = Declared::of(history, observations, options.differences);
        declared.protections.clone_from(&protections);
        let result = round(
            (history, observations),
            &declared,
            &options,
            &mut Progress::default(),
            &mut LeftOut::default(),
            &mut Vec::new(),
        );
        match result {
            Round::Holds(_) => Some(true),
            Round::Violated(_) => Some(false),
            Round::Malformed(_) | Round::Inconclusive { .. } => None,
        }
    };
    match (search(history, observations), named) {
        (None | Some(false), Some((history, observations))) => search(&history, &observations),
        (has_order, _) => has_order,
    }
}

/// Adds a finding, or increments the count of an existing one with the same kind and members.
fn add(list: &mut Vec<Finding>, finding: Finding) {
    let same = |known: &&mut Finding| {
        known.kind == finding.kind && known.facts.general_kind == finding.facts.general_kind && {
            let mut members = [known.members.clone(), finding.members.clone()];
            members.iter_mut().for_each(|members| members.sort());
            members[0] == members[1]
        }
    };
    match list.iter_mut().find(same) {
        Some(known) => known.more += 1 + finding.more,
        None => list.push(finding),
    }
}

fn append_count(finding: &mut Finding) {
    if finding.more > 0 {
        finding.explanation.push(format!(
            "{} more of this kind between the same members ({}).",
            finding.more,
            finding.members.join(", ")
        ));
    }
}

/// Checks a history once, and excludes the responses that were found invalid.
fn round<'a>(
    (history, observations): (&'a [Record], &'a [ObservationRecord]),
    declared: &Declared<'a>,
    options: &Options,
    progress: &mut Progress,
    out: &mut LeftOut,
    wrong_writes: &mut Vec<WrongWrite>,
) -> Round {
    let mut placed = Vec::with_capacity(history.len() / 2);
    let start = StartState::of(observations);
    let mut hints = RevisionHints::new(start.revision, history.len());
    let mut is_sound = true;
    let ignores_leases = declared.differences.expiry_by_key;
    let calls = Calls::read(history, observations, ignores_leases, |call| {
        let (op, malformed) = Operation::of(&call);
        is_sound &= malformed.is_none() && op.stray_revision().is_none() && call.at <= call.until;
        hints.answer(&op);
        placed.push(OrderedOp::of(&op, start.revision));
        progress.operations += u64::from(!start::is_carried(start, &op));
    });
    calls.events().for_each(|event| hints.event(event));
    progress.unknown_past_reads = start::count_unknown_past_reads(&calls);
    if options.fast_path
        && declared.is_strict()
        && is_sound
        && calls.damaged.is_none()
        && let Some(found) = gaps::order(&calls, &placed, &hints, options)
    {
        *progress = Progress {
            revisions: found.revisions as u64 - u64::from(start.is_inherited()),
            gaps: found.gaps as u64,
            steps: placed.len() as u64,
            ..*progress
        };
        return Round::Holds(found.order);
    }
    drop((placed, hints));
    let mut operations = Operations::read(&calls);
    operations.partial = options.partial;
    operations.spare_revisions = declared.spare_revisions();
    for op in &mut operations.all {
        // Compactions before the run are unknown.
        if matches!(op.role, Role::SawCompacted(revision) if declared.may_be_compacted(revision)) {
            op.role = Role::Nothing;
        }
    }
    if let Some(why) = operations.damaged {
        return Round::Inconclusive {
            reached: start.revision,
            why,
        };
    }
    if !operations.malformed.is_empty() {
        return Round::Malformed(malformed(&operations, out));
    }
    by_search(
        &calls,
        &operations,
        declared,
        options,
        progress,
        out,
        wrong_writes,
    )
}

fn malformed(operations: &Operations, out: &mut LeftOut) -> Vec<Finding> {
    let revisions = Revisions::of(operations);
    let facts = Facts::of(operations, |_| false);
    let explainer = Explainer {
        operations,
        revisions: &revisions,
        facts: &facts,
    };
    let lines = operations.malformed.iter().map(|(op, why)| {
        out.answer(operations.all[*op].id, ExcludedPart::Whole);
        explainer.malformed(*op, why)
    });
    lines.collect()
}

/// Looks for direct contradictions, then searches for a way to fill the revision gaps.
fn by_search<'a>(
    calls: &Calls<'a>,
    operations: &Operations<'a>,
    declared: &Declared<'a>,
    options: &Options,
    progress: &mut Progress,
    out: &mut LeftOut,
    wrong_writes: &mut Vec<WrongWrite>,
) -> Round {
    let revisions = Revisions::of(operations);
    progress.revisions =
        revisions.slot(revisions.last) as u64 - u64::from(operations.start.is_inherited());
    let initial = declared.initial.revision;
    progress.gaps = revisions.gaps().filter(|gap| *gap > initial).count() as u64;
    let is_beyond = |op: &Operation| op.proves_revision() > Some(revisions.last);
    if operations.spare_revisions == SKIPPED_MAX && operations.all.iter().any(is_beyond) {
        let why = format!("more than {SKIPPED_MAX} revisions have no write");
        return Round::Inconclusive {
            reached: revisions.first,
            why,
        };
    }
    let facts = Facts::of(operations, |revision| revisions.is_gap(revision));
    let domains = MaybeWrites::of(operations, &facts);
    let leases = Leases::of(operations);
    let explainer = Explainer {
        operations,
        revisions: &revisions,
        facts: &facts,
    };

    let tolerance = Tolerance::of(declared, operations, &revisions, &facts);
    let witness = contradictions::contradictions(&explainer, &tolerance, &domains, out);
    if !witness.is_empty() {
        return Round::Violated(witness);
    }
    let foreign = options.foreign_compactions;
    match lay_out(operations, &revisions, &leases, None, foreign) {
        Ok(_) => {}
        Err(LayoutError::Conflict(conflict)) => {
            exclude_conflict(conflict, operations, out);
            return Round::Violated(vec![explainer.conflict(conflict)]);
        }
        Err(LayoutError::BeyondLast) => {
            return Round::Inconclusive {
                reached: revisions.last,
                why: "an error reports a compaction beyond every observed revision".to_owned(),
            };
        }
    }
    let checks = Checks::of(operations);
    let mut witness = Vec::new();
    for mismatch in start::wrong_past_reads(operations, &checks) {
        exclude_mismatch(&mismatch, operations, out);
        add(&mut witness, explainer.mismatch(&mismatch, 0));
    }
    if !witness.is_empty() {
        return Round::Violated(witness);
    }
    let footprints = Footprints::of(operations);
    let known = SearchInput {
        operations,
        revisions: &revisions,
        facts: &facts,
        domains: &domains,
        footprints: &footprints,
        leases: &leases,
        checks: &checks,
        tolerance: &tolerance,
    };
    let SearchResult {
        mut found,
        mut noted,
        choices,
    } = Search::new(known).run(options, progress);
    let contradicted = !noted.is_empty() || matches!(found, SearchOutcome::Contradiction(_));
    if contradicted && choices > 0 {
        // The result relies on the dependency analysis for backjumping. Confirm it with plain backtracking.
        let brief = Options {
            steps_max: options.steps_max.min(SECOND_SEARCH_STEPS),
            ..*options
        };
        let second = Search::new(known)
            .step_by_step()
            .run(&brief, &mut Progress::default());
        debug_assert!(
            !matches!(second.found, SearchOutcome::Complete(_)),
            "the searches disagree"
        );
        if let SearchOutcome::Complete(_) = second.found {
            found = second.found;
            noted.clear();
        }
    }
    if contradicted
        && let Some(reached) =
            OpenGaps::of(operations, &revisions, &facts).excuse(&mut noted, &mut found)
    {
        progress.dropped_write_at = Some(reached);
    }
    let last = match &found {
        SearchOutcome::Contradiction(mismatch) => Some(mismatch),
        _ => None,
    };
    // One outdated response can explain all the other mismatches, so they wait for the next round.
    if let Some(finding) = noted
        .iter()
        .chain(last)
        .filter(|mismatch| {
            !wrong_writes
                .iter()
                .any(|write| write.may_explain(mismatch, &facts))
        })
        .find_map(|mismatch| blame_outdated(mismatch, known, &explainer, out))
    {
        return Round::Violated(vec![finding]);
    }
    let certain = noted.iter().map(|mismatch| (mismatch, 0));
    for (mismatch, choices) in certain.chain(last.map(|mismatch| (mismatch, choices))) {
        let finding = explainer.mismatch(mismatch, choices);
        let cause = wrong_writes
            .iter()
            .find(|write| write.may_explain(mismatch, &facts));
        if cause.is_some_and(|write| write.kind != finding.kind) {
            // It may also be another bug, so the rest of the history must not count as holding.
            out.end_at(operations, mismatch.revision);
            break;
        }
        let is_independent = cause.is_none();
        exclude_mismatch(mismatch, operations, out);
        wrong_writes.extend(WrongWrite::of(mismatch, operations, finding.kind.as_ref()));
        if is_independent {
            add(&mut witness, finding);
        }
    }
    if !noted.is_empty() || last.is_some() {
        return Round::Violated(witness);
    }
    match found {
        SearchOutcome::Inconclusive { reached, why } => Round::Inconclusive { reached, why },
        SearchOutcome::Complete(placement) => build_and_verify(calls, known, &placement, options),
        SearchOutcome::Contradiction(_) => unreachable!("handled above"),
    }
}

/// Handles a response that lacks a key that the model still has. If only an earlier, probably stale response rules out
/// that the key was deleted or expired, reports and excludes that earlier response.
fn blame_outdated(
    mismatch: &Mismatch,
    known: SearchInput,
    explainer: &Explainer,
    out: &mut LeftOut,
) -> Option<Finding> {
    let SearchInput {
        operations,
        facts,
        tolerance,
        ..
    } = known;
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
    out.answer(operation.id, ExcludedPart::Whole);
    let mut finding = explainer.unseen_change(outdated, witness, gap, "was deleted");
    finding.kind = Some(Kind::new(FindingKind::LostWrite));
    if let Some(specific) = explainer.stale_kind(outdated.op) {
        finding.facts.general_kind = finding.kind.replace(Kind::new(specific));
    }
    Some(finding)
}

/// Excludes the response for which no position in the order exists.
fn exclude_conflict(conflict: Conflict, operations: &Operations, out: &mut LeftOut) {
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
fn exclude_mismatch(mismatch: &Mismatch, operations: &Operations, out: &mut LeftOut) {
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

/// Builds the order once every revision has a write assigned, and verifies it by replay.
fn build_and_verify<'a>(
    calls: &Calls<'a>,
    known: SearchInput<'a, '_>,
    placement: &Placement,
    options: &Options,
) -> Round {
    let SearchInput {
        operations,
        revisions,
        leases,
        tolerance,
        ..
    } = known;
    let inconclusive = |why| Round::Inconclusive {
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
        Ok(()) => Round::Holds(order),
        Err(why) => inconclusive(format!("the order found failed verification: {why}")),
    }
}
