//! Describes responses that contradict themselves or each other.

use std::fmt::Display;

use crate::checks::findings::{Findings, Rule};
use crate::history::words::{self, Detail, timestamp};
use crate::run::Op;
use crate::state::counters::{HighWater, Reading};
use crate::verdict::Finding;

impl Findings {
    /// Reports a response that is wrong in itself. `claim` continues the sentence "m1 reported".
    pub(super) fn wrong(&mut self, rule: Rule, op: &Op<'_>, at: u64, claim: impl Display) {
        self.add_response(rule, op, || {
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
        self.add_response(rule, pair[1].op, || {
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
