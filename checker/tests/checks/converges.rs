use checker::history::{
    Bytes, ErrorOrigin, HashKvResponse, ObservationRecord, Outcome, Purpose, Response,
};
use checker::run::Recorded;
use checker::verdict::CheckReport;
use checker::verdict::Guarantee::Converges;
use checker::verdict::Verdict::{Holds, Inconclusive, NotRun, Violated};

use crate::checks::{expect, says};
use testkit::cluster::{ALL, DENIED, End, Sim, everything, put, status};

fn drop_asked(records: &mut Recorded, purpose: Purpose, member: &str) {
    records.observations.list.retain(|record| match record {
        ObservationRecord::Asked(asked) => asked.purpose != purpose || asked.member != member,
        _ => true,
    });
}

fn each_answer(
    records: &mut Recorded,
    purpose: Purpose,
    member: &str,
    edit: impl Fn(&mut Outcome),
) {
    for record in &mut records.observations.list {
        if let ObservationRecord::Asked(asked) = record
            && asked.purpose == purpose
            && asked.member == member
        {
            edit(&mut asked.outcome);
        }
    }
}

fn each_hash(records: &mut Recorded, member: &str, edit: impl Fn(&mut HashKvResponse)) {
    each_answer(records, Purpose::ConvergenceHash, member, |outcome| {
        if let Outcome::Ok {
            response: Response::HashKv(answer),
        } = outcome
        {
            edit(answer);
        }
    });
}

/// Simulates etcd #13883: a follower rejects writes that the other members apply.
fn stale_permissions() -> Sim {
    let mut sim = Sim::new();
    while sim.stores["m1"].revision < 120 {
        let value = format!("v{}", sim.now);
        sim.put("m1", "a/1", &value);
    }
    for index in 0..5 {
        sim.client(
            "m1",
            Some("alice"),
            put("b1", &format!("b-{index}")),
            &["m1", "m3"],
            End::Ok,
        );
    }
    while sim.stores["m1"].revision < 126 {
        sim.put("m1", "a/2", "last");
    }
    sim
}

#[test]
fn member_that_skipped_writes_is_reported_with_its_revision_lag() {
    let records = stale_permissions().finish();
    let report = expect(&records, Converges, Violated);
    says(
        &report,
        &[
            "m2 is at revision 124",
            "m1 and m3 at 129",
            "5 revisions behind",
        ],
    );
    assert_eq!(report.findings[0].members, ["m2"]);
    let all: Vec<_> = report.findings.iter().map(|f| f.title.as_str()).collect();
    assert!(
        all.iter().any(|t| t.contains("hash")),
        "the hash is reported as well: {all:?}"
    );
    assert!(
        all.iter().any(|t| t.contains("different content")),
        "and the content: {all:?}"
    );
    let content = report
        .findings
        .iter()
        .find(|f| f.title.contains("different content"))
        .unwrap();
    assert_eq!(content.keys.first().map(String::as_str), Some("a/2"));
    assert!(
        content
            .explanation
            .iter()
            .any(|l| l.starts_with("b1: m2 has nothing")),
        "{content:?}"
    );
}

#[test]
fn a_member_that_repeated_writes_is_ahead() {
    let mut sim = Sim::new();
    sim.put("m1", "k", "v");
    sim.stores.get_mut("m3").unwrap().put("k", "v", 0);
    let report = expect(&sim.finish(), Converges, Violated);
    says(&report, &["m3", "1 revision ahead", "m1 and m2"]);
}

#[test]
fn two_diverged_members_do_not_identify_the_faulty_one() {
    let mut sim = Sim::new();
    sim.stores.remove("m3");
    sim.membership();
    sim.client("m1", None, put("k", "v"), &["m1"], End::Ok);
    let report = expect(&sim.finish(), Converges, Violated);
    assert!(
        report.findings[0]
            .explanation
            .iter()
            .any(|line| line.contains("does not identify the faulty one"))
    );
}

#[test]
fn different_contents_at_equal_revisions_are_reported() {
    let mut sim = Sim::new();
    sim.put("m1", "k", "v");
    sim.stores
        .get_mut("m2")
        .unwrap()
        .keys
        .get_mut(&Bytes::from("k"))
        .unwrap()
        .version = 9;
    let mut records = sim.finish();
    for member in ALL {
        drop_asked(&mut records, Purpose::ConvergenceHash, member);
    }
    let report = expect(&records, Converges, Violated);
    says(
        &report,
        &["m2", "different content", "1 key differs", "first k"],
    );
    assert_eq!(
        report.findings.len(),
        5,
        "the missing hashes are reported as well: {report:#?}"
    );
    let own_checks = |report: &CheckReport| report.findings[4].title.clone();
    assert!(own_checks(&report).starts_with("the store did not detect the divergence"));

    each_answer(&mut records, Purpose::ConvergenceStatus, "m3", |outcome| {
        if let Outcome::Ok {
            response: Response::Status(status),
        } = outcome
        {
            status.errors = vec!["memberID:1 alarm:CORRUPT ".to_owned()];
        }
    });
    let report = expect(&records, Converges, Violated);
    assert!(own_checks(&report).starts_with("the store's own corruption check detected this"));
}

#[test]
fn hash_mismatch_alone_is_a_violation() {
    let mut sim = Sim::new();
    sim.put("m1", "k", "v");
    let mut records = sim.finish();
    each_hash(&mut records, "m3", |answer| answer.hash ^= 1);
    says(
        &expect(&records, Converges, Violated),
        &["m3", "hash", "m1 and m2"],
    );
}

