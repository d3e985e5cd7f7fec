//! Tests of checking a run in segments.

mod agreement;
mod keys;

use checker::verdict::{CheckReport, Guarantee, Judgement};

fn report(judgement: &Judgement, guarantee: Guarantee) -> &CheckReport {
    judgement
        .checks
        .iter()
        .find(|check| check.guarantee == guarantee)
        .unwrap()
}
