//! Selects the runs that match a search. It understands the words that the pages and the commands use.

use super::Entry;
use crate::suite::Outcome;

/// These words are about a run's outcome, whatever its other texts say.
const OUTCOME_WORDS: [&str; 10] = [
    "failed",
    "failure",
    "failures",
    "holds",
    "inconclusive",
    "known",
    "new",
    "passed",
    "running",
    "violated",
];

/// A search query, and the page of results to show.
#[derive(Clone, Debug, Default)]
pub struct Search {
    /// The query as typed: keywords, and phrases in quotes.
    pub text: String,
    pub page: usize,
    /// The directories of the ticked runs, if a comparison was requested and they are not two.
    pub rejected_pick: Option<Vec<String>>,
}

enum Term<'a> {
    /// A phrase that is the name of a scenario or a store. It does not match longer names.
    Name(&'a str),
    Phrase(String),
    Outcome(String),
    Word(String),
}

impl Search {
    /// A search for exactly this scenario on this store.
    pub(super) fn of(scenario: &str, store: &str) -> String {
        format!("\"{scenario}\" \"{store}\"")
    }

    pub(super) fn select<'a>(&self, runs: &[&'a Entry]) -> Vec<&'a Entry> {
        let terms = self.terms(runs);
        let mut found = runs.to_vec();
        if !terms.is_empty() {
            found.retain(|run| matches(run, &terms));
        }
        found
    }

    fn terms(&self, runs: &[&Entry]) -> Vec<Term<'_>> {
        let mut terms = Vec::new();
        // Every second piece is in quotes.
        for (index, piece) in self.text.split('"').enumerate() {
            let text = normalize(piece);
            if index.is_multiple_of(2) {
                // A pasted command has flags.
                let words = text
                    .split_whitespace()
                    .filter(|word| !word.starts_with("--"));
                terms.extend(words.map(|word| {
                    if OUTCOME_WORDS.contains(&word) {
                        Term::Outcome(word.to_owned())
                    } else {
                        Term::Word(word.to_owned())
                    }
                }));
            } else if runs.iter().any(|run| has_name(run, piece)) {
                terms.push(Term::Name(piece));
            } else if !text.is_empty() {
                terms.push(Term::Phrase(text));
            }
        }
        terms
    }
}

fn has_name(run: &Entry, name: &str) -> bool {
    run.scenario == name || run.store == name
}

/// Commands write a release as `etcd@3.5.5`, and pages as `etcd 3.5.5`.
fn normalize(text: &str) -> String {
    let text = text.to_lowercase().replace('@', " ");
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn matches(run: &Entry, terms: &[Term<'_>]) -> bool {
    let outcome = format!("{} {}", run.verdict(), outcome_words(run.outcome));
    let gaps = if run.not_covered.is_empty() {
        String::new()
    } else {
        format!("not checked, not covered: {}", run.not_covered.join("; "))
    };
    let parts = [
        run.place(),
        run.seed.clone(),
        outcome.clone(),
        run.when(),
        run.sentence.clone(),
        run.bugs.join(" "),
        gaps,
    ];
    let text = normalize(&parts.join(" "));
    terms.iter().all(|term| match term {
        Term::Name(name) => has_name(run, name),
        Term::Phrase(phrase) => contains_phrase(&text, phrase),
        Term::Outcome(word) => contains_word(&outcome, word),
        Term::Word(word) => contains_word(&text, word),
    })
}

/// What the list and a job's page call an outcome.
fn outcome_words(outcome: Option<Outcome>) -> &'static str {
    match outcome {
        None => "in progress",
        Some(Outcome::New) => "failed, failures, with new violations",
        Some(Outcome::Known) => "failed, failures, with only known bugs",
        Some(Outcome::Failed) => "failures, failed in the harness",
        Some(Outcome::Absent) => "failed, failures, did not reproduce an expected bug",
        Some(Outcome::Undecided) => "failures",
        Some(Outcome::NotRun) => "could not run here, skipped",
        Some(Outcome::Passed) => "passed",
    }
}

/// Whether `text` has `phrase`, and not only as a part of a longer word, name or number.
fn contains_phrase(text: &str, phrase: &str) -> bool {
    let in_name = |char: char| char.is_alphanumeric() || char == '-';
    text.match_indices(phrase).any(|(at, _)| {
        !text[..at].ends_with(in_name) && !text[at + phrase.len()..].starts_with(in_name)
    })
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
