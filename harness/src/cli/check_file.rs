//! `gauntlet check FILE`: checks histories that other tools recorded.

use std::fmt::Write as _;
use std::io::{self, BufRead};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use checker::history::words::{printable, verb};
use checker::history::{Folder, open_lines};
use checker::verdict::{Exit, Verdict};
use foreign::import::judge::{Judged, MODELS, Options, cite_failed_write, judge_bare};
use foreign::import::{
    Format, History, LogLines, OF_JEPSEN, compression_cut, file_compression_cut, judge, log_lines,
    of_jepsen, read_from, read_path,
};
use reports::quoted;
use runner::campaign::runtime;
use runner::judging::search::{self, SearchTimer};
use runner::run::SearchStatus;
use runner::run::archive::Archive;
use runner::system::console::{errln, out, outln};
use runner::system::signals;
use runner::system::usage::usage;

use crate::cli::conclusion::{Conclusion, Coverage};

#[derive(Debug, Default, clap::Args)]
pub(super) struct Args {
    /// Format of the file [default: detected from its content].
    #[arg(long)]
    format: Option<Format>,
    /// Data type to check the history against [default: inferred from its operations].
    #[arg(long, value_parser = MODELS)]
    model: Option<String>,
    /// Initial value of each register: a number, a string or a :keyword.
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    initial: Option<String>,
    /// Maximum number of states that the search may explore per independent object (for etcd histories: search steps).
    #[arg(long, value_name = "N")]
    budget_configurations: Option<u64>,
    /// Memory limit for the search, not counting the history [default: 400 MiB].
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes)]
    budget_bytes: Option<usize>,
    /// Number of independent objects to check in parallel [default: the number of CPUs].
    #[arg(long, value_name = "N")]
    threads: Option<usize>,
    /// Stop the search after this time, for example 90s. Unfinished checks are inconclusive [default: 2m].
    #[arg(long, value_parser = checker::history::parse_duration)]
    timeout: Option<Duration>,
    /// Assert that an etcd history is complete: it starts from an empty store and includes every request.
    #[arg(long)]
    whole: bool,
}

/// Parses a number of bytes, or a size with a unit.
fn parse_bytes(text: &str) -> Result<usize, String> {
    let with_unit = |_| runner::system::size::parse_size(text).map(|bytes| bytes as usize);
    text.parse().or_else(with_unit)
}

impl Args {
    /// The flags that the user passed, each with its value.
    fn passed(&self) -> Vec<(&'static str, Option<String>)> {
        let values = [
            (
                "--format",
                self.format.map(|format| format.name().to_owned()),
            ),
            ("--model", self.model.clone()),
            ("--initial", self.initial.clone()),
            (
                "--budget-configurations",
                self.budget_configurations.map(|max| max.to_string()),
            ),
            (
                "--budget-bytes",
                self.budget_bytes.map(|max| max.to_string()),
            ),
            ("--threads", self.threads.map(|threads| threads.to_string())),
            (
                "--timeout",
                self.timeout.map(|time| format!("{}ms", time.as_millis())),
            ),
        ];
        let with_values = values.into_iter().filter(|(_, value)| value.is_some());
        with_values
            .chain(self.whole.then_some(("--whole", None)))
            .collect()
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(search::TIMEOUT)
    }

    /// Fails if the user passed a flag that is only for history files.
    pub(super) fn reject_for_run(&self) -> anyhow::Result<()> {
        match self.passed().iter().find(|(flag, _)| *flag != "--timeout") {
            Some((flag, _)) => Err(usage(format!(
                "{flag} applies only to history files, not to run directories"
            ))),
            None => Ok(()),
        }
    }

    /// The command `gauntlet VERB PATH`, with these flags.
    pub(super) fn command(&self, verb: &str, path: &Path) -> String {
        let path = path.display().to_string();
        let prefix = if path.starts_with('-') { "./" } else { "" };
        let mut words = vec![format!("gauntlet {verb} {prefix}{}", quoted(&path))];
        for (flag, value) in self.passed() {
            words.push(flag.to_owned());
            words.extend(value.map(|value| quoted(&value)));
        }
        words.join(" ")
    }

    pub(super) fn options<'a>(&'a self, stop: &'a AtomicBool) -> Options<'a> {
        let processors = || std::thread::available_parallelism().map_or(1, usize::from);
        Options {
            model: self.model.as_deref(),
            configurations_max: self.budget_configurations,
            bytes_max: self.budget_bytes.unwrap_or(Options::default().bytes_max),
            threads: self.threads.unwrap_or_else(processors).max(1),
            is_whole: self.whole,
            initial: self.initial.as_deref(),
            stop: Some(stop),
        }
    }
}