#[test]
fn hash_mismatch_after_a_compaction_must_persist_to_be_a_violation() {
    let differ = |apart: u64| {
        let mut sim = Sim::new();
        sim.compacted = 2;
        sim.put("m1", "k", "v");
        sim.liveness();
        sim.statuses();
        sim.hashes(0);
        sim.now += apart;
        sim.hashes(1);
        sim.contents();
        sim.stop();
        let mut records = sim.records();
        each_hash(&mut records, "m3", |answer| answer.hash ^= 1);
        records
    };
    says(
        &expect(&differ(0), Converges, Inconclusive),
        &["unfinished compaction"],
    );
    expect(&differ(2_000_000_000), Converges, Violated);
}

#[test]
fn compacted_revisions_must_agree() {
    let mut records = Sim::new().finish();
    each_hash(&mut records, "m1", |answer| answer.compact_revision = 1);
    says(
        &expect(&records, Converges, Violated),
        &["m1 is compacted up to revision 1"],
    );
}

/// See `hashStorage.HashByRev` in etcd 3.7.4: a compaction caches its hash unless it is
/// interrupted.
#[test]
fn cached_hash_may_report_the_previous_compact_revision() {
    let mut sim = Sim::new();
    sim.put("m1", "k", "v");
    sim.liveness();
    sim.statuses();
    sim.compacted = sim.stores["m1"].revision;
    sim.hashes(0);
    sim.contents();
    sim.stop();
    let mut records = sim.records();
    each_hash(&mut records, "m1", |answer| answer.compact_revision = 1);
    expect(&records, Converges, Holds);
}

#[test]
fn missing_status_hash_or_contents_is_inconclusive_with_a_reason() {
    for purpose in [
        Purpose::ConvergenceStatus,
        Purpose::ConvergenceHash,
        Purpose::ConvergenceContent,
    ] {
        let mut records = Sim::new().finish();
        each_answer(&mut records, purpose, "m2", |outcome| {
            *outcome = End::Error(DENIED).outcome(|| unreachable!());
        });
        says(
            &expect(&records, Converges, Inconclusive),
            &["m2", "permission denied"],
        );
        let mut records = Sim::new().finish();
        drop_asked(&mut records, purpose, "m2");
        expect(&records, Converges, Inconclusive);
    }
    let mut records = Sim::new().finish();
    records.observations.list.truncate(8);
    expect(&records, Converges, Inconclusive);
}

#[test]
fn members_at_different_applied_indexes_are_not_compared() {
    let mut sim = Sim::new();
    sim.put("m1", "k", "v");
    sim.liveness();
    sim.client("m1", None, put("k2", "v"), &["m1", "m2"], End::Ok);
    *sim.applied.get_mut("m3").unwrap() -= 1;
    sim.judge_state();
    let report = expect(&sim.records(), Converges, Inconclusive);
    says(&report, &["m3 at", "m1 and m2 at"]);
}

#[test]
fn members_at_the_same_applied_index_are_compared_while_a_third_lags() {
    let mut sim = Sim::new();
    sim.client("m1", None, put("k", "v"), &["m1"], End::Ok);
    *sim.applied.get_mut("m3").unwrap() -= 1;
    let report = expect(&sim.finish(), Converges, Violated);
    assert!(
        report
            .findings
            .iter()
            .any(|f| f.title.contains("never became equal"))
    );
}

#[test]
fn member_that_is_still_applying_is_inconclusive() {
    let mut sim = Sim::new();
    sim.liveness();
    for round in 0..2 {
        for member in ALL {
            sim.ask(
                Purpose::ConvergenceStatus,
                round,
                member,
                None,
                status(),
                End::Ok,
            );
        }
        sim.put("m1", "k", "v");
    }
    sim.hashes(0);
    sim.contents();
    sim.stop();
    says(
        &expect(&sim.records(), Converges, Inconclusive),
        &["still changing"],
    );
}

#[test]
fn learners_may_reject_hash_requests_and_removed_members_may_lag() {
    let mut sim = Sim::new();
    sim.learners.insert("m3");
    sim.membership();
    expect(&sim.finish(), Converges, Holds);

    let mut sim = Sim::new();
    sim.client("m1", None, put("k", "v"), &["m1", "m2"], End::Ok);
    let stale = sim.stores.remove("m3").unwrap();
    sim.membership();
    sim.stores.insert("m3", stale);
    expect(&sim.finish(), Converges, Holds);
}

#[test]
fn future_revision_error_from_a_diverged_member_adds_no_finding() {
    let mut records = stale_permissions().finish();
    each_answer(&mut records, Purpose::ConvergenceHash, "m2", |outcome| {
        *outcome = Outcome::Error {
            code: 11,
            message: "etcdserver: mvcc: required revision is a future revision".into(),
            origin: ErrorOrigin::Server,
        };
    });
    let report = expect(&records, Converges, Violated);
    assert!(
        report.findings.iter().all(|f| !f.title.contains("future")),
        "{report:#?}"
    );
}

#[test]
fn check_is_skipped_for_a_single_member() {
    let mut sim = Sim::new();
    sim.stores.retain(|name, _| *name == "m1");
    sim.membership();
    expect(&sim.finish(), Converges, NotRun);
}

#[test]
fn serializable_and_linearizable_contents_of_a_member_must_agree() {
    let mut sim = Sim::new();
    sim.put("m1", "k", "v");
    sim.liveness();
    sim.judge_state();
    sim.stores.get_mut("m2").unwrap().keys.clear();
    sim.ask(
        Purpose::ConvergenceContent,
        1,
        "m2",
        None,
        everything(false),
        End::Ok,
    );
    says(
        &expect(&sim.records(), Converges, Violated),
        &["m2's serializable", "linearizable"],
    );
}
