//! An index of a directory of runs. The directory is rescanned for each page, and finished runs are cached.
//!
//! The runs may be untrusted, so symlinks are followed only within the directory and every read has a size limit.

use std::collections::HashMap;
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
use nix::fcntl::OFlag;
use reports::browse::{self, Entry, Going, Hunt, Job, Search, Side};
use reports::suite::comparison::Results;
use reports::suite::{Cell, Outcome, Run, Suite};
use reports::{Bug, Guarantees, Story};
use runner::judging::sealed::{SEGMENTS_DIR, SUMMARIES};
use runner::run::run_dir;
use scenarios::plan::Plan;
use search::hunter::find::HuntFinding;
use search::hunter::progress;
use search::hunter::progress::Progress;

use super::visitor::Visitor;

const FINDS_MAX: usize = 200;
const DEPTH_MAX: usize = 32;
/// A directory with a plan and one of these files is a run directory, whatever its name.
const RUN_FILES: [&str; 4] = [SEGMENTS_DIR, "faults.jsonl", "verdict.json", "story.json"];
/// How many bytes are read from the end of a `.jsonl` file that a run is still writing.
const TAIL: u64 = 1 << 19;
const TEXT_MAX: usize = 300;
const GAPS_MAX: usize = 50;

pub(crate) struct RunIndex {
    pub(super) root: PathBuf,
    pub(super) place: String,
    /// The URL of a stored page that replaces the list of runs.
    pub(crate) front_page: Option<&'static str>,
    visitor: Visitor,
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
            visitor: Visitor::Owner,
            known: Mutex::default(),
        })
    }

    /// An index of the files that this visitor could read. It shares no cached run with this one.
    pub(super) fn for_visitor(&self, visitor: Visitor) -> Self {
        Self {
            root: self.root.clone(),
            place: self.place.clone(),
            front_page: self.front_page,
            visitor,
            known: Mutex::default(),
        }
    }

    /// Whether there is no run, job or hunt to list.
    pub(crate) fn is_empty(&self) -> bool {
        let found = self.scan();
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
        browse::list(&runs, &hunts, &jobs, search, &self.place, older)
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
            job: self.job_of(dir),
            planned_ms: plan.map(|plan| plan.traffic.time_ms),
            faults: &faults,
            observations: &observations,
        };
        let page = browse::going(&going, &self.sealed_segments(dir));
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
            job: self.job_of(dirs[side]),
        })))
    }

    /// The nearest directory above `path` that has a job's page, unless `path` is that page.
    pub(super) fn job_of<'a>(&self, path: &'a str) -> Option<&'a str> {
        let dirs = Path::new(path).ancestors().skip(1).filter_map(Path::to_str);
        dirs.take(DEPTH_MAX).find(|dir| {
            let page = join_path(dir, "index.html");
            page != path
                && self.open(&page).is_some()
                && self.open(&join_path(dir, "results.json")).is_some()
        })
    }

    /// The name of the page that a directory stands for, if it is a job's or a run's.
    pub(super) fn page_in(&self, dir: &str) -> Option<&'static str> {
        let mut names = ["index.html", "report.html"].into_iter();
        names.find(|name| !dir.is_empty() && self.open(&join_path(dir, name)).is_some())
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
        let is_allowed = real.starts_with(&self.root) && self.visitor.can_read(&real);
        (file.metadata().ok()?.is_file() && is_allowed).then_some(file)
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
        let mut found = self.scan();
        found
            .runs
            .sort_by(|a, b| (b.began, &b.dir).cmp(&(a.began, &a.dir)));
        let mut older = found.runs.len() > RUNS_MAX;
        found.runs.truncate(RUNS_MAX);

        let mut next_cache = HashMap::new();
        let (mut runs, mut jobs) = (Vec::new(), Vec::new());
        let mut positions = HashMap::new();
        for place in &found.runs {
            let read = self.of_run(place, known.remove(&place.dir));
            if let Some(run) = read.runs.first() {
                positions.insert(place.dir.as_str(), runs.len());
                runs.push(run.clone());
            }
            next_cache.insert(place.dir.clone(), read);
        }
        for place in &found.others {
            let path = join_path(place, "results.json");
            let Some(read) = self.of_suite(place, &path, known.remove(&path)) else {
                continue;
            };
            // The job's account of a run counts, whether or not the run's directory still exists.
            for run in &read.runs {
                match run.dir.as_deref().map(|dir| positions.get(dir)) {
                    None => runs.push(run.clone()),
                    Some(None) => runs.push(Arc::new(Entry {
                        dir: None,
                        ..Entry::clone(run)
                    })),
                    Some(Some(&position)) => {
                        runs[position] = Arc::new(Entry {
                            judged: runs[position].judged,
                            ..Entry::clone(run)
                        });
                    }
                }
            }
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

    fn scan(&self) -> ScanResult {
        let mut found = ScanResult::default();
        if self.visitor.can_read(&self.root) {
            self.walk("", 0, &mut found);
        }
        found
    }

    /// Finds run directories by name or, if they were renamed, by their contents. The visitor can read `dir`.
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
            let is_dir = entry.file_type().is_ok_and(|kind| kind.is_dir())
                && self.visitor.can_read(&entry.path());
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
        // Earlier releases listed only what was not checked.
        let gaps = if story.not_covered.is_empty() {
            &story.not_checked
        } else {
            &story.not_covered
        };
        let plan = self.plan(&place.dir);
        let store = store_label(&story.store, plan.as_ref().and_then(planted_bug));
        let seed = if place.seed.is_empty() {
            plan.map_or(String::new(), |plan| plan.seed.to_string())
        } else {
            place.seed.clone()
        };
        Entry {
            judged: self.open(&join_path(&place.dir, "report.html")).is_some(),
            scenario: truncate_text(&story.scenario),
            store,
            seed: truncate_text(&seed),
            outcome: Some(story.outcome()),
            bugs: bug_names(&story.bugs),
            not_covered: truncate_gaps(gaps),
            took_ms: story.took / 1_000_000,
            sentence: describe_result(&story.sentence, &guarantees),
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
            entry.seed = plan.seed.to_string();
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
            not_covered: Vec::new(),
            bugs: Vec::new(),
            took_ms: 0,
        }
    }
}

