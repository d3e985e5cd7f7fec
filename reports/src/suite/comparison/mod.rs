//! The result of comparing two builds with `gauntlet ci --against`.
//!
//! [`Results`] is the content of `results.json`. [`text()`], [`html()`], [`junit()`], [`github_summary`] and
//! [`github_annotations`] render it.

mod coverage;
mod outline;
mod page;
mod pipelines;
mod reach;
pub mod record;
mod text;

use checker::history::words::{count, printable};
use std::collections::BTreeSet;

use checker::verdict::Exit;
use serde::{Deserialize, Serialize};

use super::Suite;

pub use page::html;
pub use pipelines::{github_annotations, github_summary, junit};
pub use text::text;

/// The maximum number of characters of a value in a list of differences.
const BRIEF_VALUE_MAX: usize = 80;
const ACCEPT_HINT: &str = "If this is intended, add to the --known file:";

/// The HTML page has the `[[accept]]` entries of any further related differences.
const RELATED_ENTRIES_MAX: usize = 3;

/// The content of a comparison's `results.json`: the comparison, and a suite header that names the two builds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Results {
    #[serde(flatten)]
    pub suite: Suite,
    pub comparison: Comparison,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Comparison {
    /// The highest probability that a whole comparison of two equal builds reports a regression.
    pub false_alarm_rate: f64,
    /// For builds of different minor releases, sentences that say which differences do not count as regressions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowance: Option<String>,
    /// The differences between the two builds, with regressions first.
    pub differences: Vec<Difference>,
    pub functions: ChangedFunctions,
    /// The source lines whose code differs. Empty if they are unknown, or the builds differ by more than a patch.
    pub lines: Vec<ChangedLines>,
    pub coverage: Coverage,
    /// Every run, and every failure of the new build that follows from them. From results 1.5 on.
    pub runs: Vec<record::RunRecord>,
    pub failures: Vec<record::LedgerEntry>,
    /// Where the time went, and how often the changed lines ran. From results 1.5 on.
    pub time_uses: Vec<record::TimeUse>,
    pub line_counts: Vec<record::LineCount>,
}

/// A behaviour that one of the two compared builds showed and the other did not.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Difference {
    /// The ID under which a `--known` file can accept this difference, such as `endpoint:/readyz`.
    pub id: String,
    pub kind: DifferenceKind,
    pub effect: Effect,
    pub status: Status,
    /// A one-sentence description of the difference.
    pub summary: String,
    /// The value observed on the new build. `base` is the value on the base build.
    pub new: String,
    pub base: String,
    /// Whether the base build cannot run the scenario. `base` then has the reason. From results 1.6 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub new_only: bool,
    pub scenario: String,
    pub seed: String,
    /// The variations that were applied to the scenario.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub variations: Vec<String>,
    /// The number of run pairs (one run per build) that tested for this difference, and the number that showed it.
    pub pairs: u32,
    pub pairs_differing: u32,
    /// The command that compares the builds on this scenario and seed again.
    pub command: String,
    /// The run directories, on the new and the base build, of the first pair of runs that showed the difference.
    /// Relative to `results.json`.
    pub new_dir: Option<String>,
    pub base_dir: Option<String>,
    /// The reason in the `--known` file, if the difference is accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Whether the difference is accepted because minor releases may differ by design.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_design: bool,
    /// For a violation or a failed step, its summary in the new build's run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub story: Option<crate::Story>,
    /// The ID of the more serious difference that the same runs showed. Reports fold this one below it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub related: Option<String>,
}

/// Consecutive source lines whose code only one build has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangedLines {
    pub file: String,
    pub first: u32,
    pub last: u32,
    pub function: String,
    /// Whether the lines are the base build's.
    pub removed: bool,
    /// Whether a member executed them.
    pub reached: bool,
}

/// The kind of difference between two builds, ordered from the most to the least serious.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    /// A guarantee was violated on only one build.
    Violation,
    /// The builds responded differently to a generated request.
    Response,
    /// The builds differ in an HTTP status, or in whether they export a metric.
    Endpoint,
    /// A run, nemesis step or check could not be completed on one of the builds.
    Failure,
    Measurement,
    /// Only one build logged an error.
    Log,
    /// Only one build has [changed behaviour](checker::verdict::Change). From version 1.6 on.
    Behaviour,
}

