//! Renders the results of `gauntlet ci`: suites and comparisons.

use maud::{Markup, html};

use crate::clip;
use crate::document::job_page;
use crate::suite::comparison::Results;
use crate::suite::{Suite, rows};

const JOBS_MAX: usize = 20;
const SENTENCES_MAX: usize = 8;

/// The summary of a `results.json`.
#[derive(Clone, Debug, PartialEq)]
pub struct Job {
    /// The directory of `results.json`, relative to the served directory, if it also has `index.html`.
    page_dir: Option<String>,
    began: String,
    pub(super) has_failed: bool,
    is_comparison: bool,
    headline: String,
    /// The reasons for the result. `omissions` says what was not checked.
    reasons: Vec<String>,
    omissions: Vec<String>,
}

impl Job {
    pub fn of_suite(suite: &Suite, page_dir: Option<&str>) -> Self {
        let (mark, result, rest) = rows::headline(suite);
        let problems = suite.all_problems().into_iter();
        Self {
            page_dir: page_dir.map(str::to_owned),
            began: clip(&suite.began),
            has_failed: suite.exit != 0,
            is_comparison: false,
            headline: clip(&format!("{mark} {}: {result}{rest}", rows::about(suite))),
            reasons: shorten(problems.map(|problem| problem.message)),
            omissions: shorten(rows::omissions(suite).into_iter()),
        }
    }

    pub fn of_comparison(results: &Results, page_dir: Option<&str>) -> Self {
        Self {
            is_comparison: true,
            headline: clip(&results.headline()),
            reasons: shorten(results.findings().chain(results.remarks().cloned())),
            omissions: shorten(results.comparison.coverage.omissions().into_iter()),
            ..Self::of_suite(&results.suite, page_dir)
        }
    }

    fn address(&self) -> Option<String> {
        Some(format!(".{}", job_page(self.page_dir.as_ref()?)))
    }
}

/// Keeps the first sentences, and counts the rest.
fn shorten(mut sentences: impl Iterator<Item = String>) -> Vec<String> {
    let first = sentences.by_ref().take(SENTENCES_MAX);
    let mut kept = Vec::from_iter(first.map(|sentence| clip(&sentence)));
    if let more @ 1.. = sentences.count() {
        kept.push(format!("And {more} more."));
    }
    kept
}

/// Gives each job a link, and a line that expands. The failed jobs come first, and otherwise the newest.
pub(super) fn section(jobs: &[&Job]) -> Markup {
    let mut jobs = jobs.to_vec();
    jobs.sort_by_key(|job| std::cmp::Reverse((job.has_failed, &job.began)));
    html! {
        section #jobs data-live hidden[jobs.is_empty()] aria-labelledby="jobs-head" {
            h2 #jobs-head { "Suites and comparisons" }
            @for job in jobs.iter().take(JOBS_MAX) {
                p {
                    @match job.address() {
                        Some(address) => a.odd[job.has_failed] href=(address) { (job.headline) },
                        None => span.odd[job.has_failed] { (job.headline) },
                    }
                }
                details {
                    summary.small { (job.reasons.first().map_or("Details", String::as_str)) }
                    p.small { "Started at " (job.began) "." }
                    @for sentence in &job.reasons { p { (sentence) } }
                    @for sentence in &job.omissions { p.small { (sentence) } }
                }
            }
            @if jobs.len() > JOBS_MAX { p.small { "And " (jobs.len() - JOBS_MAX) " more." } }
            @if jobs.iter().any(|job| job.is_comparison) {
                p.small { "A comparison keeps one pair of runs for each difference. Only those runs are counted below." }
            }
        }
    }
}