fn of_suite(place: &str, suite: &Suite) -> Vec<Arc<Entry>> {
    let began = humantime::parse_rfc3339(&suite.began).map_or(0, seconds);
    let runs = suite.cells.iter().flat_map(|cell| {
        let store = suite.stores.get(cell.store).map_or("", |store| &store.name);
        cell.runs
            .iter()
            .map(move |run| describe_job_run(place, began, store, cell, run))
    });
    runs.take(RUNS_MAX).map(Arc::new).collect()
}

/// Describes a run of the job in the directory `place`. The job has the story of only some runs.
fn describe_job_run(place: &str, job_began: u64, store: &str, cell: &Cell, run: &Run) -> Entry {
    let story = run.story.as_ref();
    let name = run.dir.as_deref().and_then(|dir| dir.rsplit('/').next());
    let sentence = match story {
        Some(story) if run.outcome != Outcome::Absent => {
            describe_result(&story.sentence, &story.guarantees)
        }
        _ => {
            // The summary of a pass ends with its gaps.
            let summary = run
                .summary
                .split(" Not checked: ")
                .next()
                .unwrap_or_default();
            describe_result(summary, &Guarantees::of_names(&run.broken))
        }
    };
    Entry {
        dir: run.dir.as_ref().map(|dir| join_path(place, dir)),
        judged: false,
        began: name
            .and_then(run_dir::named)
            .map_or(job_began, |(began, _)| seconds(began)),
        scenario: truncate_text(&cell.scenario),
        store: store_label(
            story.map_or(store, |story| &story.store),
            run.planted.as_deref(),
        ),
        seed: truncate_text(&run.seed),
        outcome: Some(run.outcome),
        sentence,
        not_covered: truncate_gaps(&run.not_checked),
        bugs: match story {
            Some(story) => bug_names(&story.bugs),
            None if run.outcome == Outcome::Known => bug_names(&cell.bugs),
            None => Vec::new(),
        },
        took_ms: story.map_or(run.time_to_verdict_ms, |story| story.took / 1_000_000),
    }
}

/// The text of [`Entry::sentence`].
fn describe_result(sentence: &str, guarantees: &Guarantees) -> String {
    format!(
        "{}\n{}",
        truncate_text(sentence),
        truncate_text(&guarantees.line())
    )
}

fn bug_names(bugs: &[Bug]) -> Vec<String> {
    bugs.iter().map(|bug| truncate_text(&bug.name)).collect()
}

fn truncate_gaps(gaps: &[String]) -> Vec<String> {
    let first = gaps.iter().take(GAPS_MAX);
    first.map(|gap| truncate_text(gap)).collect()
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
