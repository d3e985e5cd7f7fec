//! Scenarios and plans: what a run of gauntlet does, as data.
//!
//! A [`Scenario`] is read from a TOML file; the format is described under [`mod@format`]. It says
//! what is fixed and what is left open. [`plan()`] draws the rest from one 64-bit seed and gives a
//! [`plan::Plan`], which the harness carries out and writes beside the run as `plan.toml`.
//!
//! ```
//! use scenarios::{Overrides, find, plan};
//!
//! let scenario = find("defrag-crash")?;
//! let plan = plan(&scenario, 42, &Overrides::default())?;
//! assert_eq!(plan.steps[0].action.name(), "defragment");
//! for (name, value) in &plan.drawn {
//!     println!("{name} {value}");
//! }
//!
//! let expected = plan.expectation(&"3.5.1".parse()?).expect("a row for every version");
//! assert_eq!(expected.guarantees, ["linearizable", "durable", "converges", "watch"]);
//!
//! let again = scenarios::plan::Plan::from_toml("plan.toml", &plan.to_toml())?;
//! assert_eq!(again, plan);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # A tour
//!
//! 1. [`library()`] and [`find`]: the built-in scenarios, and files by path.
//! 2. [`Scenario::parse`]: reads a file over `toml`'s spanned document, collects every problem with
//!    line and column ([`Error::File`]), and checks the plans of some seeds so that what only some
//!    draws make wrong is found too.
//! 3. [`plan()`]: reads the text again and draws. One call takes a field, holds it to its bounds,
//!    draws what it leaves open and notes it in [`plan::Plan::drawn`], under its path in the plan.
//!    Every component has a [`stream::Stream`] of its own, named after it (`cluster`, `steps`,
//!    `traffic`, `client/3`), so that a change in one moves nothing in another.
//! 4. [`Overrides`]: what the command line changes. All draws are made first, so that the other
//!    values stay the same.
//! 5. [`plan::Plan::check`]: the rules that the types do not state, the same for scenarios, for
//!    overridden plans and for plans that were edited by hand. [`plan::Plan::needs_consent`]: what a
//!    plan names that is not run unasked.
//! 6. [`plan::Plan::to_toml`], [`plan::Plan::from_toml`]: the text of a plan.
//!    [`plan::Plan::without_steps`] and its like: smaller plans.
//! 7. [`bugs`]: the record of known bugs, what it expects of a scenario, and how a bug is planted.
//! 8. [`expectation`]: what a plan expects of a version.
//! 9. [`stores`]: flags by release, and what of etcd a store may lack.
//!
//! # What a seed means
//!
//! The same seed, scenario and build give the same plan, byte for byte. Whenever a draw changes
//! (its order within a stream, its range by default, the algorithm), [`plan::SEED_SCHEME`] gets a
//! new name, so that an old seed is never silently read as another plan. `tests/plans.rs` compares
//! the plan of one seed with a text in the repository to make such a change fail. A changed
//! scenario file needs no new name: a plan is reproduced from its own text, not from its seed.
#![forbid(unsafe_code)]

mod avoid;
pub mod bugs;
mod check;
mod cluster;
mod compose;
mod consent;
mod draft;
mod draw;
mod error;
mod expect;
mod field;
mod fields;
mod library;
#[cfg(feature = "models")]
pub mod models;
mod names;
mod overrides;
pub mod plan;
mod planner;
mod releases;
mod scenario;
mod smaller;
mod steps;
pub mod stores;
pub mod stream;
mod text;
mod traffic;

#[doc = include_str!("../../docs/scenarios.md")]
pub mod format {}

pub use avoid::Trigger;
pub use compose::compose;
pub use error::{Error, Problem};
pub use expect::{Comparison, Subject, expectation};
pub use library::{find, library};
pub use planner::{plan, refuse_step};
pub use scenario::{Overrides, Scenario};
pub use traffic::{PROFILES, profile};

#[cfg(test)]
mod tests {
    use super::*;

    const README: &str = include_str!("../../docs/scenarios.md");

    #[test]
    fn the_worked_example_is_valid() {
        let (_, rest) = README.split_once("```toml\n").unwrap();
        let (example, _) = rest.split_once("```").unwrap();
        let scenario = Scenario::parse("README.md", example).unwrap();
        assert_eq!(scenario.name, "cut-and-kill");
        let plan = plan(&scenario, 1, &Overrides::default()).unwrap();
        assert_eq!(plan.steps.len(), 10);
        assert_eq!(plan.traffic.profile.weights.delete, 10);
    }

    #[test]
    fn the_reference_names_everything() {
        let actions = steps::ACTIONS.iter().map(|action| action.name);
        let operations = plan::Operation::ALL.iter().map(|one| one.name());
        let scenarios = library().iter().map(|scenario| scenario.name.as_str());
        let names = actions.chain(operations);
        for name in names.chain(PROFILES).chain(scenarios) {
            assert!(README.contains(&format!("`{name}`")), "{name}");
        }
    }
}
