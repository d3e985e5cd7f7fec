//! Checks that the content of etcd's database is a function of its consistent index.
//!
//! After a crash, etcd applies the entries after that index again. So a commit must have the effects of all entries up
//! to its index, and of no later one. Every recorded commit is reduced to its digests, and compared with all others at the
//! same index: those of other members, and the member's own. This needs no crash, and no luck with timing.
//!
//! A disagreement does not say which commit is wrong. One state of each variant is restarted, and the reference decides.
//! If it finds them all good, the variant that fewer members have is blamed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use checker::history::words::count;
use datadir::{AppliedState, BUCKETS, BucketDigests, Database, Member, RowDifference};
use failpoints::disk::{Replay, Replayed};
use failpoints::recording::Call;

use super::export::export_one;
use super::timeline::{State, Timeline};
use super::{Results, StateResult};
use crate::cluster::Recordings;

const DATABASE: &str = "member/snap/db";

/// The size of bbolt's two meta pages on x86-64. A write to one of them is a commit.
const META_PAGES_BYTES: u64 = 2 * 4096;

/// Each commit is read whole, so commits are compared only until this much has been read.
const READ_BYTES_MAX: u64 = 1 << 30;

/// A diverged member disagrees at every later index, so only this many disagreements are examined.
const DISAGREEMENTS_MAX: usize = 12;

/// The number of buckets whose rows a finding names.
const BUCKETS_MAX: usize = 2;

/// What a database says about its progress.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct DatabaseState {
    pub index: u64,
    pub revision: i64,
    pub scheduled_compaction: i64,
    pub finished_compaction: i64,
    /// `None` if its rows were not read.
    pub digests: Option<BucketDigests>,
}

/// Follows the database of one process. Its state is `None` while it is missing or unreadable.
#[derive(Default)]
pub(super) struct MemberDatabase {
    pub written: Option<DatabaseState>,
    /// The commits that are not durable yet, each with its number in the replay.
    unsynced: VecDeque<(u64, Option<DatabaseState>)>,
    pub durable: Option<DatabaseState>,
}

impl MemberDatabase {
    /// Reads the database with which a process starts, and which counts as durable.
    pub(super) fn start(replay: &Replay, commits: &mut Commits) -> Self {
        let found = commits.read(replay);
        Self {
            written: found,
            unsynced: VecDeque::new(),
            durable: found,
        }
    }

    /// Returns whether the operation was a commit, or replaced the database.
    pub(super) fn follow(
        &mut self,
        call: &Call,
        replayed: &Replayed,
        replay: &Replay,
        commits: &mut Commits,
    ) -> bool {
        let is_commit = replayed.path == Path::new(DATABASE)
            && match call {
                Call::Write { at, .. } => *at < META_PAGES_BYTES,
                Call::Rename { .. } | Call::Remove { .. } => true,
                _ => false,
            };
        if is_commit {
            self.written = commits.read(replay);
            self.unsynced
                .push_back((replay.last_change(), self.written));
        }
        is_commit
    }

    /// Makes the commits durable up to the first that is among `unsynced`.
    pub(super) fn sync(&mut self, unsynced: &BTreeSet<u64>) {
        while let Some(&(change, state)) = self.unsynced.front()
            && !unsynced.contains(&change)
        {
            self.durable = state;
            self.unsynced.pop_front();
        }
    }
}

/// The commits at one index that have the same rows.
struct Variant {
    digests: BucketDigests,
    /// A kill after each of them, in the order of the recordings.
    states: Vec<State>,
}

/// All commits of a run.
#[derive(Default)]
pub(super) struct Commits {
    /// By scope and consistent index. Only commits of one scope are compared.
    variants: BTreeMap<(usize, u64), Vec<Variant>>,
    bytes_read: u64,
    /// Why some commits were not compared; empty if all were.
    pub why_uncompared: &'static str,
}

/// A commit whose rows differ from those of another at the same index.
pub(super) struct WrongCommit {
    pub state: State,
    pub index: u64,
    /// The first bucket that differs.
    pub bucket: &'static str,
    /// A sentence that names the rows.
    pub text: String,
    /// The member of the other commit, if nothing shows which of the two is wrong.
    pub tied_with: Option<String>,
}

