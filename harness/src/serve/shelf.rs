//! A directory of runs, read again for each page. What was read of a run that is over is kept.
//!
//! The runs may be anybody's: links are followed only as far as they stay within the directory, and nothing
//! that is read is larger than it should be.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use checker::history::{FaultRecord, ObservationRecord, StreamRecord};
use checker::verdict::Judgement;
use nix::fcntl::OFlag;
use reports::Story;
use reports::browse::{self, Entry, Going, Hunt, Search, Side};
use reports::suite::{Outcome, Suite};
use scenarios::plan::Plan;

use crate::hunt::find::Find;
use crate::hunt::progress::{self, Progress};
use crate::run_dir;

/// Runs that are listed, the newest.
const RUNS_MAX: usize = 20_000;
const PLACES_MAX: usize = 200_000;
/// Finds of a hunt that are shown.
const FINDS_MAX: usize = 200;
/// How deep runs may lie below the directory.
const DEPTH_MAX: usize = 32;
/// A directory with a plan and one of these holds a run, whatever it is called.
const OF_RUNS: [&str; 3] = ["faults.jsonl", "verdict.json", "story.json"];
/// Bytes of a file that is read whole.
const FILE_MAX: u64 = 16 << 20;
/// Bytes read of a stream that is still written to.
const TAIL: u64 = 1 << 19;
const TEXT_MAX: usize = 300;

pub(crate) struct Shelf {
    root: PathBuf,
    place: String,
    known: Mutex<HashMap<String, Known>>,
}

/// What a file had: `story.json` of one run, `results.json` of many.
struct Known {
    /// When it was written; none where a run has no story.
    written: Option<SystemTime>,
    runs: Vec<Arc<Entry>>,
}

/// What is there to be read.
#[derive(Default)]
struct Found {
    runs: Vec<Place>,
    /// Directories in which a suite may have left its results.
    others: Vec<String>,
    hunts: Vec<String>,
}

/// What there is to show.
struct All {
    /// The newest first.
    runs: Vec<Arc<Entry>>,
    /// There are older ones.
    older: bool,
    hunts: Vec<String>,
}

/// A run directory, as far as its name has it.
#[derive(Default)]
struct Place {
    dir: String,
    scenario: String,
    /// Empty where the directory was given another name.
    seed: String,
    began: u64,
}

/// Where one run is described.
pub(crate) enum One {
    Page(String),
    /// The address of its report.
    Report(String),
}

impl Shelf {
    pub(crate) fn new(dir: &Path) -> io::Result<Self> {
        Ok(Self {
            root: std::fs::canonicalize(dir)?,
            place: dir.display().to_string(),
            known: Mutex::default(),
        })
    }

    /// A page of the runs that a search finds.
    pub(crate) fn list(&self, search: &Search) -> String {
        let All { runs, older, hunts } = self.all();
        let runs: Vec<&Entry> = runs.iter().map(AsRef::as_ref).collect();
        let hunts: Vec<_> = hunts.iter().filter_map(|dir| self.hunt(dir)).collect();
        browse::list(&runs, &hunts, search, &self.place, older)
    }

    /// What a hunt has found so far.
    fn hunt(&self, dir: &str) -> Option<Hunt> {
        let progress = self.read(&joined(dir, progress::FILE))?;
        let progress: Progress = serde_json::from_slice(&progress).ok()?;
        let finds = joined(dir, "finds");
        let named = std::fs::read_dir(self.root.join(&finds)).into_iter();
        let named = named.flatten().flatten().take(FINDS_MAX);
        let mut finds: Vec<_> = named
            .filter_map(|entry| {
                let dir = joined(&finds, entry.file_name().to_str()?);
                let find = self.read(&joined(&dir, "find.json"))?;
                let find: Find = serde_json::from_slice(&find).ok()?;
                let run = joined(&dir, "run");
                let has_run = self.open(&joined(&run, "report.html")).is_some();
                Some((find, has_run.then_some(run)))
            })
            .collect();
        finds.sort_by_key(|(find, _)| find.place());
        let finds = finds.into_iter().map(|(find, run)| browse::Find {
            title: short(&find.title),
            known: find.known.as_deref().map(short),
            times: find.times,
            run,
        });
        let name = if dir.is_empty() { &self.place } else { dir };
        Some(Hunt {
            dir: name.to_owned(),
            stores: short(&progress.stores().join(", ")),
            done: progress.sum_up(),
            finished: progress.is_finished(),
            finds: finds.collect(),
        })
    }

