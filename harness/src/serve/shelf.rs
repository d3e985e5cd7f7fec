//! An index of a directory of runs. The directory is rescanned for each page, and finished runs are cached.
//!
//! The runs may be untrusted, so symlinks are followed only within the directory and every read has a size limit.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use checker::history::limits::{self, DIRS_MAX, RUNS_MAX};
use checker::history::{FaultRecord, ObservationRecord, StreamRecord};
use checker::verdict::Judgement;
use hunter::find::HuntFinding;
use hunter::progress;
use hunter::progress::Progress;
use nix::fcntl::OFlag;
use reports::browse::{self, Entry, Going, Hunt, Job, Search, Side};
use reports::suite::comparison::Results;
use reports::suite::{Outcome, Suite};
use reports::{Guarantees, Story};
use runner::run::run_dir;
use runner::run::segments::{SEGMENTS_DIR, SUMMARIES};
use scenarios::plan::Plan;

const FINDS_MAX: usize = 200;
const DEPTH_MAX: usize = 32;
/// A directory with a plan and one of these files is a run directory, whatever its name.
const RUN_FILES: [&str; 4] = [SEGMENTS_DIR, "faults.jsonl", "verdict.json", "story.json"];
/// How many bytes are read from the end of a `.jsonl` file that a run is still writing.
const TAIL: u64 = 1 << 19;
const TEXT_MAX: usize = 300;

pub(crate) struct RunIndex {
    pub(super) root: PathBuf,
    pub(super) place: String,
    /// The URL of a stored page that replaces the list of runs.
    pub(crate) front_page: Option<&'static str>,
    known: Mutex<HashMap<String, CachedRuns>>,
}

/// The cached contents of a run's `story.json` or a suite's `results.json`.
struct CachedRuns {
    /// The file's modification time. `None` if the run has no `story.json`.
    modified: Option<SystemTime>,
    runs: Vec<Arc<Entry>>,
    job: Option<Arc<Job>>,
}

#[derive(Default)]
struct ScanResult {
    runs: Vec<RunLocation>,
    /// Directories that may contain a suite's results.
    others: Vec<String>,
    hunts: Vec<String>,
}

struct Listing {
    /// The runs, newest first.
    runs: Vec<Arc<Entry>>,
    older: bool,
    hunts: Vec<String>,
    jobs: Vec<Arc<Job>>,
}

/// A run directory, with the details that its path provides.
#[derive(Default)]
struct RunLocation {
    dir: String,
    scenario: String,
    /// The run's seed, from its directory name. Empty if the directory was renamed.
    seed: String,
    began: u64,
}

pub(crate) enum RunPage {
    Page(String),
    /// The URL of the run's report.
    Report(String),
}

impl RunIndex {
    /// Indexes `dir`, which pages call `place`.
    pub(crate) fn new(dir: &Path, place: String) -> io::Result<Self> {
        Ok(Self {
            root: std::fs::canonicalize(dir)?,
            place,
            front_page: None,
            known: Mutex::default(),
        })
    }

    /// Whether there is no run, job or hunt to list.
    pub(crate) fn is_empty(&self) -> bool {
        let mut found = ScanResult::default();
        self.walk("", 0, &mut found);
        let is_job = |dir: &String| {
            self.of_suite(dir, &join_path(dir, "results.json"), None)
                .is_some_and(|cached| cached.job.is_some())
        };
        found.runs.is_empty() && found.hunts.is_empty() && !found.others.iter().any(is_job)
    }

    /// Renders a page of the runs that match a search.
    pub(crate) fn list(&self, search: &Search) -> String {
        let Listing {
            runs,
            older,
            hunts,
            jobs,
        } = self.all();
        let jobs: Vec<&Job> = jobs.iter().map(AsRef::as_ref).collect();
        let runs: Vec<&Entry> = runs.iter().map(AsRef::as_ref).collect();
        let hunts: Vec<_> = hunts.iter().filter_map(|dir| self.hunt(dir)).collect();
        browse::list_with_jobs(&runs, &hunts, &jobs, search, &self.place, older)
    }

    /// Reads a hunt's findings so far.
    fn hunt(&self, dir: &str) -> Option<Hunt> {
        let progress = self.read(&join_path(dir, progress::FILE))?;
        let progress: Progress = serde_json::from_slice(&progress).ok()?;
        let finds = join_path(dir, "finds");
        let named = std::fs::read_dir(self.root.join(&finds))
            .into_iter()
            .flatten()
            .flatten()
            .take(FINDS_MAX);
        let mut finds: Vec<_> = named
            .filter_map(|entry| {
                let dir = join_path(&finds, entry.file_name().to_str()?);
                let find = self.read(&join_path(&dir, "find.json"))?;
                let find: HuntFinding = serde_json::from_slice(&find).ok()?;
                let run = join_path(&dir, "run");
                let has_run = self.open(&join_path(&run, "report.html")).is_some();
                Some((find, has_run.then_some(run)))
            })
            .collect();
        finds.sort_by_key(|(find, _)| find.sort_key());
        let finds = finds.into_iter().map(|(find, run)| browse::Find {
            title: truncate_text(&find.title),
            known: find.known.as_deref().map(truncate_text),
            times: find.times,
            run,
        });
        let name = if dir.is_empty() { &self.place } else { dir };
        Some(Hunt {
            dir: name.to_owned(),
            stores: truncate_text(&progress.stores().join(", ")),
            done: progress.summary(),
            finished: progress.is_finished(),
            finds: finds.collect(),
        })
    }

