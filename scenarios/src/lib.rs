//! Scenarios and plans: what a run of gauntlet does, as data.
//!
//! A [`Scenario`] is read from a TOML file, whose [`mod@format`] has fixed and random values. [`plan()`] samples the
//! random ones from one 64-bit seed. The harness executes the resulting [`plan::Plan`] and saves it as `plan.toml`.
//!
//! ```
//! use scenarios::{Overrides, find, plan};
//!
//! let scenario = find("defrag-crash")?;
//! let plan = plan(&scenario, 42, &Overrides::default())?;
//! assert_eq!(plan.steps[1].action.name(), "defragment");
//! for note in &plan.notes {
//!     println!("{} {}", note.name(), note.text());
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
//! Start reading at a scenario file, such as `library/defrag-crash.toml`, and follow it through these steps:
//!
//! 1. [`library()`] and [`find`]: the built-in scenarios, and files by path.
//! 2. [`Scenario::parse`]: parses a file and collects every problem with its line and column ([`Error::File`]). It
//!    also checks the plans of several seeds, to find problems that only some samples cause.
//! 3. [`plan()`]: parses the text again, samples each random field, and records it in [`plan::Plan::notes`]. Each
//!    component has its own [`stream::Stream`] (`cluster`, `steps`, `traffic`, `client/3`), so a change in one does
//!    not affect the others.
//! 4. [`Overrides`]: changes from the command line. They apply after sampling, so other values stay the same.
//! 5. [`plan::Plan::check`]: validates generated, overridden and hand-edited plans alike.
//!    [`plan::Plan::needs_consent`] lists the parts that the user must approve.
//! 6. [`plan::Plan::to_toml`], [`plan::Plan::from_toml`]: serialization. [`plan::Plan::without_steps`] and related
//!    methods: shrinking.
//! 7. [`bugs`]: the known-bug list, the expectations derived from it, and planting bugs.
//! 8. [`expectation`]: the expected verdict for a version.
//! 9. [`stores`]: flags by release, and the etcd features that a store may lack.
//! 10. [`variation`]: other settings and idle time for any scenario.
//!
//! # Seed stability
//!
//! The same seed, scenario and build give the same plan, byte for byte. Any change to sampling (the order within a
//! stream, a default range, the algorithm) requires a new [`plan::SEED_SCHEME`], so that an old seed never silently
//! yields a different plan. `tests/plans.rs` enforces this with a stored plan. Changing a scenario file does not
//! require a new scheme: a run is reproduced from its saved plan, not from its seed.
//!
//! # Design notes
//!
//! * One call reads, validates, samples and records a field. Each plan parses the text again, so actions need no
//!   intermediate representation.
//! * Default transactions stay within one prefix. Before etcd 3.7, members other than the proposer drop a transaction's
//!   reads before they check permissions. One member then rejects a permitted write with a forbidden read, and the
//!   others apply it (the cause of etcd #18667). The scenario `auth-txn-read` tests this separately.
//! * Only dedicated watchers request progress, because etcd before 3.4.25 and 3.5.8 reports it incorrectly under any
//!   load (etcd #15220).
//! * A long plan lists only its first rounds. The rest are generated during the run.
//! * A plan stores the expectations that the known-bug list had when the plan was generated. The list's release ranges
//!   come from etcd's source at each tag, unless an entry says otherwise.
#![forbid(unsafe_code)]

mod avoid;
mod bounds;
pub mod bugs;
mod check;
mod clients;
mod cluster;
mod compose;
mod consent;
mod custom_call;
mod draft;
mod draw;
mod edit;
mod error;
mod expect;
mod field;
mod fields;
mod library;
mod limits;
mod locate;
mod looped;
#[cfg(feature = "models")]
pub mod models;
mod more_rounds;
mod names;
mod notes;
mod origin;
pub mod overlaps;
mod overrides;
pub mod plan;
mod planner;
pub mod recovery;
mod releases;
mod scenario;
pub mod schema;
mod smaller;
pub mod smoke;
mod steps;
pub mod stores;
pub mod stream;
mod survey;
mod text;
mod traffic;
pub mod variation;
pub mod workloads;

#[doc = include_str!("../../docs/scenarios.md")]
#[doc = ""]
#[doc = include_str!("../../docs/steps.md")]
pub mod format {}

pub use avoid::Trigger;
pub use clients::{client_scenarios, parse_action};
pub use compose::{CRASH_STATES, Composed, Row, combination, compose_with, rows};
pub use compose::{compose, with_function_kill};
pub use compose::{storms, swarm};
pub use consent::is_release;
pub use error::{Error, Problem};
pub use expect::{Comparison, Subject, expectation};
pub use library::{SLOW, find, large_scenarios, library};
pub use locate::Mistake;
pub use names::{nearest, suggest};
pub use origin::ScenarioOrigin;
pub use planner::{plan, refuse_step};
pub use scenario::{Overrides, Scenario};
pub use steps::vocabulary::GROUPS as TOPICS;
pub use survey::SURVEYS;
pub use traffic::{PROFILES, profile};

#[cfg(test)]
mod tests {
    use super::*;

    const FILE_PAGE: &str = include_str!("../../docs/scenarios.md");
    const STEPS_PAGE: &str = include_str!("../../docs/steps.md");

    #[test]
    fn the_example_is_valid() {
        let (_, rest) = FILE_PAGE.split_once("```toml\n").unwrap();
        let (example, _) = rest.split_once("```").unwrap();
        let scenario = Scenario::parse("scenarios.md", example).unwrap();
        assert_eq!(scenario.name, "cut-and-kill");
        let plan = plan(&scenario, 1, &Overrides::default()).unwrap();
        assert_eq!(plan.steps.len(), 8);
        assert_eq!(plan.traffic.profile.weights.delete, 10);
    }

    #[test]
    fn the_manual_lists_every_stage_nemesis_and_workload() {
        let faults = include_str!("../../docs/faults.md");
        for stage in &plan::STAGES {
            let name = format!("`{}`", stage.name);
            let mut lines = faults.lines();
            assert!(
                lines.any(|line| line.contains(&name) && line.contains(stage.point)),
                "{name}"
            );
        }
        let nemeses = combination::nemeses().iter().map(|nemesis| nemesis.name);
        let workloads = combination::workloads().iter();
        for name in nemeses.chain(workloads.map(|workload| workload.name.as_str())) {
            let page = include_str!("../../docs/nemeses.md");
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }

    #[test]
    fn the_manual_lists_every_action_operation_and_profile() {
        for name in steps::ACTIONS.iter().map(|action| action.name) {
            assert!(STEPS_PAGE.contains(&format!("`{name}`")), "{name}");
        }
        let operations = plan::Operation::ALL
            .iter()
            .map(|operation| operation.name());
        for name in operations.chain(PROFILES) {
            assert!(FILE_PAGE.contains(&format!("`{name}`")), "{name}");
        }
    }
}
