//! Writes a suite's results in the forms that people and pipelines read.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;
use reports::suite::{self, Suite, github};
use runner::system::console::{out, outln};
use runner::system::output;
use runner::system::output::OutputKind;

use crate::cli::conclusion::{Conclusion, Coverage};

/// The files that [`write_files`] writes.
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
    let results = serde_json::to_string_pretty(suite)?;
    let contents = [results, suite::junit(suite), suite::html(suite)];
    for ((name, kind), content) in REPORT_FILES.into_iter().zip(contents) {
        output::write(&dir.join(name), kind, content.as_bytes())?;
    }
    Ok(conclusion)
}

/// Writes the files, and reports to the terminal and to GitHub.
pub(super) fn publish(suite: &mut Suite, dir: &Path) -> anyhow::Result<Conclusion> {
    let conclusion = write_files(suite, dir)?;
    if let Some(path) = std::env::var_os("GITHUB_STEP_SUMMARY") {
        let file = File::options().append(true).create(true).open(&path);
        file.and_then(|mut file| file.write_all(github::summary(suite).as_bytes()))
            .with_context(|| format!("GITHUB_STEP_SUMMARY: {}", Path::new(&path).display()))?;
    }
    if std::env::var_os("GITHUB_ACTIONS").is_some() {
        for line in github::annotations(suite) {
            outln!("{line}");
        }
    }
    let place = dir.display().to_string();
    out(format_args!("{}", suite::text(suite, &place)));
    Ok(conclusion)
}
