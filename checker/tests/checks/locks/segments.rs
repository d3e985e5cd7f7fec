//! Locks that are held or requested across the segments of a long run.

use checker::history::KeyValue;
use checker::run::{About, Recorded};
use checker::verdict::Guarantee::{Linearizable, Locks};
use checker::verdict::Verdict::Holds;
use testkit::builder::{Error, Unknown, get, got, header, kv, leased, revoke, revoked};
use testkit::cluster::MS;

use super::{Script, done, lock, locked, unlock};
use crate::checks::segmented::{agree, boundary, counted};

fn first_key() -> KeyValue {
    leased(kv("n/1", "", 2, 2, 1), 1)
}

/// The records with two boundaries after 50 ms.
fn sealed(script: &Script, revision: i64, keys: &[KeyValue], leases: &[i64]) -> Recorded {
    let mut records = script.records();
    for at in [50, 55] {
        records.observations.list.extend(boundary(
            at * MS,
            header(revision),
            keys.to_vec(),
            leases,
        ));
    }
    records
}

#[test]
fn a_holder_excludes_others_in_later_segments() {
    let held = Script::new().send(10, lock(1), locked(1, 2));
    let released = held.send(60, unlock(1), done(3));
    for (script, problems) in [(held, &["two-holders"][..]), (released, &[])] {
        let script = script.send(70, lock(2), locked(2, 4));
        let reports = agree(
            &sealed(&script, 2, &[first_key()], &[1, 2]),
            Locks,
            problems,
        );
        assert_eq!(counted(&reports, "holder"), [2, 0]);
    }
}

#[test]
fn fencing_revisions_and_revocations_are_remembered() {
    let released = Script::new()
        .send(10, lock(1), locked(1, 2))
        .send(20, revoke(1), revoked(3));
    for (lease, fence, problems) in [
        (2, 4, &[][..]),
        (2, 2, &["fencing"]),
        (1, 4, &["lock-state"]),
    ] {
        let script = released.send(70, lock(lease), locked(lease, fence));
        agree(&sealed(&script, 3, &[], &[2]), Locks, problems);
    }
}

#[test]
fn a_call_with_an_unknown_outcome_may_create_its_key_in_a_later_segment() {
    for outcome in [Unknown, Error(14, "etcdserver: request timed out")] {
        let script =
            Script::new()
                .send(10, lock(1), outcome)
                .send(70, get("n/1"), got(2, &[first_key()]));
        let mut records = sealed(&script, 1, &[], &[1, 2]);
        records
            .observations
            .list
            .extend(boundary(80 * MS, header(2), vec![first_key()], &[1, 2]));
        let judgements = testkit::segments::judge_segments(&records, &About::default());
        let report = &judgements[2].checks[0];
        assert_eq!(
            (report.guarantee, report.verdict),
            (Linearizable, Holds),
            "{report:?}"
        );
    }
}
