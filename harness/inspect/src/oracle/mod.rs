//! Real etcd is the oracle: `inspect` must predict what a release does with generated files.
//!
//! For each release, a cluster of one member and one of three are built once. Healthy states continue from a copy of
//! them, and damaged states change one member of a healthy state. The seed fixes the requests and the damage, though
//! not etcd's timing, so the files of a failed state are kept.
//!
//! | variable | meaning | default |
//! | --- | --- | --- |
//! | `ORACLE_STATES` | the number of damaged states; 30 % as many healthy ones are added | a fixed, quick set |
//! | `ORACLE_OUTAGES` | the number of outages to repair | a fixed, quick set |
//! | `ORACLE_RESTORES` | the number of restores in the test of [`restores`] | 8 |
//! | `ORACLE_SEED` | the seed | 1 |
//! | `ORACLE_RELEASES` | releases for these numbers, separated by commas; or `before-fixes`, also for [`startups`] | one of each branch |

mod damage;
mod etcd;
mod healthy;
mod jobs;
mod judge;
mod membership;
mod outages;
mod recovery;
mod releases;
mod restores;
mod startups;
mod states;
mod workload;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::PathBuf;
use std::sync::Mutex;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use reports::inspection::Verdict;

use self::damage::Damage;
use self::etcd::Testbed;
use self::healthy::Variation;
use self::jobs::Job;
use self::judge::Behaviour;
use self::outages::Cause;
use self::states::State;
use crate::{Options, inspect};

/// The number of jobs that run at once.
const THREADS: usize = 4;

#[derive(Default)]
struct Tally {
    counts: Mutex<BTreeMap<String, usize>>,
    failures: Mutex<Vec<String>>,
}

impl Tally {
    fn count(&self, what: impl Into<String>) {
        *self.counts.lock().unwrap().entry(what.into()).or_default() += 1;
    }

    fn print(&self) {
        for (what, count) in self.counts.lock().unwrap().iter() {
            println!("{count:6} {what}");
        }
        println!("{:6} failures\n", self.failures.lock().unwrap().len());
    }

    fn fail(&self, failure: String) {
        eprintln!("FAILED {failure}");
        self.failures.lock().unwrap().push(failure);
    }

    /// Records a failure, and keeps a copy of the files as they were before etcd ran.
    fn fail_with(&self, state: &State, error: &str) {
        let kept = state.fork("").dir.keep();
        self.fail(format!("{} ({}): {error}", state.history, kept.display()));
    }
}

/// Generates and checks the healthy and damaged clusters for one etcd release.
struct Generator<'t> {
    testbed: Testbed,
    /// The healthy clusters from whose files further test cases are derived. The first of each size come from
    /// [`states::build`].
    bases: Vec<State>,
    rng: ChaCha8Rng,
    verified_salvages: HashSet<u64>,
    tally: &'t Tally,
}

impl Generator<'_> {
    /// Picks a healthy cluster to derive a test case from, preferring those with a purged WAL.
    fn pick_base(&mut self, needs_peers: bool) -> usize {
        loop {
            let index = self.rng.random_range(0..self.bases.len());
            let base = &self.bases[index];
            let weight = if base.is_purged(0) { 3 } else { 1 };
            if (base.size > 1 || !needs_peers) && self.rng.random_ratio(weight, 3) {
                return index;
            }
        }
    }

    /// Salvages a member alone, and again with all other `paths` to verify it.
    fn check_salvage(&mut self, state: &State, member: usize, paths: &[PathBuf]) {
        let source = state.member(member);
        let others = paths.iter().filter(|path| **path != source);
        let all = Vec::from_iter(std::iter::once(&source).chain(others).cloned());
        for count in BTreeSet::from([1, all.len()]) {
            // A member that started a cluster of its own has acknowledged nothing in it.
            let acknowledged = if count == 1 && state.history.contains("OwnCluster") {
                &[][..]
            } else {
                &state.acknowledged
            };
            let verified = &mut self.verified_salvages;
            match judge::check_salvage(&self.testbed, &all[..count], acknowledged, verified) {
                Ok(result) => self.tally.count(result),
                Err(error) => {
                    let error = format!("m{} with {count} input(s): {error}", member + 1);
                    self.tally.fail_with(state, &error);
                }
            }
        }
    }

    fn run_healthy(&mut self, variation: Variation) {
        let base = self.pick_base(variation == Variation::Lagging);
        let (state, paths) =
            healthy::generate(&self.testbed, &self.bases[base], variation, &mut self.rng);
        self.tally.count("healthy states");
        if let Err(error) = judge::check_healthy(&paths) {
            return self.tally.fail_with(&state, &error);
        }
        let member = self.rng.random_range(0..state.size);
        let backups = paths.iter().filter(|path| path.is_file()).cloned();
        let inputs = Vec::from_iter(state.members().into_iter().chain(backups));
        self.check_salvage(&state, member, &inputs);
        let is_plain = matches!(
            variation,
            Variation::Stopped | Variation::Killed | Variation::Defragmented
        );
        if is_plain && state.wal_files(0).len() == 1 && self.bases.len() < 24 {
            self.bases.push(state);
        }
    }

    fn run_damaged(&mut self, damage: Damage) {
        let base = self.pick_base(damage.needs_peers());
        let member = self.rng.random_range(0..self.bases[base].size);
        let state = self.bases[base].fork(&format!("{damage:?} on m{}", member + 1));
        self.tally.count("damaged states");
        if state.is_purged(member) {
            self.tally.count("damaged states with a purged WAL");
        }
        damage.apply(&self.testbed, &state, member, &mut self.rng);
        let is_alone = !damage.needs_peers() && self.rng.random_ratio(1, 4);
        let paths = if is_alone {
            vec![state.member(member)]
        } else {
            state.members()
        };
        let found = match inspect(&paths, &Options::for_release(self.testbed.release.clone())) {
            Ok(found) => found,
            Err(error) => return self.tally.fail_with(&state, &error.to_string()),
        };
        self.check_salvage(&state, member, &state.members());
        let original = state.fork("before etcd ran");
        let verdict = if found.verdict == Verdict::Same {
            "passes"
        } else {
            "does not pass"
        };
        match judge::check_damaged(&self.testbed, &state, member, &found) {
            Ok(Behaviour::Exits(_)) => self.tally.count(format!("inspect {verdict}, etcd exits")),
            Ok(Behaviour::Runs) => self.tally.count(format!("inspect {verdict}, etcd starts")),
            Ok(Behaviour::RejectsWrites) => self
                .tally
                .count(format!("inspect {verdict}, etcd rejects writes")),
            Ok(Behaviour::Serves(_)) => self
                .tally
                .count(format!("inspect {verdict}, etcd takes writes")),
            Err(error) => self.tally.fail_with(
                &original,
                &format!("{error}\n  {}", judge::summarize(&found)),
            ),
        }
    }

    fn run_outage(&mut self, cause: Cause) {
        let bases = Vec::from_iter(self.bases.iter().filter(|base| cause.fits(base)));
        let base = bases[self.rng.random_range(0..bases.len())];
        let outage = cause.generate(&self.testbed, base, &mut self.rng);
        let original = outage.state.fork("before the repair");
        match recovery::follow(&self.testbed, &outage) {
            Ok(result) => self.tally.count(result),
            Err(error) => self.tally.fail_with(&original, &error),
        }
    }
}

