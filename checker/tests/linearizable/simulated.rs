//! Large simulated histories: legal ones hold, and observable mutations are detected.

use std::time::Instant;

use checker::history::*;
use checker::linearizable::{Options, OrderStep, Outcome, check, report, verify};
use checker::verdict::{Finding, Verdict};

use testkit::mutate::{Mutation, mutate};
use testkit::simulate::{Fault, History, Shape, simulate};
use testkit::{Rng, cases, seeds};

fn outcome(history: &History) -> Outcome {
    check(&history.records(), &[], &Options::default())
}

fn assert_holds(shape: &Shape) {
    let records = simulate(shape).records();
    for fast_path in [false, true] {
        let options = Options {
            fast_path,
            ..Options::default()
        };
        match check(&records, &[], &options) {
            Outcome::Holds { order } => verify(&records, &[], &order).expect("confirmed"),
            other => panic!("{shape:?}: {other:#?}"),
        }
    }
}

#[test]
fn legal_histories_of_many_clients_hold() {
    for seed in 0..seeds(20) {
        for (unknown, clients, keys, spread) in [
            (0, 16, 12, 20),
            (1, 16, 12, 20),
            (5, 8, 4, 10),
            (10, 32, 3, 2),
            (20, 4, 40, 50),
        ] {
            let large = Shape::large(seed, 1_000);
            assert_holds(&Shape {
                unknown,
                clients,
                keys,
                spread,
                ..large
            });
        }
    }
}

#[test]
fn legal_histories_with_few_values_hold() {
    for seed in 0..seeds(20) {
        assert_holds(&Shape {
            values: 3,
            unknown: 2,
            ..Shape::large(seed, 1_000)
        });
        assert_holds(&Shape {
            values: 3,
            unknown: 2,
            watched: true,
            ..Shape::large(seed, 1_000)
        });
    }
}

/// The order that the fast path finds without any search.
fn at_once(records: &[Record]) -> Option<Vec<OrderStep>> {
    let options = Options {
        steps_max: 0,
        ..Options::default()
    };
    match check(records, &[], &options) {
        Outcome::Holds { order } => Some(order),
        _ => None,
    }
}

/// The fast path accepts nearly all legal histories, and never a violated one.
#[test]
fn fast_path_accepts_most_legal_histories_and_no_violations() {
    let (mut settled, mut runs) = (0, 0);
    for seed in 0..seeds(40) {
        for (unknown, clients) in [(0, 32), (1, 16), (3, 128)] {
            let history = simulate(&Shape {
                unknown,
                clients,
                ..Shape::large(seed, 1_000)
            });
            let records = history.records();
            runs += 1;
            if let Some(order) = at_once(&records) {
                verify(&records, &[], &order).expect("confirmed");
                settled += 1;
            }
        }
    }
    println!("the fast path settled {settled} of {runs}");
    assert!(settled * 100 >= runs * 90, "{settled} of {runs}");

    let mut refused = 0;
    for seed in 0..seeds(40) {
        for mutation in Mutation::ALL {
            let mut history = simulate(&Shape::large(seed, 200));
            mutate(&mut history, mutation, &mut Rng(seed));
            let records = history.records();
            let slow = Options {
                fast_path: false,
                ..Options::default()
            };
            let violated = matches!(check(&records, &[], &slow), Outcome::Violated { .. });
            refused += u64::from(violated);
            let settled = at_once(&records).is_some();
            assert!(!(violated && settled), "{mutation:?}: {history}");
        }
    }
    assert!(refused > seeds(100), "only {refused} were violated");
}

/// 1% of the results are unknown. The time is printed but not asserted, because only that of a
/// release build matters.
#[test]
fn history_of_100_000_operations_holds() {
    let operations = cases(100_000) as usize;
    for clients in [8, 32, 128] {
        let history = simulate(&Shape {
            clients,
            ..Shape::large(7, operations)
        });
        let records = history.records();
        let start = Instant::now();
        let outcome = check(&records, &[], &Options::default());
        println!(
            "{operations} operations of {clients} clients: {:?}",
            start.elapsed()
        );
        assert!(matches!(outcome, Outcome::Holds { .. }), "{outcome:#?}");
    }
}

