//! Histories in which hundreds of writes have no response.

use std::hash::{Hash, Hasher};
use std::sync::atomic::AtomicBool;

use checker::history::{
    self, Effect, EffectKind, ErrorOrigin, Event, KeyValue, ObservationRecord, Request, Response,
    StoredRevisions,
};
use checker::linearizable::{Options, Outcome, check, report, verify};
use checker::model::Store;
use checker::verdict::Verdict;
use testkit::mutate::{Mutation, mutate};
use testkit::simulate::{History, Op, Shape, simulate};
use testkit::{Rng, seeds, wgl};

/// A small fraction of the default budget.
fn few_steps() -> Options<'static> {
    Options {
        steps_max: 1_000_000,
        ..Options::default()
    }
}

/// A history of 1,200 requests. From the 250th on, two of the three members apply requests but do not respond. For a
/// hundred requests the third does not respond either, so that dozens of consecutive revisions are gaps.
fn with_silent_members(seed: u64, watched: bool) -> History {
    let mut history = simulate(&Shape {
        clients: 9,
        keys: 10,
        unknown: 0,
        watched,
        ..Shape::large(seed, 1_200)
    });
    for (index, op) in history.ops.iter_mut().enumerate().skip(250) {
        if op.member != "m2" || (400..500).contains(&index) {
            op.outcome = Some(history::Outcome::Error {
                code: 2,
                message: "transport error".to_owned(),
                origin: ErrorOrigin::Client,
            });
        }
    }
    history
}

/// The search may give up on one legal history in ten. It must find an order for the others.
#[track_caller]
fn assert_nearly_all_hold(history: impl Fn(u64) -> History) {
    let mut inconclusive = Vec::new();
    for seed in 0..seeds(30) {
        let records = history(seed).records();
        match check(&records, &[], &few_steps()) {
            Outcome::Holds { order } => verify(&records, &[], &order).expect("confirmed"),
            Outcome::Inconclusive { why, .. } => inconclusive.push((seed, why)),
            Outcome::Violated { witness, .. } => panic!("seed {seed}: {witness:#?}"),
        }
    }
    assert!(
        inconclusive.len() as u64 <= seeds(30) / 10,
        "{inconclusive:?}"
    );
}

#[test]
fn histories_with_two_silent_members_hold() {
    assert_nearly_all_hold(|seed| with_silent_members(seed, false));
}

#[test]
fn histories_in_which_half_of_the_responses_are_lost_hold() {
    assert_nearly_all_hold(|seed| {
        simulate(&Shape {
            unknown: 50,
            ..Shape::large(seed, 1_000)
        })
    });
}

/// Makes a late read of one key return the oldest of the key-values that earlier reads of that key returned. Returns the
/// index of the read.
fn make_last_read_stale(history: &mut History) -> usize {
    let mut earlier: Vec<KeyValue> = Vec::new();
    let mut last = None;
    for (index, op) in history.ops.iter_mut().enumerate() {
        if let (Request::Range(range), Some(history::Outcome::Ok { response })) =
            (&op.request, &mut op.outcome)
            && let Response::Range(response) = response
            && range.range_end.is_empty()
            && range.revision == 0
            && let [kv] = &mut response.kvs[..]
        {
            // A version in between proves that the oldest is outdated, whichever writes took effect.
            let older = earlier
                .iter()
                .filter(|old| old.key == kv.key && old.mod_revision < kv.mod_revision);
            let mut older: Vec<_> = older.cloned().collect();
            older.sort_by_key(|old| old.mod_revision);
            older.dedup_by_key(|old| old.mod_revision);
            earlier.push(kv.clone());
            if let [oldest, _, ..] = &older[..] {
                last = Some((index, oldest.clone(), kv));
            }
        }
    }
    let (index, old, kv) = last.expect("a key was read in three versions");
    *kv = old;
    index
}

#[test]
fn stale_read_among_silent_members_is_blamed_alone() {
    for seed in 0..seeds(10) {
        let mut history = with_silent_members(seed, false);
        let read = make_last_read_stale(&mut history) as u64;
        let Outcome::Violated { witness, rest } = check(&history.records(), &[], &few_steps())
        else {
            panic!("seed {seed}: not violated");
        };
        assert!(witness[0].operations.contains(&read), "{witness:#?}");
        assert_eq!(rest.left_out.answers(), 1, "seed {seed}");
        assert!(rest.order.is_ok(), "seed {seed}: {:?}", rest.order);
    }
}

/// A member that has lost a write reports every later event one revision early.
#[test]
fn events_that_contradict_the_history_change_no_verdict() {
    let mut history = with_silent_members(1, true);
    let shift = |event: &mut Event| event.kv.mod_revision -= 1;
    history.events.iter_mut().for_each(shift);
    let outcome = check(&history.records(), &[], &few_steps());
    assert!(matches!(outcome, Outcome::Holds { .. }), "{outcome:#?}");
    make_last_read_stale(&mut history);
    let outcome = check(&history.records(), &[], &few_steps());
    assert!(matches!(outcome, Outcome::Violated { .. }), "{outcome:#?}");
}

