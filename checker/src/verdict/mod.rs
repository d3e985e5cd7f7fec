//! Verdicts and findings of single checks, and the judgement of a whole run.

mod assumption;
mod change;
mod circumstances;
mod coverage;
mod finding_kind;
mod gap;
mod guarantee;

use std::collections::HashSet;

use serde::{Deserialize, Serialize};

pub use self::assumption::Assumption;
pub use self::change::Change;
pub use self::circumstances::{Circumstances, FailurePhase, WindowIdentity, constant_words};
pub(crate) use self::circumstances::{FileChange, Lost};
pub use self::coverage::{Cases, Coverage, RuleOff};
pub use self::finding_kind::FindingKind;
pub use self::gap::Gap;
pub use self::guarantee::Guarantee;
use crate::history::{EventKind, OperationId, is_default};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Holds,
    /// The guarantee was violated, and a finding proves it.
    Violated,
    /// The records do not suffice to decide; the findings say why.
    Inconclusive,
    /// The check does not apply to this run, and the findings say why. Never counts as holding.
    #[default]
    NotRun,
}

impl Verdict {
    pub fn name(self) -> &'static str {
        match self {
            Self::Holds => "holds",
            Self::Violated => "violated",
            Self::Inconclusive => "inconclusive",
            Self::NotRun => "not run",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    pub issue: String,
    pub title: String,
    /// When the bug was introduced and fixed, such as `since 3.7.0, open`.
    #[serde(default)]
    pub state: String,
    /// The number of wrong responses or other findings attributed to the bug.
    pub answers: u64,
    /// The evidence that the violation is this bug, as a phrase that reports print after the word "by".
    #[serde(default, skip_serializing_if = "is_default")]
    pub by: String,
    /// Whether the attribution is circumstantial, for example because the bug violates these guarantees in this
    /// scenario on this release. Another bug could cause the same violations.
    #[serde(default, skip_serializing_if = "is_default")]
    pub likely: bool,
    /// Whether a regression could have left the same evidence: the store is the user's own build, the user does not accept the
    /// bug, and a match lacks its cause. That is the same frames of a crash, accesses of a data race, or missing sync.
    #[serde(default, skip_serializing_if = "is_default")]
    pub only_resembles: bool,
    /// Whether the evidence fits other listed bugs equally well.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ambiguous: bool,
    /// The release on which the bug was seen; empty unless the run had several releases.
    #[serde(default, skip_serializing_if = "is_default")]
    pub release: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CheckReport {
    pub guarantee: Guarantee,
    pub verdict: Verdict,
    /// The name and version of the algorithm, for example `revision-order 1`.
    pub engine: String,
    pub summary: String,
    /// For a violated check: the verdict on the remaining evidence, without the violations.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rest: Option<Verdict>,
    /// Everything found, the most informative first; at most [`FINDINGS_MAX`].
    pub findings: Vec<Finding>,
    /// The number of findings that were dropped because they exceeded the maximum for a report.
    #[serde(default)]
    pub findings_omitted: u64,
    /// The cases that were and were not judged.
    #[serde(default, skip_serializing_if = "is_default")]
    pub coverage: Coverage,
    /// Statistics by name, such as the number of operations, configurations or windows.
    #[serde(default)]
    pub figures: Vec<(String, u64)>,
}

pub const FINDINGS_MAX: usize = 50;

impl CheckReport {
    /// Whether the check reached a verdict on the whole run. One violation can keep the rest of a history from being judged.
    pub fn has_judged_all(&self) -> bool {
        let is_partial =
            self.guarantee == Guarantee::Linearizable && self.rest == Some(Verdict::Inconclusive);
        matches!(self.verdict, Verdict::Holds | Verdict::Violated) && !is_partial
    }

    pub(crate) fn is_violation(&self, finding: &Finding) -> bool {
        self.verdict == Verdict::Violated && finding.kind.is_some()
    }

    pub(crate) fn violations(&self) -> impl Iterator<Item = &Finding> {
        self.findings
            .iter()
            .filter(|finding| self.is_violation(finding))
    }

    /// Keeps `max` findings, and counts the others. The first finding of each kind is kept in preference to
    /// repetitions, so that a frequent known bug hides no new one.
    pub(crate) fn truncate(&mut self, max: usize) {
        self.findings_omitted += self.findings.len().saturating_sub(max) as u64;
        let mut kinds = HashSet::new();
        let is_first =
            |finding: &Finding| finding.kind.clone().is_some_and(|kind| kinds.insert(kind));
        let mut is_first = Vec::from_iter(self.findings.iter().map(is_first)).into_iter();
        let mut room = max.saturating_sub(kinds.len());
        let is_omitted = |_: &mut Finding| {
            let is_first = is_first.next() == Some(true);
            let keep = is_first || room > 0;
            room -= usize::from(keep && !is_first);
            !keep
        };
        let omitted: Vec<_> = self.findings.extract_if(.., is_omitted).collect();
        for repeat in omitted.iter().filter(|finding| finding.kind.is_some()) {
            let mut listed = self.findings.iter_mut();
            if let Some(first) =
                listed.find(|other| other.kind == repeat.kind && other.members == repeat.members)
            {
                first.add_repeats(repeat.arrivals());
            }
        }
        self.findings.truncate(max);
    }
}

/// Moves harmless findings to the end and, unless the store is `like_etcd`, stale lists to the front. A client never
/// recovers from a stale list, but in etcd it is only a symptom of a lost or diverged log.
pub(crate) fn sort_by_harm(findings: &mut [Finding], like_etcd: bool) {
    findings.sort_by_key(|finding| {
        let is_worst = !like_etcd && finding.finding_kind() == Some(FindingKind::StaleList);
        (!is_worst, finding.is_harmless())
    });
}

/// A violation, a reason for an inconclusive verdict, or a remark.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    /// A one-sentence summary that can be read without the explanation.
    pub title: String,
    /// The reasoning, one sentence per line: the guarantee, the observation, and why they conflict.
    pub explanation: Vec<String>,
    /// The IDs of the operations in `history.jsonl` that prove the finding (two to five if possible).
    #[serde(default, skip_serializing_if = "is_default")]
    pub operations: Vec<u64>,
    /// The IDs of the observations in `observations.jsonl` that prove the finding.
    #[serde(default, skip_serializing_if = "is_default")]
    pub observations: Vec<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub members: Vec<String>,
    /// The faulty members among `members`, if known.
    #[serde(default, skip_serializing_if = "is_default")]
    pub odd: Vec<String>,
    /// The role of the faulty members: `voter`, `learner` or `newcomer`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub role: String,
    /// When the first wrong message arrived, if that may be before `at`, in nanoseconds since the run's start.
    #[serde(default, skip_serializing_if = "is_default")]
    pub since: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub revisions: Vec<i64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub keys: Vec<String>,
    /// When the finding was observed, in nanoseconds since the run's start.
    #[serde(default, skip_serializing_if = "is_default")]
    pub at: Option<u64>,
    /// The classification by which findings are grouped and matched with known bugs. Set only for violations.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kind: Option<Kind>,
    /// For a crash or a fatal line: the process's last log message.
    #[serde(default, skip_serializing_if = "is_default")]
    pub says: String,
    /// The content of the title and explanation as structured data.
    #[serde(default, skip_serializing_if = "is_default")]
    pub facts: Facts,
    /// The number of further findings of this kind that are not listed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub more: u64,
    /// The known bug to which the finding is attributed, such as `etcd #22209`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub issue: Option<String>,
}

/// Structured details of a finding, for reports that write their own text. Absent before format 1.6.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// The index of the explanation line that states the general rule that was violated.
    #[serde(skip_serializing_if = "is_default")]
    pub rule: Option<usize>,
    /// The kind of change that a watch or a response is missing.
    #[serde(skip_serializing_if = "is_default")]
    pub missing: Option<EventKind>,
    /// The store's functions in which a process crashed, innermost first.
    #[serde(skip_serializing_if = "is_default")]
    pub site: String,
    /// What the watch did wrong, as a phrase that reports print after the watch's name.
    #[serde(skip_serializing_if = "is_default")]
    pub watch: String,
    /// The number of acknowledged writes that were lost.
    #[serde(skip_serializing_if = "is_default")]
    pub writes: usize,
    #[serde(skip_serializing_if = "is_default")]
    pub keys: usize,
    /// Whether a process reported a data race.
    #[serde(skip_serializing_if = "is_default")]
    pub data_race: bool,
    /// The releases of the members that produced the finding; empty unless the run had several.
    #[serde(skip_serializing_if = "is_default")]
    pub releases: Vec<String>,
    /// The general kind, if the finding's kind is a special case of it. Signatures for either kind match.
    #[serde(skip_serializing_if = "is_default")]
    pub general_kind: Option<Kind>,
    /// What the violated rule assumes, besides the assumptions of its whole guarantee.
    #[serde(skip_serializing_if = "is_default")]
    pub assumes: Option<Assumption>,
    /// The index of the finding's window of crash states, if an earlier window has the same kind, member and time.
    #[serde(skip_serializing_if = "is_default")]
    pub window: Option<usize>,
    #[serde(skip_serializing_if = "is_default")]
    pub circumstances: Circumstances,
    /// For a new violation: the known bugs that have its symptom, but of whose cause the run has no evidence.
    #[serde(skip_serializing_if = "is_default")]
    pub resembles: Vec<String>,
    /// For the reason of an inconclusive check: whether the run's violations may have caused all that the check found.
    /// For a violation: whether it is etcd's own detection of diverged data.
    #[serde(skip_serializing_if = "is_default")]
    pub follows_violation: bool,
    /// The violated rule, if it was only observed on releases that are older than the run's build. Unless the finding has
    /// a known cause, the verdict lists it as a [`Change`] instead.
    #[serde(skip_serializing_if = "is_default")]
    pub observed_rule: Option<String>,
    /// When the responses of further violations of this rule arrived. Only the first 2,000 are listed.
    #[serde(skip_serializing_if = "is_default")]
    pub repeats: Vec<u64>,
}