/// Whether a difference makes the new build better or worse than the base build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    Worse,
    Better,
    /// The difference is not known to help or to harm clients or operators.
    Changed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// The difference repeated often enough to pass the statistical test, or is a violation in a scenario that only the
    /// new build can run.
    Confirmed,
    /// The `--known` file accepts the difference, or the builds are of different minor releases. It was not retested.
    Accepted,
    /// The comparison ended before the statistical test could confirm the difference, or a violation did not repeat.
    Unconfirmed,
}

/// The functions whose code differs between the builds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangedFunctions {
    /// Why the comparison could not focus on the changed functions, if it could not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unaimed: Option<String>,
    /// Modified or added functions that a member executed.
    pub reached: Vec<String>,
    pub not_reached: Vec<String>,
    /// Modified or added functions that had no breakpoint, so it is unknown whether a member executed them.
    pub not_watched: Vec<String>,
    pub removed: Vec<String>,
    /// The store's own edited functions that no member executed, the largest first. From results 1.6 on.
    pub never_ran: Vec<SizedFunction>,
    /// Whether a member executed one of its edited functions other than as a part of every start. From results 1.6 on.
    pub ran_beyond_startup: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SizedFunction {
    pub name: String,
    /// The size of its machine code.
    pub bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Coverage {
    pub runs: u64,
    /// The number of runs that only retested a difference.
    pub retests: u64,
    /// The number of surveyed values that were equal on both builds.
    pub values: u64,
    /// The variations of configuration, clients and timing under which the builds were compared.
    pub variations: Vec<String>,
    /// The number of trials that tried to reach a changed error path by failing a call.
    pub error_faults: u64,
    /// The scenarios on which the builds were compared.
    pub scenarios: Vec<String>,
    /// Scenarios that ran only on the new build, because they reached no changed function.
    pub probed: Vec<String>,
    /// Scenarios with crash states or overlapping requests that ran only on the new build, since it had no new violation.
    pub searched: Vec<String>,
    /// Scenarios that the new build ran alone, each with what the base lacks. From results 1.6 on.
    pub new_only: Vec<(String, String)>,
    /// The flags with which the new build ran alone, to flip the feature gates that the base lacks. From results 1.6 on.
    pub new_gates: Vec<String>,
    /// The actions of the faults in the runs that executed changed code, and the crash states that those runs restarted.
    pub faults: Vec<String>,
    pub crash_states: u64,
    /// Scenarios that could not be compared, each with the reason.
    pub skipped: Vec<(String, String)>,
    /// What was not checked or compared in the other scenarios: pairs of a scenario and a note.
    pub not_checked: Vec<(String, String)>,
    /// The new build's stale anchors: pairs of a scenario and an anchor. From results 1.6 on.
    pub stale: BTreeSet<(String, String)>,
    /// The numbers of generated request sequences, and of responses, that were compared.
    pub sequences: u64,
    pub responses: u64,
    /// The number of trials with delays or a kill in or near a changed function.
    pub function_faults: u64,
    /// The number of trials that looked for missing syncs under the strict disk model. From results 1.4 on.
    pub strict_searches: u64,
    /// The number of differences that were seen once and did not repeat. `not_retested` counts those that there was no
    /// time to retest.
    pub dismissed: u64,
    pub not_retested: u64,
    /// Scenarios whose later expectations were skipped after a failure, each with that failure.
    pub incomplete: Vec<(String, String)>,
    /// Sentences about probable mistakes in the input, such as a limit that the base build breaks.
    pub warnings: Vec<String>,
}

impl Difference {
    pub fn is_regression(&self) -> bool {
        (self.status, self.effect) == (Status::Confirmed, Effect::Worse)
    }

    /// The directory of the new build's run, if that run alone shows the difference: a violation that is not accepted,
    /// or a step that is confirmed to fail.
    pub fn failed_run(&self) -> Option<&str> {
        let is_failed_step = self.is_regression() && self.story.is_some();
        if self.is_new_violation() || is_failed_step {
            self.new_dir.as_deref()
        } else {
            None
        }
    }

    /// Whether reports lead with this difference. A violation needs no confirmation for that.
    fn is_finding(&self) -> bool {
        self.is_regression() || self.is_new_violation()
    }

    fn is_new_violation(&self) -> bool {
        (self.kind, self.effect) == (DifferenceKind::Violation, Effect::Worse)
            && self.status != Status::Accepted
    }

    /// The headline of the run's own report, or else the summary.
    fn title(&self) -> &str {
        match &self.story {
            Some(story) if self.kind == DifferenceKind::Violation => &story.sentence,
            _ => &self.summary,
        }
    }

    /// The ID and both values, for a list.
    fn brief(&self) -> String {
        let shorten = |value: &str| match value.char_indices().nth(BRIEF_VALUE_MAX) {
            Some((end, _)) => format!("{}…", &value[..end]),
            None => value.to_owned(),
        };
        let id = &self.id;
        match &self.reason {
            Some(reason) => format!("{id}: {} Reason: {reason}", self.summary),
            None => format!(
                "{id}: {} (base: {})",
                shorten(&self.new),
                shorten(&self.base)
            ),
        }
    }

    /// The `--known` entry that accepts this difference, if it can fail a comparison and is confirmed. The file is
    /// rejected until the user fills in the reason.
    fn accept_entry(&self) -> Option<String> {
        (self.status == Status::Confirmed && self.effect != Effect::Better).then(|| {
            let id = toml_string(&self.id);
            format!("[[accept]]\ndifference = {id}\nreason = \"\"  # say why this is intended")
        })
    }

    /// Like [`Self::accept_entry`], followed by entries for the first related regressions, which would fail the next
    /// comparison.
    fn accept_entries(&self, related: &[&Self]) -> Option<String> {
        let regressions = related.iter().filter(|other| other.is_regression());
        let others = regressions
            .take(RELATED_ENTRIES_MAX)
            .filter_map(|other| other.accept_entry());
        Some(others.fold(self.accept_entry()?, |text, entry| text + "\n" + &entry))
    }

    fn label(&self) -> &'static str {
        match (self.status, self.effect) {
            (Status::Confirmed, Effect::Worse) => "Worse",
            (Status::Confirmed, Effect::Better) => "Better",
            (Status::Confirmed, Effect::Changed) => "Changed",
            (Status::Accepted, _) if self.by_design => "Allowed",
            (Status::Accepted, _) => "Accepted",
            (Status::Unconfirmed, _) => "Unconfirmed",
        }
    }

    /// How often the difference was seen.
    fn frequency(&self) -> String {
        if self.new_only {
            return format!("in {}, which only the new build can run", self.scenario);
        }
        let pairs = count(self.pairs as usize, "pair");
        let (differing, scenario) = (self.pairs_differing, &self.scenario);
        let is_unconfirmed = self.status == Status::Unconfirmed;
        let cause = if is_unconfirmed {
            ", which is too few to confirm it"
        } else {
            ""
        };
        format!("in {differing} of {pairs} of runs of {scenario}{cause}")
    }

    /// What each build did, and how often.
    fn evidence(&self) -> Vec<(&'static str, String)> {
        let base = ("Base", self.base.clone());
        if self.kind == DifferenceKind::Violation {
            // The values already count the runs.
            vec![("New", format!("{} of {}", self.new, self.scenario)), base]
        } else {
            vec![("New", self.new.clone()), base, ("Seen", self.frequency())]
        }
    }

    /// The labelled values that reports list under the summary.
    fn facts(&self) -> Vec<(&'static str, String)> {
        let stories = self.story.iter();
        let mut facts = Vec::from_iter(stories.flat_map(|story| {
            [
                ("Guarantees", story.guarantees.line()),
                ("Bug", story.fix.clone()),
                ("Details", story.about.clone()),
                ("Stack", story.stack_line()),
            ]
        }));
        facts.retain(|(_, value)| !value.is_empty());
        facts.extend(self.evidence());
        facts.push(("ID", self.id.clone()));
        facts.extend(
            (!self.variations.is_empty()).then(|| ("Variations", self.variations.join(", "))),
        );
        facts.extend(self.reason.clone().map(|reason| ("Reason", reason)));
        facts
    }
}

