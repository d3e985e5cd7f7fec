//! Compares every engine, on small histories, with two independent oracles: stateright's
//! `LinearizabilityTester`, and the naive search of Wing, Gong and Lowe.
//!
//! The default case counts take seconds in a debug build. `PROPTEST_CASES` raises them.

mod etcd;
mod etcd_model;
pub(crate) mod judges;
mod models;

use proptest::prelude::ProptestConfig;

fn config(cases: u32) -> ProptestConfig {
    let asked = std::env::var("PROPTEST_CASES").ok();
    ProptestConfig {
        cases: asked
            .and_then(|n| n.parse().ok())
            .unwrap_or(testkit::cases(cases)),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}
