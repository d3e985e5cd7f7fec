//! `gauntlet report`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use checker::history::words::printable;
use checker::history::{Folder, Record};
use checker::verdict::{Exit, Judgement, Verdict};
use foreign::import::judge::{ObjectVisitor, Options, list_operations, visit_objects};
use foreign::import::{EtcdHistory, History};
use linearizability::Model;
use reports::imported::{self, order::Replay};
use runner::judging::search::SearchTimer;
use runner::judging::{self, Sealed, StoredRun};
use runner::run::SearchStatus;
use runner::run::archive::Archive;
use runner::system::console::{errln, outln};
use runner::system::output::{Output, OutputKind};
use runner::system::usage::usage;
use search::triage::rerun::run_directory;

use super::check::{Input, read_stored_verdict};
use super::{check_file as file, robustness};
use crate::cli::conclusion::Conclusion;

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet report runs/latest-violated
  gauntlet report results.zip            a job of etcd's robustness tests, or any directory in it
  gauntlet report jepsen.log --out history.html";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// A run directory, or anything else that `gauntlet check` takes.
    path: PathBuf,
    /// The file for the page of a history or an archive [default: NAME.report.html in the current directory].
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    file: file::Args,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    let Some(Input {
        archive,
        is_run,
        results,
    }) = Input::open(&args.path)?
    else {
        return Ok(Conclusion::failure(Exit::Inconclusive));
    };
    if is_run {
        args.file.reject_for_run()?;
    }
    if is_run && archive.is_none() {
        if args.out.is_some() {
            return Err(usage(
                "a run directory has its own report.html: omit --out, and copy that file",
            ));
        }
        return regenerate(args);
    }
    let path = match &args.out {
        Some(path) => path.clone(),
        None => default_output(&args.path)?,
    };
    let output = Output::create(&path, OutputKind::Page, std::slice::from_ref(&args.path))?;
    let page = match (&results, &archive) {
        (Some(results), _) => Some(robustness::report(results, &args.file, &path)?),
        (None, Some(archive)) if is_run => Some(render_archived_run(args, archive)?),
        (None, archive) => render_history(args, archive.as_ref())?,
    };
    let Some(page) = page else {
        return Ok(Conclusion::failure(Exit::Inconclusive));
    };
    let messages = output.messages();
    output.write(page.as_bytes())?;
    messages.line(printable(&path.display().to_string()));
    Ok(Conclusion::DONE)
}

/// A file in the current directory or, if that is within the input, beside the input.
fn default_output(input: &Path) -> anyhow::Result<PathBuf> {
    // A path inside an archive cannot be resolved.
    let resolved = input
        .canonicalize()
        .or_else(|_| std::path::absolute(input))?;
    let mut name = input
        .file_name()
        .or(resolved.file_name())
        .unwrap_or_default()
        .to_owned();
    name.push(".report.html");
    if std::env::current_dir()?.starts_with(&resolved) {
        Ok(resolved.with_file_name(name))
    } else {
        Ok(name.into())
    }
}

fn render_archived_run(args: &Args, archive: &Archive) -> anyhow::Result<String> {
    let path = &args.path;
    let folder = Folder::Files(&archive.files);
    let judgement = choose_verdict(path, folder, args.file.timeout())?;
    judging::render_report(path, folder, &judgement)
}

/// `None` if too little of a truncated file is left.
fn render_history(args: &Args, archive: Option<&Archive>) -> anyhow::Result<Option<String>> {
    let stop = file::stop_flag()?;
    let started = Instant::now();
    let Some((read, history)) = file::read_and_judge(&args.path, archive, &args.file, &stop)?
    else {
        return Ok(None);
    };
    let time_left = args.file.timeout().saturating_sub(started.elapsed());
    let page = page_with_order(&args.path, &args.file, &read, history, time_left, &stop);
    Ok(Some(imported::html(page)))
}

/// The content of a history's page. Unless the history is etcd's, its order is searched for up to `time_left`.
pub(super) fn page_with_order(
    path: &Path,
    args: &file::Args,
    read: &file::Read,
    history: History,
    time_left: Duration,
    stop: &Arc<AtomicBool>,
) -> imported::History {
    let command = args.command("check", path);
    if matches!(history, History::Etcd(_)) {
        return to_page(path, command, read, history);
    }
    let mut page = list_page(path, command, read, &history);
    let _timer = SearchTimer::with_flag(time_left, stop.clone());
    let options = args.options(stop);
    visit_objects(
        &history,
        options.initial,
        AddOrder {
            page: &mut page,
            options,
        },
    );
    page
}

/// Adds the order to the page of a pass or a violation.
struct AddOrder<'a> {
    page: &'a mut imported::History,
    options: Options<'a>,
}