/// The list of revisions that a sound member's database would have. Only the digests of puts are right.
fn stored_revisions(events: &[Event]) -> StoredRevisions {
    let mut list = StoredRevisions::default();
    for Event { kv, .. } in events {
        list.digests.resize(kv.mod_revision as usize, 0);
        let digest = StoredRevisions::digest(kv.key.as_slice(), Some(kv.value.as_slice()));
        list.digests.push(digest);
    }
    list
}

#[test]
fn list_of_a_sound_member_shortens_the_search_and_a_wrong_list_changes_no_verdict() {
    let mut history = with_silent_members(1, true);
    let sound = stored_revisions(&std::mem::take(&mut history.events));
    let mut faulty = sound.clone();
    faulty.digests.remove(100);
    let records = history.records();
    let steps = |lists: &[&StoredRevisions]| {
        let record = |list: &&StoredRevisions| {
            let kind = EffectKind::StoredRevisions((*list).clone());
            ObservationRecord::Effect(Effect::new(0, "m1", kind))
        };
        let observations: Vec<_> = lists.iter().map(record).collect();
        let (report, _) = report(&records, &observations, &few_steps());
        assert_eq!(report.verdict, Verdict::Holds, "{}", report.summary);
        let steps = report.figures.iter().find(|(name, _)| name == "steps");
        steps.expect("counted").1
    };
    let with_sound = steps(&[&sound]);
    assert_eq!(steps(&[&faulty, &sound, &faulty]), with_sound);
    assert!(with_sound < steps(&[]).min(steps(&[&faulty])));
}

/// etcd's key-value store, for the reference search.
struct Etcd;

impl wgl::Model for Etcd {
    type State = EtcdState;
    type Operation = Op;

    fn step(state: &EtcdState, op: &Op) -> Option<EtcdState> {
        let mut store = state.0.clone();
        store.forget_changes();
        let answer = store.apply(&op.request);
        if let Some(outcome) = &op.outcome {
            let response = outcome.response()?;
            answer.ok()?.agrees_with(response).ok()?;
            if response.header()?.revision != store.revision() {
                return None;
            }
        }
        let identity = (store.revision(), store.fingerprint());
        Some(EtcdState(store, identity))
    }
}

/// A store with its revision and fingerprint, by which it is compared.
#[derive(Clone, Default)]
struct EtcdState(Store, (i64, u128));

impl PartialEq for EtcdState {
    fn eq(&self, other: &Self) -> bool {
        self.1 == other.1
    }
}

impl Eq for EtcdState {}

impl Hash for EtcdState {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.1.hash(hasher);
    }
}

/// Whether the model above covers an operation. It has no past revisions, and the histories are too short for an expiry.
fn is_modelled(op: &Op) -> bool {
    let is_rejected = matches!(op.outcome, Some(history::Outcome::Error { .. }));
    match &op.request {
        Request::Range(range) => range.revision == 0 && !range.serializable && op.outcome.is_some(),
        Request::Compact { .. } | Request::LeaseKeepAlive { .. } => false,
        _ => !is_rejected,
    }
}

#[test]
fn verdicts_with_up_to_half_of_the_responses_lost_agree_with_the_reference_search() {
    let (mut held, mut violated) = (0, 0);
    for seed in 0..seeds(2_000) {
        let mut rng = Rng(seed);
        let mut history = simulate(&Shape {
            unknown: *rng.pick(&[30, 40, 50]),
            leases: 0,
            spread: 5,
            ..Shape::small(seed, 20)
        });
        history.ops.retain(is_modelled);
        mutate(&mut history, *rng.pick(&Mutation::ALL), &mut rng);
        let timed = |op: &Op| (op.clone(), op.call, op.outcome.as_ref().map(|_| op.ret));
        let operations: Vec<_> = history.ops.iter().map(timed).collect();
        let reference = wgl::is_linearizable::<Etcd>(EtcdState::default(), &operations, 2_000);
        match (reference, check(&history.records(), &[], &few_steps())) {
            (Some(true), Outcome::Holds { .. }) => held += 1,
            (Some(false), Outcome::Violated { .. }) => violated += 1,
            // The reference search gave up.
            (None, _) => {}
            (_, outcome) => panic!("seed {seed}: {outcome:#?}\n{history}"),
        }
    }
    assert!(held.min(violated) > seeds(400), "{held} {violated}");
}

#[test]
fn search_that_is_cut_short_says_how_far_it_came() {
    let records = with_silent_members(0, false).records();
    let stop = AtomicBool::new(true);
    let stopped = Options {
        stop: Some(&stop),
        ..Options::default()
    };
    let limited = Options {
        steps_max: 2_000,
        ..Options::default()
    };
    for (options, why, least) in [(stopped, "time limit", 1), (limited, "2000 steps", 100)] {
        let (report, _) = report(&records, &[], &options);
        assert_eq!(report.verdict, Verdict::Inconclusive);
        assert!(report.summary.contains(why), "{}", report.summary);
        let finding = &report.findings[0];
        let reached = finding.revisions[0];
        assert!(reached >= least, "{finding:#?}");
        let established = format!("every response about a revision before {reached}");
        assert!(
            finding.explanation[1].contains(&established),
            "{finding:#?}"
        );
    }
}
