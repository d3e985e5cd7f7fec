//! Schedules a hunt's sessions, and stores their findings.
//!
//! A session that the machine spoiled, for example with a full disk, has no findings. A new finding is uploaded as soon
//! as it is shrunk. The others are uploaded when the hunt ends or gets SIGTERM.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use checker::history::read_text;
use checker::known::Failure;
use client::calls::GrpcService;
use runner::campaign;
use runner::campaign::resolution::{self, Resolution};
use runner::campaign::shard::Shard;
use runner::campaign::upload::Uploader;
use runner::campaign::{Jobs, random_seed};
use runner::run::Interrupted;
use runner::system::console::{causes, errln};
use runner::system::output;
use runner::system::output::OutputKind;
use runner::system::output::if_readable;
use runner::system::usage::usage;
use scenarios::bugs;

use crate::hunter::avoid::{RequestShape, ends_with_trigger, trigger};
use crate::hunter::find::{HuntFinding, Reproducer};
use crate::hunter::finds::{FindingStore, StoredFinding};
use crate::hunter::finish::finish;
use crate::hunter::places::HoldSite;
use crate::hunter::progress::Progress;
use crate::hunter::session::{HuntRunner, Session};
use crate::hunter::shares::Shares;
use crate::hunter::sign::Sighting;
use crate::hunter::withheld::WithheldFindings;
use crate::hunter::worker::{Avoided, FIXED_SEED, run_session};
use crate::hunter::{places, worker};
use runner::campaign::withheld::PrivateDirs;

/// Extra time for shrinking new findings after the hunt's time is up.
const GRACE_PERIOD: Duration = Duration::from_secs(15);
/// A finding of a known bug is not shrunk until the hunt has searched for this long, unless it is a crash or a hang.
const OTHERS_FIRST: Duration = Duration::from_secs(90);
const FINISHING_MAX: usize = 2;
/// The number of sessions at the start of a hunt that use one member, no flags and no faults. Such sessions are the
/// fastest.
const PLAIN: u64 = 16;
/// After this many consecutive sessions that fail or test nothing, the hunt falls back to sessions with one member, no
/// flags and no faults, or gives up.
const EMPTY_BEFORE_PLAIN: u64 = 5;
const EMPTY_MAX: u64 = 30;
/// The maximum number of times that one symptom is stored and shrunk as a fresh finding.
const SIGHTINGS_MAX: u64 = 3;
/// After this many failed attempts to discover the functions that traffic reaches, the hunt gives up `--by places`.
const SEARCHES_MAX: u32 = 3;
pub const PLACES: &str = "places.json";