    /// Returns the page for the run in `dir`.
    pub(crate) fn run_page(&self, dir: &str) -> Option<RunPage> {
        let run = self.run(dir)?;
        if run.judged {
            return run.address().map(RunPage::Report);
        }
        let plan = self.plan(dir);
        let faults = self.tail::<FaultRecord>(&join_path(dir, "faults.jsonl"));
        let observations = self.tail::<ObservationRecord>(&join_path(dir, "observations.jsonl"));
        let going = Going {
            run: &run,
            dir: &format!("{}/{dir}", self.place.trim_end_matches('/')),
            planned_ms: plan.map(|plan| plan.traffic.time_ms),
            faults: &faults,
            observations: &observations,
        };
        let page = browse::going_with_segments(&going, &self.sealed_segments(dir));
        Some(RunPage::Page(page))
    }

    /// Renders two runs side by side.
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

    /// Opens a regular file by its path relative to the root directory.
    pub(crate) fn open(&self, path: &str) -> Option<File> {
        let path = Path::new(path);
        let mut parts = path.components();
        if !parts.all(|part| matches!(part, Component::Normal(_))) {
            return None;
        }
        // Without `O_NONBLOCK`, opening a FIFO would block until it has a writer.
        let file = File::options()
            .read(true)
            .custom_flags(OFlag::O_NONBLOCK.bits())
            .open(self.root.join(path))
            .ok()?;
        // Check the file that was actually opened, since the path may have changed in between.
        let real = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()?;
        (file.metadata().ok()?.is_file() && real.starts_with(&self.root)).then_some(file)
    }

    pub(super) fn read(&self, path: &str) -> Option<Vec<u8>> {
        read_bounded(&self.open(path)?, path)
    }

    fn plan(&self, dir: &str) -> Option<Plan> {
        let text = String::from_utf8(self.read(&join_path(dir, "plan.toml"))?).ok()?;
        Plan::from_toml("plan.toml", &text).ok()
    }

    pub(super) fn judgement(&self, dir: &str) -> Option<Judgement> {
        Judgement::read(&self.read(&join_path(dir, "verdict.json"))?).ok()
    }

    /// The last records of one of a run's `.jsonl` files.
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

    fn all(&self) -> Listing {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let mut found = ScanResult::default();
        self.walk("", 0, &mut found);
        found
            .runs
            .sort_by(|a, b| (b.began, &b.dir).cmp(&(a.began, &a.dir)));
        let mut older = found.runs.len() > RUNS_MAX;
        found.runs.truncate(RUNS_MAX);

        let mut next_cache = HashMap::new();
        let (mut runs, mut jobs) = (Vec::new(), Vec::new());
        for place in &found.runs {
            let read = self.of_run(place, known.remove(&place.dir));
            runs.extend(read.runs.iter().cloned());
            next_cache.insert(place.dir.clone(), read);
        }
        let dirs: HashSet<&str> = found.runs.iter().map(|place| &*place.dir).collect();
        for place in &found.others {
            let path = join_path(place, "results.json");
            let Some(read) = self.of_suite(place, &path, known.remove(&path)) else {
                continue;
            };
            // Runs whose directories still exist were added above.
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
            jobs.extend(read.job.clone());
            next_cache.insert(path, read);
        }
        *known = next_cache;
        runs.sort_by_key(|run| std::cmp::Reverse(run.began));
        older |= runs.len() > RUNS_MAX;
        runs.truncate(RUNS_MAX);
        Listing {
            runs,
            older,
            hunts: found.hunts,
            jobs,
        }
    }

