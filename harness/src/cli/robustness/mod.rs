//! `check`, `report` and `serve` on the results of etcd's robustness tests: one verdict per report, failures first.
//! The runs in Jepsen's `store` are treated like reports.

mod find;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use checker::history::words::{count, printable};
use checker::verdict::{Exit, Verdict};
use foreign::import::{Format, History, etcd_report, of_jepsen};
use reports::imported::{self, index};
use reports::{Guarantees, capital, grouped};
use runner::system::console::{out, outln};
use runner::system::output::{Output, OutputKind};
use runner::system::usage::usage;

pub(super) use self::find::Results;
use super::check_file::{self as file, Args, Read};
use super::report::page_with_order;
use crate::cli::conclusion::{Conclusion, Coverage};

/// One report's verdict.
struct Checked {
    report: PathBuf,
    /// An error says why the report cannot be read.
    read: Result<Read, String>,
    /// See [`index::Entry::page`].
    page: Vec<String>,
}

impl Checked {
    fn verdict(&self) -> Verdict {
        self.read
            .as_ref()
            .map_or(Verdict::Inconclusive, |read| read.judged.verdict())
    }

    fn exit(&self) -> Exit {
        self.read
            .as_ref()
            .map_or(Exit::Inconclusive, |read| read.judged.exit())
    }

    /// The checks that have the report's verdict.
    fn deciding_checks(&self) -> impl Iterator<Item = &checker::verdict::CheckReport> {
        let checks = self.read.iter().flat_map(|read| read.judged.checks());
        checks.filter(|check| check.verdict == self.verdict())
    }

    /// The verdict in one line.
    fn result(&self) -> String {
        match (&self.read, self.verdict()) {
            (Err(why), _) => format!("Inconclusive: {why}"),
            (Ok(read), Verdict::Holds) => {
                format!(
                    "The history of {} operations is linearizable.",
                    grouped(read.operations as u64)
                )
            }
            (Ok(_), Verdict::Violated) => {
                let names: Vec<_> = self
                    .deciding_checks()
                    .map(|check| check.guarantee.to_string())
                    .collect();
                Guarantees::of_names(&names).line()
            }
            (Ok(_), verdict) => {
                let reason = self
                    .deciding_checks()
                    .next()
                    .map_or("", |check| &check.summary);
                format!("{}: {reason}.", capital(verdict.name()))
            }
        }
    }
}

/// Checks each report, and returns the worst first. `write_page` gets a report's number and history, and returns the path
/// of its page.
fn check_all(
    results: &Results,
    args: &Args,
    stop: &Arc<AtomicBool>,
    mut write_page: impl FnMut(usize, &Path, &Read, History) -> anyhow::Result<Vec<String>>,
) -> anyhow::Result<Vec<Checked>> {
    let mut all = Vec::new();
    for (number, report) in (1..).zip(&results.reports) {
        let dir = results.dir(report);
        let mut page = Vec::new();
        let start = Instant::now();
        let judged = if results.others.contains(report) {
            Err(format!(
                "it is not a {}, and was not checked: pass it by itself",
                results.noun()
            ))
        } else if results.is_jepsen {
            check_jepsen_run(&dir, args, stop)
        } else {
            match read_report(&dir) {
                Ok(history) => Ok((
                    Read::judge(Format::EtcdRobustness, &history, None, args, stop)?,
                    history,
                )),
                Err(why) => Err(why),
            }
        };
        // Each report has its own time limit.
        if start.elapsed() >= args.timeout() {
            stop.store(false, Ordering::Relaxed);
        }
        let read = match judged {
            Ok((read, history)) => {
                page = write_page(number, report, &read, history)?;
                Ok(read)
            }
            Err(why) => {
                let why = why.replace(
                    &*dir.to_string_lossy(),
                    &results.name(report).to_string_lossy(),
                );
                if results.reports.len() == 1 {
                    return Err(usage(printable(&match results.inspect_command(report) {
                        Some(command) => format!("{why}. To compare the members' files: {command}"),
                        None => why,
                    })));
                }
                Err(why)
            }
        };
        all.push(Checked {
            report: report.clone(),
            read,
            page,
        });
    }
    all.sort_by_key(|checked| Exit::ALL.iter().position(|exit| *exit == checked.exit()));
    Ok(all)
}

fn read_report(dir: &Path) -> Result<History, String> {
    if !etcd_report::is_report(dir) {
        return Err(format!(
            "{} is a robustness report without clients: it has no client-N/operations.json, as when a test panics",
            dir.display()
        ));
    }
    etcd_report::read_dir(dir)
        .map(History::Etcd)
        .map_err(|error| error.to_string())
}

/// Workloads differ between runs, so a flag that does not fit one run is an error of that run only.
fn check_jepsen_run(
    dir: &Path,
    args: &Args,
    stop: &Arc<AtomicBool>,
) -> Result<(Read, History), String> {
    if of_jepsen(dir).is_none() {
        return Err(format!(
            "{} is a Jepsen run without a history: it needs a history.edn, history.txt or jepsen.log",
            dir.display()
        ));
    }
    file::read_and_judge(dir, None, args, stop)
        .map_err(|error| error.to_string())?
        .ok_or_else(|| format!("the history in {} is truncated", dir.display()))
}

