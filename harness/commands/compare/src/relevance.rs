//! Ranks scenarios by how likely they are to exercise the changed functions, before any of them has run.
//!
//! A scenario's file describes the mechanism that it tests in the same words as etcd's code. The ranking is therefore a
//! text search (BM25) of those files. The search terms come from the names of the changed functions, their callers and
//! callees, and their log messages. Ranking by which scenarios execute a function would not be enough: every run starts
//! the loop that purges WAL files, but few would notice if that loop did nothing.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use failpoints::symbol::{Function, Symbols};
use reports::suite::comparison::short_name;
use scenarios::Scenario;

use crate::changes::is_standard;

// A changed function is matched with scenarios by words. A word in the function's own name has weight 1. These are the
// weights of words in the names of its receiver type, callees and callers, and in its string constants.
const RECEIVER_WEIGHT: f64 = 0.6;
const CALLEE_WEIGHT: f64 = 0.35;
const STRING_WEIGHT: f64 = 0.2;
const CALLER_WEIGHTS: [f64; 2] = [0.5, 0.25];
/// If a changed function has more callers or callees than this, their names say less about the change, and get less
/// weight.
const NEIGHBOURS_MAX: f64 = 4.0;
/// How many times a word in a scenario's name or title counts.
const TITLE_WEIGHT: usize = 4;
/// BM25's usual parameters.
const SATURATION: f64 = 1.2;
const LENGTH_NORMALIZATION: f64 = 0.75;

/// Words of etcd's code, and what scenarios call the same thing.
const SYNONYMS: [(&str, &str); 20] = [
    ("lessor", "lease"),
    ("checkpoint", "lease"),
    ("renew", "keepalive lease"),
    ("watchable", "watch"),
    ("mvcc", "compact revision"),
    ("backend", "defragment commit"),
    ("bbolt", "defragment commit"),
    ("defrag", "defragment"),
    ("rafthttp", "peer member cut"),
    ("transport", "peer tls"),
    ("raft", "leader election"),
    ("leadership", "leader"),
    ("membership", "member"),
    ("conf", "member"),
    ("snap", "snapshot"),
    ("recover", "snapshot restart"),
    ("bootstrap", "restart"),
    ("shutdown", "terminate"),
    ("stop", "terminate"),
    ("etcdhttp", "health"),
];

/// Weighted words that describe a change.
#[derive(Debug, Default)]
pub(crate) struct Vocabulary(BTreeMap<String, f64>);

impl Vocabulary {
    /// The search terms from the names of these functions. `with_neighbours` adds terms from their callers, callees and
    /// string constants in both builds.
    pub(crate) fn of_functions(
        names: &BTreeSet<&str>,
        builds: [&Symbols; 2],
        with_neighbours: bool,
    ) -> Self {
        let mut vocabulary = Self::default();
        names.iter().for_each(|name| vocabulary.add_name(name, 1.0));
        if !with_neighbours || names.is_empty() {
            return vocabulary;
        }
        let is_changed = |function: &Function<'_>| names.contains(function.name);
        for symbols in builds {
            for function in symbols.functions().filter(is_changed) {
                let references = symbols.references(function);
                let callees = references.functions.into_iter();
                let callees = callees.filter(|name| !is_standard(name) && !name.contains("/zap"));
                vocabulary.add_neighbours(&callees.collect(), CALLEE_WEIGHT / 2.0);
                vocabulary.add_text(&references.strings.join(" "), STRING_WEIGHT / 2.0);
            }
        }
        let symbols = builds[0];
        let mut callees = Vec::from_iter(symbols.functions().filter(is_changed));
        // Callers in other modules are not worth the time that scanning them takes.
        let hosts = BTreeSet::from_iter(names.iter().filter_map(|name| name.split('/').next()));
        let is_related =
            |function: &Function<'_>| hosts.iter().any(|host| function.name.starts_with(host));
        for weight in CALLER_WEIGHTS {
            let entries = HashSet::from_iter(callees.iter().map(|function| function.entry));
            callees = symbols.callers(&entries, symbols.functions().filter(is_related));
            vocabulary.add_neighbours(&callees.iter().map(|caller| caller.name).collect(), weight);
        }
        vocabulary
    }

    fn add_neighbours(&mut self, names: &BTreeSet<&str>, weight: f64) {
        let mut neighbours = Self::default();
        let share = (NEIGHBOURS_MAX / names.len() as f64).sqrt().min(1.0);
        names.iter().for_each(|name| neighbours.add_name(name, 1.0));
        for (word, count) in neighbours.0 {
            *self.0.entry(word).or_default() += weight * share * count.min(1.0);
        }
    }

