//! The key-value checks across boundaries, on scripted runs.

use checker::history::{ObservationRecord, Outcome, Request, Response, StartState};
use checker::linearizable::{self, Options};
use checker::run::About;
use checker::verdict::Guarantee::{Converges, Durable, Linearizable, RefusedHasNoEffect};
use checker::verdict::Verdict::{Holds, Inconclusive, Violated};
use checker::verdict::{Guarantee, Verdict};
use testkit::cluster::{ALL, DENIED, End, MS, Sim, delete, everything_at, get, put, put_lease};
use testkit::segments::judge_segments;

use super::report;

/// Ends the run with a boundary, and asserts the verdicts of its last segment.
#[track_caller]
fn expect(mut sim: Sim, expected: &[(Guarantee, Verdict)]) {
    sim.put("m1", "last", "last");
    sim.boundary();
    let mut judgements = judge_segments(&sim.records(), &About::default());
    let last = judgements.pop().unwrap();
    assert!(
        judgements
            .iter()
            .all(|earlier| earlier.broken().next().is_none()),
        "{judgements:#?}"
    );
    for (guarantee, verdict) in expected {
        let check = report(&last, *guarantee);
        assert_eq!(check.verdict, *verdict, "{check:#?}");
    }
}

/// A run in its third segment, in whose first `k` was put and these requests failed without an effect.
fn after_failures(end: End, requests: impl IntoIterator<Item = Request>) -> Sim {
    let mut sim = Sim::new();
    sim.put("m1", "k", "first");
    for request in requests {
        sim.client("m1", None, request, &[], end);
    }
    sim.boundary();
    sim.boundary();
    sim
}

/// Like [`after_failures`], with so many later timeouts that this request is dropped.
fn after_dropping(request: Request) -> Sim {
    let later = (0..600).map(|index| put("other", &index.to_string()));
    after_failures(End::Timeout, [request].into_iter().chain(later))
}

#[test]
fn a_timed_out_write_takes_effect_at_most_once() {
    for write in [put("k", "late"), delete("k")] {
        for (times, verdict) in [(1, Holds), (2, Violated)] {
            let mut sim = after_failures(End::Timeout, [write.clone()]);
            for time in 0..times {
                sim.put("m1", "k", &time.to_string());
                sim.boundary();
                sim.apply(&write, ALL);
                sim.client("m1", None, get("k"), &[], End::Ok);
            }
            expect(sim, &[(Linearizable, verdict), (Durable, verdict)]);
        }
    }
}

#[test]
fn a_dropped_write_that_takes_effect_is_inconclusive() {
    for write in [put("k", "late"), delete("k")] {
        let mut sim = after_dropping(write.clone());
        sim.apply(&write, ALL);
        expect(
            sim,
            &[(Linearizable, Inconclusive), (Durable, Inconclusive)],
        );
    }
}

#[test]
fn dropped_writes_excuse_no_other_violation() {
    let mut invented = after_dropping(put("k", "late"));
    invented.apply(&put("k", "invented"), ALL);
    expect(invented, &[(Linearizable, Violated), (Durable, Violated)]);

    let mut lost = after_dropping(delete("k"));
    lost.apply(&put("other", "599"), ALL);
    lost.put("m1", "other", "overwritten");
    lost.put("m1", "k", "second");
    lost.stores.get_mut("m2").unwrap().keys.remove(&"k".into());
    expect(lost, &[(Linearizable, Violated), (Durable, Violated)]);
}

#[test]
fn an_inherited_key_must_not_vanish_or_change() {
    for vanishes in [true, false] {
        let mut sim = after_failures(End::Timeout, []);
        sim.stores.get_mut("m3").unwrap().keys.retain(|_, kv| {
            kv.value = "changed".into();
            !vanishes
        });
        expect(sim, &[(Durable, Violated), (Converges, Violated)]);
    }
}

#[test]
fn only_a_read_that_began_before_a_write_may_miss_it() {
    for (began, verdict) in [(0, Holds), (1, Violated), (2, Violated)] {
        let mut sim = after_dropping(delete("k"));
        let (old, mut read) = (sim.stores.clone(), 0);
        for step in 0..3 {
            if step == began {
                read = sim.invoke("m2", None, get("k"));
            }
            match step {
                0 => drop(sim.put("m1", "k", "second")),
                _ => sim.boundary(),
            }
        }
        let new = std::mem::replace(&mut sim.stores, old);
        sim.end(read, "m2", &get("k"), End::Ok);
        sim.stores = new;
        expect(sim, &[(Linearizable, verdict)]);
    }
}

#[test]
fn a_read_of_an_earlier_segment_must_return_its_keys() {
    let mut sim = after_failures(End::Timeout, []);
    sim.put("m1", "k", "second");
    sim.boundary();
    // The simulated member ignores the revision.
    sim.client("m1", None, everything_at(false, 2), &[], End::Ok);
    expect(sim, &[(Linearizable, Violated)]);
}

#[test]
fn an_inherited_lease_expires_only_after_its_ttl() {
    for (seconds, verdict) in [(61, Holds), (30, Violated)] {
        let mut sim = Sim::new();
        sim.client(
            "m1",
            None,
            Request::LeaseGrant { id: 7, ttl: 60 },
            ALL,
            End::Ok,
        );
        sim.client("m1", None, put_lease("k", "leased", 7), ALL, End::Ok);
        sim.boundary();
        sim.boundary();
        sim.now += seconds * 1000 * MS;
        sim.apply(&delete("k"), ALL);
        expect(sim, &[(Linearizable, verdict), (Durable, verdict)]);
    }
}

#[test]
fn a_rejected_write_must_not_appear_in_a_later_segment() {
    let mut sim = after_failures(End::Error(DENIED), [put("k", "rejected")]);
    sim.apply(&put("k", "rejected"), ALL);
    expect(sim, &[(RefusedHasNoEffect, Violated)]);
}

#[test]
fn memory_does_not_depend_on_the_start_revision() {
    let revision = 1 << 50;
    let mut sim = Sim::new();
    sim.stores
        .values_mut()
        .for_each(|store| store.revision = revision);
    sim.client("m1", None, put("k", "unknown"), ALL, End::Timeout);
    sim.put("m1", "k", "acknowledged");
    let start = [ObservationRecord::Start(Box::new(StartState {
        at: 1,
        revision,
        ..StartState::default()
    }))];
    // Without a budget for the search, only the fast path can succeed.
    for (fast_path, steps_max) in [(true, 0), (false, 100)] {
        let options = Options {
            fast_path,
            steps_max,
            ..Options::default()
        };
        assert_eq!(
            linearizable::report(&sim.history, &start, &options)
                .0
                .verdict,
            Holds
        );
    }
}

#[test]
fn an_unconfirmed_hash_difference_is_excused_only_among_faults() {
    for (healed, expected) in [(false, Holds), (true, Inconclusive)] {
        let mut sim = Sim::new();
        sim.put("m1", "k", "first");
        sim.boundary();
        let mut records = sim.records();
        for record in &mut records.observations.list {
            match record {
                ObservationRecord::Boundary(boundary) => boundary.healed = healed,
                ObservationRecord::Asked(asked) => {
                    if let Outcome::Ok {
                        response: Response::HashKv(hash),
                    } = &mut asked.outcome
                    {
                        hash.compact_revision = 1;
                        hash.hash ^= u32::from(asked.member == "m1");
                    }
                }
                _ => {}
            }
        }
        let judgements = judge_segments(&records, &About::default());
        assert_eq!(report(&judgements[0], Converges).verdict, expected);
    }
}
