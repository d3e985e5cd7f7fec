//! Verdicts and findings of single checks, and the judgement of a whole run.

mod coverage;
mod finding_kind;

use serde::{Deserialize, Serialize};

pub use self::coverage::{Cases, Coverage};
pub use self::finding_kind::FindingKind;
pub use crate::checks::Guarantee;
use crate::history::{EventKind, is_default};
use crate::run::OperationId;

/// What one check, or a run, comes to. Never a guess.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The guarantee held in this run.
    Holds,
    /// It was broken, and a finding proves it.
    Violated,
    /// It could not be decided, and the findings say why.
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

/// A known bug that shows in a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    /// How people call it, as `etcd #22209`.
    pub issue: String,
    /// What is wrong, in a line.
    pub title: String,
    /// Since when, and whether it is fixed, as `since 3.7.0, open`.
    #[serde(default)]
    pub state: String,
    /// In how many answers, or other findings, it shows.
    pub answers: u64,
    /// By what it was recognised, in words that follow "by".
    #[serde(default, skip_serializing_if = "is_default")]
    pub by: String,
    /// Whether it is known by no more than the guarantees that are broken: those that it breaks in this
    /// scenario on this release. Something else may break them in the same way.
    #[serde(default, skip_serializing_if = "is_default")]
    pub likely: bool,
    /// Whether it cannot be distinguished from others that are named: any of them may be at work.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ambiguous: bool,
    /// The release on which it was seen; empty unless the run had several.
    #[serde(default, skip_serializing_if = "is_default")]
    pub release: String,
}

/// What one check found. A check reports everything it finds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CheckReport {
    /// The guarantee it is about.
    pub guarantee: Guarantee,
    pub verdict: Verdict,
    /// How it was decided, for example `revision-order 1`.
    pub engine: String,
    pub summary: String,
    /// Where it is violated: what it comes to without what the proofs accuse.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rest: Option<Verdict>,
    /// Everything found, the most informative first; at most [`FINDINGS_MAX`].
    pub findings: Vec<Finding>,
    /// Findings left out because there were more.
    #[serde(default)]
    pub findings_omitted: u64,
    /// What was judged, and what was not.
    #[serde(default, skip_serializing_if = "is_default")]
    pub coverage: Coverage,
    /// Figures about the check, name and value: operations, configurations, windows.
    #[serde(default)]
    pub figures: Vec<(String, u64)>,
}

pub const FINDINGS_MAX: usize = 50;

/// One thing that proves, or hinders, a judgement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    /// One sentence that stands alone.
    pub title: String,
    /// The argument, one sentence a line: what was guaranteed, what was seen, why both cannot be.
    pub explanation: Vec<String>,
    /// The operations of `history.jsonl` that prove it (two to five where possible), by id.
    #[serde(default, skip_serializing_if = "is_default")]
    pub operations: Vec<u64>,
    /// The observations of `observations.jsonl` that prove it, by id.
    #[serde(default, skip_serializing_if = "is_default")]
    pub observations: Vec<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub members: Vec<String>,
    /// Those of them that are in the wrong, where that is known.
    #[serde(default, skip_serializing_if = "is_default")]
    pub odd: Vec<String>,
    /// What those are: `voter`, `learner` or `newcomer`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub role: String,
    /// Since when their answers do not fit the others', in nanoseconds since the run's start.
    #[serde(default, skip_serializing_if = "is_default")]
    pub since: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub revisions: Vec<i64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub keys: Vec<String>,
    /// When it shows, in nanoseconds since the run's start.
    #[serde(default, skip_serializing_if = "is_default")]
    pub at: Option<u64>,
    /// By what it is grouped, and matched with known bugs. Every proof that a guarantee was broken
    /// has one, and nothing else has.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kind: Option<Kind>,
    /// The last words of a process in its log, where that is the finding.
    #[serde(default, skip_serializing_if = "is_default")]
    pub says: String,
    /// What was found, as data; title and explanation say the same in words.
    #[serde(default, skip_serializing_if = "is_default")]
    pub facts: Facts,
    /// Further ones of the same kind that are not listed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub more: u64,
    /// The known bug that it is, as `etcd #22209`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub issue: Option<String>,
}

/// What was found, for those who put it in words of their own. Verdicts before format 1.6 have none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// The line of the explanation that is true of any run: why what was seen cannot all be right.
    #[serde(skip_serializing_if = "is_default")]
    pub rule: Option<usize>,
    /// The change of a key that a watch or an answer lacks.
    #[serde(skip_serializing_if = "is_default")]
    pub missing: Option<EventKind>,
    /// The functions of the store's own that a process ended in, the innermost first.
    #[serde(skip_serializing_if = "is_default")]
    pub site: String,
    /// What a watch did, in words that follow its name.
    #[serde(skip_serializing_if = "is_default")]
    pub watch: String,
    /// The acknowledged writes that are gone, and the keys that are wrong.
    #[serde(skip_serializing_if = "is_default")]
    pub writes: usize,
    #[serde(skip_serializing_if = "is_default")]
    pub keys: usize,
    /// Whether a process reported a data race.
    #[serde(skip_serializing_if = "is_default")]
    pub data_race: bool,
    /// Preconditions claimed by hunts before format 1.8. Ignored: preconditions are evaluated on the records.
    #[serde(skip_serializing_if = "is_default")]
    pub after: Vec<String>,
    /// The releases of the members that produced the finding; empty unless the run had several.
    #[serde(skip_serializing_if = "is_default")]
    pub releases: Vec<String>,
}