/// Counts how many of `runs` histories with one mutation are reported as violated.
fn caught(mutation: Mutation, runs: u64) -> u64 {
    let mut caught = 0;
    for seed in 0..runs {
        let mut history = simulate(&Shape {
            clients: if seed % 2 == 0 { 16 } else { 128 },
            ..Shape::large(seed, 300)
        });
        let mut rng = Rng(seed);
        assert!(
            mutate(&mut history, mutation, &mut rng),
            "{mutation:?} found nothing to change"
        );
        match outcome(&history) {
            Outcome::Violated { .. } => caught += 1,
            Outcome::Holds { .. } => {}
            Outcome::Inconclusive { why, .. } => panic!("{mutation:?}: {why}"),
        }
    }
    caught
}

#[test]
fn single_mutations_are_detected() {
    let runs = seeds(100);
    for mutation in Mutation::ALL {
        let least = match mutation {
            // Every response is compared with the model's state, so these are always detected.
            Mutation::Bookkeeping | Mutation::Missing | Mutation::NoPrevious => runs,
            // The new value may equal the old one, and a request with an unknown result may explain
            // a wrong count.
            Mutation::Value | Mutation::Count | Mutation::Branch => runs * 9 / 10,
            // A read may return the same data at another revision, and a compaction's header is
            // only loosely constrained.
            Mutation::Revision | Mutation::SwappedRevisions => runs * 6 / 10,
            Mutation::Stale => runs * 3 / 10,
            // Often legal.
            Mutation::Time | Mutation::Forgotten | Mutation::Removed => 0,
        };
        let caught = caught(mutation, runs);
        println!("{mutation:?}: {caught} of {runs} caught");
        assert!(
            caught >= least,
            "{mutation:?}: only {caught} of {runs} caught"
        );
        if mutation == Mutation::Forgotten {
            assert_eq!(caught, 0, "forgetting a result is never a violation");
        }
    }
}

/// The store itself makes one error, and all later responses follow from the wrong state.
#[test]
fn broken_stores_are_caught() {
    let runs = seeds(100);
    for (fault, least) in [
        // Undetectable only if it is the last write.
        (Fault::LostWrite, runs * 95 / 100),
        (Fault::AppliedTwice, runs * 95 / 100),
        // The key may be overwritten before it is read.
        (Fault::LostContent, runs * 8 / 10),
        (Fault::Resurrected, runs * 8 / 10),
        // A concurrent write can make the read legal, so this case uses few clients.
        (Fault::StaleRead, runs * 6 / 10),
    ] {
        let mut caught = 0;
        for seed in 0..runs {
            let clients = if fault == Fault::StaleRead { 2 } else { 16 };
            let shape = Shape {
                fault: Some(fault),
                clients,
                ..Shape::large(seed, 300)
            };
            match outcome(&simulate(&shape)) {
                Outcome::Violated { .. } => caught += 1,
                Outcome::Holds { .. } => {}
                Outcome::Inconclusive { why, .. } => panic!("{fault:?}: {why}"),
            }
        }
        println!("{fault:?}: {caught} of {runs} caught");
        assert!(caught >= least, "{fault:?}: only {caught} of {runs} caught");
    }
}

