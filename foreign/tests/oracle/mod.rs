//! Every engine on small histories against two others that share nothing with them: stateright's
//! `LinearizabilityTester`, and the plain search of Wing, Gong and Lowe.
//!
//! Default case counts are for a debug build in seconds; `PROPTEST_CASES` raises them.

mod etcd;
mod etcd_model;
mod judges;
mod models;
mod registers;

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
