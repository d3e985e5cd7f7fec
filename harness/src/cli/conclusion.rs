//! Derives every exit code. A command passes only if it has checked something, and it states how much.
//!
//! Every command returns a [`Conclusion`]. A command that checks something can only build one together with its
//! [`Coverage`], so it cannot pass without having checked anything.

use std::time::Duration;

use checker::verdict::Exit;
use reports::grouped;
use runner::system::console::{errln, outln};

/// An amount of something that a command checked, such as `5 of 6 runs`.
///
/// Nouns mark their plural with `(s)`, as in `"request(s) during a fault"`.
#[derive(Clone, Debug)]
pub(crate) struct Coverage {
    text: String,
    is_empty: bool,
    is_sufficient: bool,
}

impl Coverage {
    /// A count that the summary states, but that a pass does not depend on.
    pub(crate) fn any(count: impl TryInto<u64>, noun: &str) -> Self {
        let count = count.try_into().unwrap_or(u64::MAX);
        Self {
            text: format!("{} {}", grouped(count), inflect(noun, count)),
            is_empty: count == 0,
            is_sufficient: true,
        }
    }

    /// A count that must be at least 1 for the command to pass.
    pub(crate) fn some(count: impl TryInto<u64>, noun: &str) -> Self {
        let coverage = Self::any(count, noun);
        Self {
            is_sufficient: !coverage.is_empty,
            ..coverage
        }
    }

    /// A count out of `total` that must be at least 1 for the command to pass.
    pub(crate) fn some_of<N: TryInto<u64>>(count: N, total: N, noun: &str) -> Self {
        let [count, total] = [count, total].map(|n| n.try_into().unwrap_or(u64::MAX));
        let noun = inflect(noun, total);
        Self {
            text: format!("{} of {} {noun}", grouped(count), grouped(total)),
            is_empty: count == 0,
            is_sufficient: count > 0,
        }
    }

    /// A count that must reach `total` for the command to pass.
    pub(crate) fn all_of<N: TryInto<u64> + PartialOrd>(count: N, total: N, noun: &str) -> Self {
        Self {
            is_sufficient: count >= total,
            ..Self::some_of(count, total, noun)
        }
    }

    /// The time that a command spent checking. It must reach the requested time for the command to pass.
    pub(crate) fn time(spent: Duration, requested: Duration) -> Self {
        let [spent_text, requested_text] = [spent, requested].map(|time| {
            let rounded = Duration::from_secs(time.as_secs());
            humantime::format_duration(rounded)
        });
        let is_sufficient = spent >= requested;
        Self {
            text: if is_sufficient {
                spent_text.to_string()
            } else {
                format!("{spent_text} of {requested_text}")
            },
            is_empty: spent.is_zero(),
            is_sufficient,
        }
    }
}

fn inflect(noun: &str, count: u64) -> String {
    noun.replace("(s)", if count == 1 { "" } else { "s" })
}

/// The result of a command, together with how much it checked.
#[derive(Clone, Debug)]
#[must_use]
pub(crate) struct Conclusion {
    /// The exit code that the command's findings alone would give.
    claimed: Exit,
    /// The amounts that the command checked, starting with its unit of work. Empty if it checks nothing.
    coverage: Vec<Coverage>,
    /// Whether standard output is reserved for JSON.
    json: bool,
}

impl Conclusion {
    /// The success of a command that checks nothing, such as `list`.
    pub(crate) const DONE: Self = Self {
        claimed: Exit::Holds,
        coverage: Vec::new(),
        json: false,
    };

    /// The result of a command that checks something. `work` counts its units of work, such as runs. If that count is
    /// zero, the result is "nothing ran".
    pub(crate) fn new(exit: Exit, work: Coverage) -> Self {
        Self {
            claimed: exit,
            coverage: vec![work],
            json: false,
        }
    }

    /// A result other than a pass, which therefore need not state how much was checked. Exit code 0 becomes "nothing
    /// ran".
    pub(crate) fn failure(exit: Exit) -> Self {
        Self::new(exit, Coverage::some(0, "check(s)"))
    }

    pub(crate) fn and(mut self, coverage: Coverage) -> Self {
        self.coverage.push(coverage);
        self
    }

    /// Keeps standard output free of text, if `json` is set.
    pub(crate) fn json(self, json: bool) -> Self {
        Self { json, ..self }
    }

