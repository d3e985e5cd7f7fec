//! Removed members are compared by the revisions in their databases.

use checker::checks::{self, why_removed_members_are_uncompared};
use checker::history::{
    Effect, EffectKind, FileChange, FileEvent, ObservationRecord, StoredRevisions,
};
use checker::judge::{Options, judge};
use checker::run::{About, Conformance, Recorded, Run};
use checker::verdict::Guarantee::{Converges, Linearizable};
use checker::verdict::Verdict::{Holds, Violated};
use testkit::cluster::{End, Sim, get, put};

use crate::checks::{expect, says, step_records, strict_violations};

/// The values of the key `k` from revision 2 on.
const WRITTEN: &str = "abcdef";

/// A run that writes [`WRITTEN`] and removes m3. Each database has a first revision and its values.
fn with_databases(databases: &[(&str, i64, &str)]) -> Recorded {
    let mut sim = Sim::new();
    for value in WRITTEN.chars() {
        sim.put("m1", "k", &value.to_string());
    }
    sim.stores.remove("m3");
    sim.membership();
    let mut records = sim.finish();
    for (member, first, values) in databases {
        let mut list = StoredRevisions {
            first: *first,
            ..StoredRevisions::default()
        };
        let digest = |value| StoredRevisions::digest(b"k", Some(&[value]));
        list.digests = values.bytes().map(digest).collect();
        let effect = Effect::new(u64::MAX, member, EffectKind::StoredRevisions(list));
        let observations = &mut records.observations.list;
        observations.push(ObservationRecord::Effect(effect));
    }
    records
}

fn with_removed(first: i64, values: &str) -> Recorded {
    with_databases(&[
        ("m1", 2, WRITTEN),
        ("m2", 4, &WRITTEN[2..]),
        ("m3", first, values),
    ])
}

fn uncompared(records: &Recorded) -> Vec<String> {
    uncompared_in(&mut Run::of(records, About::default()))
}

fn uncompared_in(run: &mut Run<'_>) -> Vec<String> {
    let judgement = judge(run, &Options::default());
    let reasons = why_removed_members_are_uncompared(&judgement);
    reasons.into_iter().map(str::to_owned).collect()
}

#[test]
fn a_removed_member_may_stop_and_compact_at_any_revision() {
    for (first, values) in [(2, "abcdef"), (2, "ab"), (5, "de"), (0, "")] {
        let records = with_removed(first, values);
        expect(&records, Converges, Holds);
        assert_eq!(uncompared(&records), [""; 0]);
    }
}

#[test]
fn a_removed_member_with_another_write_has_diverged() {
    for (values, kind) in [
        ("abde", "revision behind"),
        ("abbcd", "revision ahead"),
        ("abxd", "content"),
        ("abx", "revision apart"),
    ] {
        let records = with_removed(2, values);
        let report = expect(&records, Converges, Violated);
        says(&report, &["m3, which was removed", "4 than m1 and m2"]);
        assert_eq!(report.findings[0].odd, ["m3"]);
        assert_eq!(strict_violations(&records, Converges), [kind]);
    }
}

#[test]
fn a_removed_member_that_lacks_a_later_change_of_a_revision_has_diverged() {
    let mut records = with_removed(2, WRITTEN);
    for record in &mut records.observations.list {
        if let ObservationRecord::Effect(effect) = record
            && let EffectKind::StoredRevisions(list) = &mut effect.effect
        {
            list.checksums.clone_from(&list.digests);
            if effect.member == "m3" {
                list.checksums[2] += 1;
            }
        }
    }
    let report = expect(&records, Converges, Violated);
    says(&report, &["m3, which was removed", "4 than m1 and m2"]);
    assert_eq!(strict_violations(&records, Converges), ["content"]);
}

#[test]
fn acknowledged_puts_stand_in_for_compacted_revisions() {
    for (values, verdict) in [("abc", Holds), ("ac", Violated)] {
        let records = with_databases(&[("m1", 7, "f"), ("m2", 7, "f"), ("m3", 2, values)]);
        let about = About {
            clients: true,
            ..About::default()
        };
        let mut run = Run::of(&records, about);
        run.conformance = Conformance::full();
        assert_eq!(checks::one(&run, Converges).unwrap().verdict, verdict);
        assert_eq!(uncompared_in(&mut run), [""; 0]);
    }
}

#[test]
fn a_member_that_cannot_be_compared_is_a_gap() {
    let mut forced = with_removed(2, "abx");
    let step = step_records("force_new_cluster", 500_000_000, 600_000_000);
    forced.faults.list.extend(step);
    let mut damaged = with_removed(2, "abx");
    let damage = FileEvent::new(1, "m3", FileChange::DamagedDatabase);
    let observations = &mut damaged.observations.list;
    observations.push(ObservationRecord::Files(damage));
    for (records, why) in [
        (with_databases(&[]), "the run has no record of the database"),
        (
            with_databases(&[("m1", 7, "f"), ("m3", 2, "ab")]),
            "the final members have none of the revisions",
        ),
        (
            with_databases(&[("m1", 3, "bcdef"), ("m3", 2, "ab")]),
            "the final members have compacted some of the revisions",
        ),
        (forced, "the cluster was replaced"),
        (damaged, "a step altered members' files"),
    ] {
        let report = expect(&records, Converges, Holds);
        assert!(report.summary.contains(why), "{}", report.summary);
        assert_eq!(uncompared(&records), [why]);
    }
}

#[test]
fn the_stale_reads_of_a_removed_member_are_not_blamed_on_the_other() {
    let mut sim = Sim::new();
    sim.stores.remove("m3");
    sim.client("m1", None, put("k", "old"), &["m1", "m2"], End::Ok);
    let stale = sim.stores.remove("m2").unwrap();
    sim.membership();
    sim.stores.insert("m2", stale);
    sim.client("m1", None, put("k", "new"), &["m1"], End::Ok);
    for member in ["m1", "m2"].repeat(5) {
        sim.client(member, None, get("k"), &[], End::Ok);
    }
    sim.stores.remove("m2");
    let records = sim.finish();
    let judgement = judge(
        &mut Run::of(&records, About::default()),
        &Options::default(),
    );
    let mut checks = judgement.checks.iter();
    let check = checks
        .find(|check| check.guarantee == Linearizable)
        .unwrap();
    assert_eq!(check.verdict, Violated);
    assert!(!check.findings[0].odd.contains(&"m1".to_owned()));
}
