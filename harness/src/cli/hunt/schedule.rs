//! Decides what a hunt does next, and files what its sessions show.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checker::known::Symptom;

use super::finish::finish;
use super::shares::Shares;
use super::worker::{self, Avoided, Shown, show};
use super::{Args, By};
use crate::cli::campaign::drawn_seed;
use crate::cli::upload::Uploader;
use crate::cli::usage;
use crate::console::{causes, errln};
use crate::hunt::avoid::{Shape, ends_with_trigger, trigger};
use crate::hunt::find::{Find, ShownBy};
use crate::hunt::finds::{Entry, Finds};
use crate::hunt::places::{self, Place};
use crate::hunt::progress::Progress;
use crate::hunt::session::Player;
use crate::hunt::sign::Seen;
use crate::output::{self, OutputKind};

/// How long new finds may be shrunk once the time is over.
const AFTERWARDS: Duration = Duration::from_secs(15);
/// How long a hunt looks for others before it shrinks a known bug that ends no session.
const OTHERS_FIRST: Duration = Duration::from_secs(90);
/// Finds that are shrunk at the same time.
const FINISHING_MAX: usize = 2;
/// Sessions on one member without flags or faults that a hunt begins with: they are over soonest.
const PLAIN: u64 = 16;
/// Sessions in a row that fail or test nothing, after which plain ones follow; and after which the hunt ends.
const VAIN_PLAIN: u64 = 5;
const VAIN_MAX: u64 = 30;
/// How often one sign is taken up anew.
const SIGHTINGS_MAX: u64 = 3;
/// Failed searches for places, after which the hunt goes on without a sweep.
const SEARCHES_MAX: u32 = 3;
/// The file with the places of the sweep.
pub(super) const PLACES: &str = "places.json";

pub(super) enum Work {
    Requests {
        seed: u64,
        plain: bool,
        avoid: Vec<Avoided>,
    },
    Reach,
    /// A part of the sweep, by its number.
    Places(usize, Vec<Place>),
    Plan(u32),
    /// A find of an earlier hunt, on the store of this number.
    Replay(usize, Box<Entry>),
    Finish(Box<Entry>, Instant),
}

pub(super) enum Done {
    /// On the store of this number.
    Shown(usize, Box<Shown>),
    Reached(Vec<Place>),
    /// With a run that shows what is left.
    Finished(Option<PathBuf>),
    /// The harness failed, and why.
    Failed(String),
}

impl Work {
    pub(super) fn run(&mut self, players: &[Player]) -> anyhow::Result<Done> {
        let on = |at: usize, by: &ShownBy, seed| anyhow::Ok((at, show(&players[at], by, seed)?));
        let (at, shown) = match self {
            Self::Requests { seed, plain, avoid } => {
                worker::requests(players, *seed, *plain, avoid)?
            }
            Self::Reach => return Ok(Done::Reached(places::reached(&players[0])?)),
            Self::Places(number, part) => on(
                0,
                &ShownBy::Scenario(places::scenario(part, *number)),
                *number as u32,
            )?,
            Self::Plan(seed) => {
                let scenario = ShownBy::Scenario(scenarios::compose((*seed).into()));
                on(*seed as usize % players.len(), &scenario, *seed)?
            }
            Self::Replay(at, entry) => on(*at, &entry.shown_by, entry.find.seed)?,
            Self::Finish(entry, by) => {
                let player = players
                    .iter()
                    .find(|one| one.subject.pin.spec == entry.find.store);
                return Ok(Done::Finished(finish(
                    player.unwrap_or(&players[0]),
                    entry,
                    *by,
                )?));
            }
        };
        Ok(Done::Shown(at, Box::new(shown)))
    }

    /// The way to find bugs that it belongs to.
    fn by(&self) -> Option<By> {
        match self {
            Self::Requests { .. } => Some(By::Requests),
            Self::Reach | Self::Places(..) => Some(By::Places),
            Self::Plan(_) => Some(By::Plans),
            Self::Replay(..) | Self::Finish(..) => None,
        }
    }
}

enum Sweep {
    Unknown,
    Reaching,
    /// The parts that are left, the next one last.
    Left(Vec<(usize, Vec<Place>)>),
}