/// Quotes `text` as a one-line TOML string of printable characters, so that it can be copied from any report.
fn toml_string(text: &str) -> String {
    let escaped = text.chars().map(|char| match char.to_string() {
        _ if matches!(char, '"' | '\\') => format!("\\{char}"),
        plain if printable(&plain) == plain => plain,
        _ => format!("\\U{:08X}", u32::from(char)),
    });
    format!("\"{}\"", String::from_iter(escaped))
}

/// A function's name without the directories of its package.
pub(crate) fn short_name(function: &str) -> &str {
    let path = function.split(['(', '[']).next().unwrap_or_default();
    &function[path.rfind('/').map_or(0, |slash| slash + 1)..]
}

impl Results {
    /// The exit code: 1 for a regression, and otherwise that of the most serious problem.
    pub fn exit_code(&self) -> Exit {
        let regressions = self.regressions().map(|_| Exit::Violated);
        let problems = self.suite.problems.iter();
        let problems = problems.map(|problem| Exit::of(problem.exit));
        regressions.chain(problems).fold(Exit::Holds, Exit::merge)
    }

    fn regressions(&self) -> impl Iterator<Item = &Difference> {
        let differences = self.comparison.differences.iter();
        differences.filter(|difference| difference.is_regression())
    }

    /// The command that reproduces a violation from the job's artifact. Any other difference needs both builds.
    fn reproduce(&self, difference: &Difference) -> String {
        let Some(dir) = difference.failed_run() else {
            return difference.command.clone();
        };
        let differences = self.comparison.differences.iter();
        let has_others = differences
            .filter_map(Difference::failed_run)
            .any(|other| other != dir);
        self.suite
            .reproduce_command(self.suite.stores.first(), dir, has_others)
    }