    /// Omits the coverage of a pass, because the command's own result has stated it.
    pub(crate) fn already_stated(self) -> Self {
        self.json(true)
    }

    /// The exit code. Use it for headlines and stored results too, so that they agree with the process.
    ///
    /// Insufficient coverage never hides a failure. It turns a pass into "nothing ran" or "inconclusive".
    pub(crate) fn exit(&self) -> Exit {
        if !is_pass(self.claimed) {
            return self.claimed;
        }
        if self.coverage.first().is_some_and(|work| work.is_empty) {
            Exit::NothingRan
        } else if self.coverage.iter().all(|part| part.is_sufficient) {
            self.claimed
        } else {
            Exit::Inconclusive
        }
    }

    /// A sentence that says how much was checked or, if that was too little for a pass, what was lacking.
    fn statement(&self) -> Option<String> {
        if !is_pass(self.claimed) || self.coverage.is_empty() {
            return None;
        }
        let join = |parts: Vec<&Coverage>| {
            let texts: Vec<_> = parts.iter().map(|part| part.text.as_str()).collect();
            texts.join(", ")
        };
        Some(match self.exit() {
            Exit::NothingRan => format!("Nothing was tested: {}.", self.coverage[0].text),
            Exit::Inconclusive => {
                let lacking = self.coverage.iter().filter(|part| !part.is_sufficient);
                format!("Inconclusive: covered only {}.", join(lacking.collect()))
            }
            _ => format!("Covered: {}.", join(self.coverage.iter().collect())),
        })
    }

    /// Prints the coverage, and returns the exit code of the process.
    pub(crate) fn report(self) -> Exit {
        match self.statement() {
            Some(statement) if !self.json => outln!("{statement}"),
            // The JSON of a pass has its own counts.
            Some(statement) if !is_pass(self.exit()) => errln!("gauntlet: {statement}"),
            _ => {}
        }
        self.exit()
    }
}

/// Whether an exit code is a pass: the command found no new problem.
fn is_pass(exit: Exit) -> bool {
    matches!(exit, Exit::Holds | Exit::Known)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(conclusion: &Conclusion) -> (Exit, String) {
        let statement = conclusion.statement().unwrap_or_default();
        (conclusion.exit(), statement)
    }

    #[test]
    fn a_pass_states_its_coverage() {
        let conclusion = Conclusion::new(Exit::Holds, Coverage::all_of(1, 1, "run(s)"))
            .and(Coverage::some(12_345, "request(s)"))
            .and(Coverage::any(0, "fault(s)"));
        let expected = "Covered: 1 of 1 run, 12,345 requests, 0 faults.";
        assert_eq!(outcome(&conclusion), (Exit::Holds, expected.into()));
    }

    #[test]
    fn pass_without_coverage_exits_as_nothing_ran() {
        for exit in [Exit::Holds, Exit::Known] {
            let conclusion = Conclusion::new(exit, Coverage::any(0, "run(s)"));
            let expected = "Nothing was tested: 0 runs.";
            assert_eq!(outcome(&conclusion), (Exit::NothingRan, expected.into()));
            assert_eq!(Conclusion::failure(exit).exit(), Exit::NothingRan);
        }
    }

    #[test]
    fn a_pass_with_a_shortfall_is_inconclusive() {
        let [spent, requested] = [7, 8 * 3600].map(Duration::from_secs);
        for (coverage, text) in [
            (Coverage::some(0, "fault(s)"), "0 faults"),
            (Coverage::all_of(2, 3, "member(s)"), "2 of 3 members"),
            (Coverage::time(spent, requested), "7s of 8h"),
        ] {
            for exit in [Exit::Holds, Exit::Known] {
                let conclusion =
                    Conclusion::new(exit, Coverage::some(4, "run(s)")).and(coverage.clone());
                let expected = format!("Inconclusive: covered only {text}.");
                assert_eq!(outcome(&conclusion), (Exit::Inconclusive, expected));
            }
        }
    }

    #[test]
    fn missing_coverage_does_not_hide_a_failure() {
        for exit in Exit::ALL.iter().copied().filter(|exit| !is_pass(*exit)) {
            let conclusion = Conclusion::new(exit, Coverage::all_of(0, 3, "run(s)"));
            assert_eq!(outcome(&conclusion), (exit, String::new()));
        }
    }

    #[test]
    fn a_command_that_checks_nothing_states_nothing() {
        assert_eq!(outcome(&Conclusion::DONE), (Exit::Holds, String::new()));
    }
}
