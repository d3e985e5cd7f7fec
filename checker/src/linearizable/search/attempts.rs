//! Alternates between the exhaustive search and the [guess](super::super::guess), with growing shares of the budget.
//!
//! Only the exhaustive search can prove a contradiction, but it may need exponential time to find an order. The guess
//! usually finds an order quickly, but cannot tell that there is none. So neither may use up the budget alone.

use super::{Search, SearchInput, SearchOutcome, SearchResult};
use crate::linearizable::budget::Budget;
use crate::linearizable::guess::Guess;

/// The steps of the first attempt, in addition to two for each operation.
const FIRST_ATTEMPT_STEPS: u64 = 5_000;

/// Each attempt may take this many times as long as the previous one.
const GROWTH: u64 = 4;

/// The step budget of a second search with plain backtracking, which confirms a contradiction that the first search
/// reached after choosing between writes.
const CONFIRMATION_STEPS: u64 = 1_000_000;

/// Finds the step behind each gap, or a contradiction.
pub(in super::super) fn fill_gaps<'a>(
    input: SearchInput<'a, '_>,
    budget: Budget,
) -> SearchResult<'a> {
    let mut attempts = Attempts {
        input,
        budget,
        guess: Guess::default(),
        steps: 0,
    };
    let mut result = if Guess::is_possible(input) {
        attempts.alternate()
    } else {
        attempts.search(u64::MAX)
    };
    if result.is_contradicted() && result.choices > 0 {
        attempts.confirm(&mut result);
    }
    result.steps = attempts.steps;
    result
}

struct Attempts<'a, 's> {
    input: SearchInput<'a, 's>,
    budget: Budget<'s>,
    /// The latest guess.
    guess: Guess,
    /// The steps of all attempts so far.
    steps: u64,
}

impl<'a> Attempts<'a, '_> {
    fn alternate(&mut self) -> SearchResult<'a> {
        let first_share = FIRST_ATTEMPT_STEPS + 2 * self.input.operations.all.len() as u64;
        let mut furthest = self.search(first_share);
        let mut effort: u64 = 1;
        while furthest.is_cut_short {
            if let Some(why) = self.budget.exceeded(self.steps, furthest.bytes) {
                let reached = furthest.reached;
                furthest.found = SearchOutcome::Inconclusive { reached, why };
                break;
            }
            self.guess = Guess::of(self.input, self.budget.after(self.steps), effort);
            self.steps += self.guess.steps;
            if let Some(result) = self.replay_guess() {
                return result;
            }
            effort = effort.saturating_mul(GROWTH);
            let result = self.search(first_share.saturating_mul(effort));
            if !result.is_cut_short || result.reached >= furthest.reached {
                furthest = result;
            } else {
                furthest.bytes = result.bytes;
            }
        }
        furthest
    }

    fn search(&mut self, steps_max: u64) -> SearchResult<'a> {
        let budget = self.budget.after(self.steps).at_most(steps_max);
        let result = Search::new(self.input, &self.guess).run(budget);
        self.steps += result.steps;
        result
    }

    /// Replays a complete guess, without listing the other candidates for each gap. `None` proves nothing.
    fn replay_guess(&mut self) -> Option<SearchResult<'a>> {
        if !self.guess.is_complete {
            return None;
        }
        let search = Search::new(self.input, &self.guess).only_guessed();
        let result = search.run(self.budget.after(self.steps));
        self.steps += result.steps;
        let is_order =
            matches!(result.found, SearchOutcome::Complete(_)) && result.noted.is_empty();
        is_order.then_some(result)
    }

    /// A contradiction relies on the dependency analysis for backjumping. Withdraws it if plain backtracking finds an
    /// order.
    fn confirm(&self, result: &mut SearchResult<'a>) {
        let search = Search::new(self.input, &self.guess).step_by_step();
        let found = search.run(self.budget.at_most(CONFIRMATION_STEPS)).found;
        let is_order = matches!(found, SearchOutcome::Complete(_));
        debug_assert!(!is_order, "the searches disagree");
        if is_order {
            result.found = found;
            result.noted.clear();
        }
    }
}