    /// The labelled commands that reproduce a difference and, for a violation, compare the builds again.
    fn commands(&self, difference: &Difference) -> Vec<(&'static str, String)> {
        let mut commands = vec![("Reproduce", self.reproduce(difference))];
        if difference.failed_run().is_some() {
            commands.push(("Compare again", difference.command.clone()));
        }
        commands
    }

    /// The sentences that follow the headline: reasons for the exit code, and what was allowed for.
    pub(crate) fn remarks(&self) -> impl Iterator<Item = &String> {
        let problems = self.suite.problems.iter().map(|problem| &problem.message);
        problems.chain(&self.comparison.allowance)
    }

    /// A sentence for each violation and regression that reports lead with.
    pub(crate) fn findings(&self) -> impl Iterator<Item = String> {
        let findings = outline::Outline::new(&self.comparison.differences).findings;
        findings.into_iter().map(|outline::Finding { main, .. }| {
            format!(
                "{}: {} Seen {}.",
                main.label(),
                main.title(),
                main.frequency()
            )
        })
    }

    fn store_name(&self, index: usize) -> &str {
        self.suite.stores.get(index).map_or("", |store| &store.name)
    }

    /// The path of a binary, or else the name of the store.
    fn build_name(&self, index: usize) -> &str {
        match self.suite.stores.get(index) {
            Some(store) if store.name.ends_with(&format!("({})", store.spec)) => &store.spec,
            _ => self.store_name(index),
        }
    }

    pub(crate) fn headline(&self) -> String {
        let new = format!("{} (new)", self.build_name(0));
        let base = format!("{} (base)", self.build_name(1));
        let has_violation = self
            .comparison
            .differences
            .iter()
            .any(Difference::is_new_violation);
        match Exit::of(self.suite.exit) {
            Exit::Violated if has_violation || self.regressions().next().is_some() => {
                format!("✕ {new} is worse than {base}")
            }
            Exit::Violated => format!("✕ {new} differs from {base}"),
            Exit::Holds => format!(
                "✓ No regression in {new} against {base}{}",
                self.comparison.reach().caveat()
            ),
            Exit::Inconclusive if has_violation => {
                format!("✕ Inconclusive: {new} may be worse than {base}")
            }
            Exit::NothingRan | Exit::Usage => format!("✕ Not compared: {new} against {base}"),
            Exit::Inconclusive => format!("✕ Inconclusive: {new} against {base}"),
            _ => format!("✕ gauntlet failed to compare {new} with {base}"),
        }
    }
}
