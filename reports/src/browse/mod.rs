//! The pages of `gauntlet serve`: [`list()`] lists runs and violation rates, [`pair()`] compares two runs, and
//! [`going()`] shows a run in progress.
//!
//! The server reads the run directories. An open page refetches itself periodically to show new results.

mod failures;
mod going;
mod hunts;
mod jobs;
mod list;
mod pair;

use checker::verdict::{Exit, Verdict};
use maud::{Markup, html};

pub use going::{Going, going, going_with_segments};
pub use hunts::{Find, Hunt};
pub use jobs::Job;
pub use list::{list, list_with_jobs};
pub use pair::{Side, pair};

use crate::document::{Document, report, url_encode};
use crate::suite::Outcome;
use crate::test_result::TestResult;
use crate::{Story, clock};

const STYLE: &str = concat!(
    include_str!("../../assets/theme.css"),
    include_str!("../../assets/browse.css"),
    include_str!("../../assets/plots.css"),
);
const SCRIPT: &str = concat!("\"use strict\";\n", include_str!("../../assets/browse.js"));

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

/// Renders an error page for an invalid request.
pub fn refusal(why: &str) -> String {
    page(why, None, &html! { h1 { (why) } })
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

/// A search query, and the page of results to show.
#[derive(Clone, Debug, Default)]
pub struct Search {
    /// The query as typed: keywords, and exact scenario or store names in quotes.
    pub text: String,
    pub page: usize,
}

impl Search {
    /// A search for exactly this scenario on this store.
    pub(super) fn of(scenario: &str, store: &str) -> String {
        format!("\"{scenario}\" \"{store}\"")
    }

    pub(super) fn finds(&self, entry: &Entry) -> bool {
        let text: [&str; 7] = [
            &entry.scenario,
            &entry.store,
            &entry.seed,
            entry.verdict(),
            &entry.when(),
            &entry.sentence,
            &entry.bugs.join(" "),
        ];
        let text = text.join(" ").to_lowercase();
        // Every second piece is a quoted phrase.
        let mut pieces = self.text.split('"').enumerate();
        pieces.all(|(place, piece)| match place % 2 {
            0 => {
                let piece = piece.to_lowercase();
                piece
                    .split_whitespace()
                    .all(|word| contains_word(&text, word))
            }
            _ => entry.scenario == piece || entry.store == piece,
        })
    }
}

/// Whether a word in `text` starts with `word`. Numbers match in full: `3.5` matches 3.5.16, but `3.5.1` does not.
fn contains_word(text: &str, word: &str) -> bool {
    let digit = |char: char| char.is_ascii_digit();
    text.match_indices(word).any(|(at, _)| {
        let within = text[..at].ends_with(|char: char| char.is_alphanumeric() || char == '.');
        let cut = word.ends_with(digit) && text[at + word.len()..].starts_with(digit);
        !within && !cut
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_matches_word_prefixes_but_only_whole_numbers() {
        let text = "defrag-crash etcd 3.5.16 violated 2026-12-17 10:11 m3 has lost #14685";
        for word in [
            "defrag", "crash", "3.5", "3.5.16", "2026-12", "#14685", "vio",
        ] {
            assert!(contains_word(text, word), "{word}");
        }
        for word in ["3.5.1", "5.16", "rash", "2026-1", "1468"] {
            assert!(!contains_word(text, word), "{word}");
        }
    }
}
