//! Guesses the writes behind all gaps at once, by local search.
//!
//! If hundreds of writes have no response, many gaps follow each other. A later read shows how often each key was put
//! in between, but not in which order. The exhaustive search fills such gaps one by one, notices a wrong count only at
//! the read, and then tries the orders of the same writes, of which there are exponentially many.
//!
//! This search instead starts from a complete assignment of writes to gaps, and repairs what contradicts a response:
//!
//! | module | step |
//! | --- | --- |
//! | [`keys`], [`responses`] | turn the responses into each key's [`timeline`], and [conditions](condition) on those |
//! | [`problem`] | lists the gaps, and the writes that can fill them |
//! | [`draft`] | makes the first [`assignment`], from [`hints`] and the order of time |
//! | [`repair`] | exchanges writes, by random [`moves`], until every condition is met |
//!
//! The result proves nothing: it only tells the exhaustive search what to try first. So this module may simplify the
//! store's behaviour, and may rely on records that can be wrong, such as a member's database, watch events, or the
//! time at which a client gave up. A mistake here costs time, and cannot turn one conclusive verdict into the other.

mod assignment;
mod condition;
mod draft;
mod hints;
mod keys;
mod moves;
mod problem;
mod repair;
mod responses;
mod timeline;

use hashbrown::HashMap;

use self::assignment::Assignment;
use self::keys::Keys;
use self::problem::Problem;
use self::responses::Responses;
use super::budget::Budget;
use super::candidates::Step;
use super::search::SearchInput;

#[derive(Default)]
pub(super) struct Guess {
    /// The guessed step of each gap, by revision.
    fillers: HashMap<i64, Step>,
    /// Whether the guess has a step for every gap, and no response is known to contradict it.
    pub is_complete: bool,
    /// The steps of the search budget that the guess took.
    pub steps: u64,
}

impl Guess {
    /// False if there are no gaps, if the store skips revisions, or if the records lack versions.
    pub(super) fn is_possible(input: SearchInput) -> bool {
        let declared = input.tolerance.declared;
        input
            .revisions
            .gaps()
            .any(|gap| gap > input.first_revision())
            && !declared.may_skip_any()
            && !declared.differences.expiry_by_key
            && !input.operations.partial
    }

    /// A higher `effort` makes the search try longer, with other random choices. Guesses nothing if the history is too
    /// large for the budget.
    pub(super) fn of(input: SearchInput, budget: Budget, effort: u64) -> Self {
        Self::search(input, budget, effort).unwrap_or_default()
    }

    fn search(input: SearchInput, budget: Budget, effort: u64) -> Option<Self> {
        let initial = input.tolerance.initial_keys();
        let keys = Keys::of(input.operations, &initial);
        let responses = Responses::read(input, &keys, &initial, budget.bytes_max / 2)?;
        let problem = Problem::of(input, &keys, &responses.timelines, budget.bytes_max / 2)?;
        let mut assignment =
            Assignment::empty(&problem, responses.timelines, responses.conditions, budget)?;
        draft::fill(&mut assignment, budget);
        let is_complete = repair::repair(&mut assignment, budget, effort);
        let filled = problem.gaps.iter().zip(&assignment.filler_at);
        let fillers = filled
            .filter_map(|(gap, filler)| Some((gap.revision, problem.fillers[(*filler)?].step)));
        Some(Self {
            fillers: fillers.collect(),
            is_complete,
            steps: assignment.steps(),
        })
    }

    pub(super) fn at(&self, revision: i64) -> Option<Step> {
        self.fillers.get(&revision).copied()
    }

    /// Whether a step is the guess for a revision. A lease has one expiry at a time, whichever request granted it.
    pub(super) fn is(&self, step: Step, revision: i64) -> bool {
        match (self.at(revision), step) {
            (Some(Step::Expiry { lease: guessed, .. }), Step::Expiry { lease, .. }) => {
                guessed == lease
            }
            (guessed, _) => guessed == Some(step),
        }
    }
}
