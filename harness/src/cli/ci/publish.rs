//! Writes the results of a suite or a comparison in the forms that people and pipelines read.
//!
//! A job can be killed at any time, and its pipeline then publishes whatever `--out` contains. So a job first replaces
//! the files with ones that say that it did not finish, and rewrites them as its runs fail. Only the last can show a pass.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::time::Instant;

use anyhow::Context as _;
use checker::verdict::Exit;
use reports::suite::comparison::{self, Comparison, Results};
use reports::suite::{self, Problem, Suite, github};
use runner::campaign::exit_code::exit_of;
use runner::system::console::{causes, errln, out, outln};
use runner::system::output;
use runner::system::output::OutputKind;
use serde::Serialize;

use super::{Args, millis};
use crate::cli::conclusion::{Conclusion, Coverage};

/// The files that are written to `--out`.
pub(super) const REPORT_FILES: [(&str, OutputKind); 3] = [
    ("results.json", OutputKind::Results),
    (suite::JUNIT_FILE, OutputKind::Junit),
    ("index.html", OutputKind::Page),
];

const STEP_SUMMARY: &str = "GITHUB_STEP_SUMMARY";

struct Rendered {
    /// In the order of [`REPORT_FILES`].
    files: [String; 3],
    summary: String,
}

impl Rendered {
    fn of_suite(suite: &Suite) -> anyhow::Result<Self> {
        Ok(Self {
            files: [
                serde_json::to_string_pretty(suite)?,
                suite::junit(suite),
                suite::html(suite),
            ],
            summary: github::summary(suite),
        })
    }

    fn of_comparison(results: &Results) -> anyhow::Result<Self> {
        Ok(Self {
            files: [
                serde_json::to_string_pretty(results)?,
                comparison::junit(results),
                comparison::html(results),
            ],
            summary: comparison::github_summary(results),
        })
    }
}

/// The files of one job.
pub(super) struct JobFiles<'a> {
    args: &'a Args,
    pub(super) start: Instant,
    /// The results that were saved last.
    suite: Suite,
    comparison: Option<Comparison>,
    /// Whether results were saved. Until then, `--out` may be the wrong directory, and gets no new file.
    has_saved: bool,
    /// This job's part of GitHub's step summary.
    summary: String,
}

impl<'a> JobFiles<'a> {
    pub(super) fn new(args: &'a Args, suite: Suite) -> Self {
        let comparison = args.against.is_some().then(|| {
            let mut comparison = Comparison::default();
            comparison.functions.unaimed = Some("the comparison has not started".into());
            comparison
        });
        Self {
            args,
            start: Instant::now(),
            suite,
            comparison,
            has_saved: false,
            summary: String::new(),
        }
    }

    /// Writes the results so far.
    pub(super) fn save(&mut self, suite: &Suite) {
        self.suite.clone_from(suite);
        self.has_saved = true;
        self.write_unfinished("it is still running, or was killed", None);
    }

    pub(super) fn save_comparison(&mut self, results: Results) {
        self.comparison = Some(results.comparison);
        self.save(&results.suite);
    }

    /// Adds the error with which the job exits to the results so far.
    pub(super) fn save_error(&mut self, error: &anyhow::Error) {
        self.write_unfinished(&causes(error), Some(exit_of(error)));
    }

    /// Skips pipes, whose readers expect one document. Errors do not stop the job, since its last write reports them.
    fn write_unfinished(&mut self, why: &str, exit: Option<Exit>) {
        let Ok(rendered) = self.render_unfinished(why, exit) else {
            return;
        };
        for ((name, kind), content) in REPORT_FILES.into_iter().zip(rendered.files) {
            let path = self.args.out.join(name);
            if self.has_saved || path.exists() {
                let _ = output::write_if_file(&path, kind, content.as_bytes());
            }
        }
        if let Some(path) = std::env::var_os(STEP_SUMMARY)
            && std::fs::symlink_metadata(&path).map_or(true, |metadata| metadata.is_file())
        {
            let _ = self.write_summary(path.as_ref(), rendered.summary);
        }
    }