    /// Finds run directories by name or, if they were renamed, by their contents.
    fn walk(&self, dir: &str, depth: usize, found: &mut ScanResult) {
        let Ok(entries) = std::fs::read_dir(self.root.join(dir)) else {
            return;
        };
        let entries: Vec<_> = entries.flatten().collect();
        let has = |name: &str| entries.iter().any(|entry| entry.file_name() == name);
        if has("plan.toml") && RUN_FILES.into_iter().any(has) {
            return found.runs.push(RunLocation {
                dir: dir.to_owned(),
                began: self.began(dir),
                ..RunLocation::default()
            });
        }
        if has(progress::FILE) {
            found.hunts.push(dir.to_owned());
        }
        found.others.push(dir.to_owned());
        for entry in entries {
            if found.runs.len() + found.others.len() > DIRS_MAX {
                return;
            }
            // Symlinks to directories are not followed.
            let is_dir = entry.file_type().is_ok_and(|kind| kind.is_dir());
            let Some(name) = entry
                .file_name()
                .to_str()
                .filter(|_| is_dir)
                .map(str::to_owned)
            else {
                continue;
            };
            let path = join_path(dir, &name);
            match run_dir::named(&name) {
                Some((began, seed)) => found.runs.push(RunLocation {
                    scenario: dir.rsplit('/').next().unwrap_or_default().to_owned(),
                    seed: seed.to_owned(),
                    began: seconds(began),
                    dir: path,
                }),
                None if run_dir::is_copied_link(&entry.path()) => {}
                None if depth < DEPTH_MAX && !name.starts_with('.') => {
                    self.walk(&path, depth + 1, found);
                }
                None => {}
            }
        }
    }

    /// A run's start time according to its records, or else the modification time of its plan.
    fn began(&self, dir: &str) -> u64 {
        let recorded = || {
            let file = self.open(&join_path(dir, "faults.jsonl"))?;
            let mut first = Vec::new();
            BufReader::new(file.take(TAIL))
                .read_until(b'\n', &mut first)
                .ok()?;
            match FaultRecord::read(&first).ok()? {
                FaultRecord::Header(header) => {
                    Some(header.clock.wall_unix_ns.saturating_sub(header.clock.at) / 1_000_000_000)
                }
                _ => None,
            }
        };
        let planned = || modified(&self.open(&join_path(dir, "plan.toml"))?).map(seconds);
        recorded().or_else(planned).unwrap_or(0)
    }

    /// Reads a run directory, unless the cached entry is still current.
    fn of_run(&self, place: &RunLocation, known: Option<CachedRuns>) -> CachedRuns {
        // Early versions of gauntlet did not write `story.json`.
        let reported_in =
            ["story.json", "verdict.json"].map(|name| self.open(&join_path(&place.dir, name)));
        let modified = reported_in.iter().flatten().next().and_then(modified);
        let is_finished = |known: &CachedRuns| known.runs.iter().any(|run| run.outcome.is_some());
        if let Some(known) = known.filter(|known| known.modified == modified && is_finished(known))
        {
            return known;
        }
        let run = match &reported_in {
            [None, None] => self.without_story(place),
            [story, _] => Some(self.describe(place, story.as_ref())),
        };
        let runs = run.into_iter().map(Arc::new).collect();
        CachedRuns {
            modified,
            runs,
            job: None,
        }
    }

    /// Describes a checked run from its `story.json` or, without one, from its verdict.
    fn describe(&self, place: &RunLocation, story: Option<&File>) -> Entry {
        let judgement = || self.judgement(&place.dir);
        let story = match story {
            Some(file) => {
                read_bounded(file, "story.json").and_then(|text| serde_json::from_slice(&text).ok())
            }
            None => (self.plan(&place.dir).zip(judgement()))
                .map(|(plan, judgement)| Story::by_verdict(&plan, &judgement)),
        };
        let Some(story) = story else {
            return place.entry("This build cannot read its verdict.");
        };
        // Earlier releases stored the guarantees only in the verdict.
        let mut guarantees = story.guarantees.clone();
        if guarantees == Guarantees::default()
            && let Some(judgement) = judgement()
        {
            guarantees = Guarantees::of(&judgement);
        }
        let mut outcome = story.outcome();
        let mut bugs: Vec<_> = story
            .bugs
            .iter()
            .map(|bug| truncate_text(&bug.name))
            .collect();
        if outcome == Outcome::New
            && let Some(judgement) = judgement().filter(|judgement| !judgement.planted.is_empty())
            && judgement.new == 0
        {
            outcome = Outcome::Known;
            bugs.push("planted".into());
        }
        let plan = self.plan(&place.dir);
        let store = store_label(&story.store, plan.as_ref().and_then(planted_bug));
        let seed = if place.seed.is_empty() {
            plan.map_or(String::new(), |plan| plan.seed)
        } else {
            place.seed.clone()
        };
        Entry {
            judged: self.open(&join_path(&place.dir, "report.html")).is_some(),
            scenario: truncate_text(&story.scenario),
            store,
            seed: truncate_text(&seed),
            outcome: Some(outcome),
            bugs,
            took_ms: story.took / 1_000_000,
            sentence: describe_result(&story.sentence, &story.not_checked, &guarantees),
            ..place.entry("")
        }
    }

