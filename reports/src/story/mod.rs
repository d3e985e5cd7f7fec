//! The first lines of every report, for terminal, page, CI summary and index.
//!
//! [`Story::of`] makes it from a [`Report`]; a run leaves it as `story.json`, and it is in the
//! harness's `RunSummary`. It is plain text, and nothing in it is escaped: it can hold keys, values and
//! errors of a store, so each place escapes it as it does all data. Show it in this order:
//!
//! 1. [`sentence`](Story::sentence), large: which member, what is wrong.
//! 2. [`fix`](Story::fix): whether it is known, and which release fixes it.
//! 3. [`about`](Story::about): since when, and what clients notice; may be empty.
//! 4. [`proof`](Story::proof): two to five requests, by member and time.
//! 5. [`command`](Story::command), to be copied whole.
//!
//! [`Story::parts`] cuts any of these texts where something stands out: the name of a member that
//! differs, or a bug that has a page. One of many runs is called by [`Story::place`]: "defrag-crash on
//! etcd 3.5.1".

mod about;
mod proof;
mod sentence;

use std::collections::BTreeMap;

use checker::history::{Asked, LogLine, Response};
use checker::verdict::{CheckReport, Finding, FindingKind, Guarantee, Judgement, Verdict};
use scenarios::plan::{Action, Plan, StoreKind};
use serde::{Deserialize, Serialize};

pub use proof::{Proof, Request};

use crate::recorded::Recorded;
use crate::{Report, capital, commands};

/// What a reader sees first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Story {
    pub verdict: Verdict,
    /// The exit code that goes with it.
    #[serde(default)]
    pub exit: u8,
    pub scenario: String,
    /// The store, as `etcd 3.5.1`.
    pub store: String,
    /// What is wrong, and with which member: "m3 has different data from m1 and m2."
    pub sentence: String,
    /// Whether that is known, and what fixes it: "A known bug, fixed in etcd 3.5.6: #14685." Empty
    /// where nothing is broken.
    #[serde(default, rename = "mend")]
    pub fix: String,
    /// Since when, and what clients notice: some sentences, or nothing.
    #[serde(default)]
    pub about: String,
    /// The members that differ; none where no side is larger than the other.
    #[serde(default)]
    pub odd: Vec<String>,
    /// Since when they do, in nanoseconds since the run's start.
    #[serde(default)]
    pub since: Option<u64>,
    /// The known bugs that `fix` names.
    #[serde(default)]
    pub bugs: Vec<Bug>,
    #[serde(default)]
    pub proof: Option<Proof>,
    /// The log of the member in the wrong around `since`; the harness adds it.
    #[serde(default)]
    pub log: Vec<LogLine>,
    /// What members' files say of data that differ; the harness adds it.
    #[serde(default)]
    pub files: Vec<String>,
    /// The command that runs it again; none where the plan names what is run only by leave.
    #[serde(default)]
    pub command: Option<String>,
    #[serde(default)]
    pub requests: u64,
    /// How many faults took effect.
    #[serde(default)]
    pub faults: u64,
    /// How long the run took, in nanoseconds.
    #[serde(default)]
    pub took: u64,
}

/// A known bug, as a story names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bug {
    /// As it stands in the text: `#14685`.
    pub name: String,
    /// Its page, where it has one.
    #[serde(default)]
    pub url: Option<String>,
    /// The release that fixes it on this branch of etcd, or on the next that has it fixed.
    #[serde(default)]
    pub fixed_in: Option<String>,
}

impl Story {
    /// The story of a run.
    pub fn of(report: &Report<'_>) -> Self {
        let recorded = Recorded::new(report);
        let judgement = report.judgement;
        let (fix, bugs) = about::fix(report);
        let mut story = Self {
            fix,
            bugs,
            command: commands::run_again(report),
            requests: report.run.traffic().len() as u64,
            faults: crate::faults::count_effective(report.plan, &recorded.faults),
            took: recorded.end,
            ..Self::by_verdict(&as_it_ran(report), judgement)
        };
        if let Some((check, finding)) = sentence::leading(judgement)
            && check.verdict == Verdict::Violated
        {
            story.sentence = sentence::broken(&recorded, check, finding);
            story.odd = odd(&recorded, check, finding);
            story.since = since(&recorded, finding, &story.odd);
            story.about = about::of(&recorded, check, finding, story.since);
            story.proof = proof::of(&recorded, check.guarantee, finding);
        }
        story
    }

    /// What plan and verdict alone show of a run, whose records need not be there.
    pub fn by_verdict(plan: &Plan, judgement: &Judgement) -> Self {
        let mut story = Self {
            verdict: judgement.verdict,
            exit: judgement.exit,
            scenario: plan.scenario.clone(),
            store: store_of(plan),
            ..Self::default()
        };
        if judgement.verdict == Verdict::Holds {
            let passed = format!("{} passed {}", story.store, plan.scenario);
            story.sentence = match plan.store.kind {
                StoreKind::Embedded => format!("{}.", capital(&passed)),
                StoreKind::Etcd | StoreKind::Command => format!("{passed}."),
            };
            story.about = restrictions(plan);
            return story;
        }
        let mut options = judgement.options.iter();
        let fault = options.find(|(name, _)| name == "harness_fault");
        story.sentence = match (sentence::leading(judgement), fault) {
            (Some((check, finding)), _) if check.verdict == Verdict::Violated => {
                format!("{}.", finding.title)
            }
            (_, Some((_, fault))) => format!("The harness failed: {fault}."),
            _ if !judgement.complete => "Undecided: the run was cut short.".into(),
            (Some((_, finding)), _) => format!("Undecided: {}.", finding.title),
            (None, _) => "Nothing was checked.".into(),
        };
        story
    }