/// Puts of unique values, each read back by a range of everything at the end of each round.
fn rounds(rounds: u64, corrupt: impl Fn(u64) -> i64) -> History {
    let mut history = History::default();
    let mut revision = 1;
    let mut live: Vec<KeyValue> = Vec::new();
    for round in 0..rounds {
        for member in 1..=3_u64 {
            let at = round * 100 + member * 10;
            let key = Bytes::from(format!("k{member}"));
            revision += 1;
            let value = Bytes::from(format!("v{revision}"));
            let put = PutRequest {
                key: key.clone(),
                value: value.clone(),
                ..Default::default()
            };
            let seen = revision + if member == 2 { corrupt(round) } else { 0 };
            let response = Response::Put(PutResponse {
                header: ResponseHeader {
                    revision: seen,
                    ..Default::default()
                },
                prev_kv: None,
            });
            history.ops.push(testkit::simulate::Op {
                client: u32::try_from(member).unwrap(),
                member: format!("m{member}"),
                call: at,
                ret: at + 5,
                request: Request::Put(put),
                outcome: Some(checker::history::Outcome::Ok { response }),
            });
            let old = live
                .iter()
                .position(|kv| kv.key == key)
                .map(|i| live.remove(i));
            live.push(KeyValue {
                key,
                create_revision: old.as_ref().map_or(revision, |old| old.create_revision),
                mod_revision: revision,
                version: old.map_or(1, |old| old.version + 1),
                value,
                lease: 0,
            });
        }
    }
    history
}

/// A member that replays some puts after a crash (etcd #14685): from then on its revisions run
/// ahead of the others'.
#[test]
fn a_member_that_replays_puts_is_named() {
    assert!(matches!(outcome(&rounds(30, |_| 0)), Outcome::Holds { .. }));
    for ahead in [1, 3, 50] {
        let history = rounds(30, |round| if round >= 10 { ahead } else { 0 });
        let Outcome::Violated { witness, .. } = outcome(&history) else {
            panic!("{ahead}")
        };
        let printed = witness[0].explanation.join(" ");
        assert!(
            printed.contains("Every response of m2 from 1.025000 s on"),
            "{printed}"
        );
        assert!(printed.contains(&format!("{ahead} revision")), "{printed}");
        assert!(printed.contains("ahead of"), "{printed}");
        assert!(witness[0].members.contains(&"m2".to_owned()));
    }
}

/// A finding that needs no search can be reproduced from its own operations alone.
#[test]
fn witness_operations_alone_reproduce_the_finding() {
    let mut alone = 0;
    for seed in 0..seeds(200) {
        let mut history = simulate(&Shape::large(seed, 300));
        let mut rng = Rng(seed);
        mutate(
            &mut history,
            *rng.pick(&[Mutation::Revision, Mutation::SwappedRevisions]),
            &mut rng,
        );
        let Outcome::Violated { witness, .. } = outcome(&history) else {
            continue;
        };
        for finding in &witness {
            let duplicate = finding.title.starts_with("two different writes");
            let inversion = finding.title.starts_with("stale read: ")
                || finding.title.starts_with("the revision went back: ");
            if !(duplicate || inversion) {
                continue;
            }
            assert_eq!(finding.operations.len(), 2, "{finding:#?}");
            let keep = |i: u64| finding.operations.contains(&i);
            let mut tiny = History::default();
            for (i, op) in history.ops.iter().enumerate() {
                if keep(i as u64) {
                    tiny.ops.push(op.clone());
                }
            }
            let Outcome::Violated { witness, .. } = outcome(&tiny) else {
                panic!("{finding:#?}")
            };
            let again = witness.iter().any(|other| other.title == finding.title);
            assert!(again, "{finding:#?} alone gives {witness:#?}");
            alone += 1;
        }
    }
    assert!(alone > seeds(50), "only {alone} witnesses re-checked");
}
/// Where many results are unknown the search may give up, but it never finds a legal history
/// violated.
#[test]
fn many_unknown_results_never_raise_a_false_alarm() {
    let mut undecided = 0;
    for seed in 0..seeds(10) {
        for (unknown, keys, values) in
            [(10, 3, 0), (30, 3, 0), (30, 10, 0), (10, 10, 4), (50, 2, 3)]
        {
            let shape = Shape {
                unknown,
                keys,
                values,
                ..Shape::large(seed, 1_000)
            };
            let records = simulate(&shape).records();
            let options = Options {
                steps_max: 50_000,
                ..Options::default()
            };
            match check(&records, &[], &options) {
                Outcome::Holds { .. } => {}
                Outcome::Inconclusive { .. } => undecided += 1,
                Outcome::Violated { witness, .. } => panic!("{shape:?}: {:#?}", witness[0]),
            }
        }
    }
    println!("{undecided} inconclusive");
    assert!(undecided <= seeds(25), "{undecided}");
}