#[derive(Debug)]
pub struct HuntOptions {
    /// One or more stores, as `--store` names them.
    pub stores: Vec<String>,
    /// Further flags of every member.
    pub etcd_args: Vec<String>,
    pub time: Duration,
    pub out: PathBuf,
    /// The seed of the first session, or `None` for a random one.
    pub seed: Option<u64>,
    pub jobs: Jobs,
    pub by: Vec<By>,
    /// The IDs of the bugs that were removed from the known-bug list.
    pub forget: Vec<String>,
    pub bug: Option<String>,
    pub shard: Option<Shard>,
    pub shrink_known: bool,
    /// If `out` may be published, the directories for sessions, and for findings that crash a cluster or are known.
    pub private: Option<PrivateDirs>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum By {
    /// Random sequences of requests.
    Requests,
    /// Pauses a thread in each function of the store in turn.
    Places,
    /// Scenarios composed of random faults.
    Plans,
    /// Restarts from the crash states of workloads and of composed scenarios.
    States,
}

impl By {
    pub const ALL: [Self; 4] = [Self::Requests, Self::Places, Self::Plans, Self::States];
}

pub enum Work {
    Requests {
        seed: u64,
        plain: bool,
        avoid: Vec<Avoided>,
    },
    Reach,
    /// One batch of functions to pause, with its index.
    Places(usize, Vec<HoldSite>),
    Plan(u32),
    /// A finding of an earlier hunt, to replay on the store with this index.
    Replay(usize, Box<StoredFinding>),
    Finish(Box<StoredFinding>, Instant),
    States(u32),
}

pub enum Done {
    /// The index of the store, the seed and the session.
    Session(usize, u32, Box<Session>),
    Reached(Vec<HoldSite>),
    /// A finding was shrunk. Holds the directory of a run that reproduced it.
    Finished(Option<PathBuf>),
    Failed(String),
}

impl Work {
    pub fn run(&mut self, runners: &[HuntRunner]) -> anyhow::Result<Done> {
        let on = |at: usize, by: &Reproducer, seed| {
            anyhow::Ok((at, seed, run_session(&runners[at], by, seed)?))
        };
        let (at, seed, shown) = match self {
            Self::Requests { seed, plain, avoid } => {
                let (at, shown) = worker::requests(runners, *seed, *plain, avoid)?;
                (at, FIXED_SEED, shown)
            }
            Self::Reach => match places::reached(&runners[0])? {
                Ok(places) => return Ok(Done::Reached(places)),
                Err(crashed) => (0, FIXED_SEED, crashed),
            },
            Self::Places(number, part) => on(
                0,
                &Reproducer::Scenario(places::scenario(part, *number)),
                *number as u32,
            )?,
            Self::Plan(seed) => {
                let at = *seed as usize % runners.len();
                on(
                    at,
                    &worker::compose_scenario(&runners[at], (*seed).into())?,
                    *seed,
                )?
            }
            Self::States(seed) => on(0, &worker::states_scenario((*seed).into()), *seed)?,
            Self::Replay(at, entry) => on(*at, &entry.repro, entry.finding.seed)?,
            Self::Finish(entry, by) => {
                let runner = runners
                    .iter()
                    .find(|runner| runner.subject.pin.spec == entry.finding.store);
                return Ok(Done::Finished(finish(
                    runner.unwrap_or(&runners[0]),
                    entry,
                    *by,
                )?));
            }
        };
        Ok(Done::Session(at, seed, Box::new(shown)))
    }

    fn by(&self) -> Option<By> {
        match self {
            Self::Requests { .. } => Some(By::Requests),
            Self::Reach | Self::Places(..) => Some(By::Places),
            Self::Plan(_) => Some(By::Plans),
            Self::States(_) => Some(By::States),
            Self::Replay(..) | Self::Finish(..) => None,
        }
    }
}

enum Sweep {
    Unknown,
    Reaching,
    /// The batches of functions that have not been tried yet, in reverse order.
    Left(Vec<(usize, Vec<HoldSite>)>),
}

pub struct Hunt<'a> {
    options: &'a HuntOptions,
    runners: &'a [HuntRunner],
    out: &'a Path,
    uploader: &'a mut Uploader,
    began: Instant,
    end: Instant,
    finds: FindingStore,
    pub progress: Progress,
    shares: Shares,
    sweep: Sweep,
    searches_failed: u32,
    /// The batches of functions whose run failed. Each is run once more, after the others.
    parts_failed: BTreeSet<usize>,
    replays: Vec<Work>,
    avoid: Vec<Avoided>,
    /// The names of findings that are being shrunk, and of those whose shrinking timed out or failed.
    finishing: BTreeSet<String>,
    given_up: BTreeSet<String>,
    sightings: BTreeMap<Failure, u64>,
    /// `empty_sessions` counts consecutive sessions that tested nothing. `plain` counts the sessions that are still to
    /// run on one member without flags or faults.
    empty_sessions: u64,
    plain: u64,
}