impl Commits {
    fn read(&mut self, replay: &Replay) -> Option<DatabaseState> {
        let mut files = replay.files().into_iter();
        let (_, file) = files.find(|(path, _)| path == Path::new(DATABASE))?;
        let member = Member::from_database(Database::open(&replay.location(file)).ok()?).ok()?;
        Some(DatabaseState {
            index: member.meta.consistent_index,
            revision: member.revision().ok()?,
            scheduled_compaction: member.meta.scheduled_compaction,
            finished_compaction: member.meta.finished_compaction,
            digests: self.read_digests(&member),
        })
    }

    fn read_digests(&mut self, member: &Member) -> Option<BucketDigests> {
        let Member { database, meta, .. } = member;
        if meta.consistent_index == 0 {
            return None;
        }
        // The term has been saved with the index since 3.5.
        if meta.term == 0 {
            self.why_uncompared = "etcd 3.4 saves its consistent index only with keys";
            return None;
        }
        self.bytes_read += database.page_count() * database.page_size();
        if self.bytes_read > READ_BYTES_MAX {
            self.why_uncompared = "the earlier commits added up to 1 GiB";
            return None;
        }
        Some(AppliedState::read(database).ok()?.digests())
    }

    /// Adds the commit that a kill in `state` leaves.
    pub(super) fn add(&mut self, scope: usize, commit: DatabaseState, state: State) {
        let Some(digests) = commit.digests else {
            return;
        };
        let variants = self.variants.entry((scope, commit.index)).or_default();
        match variants.iter_mut().find(|known| known.digests == digests) {
            Some(known) => known.states.push(state),
            None => variants.push(Variant {
                digests,
                states: vec![state],
            }),
        }
    }

    /// The number of commits that share their index with another.
    pub(super) fn count_compared(&self) -> u64 {
        let at_index = |variants: &Vec<Variant>| -> usize {
            variants.iter().map(|variant| variant.states.len()).sum()
        };
        let counts = self.variants.values().map(at_index);
        counts.filter(|commits| *commits > 1).sum::<usize>() as u64
    }
}

/// The indexes at which commits differ: the first for each set of buckets and of processes that have a variant to
/// themselves.
fn disagreements(commits: &Commits) -> Vec<(u64, &[Variant])> {
    let mut seen = BTreeSet::new();
    let mut is_new = |variants: &[Variant]| {
        let differs = |bucket: usize| {
            let digest = variants[0].digests[bucket];
            variants.iter().any(|other| other.digests[bucket] != digest)
        };
        let buckets: [bool; BUCKETS.len()] = std::array::from_fn(differs);
        let firsts = variants.iter().map(|variant| variant.states[0].process);
        seen.insert((buckets, firsts.collect::<BTreeSet<_>>()))
    };
    commits
        .variants
        .iter()
        .filter(|(_, variants)| variants.len() > 1 && is_new(variants))
        .map(|((_, index), variants)| (*index, variants.as_slice()))
        .take(DISAGREEMENTS_MAX)
        .collect()
}

/// The states that must be restarted to tell which commits are wrong.
pub(super) fn suspects(commits: &Commits) -> Vec<State> {
    let all = disagreements(commits).into_iter();
    all.flat_map(|(_, variants)| variants)
        .map(|variant| variant.states[0])
        .collect()
}

/// Returns the most suspect variant, the least suspect one, and whether the evidence for them is equal.
fn blame<'v>(
    variants: &'v [Variant],
    timeline: &Timeline,
    results: &Results,
) -> (&'v Variant, &'v Variant, bool) {
    let credit = |variant: &Variant| {
        let restart = results.get(&variant.states[0]);
        let members: BTreeSet<_> = (variant.states.iter())
            .map(|state| timeline.member(*state))
            .collect();
        (!restart.is_some_and(StateResult::is_bad), members.len())
    };
    let mut ranked: Vec<_> = variants.iter().collect();
    ranked.sort_by_key(|variant| credit(variant));
    let wrong = ranked[0];
    let right = ranked[ranked.len() - 1];
    (wrong, right, credit(wrong) == credit(right))
}

