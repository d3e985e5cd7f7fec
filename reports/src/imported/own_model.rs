//! Converts the history of a user's own model to a page.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::fmt::{self, Debug, Write as _};
use std::io;
use std::path::Path;

use checker::verdict::{CheckReport, Exit, Finding, Guarantee, Verdict};
use linearizability::{Annotation, Model, Operation, Witness};

use super::order::Replay;

/// This much of each value's `Debug` text is always read.
const DEBUG_BYTES: usize = 1_000;
/// The operations share this many more bytes for their states, so that a change deep in a state is found.
const SHARED_DEBUG_BYTES: usize = 64 << 20;

/// Writes the page of `gauntlet report FILE` for a history of your own [`Model`], replacing any file at `path`.
///
/// The page draws each operation's linearization point up to the violation, and shows the state before and after the
/// selected operation. Operations and states appear as `Debug` prints them. A long state is cut to its first change,
/// or to its start if the change lies beyond 64 MiB divided by the number of operations.
///
/// `verdict` must be the result of [`check`](linearizability::check) for this model and history. For a violation, this searches
/// for the order before it, within the default [`Options`](linearizability::Options).
///
/// ```no_run
/// use linearizability::{Model, Operation, Options, check};
///
/// /// Each operation increments a counter, and returns the new value.
/// #[derive(Clone)]
/// struct Counter;
///
/// impl Model for Counter {
///     type State = u32;
///     type Op = u32;
///
///     fn initial(&self) -> u32 { 0 }
///
///     fn step(&self, state: &u32, returned: &u32) -> Option<u32> {
///         (state + 1 == *returned).then_some(*returned)
///     }
/// }
///
/// let history = [
///     Operation { op: 2, call: 0, ret: Some(3) },
///     Operation { op: 1, call: 1, ret: Some(2) },
/// ];
/// let verdict = check(&Counter, &history, &Options::default());
/// reports::write_history_page("counter.html", &Counter, &history, &verdict)?;
/// # Ok::<(), std::io::Error>(())
/// ```
///
/// # Errors
///
/// Fails if the file cannot be written, or if the verdict names an operation that the history lacks.
pub fn write_history_page<M: Model>(
    path: impl AsRef<Path>,
    model: &M,
    history: &[Operation<M::Op>],
    verdict: &linearizability::Verdict<M::State, M::Op>,
) -> io::Result<()> {
    write_page(path.as_ref(), model, history, list(history), verdict)
}

