//! The summary that starts every report: in the terminal, the page, the CI summary and the index.
//!
//! [`Story::of`] builds it from a [`Report`]. A run saves it as `story.json` and returns it in the harness's
//! `Outcome`. The text is unescaped and can contain a store's keys, values and errors, so every renderer must
//! escape it. Show the fields in this order:
//!
//! 1. [`sentence`](Story::sentence), the headline: what is wrong, and on which member.
//! 2. [`guarantees`](Story::guarantees): which guarantees are violated.
//! 3. [`fix`](Story::fix): whether the bug is known, and which release fixes it.
//! 4. [`about`](Story::about): after which event, what the member got wrong, and the known cause; may be empty.
//! 5. [`Guarantees::counterexample`] and [`proof`](Story::proof): two to five requests each, by member and time.
//! 6. [`context`](Story::context) and [`files`](Story::files): what was different about the faulty members.
//! 7. [`Guarantees::crashes`], [`Guarantees::observed`] and [`Guarantees::failed_steps`]: what really happened.
//! 8. [`command`](Story::command): reproduces the run.
//!
//! [`Story::parts`] splits these texts at the names of diverged members and known bugs, for highlighting.

mod about;
mod blame;
mod context;
mod counterexample;
mod crashes;
mod divergence;
mod event;
mod failed_steps;
pub(crate) mod faulty;
pub mod focus;
mod gaps;
mod guarantees;
pub(crate) mod imported;
mod lost_names;
mod observed;
pub(crate) mod own_doing;
mod panics;
mod proof;
mod raft;
mod recent_faults;
mod rejections;
mod requests;
mod revocation;
mod sentence;
mod violation;

use checker::history::LogLine;
use checker::verdict::{Guarantee, Judgement, Verdict};
use scenarios::plan::{Action, Plan, StoreKind};
use serde::{Deserialize, Serialize};

pub(crate) use blame::Blame;
pub use context::{Context, ContextEvent, Relevance};
pub use crashes::{Crash, CrashKind, Landing, Operation, Role, Transfer};
pub(crate) use crashes::{Locator, SENTENCES_MAX as CRASH_SENTENCES_MAX};
pub use divergence::{DatabaseEvidence, WrongWrite};
pub(crate) use divergence::{KeyHistory, final_reads};
pub use failed_steps::FailedStep;
pub(crate) use gaps::{DENIED, UNREACHED_FAILPOINTS};
pub(crate) use guarantees::NOT_LINEARIZABLE;
pub use guarantees::{Guarantees, Trigger};
pub(crate) use proof::wrong_response;
pub use proof::{Proof, Request};
pub use raft::{RaftState, RaftStates};
pub(crate) use violation::first_finding;

use self::violation::Violation;
use crate::recorded::Recorded;
use crate::test_result::TestResult;
use crate::{MemberFiles, Report, capital, commands};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Story {
    pub verdict: Verdict,
    #[serde(default)]
    pub exit: u8,
    pub scenario: String,
    /// The store's display name, such as `etcd 3.5.1`.
    pub store: String,
    /// The headline: "m3 has different data from m1 and m2."
    pub sentence: String,
    #[serde(default)]
    pub guarantees: Guarantees,
    /// Whether the bug is known and fixed: "A known bug, fixed in etcd 3.5.6: #14685." Empty without a violation.
    #[serde(default, rename = "mend")]
    pub fix: String,
    /// For a violation, at most three sentences: after which event, what the member got wrong, and the known bug's
    /// cause. May be empty.
    #[serde(default)]
    pub about: String,
    /// The diverged members. Empty if there is no majority to compare with.
    #[serde(default)]
    pub odd: Vec<String>,
    /// When the first wrong message arrived, in nanoseconds since the start of the run.
    #[serde(default)]
    pub since: Option<u64>,
    /// The known bugs that `fix` names.
    #[serde(default)]
    pub bugs: Vec<Bug>,
    #[serde(default)]
    pub proof: Option<Proof>,
    /// The faulty member's log lines around `since`. Added by the harness.
    #[serde(default)]
    pub log: Vec<LogLine>,
    /// The findings from inspecting diverged members' files. Added by the harness.
    #[serde(default)]
    pub files: Vec<String>,
    /// The members' Raft state, if the cluster did not recover. Added by the harness.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft: Option<RaftStates>,
    /// The circumstances of the violation. Added by [`Story::add_context`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<Context>,
    /// The command that reruns the scenario. `None` if running the plan needs the user's explicit consent.
    #[serde(default)]
    pub command: Option<String>,
    #[serde(default)]
    pub requests: u64,
    #[serde(default)]
    pub faults: u64,
    #[serde(default)]
    pub took: u64,
    /// The number of a long run's segments. Added by [`Story::add_segments`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segments: Option<u32>,
    /// The result of the user's command, if this is a run of `gauntlet test`. That result then provides the headline
    /// and the exit code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test: Option<TestResult>,
    /// Whether the run passed without checking some of its scenario's limits or expectations.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unchecked_limits: bool,
    /// What the verdict does not cover: see [`crate::not_checked()`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<String>,
    /// All that the run did not cover: `not_checked`, and what it never exercised.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_covered: Vec<String>,
    /// The stale anchors that the run went on without, each as `what (why)`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stale: Vec<String>,
    /// A sentence for each member that exited by itself, which a fault allowed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allowed_exits: Vec<String>,
    /// How the build differs from the known releases without violating a guarantee.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changed: Vec<checker::verdict::Change>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bug {
    pub name: String,
    /// The URL of its issue or pull request, if any.
    #[serde(default)]
    pub url: Option<String>,
    /// The release that fixes the bug on this branch of etcd, or else on the next branch that has the fix.
    #[serde(default)]
    pub fixed_in: Option<String>,
}

