//! All runs of a directory, as `gauntlet serve` shows them: [`list()`] finds them and says how often each
//! scenario broke a guarantee, [`pair()`] shows two side by side, [`going()`] one that is not over yet.
//!
//! The server of these pages reads the directories. A page asks its server for itself again while it is
//! open, so that it shows what has come since.

mod going;
mod hunts;
mod list;
mod pair;

use checker::verdict::{Exit, Verdict};
use maud::{Markup, html};

pub use going::{Going, going};
pub use hunts::{Find, Hunt};
pub use list::list;
pub use pair::{Side, pair};

use crate::document::{Document, in_address, report};
use crate::suite::Outcome;
use crate::{Story, clock};

const STYLE: &str = concat!(
    include_str!("../../assets/theme.css"),
    include_str!("../../assets/browse.css"),
);
const SCRIPT: &str = concat!("\"use strict\";\n", include_str!("../../assets/browse.js"));

#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// Its directory, from that which is served on. None where only the results of a suite mention it.
    pub dir: Option<String>,
    /// Whether it was judged: then it has a report.
    pub judged: bool,
    /// When it began, in seconds since 1970.
    pub began: u64,
    pub scenario: String,
    /// The store, as `etcd 3.5.1`.
    pub store: String,
    pub seed: String,
    /// Its outcome; none while it goes on.
    pub outcome: Option<Outcome>,
    pub sentence: String,
    /// The known bugs that showed, as `#14685`.
    pub bugs: Vec<String>,
    /// How long it took; 0 where nobody says.
    pub took_ms: u64,
}

impl Entry {
    /// Where it is described: its report, or the page about a run without one. None where only the results of a
    /// suite mention it.
    pub fn address(&self) -> Option<String> {
        let dir = self.dir.as_deref()?;
        Some(match self.judged {
            true => report(dir),
            false => format!("/?run={}", in_address(dir)),
        })
    }

    /// In words to search for.
    fn verdict(&self) -> &'static str {
        match self.outcome {
            None => "running",
            Some(Outcome::New) => "violated",
            Some(Outcome::Known) => "violated known",
            Some(Outcome::Passed | Outcome::Absent) => "holds",
            Some(Outcome::Undecided) => "inconclusive",
            Some(Outcome::NotRun) => "not run",
            Some(Outcome::Failed) => "harness failed",
        }
    }

    /// `2026-11-22 10:11`.
    fn when(&self) -> String {
        let time = clock::utc(self.began.saturating_mul(1_000_000_000));
        time.chars().take(16).collect()
    }

    /// Its outcome as a sign, which needs no colour.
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
    /// The run's outcome, among others.
    pub fn outcome(&self) -> Outcome {
        match (self.verdict, Exit::of(self.exit)) {
            (Verdict::Holds, _) => Outcome::Passed,
            (_, Exit::HarnessFault) => Outcome::Failed,
            // Known bugs explain all that is violated, whether or not the rest is decided.
            (_, Exit::Known) | (Verdict::Violated, Exit::Inconclusive) => Outcome::Known,
            (Verdict::Violated, _) | (_, Exit::Liveness) => Outcome::New,
            (Verdict::Inconclusive, _) => Outcome::Undecided,
            (Verdict::NotRun, _) => Outcome::NotRun,
        }
    }
}

/// A page that says what is wrong with what was asked for.
pub fn refusal(why: &str) -> String {
    page(why, None, &html! { h1 { (why) } })
}

/// A page, and after how many seconds it asks for itself again.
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

/// Words that a run must have, and which page of those that do.
#[derive(Clone, Debug, Default)]
pub struct Search {
    /// As it was typed: words, and names of scenarios and stores in quotes.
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
        // What stands between quotes is every second piece.
        let mut pieces = self.text.split('"').enumerate();
        pieces.all(|(place, piece)| match place % 2 {
            0 => {
                let piece = piece.to_lowercase();
                piece.split_whitespace().all(|word| has(&text, word))
            }
            _ => entry.scenario == piece || entry.store == piece,
        })
    }
}

/// Whether a word of the text begins so. A number is whole: `3.5.1` does not find 3.5.16, and `3.5` does.
fn has(text: &str, word: &str) -> bool {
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
    fn words_are_found_by_their_beginning_and_numbers_whole() {
        let text = "defrag-crash etcd 3.5.16 violated 2026-12-17 10:11 m3 has lost #14685";
        for word in [
            "defrag", "crash", "3.5", "3.5.16", "2026-12", "#14685", "vio",
        ] {
            assert!(has(text, word), "{word}");
        }
        for word in ["3.5.1", "5.16", "rash", "2026-1", "1468"] {
            assert!(!has(text, word), "{word}");
        }
    }
}