fn run(job: &Job, testbed: Testbed, seed: u64, tally: &Tally) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let sizes = job.sizes.iter();
    let mut bases = Vec::from_iter(sizes.flat_map(|size| states::build(&testbed, *size, &mut rng)));
    bases.retain(|base| job.uses_large_wal || base.wal_files(0).len() == 1);
    let young = bases[0].fork("unchanged");
    let mut generator = Generator {
        testbed,
        bases,
        rng,
        verified_salvages: HashSet::new(),
        tally,
    };
    generator.check_salvage(&young, 0, &young.members());
    let mut variations = job.variations.iter();
    for (number, damage) in job.damages.iter().enumerate() {
        // Healthy states are spread over the run, and become bases for later damage.
        if number % 10 < 3
            && let Some(variation) = variations.next()
        {
            generator.run_healthy(*variation);
        }
        generator.run_damaged(*damage);
        if number % 10 == 9 {
            tally.print();
        }
    }
    variations.for_each(|variation| generator.run_healthy(*variation));
    for outage in &job.outages {
        generator.run_outage(*outage);
    }
}

fn number_from_env(name: &str) -> Option<usize> {
    Some(std::env::var(name).ok()?.parse().expect(name))
}

#[test]
#[ignore = "needs etcd releases"]
fn inspect_predicts_what_etcd_does() {
    let tally = &Tally::default();
    let jobs = match (
        number_from_env("ORACLE_STATES"),
        number_from_env("ORACLE_OUTAGES"),
    ) {
        (None, None) => jobs::quick(),
        (states, outages) => {
            let releases = releases::for_random_states(tally);
            jobs::full(&releases, states.unwrap_or(0), outages.unwrap_or(0))
        }
    };
    let first_seed = number_from_env("ORACLE_SEED").unwrap_or(1) * jobs.len();
    let queue = Mutex::new((first_seed as u64..).zip(&jobs));
    let next_job = || queue.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while let Some((seed, job)) = next_job() {
                    run(job, Testbed::new(&job.release), seed, tally);
                }
            });
        }
    });
    tally.print();
    let failures = tally.failures.lock().unwrap().len();
    assert_eq!(failures, 0, "states failed; see above");
    let counts = tally.counts.lock().unwrap();
    assert!(
        counts.contains_key(judge::EXACT_SALVAGE),
        "no salvage was proven"
    );
}

#[test]
#[ignore = "needs etcd releases"]
fn repairs_work_after_rejected_membership_changes() {
    let tally = Tally::default();
    // 3.5.16 rejects the promotion of an updated learner, and 3.6.17 does so only in a replay.
    for release in ["3.5.16", "3.6.17"] {
        let seed = number_from_env("ORACLE_SEED").unwrap_or(1) as u64;
        let job = jobs::rejected_changes(release);
        run(&job, Testbed::new(release), seed, &tally);
    }
    tally.print();
    let failures = tally.failures.lock().unwrap().len();
    assert_eq!(failures, 0, "outages failed; see above");
}