/// A search that runs out of steps reports it, and exceeds its budget by at most 10%.
#[test]
fn search_stays_within_its_step_budget() {
    let mut cut_short = 0;
    for seed in 0..seeds(20) {
        let shape = Shape {
            unknown: 50,
            keys: 2,
            values: 3,
            ..Shape::large(seed, 1_000)
        };
        let records = simulate(&shape).records();
        for steps_max in [5_000, 50_000] {
            let options = Options {
                steps_max,
                fast_path: false,
                ..Options::default()
            };
            let (report, _) = report(&records, &[], &options);
            let steps = report.figures.iter().find(|(name, _)| name == "steps");
            let (_, steps) = steps.expect("counted");
            assert!(
                *steps <= steps_max + steps_max / 10,
                "{steps} of {steps_max}"
            );
            assert_ne!(report.verdict, Verdict::Violated, "{shape:?}");
            if report.verdict == Verdict::Inconclusive {
                cut_short += 1;
                assert!(report.summary.contains("no verdict from revision"));
            }
        }
    }
    assert!(cut_short > seeds(10), "only {cut_short} were cut short");
}

/// Each mutation is a violation by itself, and neither may hide the other.
#[test]
fn two_mutations_are_both_reported() {
    let tries = cases(200) as usize;
    let mut missed = Vec::new();
    let mut tried = 0;
    for seed in 0.. {
        if tried == tries {
            break;
        }
        let sound = simulate(&Shape::large(seed, 300));
        let mut rng = Rng(seed);
        let Some(changes) = two_changes(&sound, &mut rng) else {
            continue;
        };
        tried += 1;
        let mut history = sound;
        for Change { at, op, .. } in &changes {
            history.ops[*at] = op.clone();
        }
        let Outcome::Violated { witness, .. } = outcome(&history) else {
            panic!("{seed}: two violations come to none");
        };
        let reported = |change: &Change| {
            witness.iter().any(|finding| {
                finding.operations.contains(&(change.at as u64))
                    || change.alone.iter().any(|alone| {
                        alone.title == finding.title
                            || alone.kind == finding.kind && finding.more > 0
                    })
            })
        };
        if !changes.iter().all(reported) {
            missed.push((seed, changes.map(|change| change.mutation)));
        }
    }
    println!("{} of {tried} hid a change: {missed:?}", missed.len());
    assert!(missed.len() * 100 <= tried * 5, "{missed:?}");
}

/// A mutation of one operation.
struct Change {
    mutation: Mutation,
    at: usize,
    op: testkit::simulate::Op,
    /// The findings if this is the only mutation.
    alone: Vec<Finding>,
}

/// Mutates two operations so that each mutation is a violation by itself.
fn two_changes(sound: &History, rng: &mut Rng) -> Option<[Change; 2]> {
    let mut one = || {
        let mutation = *rng.pick(&Mutation::ALL);
        if matches!(mutation, Mutation::SwappedRevisions | Mutation::Removed) {
            return None;
        }
        let mut history = sound.clone();
        mutate(&mut history, mutation, rng);
        let text = |op: &testkit::simulate::Op| format!("{op:?}");
        let at =
            (0..sound.ops.len()).find(|at| text(&sound.ops[*at]) != text(&history.ops[*at]))?;
        let Outcome::Violated { witness, .. } = outcome(&history) else {
            return None;
        };
        Some(Change {
            mutation,
            at,
            op: history.ops[at].clone(),
            alone: witness,
        })
    };
    let (first, second) = (one()?, one()?);
    (first.at != second.at).then_some([first, second])
}