/// A stop flag that a signal sets.
pub(super) fn stop_flag() -> anyhow::Result<Arc<AtomicBool>> {
    let stop = Arc::new(AtomicBool::new(false));
    let (runtime, is_over) = (runtime()?, stop.clone());
    std::thread::spawn(move || {
        let signal = runtime.block_on(async { signals::ended().await });
        is_over.store(true, Ordering::Relaxed);
        // The flag stops only the search, not the reading of a long file.
        std::thread::sleep(signals::CHECK_GRACE);
        signals::exit(signal);
    });
    Ok(stop)
}

/// Reads and checks a history. Returns `None`, and says why, if too little of a truncated file is left.
pub(super) fn read_and_judge(
    path: &Path,
    archive: Option<&Archive>,
    args: &Args,
    stop: &Arc<AtomicBool>,
) -> anyhow::Result<Option<(Read, History)>> {
    let read = match archive {
        Some(archive) => in_archive(path, archive, args.format),
        None => read_file(path, args.format),
    };
    let (format, history, lines) = match read {
        Err(error) if matches!(file_compression_cut(path), Ok(Some(_))) => {
            errln!("gauntlet: inconclusive: the compressed data is truncated, and {error}");
            return Ok(None);
        }
        read => read?,
    };
    let mut read = Read::judge(format, &history, lines, args, stop)?;
    match archive {
        Some(archive) => {
            let name = history_in(path, archive)?;
            let folder = Folder::Files(&archive.files);
            cite_failed_write(&history, format, || folder.open(name), &mut read.judged);
        }
        None => {
            let file = of_jepsen(path).unwrap_or_else(|| path.to_owned());
            cite_failed_write(&history, format, || open_lines(&file), &mut read.judged);
        }
    }
    Ok(Some((read, history)))
}

pub(super) fn check(
    path: &Path,
    archive: Option<&Archive>,
    args: &Args,
    json: bool,
) -> anyhow::Result<Conclusion> {
    let stop = stop_flag()?;
    let plain = match archive {
        None => plainly_holds(path, args, &stop),
        Some(_) => None,
    };
    let read = if let Some((judged, operations)) = plain {
        Read {
            format: Format::CompactJsonl,
            operations,
            cut: None,
            lines: None,
            judged,
        }
    } else if let Some((read, _)) = read_and_judge(path, archive, args, &stop)? {
        read
    } else {
        return Ok(Conclusion::failure(Exit::Inconclusive));
    };
    let operations = Coverage::some(read.operations, "operation(s)");
    let conclusion = Conclusion::new(read.judged.exit(), operations).json(json);
    if json {
        outln!("{}", object(path, &read, conclusion.exit()));
    } else {
        let text = describe(path, &read, &args.command("report", path));
        out(format_args!(
            "{text}verdict: {}\n",
            read.judged.verdict().name()
        ));
    }
    Ok(conclusion)
}

pub(super) struct Read {
    pub(super) format: Format,
    pub(super) operations: usize,
    /// Where and why the file is truncated, if it is.
    pub(super) cut: Option<String>,
    /// Counts of the lines that were read and ignored. Only for Jepsen logs, the one format in which lines may be
    /// ignored.
    pub(super) lines: Option<LogLines>,
    pub(super) judged: Judged,
}

impl Read {
    pub(super) fn judge(
        format: Format,
        history: &History,
        lines: Option<LogLines>,
        args: &Args,
        stop: &Arc<AtomicBool>,
    ) -> anyhow::Result<Self> {
        tracing::debug!(?format, operations = history.len(), "checking a history");
        let _timer = SearchTimer::with_flag(args.timeout(), stop.clone());
        let _status = SearchStatus::show();
        Ok(Self {
            format,
            operations: history.len(),
            lines,
            cut: history.cut().map(ToString::to_string),
            judged: judge(history, &args.options(stop)).map_err(|e| usage(e.to_string()))?,
        })
    }
}

/// Reads a history from a file or a directory; for a Jepsen log, also counts its lines.
pub(super) fn read_file(
    path: &Path,
    format: Option<Format>,
) -> anyhow::Result<(Format, History, Option<LogLines>)> {
    let (format, history) = read_path(path, format).map_err(|error| usage(error.to_string()))?;
    let file = of_jepsen(path).unwrap_or_else(|| path.to_owned());
    Ok((format, history, count_lines(format, || open_lines(&file))?))
}

fn count_lines<R: BufRead>(
    format: Format,
    open: impl Fn() -> io::Result<R>,
) -> anyhow::Result<Option<LogLines>> {
    if format != Format::JepsenLog {
        return Ok(None);
    }
    Ok(Some(log_lines(open()?)?))
}

