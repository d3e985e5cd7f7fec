//! Groups the check's findings by field, and reports counters that decrease.

use std::collections::BTreeMap;
use std::fmt::Display;

use hashbrown::HashSet;

use crate::checks::findings::Findings;
use crate::history::words::{self, Detail, timestamp};
use crate::run::{Op, OperationId, Run};
use crate::state::counters::{HighWater, Reading};
use crate::verdict::{Finding, FindingKind};

/// A rule about one field of a response.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rule {
    kind: FindingKind,
    field: &'static str,
    text: &'static str,
}

impl Rule {
    pub(super) const fn new(kind: FindingKind, field: &'static str, text: &'static str) -> Self {
        Self { kind, field, text }
    }
}

/// One finding for each violated rule, with the number of repetitions.
pub(super) struct Violations {
    by_rule: BTreeMap<Rule, Finding>,
    /// Responses of earlier segments, which are only evidence.
    judged: HashSet<OperationId>,
}

impl Violations {
    pub(super) fn new(run: &Run<'_>) -> Self {
        Self {
            by_rule: BTreeMap::new(),
            judged: run.earlier.judged.clone(),
        }
    }

    fn add(&mut self, rule: Rule, op: &Op<'_>, finding: impl FnOnce() -> Finding) {
        if self.judged.contains(&op.id) {
            return;
        }
        let entry = self.by_rule.entry(rule).and_modify(|first| first.more += 1);
        entry.or_insert_with(|| finding().by_rule(rule.text));
    }

    /// Reports a response that is wrong in itself. `claim` continues the sentence "m1 reported".
    pub(super) fn wrong(&mut self, rule: Rule, op: &Op<'_>, at: u64, claim: impl Display) {
        self.add(rule, op, || {
            Finding::new(
                format!("{} reported {claim}", op.member),
                vec![describe(op, at, claim)],
            )
            .citing([op.id])
            .accusing(&[op.member])
            .seen(at)
        });
    }

    /// Reports two responses of which at least one is wrong, in order of arrival.
    pub(super) fn conflict(
        &mut self,
        rule: Rule,
        pair: [&Reading<'_>; 2],
        claims: impl FnOnce() -> [String; 2],
    ) {
        self.add(rule, pair[1].op, || {
            let ([first, second], [before, after]) = (pair, claims());
            let lines = vec![
                describe(first.op, first.at, &before),
                describe(second.op, second.at, &after),
            ];
            let (member, other) = (first.op.member, second.op.member);
            let finding = if member == other {
                Finding::new(
                    format!("{member} reported {before}, and later {after}"),
                    lines,
                )
                .accusing(&[member])
            } else {
                let title =
                    format!("{member} reported {before}, and {other} later reported {after}");
                Finding::new(title, lines).about(&[member, other])
            };
            finding.citing([first.op.id, second.op.id]).seen(second.at)
        });
    }

    /// Requires each reading's `later` value to be at least the `earlier` value of all readings that precede its request.
    pub(super) fn require_order<'a, T: Copy + Ord + Display>(
        &mut self,
        rule: Rule,
        readings: &[Reading<'a>],
        (earlier_name, earlier): (&str, impl Fn(&Reading<'a>) -> Option<T>),
        (later_name, later): (&str, impl Fn(&Reading<'a>) -> Option<T>),
    ) {
        let highest = HighWater::of(readings, earlier);
        for reading in readings {
            if let Some(value) = later(reading)
                && let Some((high, first)) = highest.above(value, reading.op.call)
            {
                self.conflict(rule, [&first, reading], || {
                    [
                        format!("{earlier_name} {high}"),
                        format!("{later_name} {value}"),
                    ]
                });
            }
        }
    }

    pub(super) fn add_to(self, findings: &mut Findings) {
        for (rule, finding) in self.by_rule {
            findings.add_field_violation(rule.kind, rule.field, finding);
        }
    }
}

fn describe(op: &Op<'_>, at: u64, claim: impl Display) -> String {
    format!(
        "The request `{}` ({}) was sent at {}. At {}, {} reported {claim}.",
        words::request(op.request, Detail::SHORT),
        op.id,
        timestamp(op.call),
        timestamp(at),
        op.member,
    )
}
