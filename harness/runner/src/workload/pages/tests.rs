//! From a simulated store's keys, through pages and digests, to the verdict.

use std::collections::BTreeMap;

use checker::history::{ObservationRecord, Purpose, TxnOpResponse, TxnResponse};
use checker::run::{About, Recorded, Run};
use checker::segments::Carryover;
use checker::verdict::Guarantee::{self, Converges, Durable, Linearizable};
use checker::verdict::Verdict;
use testkit::cluster::{ALL, End, Sim, get, put};

use super::*;

type Keys = BTreeMap<Bytes, KeyValue>;

/// A key in the middle of a batch.
const VICTIM: u32 = 333;

fn layout() -> Preload {
    Preload {
        keys: 450,
        padding: 10_000,
        batch: 100,
        ..Preload::default()
    }
}

fn stored(number: u32, modelled: Modelled) -> KeyValue {
    let revision = 2 + i64::from(number / layout().batch);
    KeyValue {
        key: Preload::key(number),
        create_revision: revision,
        mod_revision: revision,
        version: 1,
        value: layout().value(number, modelled),
        lease: 0,
    }
}

/// A cluster with the preload, and with several pages of other keys.
fn preloaded_cluster() -> Sim {
    let (mut sim, layout) = (Sim::new(), layout());
    sim.observations
        .push(ObservationRecord::Preload(layout.clone()));
    for first in (0..layout.keys).step_by(layout.batch as usize) {
        let KeyValue { key, value, .. } = stored(first, Modelled::Representative);
        sim.ask(
            Purpose::Setup,
            0,
            "m1",
            None,
            put(&key.to_string(), ""),
            End::Ok,
        );
        let response = Response::Txn(TxnResponse {
            header: sim.header("m1"),
            succeeded: true,
            responses: vec![TxnOpResponse::Put(Default::default())],
        });
        if let Some(ObservationRecord::Asked(asked)) = sim.observations.last_mut() {
            (asked.request, asked.outcome) =
                (layout.write([(first, value)]), Outcome::Ok { response });
        }
    }
    for store in sim.stores.values_mut() {
        let kvs = (0..layout.keys).map(|number| stored(number, Modelled::Exact));
        store.keys.extend(kvs.map(|kv| (kv.key.clone(), kv)));
    }
    for number in 0..60 {
        sim.client("m1", None, put(&format!("k/{number}"), "v"), ALL, End::Ok);
    }
    sim
}

fn serve(whole: &RangeResponse, page: &RangeRequest) -> RangeResponse {
    let mut response = whole.clone();
    let is_open = page.range_end.as_slice() == [0];
    response
        .kvs
        .retain(|kv| kv.key >= page.key && (is_open || kv.key < page.range_end));
    response.count = response.kvs.len() as i64;
    response.more = response.count > page.limit;
    response.kvs.truncate(page.limit as usize);
    response
}

/// Ends the run, with its final reads in pages.
fn record(sim: Sim) -> Recorded {
    let preloaded = Preloaded {
        layout: layout(),
        revision: 6,
    };
    let mut recorded = sim.finish();
    let records = &mut recorded.observations.list;
    for mut record in std::mem::take(records) {
        if let ObservationRecord::Asked(asked) = &mut record
            && let (Purpose::ConvergenceContent, Request::Range(range)) =
                (asked.purpose, &asked.request)
            && let Some(Response::Range(whole)) = asked.outcome.response()
        {
            let mut scan = Scan::new(asked.id, range, &preloaded);
            while let Some(request) = scan.next_request() {
                assert_eq!(
                    request.revision == 0,
                    scan.total.is_none(),
                    "later pages are pinned"
                );
                let page = scan.accept(serve(whole, &request)).unwrap();
                assert!(page.kvs.len() + page.digest.len() <= 32);
                records.push(ObservationRecord::Page(page));
            }
            asked.outcome = scan.finish();
        }
        records.push(record);
    }
    recorded.expand_large_data(None);
    recorded
}

