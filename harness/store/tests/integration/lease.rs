//! Granting, renewing and expiring leases, and reloading them after a restart.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use store::Error;
use store::backend::{self, Backend};
use store::bugs::{Bug, Bugs};
use store::lease::{Lessor, MAX_TTL};

use crate::support::clock::{self, TICK};

const SECOND: Duration = Duration::from_secs(1);
const NONE: [i64; 0] = [];

struct Database {
    _directory: tempfile::TempDir,
    backend: Backend,
}

fn database() -> Database {
    let directory = tempfile::tempdir().unwrap();
    let options = backend::Options {
        batch_interval: Duration::from_millis(100),
        batch_limit: 10_000,
        bugs: Bugs::default(),
    };
    let backend = Backend::open(&directory.path().join("db"), options).unwrap();
    Database {
        _directory: directory,
        backend,
    }
}

impl Database {
    fn lessor(&self, bugs: Bugs) -> Lessor {
        Lessor::open(&self.backend, 1, bugs).with_clock(clock::now)
    }

    fn leading(&self, bugs: Bugs) -> Lessor {
        let lessor = self.lessor(bugs);
        lessor.promote(Duration::ZERO);
        lessor
    }

    fn grant(&self, lessor: &Lessor, id: i64, ttl: i64) -> Result<i64, Error> {
        lessor.grant(&mut self.backend.batch(), id, ttl)
    }
}

/// Advances the clock by `delay`, and returns the leases that become due at exactly that time.
#[track_caller]
fn due_after(lessor: &Lessor, delay: Duration) -> Vec<i64> {
    clock::advance_almost(delay);
    assert_eq!(lessor.expired(100), NONE, "reported too early");
    clock::advance(TICK);
    lessor.expired(100)
}

fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// The result of a renewal that must not wait.
#[track_caller]
fn renew(lessor: &Lessor, id: i64) -> Result<i64, Error> {
    match poll(pin!(lessor.renew(id))) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the renewal of lease {id} waits"),
    }
}

#[test]
fn grant_validates_its_arguments_and_applies_the_minimum_ttl() {
    let database = database();
    let lessor = Lessor::open(&database.backend, 5, Bugs::default());
    let grant = |id, ttl| database.grant(&lessor, id, ttl);
    assert_eq!(grant(0, 10), Err(Error::LeaseNotFound));
    assert_eq!(grant(1, MAX_TTL + 1), Err(Error::LeaseTtlTooLarge));
    assert_eq!(grant(1, MAX_TTL), Ok(MAX_TTL));
    assert_eq!(grant(1, 10), Err(Error::LeaseExist));
    assert_eq!(grant(2, 4), Ok(5));
    assert_eq!(grant(-3, -7), Ok(5));
    assert!(lessor.exists(-3) && !lessor.exists(3));
}

#[test]
fn a_key_belongs_to_one_lease() {
    let database = database();
    let lessor = database.lessor(Bugs::default());
    database.grant(&lessor, 1, 10).unwrap();
    database.grant(&lessor, 2, 10).unwrap();
    for key in [&b"b"[..], b"a", b"c"] {
        lessor.attach(1, key);
    }
    lessor.attach(2, b"b");
    lessor.attach(9, b"a");
    lessor.detach(2, b"c");
    assert_eq!(lessor.keys(1), Ok(vec![b"a".to_vec(), b"c".to_vec()]));
    assert_eq!(lessor.keys(2), Ok(vec![b"b".to_vec()]));
    assert_eq!(lessor.keys(9), Err(Error::LeaseNotFound));
    lessor.detach(1, b"c");
    let leases = [&b"a"[..], b"b", b"c"].map(|key| lessor.lease_of(key));
    assert_eq!(leases, [1, 2, 0]);
    lessor.remove(&mut database.backend.batch(), 1);
    assert_eq!(lessor.lease_of(b"a"), 0);
    assert!(!lessor.exists(1));
}

#[test]
fn leases_survive_a_restart_without_their_attached_keys() {
    let database = database();
    let lessor = database.lessor(Bugs::default());
    for id in [7, -2, 1] {
        database.grant(&lessor, id, 100).unwrap();
    }
    lessor.attach(7, b"a");
    lessor.remove(&mut database.backend.batch(), 1);
    let again = Lessor::open(&database.backend, 200, Bugs::default());
    assert_eq!(again.ids(), [-2, 7]);
    assert_eq!(again.keys(7), Ok(Vec::new()));
    again.promote(Duration::ZERO);
    assert_eq!(again.standing(7).unwrap().granted_ttl, 200);
}

