//! The gaps, the writes that can fill them, and the rules for pairing the two that do not depend on other gaps.

use super::condition::Key;
use super::hints::{self, Hint};
use super::keys::{Effect, Keys};
use super::responses::ITEM_BYTES;
use super::timeline::{Change, Timeline};
use crate::history::Request;
use crate::linearizable::calls::NEVER;
use crate::linearizable::candidates::Step;
use crate::linearizable::leases::{lease_of, time_to_live};
use crate::linearizable::operation::{Op, Role};
use crate::linearizable::search::SearchInput;

/// An index into [`Problem::gaps`].
pub(super) type GapIndex = usize;
/// An index into [`Problem::fillers`].
pub(super) type FillerIndex = usize;

pub(super) struct Gap<'a> {
    pub revision: i64,
    /// The revision's write took effect between these two times.
    pub started: u64,
    pub deadline: u64,
    /// The keys that responses show to have been put at this revision.
    puts: Vec<Key>,
    /// What the records say about this revision, most reliable first.
    pub hints: Vec<Hint<'a>>,
}

/// One way to fill a gap: an indeterminate write that takes certain branches, a revocation, or a lease expiry.
pub(super) struct Filler<'a> {
    pub step: Step,
    /// The first filler of the same step. Only one of a step's fillers can be used.
    pub first: FillerIndex,
    /// The earliest time at which the step can take effect.
    pub call: u64,
    /// When the client gave up. Most writes take effect before then or never, but any may take effect later.
    pub gave_up: u64,
    /// The revision that the step produced, if it produced any and the responses leave only one.
    only_at: Option<i64>,
    pub effect: Effect<'a>,
}

impl Filler<'_> {
    pub(super) fn agrees_with(&self, hint: Hint<'_>) -> bool {
        self.effect
            .changes
            .iter()
            .any(|change| match (hint, *change) {
                (Hint::Put(hinted, value), (key, Change::Put(put))) => {
                    hinted == key && (put.ignore_value || value.is_none_or(|v| *v == put.value))
                }
                (Hint::Delete(hinted), (key, Change::Delete | Change::Revoke(_))) => hinted == key,
                _ => false,
            })
    }
}

pub(super) struct Problem<'a, 's> {
    input: SearchInput<'a, 's>,
    pub keys: &'s Keys<'a>,
    /// Sorted by revision, and so also by deadline.
    pub gaps: Vec<Gap<'a>>,
    /// Sorted by `call`.
    pub fillers: Vec<Filler<'a>>,
    /// The fillers that may change each key, ascending.
    pub by_key: Vec<Vec<FillerIndex>>,
}