fn violated(recorded: &Recorded) -> Vec<Guarantee> {
    let mut run = Run::of(recorded, About::default());
    let checks = checker::judge::judge(&mut run, &Default::default()).checks;
    let is_violated = |guarantee: &Guarantee| {
        let check = checks
            .iter()
            .find(|check| check.guarantee == *guarantee)
            .unwrap();
        assert!(
            matches!(check.verdict, Verdict::Holds | Verdict::Violated),
            "{check:?}"
        );
        check.verdict == Verdict::Violated
    };
    [Linearizable, Durable, Converges]
        .into_iter()
        .filter(is_violated)
        .collect()
}

#[test]
fn intact_preload_holds_with_one_key_per_batch() {
    let recorded = record(preloaded_cluster());
    assert_eq!(violated(&recorded), []);
    let preload = Run::of(&recorded, About::default()).preload().unwrap();
    assert_eq!((preload.modelled.len(), preload.digested), (5, 6 * 450));
}

#[test]
fn clients_may_read_and_overwrite_preloaded_keys() {
    let mut sim = preloaded_cluster();
    for request in [
        get("preload/000100"),
        get("preload/000150"),
        put("preload/000200", "new"),
        put("preload/000449", "new"),
    ] {
        sim.client("m2", None, request, ALL, End::Ok);
    }
    assert_eq!(violated(&record(sim)), []);
}

#[test]
fn lost_changed_and_extra_keys_are_violations() {
    fn victim(keys: &mut Keys) -> &mut KeyValue {
        keys.get_mut(&Preload::key(VICTIM)).unwrap()
    }
    let damages: [fn(&mut Keys); 7] = [
        |keys| drop(keys.remove(&Preload::key(VICTIM))),
        |keys| drop(keys.remove(&Preload::key(449))),
        |keys| drop(keys.split_off(&Preload::key(0))),
        |keys| victim(keys).value = "changed".into(),
        |keys| *victim(keys) = stored(VICTIM, Modelled::Representative),
        |keys| {
            keys.range_mut(Preload::key(0)..)
                .for_each(|(_, kv)| kv.value = "changed".into())
        },
        |keys| {
            let extra = KeyValue {
                key: "preload/000333x".into(),
                ..victim(keys).clone()
            };
            keys.insert(extra.key.clone(), extra);
        },
    ];
    let violated_by = |damage: fn(&mut Keys), members: usize| {
        let mut sim = preloaded_cluster();
        for store in sim.stores.values_mut().take(members) {
            damage(&mut store.keys);
        }
        violated(&record(sim))
    };
    for (index, damage) in damages.into_iter().enumerate() {
        assert_eq!(
            violated_by(damage, 1),
            [Linearizable, Durable, Converges],
            "{index}"
        );
        assert_eq!(violated_by(damage, 3), [Linearizable, Durable], "{index}");
    }
    assert_eq!(
        violated_by(|keys| victim(keys).version = 2, 1),
        [Linearizable, Converges]
    );
}

#[test]
fn later_segment_starts_with_the_keys_that_it_newly_touches() {
    let mut sim = Sim::new();
    let modelled = BTreeMap::from([
        (300, Modelled::Representative),
        (400, Modelled::Representative),
    ]);
    sim.observations.push(ObservationRecord::Preload(Preload {
        modelled,
        ..layout()
    }));
    // The last batch was never applied.
    for key in ["preload/000333", "preload/000420"] {
        sim.client("m1", None, get(key), ALL, End::Ok);
    }
    let mut carryover = Carryover::default();
    carryover
        .start
        .keys
        .push(stored(300, Modelled::Representative));
    sim.records().expand_large_data(Some(&mut carryover));
    let expected = [
        stored(300, Modelled::Representative),
        stored(333, Modelled::Exact),
        stored(334, Modelled::Representative),
    ];
    assert_eq!(carryover.start.keys, expected);
}
