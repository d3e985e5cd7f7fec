//! Prints verdicts for people.

use std::fmt::{self, Debug, Display, Formatter};

use crate::shrink::OPERATIONS_MAX;
use crate::{CoreOperation, Start, Verdict, Witness};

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

fn describe_start<State: Debug>(start: &Start<State>) -> String {
    let state = brief(&start.state);
    match &start.done[..] {
        [] => state,
        [index] => format!("{state} (with operation {index} applied)"),
        indexes => format!("{state} (with operations {indexes:?} applied)"),
    }
}

impl<State, Op: Debug> Witness<State, Op> {
    /// Lists operations, or those around the failing one if there are too many.
    fn list(&self, f: &mut Formatter<'_>, operations: &[&CoreOperation<Op>]) -> fmt::Result {
        let failing = operations
            .iter()
            .position(|core| core.index == self.operation);
        let latest_start = operations.len().saturating_sub(OPERATIONS_MAX);
        let start = failing.map_or(latest_start, |position| {
            latest_start.min(position.saturating_sub(OPERATIONS_MAX / 2))
        });
        let end = operations.len().min(start + OPERATIONS_MAX);
        if start > 0 {
            write!(f, "\n  ({start} earlier)")?;
        }
        for CoreOperation { index, operation } in &operations[start..end] {
            write!(f, "\n  operation {index}, from {}", operation.call)?;
            if let Some(ret) = operation.ret {
                write!(f, " to {ret}")?;
            }
            write!(f, ": {}", brief(&operation.op))?;
        }
        if end < operations.len() {
            write!(f, "\n  ({} later)", operations.len() - end)?;
        }
        Ok(())
    }
}

impl<State: Debug, Op: Debug> Display for Witness<State, Op> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let starts: Vec<_> = self.starts.iter().map(describe_start).collect();
        write!(
            f,
            "From the state {}, no order explains:",
            starts.join(" or ")
        )?;
        let core = self.core.iter();
        let required: Vec<_> = core.filter(|core| core.operation.ret.is_some()).collect();
        let optional = self.optional_operations();
        self.list(f, &required)?;
        if !optional.is_empty() {
            // A model that cannot forget results still relies on those of these operations.
            f.write_str("\nEach of these may take effect at any time after its call, or never:")?;
            self.list(f, &optional)?;
        }
        if !self.is_minimal {
            f.write_str("\nThis counterexample may not be minimal.")?;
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