impl<'a> Hunt<'a> {
    pub fn open(
        options: &'a HuntOptions,
        runners: &'a [HuntRunner],
        out: &'a Path,
        uploader: &'a mut Uploader,
    ) -> anyhow::Result<Self> {
        std::fs::create_dir_all(out.join("finds"))?;
        let mut finds =
            FindingStore::open(out.join("finds")).map_err(|error| usage(causes(&error)))?;
        let binaries = Vec::from_iter(runners.iter().map(|runner| &runner.subject.pin.sha256));
        let builds = format!(
            "{binaries:?} {:?} {:?} {:?}",
            options.bug, options.forget, options.shard
        );
        let seed = random_seed();
        let progress = Progress::open(
            out,
            &options.stores,
            builds,
            options.time,
            options.seed,
            seed,
        )?;
        if let Some(private) = &options.private {
            finds.withhold_in(WithheldFindings {
                dir: private.kept().to_owned(),
                first_seed: progress.first_seed,
            });
        }
        let mut hunt = Self {
            options,
            runners,
            out,
            uploader,
            began: Instant::now(),
            end: Instant::now() + progress.left(),
            plain: PLAIN.saturating_sub(progress.sessions()),
            finds,
            progress,
            shares: Shares::of(&options.by),
            sweep: Sweep::Unknown,
            searches_failed: 0,
            parts_failed: BTreeSet::new(),
            replays: Vec::new(),
            avoid: Vec::new(),
            finishing: BTreeSet::new(),
            given_up: BTreeSet::new(),
            sightings: BTreeMap::new(),
            empty_sessions: 0,
        };
        let earlier = hunt.earlier().filter(|entry| hunt.can_replay(entry));
        let on_each = |entry: &StoredFinding| {
            Vec::from_iter((0..runners.len()).map(|at| Work::Replay(at, Box::new(entry.clone()))))
        };
        hunt.replays = earlier.flat_map(on_each).collect();
        if hunt.progress.places_all > 0
            && let Some(text) = if_readable(read_text(&out.join(PLACES)).context(PLACES))?
            && let Ok(places) = serde_json::from_str(&text)
        {
            hunt.sweep_of(places);
        }
        hunt.avoid_finds();
        Ok(hunt)
    }

    /// Runs sessions until the time is up or a signal arrives, and calls `on_progress` after each.
    pub fn run(&mut self, mut on_progress: impl FnMut(&Self)) -> anyhow::Result<()> {
        // On a busy machine, opening the hunt can take all the time of a short one.
        self.end = Instant::now() + self.progress.left();
        let (jobs, out, runners) = (self.options.jobs, self.out, self.runners);
        let hunt = RefCell::new(self);
        let cells = std::iter::from_fn(|| hunt.borrow_mut().next());
        let make = |work: &mut Work| {
            let began = Instant::now();
            // One failed session must not end a hunt that runs for hours.
            let done = match catch_unwind(AssertUnwindSafe(|| work.run(runners))) {
                Err(_) => Done::Failed("gauntlet panicked".into()),
                Ok(Err(error)) if !error.is::<Interrupted>() => Done::Failed(causes(&error)),
                Ok(done) => done?,
            };
            failpoints::memory::release();
            Ok((began.elapsed(), done))
        };
        let note = |work, (took, done)| {
            let mut hunt = hunt.borrow_mut();
            hunt.note(work, took, done)?;
            on_progress(&hunt);
            Ok(None)
        };
        campaign::run(jobs, out, cells, make, note)
    }

    /// The findings that this hunt has seen.
    pub fn own(&self) -> impl Iterator<Item = &StoredFinding> + Clone {
        self.finds
            .all()
            .filter(|entry| self.progress.finds.contains(&entry.finding.name))
    }

    /// The findings of earlier hunts that this hunt has not seen again. They say nothing about the stores that it
    /// tests.
    pub fn earlier(&self) -> impl Iterator<Item = &StoredFinding> {
        self.finds
            .all()
            .filter(|entry| !self.progress.finds.contains(&entry.finding.name))
    }

