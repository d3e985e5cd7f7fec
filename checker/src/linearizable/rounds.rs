//! Checks in rounds: reports and excludes operations that fit no order, then checks the rest again.
//!
//! One wrong response must not hide another. So each [round](super::round) that finds a violation excludes the
//! responses at fault, and the next round checks what is left. The rounds end when the rest holds or is inconclusive.

use super::blame::{Exclusions, add};
use super::budget::Budget;
use super::round::{Round, RoundResult};
use super::tolerance::{Declared, Protection};
use super::{Options, OrderStep, Outcome, Progress, Rest, unnamed};
use crate::history::{ObservationRecord, Record, StartState};
use crate::verdict::{Finding, FindingKind, sort_by_harm};

/// The maximum number of times that the check is repeated, each time without the responses found invalid so far.
const ROUNDS_MAX: usize = 16;

/// The order of the responses that are not excluded, or else the revision that the check reached and why it ended there.
type RestOrder = Result<Vec<OrderStep>, (i64, String)>;

/// What the rounds have established so far.
struct Rounds<'a> {
    history: &'a [Record],
    observations: &'a [ObservationRecord],
    options: &'a Options<'a>,
    declared: Declared<'a>,
    exclusions: Exclusions,
    /// The violations.
    witness: Vec<Finding>,
    /// The malformed responses of [partial](Options::partial) records, which prove no violation.
    malformed: Vec<Finding>,
    /// The figures of the first round, and the steps of all rounds; `None` before the first round.
    progress: Option<Progress>,
}

pub(super) fn judge(
    history: &[Record],
    observations: &[ObservationRecord],
    options: &Options,
    progress: &mut Progress,
) -> Outcome {
    let mut rounds = Rounds {
        history,
        observations,
        options,
        declared: Declared::of(history, observations, options.differences),
        exclusions: Exclusions::default(),
        witness: Vec::new(),
        malformed: Vec::new(),
        progress: None,
    };
    let order = rounds.run();
    *progress = rounds.progress.unwrap_or_default();
    if rounds.witness.is_empty() {
        rounds.into_unviolated(order)
    } else {
        rounds.into_violated(order)
    }
}