    fn render_unfinished(&self, why: &str, exit: Option<Exit>) -> anyhow::Result<Rendered> {
        let mut suite = self.suite.clone();
        suite.took_ms = millis(self.start.elapsed());
        suite.ended.get_or_insert_with(|| why.to_owned());
        let Some(comparison) = self.comparison.clone() else {
            suite.exit = exit.unwrap_or(suite.exit_code(false)).code();
            return Rendered::of_suite(&suite);
        };
        suite
            .problems
            .insert(0, Problem::unfinished_comparison(why));
        let mut results = Results { suite, comparison };
        results.suite.exit = exit.unwrap_or(results.exit_code()).code();
        Rendered::of_comparison(&results)
    }

    /// Writes a finished suite's files, and reports to the terminal and to GitHub.
    pub(super) fn publish(&mut self, mut suite: Suite) -> anyhow::Result<Conclusion> {
        let cells = Coverage::some_of(suite.cells_run(), suite.cells.len(), &suite.cell_noun());
        let runs = Coverage::any(suite.runs().0, "run(s)");
        let conclusion = Conclusion::new(suite.exit_code(self.args.strict), cells).and(runs);
        suite.exit = conclusion.exit().code();
        self.write_finished(Rendered::of_suite(&suite)?, &github::annotations(&suite))?;
        let place = self.args.out.display().to_string();
        let text = suite::grid_text(&suite)
            + &suite::known_bugs_text(&suite, &place)
            + &suite::text(&suite, &place);
        print(&suite, &text, self.args)?;
        Ok(conclusion.already_stated())
    }

    /// Like [`Self::publish`], for a comparison.
    pub(super) fn publish_comparison(
        &mut self,
        mut results: Results,
    ) -> anyhow::Result<Conclusion> {
        let coverage = &results.comparison.coverage;
        let scenarios = coverage.tested_scenarios().len();
        let conclusion =
            Conclusion::new(results.exit_code(), Coverage::some(coverage.runs, "run(s)"))
                .and(Coverage::any(scenarios, "scenario(s)"));
        results.suite.exit = conclusion.exit().code();
        let annotations = comparison::github_annotations(&results);
        self.write_finished(Rendered::of_comparison(&results)?, &annotations)?;
        let text = comparison::text(&results, &self.args.out.display().to_string());
        print(&results, &text, self.args)?;
        Ok(conclusion.already_stated())
    }

    fn write_finished(&mut self, rendered: Rendered, annotations: &[String]) -> anyhow::Result<()> {
        for ((name, kind), content) in REPORT_FILES.into_iter().zip(rendered.files) {
            output::write(&self.args.out.join(name), kind, content.as_bytes())?;
        }
        if let Some(path) = std::env::var_os(STEP_SUMMARY) {
            self.write_summary(path.as_ref(), rendered.summary)
                .with_context(|| format!("{STEP_SUMMARY}: {}", path.display()))?;
        }
        if std::env::var_os("GITHUB_ACTIONS").is_some() {
            for line in annotations {
                // GitHub reads workflow commands from both streams.
                if self.args.json {
                    errln!("{line}");
                } else {
                    outln!("{line}");
                }
            }
        }
        Ok(())
    }

    /// Replaces this job's part of the step summary, which the step's other commands share.
    fn write_summary(&mut self, path: &Path, summary: String) -> io::Result<()> {
        let has_part = !self.summary.is_empty();
        let mut file = File::options()
            .read(has_part)
            .append(true)
            .create(true)
            .open(path)?;
        // Not every file system has locks.
        let _ = file.lock();
        let mut text = String::new();
        if has_part
            && file.read_to_string(&mut text).is_ok()
            && let Some((before, after)) = text.rsplit_once(&self.summary)
        {
            file.set_len(before.len() as u64)?;
            file.write_all(after.as_bytes())?;
        }
        file.write_all(summary.as_bytes())?;
        self.summary = summary;
        Ok(())
    }
}

fn print(results: &impl Serialize, text: &str, args: &Args) -> anyhow::Result<()> {
    if args.json {
        outln!("{}", serde_json::to_string_pretty(results)?);
    } else {
        out(format_args!("{text}"));
    }
    Ok(())
}
