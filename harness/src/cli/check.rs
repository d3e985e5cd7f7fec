//! `gauntlet check`.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use checker::history::words::{count, printable};
use checker::history::{Folder, open_lines, plain};
use checker::verdict::{Exit, Judgement, Verdict};
use clap::Args;
use foreign::import::{OF_JEPSEN, of_jepsen};
use reports::quoted;
use runner::judging::{self, Sealed, StoredRun};
use runner::judging::{measurements, sealed};
use runner::run::archive::{Archive, TruncatedArchive, has_robustness_reports};
use runner::run::{Interrupted, SearchStatus};
use runner::system::console::{causes, errln, out, out_painted, outln};
use runner::system::output::if_readable;
use runner::system::usage::usage;
use search::triage::original::{StoredJob, StoredRuns, runs_below};
use search::triage::rerun::run_directory;

use super::robustness::{self, Results};
use super::{KnownBugs, check_file as file};
use crate::cli::conclusion::{Conclusion, Coverage};

const RECORDS: [&str; 3] = ["history.jsonl", "faults.jsonl", "observations.jsonl"];

pub(super) const CHECK_EXAMPLES: &str = "\
Examples:
  gauntlet check runs/latest
  gauntlet check runs/latest --write     rewrite the verdict, counterexample and report
  gauntlet check runs                    every run that a job kept; exits as the job did
  gauntlet check store/latest            a Jepsen run; store for all
  gauntlet check run.tar.xz              an archive of a run: .zip, .tar, .tar.gz, .tar.xz, .tar.zst
  gauntlet check jepsen.log --timeout 1m --json
  gauntlet check results.zip             a job of etcd's robustness tests, or any directory in it