pub(super) fn describe_lines(LogLines { events, total }: LogLines) -> String {
    format!("  {events} of {total} lines were read as client events")
}

/// A fast path for files of plain puts and gets, which avoids building records. Returns `None` unless the history
/// passes the check.
fn plainly_holds(path: &Path, args: &Args, stop: &Arc<AtomicBool>) -> Option<(Judged, usize)> {
    let format = matches!(args.format, None | Some(Format::CompactJsonl));
    let model = matches!(args.model.as_deref(), None | Some("etcd"));
    if !format || !model || args.initial.is_some() || !path.is_file() {
        return None;
    }
    let _timer = SearchTimer::with_flag(args.timeout(), stop.clone());
    let holds = judge_bare(open_lines(path).ok()?, &args.options(stop)).ok()??;
    file_compression_cut(path).ok()?.is_none().then_some(holds)
}

/// The name of an archive's history file.
fn history_in<'a>(path: &Path, archive: &'a Archive) -> anyhow::Result<&'a str> {
    let folder = Folder::Files(&archive.files);
    let mut names = ["history.jsonl"].into_iter().chain(OF_JEPSEN);
    let files = &archive.files;
    let sole = files.keys().next().filter(|_| files.len() == 1);
    let found = names.find(|name| folder.open(name).is_ok());
    found.or(sole.map(String::as_str)).ok_or_else(|| {
        usage(format!(
            "{} is an archive without a run or a history.edn: unpack it, and pass the history file",
            path.display()
        ))
    })
}

fn in_archive(
    path: &Path,
    archive: &Archive,
    format: Option<Format>,
) -> anyhow::Result<(Format, History, Option<LogLines>)> {
    let files = &archive.files;
    let folder = Folder::Files(files);
    let name = history_in(path, archive)?;
    let read = read_from(&path.join(name), || folder.open(name), format);
    let (format, mut history) = read.map_err(|error| usage(error.to_string()))?;
    if let Some(bytes) = files.get(&format!("{name}.gz")).or(files.get(name))
        && let Some(cut) = compression_cut(bytes.as_slice())?
    {
        history.mark_cut(cut);
    }
    Ok((format, history, count_lines(format, || folder.open(name))?))
}

pub(super) fn object(path: &Path, read: &Read, exit: Exit) -> serde_json::Value {
    let judged = &read.judged;
    serde_json::json!({
        "build": runner::BUILD,
        "file": path.display().to_string(),
        "format": read.format.name(),
        "model": judged.model,
        "operations": read.operations,
        "cut": read.cut,
        "lines_read": read.lines.map(|lines| lines.events),
        "lines_total": read.lines.map(|lines| lines.total),
        "verdict": judged.verdict(),
        "exit": exit.code(),
        "harness_fault": judged.fault,
        "checks": judged.checks().collect::<Vec<_>>(),
        // The first check, kept for compatibility with the first release (docs/compatibility.md).
        "check": judged.report,
    })
}

/// Describes each check, without the last line, which has the verdict.
pub(super) fn describe(path: &Path, read: &Read, report_command: &str) -> String {
    let judged = &read.judged;
    let mut text = format!(
        "{}: {}, {} {}, model {}\n",
        printable(&path.to_string_lossy()),
        read.format,
        read.operations,
        verb(read.operations, "operation", "operations"),
        judged.model
    );
    if let (Some(lines), Verdict::Holds) = (read.lines, judged.verdict()) {
        let _ = writeln!(text, "{}", describe_lines(lines));
    }
    if let Some(cut) = &read.cut {
        let _ = writeln!(text, "  cut short: {}", printable(cut));
    }
    for report in judged.checks() {
        let (verdict, guarantee) = (report.verdict.name(), report.guarantee.name());
        let summary = printable(&report.summary);
        let _ = writeln!(text, "  {verdict:<13} {guarantee:<22} {summary}");
        let explains = matches!(report.verdict, Verdict::Violated | Verdict::Inconclusive);
        if let (true, Some(finding)) = (explains, report.findings.first()) {
            for line in &finding.explanation {
                let _ = writeln!(text, "                  {}", printable(line));
            }
            let more = report.findings.len() as u64 - 1 + report.findings_omitted;
            if more > 0 {
                let _ = writeln!(text, "                and {more} more, with --json");
            }
        }
    }
    if judged.fault.is_some() {
        let _ = writeln!(text, "harness fault: two engines disagree");
    }
    if judged.verdict() == Verdict::Violated {
        let _ = writeln!(text, "  Timeline      {}", printable(report_command));
    }
    text
}
