//! A WAL entry is evidence of who revoked a lease, and a deposed leader's revocation explains only what it causes.

use checker::history::{DefectSymptom, Request};
use checker::judge::{Options, judge};
use checker::known::{Frequency, KnownBug, Signature};
use checker::run::{About, Run, WalEntry};
use checker::verdict::{Exit, Guarantee, Judgement};
use testkit::builder::put_lease;
use testkit::cluster::{ALL, End, Sim, get};

const LEASE: i64 = 7;

/// A run in which the lease's key disappears at once, without a request. Also returns the entry that did it.
fn with_lost_lease(proposer: &str) -> (Sim, WalEntry) {
    let mut sim = Sim::new();
    sim.client(
        "m2",
        None,
        Request::LeaseGrant { id: LEASE, ttl: 60 },
        ALL,
        End::Ok,
    );
    sim.client("m2", None, put_lease("k", "v", LEASE), ALL, End::Ok);
    sim.apply(&Request::LeaseRevoke { id: LEASE }, ALL);
    let entry = WalEntry {
        index: sim.index,
        term: sim.header("m1").raft_term,
        revoked_lease: Some(LEASE),
        revision: Some(sim.stores["m1"].revision),
        proposer: Some(proposer.into()),
        leader: Some("m1".into()),
        has_proposer_led: true,
        ..WalEntry::default()
    };
    sim.client("m2", None, get("k"), &[], End::Ok);
    (sim, entry)
}

fn judged(sim: Sim, wal: Vec<WalEntry>) -> Judgement {
    let bug = KnownBug {
        name: "deposed".into(),
        title: String::new(),
        state: String::new(),
        breaks: vec![
            Guarantee::Linearizable,
            Guarantee::Durable,
            Guarantee::Lease,
        ],
        shows: vec![Signature::of_defect(DefectSymptom::RevokedWhenDeposed, &[])],
        here: Frequency::Unknown,
        marks: Vec::new(),
        own_build: None,
    };
    let records = sim.finish();
    let mut run = Run::of(&records, About::default());
    run.wal = wal;
    judge(
        &mut run,
        &Options {
            bugs: vec![bug],
            ..Options::default()
        },
    )
}

fn explanation(judgement: &Judgement) -> String {
    let findings = judgement.checks.iter().flat_map(|check| &check.findings);
    findings
        .flat_map(|finding| &finding.explanation)
        .cloned()
        .collect()
}

#[test]
fn a_deposed_leaders_revocation_is_its_bug() {
    let (sim, entry) = with_lost_lease("m3");
    let judgement = judged(sim, vec![entry]);
    assert_eq!(Exit::of(judgement.exit), Exit::Known, "{judgement:#?}");
    assert!(
        explanation(&judgement).contains("m3 proposed it while m1 led"),
        "{judgement:#?}"
    );
}

#[test]
fn without_a_deposed_leader_the_loss_is_new() {
    let (sim, entry) = with_lost_lease("m1");
    let judgement = judged(sim, vec![entry]);
    assert_eq!(
        (Exit::of(judgement.exit), judgement.known.len()),
        (Exit::Violated, 0)
    );
    assert!(
        explanation(&judgement).contains("m1 proposed it as the leader"),
        "{judgement:#?}"
    );

    let judgement = judged(with_lost_lease("m3").0, Vec::new());
    assert_eq!(
        (Exit::of(judgement.exit), judgement.known.len()),
        (Exit::Violated, 0)
    );
    assert!(
        explanation(&judgement).contains("No acknowledged write made revision 3"),
        "{judgement:#?}"
    );
}

#[test]
fn a_violation_that_the_revocation_does_not_cause_stays_new() {
    let (mut sim, entry) = with_lost_lease("m3");
    sim.read_that_goes_back("m2");
    let judgement = judged(sim, vec![entry]);
    assert_eq!(Exit::of(judgement.exit), Exit::Violated, "{judgement:#?}");
    assert_eq!(judgement.known.len(), 1);
}