impl ObjectVisitor for AddOrder<'_> {
    fn visit<M: Model>(
        self,
        model: &M,
        history: &[linearizability::Operation<M::Op>],
        objects: &[Vec<usize>],
        describe: impl Fn(&M::State, &M::Op) -> String,
    ) {
        let impossible = self.page.impossible();
        if impossible.is_none() && self.page.verdict != Verdict::Holds {
            return;
        }
        let defaults = linearizability::Options::default();
        let options = linearizability::Options {
            configurations_max: self
                .options
                .configurations_max
                .unwrap_or(defaults.configurations_max),
            bytes_max: self.options.bytes_max,
            stop: self.options.stop,
            ..defaults
        };
        let replay = Replay {
            model,
            history,
            impossible,
            describe,
            options,
        };
        replay.search(objects, &mut self.page.operations);
        if options
            .stop
            .is_some_and(|stop| stop.load(Ordering::Relaxed))
        {
            errln!(
                "gauntlet: warning: the search was stopped, so the page may lack part of the order; raise --timeout"
            );
        }
    }
}

/// The content of a history's page. `command` checks the history at `path`.
fn to_page(path: &Path, command: String, read: &file::Read, history: History) -> imported::History {
    let mut page = list_page(path, command, read, &history);
    if let History::Etcd(history) = history {
        add_records(&mut page, history);
    }
    page
}

/// A page with the verdict and the operations, but without the order or etcd's records.
fn list_page(
    path: &Path,
    command: String,
    read: &file::Read,
    history: &History,
) -> imported::History {
    let operations = list_operations(history)
        .into_iter()
        .map(|listed| imported::Operation {
            process: listed.origin.process,
            call: listed.call,
            ret: listed.ret,
            has_failed: listed.has_failed,
            keys: listed.keys,
            text: listed.text,
            lines: listed.origin.to_string(),
            placement: None,
        });
    imported::History {
        file: path.display().to_string(),
        format: read.format.name(),
        model: read.judged.model,
        build: runner::BUILD,
        command: Some(command),
        verdict: read.judged.verdict(),
        exit: read.judged.exit(),
        checks: read.judged.checks().cloned().collect(),
        cut: read.cut.clone(),
        lines_read: read.lines.map(file::describe_lines),
        inspect_command: None,
        has_client_dirs: false,
        places: Default::default(),
        operations: operations.collect(),
        records: Default::default(),
    }
}

/// Moves an etcd history into its page. The clients of a robustness report get the numbers of their directories.
fn add_records(page: &mut imported::History, mut history: EtcdHistory) {
    let findings = page.checks.iter().flat_map(|check| &check.findings);
    let cited = findings.flat_map(|finding| &finding.operations);
    page.places = cited
        .filter_map(|id| Some((*id, history.place(*id)?)))
        .collect();
    page.records = *std::mem::take(&mut history.recorded);
    for record in &mut page.records.history.list {
        if let Record::Invoke(invoke) = record
            && let Some(number) = history.client_dir(invoke.id)
        {
            invoke.client = number;
            page.has_client_dirs = true;
        }
    }
}

fn regenerate(args: &Args) -> anyhow::Result<Conclusion> {
    let dir = run_directory(&args.path)?;
    let judgement = choose_verdict(&dir, Folder::Dir(&dir), args.file.timeout())?;
    judging::write_report(&dir, &judgement)?;
    outln!("{}", dir.join("report.html").display());
    Ok(Conclusion::DONE)
}

/// A report has the stored verdict, unless that hides a violation or is a pass that the records do not support.
fn choose_verdict(dir: &Path, folder: Folder<'_>, timeout: Duration) -> anyhow::Result<Judgement> {
    let judge = |sealed| -> anyhow::Result<Judgement> {
        let _status = SearchStatus::show();
        let stored = StoredRun::read_with_timeout(dir, folder, sealed, timeout)?;
        Ok(stored.judge()?.judgement)
    };
    let Some(stored) = read_stored_verdict(dir, folder)? else {
        return judge(Sealed::Rechecked);
    };
    let current = judge(Sealed::Stored)?;
    // Earlier releases let known bugs explain all of a run that ended early.
    if stored.exit == Exit::Known.code() && checker::judge::early_end(&current).is_some() {
        return Ok(current);
    }
    if stored.verdict == current.verdict {
        return Ok(stored);
    }
    let is_outdated = stored.verdict == Verdict::Holds || current.verdict == Verdict::Violated;
    errln!(
        "gauntlet: warning: the stored verdict is {}, but the records now give another ({}). The report shows the {}; \
         to update both, run gauntlet check --write on the run directory",
        stored.verdict.name(),
        current.verdict.name(),
        if is_outdated { "latter" } else { "former" }
    );
    Ok(if is_outdated { current } else { stored })
}
