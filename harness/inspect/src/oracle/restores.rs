//! Restores members with their release's etcdctl, inspects the files, and then starts the cluster to see who was right.
//!
//! A restore covers any subset of three members, uses one backup or several, and keeps the cluster's token or not. The
//! members may have run since. `ORACLE_RESTORES` sets the number of restores, and `ORACLE_SEED` the seed.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use api::pb::etcdserverpb as pb;
use api::pb::mvccpb::KeyValue;
use datadir::Wal;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use reports::inspection::Verdict;
use tonic::Status;

use super::etcd::{PROBE_KEY, Process, Testbed, wait_for};
use super::judge::summarize;
use super::states::{SNAPSHOT_OFTEN, State};
use super::workload::{compact, write};
use super::{Tally, number_from_env};
use crate::{Options, inspect};

const RELEASES: [&str; 2] = ["3.4.23", "3.5.16"];
const MEMBERS: [usize; 3] = [0, 1, 2];
const DEFAULT_RESTORES: usize = 8;
/// How long a cluster that is expected to be broken gets to serve.
const PATIENCE: Duration = Duration::from_secs(8);

/// A stopped cluster, and backups from its history.
struct Base {
    state: State,
    backups: Vec<PathBuf>,
}

impl Base {
    fn build(testbed: &Testbed, flags: &[&str], rng: &mut ChaCha8Rng) -> Self {
        let mut state = State::new(MEMBERS.len(), format!("{} {flags:?}", testbed.release));
        let processes = state.start(testbed, flags);
        let backups = ["early", "late", "last"].map(|name| state.path().join(name));
        for backup in &backups[..2] {
            write(testbed, 0, 50, rng);
            testbed.save_backup(0, backup);
        }
        // The last two backups have the same revision, and differ only in a lease.
        let client = testbed.client(0);
        let grant = pb::LeaseGrantRequest {
            id: 0,
            ttl: 1_000_000,
        };
        wait_for(|| client.send(client.leases().lease_grant(grant)).ok()).unwrap();
        testbed.save_backup(0, &backups[2]);
        state.settle(testbed, MEMBERS.len());
        Process::stop_all(processes);
        Self {
            state,
            backups: backups.into(),
        }
    }
}

/// Which members run between the restore and the inspection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Started {
    Nobody,
    Everybody,
    /// The other members run during the restore, so their leader remembers the old WAL, as in etcd #9096.
    BesideRunning,
    /// This many of the restored members, which take writes.
    Restored(usize),
}

#[derive(Debug)]
struct Restore {
    /// Each restored member, with the position of its backup.
    members: Vec<(usize, usize)>,
    has_new_token: bool,
    started: Started,
}

impl Restore {
    /// Any four consecutive numbers restore one member, two, all from any backups, and all from one backup.
    fn generate(number: usize, base: &Base, rng: &mut ChaCha8Rng) -> Self {
        let (count, may_mix) = [(1, false), (3, false), (2, rng.random()), (3, true)][number % 4];
        let mut order = MEMBERS;
        order.shuffle(rng);
        let mut members = Vec::new();
        let mut backup = 0;
        for member in &order[..count] {
            if may_mix || members.is_empty() {
                backup = rng.random_range(0..base.backups.len());
            }
            members.push((*member, backup));
        }
        let mut starts = vec![Started::Nobody, Started::Everybody];
        starts.extend((count == 1).then_some(Started::BesideRunning));
        starts.extend((2..=count).map(Started::Restored));
        Self {
            members,
            has_new_token: rng.random_ratio(1, 3),
            started: *starts.choose(rng).unwrap(),
        }
    }

    /// Whether the restore follows etcd's documentation: every member, from one backup.
    fn is_correct(&self) -> bool {
        let mut pairs = self.members.windows(2);
        self.members.len() == MEMBERS.len() && pairs.all(|pair| pair[0].1 == pair[1].1)
    }

    /// Returns the files, and what the cluster did if all of its members have run.
    fn apply(
        &self,
        testbed: &Testbed,
        base: &Base,
        rng: &mut ChaCha8Rng,
    ) -> (State, Option<Outcome>) {
        let state = base.state.fork(&format!("{self:?}"));
        let start = |member| testbed.start(state.path(), member, state.size, &[]);
        let (first, _) = self.members[0];
        let mut running = Vec::new();
        if self.started == Started::BesideRunning {
            running = state.start(testbed, &[]);
            write(testbed, first, 10, rng);
            running.remove(first);
        }
        let token = self.has_new_token.then_some("--initial-cluster-token=new");
        for &(member, backup) in &self.members {
            fs::remove_dir_all(state.member(member)).unwrap();
            let backup = &base.backups[backup];
            testbed.restore(state.path(), member, backup, &MEMBERS, token.as_slice());
        }
        let outcome = match self.started {
            Started::Nobody => None,
            Started::Everybody => Some(observe(
                testbed,
                state.start(testbed, &[]),
                self.is_correct(),
            )),
            Started::BesideRunning => {
                running.push(start(first));
                Some(observe(testbed, running, false))
            }
            Started::Restored(count) => {
                running.extend(
                    self.members[..count]
                        .iter()
                        .map(|(member, _)| start(*member)),
                );
                write(testbed, first, rng.random_range(0..50), rng);
                if rng.random() {
                    let _ = compact(&testbed.client(first), 2);
                }
                Process::stop_all(running);
                None
            }
        };
        (state, outcome)
    }
}