    /// Whether a stored finding is safe to replay. It may come from another machine, so it must not execute anything
    /// except the stores that the user named.
    fn can_replay(&self, entry: &StoredFinding) -> bool {
        let plan = match &entry.repro {
            Reproducer::Requests(sequence) if sequence.setup.other_store().is_some() => {
                return false;
            }
            Reproducer::Requests(sequence) => self.runners[0].plan(sequence, 1).ok(),
            Reproducer::Scenario(text) => scenarios::Scenario::parse("", text)
                .and_then(|scenario| {
                    scenarios::plan(&scenario, entry.finding.seed.into(), &Default::default())
                })
                .ok(),
        };
        plan.is_some_and(|plan| {
            plan.needs_consent()
                .iter()
                .all(|text| *text == plan.store.spec)
        })
    }

    /// Whether the hunt ends early because too many sessions in a row tested nothing.
    pub fn has_given_up(&self) -> bool {
        self.empty_sessions >= EMPTY_MAX
    }

    fn next(&mut self) -> Option<Work> {
        let is_over = Instant::now() >= self.end || self.has_given_up();
        match self.next_finish(is_over) {
            None if !is_over => self.replays.pop().or_else(|| self.next_session()),
            finish => finish,
        }
    }

    /// The next finding to shrink, new ones first. Only a few are shrunk at a time, so that the search continues.
    fn next_finish(&mut self, is_over: bool) -> Option<Work> {
        let by = self.end + GRACE_PERIOD;
        let busy = self.finishing.len();
        let is_due = |finding: &HuntFinding| match finding.known {
            None => busy < FINISHING_MAX || finding.failure.is_crash() && busy == FINISHING_MAX,
            Some(_) if is_over || !self.options.shrink_known => false,
            Some(_) if ends_sessions(finding) => busy < FINISHING_MAX,
            Some(_) => busy == 0 && self.began.elapsed() > OTHERS_FIRST,
        };
        let due = self.own().filter(|StoredFinding { finding, .. }| {
            finding.pending
                && is_due(finding)
                && !self.finishing.contains(&finding.name)
                && !self.given_up.contains(&finding.name)
        });
        let entry = due
            .min_by_key(|entry| (entry.finding.sort_key(), Reverse(entry.finding.times)))
            .filter(|_| Instant::now() < by)?
            .clone();
        self.finishing.insert(entry.finding.name.clone());
        let by = if entry.finding.known.is_some() {
            self.end
        } else {
            by
        };
        Some(Work::Finish(Box::new(entry), by))
    }

    fn next_session(&mut self) -> Option<Work> {
        let sweeps = match &self.sweep {
            Sweep::Unknown => true,
            Sweep::Reaching => false,
            Sweep::Left(parts) => !parts.is_empty(),
        };
        let is_open = |by| sweeps || by != By::Places;
        let by = self.shares.next(is_open, &self.progress.finds_by)?;
        // Shards that share a seed must generate different sessions.
        let part = self.options.shard.map_or(0, |shard| shard.part as u64 - 1);
        let seed = self.progress.next().wrapping_add(part << 22);
        Some(match (by, &mut self.sweep) {
            (By::Requests, _) => {
                let plain = self.plain > 0;
                self.plain -= u64::from(plain);
                Work::Requests {
                    seed,
                    plain,
                    avoid: self.avoid.clone(),
                }
            }
            (By::Plans, _) => Work::Plan(seed as u32),
            (By::States, _) => Work::States(seed as u32),
            (By::Places, Sweep::Left(parts)) => parts
                .pop()
                .map(|(number, part)| Work::Places(number, part))?,
            (By::Places, sweep) => {
                *sweep = Sweep::Reaching;
                Work::Reach
            }
        })
    }

    fn sweep_of(&mut self, mut places: Vec<HoldSite>) {
        // Assign by function name, not by index: machines reach slightly different sets of functions.
        let number = |place: &HoldSite| place.function.bytes().map(usize::from).sum();
        places.retain(|place| {
            self.options
                .shard
                .is_none_or(|shard| shard.has(number(place)))
        });
        self.progress.places_all = places.len();
        let parts = places::parts(&places).map(<[_]>::to_vec).enumerate();
        let mut left: Vec<_> = parts
            .filter(|(number, _)| !self.progress.swept.contains(number))
            .collect();
        left.reverse();
        self.sweep = Sweep::Left(left);
    }