    /// One run, by its directory.
    pub(crate) fn one(&self, dir: &str) -> Option<One> {
        let run = self.run(dir)?;
        if run.judged {
            return run.address().map(One::Report);
        }
        let plan = self.plan(dir);
        let faults = self.tail::<FaultRecord>(&joined(dir, "faults.jsonl"));
        let observations = self.tail::<ObservationRecord>(&joined(dir, "observations.jsonl"));
        let page = browse::going(&Going {
            run: &run,
            dir: &format!("{}/{dir}", self.place.trim_end_matches('/')),
            planned_ms: plan.map(|plan| plan.traffic.time_ms),
            faults: &faults,
            observations: &observations,
        });
        Some(One::Page(page))
    }

    /// Two runs side by side.
    pub(crate) fn pair(&self, dirs: [&str; 2]) -> Option<String> {
        let runs = [self.run(dirs[0])?, self.run(dirs[1])?];
        let judgements = dirs.map(|dir| self.judgement(dir));
        let plans = dirs.map(|dir| self.plan(dir));
        Some(browse::pair([0, 1].map(|side| Side {
            run: &runs[side],
            judgement: judgements[side].as_ref(),
            plan: plans[side].as_ref(),
        })))
    }

    /// A file, by its path below the directory.
    pub(crate) fn open(&self, path: &str) -> Option<File> {
        let path = Path::new(path);
        let mut parts = path.components();
        if !parts.all(|part| matches!(part, Component::Normal(_))) {
            return None;
        }
        // Whoever opens a pipe would wait for its other end.
        let mut options = File::options();
        let options = options.read(true).custom_flags(OFlag::O_NONBLOCK.bits());
        let file = options.open(self.root.join(path)).ok()?;
        // What was opened counts, not what the path led to before.
        let real = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()?;
        (file.metadata().ok()?.is_file() && real.starts_with(&self.root)).then_some(file)
    }

    fn read(&self, path: &str) -> Option<Vec<u8>> {
        whole(&self.open(path)?)
    }

    fn plan(&self, dir: &str) -> Option<Plan> {
        let text = String::from_utf8(self.read(&joined(dir, "plan.toml"))?).ok()?;
        Plan::from_toml("plan.toml", &text).ok()
    }

    fn judgement(&self, dir: &str) -> Option<Judgement> {
        Judgement::read(&self.read(&joined(dir, "verdict.json"))?).ok()
    }

    /// The last records of a stream.
    fn tail<T: StreamRecord>(&self, path: &str) -> Vec<T> {
        let read = || {
            let mut file = self.open(path)?;
            let from = file.metadata().ok()?.len().saturating_sub(TAIL);
            file.seek(SeekFrom::Start(from)).ok()?;
            let mut end = Vec::new();
            file.take(TAIL).read_to_end(&mut end).ok()?;
            let mut lines = end.split(|byte| *byte == b'\n');
            if from > 0 {
                lines.next();
            }
            let records = lines.filter_map(|line| T::read(line).ok());
            Some(records.collect())
        };
        read().unwrap_or_default()
    }

    fn run(&self, dir: &str) -> Option<Arc<Entry>> {
        let runs = self.all().runs;
        runs.into_iter().find(|run| run.dir.as_deref() == Some(dir))
    }

    fn all(&self) -> All {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let mut found = Found::default();
        self.walk("", 0, &mut found);
        found
            .runs
            .sort_by(|a, b| (b.began, &b.dir).cmp(&(a.began, &a.dir)));
        let mut older = found.runs.len() > RUNS_MAX;
        found.runs.truncate(RUNS_MAX);

        let mut still = HashMap::new();
        let mut runs = Vec::new();
        for place in &found.runs {
            let read = self.of_run(place, known.remove(&place.dir));
            runs.extend(read.runs.iter().cloned());
            still.insert(place.dir.clone(), read);
        }
        let dirs: HashSet<&str> = found.runs.iter().map(|place| &*place.dir).collect();
        for place in &found.others {
            let path = joined(place, "results.json");
            let Some(read) = self.of_suite(place, &path, known.remove(&path)) else {
                continue;
            };
            // A run whose directory is here was met above.
            let gone = read.runs.iter().filter_map(|run| match &run.dir {
                None => Some(run.clone()),
                Some(dir) if dirs.contains(&**dir) => None,
                Some(_) => Some(Arc::new(Entry {
                    dir: None,
                    judged: false,
                    ..Entry::clone(run)
                })),
            });
            runs.extend(gone);
            still.insert(path, read);
        }
        *known = still;
        runs.sort_by_key(|run| std::cmp::Reverse(run.began));
        older |= runs.len() > RUNS_MAX;
        runs.truncate(RUNS_MAX);
        All {
            runs,
            older,
            hunts: found.hunts,
        }
    }