Formats of files, detected by content:
  history-jsonl    gauntlet's own history.jsonl
  jepsen-edn       history.edn: registers, set, queue, mutex, list-append; independent keys
  jepsen-log       the same in jepsen.log or history.txt
  jepsen-json      the same in JSON
  porcupine-kv     Porcupine's key-value text
  compact-jsonl    {\"c\":0,\"call\":1,\"ret\":2,\"op\":\"put\",\"k\":\"a\",\"v\":1,\"rev\":2}
                   {\"c\":0,\"call\":3,\"ret\":4,\"op\":\"get\",\"k\":\"a\",\"v\":1,\"mod\":2,\"rev\":2}
  etcd-robustness  client-N/operations.json and watch.json

Each may be compressed by gzip, xz or zstd.";

#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    /// A run directory, a history file, an output directory of Jepsen or etcd's robustness tests, or an archive of any of these.
    /// Also the --out directory of a job.
    path: PathBuf,
    /// Write the verdict, the counterexample and the report into the run directory.
    #[arg(long)]
    write: bool,
    /// Print the verdict as one JSON object, or one per line for several runs.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    known: KnownBugs,
    #[command(flatten)]
    file: file::Args,
}

/// The kind of a path that `check` and `report` take.
pub(super) struct Input {
    pub(super) archive: Option<Archive>,
    /// False for another tool's history.
    pub(super) is_run: bool,
    /// Set for the results of etcd's robustness tests, and for a directory of Jepsen runs.
    pub(super) results: Option<Results>,
}

impl Input {
    /// Returns `None`, and says why, for a truncated archive.
    pub(super) fn open(path: &Path) -> anyhow::Result<Option<Self>> {
        let name = path.display();
        // The path may continue inside an archive.
        if let Some(file) = path.ancestors().find(|file| file.is_file()) {
            return match Self::open_file(file, path.strip_prefix(file)?) {
                Err(error) if error.is::<TruncatedArchive>() => {
                    errln!("gauntlet: inconclusive: {name}: {error:#}");
                    Ok(None)
                }
                opened => opened.map_err(|error| usage(printable(&format!("{name}: {error:#}")))),
            };
        }
        runner::run::archive::suggest_directory(path)?;
        if !path.exists() {
            return Err(usage(format!(
                "{name} does not exist; pass a file or directory"
            )));
        }
        let has_plan = path.join("plan.toml").exists();
        let is_jepsen = !has_plan && of_jepsen(path).is_some();
        if is_jepsen && matches!(runs_below(path), Ok(Some(_))) {
            return Err(usage(format!(
                "{name} has both a Jepsen history and runs of gauntlet; pass one of them"
            )));
        }
        let results = if has_plan || is_jepsen || !path.is_dir() {
            None
        } else {
            Results::in_dir(path)?
        };
        Ok(Some(Self {
            archive: None,
            is_run: !is_jepsen && results.is_none(),
            results,
        }))
    }

    fn open_file(file: &Path, inside: &Path) -> anyhow::Result<Option<Self>> {
        if inside.as_os_str().is_empty() {
            match Archive::read(file, &in_archives()) {
                Err(error) if has_robustness_reports(&error) => {}
                archive => {
                    let archive = archive?;
                    let is_run = archive
                        .as_ref()
                        .is_some_and(|archive| archive.files.contains_key("plan.toml"));
                    // It may still have reports without clients.
                    let results = match &archive {
                        Some(archive) if archive.files.is_empty() => {
                            Results::in_archive(file, inside)?
                        }
                        _ => None,
                    };
                    return Ok(Some(Self {
                        archive,
                        is_run,
                        results,
                    }));
                }
            }
        }
        match Results::in_archive(file, inside) {
            // A truncated archive could lack whole clients, whose writes would then look like violations.
            Err(error) if error.is::<TruncatedArchive>() => {
                errln!(
                    "gauntlet: inconclusive: {} is truncated: download it again",
                    file.display()
                );
                Ok(None)
            }
            results => {
                let results = results?.context(
                    "it does not exist, or has no directory client-N of etcd's robustness tests",
                )?;
                Ok(Some(Self {
                    archive: None,
                    is_run: false,
                    results: Some(results),
                }))
            }
        }
    }
}

pub(super) fn check(args: &CheckArgs) -> anyhow::Result<Conclusion> {
    args.known.read()?;
    let Some(Input {
        archive,
        is_run,
        results,
    }) = Input::open(&args.path)?
    else {
        return Ok(Conclusion::failure(Exit::Inconclusive));
    };
    if args.write && (archive.is_some() || !is_run) {
        return Err(usage(
            "--write needs a run directory, not an archive or another tool's history: omit it, or use gauntlet report",
        ));
    }
    if let Some(results) = results {
        return robustness::check(&results, &args.file, args.json);
    }
    if !is_run {
        return file::check(&args.path, archive.as_ref(), &args.file, args.json);
    }
    args.file.reject_for_run()?;
    if archive.is_none()
        && let Some(runs) = runs_below(&args.path)?
    {
        return check_runs(args, &runs);
    }
    Ok(check_run(args, &args.path, archive.as_ref())?.conclusion)
}

fn check_runs(args: &CheckArgs, stored: &StoredRuns) -> anyhow::Result<Conclusion> {
    let mut worst = Exit::Holds;
    for job in &stored.jobs {
        worst = worst.merge(check_job(args, job)?);
    }
    for run in &stored.others {
        worst = worst.merge(check_listed_run(args, run)?.conclusion.exit());
    }
    for archive in &stored.archives {
        worst = worst.merge(Exit::Inconclusive);
        let name = printable(&archive.to_string_lossy());
        errln!("gauntlet: inconclusive: {name} was not checked; pass it by itself");
    }
    let kept: usize = stored.jobs.iter().map(|job| job.runs.len()).sum();
    let runs = Coverage::any(kept + stored.others.len(), "kept run(s)");
    let conclusion = match stored.jobs.len() {
        0 => Conclusion::new(worst, runs),
        jobs => Conclusion::new(worst, Coverage::some(jobs, "job(s)")).and(runs),
    };
    Ok(conclusion.json(args.json))
}

/// Fails if a run has a file of records both with and without compression, and the two differ.
fn reject_differing_copies(dir: &Path, folder: Folder<'_>) -> anyhow::Result<()> {
    for name in RECORDS {
        let compressed = format!("{name}.gz");
        let uncompressed = match folder {
            Folder::Dir(dir) if dir.join(&compressed).exists() && dir.join(name).exists() => {
                open_lines(&dir.join(name))?
            }
            Folder::Files(files) if files.contains_key(&compressed) && files.contains_key(name) => {
                plain(&*files[name])?
            }
            _ => continue,
        };
        let bytes = uncompressed.bytes().map_while(Result::ok);
        if !bytes.eq(folder.open(name)?.bytes().map_while(Result::ok)) {
            return Err(usage(printable(&format!(
                "{} has both {name} and {compressed}, and they differ; remove one of them",
                dir.display()
            ))));
        }
    }
    Ok(())
}

/// Returns the job's own exit code, unless one of its runs now fails differently, or is gone.
///
/// The runs alone do not give that code. A job deletes those that pass, excuses a violation that its base or reference
/// has too, and fails for reasons that no run shows.
fn check_job(args: &CheckArgs, job: &StoredJob) -> anyhow::Result<Exit> {
    let mut exit = job.exit;
    for (run, listed_exit) in &job.runs {
        let checked = check_listed_run(args, run)?;
        let now = checked.conclusion.exit();
        // `--write` replaces the stored verdict, but not the job's results.
        let has_changed = Some(now) != checked.stored_exit
            || now == Exit::Violated && listed_exit.is_some_and(|listed| listed != now);
        if has_changed && now != Exit::Known {
            exit = exit.merge(now);
        }
    }
    let page = printable(&job.dir.join("index.html").to_string_lossy());
    let mut lines = vec![format!(
        "The job's exit code was {}; see {page}",
        job.exit.code()
    )];
    if exit != job.exit {
        lines.push(format!("With the verdicts above, it is {}.", exit.code()));
    }
    if job.missing > 0 {
        exit = exit.merge(Exit::Inconclusive);
        lines.push(format!(
            "Not checked: {} of the job, now missing.",
            count(job.missing, "run")
        ));
    }
    if job.unrelated > 0 {
        lines.push(format!(
            "Not checked: {} that the job's results do not name. To check one, pass its directory.",
            count(job.unrelated, "run")
        ));
    }
    for line in lines {
        if args.json {
            errln!("{line}");
        } else {
            outln!("{line}");
        }
    }
    Ok(exit)
}

/// Checks one of several runs. A damaged one is inconclusive, so that it does not hide the others' violations.
fn check_listed_run(args: &CheckArgs, run: &Path) -> anyhow::Result<CheckedRun> {
    if !args.json {
        outln!("{}:", printable(&run.to_string_lossy()));
    }
    let checked = match check_run(args, run, None) {
        Err(error) if !error.is::<Interrupted>() => {
            errln!("gauntlet: inconclusive: {}", causes(&error));
            CheckedRun {
                conclusion: Conclusion::failure(Exit::Inconclusive),
                stored_exit: None,
            }
        }
        checked => checked?,
    };
    if !args.json {
        outln!();
    }
    Ok(checked)
}

struct CheckedRun {
    conclusion: Conclusion,
    /// The exit code in the run's `verdict.json` before this check.
    stored_exit: Option<Exit>,
}

fn check_run(
    args: &CheckArgs,
    path: &Path,
    archive: Option<&Archive>,
) -> anyhow::Result<CheckedRun> {
    let dir = match archive {
        Some(_) => path.to_owned(),
        None => run_directory(path)?,
    };
    let folder = match archive {
        Some(archive) => Folder::Files(&archive.files),
        None => Folder::Dir(&dir),
    };
    reject_differing_copies(&dir, folder)?;
    judging::use_known_file(folder)?;
    let before = read_stored_verdict(&dir, folder)?;
    let status = SearchStatus::show();
    let stored =
        StoredRun::read_with_timeout(&dir, folder, Sealed::Rechecked, args.file.timeout())?;
    let judged = stored.judge()?;
    drop(status);
    let judgement = if args.json {
        let (judgement, measured) = if args.write {
            (judged.write(false)?.0, measurements::read(&dir)?)
        } else {
            let measured = judged.measurements();
            (judged.judgement, measured)
        };
        let mut object = serde_json::to_value(&judgement)?;
        object["measurements"] = measurements::to_json(&measured);
        if path != args.path {
            object["dir"] = path.to_string_lossy().into();
        }
        outln!("{object}");
        judgement
    } else {
        let (judgement, story) = if args.write {
            judged.write(false)?
        } else {
            let story = judged.story()?;
            (judged.judgement, story)
        };
        let report = match archive {
            Some(_) => String::new(),
            None => path.join("report.html").display().to_string(),
        };
        let path = path.display().to_string();
        let again = match judging::read_plan(&dir) {
            Ok(plan) => reports::reproduce_from(&path, &plan),
            Err(_) => format!("gauntlet reproduce {}", quoted(&path)),
        };
        let again = story.command.as_ref().unwrap_or(&again);
        out_painted(&reports::detailed_text(&story, &report, again));
        out(format_args!("\n{}", reports::checks_text(&judgement)));
        for line in difference(before.as_ref(), &judgement) {
            outln!("{line}");
        }
        judgement
    };
    let checks = &judgement.checks;
    let judged = checks
        .iter()
        .filter(|check| check.verdict != Verdict::NotRun);
    let guarantees = Coverage::some_of(judged.count(), checks.len(), "guarantee(s)");
    Ok(CheckedRun {
        conclusion: Conclusion::new(Exit::of(judgement.exit), guarantees).json(args.json),
        stored_exit: before.map(|before| Exit::of(before.exit)),
    })
}

/// `None` if the run's `verdict.json` is missing or malformed.
pub(super) fn read_stored_verdict(
    dir: &Path,
    folder: Folder<'_>,
) -> anyhow::Result<Option<Judgement>> {
    let stored = folder
        .read_text("verdict.json")
        .with_context(|| format!("cannot read {}/verdict.json", dir.display()));
    Ok(if_readable(stored)?.and_then(|text| Judgement::read(text.as_bytes()).ok()))
}

/// The names of the files to extract from an archive for checking.
fn in_archives() -> Vec<&'static str> {
    let of_a_run = [
        "plan.toml",
        "verdict.json",
        judging::EVIDENCE,
        judging::TWIN,
        judging::WAL_ENTRIES,
        judging::TARGET,
        reports::KNOWN_FILE,
        judging::TEST_RECORD,
        sealed::START,
        sealed::SUMMARIES,
    ];
    of_a_run
        .into_iter()
        .chain(RECORDS)
        .chain(OF_JEPSEN)
        .collect()
}

fn difference(before: Option<&Judgement>, now: &Judgement) -> Vec<String> {
    let Some(before) = before else {
        return vec!["the run directory had no stored verdict".into()];
    };
    let mut lines = Vec::new();
    if before.verdict != now.verdict {
        lines.push(format!(
            "the verdict differs: {} by {}, {} by {}",
            before.verdict.name(),
            printable(&before.build),
            now.verdict.name(),
            now.build
        ));
    } else if before.exit != now.exit {
        lines.push(format!(
            "the exit code differs: {} before, {} now",
            before.exit, now.exit
        ));
    }
    for check in &now.checks {
        let (guarantee, now) = (check.guarantee, check.verdict);
        let mut before = before.checks.iter();
        match before.find(|old| old.guarantee == guarantee) {
            Some(old) if old.verdict == now => {}
            Some(old) => {
                let (old, now) = (old.verdict.name(), now.name());
                lines.push(format!("{guarantee} differs: {old} before, {now} now"));
            }
            None => lines.push(format!("{guarantee} was not checked before")),
        }
    }
    if lines.is_empty() {
        lines.push("the same as the stored verdict".into());
    }
    lines
}