impl Story {
    pub fn of(report: &Report<'_>) -> Self {
        Self::build(report, None, &DatabaseEvidence::default())
    }

    /// Like [`Story::of`] and [`Story::add_context`], but the members' files also contribute to the blame and the proof.
    pub fn with_files(
        report: &Report<'_>,
        files: &MemberFiles,
        databases: &DatabaseEvidence,
    ) -> Self {
        Self::build(report, Some(files), databases)
    }

    fn build(
        report: &Report<'_>,
        files: Option<&MemberFiles>,
        databases: &DatabaseEvidence,
    ) -> Self {
        let recorded = Recorded::new(report);
        let judgement = report.judgement;
        let (fix, bugs) = about::fix(report);
        let plan = effective_plan(report);
        let mut story = Self {
            guarantees: Guarantees::of_records(&recorded),
            fix,
            bugs,
            command: commands::run_again(report),
            requests: report.run.traffic().len() as u64,
            faults: crate::faults::count_landed_since(&recorded.faults, recorded.start),
            took: recorded.end,
            ..Self::by_verdict(&plan, judgement)
        };
        story.guarantees.changed_release = plan
            .swaps
            .iter()
            .any(|pin| pin.version != plan.store.version);
        story.not_covered.splice(..0, gaps::of_records(report));
        story
            .not_covered
            .extend(gaps::of_failpoints(report.plan, &story.guarantees.missed));
        if let Some(violation) = Violation::of(&recorded, databases) {
            let logs = files.map_or(&[][..], |files| &files.logs);
            story.sentence = sentence::broken(&recorded, &violation);
            story
                .sentence
                .extend(lost_names::describe(&recorded, &violation));
            story.guarantees.frames = panics::shorten(&violation.frames);
            about::explain(&mut story, &recorded, &violation, logs);
            let trigger = story.guarantees.trigger.as_ref();
            story.guarantees.landed = recent_faults::describe(&recorded, &violation, trigger);
            story.guarantees.failure = about::identify(report, &violation);
            story
                .guarantees
                .differ_from_replay
                .clone_from(&databases.faulty);
            if let Some(files) = files {
                story.set_context(&recorded, &violation, files);
            }
            if let Some(counterexample) = violation.counterexample {
                story.guarantees.counterexample = Some(counterexample.proof);
                story.guarantees.is_counterexample_unrelated = counterexample.is_unrelated;
                story.guarantees.is_counterexample_second = !counterexample.is_first;
            }
            story.odd = violation.odd;
            story.since = violation.since;
            story.proof = violation.proof;
            return story;
        }
        let states = report
            .run
            .crash_states()
            .filter(|record| record.restarted > 0)
            .map(crate::crash_states::summary);
        let sentences = [(!story.about.is_empty()).then_some(story.about), states];
        let sentences = sentences
            .into_iter()
            .flatten()
            .chain(about::covered_cases(&recorded))
            .chain(about::alterations(&recorded));
        story.about = sentences.collect::<Vec<_>>().join(" ");
        story
    }

    /// Summarizes a run from its plan and verdict alone, without its recorded history.
    pub fn by_verdict(plan: &Plan, judgement: &Judgement) -> Self {
        let mut story = Self {
            verdict: judgement.verdict,
            exit: judgement.exit,
            scenario: plan.scenario.clone(),
            store: store_of(plan),
            guarantees: Guarantees::of(judgement),
            not_checked: crate::not_checked(judgement),
            not_covered: gaps::of_plan(plan, judgement),
            stale: crate::stale_anchors(judgement),
            allowed_exits: about::allowed_exits(judgement),
            changed: judgement.changes().cloned().collect(),
            ..Self::default()
        };
        if judgement.verdict == Verdict::Holds {
            let passed = format!("{} passed {}", story.store, plan.scenario);
            story.sentence = match plan.store.kind {
                StoreKind::Embedded => format!("{}.", capital(&passed)),
                StoreKind::Etcd | StoreKind::Command => format!("{passed}."),
            };
            if let Some(planted) = &plan.planted {
                let bug = scenarios::bugs::named(&planted.issue);
                story.about = format!("Planted, but not reproduced: {bug}.");
            }
            story.unchecked_limits = judgement.checks.iter().any(|check| {
                check.guarantee == Guarantee::Limits && !check.coverage.not_judged.is_empty()
            });
            return story;
        }
        let mut options = judgement.options.iter();
        let fault = options.find(|(name, _)| name == "harness_fault");
        story.sentence = match (sentence::leading(judgement), fault) {
            (Some((check, finding)), _) if check.verdict == Verdict::Violated => {
                format!("{}.", finding.title)
            }
            (_, Some((_, fault))) => format!("The harness failed: {fault}."),
            _ if !judgement.complete => "Inconclusive: the run was cut short.".into(),
            (Some((check, finding)), _) if check.coverage.has_open_gap(finding) => {
                format!("Inconclusive: in `{}`, {}.", check.guarantee, finding.title)
            }
            (Some((_, finding)), _) => format!("Inconclusive: {}.", finding.title),
            (None, _) => "Nothing was checked.".into(),
        };
        story
    }