    /// Finds run directories by their names, and where they were given others, by what they hold.
    fn walk(&self, dir: &str, depth: usize, found: &mut Found) {
        let Ok(entries) = std::fs::read_dir(self.root.join(dir)) else {
            return;
        };
        let entries: Vec<_> = entries.flatten().collect();
        let has = |name: &str| entries.iter().any(|entry| entry.file_name() == name);
        if has("plan.toml") && OF_RUNS.into_iter().any(has) {
            return found.runs.push(Place {
                dir: dir.to_owned(),
                began: self.began(dir),
                ..Place::default()
            });
        }
        if has(progress::FILE) {
            found.hunts.push(dir.to_owned());
        }
        found.others.push(dir.to_owned());
        for entry in entries {
            if found.runs.len() + found.others.len() > PLACES_MAX {
                return;
            }
            // A link is no directory here, wherever it leads.
            let is_dir = entry.file_type().is_ok_and(|kind| kind.is_dir());
            let Some(name) = entry
                .file_name()
                .to_str()
                .filter(|_| is_dir)
                .map(str::to_owned)
            else {
                continue;
            };
            let path = joined(dir, &name);
            match run_dir::named(&name) {
                Some((began, seed)) => found.runs.push(Place {
                    scenario: dir.rsplit('/').next().unwrap_or_default().to_owned(),
                    seed: seed.to_owned(),
                    began: seconds(began),
                    dir: path,
                }),
                None if depth < DEPTH_MAX && !name.starts_with('.') => {
                    self.walk(&path, depth + 1, found);
                }
                None => {}
            }
        }
    }

    /// When a run began, by its records; else when its plan was written.
    fn began(&self, dir: &str) -> u64 {
        let recorded = || {
            let file = self.open(&joined(dir, "faults.jsonl"))?;
            let mut first = Vec::new();
            BufReader::new(file.take(TAIL))
                .read_until(b'\n', &mut first)
                .ok()?;
            match FaultRecord::read(&first).ok()? {
                FaultRecord::Header(header) => Some(header.clock.wall_unix_ns / 1_000_000_000),
                _ => None,
            }
        };
        let planned = || written(&self.open(&joined(dir, "plan.toml"))?).map(seconds);
        recorded().or_else(planned).unwrap_or(0)
    }

    /// What a run's directory says, read anew only where that may have changed.
    fn of_run(&self, place: &Place, known: Option<Known>) -> Known {
        // Builds of November left no story.
        let reported_in =
            ["story.json", "verdict.json"].map(|name| self.open(&joined(&place.dir, name)));
        let written = reported_in.iter().flatten().next().and_then(written);
        let over = |known: &Known| known.runs.iter().any(|run| run.outcome.is_some());
        if let Some(known) = known.filter(|known| known.written == written && over(known)) {
            return known;
        }
        let run = match &reported_in {
            [None, None] => self.without_story(place),
            [story, _] => Some(self.describe(place, story.as_ref())),
        };
        let runs = run.into_iter().map(Arc::new).collect();
        Known { written, runs }
    }

