//! Writes the results of a suite or a comparison in the forms that people and pipelines read.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;
use reports::suite::comparison::{self, Results};
use reports::suite::{self, Suite, github};
use runner::system::console::{errln, out, outln};
use runner::system::output;
use runner::system::output::OutputKind;
use serde::Serialize;

use super::Args;
use crate::cli::conclusion::{Conclusion, Coverage};

/// The files that are written to `--out`.
pub(super) const REPORT_FILES: [(&str, OutputKind); 3] = [
    ("results.json", OutputKind::Results),
    (suite::JUNIT_FILE, OutputKind::Junit),
    ("index.html", OutputKind::Page),
];

/// Sets the suite's exit code, and writes its files into `dir`.
pub(super) fn write_files(suite: &mut Suite, dir: &Path) -> anyhow::Result<Conclusion> {
    let strict = suite.scope.as_ref().is_some_and(|scope| scope.strict);
    let (ran, requested) = (suite.cells_run(), suite.cells.len());
    let cells = Coverage::some_of(ran, requested, &suite.cell_noun());
    let runs = Coverage::any(suite.runs().0, "run(s)");
    let conclusion = Conclusion::new(suite.exit_code(strict), cells).and(runs);
    suite.exit = conclusion.exit().code();
    write_reports(dir, suite, suite::junit(suite), suite::html(suite))?;
    Ok(conclusion)
}

/// Sets the comparison's exit code, and writes its files into `dir`.
pub(super) fn write_comparison(results: &mut Results, dir: &Path) -> anyhow::Result<Conclusion> {
    let coverage = &results.comparison.coverage;
    let conclusion = Conclusion::new(results.exit_code(), Coverage::some(coverage.runs, "run(s)"))
        .and(Coverage::any(
            coverage.scenarios.len() + coverage.searched.len(),
            "scenario(s)",
        ));
    results.suite.exit = conclusion.exit().code();
    let (junit, html) = (comparison::junit(results), comparison::html(results));
    write_reports(dir, results, junit, html)?;
    Ok(conclusion)
}

fn write_reports(
    dir: &Path,
    results: &impl Serialize,
    junit: String,
    html: String,
) -> anyhow::Result<()> {
    let contents = [serde_json::to_string_pretty(results)?, junit, html];
    for ((name, kind), content) in REPORT_FILES.into_iter().zip(contents) {
        output::write(&dir.join(name), kind, content.as_bytes())?;
    }
    Ok(())
}

/// Writes a suite's files, and reports to the terminal and to GitHub.
pub(super) fn publish(suite: &mut Suite, args: &Args) -> anyhow::Result<Conclusion> {
    let conclusion = write_files(suite, &args.out)?;
    report_to_github(&github::summary(suite), &github::annotations(suite), args)?;
    let place = args.out.display().to_string();
    let text = suite::known_bugs_text(suite, &place) + &suite::text(suite, &place);
    print(suite, &text, args)?;
    Ok(conclusion.already_stated())
}

/// Writes a comparison's files, and reports to the terminal and to GitHub.
pub(super) fn publish_comparison(results: &mut Results, args: &Args) -> anyhow::Result<Conclusion> {
    let conclusion = write_comparison(results, &args.out)?;
    let annotations = comparison::github_annotations(results);
    report_to_github(&comparison::github_summary(results), &annotations, args)?;
    print(
        results,
        &comparison::text(results, &args.out.display().to_string()),
        args,
    )?;
    Ok(conclusion.already_stated())
}

fn report_to_github(summary: &str, annotations: &[String], args: &Args) -> anyhow::Result<()> {
    if let Some(path) = std::env::var_os("GITHUB_STEP_SUMMARY") {
        let file = File::options().append(true).create(true).open(&path);
        file.and_then(|mut file| file.write_all(summary.as_bytes()))
            .with_context(|| format!("GITHUB_STEP_SUMMARY: {}", Path::new(&path).display()))?;
    }
    if std::env::var_os("GITHUB_ACTIONS").is_some() {
        for line in annotations {
            // GitHub reads workflow commands from both streams.
            if args.json {
                errln!("{line}");
            } else {
                outln!("{line}");
            }
        }
    }
    Ok(())
}

fn print(results: &impl Serialize, text: &str, args: &Args) -> anyhow::Result<()> {
    if args.json {
        outln!("{}", serde_json::to_string_pretty(results)?);
    } else {
        out(format_args!("{text}"));
    }
    Ok(())
}
