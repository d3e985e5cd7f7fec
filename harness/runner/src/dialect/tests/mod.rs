//! Whole histories of stores with declared differences, from their records to the verdict.

mod examples;
mod random;
mod segments;

use checker::history::Record;
use checker::run::{About, Recorded, Records, Run};
use checker::verdict::{CheckReport, Guarantee, Judgement};
use scenarios::Overrides;
use scenarios::plan::Plan;

const GAPS: &str = "consecutive-revisions";
const BY_KEY: &str = "atomic-expiry";
const INITIAL: &str = "empty-start";

fn plan_without(features: &[&str]) -> Plan {
    static PLAN: std::sync::OnceLock<Plan> = std::sync::OnceLock::new();
    let steady = || {
        scenarios::plan(
            &scenarios::find("steady").unwrap(),
            1,
            &Overrides::default(),
        )
        .unwrap()
    };
    let mut plan = PLAN.get_or_init(steady).clone();
    plan.store.without = features.iter().map(ToString::to_string).collect();
    plan
}

fn recorded(history: Vec<Record>) -> Recorded {
    Recorded {
        history: Records::whole(history),
        ..Recorded::default()
    }
}

fn judge(mut recorded: Recorded, without: &[&str]) -> Judgement {
    let plan = plan_without(without);
    crate::dialect::normalise(&plan, &mut recorded);
    let about = About {
        differences: crate::dialect::differences(&plan),
        ..About::default()
    };
    checker::judge::judge(&mut Run::of(&recorded, about), &Default::default())
}

fn check(recorded: &Recorded, without: &[&str], guarantee: Guarantee) -> CheckReport {
    let mut checks = judge(recorded.clone(), without).checks.into_iter();
    checks.find(|check| check.guarantee == guarantee).unwrap()
}