    /// A run that was judged, by its story, or by its verdict alone.
    fn describe(&self, place: &Place, story: Option<&File>) -> Entry {
        let judgement = || self.judgement(&place.dir);
        let story = match story {
            Some(file) => whole(file).and_then(|text| serde_json::from_slice(&text).ok()),
            None => (self.plan(&place.dir).zip(judgement()))
                .map(|(plan, judgement)| Story::by_verdict(&plan, &judgement)),
        };
        let Some(story) = story else {
            return place.entry("This build cannot read its verdict.");
        };
        let mut outcome = story.outcome();
        let mut bugs: Vec<_> = story.bugs.iter().map(|bug| short(&bug.name)).collect();
        if outcome == Outcome::New
            && let Some(judgement) = judgement().filter(|one| !one.planted.is_empty())
            && judgement.new == 0
        {
            outcome = Outcome::Known;
            bugs.push("planted".into());
        }
        let seed = match place.seed.is_empty() {
            true => self
                .plan(&place.dir)
                .map_or(String::new(), |plan| plan.seed),
            false => place.seed.clone(),
        };
        Entry {
            judged: self.open(&joined(&place.dir, "report.html")).is_some(),
            scenario: short(&story.scenario),
            store: short(&story.store),
            seed: short(&seed),
            outcome: Some(outcome),
            bugs,
            took_ms: story.took / 1_000_000,
            ..place.entry(&story.sentence)
        }
    }

    /// A run that was not judged. A directory without a plan is not one yet.
    fn without_story(&self, place: &Place) -> Option<Entry> {
        self.open(&joined(&place.dir, "plan.toml"))?;
        // Whoever writes to it claimed it before there was a plan.
        let going = run_dir::claim(&self.root.join(&place.dir)).is_err();
        let (outcome, sentence) = match going {
            true => (None, "It is running."),
            false => (
                Some(Outcome::Undecided),
                "It was cut short, and not judged.",
            ),
        };
        let mut entry = place.entry(sentence);
        entry.outcome = outcome;
        if let Some(plan) = self.plan(&place.dir) {
            entry.store = short(&reports::store_of(&plan));
            entry.scenario = short(&plan.scenario);
            entry.seed = short(&plan.seed);
        }
        Some(entry)
    }

    /// What the results of a suite say; none where there are none.
    fn of_suite(&self, place: &str, path: &str, known: Option<Known>) -> Option<Known> {
        let file = self.open(path)?;
        let written = written(&file);
        if let Some(known) = known.filter(|known| known.written == written) {
            return Some(known);
        }
        let suite = whole(&file).and_then(|text| serde_json::from_slice(&text).ok());
        let runs = suite.map_or(Vec::new(), |suite| of_suite(place, &suite));
        Some(Known { written, runs })
    }
}

impl Place {
    fn entry(&self, sentence: &str) -> Entry {
        Entry {
            dir: Some(self.dir.clone()),
            judged: false,
            began: self.began,
            scenario: short(&self.scenario),
            store: String::new(),
            seed: short(&self.seed),
            outcome: Some(Outcome::Undecided),
            sentence: short(sentence),
            bugs: Vec::new(),
            took_ms: 0,
        }
    }
}

fn of_suite(place: &str, suite: &Suite) -> Vec<Arc<Entry>> {
    let began = humantime::parse_rfc3339(&suite.began).map_or(0, seconds);
    let runs = suite.cells.iter().flat_map(|cell| {
        let store = suite.stores.get(cell.store).map_or("", |store| &store.name);
        cell.runs.iter().map(move |run| (cell, store, run))
    });
    let entries = runs.take(RUNS_MAX).map(|(cell, store, run)| Entry {
        dir: run.dir.as_ref().map(|dir| joined(place, dir)),
        judged: run.dir.is_some(),
        began,
        scenario: short(&cell.scenario),
        store: short(store),
        seed: short(&run.seed),
        outcome: Some(run.outcome),
        sentence: short(&run.summary),
        bugs: match run.outcome {
            Outcome::Known => cell.bugs.iter().map(|bug| short(&bug.name)).collect(),
            _ => Vec::new(),
        },
        took_ms: run.time_to_verdict_ms,
    });
    entries.map(Arc::new).collect()
}

fn joined(dir: &str, name: &str) -> String {
    match dir {
        "" => name.to_owned(),
        _ => format!("{dir}/{name}"),
    }
}

fn short(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_secs())
}

fn written(file: &File) -> Option<SystemTime> {
    file.metadata().and_then(|about| about.modified()).ok()
}

/// A file, unless it is larger than any of ours.
fn whole(mut file: &File) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    file.by_ref()
        .take(FILE_MAX + 1)
        .read_to_end(&mut text)
        .ok()?;
    (text.len() as u64 <= FILE_MAX).then_some(text)
}
