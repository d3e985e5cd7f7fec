//! Random correct histories stay correct with gaps and separately expiring keys, and planted bugs are still found.

use checker::history::{Bytes, RangeRequest, Request, TxnOp};
use checker::linearizable::{self, Options, Outcome};
use checker::model::Store;
use checker::run::Recorded;
use testkit::builder::{self, Builder, Ends};
use testkit::simulate::{Fault, Shape, simulate};
use testkit::{Rng, seeds, wire};

use super::{BY_KEY, GAPS, plan_without, recorded};
use crate::dialect::revisions::visit;

/// Skips up to `length_max` revisions before a third of the revisions.
pub(super) fn add_gaps(recorded: &mut Recorded, seed: u64, length_max: u64) {
    let mut rng = Rng(seed ^ 0x6a95);
    let mut numbers = vec![0, 1];
    visit(recorded, &mut |revision, _| {
        let Ok(index) = usize::try_from(*revision) else {
            return;
        };
        while numbers.len() <= index {
            let gap = u64::from(rng.percent(33)) * (1 + rng.below(length_max));
            numbers.push(numbers[numbers.len() - 1] + 1 + gap as i64);
        }
        *revision = numbers[index];
    });
}

fn outcome(mut recorded: Recorded, without: &[&str]) -> Outcome {
    let plan = plan_without(without);
    crate::dialect::normalise(&plan, &mut recorded);
    let options = Options {
        differences: crate::dialect::differences(&plan),
        steps_max: 200_000,
        ..Options::default()
    };
    linearizable::check(&recorded.history.list, &[], &options)
}

#[test]
fn gaps_make_no_correct_history_a_violation() {
    let small = (0..seeds(3_000)).map(|seed| Shape::small(seed, 25));
    let large = (0..seeds(100)).map(|seed| Shape::large(seed, 500));
    let (mut total, mut held) = (0, 0);
    for shape in small.chain(large) {
        let history = simulate(&shape);
        let mut records = recorded(history.records());
        let length_max = if shape.seed % 10 == 0 { 1 << 40 } else { 3 };
        add_gaps(&mut records, shape.seed, length_max);
        let outcome = outcome(records, &[GAPS]);
        assert!(
            !matches!(outcome, Outcome::Violated { .. }),
            "{shape:?}\n{outcome:#?}"
        );
        total += 1;
        held += u32::from(matches!(outcome, Outcome::Holds { .. }));
    }
    assert!(100 * held >= 97 * total, "{held} of {total} hold");
}

#[test]
fn gaps_hide_few_bugs() {
    for fault in [
        Fault::LostWrite,
        Fault::LostContent,
        Fault::Resurrected,
        Fault::StaleRead,
    ] {
        let (mut without_gaps, mut with_gaps) = (0, 0);
        for seed in 0..seeds(100) {
            let shape = Shape {
                fault: Some(fault),
                unknown: 0,
                ..Shape::large(seed, 150)
            };
            let mut records = recorded(simulate(&shape).records());
            let is_found = |outcome| u32::from(matches!(outcome, Outcome::Violated { .. }));
            without_gaps += is_found(outcome(records.clone(), &[]));
            add_gaps(&mut records, seed, 3);
            with_gaps += is_found(outcome(records, &[GAPS]));
        }
        assert!(
            with_gaps > 0 && 10 * with_gaps >= 7 * without_gaps,
            "{fault:?}: {with_gaps} of {without_gaps}"
        );
    }
}

/// Simulates Kubernetes' requests on a store like kine: every lease has ID 1 and a TTL of 1 s, and each key expires
/// separately, `lifetime` milliseconds or more after its put.
fn simulate_expiring_keys(seed: u64, lifetime: u64) -> Recorded {
    let (mut rng, mut store, mut history) = (Rng(seed), Store::new(), Builder::default());
    store.grant(1).unwrap();
    let mut deadlines: Vec<(u64, Bytes, i64)> = Vec::new();
    for now in (0..200).map(|step| 40 * step) {
        for (_, key, modified) in
            deadlines.extract_if(.., |(due, ..)| *due < now && rng.percent(50))
        {
            if store
                .get(&key)
                .is_some_and(|kv| kv.mod_revision == modified)
            {
                store.apply(&builder::delete(&key.to_string())).unwrap();
            }
        }
        let name = format!("e/{}", rng.below(20));
        let key = Bytes::from(name.as_str());
        let request = if rng.percent(60) {
            history.op(
                (now, now + 1),
                1,
                builder::grant(0, 1),
                builder::granted(0, 1, 1),
            );
            let current = store.get(&key).filter(|_| rng.percent(80));
            let mut swap = builder::swap(
                &name,
                current.map_or(0, |kv| kv.mod_revision),
                &format!("v{now}"),
            );
            if let Request::Txn(txn) = &mut swap
                && let TxnOp::Put(put) = &mut txn.success[0]
            {
                put.lease = i64::from(rng.percent(80));
            }
            swap
        } else {
            Request::Range(RangeRequest {
                key: "e/".into(),
                range_end: "e0".into(),
                limit: *rng.pick(&[0, 3]),
                count_only: rng.percent(30),
                ..RangeRequest::default()
            })
        };
        let answer = store.apply(&request).unwrap();
        if let Some(kv) = store
            .get(&key)
            .filter(|kv| kv.lease != 0 && kv.mod_revision == store.revision())
        {
            deadlines.push((now + lifetime, key, kv.mod_revision));
        }
        let end = if rng.percent(3) {
            Ends::Unknown
        } else {
            Ends::Ok(wire::response(&request, &answer, store.revision()))
        };
        history.op((now + 2, now + 10), 1, request, end);
    }
    recorded(history.records)
}

#[test]
fn keys_may_expire_separately_but_not_early() {
    for seed in 0..seeds(40) {
        let mut sound = simulate_expiring_keys(seed, 1_000);
        let mut early = simulate_expiring_keys(seed, 300);
        let without: &[&str] = if seed % 2 == 0 {
            add_gaps(&mut sound, seed, 2);
            add_gaps(&mut early, seed, 2);
            &[BY_KEY, GAPS]
        } else {
            &[BY_KEY]
        };
        let sound = outcome(sound, without);
        assert!(matches!(sound, Outcome::Holds { .. }), "{seed}: {sound:#?}");
        let early = outcome(early, without);
        assert!(
            matches!(early, Outcome::Violated { .. }),
            "{seed}: {early:?}"
        );
    }
}