    fn add_name(&mut self, function: &str, weight: f64) {
        let name = short_name(function);
        let (receiver, name) = name
            .split_once(").")
            .or(name.split_once('.'))
            .unwrap_or(("", name));
        self.add_text(receiver, weight * RECEIVER_WEIGHT);
        self.add_text(name, weight);
    }

    fn add_text(&mut self, text: &str, weight: f64) {
        let mut distinct = BTreeSet::from_iter(words(text));
        let synonyms = SYNONYMS
            .iter()
            .filter(|(word, _)| distinct.contains(&stem(word)));
        let synonyms = Vec::from_iter(synonyms.flat_map(|(_, synonyms)| words(synonyms)));
        distinct.extend(synonyms);
        for word in distinct {
            *self.0.entry(word).or_default() += weight;
        }
    }

    /// The relevance of each scenario.
    pub(crate) fn scores(&self, scenarios: &[&Scenario]) -> Vec<f64> {
        self.text_scores(scenarios.iter().map(|scenario| {
            format!("{} {} ", scenario.name, scenario.title).repeat(TITLE_WEIGHT) + &scenario.text
        }))
    }

    /// The relevance of each text.
    pub(crate) fn text_scores(&self, texts: impl Iterator<Item = String>) -> Vec<f64> {
        let documents = texts.map(|text| {
            let mut counts = BTreeMap::<String, f64>::new();
            for word in words(&text) {
                *counts.entry(word).or_default() += 1.0;
            }
            let length: f64 = counts.values().sum();
            (counts, length)
        });
        let documents = Vec::from_iter(documents);
        let total = documents.len() as f64;
        let mean_length = documents.iter().map(|(_, length)| length).sum::<f64>() / total;
        let mut scores = vec![0.0; documents.len()];
        for (word, weight) in &self.0 {
            let containing = documents
                .iter()
                .filter(|(counts, _)| counts.contains_key(word));
            let containing = containing.count() as f64;
            let rarity = ((total - containing + 0.5) / (containing + 0.5)).ln_1p();
            // Many changed functions may share a word, which must not outweigh all others.
            let weight = weight.ln_1p() * rarity;
            for ((counts, length), score) in documents.iter().zip(&mut scores) {
                let count = counts.get(word).copied().unwrap_or_default();
                let scale =
                    1.0 - LENGTH_NORMALIZATION + LENGTH_NORMALIZATION * length / mean_length;
                *score += weight * count / (count + SATURATION * scale);
            }
        }
        scores
    }
}

/// The stems of the words in a text or in an identifier such as `simpleTokenTTLKeeper`.
fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    for identifier in text.split(|char: char| !char.is_ascii_alphabetic()) {
        let bytes = identifier.as_bytes();
        let starts_word = |at: &usize| {
            let next_is_lower = bytes.get(at + 1).is_some_and(u8::is_ascii_lowercase);
            bytes[*at].is_ascii_uppercase() && (bytes[at - 1].is_ascii_lowercase() || next_is_lower)
        };
        let mut start = 0;
        for end in (1..bytes.len()).filter(starts_word).chain([bytes.len()]) {
            if end - start >= 3 {
                words.push(stem(&identifier[start..end].to_ascii_lowercase()));
            }
            start = end;
        }
    }
    words
}

fn stem(word: &str) -> String {
    let mut stem = word;
    for suffix in ["s", "ing", "ion", "ed", "er", "or", "e"] {
        stem = stem
            .strip_suffix(suffix)
            .filter(|rest| rest.len() >= 3)
            .unwrap_or(stem);
    }
    stem.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_and_prose_have_the_same_words() {
        assert_eq!(
            words("(*leaseTTLChecker).scheduleCompactions"),
            words("leases, TTL check: scheduled compacting")
        );
    }

    #[test]
    fn the_scenario_about_a_function_ranks_near_the_top() {
        let library = Vec::from_iter(scenarios::library());
        for (function, expected) in [
            ("storage/backend.defragdb", "defrag-crash"),
            ("storage.(*BackendQuota).Available", "quota"),
            ("auth.(*tokenJWT).assign", "signed-tokens"),
            (
                "v3rpc.(*serverWatchStream).RequestProgress",
                "watch-progress",
            ),
        ] {
            let mut vocabulary = Vocabulary::default();
            vocabulary.add_name(&format!("go.etcd.io/etcd/server/v3/{function}"), 1.0);
            let scores = vocabulary.scores(&library);
            let index = library
                .iter()
                .position(|scenario| scenario.name == expected);
            let ahead = scores
                .iter()
                .filter(|score| **score > scores[index.unwrap()]);
            assert!(ahead.count() < 8, "{function}");
        }
    }
}
