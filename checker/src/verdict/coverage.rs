//! Counts of the cases that a check judged and could not judge.

use serde::{Deserialize, Serialize};

use super::Verdict;
use crate::history::is_default;

/// The cases that a check judged, and the cases that it left out. Empty in verdicts of format 1.7 and older.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Coverage {
    #[serde(skip_serializing_if = "is_default")]
    pub judged: Vec<Cases>,
    #[serde(skip_serializing_if = "is_default")]
    pub not_judged: Vec<Cases>,
    /// Empty in verdicts of format 1.9 and older.
    #[serde(skip_serializing_if = "is_default")]
    pub rules_off: Vec<RuleOff>,
}

/// A rule that the store or its configuration turned off.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RuleOff {
    pub rule: String,
    pub why: String,
}

impl RuleOff {
    pub fn new(rule: &str, why: &str) -> Self {
        let (rule, why) = (rule.to_owned(), why.to_owned());
        Self { rule, why }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cases {
    pub count: u64,
    /// The thing that is counted, as a singular noun whose plural ends in `s`, such as `lease`.
    pub what: String,
    /// Why the cases were not judged; empty for judged cases.
    #[serde(default, skip_serializing_if = "is_default")]
    pub why: String,
}

impl Coverage {
    pub fn add_judged(&mut self, count: usize, what: &str) {
        add(&mut self.judged, count, what, "");
    }

    pub fn add_not_judged(&mut self, count: usize, what: &str, why: &str) {
        add(&mut self.not_judged, count, what, why);
    }

    /// Adds the cases of a long run's earlier segments.
    pub(crate) fn add_earlier(&mut self, earlier: &Self) {
        /// Reasons may name members or steps, of which a long run has any number.
        const REASONS_MAX: usize = 50;
        let own = std::mem::replace(self, earlier.clone());
        for off in own.rules_off {
            if self.rules_off.iter().all(|known| known.rule != off.rule) {
                self.rules_off.push(off);
            }
        }
        for Cases { count, what, .. } in &own.judged {
            self.add_judged(*count as usize, what);
        }
        for Cases { count, what, why } in &own.not_judged {
            let fits = self.not_judged.len() < REASONS_MAX
                || self.not_judged.iter().any(|cases| cases.why == *why);
            self.add_not_judged(
                *count as usize,
                what,
                if fits { why } else { "other reasons" },
            );
        }
    }

    /// The verdict and summary of a check that found nothing wrong. The verdict is "holds" only if it judged some case.
    pub fn verdict(&self, holds: String) -> (Verdict, String) {
        if self.judged.is_empty() {
            let summary = "the run has nothing that this check can judge".to_owned();
            return (Verdict::NotRun, self.qualify(summary));
        }
        (Verdict::Holds, self.qualify(holds))
    }

    /// Appends the cases that were not judged to a summary.
    fn qualify(&self, summary: String) -> String {
        if self.not_judged.is_empty() {
            return summary;
        }
        let describe = |Cases { count, what, why }: &Cases| {
            let plural = if *count == 1 { "" } else { "s" };
            format!("{count} {what}{plural} ({why})")
        };
        let cases: Vec<_> = self.not_judged.iter().map(describe).collect();
        format!("{summary}; not judged: {}", cases.join(", "))
    }
}

fn add(list: &mut Vec<Cases>, count: usize, what: &str, why: &str) {
    if count == 0 {
        return;
    }
    let count = count as u64;
    let mut known = list.iter_mut();
    match known.find(|cases| cases.what == what && cases.why == why) {
        Some(cases) => cases.count += count,
        None => list.push(Cases {
            count,
            what: what.to_owned(),
            why: why.to_owned(),
        }),
    }
}