#[test]
fn only_the_leader_reports_the_remaining_ttl() {
    let database = database();
    let lessor = database.lessor(Bugs::default());
    database.grant(&lessor, 1, 100).unwrap();
    assert_eq!(lessor.standing(1), Err(Error::LeaderChanged));
    assert_eq!(lessor.standing(2), Err(Error::LeaseNotFound));
    lessor.promote(Duration::from_secs(10));
    database.grant(&lessor, 3, 50).unwrap();
    lessor.attach(1, b"k");
    let standing = lessor.standing(1).unwrap();
    assert_eq!(standing.granted_ttl, 100);
    assert_eq!(standing.remaining_ttl, 110);
    assert_eq!(standing.keys, [b"k"]);
    assert_eq!(lessor.standing(3).unwrap().remaining_ttl, 50);
    assert_eq!(lessor.ids(), [3, 1], "by expiry");
    lessor.demote();
    assert_eq!(lessor.standing(1), Err(Error::LeaderChanged));
    assert_eq!(lessor.ids(), [1, 3]);
}

#[test]
fn remaining_ttl_is_rounded_towards_zero() {
    let database = database();
    let lessor = database.leading(Bugs::default());
    database.grant(&lessor, 1, 2).unwrap();
    let remaining = || lessor.standing(1).unwrap().remaining_ttl;
    // At each whole second: the remaining TTL one tick before it, at it, and one tick after it.
    clock::advance_almost(SECOND);
    for expected in [[1, 1, 0], [0, 0, 0], [0, -1, -1]] {
        let before = remaining();
        clock::advance(TICK);
        let at = remaining();
        clock::advance(TICK);
        assert_eq!([before, at, remaining()], expected);
        clock::advance(SECOND.saturating_sub(2 * TICK));
    }
}

#[test]
fn expired_lease_is_reported_repeatedly_until_revoked() {
    let database = database();
    let lessor = database.leading(Bugs::default());
    database.grant(&lessor, 1, 1).unwrap();
    database.grant(&lessor, 2, 100).unwrap();
    assert_eq!(due_after(&lessor, SECOND), [1]);
    assert_eq!(due_after(&lessor, 3 * SECOND), [1]);
    lessor.remove(&mut database.backend.batch(), 1);
    assert_eq!(due_after(&lessor, 3 * SECOND), NONE);
}

#[test]
fn leases_expire_only_on_the_leader_and_are_extended_on_promotion() {
    let database = database();
    let lessor = database.leading(Bugs::default());
    database.grant(&lessor, 1, 1).unwrap();
    lessor.demote();
    assert_eq!(renew(&lessor, 1), Err(Error::NotLeader));
    assert_eq!(due_after(&lessor, 100 * SECOND), NONE);
    lessor.promote(Duration::from_millis(500));
    assert_eq!(due_after(&lessor, Duration::from_millis(1500)), [1]);
}

#[test]
fn expired_leases_are_returned_oldest_first_up_to_the_limit() {
    let database = database();
    let lessor = database.leading(Bugs::default());
    for id in [3, 1, 2] {
        database.grant(&lessor, id, 1).unwrap();
        clock::advance(TICK);
    }
    clock::advance(SECOND);
    assert_eq!(lessor.expired(2), [3, 1]);
    assert_eq!(lessor.expired(2), [2]);
    assert_eq!(lessor.expired(2), NONE);
}

#[test]
fn a_lease_that_is_renewed_does_not_expire() {
    let database = database();
    let lessor = database.leading(Bugs::default());
    database.grant(&lessor, 1, 2).unwrap();
    for _ in 0..3 {
        clock::advance_almost(2 * SECOND);
        assert_eq!(lessor.expired(100), NONE);
        assert_eq!(renew(&lessor, 1), Ok(2));
    }
    assert_eq!(due_after(&lessor, 2 * SECOND), [1]);
}

#[test]
fn planted_early_expiry_reports_a_renewed_lease_at_its_first_deadline() {
    let database = database();
    let lessor = database.leading(Bugs::default().with(Bug::EarlyExpiry));
    database.grant(&lessor, 1, 2).unwrap();
    clock::advance(SECOND);
    assert_eq!(renew(&lessor, 1), Ok(2));
    assert_eq!(due_after(&lessor, SECOND), [1]);
    assert_eq!(renew(&lessor, 1), Ok(2));
    assert_eq!(due_after(&lessor, 2 * SECOND), NONE);
}

#[test]
fn renewal_of_an_expired_lease_waits_for_its_revocation() {
    let database = database();
    let lessor = database.leading(Bugs::default());
    for id in [1, 2] {
        database.grant(&lessor, id, 1).unwrap();
    }
    assert_eq!(renew(&lessor, 3), Err(Error::LeaseNotFound));
    clock::advance(SECOND);
    let mut revoked = pin!(lessor.renew(1));
    let mut demoted = pin!(lessor.renew(2));
    assert_eq!(poll(revoked.as_mut()), Poll::Pending);
    assert_eq!(poll(demoted.as_mut()), Poll::Pending);
    lessor.remove(&mut database.backend.batch(), 1);
    assert_eq!(poll(revoked), Poll::Ready(Err(Error::LeaseNotFound)));
    assert_eq!(poll(demoted.as_mut()), Poll::Pending);
    lessor.demote();
    assert_eq!(poll(demoted), Poll::Ready(Err(Error::NotLeader)));
}
