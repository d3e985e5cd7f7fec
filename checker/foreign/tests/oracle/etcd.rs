//! Compares the revision-order engine with the generic engine on a model of etcd's key-value API.

use std::collections::BTreeSet;

use checker::history::{Outcome, Record, Request, Response, ResponseHeader};
use checker::linearizable;
use checker::model::{Refusal, Store};
use linearizability::{Model, Operation, Options, StartingAt, Verdict, check, replay};
use proptest::prelude::*;

use super::etcd_model::{Etcd, EtcdOp, EtcdState, etcd_history};
use super::judges::is_linearizable;
use testkit::Rng;
use testkit::mutate::{Mutation, mutate};
use testkit::simulate::{History, Shape, simulate};
use testkit::wire::response;

/// The model with only the past states that responses need, and no other hindsight.
fn naive<'a>(operations: &[Operation<EtcdOp<'a>>]) -> Etcd<'a> {
    let mut answered = operations.to_vec();
    for operation in &mut answered {
        operation.ret = Some(u64::MAX);
    }
    Etcd::default().study(
        &Etcd::default().initial(),
        &answered.iter().collect::<Vec<_>>(),
    )
}

/// Whether the history has renewals or re-granted leases. The model has no clock, so the revision-order
/// engine may reject such a history although the model accepts it.
fn has_time(history: &History) -> bool {
    let mut leases = BTreeSet::new();
    history.ops.iter().any(|op| match op.request {
        Request::LeaseKeepAlive { .. } => true,
        Request::LeaseGrant { id, .. } => !leases.insert(id),
        _ => false,
    })
}

/// Erases the revision from a compaction's response, as reports of etcd's own test do.
fn forget_revision(record: &mut Record) {
    if let Record::Return(end) = record
        && let Outcome::Ok {
            response: Response::Compact { header },
        } = &mut end.outcome
    {
        header.revision = ResponseHeader::UNRECORDED;
    }
}

fn agree(mut history: History, bare_compactions: bool) -> Result<(), TestCaseError> {
    // Operations without a response are expensive for the oracles.
    let mut unknown = 0;
    history.ops.retain(|op| {
        unknown += usize::from(op.outcome.is_none());
        op.outcome.is_some() || unknown <= 3
    });
    let mut records = history.records();
    if bare_compactions {
        records.iter_mut().for_each(forget_revision);
    }
    let operations = etcd_history(&records);
    let model = naive(&operations);
    let expected = is_linearizable(&model, &operations);
    let default = Options::default();
    let in_depth = Options {
        frontier_max: 1,
        ..default
    };
    for options in [default, in_depth] {
        match check(&Etcd::default(), &operations, &options) {
            Verdict::Holds { order } => {
                prop_assert!(expected, "held: {history}");
                prop_assert_eq!(replay(&model, &operations, &order), Ok(()));
            }
            Verdict::Violated { witness } => {
                prop_assert!(!expected, "rejected: {witness:#?}\n{history}");
                for (start, core) in witness.core_histories(&Etcd::default()) {
                    let verdict = check(&start, &core, &default);
                    prop_assert!(matches!(verdict, Verdict::Violated { .. }), "{core:?}");
                }
            }
            Verdict::Inconclusive { why, .. } => prop_assert!(false, "{why}: {history}"),
        }
    }
    match linearizable::check(&records, &[], &linearizable::Options::default()) {
        linearizable::Outcome::Holds { .. } => {
            prop_assert!(expected, "the revision order held: {history}");
        }
        linearizable::Outcome::Violated { witness, .. } => {
            let fits = !expected || has_time(&history);
            prop_assert!(fits, "rejected by revisions: {:#?}\n{history}", witness[0]);
        }
        linearizable::Outcome::Inconclusive { .. } => {}
    }
    Ok(())
}