/// Like [`write_history_page`], with a lane for each client and your own description of each operation. `annotations`
/// has an element for each operation of `history`, in the same order.
///
/// # Errors
///
/// Also fails if the number of annotations is wrong.
pub fn write_annotated_history_page<M: Model>(
    path: impl AsRef<Path>,
    model: &M,
    history: &[Operation<M::Op>],
    annotations: &[Annotation],
    verdict: &linearizability::Verdict<M::State, M::Op>,
) -> io::Result<()> {
    if annotations.len() != history.len() {
        let message = format!(
            "there are {} annotations for {} operations: pass one for each",
            annotations.len(),
            history.len()
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    }
    let mut operations = list(history);
    for (operation, annotation) in operations.iter_mut().zip(annotations) {
        operation.process = annotation.client as u64;
        operation.text = debug(&format_args!("{}", annotation.description), DEBUG_BYTES);
    }
    write_page(path.as_ref(), model, history, operations, verdict)
}

fn write_page<M: Model>(
    path: &Path,
    model: &M,
    history: &[Operation<M::Op>],
    mut operations: Vec<super::Operation>,
    verdict: &linearizability::Verdict<M::State, M::Op>,
) -> io::Result<()> {
    let (named, impossible) = match verdict {
        linearizability::Verdict::Holds { order } => (order.clone(), None),
        linearizability::Verdict::Violated { witness } => {
            (mentioned(witness), Some(witness.operation))
        }
        linearizability::Verdict::Inconclusive { .. } => (Vec::new(), None),
    };
    if let Some(index) = named.iter().find(|index| **index >= history.len()) {
        let message = format!(
            "the verdict names operation {index}, which the history lacks: pass the history that was checked"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    }
    let parts = model.partition(history);
    let mut part_of = vec![0; history.len()];
    if parts.len() > 1 {
        for (number, part) in parts.iter().enumerate() {
            for &index in part {
                part_of[index] = number;
                operations[index].keys.push(format!("part {number}"));
            }
        }
    }
    let state_bytes = DEBUG_BYTES + SHARED_DEBUG_BYTES / history.len().max(1);
    let replay = Replay {
        model,
        history,
        impossible,
        describe: |state: &M::State, _: &M::Op| debug(state, state_bytes),
        options: linearizability::Options::default(),
    };
    if impossible.is_some() {
        replay.search(&parts, &mut operations);
    } else {
        let mut orders = vec![Vec::new(); parts.len()];
        for index in named {
            orders[part_of[index]].push(index);
        }
        for (number, order) in orders.iter().enumerate() {
            replay.record(number, order, &mut operations);
        }
    }
    std::fs::write(path, super::html(to_page::<M>(verdict, operations)))
}

/// Every operation that the counterexample refers to.
fn mentioned<State, Op>(witness: &Witness<State, Op>) -> Vec<usize> {
    let core = witness.core.iter().map(|core| core.index);
    let done = witness.starts.iter().flat_map(|start| &start.done).copied();
    core.chain(done).chain([witness.operation]).collect()
}

/// The operations whose results contradict each other.
fn cited<State, Op>(witness: &Witness<State, Op>) -> Vec<usize> {
    let known = witness
        .core
        .iter()
        .filter(|core| core.operation.ret.is_some());
    let others = known
        .map(|core| core.index)
        .filter(|index| *index != witness.operation);
    others.chain([witness.operation]).collect()
}

/// The rest of the counterexample: the states in which it starts, and the operations that need not have taken effect.
fn describe_context<State: Debug, Op>(
    witness: &Witness<State, Op>,
    operations: &[super::Operation],
) -> Vec<String> {
    let describe =
        |index: usize| format!("{} ({})", operations[index].text, operations[index].lines);
    let mut lines = Vec::new();
    for start in &witness.starts {
        let mut line = format!(
            "The counterexample can start in the state {}",
            debug(&start.state, DEBUG_BYTES)
        );
        let done: Vec<_> = start.done.iter().map(|index| describe(*index)).collect();
        if !done.is_empty() {
            line += &format!(", after {}", done.join(" and "));
        }
        lines.push(line + ".");
    }
    let optional = witness.optional_operations().into_iter();
    let optional: Vec<_> = optional.map(|core| core.index).collect();
    if !optional.is_empty() {
        lines
            .push("Each of these may take effect at any time after its call, or never:".to_owned());
    }
    let omitted = optional.len().saturating_sub(linearizability::RESULTS_MAX);
    if omitted > 0 {
        lines.push(format!("  ({omitted} earlier)"));
    }
    lines.extend(
        optional[omitted..]
            .iter()
            .map(|index| format!("  {}", describe(*index))),
    );
    lines
}

/// Lists the operations, each in the first lane that is free at its call. Times become ranks. At equal times, calls come
/// first, since such operations are concurrent.
fn list<Op: Debug>(history: &[Operation<Op>]) -> Vec<super::Operation> {
    let mut listed = Vec::with_capacity(history.len());
    let mut events = BTreeSet::new();
    for (index, operation) in history.iter().enumerate() {
        let Operation { op, call, ret } = operation;
        events.insert((*call, Event::Call, index));
        let mut lines = format!("time {call}");
        if let Some(ret) = ret {
            events.insert((*ret.max(call), Event::Return, index));
            lines += &format!(" to {ret}");
        }
        listed.push(super::Operation {
            process: 0,
            call: 0,
            ret: None,
            has_failed: false,
            keys: Vec::new(),
            text: debug(op, DEBUG_BYTES),
            lines,
            placement: None,
        });
    }
    let mut free: BinaryHeap<Reverse<u64>> = (0..history.len() as u64).map(Reverse).collect();
    for (rank, (_, event, index)) in (0..).zip(events) {
        let operation = &mut listed[index];
        if event == Event::Call {
            operation.call = rank;
            operation.process = free.pop().expect("there is a lane for each operation").0;
        } else {
            operation.ret = Some(rank);
            free.push(Reverse(operation.process));
        }
    }
    listed
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Call,
    Return,
}

fn to_page<M: Model>(
    verdict: &linearizability::Verdict<M::State, M::Op>,
    operations: Vec<super::Operation>,
) -> super::History {
    let mut findings = Vec::new();
    let (verdict, exit, summary) = match verdict {
        linearizability::Verdict::Holds { .. } => (
            Verdict::Holds,
            Exit::Holds,
            "the operations fit one order".to_owned(),
        ),
        linearizability::Verdict::Inconclusive { why, .. } => {
            (Verdict::Inconclusive, Exit::Inconclusive, why.clone())
        }
        linearizability::Verdict::Violated { witness } => {
            let super::Operation { text, lines, .. } = &operations[witness.operation];
            let title = format!("no order of the operations explains {text} ({lines})");
            let mut finding = Finding::new(title.clone(), describe_context(witness, &operations));
            finding.operations = cited(witness)
                .into_iter()
                .map(|index| index as u64)
                .collect();
            findings.push(finding);
            (Verdict::Violated, Exit::Violated, title)
        }
    };
    let check = CheckReport {
        guarantee: Guarantee::Linearizable,
        verdict,
        engine: String::new(),
        summary,
        rest: None,
        findings,
        findings_omitted: 0,
        coverage: Default::default(),
        figures: Vec::new(),
    };
    super::History {
        file: "a history".to_owned(),
        format: "Rust values",
        model: std::any::type_name::<M>(),
        build: concat!("gauntlet ", env!("CARGO_PKG_VERSION")),
        command: None,
        verdict,
        exit,
        checks: vec![check],
        cut: None,
        lines_read: None,
        inspect_command: None,
        has_client_dirs: false,
        places: Default::default(),
        records: Default::default(),
        operations,
    }
}

/// The start of a value's `Debug` text. Formatting stops at the limit.
fn debug(value: &impl Debug, bytes_max: usize) -> String {
    let mut limited = LimitedText {
        text: String::new(),
        bytes_max,
    };
    if write!(limited, "{value:?}").is_err() {
        limited.text.push('…');
    }
    limited.text
}

struct LimitedText {
    text: String,
    bytes_max: usize,
}

impl fmt::Write for LimitedText {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for char in text.chars() {
            if self.text.len() >= self.bytes_max {
                return Err(fmt::Error);
            }
            self.text.push(char);
        }
        Ok(())
    }
}
