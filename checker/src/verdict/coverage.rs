//! Counts of the cases that a check judged and could not judge.

use serde::{Deserialize, Serialize};

use super::{Change, Finding, Gap, Verdict};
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
    /// The observed rules that a newer build does not follow. From format 1.18 on.
    #[serde(skip_serializing_if = "is_default")]
    pub changed: Vec<Change>,
}

/// A rule that the store or its configuration turned off.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleOff {
    pub rule: String,
    pub why: String,
    /// Whether other flags, or a declaration, would turn the rule on for this store. False before format 1.12.
    #[serde(default, skip_serializing_if = "is_default")]
    pub avoidable: bool,
}

impl RuleOff {
    pub fn new(rule: &str, why: &str) -> Self {
        let (rule, why) = (rule.to_owned(), why.to_owned());
        Self {
            rule,
            why,
            avoidable: false,
        }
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
    /// The class of `why`. `None` for judged cases, and in verdicts of format 1.10 and older.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gap: Option<Gap>,
}

impl Cases {
    fn describe(&self) -> String {
        let plural = if self.count == 1 { "" } else { "s" };
        format!("{} {}{plural} ({})", self.count, self.what, self.why)
    }
}

impl Coverage {
    pub fn add_judged(&mut self, count: usize, what: &str) {
        add(&mut self.judged, None, count, what, "");
    }

    pub(crate) fn add_gap(&mut self, gap: Gap, count: usize, what: &str, why: &str) {
        add(&mut self.not_judged, Some(gap), count, what, why);
    }

    /// A reason for an inconclusive verdict for each gap that is not tolerated.
    pub(crate) fn open_gaps(&self) -> impl Iterator<Item = Finding> {
        self.not_judged
            .iter()
            .filter(|cases| cases.gap.is_some_and(|gap| !gap.is_tolerated()))
            .map(|cases| Finding::new(format!("not judged: {}", cases.describe()), Vec::new()))
    }

    /// Whether a reason for an inconclusive verdict is only a gap, whose text does not name its check.
    pub fn has_open_gap(&self, reason: &Finding) -> bool {
        self.open_gaps().any(|gap| gap.title == reason.title)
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
        for change in own.changed {
            change.add_to(&mut self.changed);
        }
        for Cases { count, what, .. } in &own.judged {
            self.add_judged(*count as usize, what);
        }
        for cases in &own.not_judged {
            let fits = self.not_judged.len() < REASONS_MAX
                || self.not_judged.iter().any(|other| other.why == cases.why);
            let why = if fits { &cases.why } else { "other reasons" };
            let count = cases.count as usize;
            add(&mut self.not_judged, cases.gap, count, &cases.what, why);
        }
    }

    /// The verdict and summary of a check that found nothing wrong. The verdict is "holds" only if it judged some case,
    /// and all of its gaps are tolerated.
    pub fn verdict(&self, holds: String) -> (Verdict, String) {
        if let Some(gap) = self.open_gaps().next() {
            return (Verdict::Inconclusive, gap.title);
        }
        if self.judged.is_empty() {
            let summary = "the run has nothing to judge".to_owned();
            return (Verdict::NotRun, self.qualify(summary));
        }
        (Verdict::Holds, self.qualify(holds))
    }

    /// Appends the cases that were not judged to a summary.
    fn qualify(&self, summary: String) -> String {
        if self.not_judged.is_empty() {
            return summary;
        }
        let cases: Vec<_> = self.not_judged.iter().map(Cases::describe).collect();
        format!("{summary}; not judged: {}", cases.join(", "))
    }
}

fn add(list: &mut Vec<Cases>, gap: Option<Gap>, count: usize, what: &str, why: &str) {
    if count == 0 {
        return;
    }
    let count = count as u64;
    let mut known = list.iter_mut();
    match known.find(|cases| cases.what == what && cases.why == why && cases.gap == gap) {
        Some(cases) => cases.count += count,
        None => list.push(Cases {
            count,
            what: what.to_owned(),
            why: why.to_owned(),
            gap,
        }),
    }
}