/// What a cluster does when all of its members are started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Agrees,
    /// The members agree because the leader's snapshot replaced a member's database, whatever that held.
    OverwritesMember,
    Crashes,
    Diverges,
    MismatchesClusterId,
    DoesNotServe,
}

#[derive(PartialEq)]
struct ServedData {
    keys: Vec<KeyValue>,
    leases: Vec<i64>,
    /// The member's revision, not counting the probes.
    revision: Option<i64>,
}

fn read_member(testbed: &Testbed, member: usize) -> Result<ServedData, Status> {
    let keys = testbed.probe(member)?;
    let client = testbed.connect(member, "root", Duration::from_secs(1))?;
    let listed = client.send(client.leases().lease_leases(pb::LeaseLeasesRequest {}))?;
    let mut leases: Vec<_> = listed.leases.iter().map(|lease| lease.id).collect();
    leases.sort_unstable();
    let probe = client.range(PROBE_KEY, b"")?.kvs.pop();
    Ok(ServedData {
        keys,
        leases,
        revision: probe.map(|probe| probe.mod_revision - probe.version),
    })
}

fn start_and_observe(testbed: &Testbed, state: &State, must_serve: bool) -> Outcome {
    let first_entry = |member| {
        Wal::open(&state.member(member).join("member/wal"))
            .unwrap()
            .first()
    };
    let first_entries = MEMBERS.map(first_entry);
    let outcome = observe(testbed, state.start(testbed, &[]), must_serve);
    if outcome == Outcome::Agrees && MEMBERS.map(first_entry) != first_entries {
        return Outcome::OverwritesMember;
    }
    outcome
}

/// Waits until the outcome is known, and kills the members.
fn observe(testbed: &Testbed, mut processes: Vec<Process>, must_serve: bool) -> Outcome {
    let start = Instant::now();
    let mut served = Vec::new();
    let outcome = wait_for(|| {
        served.extend(read_member(testbed, served.len()));
        if processes.iter_mut().any(Process::has_exited) {
            Some(Outcome::Crashes)
        } else if processes
            .iter()
            .any(|process| process.has_logged("cluster ID mismatch"))
        {
            Some(Outcome::MismatchesClusterId)
        } else if served.iter().any(|data| *data != served[0]) {
            Some(Outcome::Diverges)
        } else if served.len() == MEMBERS.len() {
            Some(Outcome::Agrees)
        } else {
            (!must_serve && start.elapsed() > PATIENCE).then_some(Outcome::DoesNotServe)
        }
    });
    outcome.unwrap_or(Outcome::DoesNotServe)
}

fn check(
    testbed: &Testbed,
    restore: &Restore,
    state: &State,
    earlier: Option<Outcome>,
    tally: &Tally,
) {
    let found = inspect(&state.members(), &Options::default()).unwrap();
    let is_approved = found.verdict == Verdict::Same;
    let outcome = if earlier == Some(Outcome::Crashes) {
        Outcome::Crashes
    } else {
        start_and_observe(testbed, &state.fork("started"), is_approved)
    };
    let is_right = match outcome {
        Outcome::Agrees => is_approved,
        Outcome::OverwritesMember => is_approved || !restore.is_correct(),
        Outcome::Crashes
        | Outcome::Diverges
        | Outcome::MismatchesClusterId
        | Outcome::DoesNotServe => !is_approved && !restore.is_correct(),
    };
    let result = format!("inspect: {:?}, etcd: {outcome:?}", found.verdict);
    if !is_right || found.bug.is_some() {
        let error = format!("{result}, bug: {:?}\n  {}", found.bug, summarize(&found));
        tally.fail_with(state, &error);
    }
    tally.count(result);
}

#[test]
#[ignore = "needs etcd releases"]
fn inspect_approves_only_sound_restores() {
    let count = number_from_env("ORACLE_RESTORES").unwrap_or(DEFAULT_RESTORES);
    let seed = number_from_env("ORACLE_SEED").unwrap_or(1);
    // Without a Raft snapshot the leader sends a restored member its entries, and otherwise its database.
    let flags: [&[&str]; 2] = [&[], &[SNAPSHOT_OFTEN]];
    let jobs: Vec<_> = flags
        .iter()
        .flat_map(|flags| RELEASES.map(|release| (Testbed::new(release), *flags)))
        .collect();
    let threads = jobs.len();
    let tally = &Tally::default();
    std::thread::scope(|scope| {
        for (thread, (testbed, flags)) in jobs.into_iter().enumerate() {
            scope.spawn(move || {
                let rng = &mut ChaCha8Rng::seed_from_u64((seed * threads + thread) as u64);
                let base = Base::build(&testbed, flags, rng);
                for number in thread * count / threads..(thread + 1) * count / threads {
                    let restore = Restore::generate(number, &base, rng);
                    let (state, earlier) = restore.apply(&testbed, &base, rng);
                    check(&testbed, &restore, &state, earlier, tally);
                }
            });
        }
    });
    tally.print();
    let failures = tally.failures.lock().unwrap().len();
    assert_eq!(failures, 0, "restores failed; see above");
}
