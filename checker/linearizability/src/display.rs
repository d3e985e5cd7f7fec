//! Prints verdicts for people.

use std::fmt::{self, Debug, Display, Formatter};

use crate::{RESULTS_MAX, Verdict, Witness};

/// Longer descriptions of an operation or a state are cut off.
const CHARS_MAX: usize = 200;

fn clip(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(CHARS_MAX) {
        text.replace_range(end.., "…");
    }
    text
}

fn brief(value: &impl Debug) -> String {
    clip(format!("{value:?}"))
}

impl<State: Debug, Op: Debug> Display for Verdict<State, Op> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Holds { .. } => f.write_str("The history is linearizable."),
            Self::Violated { witness } => write!(f, "The history is not linearizable. {witness}"),
            Self::Inconclusive { why, .. } => write!(f, "Inconclusive: {why}."),
        }
    }
}

impl<State: Debug, Op: Debug> Display for Witness<State, Op> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let starts: Vec<_> = self
            .starts
            .iter()
            .map(|start| brief(&start.state))
            .collect();
        write!(
            f,
            "From the state {}, no order explains:",
            starts.join(" or ")
        )?;
        let results: Vec<_> = self
            .core
            .iter()
            .filter_map(|core| Some((core, core.operation.ret?)))
            .collect();
        let omitted = results.len().saturating_sub(RESULTS_MAX);
        if omitted > 0 {
            write!(f, "\n  ({omitted} earlier)")?;
        }
        for (core, ret) in &results[omitted..] {
            let call = core.operation.call;
            write!(
                f,
                "\n  operation {}, from {call} to {ret}: {}",
                core.index,
                brief(&core.operation.op)
            )?;
        }
        if results.len() < self.core.len() {
            f.write_str("\nIt does not matter whether the other writes took effect.")?;
        }
        let mut firsts = self
            .survivors
            .iter()
            .filter_map(|survivor| survivor.pending.first());
        match firsts.find_map(|pending| pending.refusal.clone()) {
            Some(refusal) => write!(
                f,
                "\nOperation {} does not fit: {}",
                self.operation,
                clip(refusal)
            ),
            None => Ok(()),
        }
    }
}