    /// Describes a run that has not been checked. Returns `None` if the directory has no plan yet.
    fn without_story(&self, place: &RunLocation) -> Option<Entry> {
        self.open(&join_path(&place.dir, "plan.toml"))?;
        // A running process locks the directory before it writes the plan.
        let going = run_dir::claim(&self.root.join(&place.dir)).is_err();
        let (outcome, sentence) = if going {
            (None, "It is running.")
        } else if self.open(&join_path(&place.dir, SUMMARIES)).is_some() {
            (
                Some(Outcome::Undecided),
                "It was interrupted; its sealed segments have verdicts.",
            )
        } else {
            (
                Some(Outcome::Undecided),
                "It was interrupted and has no verdict.",
            )
        };
        let mut entry = place.entry(sentence);
        entry.outcome = outcome;
        if let Some(plan) = self.plan(&place.dir) {
            entry.store = store_label(&reports::store_of(&plan), planted_bug(&plan));
            entry.scenario = truncate_text(&plan.scenario);
            entry.seed = truncate_text(&plan.seed);
        }
        Some(entry)
    }

    /// Reads the results of a suite or comparison. Returns `None` if the directory has none.
    fn of_suite(&self, place: &str, path: &str, known: Option<CachedRuns>) -> Option<CachedRuns> {
        let file = self.open(path)?;
        let modified = modified(&file);
        if let Some(known) = known.filter(|known| known.modified == modified) {
            return Some(known);
        }
        let text = read_bounded(&file, path).unwrap_or_default();
        let page_dir = self.open(&join_path(place, "index.html")).map(|_| place);
        let (runs, job) = if let Ok(results) = serde_json::from_slice::<Results>(&text) {
            (Vec::new(), Some(Job::of_comparison(&results, page_dir)))
        } else if let Ok(suite) = serde_json::from_slice(&text) {
            (
                of_suite(place, &suite),
                Some(Job::of_suite(&suite, page_dir)),
            )
        } else {
            (Vec::new(), None)
        };
        let job = job.map(Arc::new);
        Some(CachedRuns {
            modified,
            runs,
            job,
        })
    }
}

impl RunLocation {
    fn entry(&self, sentence: &str) -> Entry {
        Entry {
            dir: Some(self.dir.clone()),
            judged: false,
            began: self.began,
            scenario: truncate_text(&self.scenario),
            store: String::new(),
            seed: truncate_text(&self.seed),
            outcome: Some(Outcome::Undecided),
            sentence: truncate_text(sentence),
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
        dir: run.dir.as_ref().map(|dir| join_path(place, dir)),
        judged: run.dir.is_some(),
        began,
        scenario: truncate_text(&cell.scenario),
        store: store_label(store, run.planted.as_deref()),
        seed: truncate_text(&run.seed),
        outcome: Some(run.outcome),
        sentence: describe_result(
            &run.summary,
            &run.not_checked,
            &Guarantees::of_names(&run.broken),
        ),
        bugs: match run.outcome {
            Outcome::Known => cell
                .bugs
                .iter()
                .map(|bug| truncate_text(&bug.name))
                .collect(),
            _ => Vec::new(),
        },
        took_ms: run.time_to_verdict_ms,
    });
    entries.map(Arc::new).collect()
}

/// The text of [`Entry::sentence`].
fn describe_result(sentence: &str, not_checked: &[String], guarantees: &Guarantees) -> String {
    let headline = truncate_text(&with_notes(sentence, not_checked));
    format!("{headline}\n{}", truncate_text(&guarantees.line()))
}

/// Ends a run's sentence with what it did not check. The list has no room for the reasons, which the report has.
fn with_notes(sentence: &str, not_checked: &[String]) -> String {
    if not_checked.is_empty() {
        return sentence.to_owned();
    }
    let sentence = sentence.split(" Not checked: ").next().unwrap_or_default();
    format!(
        "{sentence} Not checked: {}.",
        reports::fit_list(not_checked, 40)
    )
}

/// Names a run's store. A store with a planted bug has its own name, so that it is counted apart from the stock release.
fn store_label(store: &str, planted: Option<&str>) -> String {
    match planted {
        Some(bug) => truncate_text(&format!("{store} with {bug} planted")),
        None => truncate_text(store),
    }
}

fn planted_bug(plan: &Plan) -> Option<&str> {
    plan.planted.as_ref().map(|planted| planted.issue.as_str())
}

fn join_path(dir: &str, name: &str) -> String {
    match dir {
        "" => name.to_owned(),
        _ => format!("{dir}/{name}"),
    }
}

fn truncate_text(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_secs())
}

fn modified(file: &File) -> Option<SystemTime> {
    file.metadata().and_then(|about| about.modified()).ok()
}

/// Reads a whole file, unless it exceeds the limit for its name.
fn read_bounded(file: &File, name: &str) -> Option<Vec<u8>> {
    limits::of(name)?.read_stored(file).ok()
}