    /// Makes later sessions omit the requests that trigger findings. A request that crashes or hangs a member is
    /// omitted in 99 % of sessions. Others are omitted in only 50 %, since they may trigger other bugs too.
    fn avoid_finds(&mut self) {
        let avoided = self.own().filter(|entry| entry.is_shrunk()).filter_map(
            |StoredFinding { finding, repro }| {
                let Reproducer::Requests(sequence) = repro else {
                    return None;
                };
                let line = trigger(sequence)?;
                let shape = RequestShape::of(line);
                let is_needed =
                    shape.is_common() && (line.is_to(GrpcService::KV) || !ends_sessions(finding));
                let at_once = ends_sessions(finding) && ends_with_trigger(sequence);
                (!is_needed).then_some((shape, if at_once { 99 } else { 50 }))
            },
        );
        self.avoid = avoided.collect();
    }

    pub(crate) fn note(&mut self, work: Work, took: Duration, done: Done) -> anyhow::Result<()> {
        let by = work.by();
        let name = by.map_or("finds", By::name).to_owned();
        *self.progress.seconds.entry(name).or_default() += took.as_secs_f64();
        if let Some(by) = by {
            self.shares.took(by, took, &self.progress.finds_by);
        }
        if let Work::Finish(entry, _) = &work {
            self.finishing.remove(&entry.finding.name);
            if entry.finding.pending || matches!(done, Done::Failed(_)) {
                self.given_up.insert(entry.finding.name.clone());
            }
        }
        match (done, work) {
            (Done::Session(at, seed, shown), work) => {
                self.count(&work, &shown)?;
                let is_other = |runner: &HuntRunner| {
                    Some(&runner.subject.pin.spec) == shown.other_store.as_ref()
                };
                let at = self.runners.iter().position(is_other).unwrap_or(at);
                self.store(by, at, seed, &shown)?;
                if matches!(work, Work::Reach) {
                    self.retry(work);
                }
                shown.remove()?;
            }
            (Done::Reached(places), _) => {
                output::write(
                    &self.out.join(PLACES),
                    OutputKind::HuntPlaces,
                    &serde_json::to_vec(&places)?,
                )?;
                self.sweep_of(places);
            }
            (Done::Finished(run), Work::Finish(entry, _)) => {
                self.finished(*entry, run.as_deref())?;
                run.map_or(Ok(()), std::fs::remove_dir_all)?;
            }
            (Done::Finished(_), _) => unreachable!("only a finding is finished"),
            (Done::Failed(why), work) => {
                errln!("gauntlet: a session failed: {why}");
                self.retry(work);
                self.count_empty_session();
                anyhow::ensure!(
                    self.empty_sessions < EMPTY_MAX,
                    "{EMPTY_MAX} sessions in a row have failed"
                );
            }
        }
        self.uploader.retry_if_due();
        self.progress.save()
    }

    /// Reschedules a batch of functions to pause, after its run failed. A failed random session is not retried, but no
    /// other session would cover these functions.
    fn retry(&mut self, work: Work) {
        match (work, &mut self.sweep) {
            (Work::Reach, sweep) => {
                self.searches_failed += 1;
                *sweep = match self.searches_failed {
                    ..SEARCHES_MAX => Sweep::Unknown,
                    _ => Sweep::Left(Vec::new()),
                };
            }
            (Work::Places(number, part), Sweep::Left(parts))
                if self.parts_failed.insert(number) =>
            {
                parts.insert(0, (number, part));
            }
            _ => {}
        }
    }

