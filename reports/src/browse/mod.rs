//! The pages of `gauntlet serve`: [`list()`] lists runs and violation rates, [`pair()`] compares two runs, and
//! [`going()`] shows a run in progress.
//!
//! The server reads the run directories. An open page refetches itself periodically to show new results.

mod failures;
mod going;
mod hunts;
mod jobs;
mod list;
mod navigation;
mod pair;
mod search;

use checker::verdict::{Exit, Verdict};
use maud::{Markup, html};

pub use going::{Going, going};
pub use hunts::{Find, Hunt};
pub use jobs::Job;
pub use list::list;
pub use navigation::with_navigation;
pub use pair::{Side, pair};
pub use search::Search;

use crate::document::{Document, report, url_encode};
use crate::suite::Outcome;
use crate::test_result::TestResult;
use crate::{Story, clock, fit_list};

const STYLE: &str = concat!(
    include_str!("../../assets/theme.css"),
    include_str!("../../assets/browse.css"),
    include_str!("../../assets/plots.css"),
);
const SCRIPT: &str = concat!(
    "\"use strict\";\n",
    include_str!("../../assets/browse.js"),
    include_str!("../../assets/pair.js"),
);
/// The number of characters for what a run did not cover.
const GAPS_CHARS: usize = 160;

#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// The run directory, relative to the served directory. `None` if the run appears only in a suite's results.
    pub dir: Option<String>,
    /// Whether the run was checked, and so has a report.
    pub judged: bool,
    /// The start time, in seconds since the Unix epoch.
    pub began: u64,
    pub scenario: String,
    /// The store's display name, such as `etcd 3.5.1`.
    pub store: String,
    pub seed: String,
    /// The run's outcome; `None` while it is in progress.
    pub outcome: Option<Outcome>,
    /// The headline, and optionally a second line that names the guarantees.
    pub sentence: String,
    /// See [`Story::not_covered`].
    pub not_covered: Vec<String>,
    /// The known bugs that reproduced, such as `#14685`.
    pub bugs: Vec<String>,
    /// The run's duration, or 0 if unknown.
    pub took_ms: u64,
}

impl Entry {
    /// The URL of the run's report, or of its status page if it has no report. `None` if the run has no directory.
    pub fn address(&self) -> Option<String> {
        let dir = self.dir.as_deref()?;
        Some(if self.judged {
            report(dir)
        } else {
            format!("/?run={}", url_encode(dir))
        })
    }

    /// Whether this is a run of `gauntlet test` that failed, although the store did not.
    fn is_failed_test(&self) -> bool {
        self.outcome == Some(Outcome::Failed) && self.scenario == "test"
    }

    /// `defrag-crash on etcd 3.5.1`.
    fn place(&self) -> String {
        format!("{} on {}", self.scenario, self.store)
    }

    /// A line that says what the run did not cover, if anything.
    fn gaps(&self) -> Markup {
        html! {
            @if !self.not_covered.is_empty() {
                br; span.small title=(self.not_covered.join("; ")) { "Not covered: " (fit_list(&self.not_covered, GAPS_CHARS)) "." }
            }
        }
    }

    /// The outcome as searchable keywords.
    fn verdict(&self) -> &'static str {
        match self.outcome {
            None => "running",
            Some(Outcome::New) => "violated",
            Some(Outcome::Known) => "violated known",
            Some(Outcome::Passed | Outcome::Absent) => "holds",
            Some(Outcome::Undecided) => "inconclusive",
            Some(Outcome::NotRun) => "not run",
            Some(Outcome::Failed) if self.is_failed_test() => "test failed",
            Some(Outcome::Failed) => "harness failed",
        }
    }

    /// Formats the run's start time as `2026-11-22 10:11`.
    fn when(&self) -> String {
        let time = clock::utc(self.began.saturating_mul(1_000_000_000));
        time.chars().take(16).collect()
    }

    /// The run's headline, linked to its page, and its known bugs.
    fn result(&self) -> Markup {
        let (headline, guarantees) = self
            .sentence
            .rsplit_once('\n')
            .unwrap_or((&self.sentence, ""));
        html! {
            @match self.address() {
                Some(address) => a href=(address) { (headline) },
                None => (headline),
            }
            @if !self.bugs.is_empty() { " " span.small { (self.bugs.join(", ")) } }
            @if !guarantees.is_empty() { br; span.small { (guarantees) } }
        }
    }

    fn sign(&self) -> Markup {
        let sign = match self.outcome {
            None => "…",
            Some(Outcome::New | Outcome::Known | Outcome::Failed) => "✕",
            Some(Outcome::Undecided) => "?",
            Some(Outcome::NotRun) => "–",
            Some(Outcome::Passed | Outcome::Absent) => "✓",
        };
        let odd = self.outcome.is_some_and(Outcome::is_surprise);
        html! { i.odd[odd] title=(self.verdict()) { (sign) } }
    }
}

impl Story {
    pub fn outcome(&self) -> Outcome {
        let is_failed_test =
            |test: &TestResult| test.outcome.is_failure() && !test.is_store_at_fault();
        if self.test.as_ref().is_some_and(is_failed_test) {
            return Outcome::Failed;
        }
        match (self.verdict, Exit::of(self.exit)) {
            (Verdict::Holds, _) => Outcome::Passed,
            (_, Exit::HarnessFault) => Outcome::Failed,
            // Known bugs explain every violation, even if other checks are inconclusive.
            (_, Exit::Known) | (Verdict::Violated, Exit::Inconclusive) => Outcome::Known,
            (Verdict::Violated, _) | (_, Exit::Liveness) => Outcome::New,
            (Verdict::Inconclusive, _) => Outcome::Undecided,
            (Verdict::NotRun, _) => Outcome::NotRun,
        }
    }
}

/// Renders an error page. `job` is the directory of the job to which the missing page belonged.
pub fn refusal(why: &str, job: Option<&str>) -> String {
    page(
        why,
        None,
        &html! { (navigation::links_back(job)) h1 { (why) } },
    )
}

/// Renders a page that refreshes itself every `again` seconds, if that is set.
fn page(title: &str, again: Option<u32>, body: &Markup) -> String {
    let document = Document {
        title: &format!("{title} · gauntlet"),
        build: "gauntlet",
        style: STYLE,
        script: SCRIPT,
        served: true,
    };
    document.around(&html! { main data-again=[again] { (body) } })
}