/// Runs requests sequentially on the checker's store, and returns each response and resulting state.
fn one_by_one(requests: &[Request]) -> Vec<(&Request, Result<Response, Refusal>, Store)> {
    let mut store = Store::with_past();
    let mut all = Vec::new();
    for request in requests {
        let answer = match store.apply(request) {
            Ok(answer) => Ok(response(request, &answer, store.revision())),
            Err(Refusal::NotModelled) => continue,
            Err(refusal) => Err(refusal),
        };
        all.push((request, answer, store.clone()));
    }
    all
}

fn op<'a>(request: &'a Request, answer: &'a Result<Response, Refusal>) -> EtcdOp<'a> {
    match answer {
        Ok(response) => EtcdOp::answered(request, response),
        Err(refusal) => EtcdOp::refused(request, *refusal),
    }
}

/// Compares the model, request by request, with the store that the revision-order engine replays.
#[test]
fn model_agrees_with_the_checkers_store() {
    let (mut answered, mut refused) = (0, 0);
    for seed in 0..25 {
        let requests: Vec<Request> = simulate(&Shape::large(seed, 120))
            .ops
            .into_iter()
            .map(|o| o.request)
            .collect();
        let all = one_by_one(&requests);
        let operations: Vec<_> = (0..)
            .zip(&all)
            .map(|(at, (request, answer, _))| Operation {
                op: op(request, answer),
                call: 2 * at,
                ret: Some(2 * at + 1),
            })
            .collect();
        let model = naive(&operations);
        let mut state = model.initial();
        for (operation, (request, answer, store)) in operations.iter().zip(&all) {
            let next = model.step(&state, &operation.op);
            state = next.unwrap_or_else(|| {
                let refusal = model.refusal(&state, &operation.op);
                panic!("{refusal}: {request:?} {answer:?} in {state:?}")
            });
            assert_eq!(state.revision(), store.revision(), "{request:?}");
            assert!(
                state.key_values().eq(store.key_values().map(|kv| &**kv)),
                "{request:?}"
            );
            assert!(
                state.leases().eq(store.leases().map(|(id, _)| id)),
                "{request:?}"
            );
            answered += u32::from(answer.is_ok());
            refused += u32::from(answer.is_err());
        }
        let verdict = check(&Etcd::default(), &operations, &Options::default());
        assert!(matches!(verdict, Verdict::Holds { .. }), "{verdict:?}");
        // Check the second half as a window of a longer history.
        let middle = all.len() / 2;
        let window = &operations[middle..];
        for (state, holds) in [(middle - 1, true), (middle / 3, false)] {
            let model = StartingAt {
                model: Etcd::default(),
                state: EtcdState::from(&all[state].2),
            };
            let verdict = check(&model, window, &Options::default());
            assert_eq!(
                matches!(verdict, Verdict::Holds { .. }),
                holds,
                "{verdict:?}"
            );
        }
    }
    assert!(answered > 2_000 && refused > 50, "{answered} {refused}");
}

fn drawn(seed: u64, operations: usize, change: Option<u64>) -> History {
    let mut history = simulate(&Shape::small(seed, operations));
    if let Some(rng) = change {
        let mut rng = Rng(rng);
        let mutation = *rng.pick(&Mutation::ALL);
        mutate(&mut history, mutation, &mut rng);
    }
    history
}

/// The test below is meaningful only if both verdicts are frequent.
#[test]
fn generator_produces_both_verdicts() {
    let mut violated = 0;
    for seed in 0..200 {
        let records = drawn(seed, 10, Some(seed)).records();
        let operations = etcd_history(&records);
        let verdict = check(&Etcd::default(), &operations, &Options::default());
        violated += u32::from(matches!(verdict, Verdict::Violated { .. }));
    }
    assert!((50..150).contains(&violated), "{violated} of 200");
}

proptest! {
    #![proptest_config(super::config(300))]

    #[test]
    fn etcd_verdicts_match_the_oracles(seed: u64, operations in 1_usize..=12, change in prop::option::weighted(0.5, any::<u64>()), bare_compactions: bool) {
        agree(drawn(seed, operations, change), bare_compactions)?;
    }
}