/// The classification of a finding, independent of its keys, revisions and members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Kind {
    /// The name of a [`FindingKind`], such as `content`. See [`Kind::new`] and [`Kind::finding_kind`].
    pub what: String,
    /// The kind of request, as `range`.
    #[serde(skip_serializing_if = "is_default")]
    pub request: String,
    /// The options that the request was sent with, as `keys_only`.
    #[serde(skip_serializing_if = "is_default")]
    pub options: Vec<String>,
    /// The field of the answer that is wrong, as `lease`.
    #[serde(skip_serializing_if = "is_default")]
    pub field: String,
}

impl Kind {
    /// A classification without a request, options or field.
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
    /// The kind of violation; `None` for a remark or a reason for an inconclusive verdict.
    pub fn finding_kind(&self) -> Option<FindingKind> {
        self.kind.as_ref()?.finding_kind()
    }

    /// A finding with a title and an argument; the rest is filled in where it is known.
    pub fn new(title: impl Into<String>, explanation: Vec<String>) -> Self {
        Self {
            title: title.into(),
            explanation,
            ..Self::default()
        }
    }

    /// Adds a line to the argument.
    pub(crate) fn because(mut self, line: impl Into<String>) -> Self {
        self.explanation.push(line.into());
        self
    }

    /// Adds the line of the argument that is true of any run.
    pub(crate) fn by_rule(mut self, line: impl Into<String>) -> Self {
        self.facts.rule = Some(self.explanation.len());
        self.because(line)
    }

    pub(crate) fn seen(mut self, at: u64) -> Self {
        self.at = Some(at);
        self
    }

    pub(crate) fn about<S: AsRef<str>>(mut self, members: &[S]) -> Self {
        self.members = members.iter().map(|one| one.as_ref().to_owned()).collect();
        self
    }

    /// Names members that are in the wrong.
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

    /// Counts further ones of the same kind.
    pub(crate) fn again(mut self, more: usize) -> Self {
        self.more = more as u64;
        self
    }

    /// Why what was seen cannot all be right, in any run; nothing where that was not recorded.
    pub fn rule(&self) -> &str {
        let line = self.facts.rule.and_then(|line| self.explanation.get(line));
        line.map_or("", String::as_str)
    }

    /// The operations that prove it, those of clients first.
    pub fn cited(&self) -> impl Iterator<Item = OperationId> {
        let operations = self.operations.iter().copied().map(OperationId::History);
        let observations = self.observations.iter().copied();
        operations.chain(observations.map(OperationId::Observation))
    }

    /// Lists an operation among those that prove it.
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

/// Makes the exit codes. A row is a code, its name and its meaning; the strongest stands first.
macro_rules! exits {
    ($($exit:ident = $code:literal $words:literal;)+) => {
        /// Process exit codes, the same for every command.
        ///
        /// When several runs are merged the strongest wins, in the order here. With `--expect`, and for
        /// `reproduce`: 0 as expected, 1 a definite mismatch, else the code itself.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        #[repr(u8)]
        pub enum Exit { $(#[doc = $words] $exit = $code,)+ }

        impl Exit {
            /// Every one, the strongest first.
            pub const ALL: &[Self] = &[$(Self::$exit),+];

            pub fn words(self) -> &'static str {
                match self { $(Self::$exit => $words),+ }
            }
        }
    };
}

exits! {
    Violated = 1 "a guarantee is violated";
    HarnessFault = 70 "the harness itself failed";
    Usage = 64 "wrong flags, files or names";
    Liveness = 3 "safe, but the cluster did not recover in time";
    Inconclusive = 2 "undecided, cut short, or data missing";
    NothingRan = 4 "nothing ran";
    Known = 5 "a guarantee is violated, by known bugs of this release alone";
    CommandFailed = 6 "your command failed, though every guarantee holds";
    Holds = 0 "every check that applies holds";
}

impl Exit {
    /// The exit of this code; a harness fault where there is none.
    pub fn of(code: u8) -> Self {
        let mut all = Self::ALL.iter().copied();
        all.find(|exit| exit.code() == code)
            .unwrap_or(Self::HarnessFault)
    }

    /// Strength when merged: higher wins.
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
    /// Options the judgement depends on, name and value (budgets).
    pub options: Vec<(String, String)>,
    /// Known bugs that were put into the store for this run, a line each: what is violated then
    /// says nothing about the store as it is shipped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub planted: Vec<String>,
    /// Whether the run directory was complete (all three streams had their footer).
    pub complete: bool,
    /// The run's verdict: violated if any check is; else inconclusive if any is, or if the
    /// directory is a prefix; else holds.
    pub verdict: Verdict,
    /// The process exit code that follows.
    pub exit: u8,
    /// The verdict in a sentence.
    #[serde(default)]
    pub summary: String,
    /// The known bugs that show, each once.
    #[serde(default, skip_serializing_if = "is_default")]
    pub known: Vec<Known>,
    /// Proofs of broken guarantees that no known bug explains.
    #[serde(default)]
    pub new: u64,
    /// The known bugs that break sometimes what is new here.
    #[serde(default, skip_serializing_if = "is_default")]
    pub possible: Vec<String>,
    /// The first broken guarantee, in the order of [`Guarantee::ALL`], or the first undecided one.
    pub guarantee: Option<Guarantee>,
    pub checks: Vec<CheckReport>,
    /// Operations by kind and result: `put ok`, `put unknown`, `put refused`, `put definite`.
    pub operations: Vec<(String, u64)>,
}

impl Judgement {
    /// Reads `verdict.json`.
    /// Fails when it is none.
    pub fn read(text: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(text)
    }

    /// The guarantees that were broken.
    pub fn broken(&self) -> impl Iterator<Item = Guarantee> {
        let broken = self.checks.iter();
        let broken = broken.filter(|check| check.verdict == Verdict::Violated);
        broken.map(|check| check.guarantee)
    }
}