    /// Identifies the run in a list: "defrag-crash on etcd 3.5.1".
    pub fn place(&self) -> String {
        format!("{} on {}", self.scenario, self.store)
    }
}

/// A copy of the run's plan whose list of upgrade and downgrade targets keeps only the stores that a member was
/// actually switched to.
fn effective_plan(report: &Report<'_>) -> Plan {
    let mut plan = report.plan.clone();
    if report.run.carryover().is_some() {
        // Members may have been switched in earlier segments.
        return plan;
    }
    let ran = report.run.swaps();
    let steps = plan.steps.iter().enumerate();
    let stores: Vec<_> = steps
        .filter(|(index, _)| ran.get(index) == Some(&true))
        .filter_map(|(_, step)| match &step.action {
            Action::Swap { store, .. } => Some(store.clone()),
            _ => None,
        })
        .collect();
    plan.swaps.retain(|pin| stores.contains(&pin.spec));
    plan
}

/// Names the store that a plan tests: `etcd 3.5.1`, `etcd 3.5.36 to 3.6.17`, `the embedded store`, or the command that
/// starts it.
pub fn store_of(plan: &Plan) -> String {
    let pin = &plan.store;
    match pin.kind {
        StoreKind::Etcd if pin.version.is_empty() => pin.spec.clone(),
        StoreKind::Etcd => {
            let mut releases: Vec<_> = std::iter::once(pin)
                .chain(&plan.swaps)
                .map(|pin| pin.version.as_str())
                .collect();
            releases.dedup();
            format!("etcd {}", releases.join(" to "))
        }
        StoreKind::Embedded => "the embedded store".into(),
        StoreKind::Command => pin.called(),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    Plain(&'a str),
    /// The name of a diverged member.
    Odd(&'a str),
    /// The name and URL of a known bug.
    Bug(&'a str, &'a str),
}

impl Story {
    /// Splits `text` into plain text, diverged members' names, and bug names.
    pub fn parts<'a>(&'a self, text: &'a str) -> Vec<Part<'a>> {
        let odd = self.odd.iter().map(|name| (name.as_str(), None));
        let bugs = self
            .bugs
            .iter()
            .map(|bug| (bug.name.as_str(), bug.url.as_deref()));
        let names: Vec<_> = odd.chain(bugs.filter(|(_, url)| url.is_some())).collect();
        let mut parts = Vec::new();
        let (mut plain, mut at) = (0, 0);
        while at < text.len() {
            let stands_out = names.iter().find(|(name, _)| is_word_at(text, at, name));
            let Some((name, url)) = stands_out else {
                at += text[at..].chars().next().map_or(1, char::len_utf8);
                continue;
            };
            parts.extend((plain < at).then(|| Part::Plain(&text[plain..at])));
            at += name.len();
            parts.push(url.map_or(Part::Odd(name), |url| Part::Bug(name, url)));
            plain = at;
        }
        parts.extend((plain < at).then(|| Part::Plain(&text[plain..])));
        parts
    }
}

/// Whether `name` occurs as a whole word at byte offset `at`.
fn is_word_at(text: &str, at: usize, name: &str) -> bool {
    let in_word = |char: char| char.is_alphanumeric() || "/_-".contains(char);
    !name.is_empty()
        && text[at..].starts_with(name)
        && !text[..at].ends_with(in_word)
        && !text[at + name.len()..].starts_with(in_word)
}

#[cfg(test)]
mod tests {
    use super::super::Bug;
    use super::*;

    #[test]
    fn diverged_members_and_linked_bugs_are_highlighted() {
        let story = Story {
            sentence: "m1 differs from m10 and m2: é.".into(),
            fix: "A known bug: #1, #12.".into(),
            odd: vec!["m1".into()],
            bugs: vec![Bug {
                name: "#1".into(),
                url: Some("u".into()),
                fixed_in: None,
            }],
            ..Story::default()
        };
        assert_eq!(
            story.parts(&story.sentence),
            [Part::Odd("m1"), Part::Plain(" differs from m10 and m2: é.")]
        );
        assert_eq!(
            story.parts(&story.fix),
            [
                Part::Plain("A known bug: "),
                Part::Bug("#1", "u"),
                Part::Plain(", #12.")
            ]
        );
        assert!(story.parts("").is_empty());
    }
}