    fn count(&mut self, work: &Work, shown: &Session) -> anyhow::Result<()> {
        self.progress.played(&shown.end.tally);
        if let (Work::Places(number, part), Some(dir)) = (work, &shown.outcome.dir) {
            self.progress.swept.insert(*number);
            self.progress.places += part.len();
            self.progress.places_held += if shown.has_tested() {
                places::held_in(dir, part)?
            } else {
                0
            };
        }
        if shown.has_tested() {
            self.empty_sessions = 0;
            self.progress.tested += 1;
            self.progress.runs += u64::from(matches!(shown.by, Reproducer::Scenario(_)));
        } else if shown.outcome.dir.is_some() {
            self.count_empty_session();
        }
        Ok(())
    }

    fn count_empty_session(&mut self) {
        self.empty_sessions += 1;
        if self.empty_sessions == EMPTY_BEFORE_PLAIN {
            errln!(
                "gauntlet: {EMPTY_BEFORE_PLAIN} test sessions in a row failed, or had nearly all their requests rejected; continuing with one member, without flags or faults"
            );
            self.plain = EMPTY_MAX;
        }
    }

    /// Stores a session's findings. A repeat of a stored finding only increments its counter. Of the rest, at most one
    /// is stored per known bug, plus one that matches no known bug, since one bug often violates several guarantees.
    fn store(
        &mut self,
        by: Option<By>,
        at: usize,
        seed: u32,
        shown: &Session,
    ) -> anyhow::Result<()> {
        let mut causes = BTreeSet::new();
        for seen in shown.findings() {
            let mut finding = HuntFinding::of(seen, &self.runners[at].subject.pin, seed);
            let sightings = self.sightings.get(&seen.failure).copied().unwrap_or(0);
            let before = self.find_of(seen, sightings);
            let gives_way = before.is_some_and(|before| before.is_superseded_by(&shown.by));
            let before = before.map(|entry| entry.finding.clone());
            let is_own = |before: &&HuntFinding| self.progress.finds.contains(&before.name);
            if let Some(before) = before.as_ref().filter(is_own)
                && (!gives_way || sightings >= SIGHTINGS_MAX)
            {
                if before.pending {
                    causes.insert(&seen.known);
                }
                self.finds
                    .update(&before.name, |finding| finding.times += 1)?;
                continue;
            }
            if !causes.insert(&seen.known) {
                continue;
            }
            *self.sightings.entry(seen.failure.clone()).or_default() += 1;
            match before {
                Some(before) => (finding.name, finding.times) = (before.name, before.times + 1),
                None => {
                    let shard = self.options.shard.map(|shard| shard.part);
                    finding.name = self.finds.name_for(&seen.failure, shard);
                }
            }
            if self.progress.finds.insert(finding.name.clone())
                && let Some(by) = by
            {
                *self.progress.finds_by.entry(by.name().into()).or_default() += 1;
            }
            self.progress.save()?;
            self.finds.put(
                StoredFinding {
                    finding,
                    repro: shown.by.clone(),
                },
                shown.outcome.dir.as_deref(),
            )?;
        }
        Ok(())
    }

    /// The stored finding that a session's violation is a repeat of. A violation that resembles a known bug but does
    /// not match its signature is treated as distinct up to `SIGHTINGS_MAX` times.
    fn find_of(&self, seen: &Sighting, sightings: u64) -> Option<&StoredFinding> {
        let all = || self.own().chain(self.earlier());
        let same = all().find(|StoredFinding { finding, .. }| {
            finding.known == seen.known && finding.shows(&seen.failure)
        });
        let alike = || {
            self.own()
                .find(|entry| sightings >= SIGHTINGS_MAX && entry.finding.shows(&seen.failure))
        };
        same.or_else(alike)
    }