/// For example, `violated in 1 of 12 reports`. `all` has the worst verdict first.
fn summarize(results: &Results, all: &[Checked]) -> String {
    let worst = all[0].verdict();
    if all.len() == 1 {
        return worst.name().to_owned();
    }
    let alike = all
        .iter()
        .filter(|checked| checked.verdict() == worst)
        .count();
    format!(
        "{} in {alike} of {}",
        worst.name(),
        count(all.len(), results.noun())
    )
}

pub(super) fn check(results: &Results, args: &Args, json: bool) -> anyhow::Result<Conclusion> {
    let all = check_all(results, args, &file::stop_flag()?, |_, _, _, _| {
        Ok(Vec::new())
    })?;
    for checked in &all {
        if json {
            outln!("{}", to_json(results, checked));
        } else {
            print(results, checked, args);
        }
    }
    if !json {
        outln!("verdict: {}", summarize(results, &all));
    }
    let exit = all.iter().map(Checked::exit).fold(Exit::Holds, Exit::merge);
    let reads = all.iter().filter_map(|checked| checked.read.as_ref().ok());
    let operations: usize = reads.map(|read| read.operations).sum();
    Ok(Conclusion::new(exit, Coverage::some(operations, "operation(s)")).json(json))
}

fn to_json(results: &Results, checked: &Checked) -> serde_json::Value {
    let name = results.name(&checked.report);
    let mut object = match &checked.read {
        Ok(read) => file::object(&name, read, checked.exit()),
        Err(why) => serde_json::json!({
            "build": runner::BUILD,
            "file": name.display().to_string(),
            "verdict": checked.verdict(),
            "exit": checked.exit().code(),
            "error": why,
        }),
    };
    object["inspect"] = results.inspect_command(&checked.report).into();
    object
}

fn print(results: &Results, checked: &Checked, args: &Args) {
    let name = results.name(&checked.report);
    let is_one_of_several = results.reports.len() > 1;
    let is_brief = is_one_of_several && checked.verdict() == Verdict::Holds;
    match &checked.read {
        Ok(read) if !is_brief => {
            let command = args.command("report", &name);
            out(format_args!("{}", file::describe(&name, read, &command)));
        }
        _ => {
            outln!(
                "{}: {}",
                printable(&name.to_string_lossy()),
                checked.verdict().name()
            );
            outln!("  {}", printable(&checked.result()));
        }
    }
    if let Some(command) = results.inspect_command(&checked.report) {
        outln!(
            "  Members       not checked; to compare their files: {}",
            printable(&command)
        );
    }
    if is_one_of_several {
        outln!();
    }
}

fn render(results: &Results, report: &Path, args: &Args, read: &Read, history: History) -> String {
    let name = results.name(report);
    imported::html(imported::History {
        inspect_command: results.inspect_command(report),
        ..page_with_order(&name, args, read, history, args.timeout(), &Arc::default())
    })
}

fn render_index(results: &Results, all: &[Checked]) -> String {
    let to_entry = |checked: &Checked| index::Entry {
        name: if all.len() == 1 {
            results.name(&checked.report)
        } else {
            checked.report.clone()
        }
        .display()
        .to_string(),
        verdict: checked.verdict(),
        result: checked.result(),
        findings: checked
            .deciding_checks()
            .filter(|check| check.verdict == Verdict::Violated)
            .filter_map(|check| Some(format!("{}.", check.findings.first()?.title)))
            .collect(),
        page: checked.page.clone(),
        inspect_command: results.inspect_command(&checked.report),
    };
    let entries: Vec<_> = all.iter().map(to_entry).collect();
    let headline = format!("{}.", capital(&summarize(results, all)));
    index::html(
        &results.source.to_string_lossy(),
        runner::BUILD,
        &headline,
        &entries,
    )
}

/// Returns the page for `out`. That of several reports lists them, and links to a page beside it for each one that does
/// not hold. A pipe or device has no place for those pages.
pub(super) fn report(results: &Results, args: &Args, out: &Path) -> anyhow::Result<String> {
    let mut only_page = None;
    let is_stream = out.is_symlink() || out.exists() && !out.is_file();
    let write_page = |number: usize, report: &Path, read: &Read, history: History| {
        if results.reports.len() == 1 {
            only_page = Some(render(results, report, args, read, history));
        } else if read.judged.verdict() != Verdict::Holds && !is_stream {
            let path = out.with_extension(format!("{number}.html"));
            let output = Output::create(
                &path,
                OutputKind::Page,
                std::slice::from_ref(&results.source),
            )?;
            output.write(render(results, report, args, read, history).as_bytes())?;
            return Ok(vec![
                path.file_name()
                    .unwrap_or_default()
                    .to_string_lossy()
                    .into_owned(),
            ]);
        }
        Ok(Vec::new())
    };
    let all = check_all(results, args, &file::stop_flag()?, write_page)?;
    Ok(only_page.unwrap_or_else(|| render_index(results, &all)))
}

/// Writes `index.html` and every report's page into an empty directory, for `serve`.
pub(super) fn write_site(results: &Results, dir: &Path) -> anyhow::Result<()> {
    let args = Args::default();
    let write_page = |number: usize, report: &Path, read: &Read, history: History| {
        let own_dir = dir.join(number.to_string());
        std::fs::create_dir(&own_dir)?;
        std::fs::write(
            own_dir.join("report.html"),
            render(results, report, &args, read, history),
        )?;
        Ok(vec![number.to_string(), "report.html".to_owned()])
    };
    let all = check_all(results, &args, &Arc::default(), write_page)?;
    Ok(std::fs::write(
        dir.join("index.html"),
        render_index(results, &all),
    )?)
}