/// Keeps `verdict.json` small if a member gets every response wrong.
const REPEATS_MAX: usize = 2_000;

/// The classification of a finding, independent of its keys, revisions and members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Kind {
    /// The name of a [`FindingKind`], such as `content`. See [`Kind::new`] and [`Kind::finding_kind`].
    pub what: String,
    /// The kind of request, such as `range`.
    #[serde(skip_serializing_if = "is_default")]
    pub request: String,
    /// The options that the request was sent with, such as `keys_only`.
    #[serde(skip_serializing_if = "is_default")]
    pub options: Vec<String>,
    /// The wrong field of the response, such as `lease`.
    #[serde(skip_serializing_if = "is_default")]
    pub field: String,
}

/// A value in [`Kind::options`] of a `branch` finding. It says that the transaction wrongly took the failure branch,
/// which does far less harm than a write whose comparison is false.
pub(crate) const FAILURE_BRANCH: &str = "failure_branch";

/// A value in [`Kind::options`] of a finding about a generated request. It says that a membership change was sent
/// earlier in the same run.
pub const AFTER_MEMBERSHIP_CHANGE: &str = "after_membership_change";

/// The [`Kind::field`] of a `fatal-line` finding that is a report of Go's race detector.
pub(crate) const DATA_RACE: &str = "data_race";

