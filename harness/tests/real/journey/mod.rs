//! Follows a failure from a red job to its proven fix.
//!
//! Each row of `rows.toml` is a faulty and a sound build. At each of the [`stages`], the faulty build must have the
//! row's failure, and the sound one must pass. The test recognizes a failure by a text that the user reads, so it does
//! not depend on gauntlet's own rule for equal failures.

mod rows;
mod stages;

use std::time::Instant;

use tempfile::TempDir;

use crate::pairs::Installation;
use crate::support::KEPT_IN;
use rows::Row;
use stages::{Journey, STAGES};

const ROW_VARIABLE: &str = "GAUNTLET_JOURNEY_ROW";

/// Runs every stage, even after a wrong one. Returns the wrong stages, and keeps the files if there are any.
fn test_row(name: &str, row: &Row) -> Vec<String> {
    let installation = Installation::new(&row.builds.releases().into_iter().collect());
    let dir = TempDir::with_prefix(format!("journey-{name}-")).unwrap();
    let mut journey = Journey::new(row, &installation, dir.path());
    let mut wrong = Vec::new();
    for (stage, run) in STAGES {
        let start = Instant::now();
        let result = run(&mut journey);
        let title = format!("{name}: {stage} ({} s)", start.elapsed().as_secs());
        match result {
            Ok(()) => println!("ok {title}"),
            Err(error) => {
                println!("WRONG {title}\n{error:#}");
                wrong.push(format!("{name}: {stage}"));
            }
        }
    }
    if !wrong.is_empty() {
        println!("{ROW_VARIABLE}={name}: {KEPT_IN} {}", dir.keep().display());
        // The wrappers start its programs.
        std::mem::forget(installation);
    }
    wrong
}

#[test]
#[ignore = "needs etcd releases, ptrace and git"]
fn every_command_means_the_same_failure() {
    let mut rows = rows::read();
    rows.retain(|name, row| match std::env::var(ROW_VARIABLE) {
        Ok(names) => names.split(',').any(|selected| selected == name),
        Err(_) => row.is_sampled || testkit::is_thorough(),
    });
    assert!(!rows.is_empty(), "{ROW_VARIABLE} matches no row");
    let wrong: Vec<_> = rows
        .iter()
        .flat_map(|(name, row)| test_row(name, row))
        .collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}
