//! The result of shrinking on a terminal.
//!
//! With `--json`, the result is one object instead. Its counts omit the runs that the time limit cut short.
//!
//! - `exit` is the exit code, and `complete` says whether the search finished.
//! - `original`, `smallest` and `controls` are plans, each with `plan`, `runs` and `reproduced`.
//! - `held_lines` has the `line` and `function` at which a hold makes the failure more likely.
//! - `passes_on` is the reference that passed the original and the smallest plan, or `null`.
//! - `dir`, `page` and `script` are paths, or `null`.
//! - `script_runs` has the counts `runs`, `reproduced` and `could_not_run`, and the script's `output`.
//! - `script_omits` lists the parts of the plan that the script does not perform.

use checker::history::words::count;
use reports::rows;

use super::{PlanRate, Shrunk};

/// The most control runs that are printed. The issue page has all of them.
const CONTROLS_MAX: usize = 4;

const PREMISES_KEPT: &str = "All that an expectation or limit may depend on was kept. To remove more, pass --against \
                             with a build that passes the original plan.";

impl PlanRate {
    fn brief(&self) -> String {
        format!(
            "{}: {} of {} failed",
            self.plan,
            self.reproduced,
            count(self.runs as usize, "run")
        )
    }
}

impl Shrunk {
    /// The headline and the rows that follow it. `stop` says why the search ended early, if it did.
    pub(super) fn lines(&self, stop: &str) -> Vec<String> {
        let smaller = if self.is_smaller {
            self.smallest.as_ref()
        } else {
            None
        };
        let mut lines = vec![match smaller {
            Some(_) => rows::headline('✓', "A smaller plan fails in the same way."),
            None if self.complete && self.lacked_reference => {
                rows::headline('✓', "Nothing can safely be removed from the plan.")
            }
            None if self.complete => rows::headline('✓', "No smaller plan failed repeatedly."),
            None => rows::headline('?', "No smaller plan was found so far."),
        }];
        if !self.complete {
            lines.push(rows::note(stop));
        }
        for name in &self.unfit_references {
            lines.push(rows::note(&format!(
                "{name} did not pass the original plan, so it was not used."
            )));
        }
        if self.lacked_reference {
            lines.push(rows::note(PREMISES_KEPT));
        }
        lines.push(rows::labelled("Original", &self.original.brief()));
        lines.extend(smaller.map(|smallest| rows::labelled("Smallest", &smallest.brief())));
        for (index, held) in self.held_lines.iter().enumerate() {
            let label = if index == 0 { "Race window" } else { "" };
            let place = format!("{} in {}", held.line, held.function);
            lines.push(rows::labelled(label, &place));
        }
        lines.extend(
            self.passes_on
                .iter()
                .map(|name| rows::labelled("Passes on", name)),
        );
        let controls = self.controls.iter().filter(|control| control.runs > 0);
        for (index, control) in controls.take(CONTROLS_MAX).enumerate() {
            let label = if index == 0 { "Control runs" } else { "" };
            lines.push(rows::labelled(label, &control.brief()));
        }
        lines
    }
}