impl Kind {
    pub fn new(kind: FindingKind) -> Self {
        Self {
            what: kind.name().to_owned(),
            ..Self::default()
        }
    }

    /// The typed form of `what`; `None` if this version does not know the name.
    pub fn finding_kind(&self) -> Option<FindingKind> {
        FindingKind::from_name(&self.what)
    }
}

impl Finding {
    /// The window of bad crash states that this finding reports, if any.
    pub fn crash_window<'a>(
        &self,
        record: &'a crate::history::CrashStates,
    ) -> Option<&'a crate::history::CrashWindow> {
        match self.facts.window {
            Some(index) => record.windows.get(index),
            None => record.window(&self.kind.as_ref()?.what, &self.odd, self.at),
        }
    }

    /// The kind of violation; `None` for a remark or a reason for an inconclusive verdict.
    pub fn finding_kind(&self) -> Option<FindingKind> {
        self.kind.as_ref()?.finding_kind()
    }

    /// The finding's kind, followed by the general kind of which it is a special case, if any.
    pub fn kinds(&self) -> impl Iterator<Item = &Kind> {
        self.kind
            .iter()
            .flat_map(|kind| std::iter::once(kind).chain(&self.facts.general_kind))
    }

    /// Whether this is a violation from which clients recover without losing anything.
    pub fn is_harmless(&self) -> bool {
        self.finding_kind()
            .is_some_and(|kind| kind.harmful_form().is_some() || kind == FindingKind::AfterCancel)
    }

    /// Whether this is the remark about a process that exited by itself, which a fault allowed. Before format 1.12, such
    /// a remark has only the log message.
    pub(crate) fn is_allowed_exit(&self) -> bool {
        self.kind.is_none() && !(self.facts.circumstances.exit.is_empty() && self.says.is_empty())
    }

    pub fn new(title: impl Into<String>, explanation: Vec<String>) -> Self {
        Self {
            title: title.into(),
            explanation,
            ..Self::default()
        }
    }

    /// The title of the first of these findings, and the number of the others.
    pub(crate) fn summarize(findings: &[Self]) -> String {
        match findings {
            [] => String::new(),
            [only] => only.title.clone(),
            [first, more @ ..] => format!("{} (and {} more)", first.title, more.len()),
        }
    }

    pub(crate) fn because(mut self, line: impl Into<String>) -> Self {
        self.explanation.push(line.into());
        self
    }

    /// Adds the explanation line that states the general rule that was violated.
    pub(crate) fn by_rule(mut self, line: impl Into<String>) -> Self {
        self.facts.rule = Some(self.explanation.len());
        self.because(line)
    }

    pub(crate) fn seen(mut self, at: u64) -> Self {
        self.at = Some(at);
        self
    }

    pub(crate) fn about<S: AsRef<str>>(mut self, members: &[S]) -> Self {
        self.members = members
            .iter()
            .map(|member| member.as_ref().to_owned())
            .collect();
        self
    }

    /// Sets the members that the finding concerns, and marks them as faulty.
    pub(crate) fn accusing<S: AsRef<str>>(self, members: &[S]) -> Self {
        let found = self.about(members);
        let odd = found.members.clone();
        Self { odd, ..found }
    }

    pub(crate) fn citing(mut self, ids: impl IntoIterator<Item = OperationId>) -> Self {
        ids.into_iter().for_each(|id| self.cite(id));
        self
    }

    pub(crate) fn observed(mut self, ids: impl IntoIterator<Item = u64>) -> Self {
        self.observations.extend(ids);
        self
    }

    pub(crate) fn of_revisions(mut self, revisions: &[i64]) -> Self {
        self.revisions = revisions.to_vec();
        self
    }

    pub(crate) fn of_key(mut self, key: impl ToString) -> Self {
        self.keys.push(key.to_string());
        self
    }

    /// When the responses of this violation and of its repeats arrived.
    pub(crate) fn arrivals(&self) -> impl Iterator<Item = u64> {
        self.facts.repeats.iter().copied().chain(self.at)
    }

    pub(crate) fn add_repeats(&mut self, arrivals: impl IntoIterator<Item = u64>) {
        let room = REPEATS_MAX.saturating_sub(self.facts.repeats.len());
        self.facts.repeats.extend(arrivals.into_iter().take(room));
    }

    /// Sets the number of further findings of this kind.
    pub(crate) fn again(mut self, more: usize) -> Self {
        self.more = more as u64;
        self
    }

    /// A phrase such as `resembles #22340 or PR 14429`; `None` if the finding resembles no known bug.
    pub fn resemblance(&self) -> Option<String> {
        let names = self.facts.resembles.iter();
        let names: Vec<_> = names.map(|name| name.trim_start_matches("etcd ")).collect();
        match names.split_last()? {
            (only, []) => Some(format!("resembles {only}")),
            (last, others) => Some(format!("resembles {} or {last}", others.join(", "))),
        }
    }

    /// The general rule that was violated; empty if none was recorded.
    pub fn rule(&self) -> &str {
        let line = self.facts.rule.and_then(|line| self.explanation.get(line));
        line.map_or("", String::as_str)
    }

    /// The operations that prove the finding, those of clients first.
    pub fn cited(&self) -> impl Iterator<Item = OperationId> {
        let operations = self.operations.iter().copied().map(OperationId::History);
        let observations = self.observations.iter().copied();
        operations.chain(observations.map(OperationId::Observation))
    }

    /// Adds an operation to the finding's proof.
    pub fn cite(&mut self, id: OperationId) {
        let (list, id) = match id {
            OperationId::History(id) => (&mut self.operations, id),
            OperationId::Observation(id) => (&mut self.observations, id),
        };
        if !list.contains(&id) {
            list.push(id);
        }
    }
}