impl<'a, 's> Problem<'a, 's> {
    /// `None` if the fillers need more than `bytes_max` bytes.
    pub(super) fn of(
        input: SearchInput<'a, 's>,
        keys: &'s Keys<'a>,
        timelines: &[Timeline<'a>],
        bytes_max: usize,
    ) -> Option<Self> {
        let mut this = Self {
            input,
            keys,
            gaps: Vec::new(),
            fillers: Vec::new(),
            by_key: vec![Vec::new(); keys.count()],
        };
        this.add_gaps(timelines);
        let mut changes = 0;
        for (call, step) in steps(input) {
            changes += this.add_fillers(call, step);
            if changes > bytes_max / ITEM_BYTES {
                return None;
            }
        }
        Some(this)
    }

    fn add_gaps(&mut self, timelines: &[Timeline<'a>]) {
        let revisions = self.input.revisions;
        let mut hints = hints::by_revision(self.input, self.keys);
        let first = self.input.first_revision();
        for revision in revisions.gaps().filter(|gap| *gap > first) {
            let slot = revisions.slot(revision);
            self.gaps.push(Gap {
                revision,
                started: revisions.started[slot],
                deadline: revisions.deadline_with[slot],
                puts: Vec::new(),
                hints: hints.remove(&revision).unwrap_or_default(),
            });
        }
        for (key, timeline) in timelines.iter().enumerate() {
            for (revision, state) in timeline.observations() {
                if let Some(state) = state.filter(|state| state.modified == *revision)
                    && let Ok(gap) = self.gaps.binary_search_by_key(revision, |gap| gap.revision)
                {
                    self.gaps[gap].puts.push(key);
                    self.gaps[gap].hints.insert(0, Hint::Put(key, state.value));
                }
            }
        }
    }

    /// Adds the fillers of a step, and returns their number of changes.
    fn add_fillers(&mut self, call: u64, step: Step) -> usize {
        let (effects, gave_up, only_at) = match step {
            Step::Op(op) => {
                let operation = &self.input.operations.all[op];
                let mut effects = self.keys.effects(operation.request);
                let mut only_at = self.input.domains.tied_to(op);
                if let Role::Revoke(revision) = operation.role {
                    only_at = Some(revision);
                    // The lease's timeline already has an acknowledged revocation.
                    let changes = &mut effects[0].changes;
                    changes.retain(|(key, _)| !self.keys.is_lease(*key));
                }
                (effects, operation.until, only_at)
            }
            Step::Expiry { lease, .. } => (vec![self.keys.revocation(lease)], NEVER, None),
            Step::Skip => return 0,
        };
        let first = self.fillers.len();
        let mut changes = 0;
        for effect in effects {
            changes += effect.changes.len();
            for (key, _) in &effect.changes {
                self.by_key[*key].push(self.fillers.len());
            }
            self.fillers.push(Filler {
                step,
                first,
                call,
                gave_up,
                only_at,
                effect,
            });
        }
        changes
    }

    /// Whether real time and the observed states allow a filler at a gap, however the other gaps are filled.
    pub(super) fn allows(
        &self,
        filler: FillerIndex,
        gap: GapIndex,
        timelines: &[Timeline],
    ) -> bool {
        let (filler, gap) = (&self.fillers[filler], &self.gaps[gap]);
        let changes = &filler.effect.changes;
        filler.call <= gap.deadline
            && filler.only_at.is_none_or(|only| only == gap.revision)
            && gap
                .puts
                .iter()
                .all(|key| filler.agrees_with(Hint::Put(*key, None)))
            && changes
                .iter()
                .all(|(key, change)| timelines[*key].admits(*change, gap.revision))
            && self.is_in_time(filler.step, gap)
    }

    fn is_in_time(&self, step: Step, gap: &Gap) -> bool {
        let operations = self.input.operations;
        match step {
            Step::Op(op) => operations
                .implied
                .allows(operations.all[op].id, gap.revision),
            Step::Expiry { lease, grant } => {
                let grant = grant.map(|grant| &operations.all[grant]);
                self.input.leases.earliest_expiry(lease, grant, gap.started) <= gap.deadline
                    && !self
                        .input
                        .tolerance
                        .rules_out_expiry(lease, [].into_iter(), gap.revision)
            }
            Step::Skip => true,
        }
    }

    /// The number of fillers that are early enough for a gap.
    pub(super) fn invoked_by(&self, gap: GapIndex) -> usize {
        let deadline = self.gaps[gap].deadline;
        self.fillers
            .partition_point(|filler| filler.call <= deadline)
    }

    /// The fillers that may change a key and are early enough for a gap.
    pub(super) fn invoked_for_key(&self, key: Key, gap: GapIndex) -> &[FillerIndex] {
        let fillers = &self.by_key[key];
        let invoked = self.invoked_by(gap);
        &fillers[..fillers.partition_point(|filler| *filler < invoked)]
    }

    /// The first gap for which a filler is early enough.
    pub(super) fn first_gap_of(&self, filler: FillerIndex) -> GapIndex {
        let call = self.fillers[filler].call;
        self.gaps.partition_point(|gap| gap.deadline < call)
    }

    pub(super) fn last_revision(&self) -> i64 {
        self.input.revisions.last
    }

    /// The number of gaps up to and including `revision`.
    pub(super) fn gaps_through(&self, revision: i64) -> usize {
        self.gaps.partition_point(|gap| gap.revision <= revision)
    }
}

/// Every step that can fill a gap, with the earliest time at which it can take effect, sorted by that time.
fn steps(input: SearchInput) -> Vec<(u64, Step)> {
    let operations = input.operations;
    let expiry = |lease, grant: Option<Op>| Step::Expiry { lease, grant };
    let inherited = operations.start.leases.iter();
    let mut steps: Vec<_> = inherited
        .map(|lease| (lease.earliest_expiry(), expiry(lease.id, None)))
        .collect();
    for (index, op) in operations.all.iter().enumerate() {
        match (op.role, op.request, lease_of(op)) {
            (Role::Read(_) | Role::MaybeWrite, Request::LeaseGrant { .. }, Some(lease)) => {
                let due = op.call.saturating_add(time_to_live(op));
                steps.push((due, expiry(lease, Some(index))));
            }
            (Role::MaybeWrite | Role::Revoke(_), ..) => steps.push((op.call, Step::Op(index))),
            _ => {}
        }
    }
    steps.sort_by_key(|(call, _)| *call);
    steps
}
