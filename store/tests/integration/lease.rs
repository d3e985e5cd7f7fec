//! Granting, renewing and expiring leases, and reloading them after a restart.

use std::time::{Duration, Instant};

use store::Error;
use store::backend::{self, Backend};
use store::bugs::{Bug, Bugs};
use store::lease::{Lessor, MAX_TTL};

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
        Lessor::open(&self.backend, 1, bugs)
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

/// Polls until `end`, and returns the leases reported as expired with the time of each report.
async fn watch(lessor: &Lessor, start: Instant, end: Duration) -> Vec<(i64, Duration)> {
    let mut expired = Vec::new();
    while start.elapsed() < end {
        let found = lessor.expired(100).into_iter();
        expired.extend(found.map(|id| (id, start.elapsed())));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    expired
}

/// A time that is only known to lie between two instants.
type Interval = (Instant, Instant);

/// Polls until leases are reported, and asserts that they became due exactly `delay` after `since`.
/// Returns them with the time of the report. A slow machine widens the intervals but cannot fail this.
async fn next_report(lessor: &Lessor, since: Interval, delay: Duration) -> (Vec<i64>, Interval) {
    loop {
        let (found, (before, after)) = timed(|| lessor.expired(100));
        if !found.is_empty() {
            assert!(after >= since.0 + delay, "reported too early");
            return (found, (before, after));
        }
        assert!(before < since.1 + delay, "not reported when due");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn timed<T>(action: impl FnOnce() -> T) -> (T, Interval) {
    let before = Instant::now();
    (action(), (before, Instant::now()))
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
    assert!((101..110).contains(&standing.remaining_ttl));
    assert_eq!(standing.keys, [b"k"]);
    assert!((40..50).contains(&lessor.standing(3).unwrap().remaining_ttl));
    assert_eq!(lessor.ids(), [3, 1], "by expiry");
    lessor.demote();
    assert_eq!(lessor.standing(1), Err(Error::LeaderChanged));
    assert_eq!(lessor.ids(), [1, 3]);
}

#[tokio::test]
async fn expired_lease_is_reported_repeatedly_until_revoked() {
    let database = database();
    let lessor = database.leading(Bugs::default());
    let (_, granted) = timed(|| database.grant(&lessor, 1, 1).unwrap());
    database.grant(&lessor, 2, 100).unwrap();
    let (first, reported) = next_report(&lessor, granted, Duration::from_secs(1)).await;
    let (second, _) = next_report(&lessor, reported, Duration::from_secs(3)).await;
    assert_eq!((first, second), (vec![1], vec![1]));
}

#[tokio::test]
async fn leases_expire_only_on_the_leader_and_are_extended_on_promotion() {
    let database = database();
    let lessor = database.leading(Bugs::default());
    database.grant(&lessor, 1, 1).unwrap();
    lessor.demote();
    assert_eq!(lessor.renew(1).await, Err(Error::NotLeader));
    let start = Instant::now();
    assert_eq!(watch(&lessor, start, Duration::from_millis(1300)).await, []);
    let ((), promoted) = timed(|| lessor.promote(Duration::from_millis(500)));
    let (expired, _) = next_report(&lessor, promoted, Duration::from_millis(1500)).await;
    assert_eq!(expired, [1]);
}

#[tokio::test]
async fn expired_leases_are_returned_oldest_first_up_to_the_limit() {
    let database = database();
    let lessor = database.leading(Bugs::default());
    for id in [3, 1, 2] {
        database.grant(&lessor, id, 1).unwrap();
    }
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert_eq!(lessor.expired(2), [3, 1]);
    assert_eq!(lessor.expired(2), [2]);
    assert!(lessor.expired(2).is_empty());
}

async fn renewed_beyond_its_ttl(bugs: Bugs) -> Vec<(i64, Duration)> {
    let database = database();
    let lessor = database.leading(bugs);
    let start = Instant::now();
    database.grant(&lessor, 1, 2).unwrap();
    let keep_alive = async {
        while start.elapsed() < Duration::from_secs(4) {
            // With the bug the lease is reported as expired, but this test never revokes it.
            let renewed = tokio::time::timeout(Duration::from_millis(50), lessor.renew(1)).await;
            assert_eq!(renewed, Ok(Ok(2)));
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let watch = watch(&lessor, start, Duration::from_secs(4));
    tokio::join!(keep_alive, watch).1
}

#[tokio::test]
async fn a_lease_that_is_renewed_does_not_expire() {
    let (healthy, planted) = tokio::join!(
        renewed_beyond_its_ttl(Bugs::default()),
        renewed_beyond_its_ttl(Bugs::default().with(Bug::EarlyExpiry))
    );
    assert_eq!(healthy, []);
    assert_eq!(planted.len(), 1);
    assert!(planted[0].1 >= Duration::from_secs(2), "{planted:?}");
}

#[tokio::test]
async fn renewal_of_an_expired_lease_waits_for_its_revocation() {
    let database = database();
    let lessor = database.leading(Bugs::default());
    for id in [1, 2] {
        database.grant(&lessor, id, 1).unwrap();
    }
    assert_eq!(lessor.renew(3).await, Err(Error::LeaseNotFound));
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let late = tokio::time::timeout(Duration::from_millis(100), lessor.renew(1));
    assert!(
        late.await.is_err(),
        "nothing is certain before the revocation"
    );
    let revoke = async { lessor.remove(&mut database.backend.batch(), 1) };
    let (renewed, ()) = tokio::join!(lessor.renew(1), revoke);
    assert_eq!(renewed, Err(Error::LeaseNotFound));
    let (renewed, ()) = tokio::join!(lessor.renew(2), async { lessor.demote() });
    assert_eq!(renewed, Err(Error::NotLeader));
}