/// Defines [`Exit`]. A row is a variant, its code and its meaning, from highest to lowest precedence.
macro_rules! exits {
    ($($exit:ident = $code:literal $words:literal;)+) => {
        /// Process exit codes, the same for every command.
        ///
        /// When runs are merged, the code listed first wins. With `--expect`, and for `reproduce`, the exit code is 0
        /// for the expected result, 1 for a definite mismatch, and otherwise unchanged.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(u8)]
        pub enum Exit { $(#[doc = $words] $exit = $code,)+ }

        impl Exit {
            /// All codes, from highest to lowest precedence.
            pub const ALL: &[Self] = &[$(Self::$exit),+];

            pub fn words(self) -> &'static str {
                match self { $(Self::$exit => $words),+ }
            }
        }
    };
}

exits! {
    Violated = 1 "a guarantee is violated";
    HarnessFault = 70 "gauntlet itself failed";
    Usage = 64 "invalid flags, files or names";
    Liveness = 3 "no safety violation, but the cluster did not recover in time";
    Inconclusive = 2 "inconclusive: interrupted, missing data or too little coverage";
    NothingRan = 4 "nothing ran";
    Known = 5 "violations, all of which match known bugs of this release";
    CommandFailed = 6 "your command failed, but the store kept its guarantees";
    Holds = 0 "all applicable checks passed";
}

impl Exit {
    /// The variant with this code, or [`Exit::HarnessFault`] for an unknown code.
    pub fn of(code: u8) -> Self {
        let mut all = Self::ALL.iter().copied();
        all.find(|exit| exit.code() == code)
            .unwrap_or(Self::HarnessFault)
    }

    /// The precedence of this exit code when the results of several runs are merged; the highest wins.
    fn strength(self) -> usize {
        let place = Self::ALL.iter().position(|exit| *exit == self);
        Self::ALL.len() - place.unwrap_or(0)
    }

    pub fn merge(self, other: Self) -> Self {
        if other.strength() > self.strength() {
            other
        } else {
            self
        }
    }

    pub fn code(self) -> u8 {
        self as u8
    }
}

/// The judgement of a run: `verdict.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Judgement {
    pub major: u32,
    pub minor: u32,
    pub build: String,
    /// The options that affect the judgement, such as search limits, by name.
    pub options: Vec<(String, String)>,
    /// Known bugs that were planted in the store for this run, one line each. Violations in such a run say nothing
    /// about the released store.
    #[serde(default, skip_serializing_if = "is_default")]
    pub planted: Vec<String>,
    /// Whether the run directory was complete (all three streams had their footer).
    pub complete: bool,
    /// The run's verdict: violated if any check is; else inconclusive if any check is or the records are truncated;
    /// else holds.
    pub verdict: Verdict,
    pub exit: u8,
    #[serde(default)]
    pub summary: String,
    /// The known bugs that occurred, each listed once.
    #[serde(default, skip_serializing_if = "is_default")]
    pub known: Vec<Known>,
    /// The number of violations that no known bug explains.
    #[serde(default)]
    pub new: u64,
    /// Known bugs that occasionally cause the new violations in this scenario.
    #[serde(default, skip_serializing_if = "is_default")]
    pub possible: Vec<String>,
    /// The first violated guarantee in the order of [`Guarantee::ALL`], or else the first inconclusive one.
    pub guarantee: Option<Guarantee>,
    pub checks: Vec<CheckReport>,
    /// Operations by kind and result: `put ok`, `put unknown`, `put refused`, `put definite`.
    pub operations: Vec<(String, u64)>,
}

impl Judgement {
    pub fn read(text: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(text)
    }

    /// The remarks about the processes that exited by themselves, which a fault allowed.
    pub fn allowed_exits(&self) -> impl Iterator<Item = &Finding> {
        self.checks
            .iter()
            .filter(|check| check.guarantee == Guarantee::ProcessStaysUp)
            .flat_map(|check| &check.findings)
            .filter(|finding| finding.is_allowed_exit())
    }

    /// How the build differs from the known releases without violating a guarantee, once for each rule.
    pub fn changes(&self) -> impl Iterator<Item = &Change> {
        self.checks.iter().flat_map(|check| &check.coverage.changed)
    }

    pub fn broken(&self) -> impl Iterator<Item = Guarantee> {
        let broken = self
            .checks
            .iter()
            .filter(|check| check.verdict == Verdict::Violated);
        broken.map(|check| check.guarantee)
    }
}
