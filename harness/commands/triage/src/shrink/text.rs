//! The result of shrinking on a terminal.

use checker::history::words::count;
use reports::rows;

use super::{PlanRate, Shrunk};

/// The most control runs that are printed. The issue page has all of them.
const CONTROLS_MAX: usize = 4;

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
            None if self.complete => rows::headline('✓', "No smaller plan fails as often."),
            None => rows::headline('?', "No smaller plan was found so far."),
        }];
        if !self.complete {
            lines.push(rows::note(stop));
        }
        lines.push(rows::labelled("Original", &self.original.brief()));
        lines.extend(smaller.map(|smallest| rows::labelled("Smallest", &smallest.brief())));
        let controls = self.controls.iter().filter(|control| control.runs > 0);
        for (index, control) in controls.take(CONTROLS_MAX).enumerate() {
            let label = if index == 0 { "Control runs" } else { "" };
            lines.push(rows::labelled(label, &control.brief()));
        }
        lines
    }
}
