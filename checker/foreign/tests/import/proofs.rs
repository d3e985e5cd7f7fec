//! The operations in a finding prove the violation by themselves, and each of them is necessary.

use checker::verdict::Verdict;
use foreign::import::judge::Options;
use foreign::import::{Format, History, Objects, judge, read_bytes};
use linearizability::Operation;
use linearizability::models::CasRegisterOp;
use testkit::Rng;

/// Five processes on one register, with random responses: most such histories are violated.
fn drawn(seed: u64) -> String {
    let mut rng = Rng(seed);
    let mut pending: [Option<String>; 5] = Default::default();
    let mut text = String::new();
    for _ in 0..60 {
        let process = rng.below(5);
        let event =
            |kind: &str, what: &str| format!("{{:process {process}, :type :{kind}, :f {what}}}\n");
        let slot = &mut pending[usize::try_from(process).expect("one of five")];
        if let Some(asked) = slot.take() {
            let seen = rng.below(3);
            text += &event("ok", &asked.replace("nil", &seen.to_string()));
            continue;
        }
        let (a, b) = (rng.below(3), rng.below(3));
        let asked = match rng.below(4) {
            0 => format!(":write, :value {a}"),
            1 => format!(":cas, :value [{a} {b}]"),
            _ => ":read, :value nil".to_owned(),
        };
        text += &event("invoke", &asked);
        *slot = Some(asked);
    }
    text
}

/// Keeps only the results of the operations in `kept`. The others become unknown.
fn with_results(all: &Objects<CasRegisterOp>, kept: &[u64]) -> History {
    let mut some = all.clone();
    for (index, operation) in (0..).zip(&mut some.operations) {
        if !kept.contains(&index) {
            let op = match operation.op {
                CasRegisterOp::Cas { from, to, .. } => CasRegisterOp::Cas {
                    from,
                    to,
                    done: None,
                },
                other => other,
            };
            let (call, ret) = (operation.call, None);
            *operation = Operation { op, call, ret };
        }
    }
    History::Registers(some)
}

#[test]
fn each_result_that_is_reported_is_needed() {
    let mut violated = 0;
    for seed in 0..60 {
        let text = drawn(seed);
        let history = read_bytes(text.as_bytes(), Format::JepsenEdn).expect("a history");
        let verdict = |history: &History| judge(history, &Options::default()).expect("a judgement");
        let judged = verdict(&history);
        let (Verdict::Violated, History::Registers(all)) = (judged.verdict(), &history) else {
            continue;
        };
        violated += 1;
        let reported = &judged.report.findings[0];
        let heading = match reported.operations.len() {
            1 => "This result ".to_owned(),
            many => format!("These {many} results"),
        };
        assert!(
            reported.explanation[0].starts_with(&heading),
            "{reported:?}"
        );
        let proof = with_results(all, &reported.operations);
        assert_eq!(
            verdict(&proof).verdict(),
            Verdict::Violated,
            "{reported:?}\n{text}"
        );
        for spared in &reported.operations {
            let mut fewer = reported.operations.clone();
            fewer.retain(|index| index != spared);
            let rest = verdict(&with_results(all, &fewer)).verdict();
            assert_ne!(
                rest,
                Verdict::Violated,
                "without {spared}: {reported:?}\n{text}"
            );
        }
    }
    assert!(violated > 30, "{violated}");
}