pub(super) struct Hunt<'a> {
    args: &'a Args,
    players: &'a [Player],
    out: &'a Path,
    uploader: &'a mut Uploader,
    began: Instant,
    end: Instant,
    finds: Finds,
    pub(super) progress: Progress,
    shares: Shares,
    sweep: Sweep,
    searches_failed: u32,
    /// The parts of the sweep whose run failed. Each is run once more, after the others.
    parts_failed: BTreeSet<usize>,
    replays: Vec<Work>,
    avoid: Vec<Avoided>,
    /// The finds that are being shrunk, and those that time or the harness gave out on.
    finishing: BTreeSet<String>,
    given_up: BTreeSet<String>,
    sightings: BTreeMap<Symptom, u64>,
    /// Sessions in a row that tested nothing, and plain ones still to come.
    vain: u64,
    plain: u64,
}

impl<'a> Hunt<'a> {
    pub(super) fn open(
        args: &'a Args,
        players: &'a [Player],
        out: &'a Path,
        uploader: &'a mut Uploader,
    ) -> anyhow::Result<Self> {
        std::fs::create_dir_all(out.join("finds"))?;
        let finds = Finds::open(out.join("finds")).map_err(|error| usage(causes(&error)))?;
        let binaries = Vec::from_iter(players.iter().map(|one| &one.subject.pin.sha256));
        let builds = format!(
            "{binaries:?} {:?} {:?} {:?}",
            args.bug, args.forget, args.shard
        );
        let progress =
            Progress::open(out, &args.store, builds, args.time, args.seed, drawn_seed())?;
        let mut hunt = Self {
            args,
            players,
            out,
            uploader,
            began: Instant::now(),
            end: Instant::now() + progress.left(),
            plain: PLAIN.saturating_sub(progress.sessions()),
            finds,
            progress,
            shares: Shares::of(&args.by),
            sweep: Sweep::Unknown,
            searches_failed: 0,
            parts_failed: BTreeSet::new(),
            replays: Vec::new(),
            avoid: Vec::new(),
            finishing: BTreeSet::new(),
            given_up: BTreeSet::new(),
            sightings: BTreeMap::new(),
            vain: 0,
        };
        let earlier = hunt.earlier().filter(|entry| hunt.can_replay(entry));
        let on_each = |entry: &Entry| {
            Vec::from_iter((0..players.len()).map(|at| Work::Replay(at, Box::new(entry.clone()))))
        };
        hunt.replays = earlier.flat_map(on_each).collect();
        if hunt.progress.places_all > 0
            && let Ok(Ok(places)) =
                std::fs::read(out.join(PLACES)).map(|text| serde_json::from_slice(&text))
        {
            hunt.sweep_of(places);
        }
        hunt.avoid_finds();
        Ok(hunt)
    }

    /// The finds that this hunt has seen.
    pub(super) fn own(&self) -> impl Iterator<Item = &Entry> + Clone {
        self.finds
            .all()
            .filter(|entry| self.progress.finds.contains(&entry.find.name))
    }

    /// Those of earlier hunts that it has not: they say nothing about its stores.
    pub(super) fn earlier(&self) -> impl Iterator<Item = &Entry> {
        self.finds
            .all()
            .filter(|entry| !self.progress.finds.contains(&entry.find.name))
    }