    /// Stores a shrunk finding, or merges it into another finding with the same cause.
    fn finished(&mut self, mut entry: StoredFinding, run: Option<&Path>) -> anyhow::Result<()> {
        let name = entry.finding.name.clone();
        // The finding may have been seen again during shrinking.
        self.finds
            .update(&name, |finding| entry.finding.times = finding.times)?;
        let same = self.own().find(|other| {
            other.finding.name != name
                && !other.finding.pending
                && other.is_shrunk()
                && other.has_cause_of(&entry)
        });
        if let Some(same) = same.map(|other| other.finding.name.clone()) {
            return self.merge(entry.finding, &same);
        }
        // Absorb earlier findings with the same cause that could not be shrunk.
        let lesser = self.own().filter(|other| {
            other.finding.name != name
                && !other.finding.pending
                && entry.is_shrunk()
                && other.has_cause_of(&entry)
        });
        let lesser = Vec::from_iter(lesser.map(|other| other.finding.clone()));
        let is_final = !entry.finding.pending;
        self.finds.put(entry, run)?;
        for finding in lesser {
            self.merge(finding, &name)?;
        }
        self.avoid_finds();
        if is_final {
            self.upload(&name);
        }
        Ok(())
    }

    /// Removes a finding, and adds its sightings to the finding named `into`.
    fn merge(&mut self, finding: HuntFinding, into: &str) -> anyhow::Result<()> {
        self.finds.update(into, |other| {
            other.times += finding.times;
            other
                .also
                .extend(finding.also.into_iter().chain([finding.failure]));
        })?;
        self.progress.finds.remove(&finding.name);
        Ok(self.finds.remove(&finding.name)?)
    }

    /// Reruns the findings that match known bugs on the user's own builds. Those that prove to be regressions become new.
    /// Returns a sentence for each that stays open.
    pub fn resolve_resemblances(&mut self) -> anyhow::Result<Vec<String>> {
        let mut open = Vec::new();
        let entries: Vec<_> = self.own().cloned().collect();
        for entry in entries {
            let finding = &entry.finding;
            let mut runners = self.runners.iter();
            let runner = runners.find(|runner| runner.subject.pin.spec == finding.store);
            let bug = finding.known.as_deref().and_then(bugs::find_by_name);
            let (Some(runner), Some(bug)) = (runner, bug) else {
                continue;
            };
            if !bug.may_hide_regression(&runner.subject.pin, "") {
                continue;
            }
            let resolved = crate::hunter::resemblance::resolve(runner, &entry)?;
            let reason = &resolved.reason;
            match resolved.resolution {
                Resolution::Worse => self.finds.update(&finding.name, |finding| {
                    finding.known = None;
                    finding.resemblance = Some(format!("resembles {bug}"));
                    finding
                        .explanation
                        .push(format!("Treated as new, since {reason}."));
                })?,
                Resolution::Open => open.push(resolution::describe_open(
                    "A finding",
                    &bug.name(),
                    reason,
                    resolved.reference_problem.as_deref(),
                )),
                _ => {}
            }
        }
        Ok(open)
    }

    /// Deletes this hunt's findings that a known bug explains.
    pub fn discard_known(&mut self) -> anyhow::Result<()> {
        let known: Vec<_> = self
            .own()
            .filter(|entry| entry.finding.known.is_some())
            .map(|entry| entry.finding.name.clone())
            .collect();
        for name in known {
            self.progress.finds.remove(&name);
            self.finds
                .remove(&name)
                .with_context(|| format!("cannot delete the finding {name}"))?;
        }
        self.progress.save()
    }

    /// Uploads the findings that are unfinished, or that were finished before the hunt was resumed.
    pub fn upload_remaining(&mut self) {
        let findings = self.own().map(|entry| &entry.finding);
        let is_sent = |finding: &HuntFinding| self.uploader.has(&self.finds.dir_of(&finding.name));
        let remaining = findings.filter(|finding| finding.pending || !is_sent(finding));
        for name in Vec::from_iter(remaining.map(|finding| finding.name.clone())) {
            self.upload(&name);
        }
    }

    fn upload(&mut self, name: &str) {
        self.uploader.send(&self.finds.dir_of(name), name);
    }
}

fn ends_sessions(finding: &HuntFinding) -> bool {
    finding.failure.is_crash() || finding.failure.is_hang()
}