    /// The run among others: "defrag-crash on etcd 3.5.1".
    pub fn place(&self) -> String {
        format!("{} on {}", self.scenario, self.store)
    }
}

/// What a passed run left out of its scenario, in sentences.
fn restrictions(plan: &Plan) -> String {
    let lists = [
        ("Avoided because of known bugs", plan.avoided()),
        ("Flags omitted", plan.omitted_flags()),
    ];
    let lists = lists.iter().filter(|(_, items)| !items.is_empty());
    let sentences = lists.map(|(label, items)| format!("{label}: {}.", items.join("; ")));
    Vec::from_iter(sentences).join(" ")
}

/// The members in the wrong. Where most of them do not serve, that says nothing of any.
fn odd(recorded: &Recorded<'_>, check: &CheckReport, finding: &Finding) -> Vec<String> {
    if check.guarantee != Guarantee::Live {
        return finding.odd.clone();
    }
    let mut odd: Vec<_> = check
        .findings
        .iter()
        .flat_map(|one| &one.odd)
        .cloned()
        .collect();
    odd.sort_unstable();
    odd.dedup();
    let most = 2 * odd.len() > recorded.run.roster().members().len();
    if most { Vec::new() } else { odd }
}

/// Since when the members in the wrong differ from the others, by whatever knows it first.
fn since(recorded: &Recorded<'_>, finding: &Finding, odd: &[String]) -> Option<u64> {
    if finding.finding_kind() == Some(FindingKind::Exit) {
        return finding.at;
    }
    let checks = &recorded.report.judgement.checks;
    let findings = checks.iter().flat_map(|check| &check.findings);
    let same = findings.filter(|one| !one.odd.is_empty() && one.odd == odd);
    let answered = same.filter_map(|one| one.since).min();
    let diverged_at = match odd {
        [only] => diverged_at(recorded, only),
        _ => None,
    };
    answered.into_iter().chain(diverged_at).min()
}

/// The plan of a run, with those further stores alone that members were started with.
fn as_it_ran(report: &Report<'_>) -> Plan {
    let ran = report.run.swaps();
    let mut plan = report.plan.clone();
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

/// The store of a plan: `etcd 3.5.1`, `etcd 3.5.36 to 3.6.17`, `the embedded store`, or the command.
pub fn store_of(plan: &Plan) -> String {
    let pin = &plan.store;
    match pin.kind {
        StoreKind::Etcd if pin.version.is_empty() => pin.spec.clone(),
        StoreKind::Etcd => {
            let releases = std::iter::once(pin).chain(&plan.swaps);
            let releases: Vec<_> = releases.map(|pin| pin.version.as_str()).collect();
            format!("etcd {}", releases.join(" to "))
        }
        StoreKind::Embedded => "the embedded store".into(),
        StoreKind::Command => pin.called(),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    Plain(&'a str),
    /// The name of a member that differs.
    Odd(&'a str),
    /// A known bug, and its page.
    Bug(&'a str, &'a str),
}

impl Story {
    /// A text of this story in pieces; together they are the text.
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
            let stands_out = names.iter().find(|(name, _)| stands_at(text, at, name));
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

/// Whether a name stands there as a word of its own.
fn stands_at(text: &str, at: usize, name: &str) -> bool {
    let in_word = |char: char| char.is_alphanumeric() || "/_-".contains(char);
    !name.is_empty()
        && text[at..].starts_with(name)
        && !text[..at].ends_with(in_word)
        && !text[at + name.len()..].starts_with(in_word)
}

/// A Status is not read at one moment: its revision can be older than its applied index by some entries.
const SLACK: u64 = 64;

/// When a member first was at another revision than the others are at the same place in the log, and
/// stayed so. None where nobody asked for Status meanwhile, or where the difference is no more than that
/// of a moment.
pub(super) fn diverged_at(recorded: &Recorded<'_>, member: &str) -> Option<u64> {
    let point = |asked: &Asked| match asked.outcome.response()? {
        Response::Status(status) => Some((status.raft_applied_index, status.header.revision)),
        _ => None,
    };
    let (mut own, mut others) = (Vec::new(), BTreeMap::new());
    for asked in recorded.run.asked() {
        match point(asked) {
            Some((applied, revision)) if asked.member == member => {
                own.push((asked.at, applied, revision))
            }
            Some((applied, revision)) => {
                others.insert(applied, revision);
            }
            None => {}
        }
    }
    let differs = |(_, applied, revision): &&(u64, u64, i64)| {
        let before = others.range(..applied.saturating_sub(SLACK)).next_back();
        let after = others.range(applied..).next();
        before.is_some_and(|(_, other)| revision < other)
            || after.is_some_and(|(_, other)| revision > other)
    };
    own.sort_unstable();
    own.iter()
        .rev()
        .take_while(differs)
        .last()
        .map(|(at, ..)| *at)
}

#[cfg(test)]
mod tests {
    use super::super::Bug;
    use super::*;

    #[test]
    fn members_that_differ_and_bugs_with_a_page_stand_out() {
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