impl Rounds<'_> {
    fn run(&mut self) -> RestOrder {
        for _ in 0..ROUNDS_MAX {
            let excluded = self.exclusions.left_out.size();
            let lacks_writes = self.lacks_writes();
            match self.check_rest() {
                RoundResult::Holds(order) => return Ok(order),
                RoundResult::Inconclusive { reached, why } => return Err((reached, why)),
                RoundResult::Violated(mut findings) => {
                    findings.retain(|finding| !(lacks_writes && follows_from_lack(finding)));
                    add_all(&mut self.witness, findings);
                }
                RoundResult::Malformed(findings) if self.options.partial => {
                    add_all(&mut self.malformed, findings);
                }
                RoundResult::Malformed(findings) => add_all(&mut self.witness, findings),
            }
            if self.exclusions.left_out.size() == excluded {
                let why = "the contradicting operations cannot be isolated".to_owned();
                return Err((self.first_revision(), why));
            }
        }
        let why = format!("more than {ROUNDS_MAX} rounds were needed");
        Err((self.first_revision(), why))
    }

    /// Runs one round on the records that are not excluded.
    fn check_rest(&mut self) -> RoundResult {
        let left_out = &self.exclusions.left_out;
        let rest = self
            .progress
            .map(|_| left_out.rest(self.history, self.observations));
        let (history, observations) = match &rest {
            Some((history, observations)) => (&history[..], &observations[..]),
            None => (self.history, self.observations),
        };
        let options = Options {
            // The compaction that caused an error may have been excluded.
            foreign_compactions: self.options.foreign_compactions || left_out.from().is_some(),
            ..*self.options
        };
        let earlier_steps = self.progress.map_or(0, |progress| progress.steps);
        let mut round = Round {
            declared: &self.declared,
            options: &options,
            budget: Budget::of(&options).after(earlier_steps),
            exclusions: &mut self.exclusions,
            progress: Progress::default(),
        };
        let result = round.check(history, observations);
        self.progress = Some(Progress {
            steps: earlier_steps + round.progress.steps,
            ..self.progress.unwrap_or(round.progress)
        });
        result
    }

    /// Whether a revision may lack its write because of a violation that is already reported.
    fn lacks_writes(&self) -> bool {
        let may_hide_write = |finding: &Finding| {
            self.declared.differences.revision_gaps
                || finding.finding_kind() == Some(FindingKind::NobodyWrote)
        };
        self.exclusions.left_out.writes > 0 || self.witness.iter().any(may_hide_write)
    }

    fn first_revision(&self) -> i64 {
        StartState::of(self.observations).revision
    }

    fn into_unviolated(self, order: RestOrder) -> Outcome {
        match (order, self.malformed.first()) {
            (Ok(order), None) => Outcome::Holds { order },
            (Err((reached, why)), None) => Outcome::Inconclusive { reached, why },
            (order, Some(first)) => Outcome::Inconclusive {
                reached: order.map_or_else(|(reached, _)| reached, |_| self.first_revision()),
                why: first.title.clone(),
            },
        }
    }

    fn into_violated(self, order: RestOrder) -> Outcome {
        let mut left_out = self.exclusions.left_out;
        let mut order = order.map_err(|(_, why)| why);
        if order.is_err() {
            left_out.unchecked_since = Some(0);
        }
        // Malformed partial responses prove no violation, but the rest cannot be said to hold without them.
        if let Some(first) = self.malformed.first() {
            order = order.and(Err(first.title.clone()));
        }
        let mut witness = self.witness;
        sort_by_harm(&mut witness, self.options.differences == Default::default());
        let malformed = self.malformed.into_iter();
        witness.extend(malformed.map(|finding| Finding {
            kind: None,
            ..finding
        }));
        witness.iter_mut().for_each(append_count);
        Outcome::Violated {
            witness,
            rest: Rest { left_out, order },
        }
    }
}

/// Whether a finding is to be expected once a revision lacks its write.
fn follows_from_lack(finding: &Finding) -> bool {
    matches!(
        finding.finding_kind(),
        Some(FindingKind::PhantomRevision | FindingKind::NoEffect)
    )
}

fn add_all(list: &mut Vec<Finding>, findings: Vec<Finding>) {
    findings.into_iter().for_each(|finding| add(list, finding));
}

fn append_count(finding: &mut Finding) {
    if finding.more > 0 {
        finding.explanation.push(format!(
            "{} more of this kind between the same members ({}).",
            finding.more,
            finding.members.join(", ")
        ));
    }
}

/// Whether a history has a linearization without the protected expiries. `None` if the search does not finish.
pub(crate) fn has_order_with(
    history: &[Record],
    observations: &[ObservationRecord],
    options: &Options,
    protections: Vec<Protection>,
) -> Option<bool> {
    let named = unnamed::named(history, observations);
    let options = Options {
        fast_path: false,
        ..*options
    };
    let search = |history: &[Record], observations: &[ObservationRecord]| {
        let mut declared = Declared::of(history, observations, options.differences);
        declared.protections.clone_from(&protections);
        let mut round = Round {
            declared: &declared,
            options: &options,
            budget: Budget::of(&options),
            exclusions: &mut Exclusions::default(),
            progress: Progress::default(),
        };
        match round.check(history, observations) {
            RoundResult::Holds(_) => Some(true),
            RoundResult::Violated(_) => Some(false),
            RoundResult::Malformed(_) | RoundResult::Inconclusive { .. } => None,
        }
    };
    match (search(history, observations), named) {
        (None | Some(false), Some((history, observations))) => search(&history, &observations),
        (has_order, _) => has_order,
    }
}