    /// Finds may come from other machines: nothing is run for them but the stores that the user named.
    fn can_replay(&self, entry: &Entry) -> bool {
        let plan = match &entry.shown_by {
            ShownBy::Requests(sequence) if sequence.setup.other_store().is_some() => return false,
            ShownBy::Requests(sequence) => self.players[0].plan(sequence, 1).ok(),
            ShownBy::Scenario(text) => scenarios::Scenario::parse("", text)
                .and_then(|scenario| {
                    scenarios::plan(&scenario, entry.find.seed.into(), &Default::default())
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
    pub(super) fn has_given_up(&self) -> bool {
        self.vain >= VAIN_MAX
    }

    pub(super) fn next(&mut self) -> Option<Work> {
        let is_over = Instant::now() >= self.end || self.has_given_up();
        match self.next_finish(is_over) {
            None if !is_over => self.replays.pop().or_else(|| self.next_session()),
            finish => finish,
        }
    }

    /// The next find to be shrunk: few at a time, so that the hunt goes on beside them. What is new comes first.
    fn next_finish(&mut self, is_over: bool) -> Option<Work> {
        let by = self.end + AFTERWARDS;
        let busy = self.finishing.len();
        let is_due = |find: &Find| match find.known {
            None => busy < FINISHING_MAX || find.sign.is_crash() && busy == FINISHING_MAX,
            Some(_) if is_over || !self.args.shrink_known => false,
            Some(_) if ends_sessions(find) => busy < FINISHING_MAX,
            Some(_) => busy == 0 && self.began.elapsed() > OTHERS_FIRST,
        };
        let due = self.own().filter(|Entry { find, .. }| {
            find.pending
                && is_due(find)
                && !self.finishing.contains(&find.name)
                && !self.given_up.contains(&find.name)
        });
        let entry = due
            .min_by_key(|entry| (entry.find.place(), Reverse(entry.find.times)))
            .filter(|_| Instant::now() < by)?
            .clone();
        self.finishing.insert(entry.find.name.clone());
        let by = if entry.find.known.is_some() {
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
        // Shards that are given one seed draw different sessions.
        let part = self.args.shard.map_or(0, |shard| shard.part as u64 - 1);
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
            (By::Places, Sweep::Left(parts)) => parts
                .pop()
                .map(|(number, part)| Work::Places(number, part))?,
            (By::Places, sweep) => {
                *sweep = Sweep::Reaching;
                Work::Reach
            }
        })
    }

    fn sweep_of(&mut self, mut places: Vec<Place>) {
        // By name: machines do not reach just the same functions.
        let number = |place: &Place| place.function.bytes().map(usize::from).sum();
        places.retain(|place| self.args.shard.is_none_or(|shard| shard.has(number(place))));
        self.progress.places_all = places.len();
        let parts = places::parts(&places).map(<[_]>::to_vec).enumerate();
        let mut left: Vec<_> = parts
            .filter(|(number, _)| !self.progress.swept.contains(number))
            .collect();
        left.reverse();
        self.sweep = Sweep::Left(left);
    }

    /// Has later sessions go without what triggers the finds: nearly all where that request itself ends a session, and
    /// otherwise half, since the same request may have other bugs.
    fn avoid_finds(&mut self) {
        let avoided =
            self.own()
                .filter(|entry| entry.is_shrunk())
                .filter_map(|Entry { find, shown_by }| {
                    let ShownBy::Requests(sequence) = shown_by else {
                        return None;
                    };
                    let line = trigger(sequence)?;
                    let shape = Shape::of(line);
                    let is_needed = shape.is_everyday()
                        && (line.call.starts_with("KV/") || !ends_sessions(find));
                    let at_once = ends_sessions(find) && ends_with_trigger(sequence);
                    (!is_needed).then_some((shape, if at_once { 99 } else { 50 }))
                });
        self.avoid = avoided.collect();
    }

    pub(super) fn note(&mut self, work: Work, took: Duration, done: Done) -> anyhow::Result<()> {
        let by = work.by();
        let name = by.map_or("finds", By::name).to_owned();
        *self.progress.seconds.entry(name).or_default() += took.as_secs_f64();
        if let Some(by) = by {
            self.shares.took(by, took, &self.progress.finds_by);
        }
        if let Work::Finish(entry, _) = &work {
            self.finishing.remove(&entry.find.name);
            if entry.find.pending || matches!(done, Done::Failed(_)) {
                self.given_up.insert(entry.find.name.clone());
            }
        }
        match (done, work) {
            (Done::Shown(at, shown), work) => {
                self.count(&work, &shown)?;
                self.file(by, at, &shown)?;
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
            (Done::Finished(_), _) => unreachable!("only a find is finished"),
            (Done::Failed(why), work) => {
                errln!("gauntlet: a session failed: {why}");
                self.retry(work);
                self.was_vain();
                anyhow::ensure!(
                    self.vain < VAIN_MAX,
                    "{VAIN_MAX} sessions in a row have failed"
                );
            }
        }
        self.uploader.retry_if_due();
        self.progress.save()
    }

    /// Has the sweep try again what has failed: unlike a drawn session, no other stands in for it.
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

    fn count(&mut self, work: &Work, shown: &Shown) -> anyhow::Result<()> {
        self.progress.played(&shown.tally);
        if let (Work::Places(number, part), Some(dir)) = (work, &shown.dir) {
            self.progress.swept.insert(*number);
            self.progress.places += part.len();
            self.progress.places_held += if shown.judged {
                places::held_in(dir, part)?
            } else {
                0
            };
        }
        if shown.judged {
            self.vain = 0;
            self.progress.tested += 1;
            self.progress.runs += u64::from(matches!(shown.by, ShownBy::Scenario(_)));
        } else if shown.dir.is_some() {
            self.was_vain();
        }
        Ok(())
    }

    fn was_vain(&mut self) {
        self.vain += 1;
        if self.vain == VAIN_PLAIN {
            errln!(
                "gauntlet: {VAIN_PLAIN} sessions in a row tested nothing; going on with one member, without flags or faults"
            );
            self.plain = VAIN_MAX;
        }
    }

    /// Counts what this hunt has found before, and stores the first of the rest at once: one bug often breaks several
    /// guarantees, and its run has them all.
    fn file(&mut self, by: Option<By>, at: usize, shown: &Shown) -> anyhow::Result<()> {
        let mut causes = BTreeSet::new();
        for seen in &shown.seen {
            let mut find = Find::of(seen, &self.players[at].subject.pin, shown.seed);
            let sightings = self.sightings.get(&seen.sign).copied().unwrap_or(0);
            let before = self.find_of(seen, sightings);
            let gives_way = before.is_some_and(|before| before.gives_way_to(&shown.by));
            let before = before.map(|entry| entry.find.clone());
            let is_own = |before: &&Find| self.progress.finds.contains(&before.name);
            if let Some(before) = before.as_ref().filter(is_own)
                && (!gives_way || sightings >= SIGHTINGS_MAX)
            {
                if before.pending {
                    causes.insert(&seen.known);
                }
                self.finds.update(&before.name, |find| find.times += 1)?;
                continue;
            }
            if !causes.insert(&seen.known) {
                continue;
            }
            *self.sightings.entry(seen.sign.clone()).or_default() += 1;
            match before {
                Some(before) => (find.name, find.times) = (before.name, before.times + 1),
                None => {
                    let shard = self.args.shard.map(|shard| shard.part);
                    find.name = self.finds.name_for(&seen.sign, shard);
                }
            }
            if self.progress.finds.insert(find.name.clone())
                && let Some(by) = by
            {
                *self.progress.finds_by.entry(by.name().into()).or_default() += 1;
            }
            self.progress.save()?;
            self.finds.put(
                Entry {
                    find,
                    shown_by: shown.by.clone(),
                },
                shown.dir.as_deref(),
            )?;
        }
        Ok(())
    }

    /// The find that this is. What looks like a known bug and lacks its mark is shrunk some times, to make sure.
    fn find_of(&self, seen: &Seen, sightings: u64) -> Option<&Entry> {
        let all = || self.own().chain(self.earlier());
        let same =
            all().find(|Entry { find, .. }| find.known == seen.known && find.shows(&seen.sign));
        let alike = || {
            self.own()
                .find(|entry| sightings >= SIGHTINGS_MAX && entry.find.shows(&seen.sign))
        };
        same.or_else(alike)
    }

    /// Stores a shrunk find, or adds it to the one that turns out to have its cause.
    fn finished(&mut self, mut entry: Entry, run: Option<&Path>) -> anyhow::Result<()> {
        let name = entry.find.name.clone();
        // It may have been seen meanwhile.
        self.finds
            .update(&name, |find| entry.find.times = find.times)?;
        let same = self.own().find(|other| {
            other.find.name != name
                && !other.find.pending
                && other.is_shrunk()
                && other.has_cause_of(&entry)
        });
        if let Some(same) = same.map(|other| other.find.name.clone()) {
            return self.merge(entry.find, &same);
        }
        // Earlier ones of its cause could not be shrunk.
        let lesser = self.own().filter(|other| {
            other.find.name != name
                && !other.find.pending
                && entry.is_shrunk()
                && other.has_cause_of(&entry)
        });
        let lesser = Vec::from_iter(lesser.map(|other| other.find.clone()));
        let is_final = !entry.find.pending;
        self.finds.put(entry, run)?;
        for find in lesser {
            self.merge(find, &name)?;
        }
        self.avoid_finds();
        if is_final {
            self.upload(&name);
        }
        Ok(())
    }

    /// Removes a find, and adds its sightings to another.
    fn merge(&mut self, find: Find, into: &str) -> anyhow::Result<()> {
        self.finds.update(into, |other| {
            other.times += find.times;
            other.also.extend(find.also.into_iter().chain([find.sign]));
        })?;
        self.progress.finds.remove(&find.name);
        Ok(self.finds.remove(&find.name)?)
    }

    /// Uploads the findings that are unfinished, or that were finished before the hunt was resumed.
    pub(super) fn upload_remaining(&mut self) {
        let findings = self.own().map(|entry| &entry.find);
        let is_sent = |find: &Find| self.uploader.has(&self.finds.dir().join(&find.name));
        let remaining = findings.filter(|find| find.pending || !is_sent(find));
        for name in Vec::from_iter(remaining.map(|find| find.name.clone())) {
            self.upload(&name);
        }
    }

    fn upload(&mut self, name: &str) {
        self.uploader.send(&self.finds.dir().join(name), name);
    }
}

fn ends_sessions(find: &Find) -> bool {
    find.sign.is_crash() || find.sign.is_hang()
}