/// One wrong commit for each disagreement, in the order of their indexes.
pub(super) fn find_wrong(
    timeline: &Timeline,
    recordings: &Recordings,
    results: &Results,
) -> anyhow::Result<Vec<WrongCommit>> {
    let read = |state| {
        let files = export_one(timeline, recordings, state)?;
        let database = Database::open(&files.path().join("data").join(DATABASE))?;
        anyhow::Ok(AppliedState::read(&database)?)
    };
    let mut found = Vec::new();
    for (index, variants) in disagreements(&timeline.commits) {
        let (wrong, right, is_tie) = blame(variants, timeline, results);
        let state = wrong.states[0];
        let member = timeline.member(state);
        // Another member's commit is easier to explain than the same member's.
        let mut others = right.states.iter().map(|state| timeline.member(*state));
        let other = others.find(|other| *other != member);
        let mut differences = read(state)?.differences(&read(right.states[0])?);
        differences.sort_by_key(|difference| difference.bucket != "key");
        let Some(first) = differences.first() else {
            continue;
        };
        let (other_commit, conclusion) = match other {
            Some(other) => (format!("{other}'s"), ""),
            None => (
                "another of its own".into(),
                " So rows and their consistent index were committed separately.",
            ),
        };
        let rows: Vec<_> = (differences.iter().take(BUCKETS_MAX))
            .map(describe_difference)
            .collect();
        found.push(WrongCommit {
            state,
            index,
            bucket: first.bucket,
            text: format!(
                "At index {index}, {} differs from {other_commit}: it {}.{conclusion}",
                (timeline.describe(state.process, state.operation))
                    .with_caller(&format!("{member}'s commit")),
                rows.join("; and it ")
            ),
            tied_with: other.filter(|_| is_tie).map(str::to_owned),
        });
    }
    Ok(found)
}

fn describe_difference(difference: &RowDifference) -> String {
    let RowDifference { bucket, name, .. } = difference;
    let with_value = |value: &String| match value.as_str() {
        "" => name.clone(),
        value => format!("{name} ({value})"),
    };
    let row = match &difference.values {
        [Some(own), Some(other)] => format!("has {name} with {own} instead of {other}"),
        [Some(own), None] => format!("has {}", with_value(own)),
        [None, other] => format!("lacks {}", with_value(&other.clone().unwrap_or_default())),
    };
    match difference.more {
        0 => format!("{row} in the bucket \"{bucket}\""),
        more => format!(
            "{row} in the bucket \"{bucket}\", with {}",
            count(more, "more wrong row")
        ),
    }
}

#[cfg(test)]
mod tests {
    use checker::verdict::FindingKind;
    use failpoints::disk::Crash;

    use super::super::restart::problem;
    use super::super::timeline::tests::{state, timeline};
    use super::*;

    /// Each commit has its index, and the digest of its first bucket.
    fn commits(all: &[(u64, u64)]) -> Commits {
        let mut commits = Commits::default();
        for (operation, &(index, digest)) in all.iter().enumerate() {
            let mut digests = BucketDigests::default();
            digests[0] = digest;
            let commit = DatabaseState {
                index,
                digests: Some(digests),
                ..DatabaseState::default()
            };
            commits.add(0, commit, state(operation, Crash::Kill));
        }
        commits
    }

    #[test]
    fn only_commits_at_one_index_must_be_equal() {
        let sound = commits(&[(5, 1), (5, 1), (6, 2), (7, 1)]);
        assert_eq!(suspects(&sound), []);
        assert_eq!(sound.count_compared(), 2);
        let split = commits(&[(5, 1), (6, 2), (6, 3), (6, 3), (7, 4), (7, 5)]);
        let expected = [1, 2].map(|operation| state(operation, Crash::Kill));
        assert_eq!(suspects(&split), expected);
    }

    #[test]
    fn the_restart_decides_which_commit_is_wrong() {
        let timeline = timeline(1, &["write"; 2]);
        let commits = commits(&[(6, 2), (6, 3)]);
        let (_, variants) = disagreements(&commits)[0];
        assert!(blame(variants, &timeline, &Results::new()).2);
        for operation in 0..2 {
            let bad = state(operation, Crash::Kill);
            let problem = problem(FindingKind::WrongRecovery, "leases", String::new());
            let results = [(bad, StateResult::Bad(problem))].into();
            let (wrong, _, is_tie) = blame(variants, &timeline, &results);
            assert_eq!((wrong.states[0], is_tie), (bad, false));
        }
    }
}
