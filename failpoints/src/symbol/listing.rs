//! Finds the source lines of a function that another build lacks.
//!
//! A line is represented by the set of its [`Operation`]s, and the lines of both builds are aligned like text, so
//! their numbers do not matter. Functions that are inlined into matching lines are compared in the same way.

use std::collections::{BTreeMap, BTreeSet};

use iced_x86::{Decoder, DecoderOptions, FlowControl, Instruction};
use similar::{Algorithm, DiffTag, capture_diff_slices};

use super::Function;
use super::flow::FlowGraph;
use super::operation::{Operation, Precision, unnumbered};
use super::source::{SourceLine, SourceMap};

/// The maximum number of instructions between a call and the check of its error.
const CHECK_DISTANCE_MAX: usize = 24;

/// A function's instructions, grouped by source line.
#[derive(Debug)]
pub struct Listing<'a> {
    source: SourceMap<'a>,
    code: Vec<Instruction>,
    graph: FlowGraph,
    lines: Lines<'a>,
}

type Lines<'a> = BTreeMap<SourceLine<'a>, LineCode<'a>>;

#[derive(Debug, Default)]
struct LineCode<'a> {
    /// The line's operations, each with the index of its instruction, in ascending order.
    operations: Vec<(usize, Operation<'a>)>,
    inlined: Lines<'a>,
}

/// A source line whose code the other build lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedLine<'a> {
    pub source: SourceLine<'a>,
    /// One address in each basic block that has changed code of this line.
    pub addresses: Vec<u64>,
    /// The addresses of the nearest branches that lead to the line.
    pub guards: Vec<u64>,
}

/// A call whose result is compared with nil, as an error is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedCall<'a> {
    pub address: u64,
    /// `None` for a call through an interface or a closure.
    pub callee: Option<Function<'a>>,
    /// The addresses that run only if the result is not nil.
    pub error_path: BTreeSet<u64>,
}

/// The first element of a function's import path, such as `go.etcd.io` or `main`.
pub fn import_root(function: &str) -> &str {
    let path = function.split(['(', '[']).next().unwrap_or_default();
    path.split_once('/')
        .or(path.split_once('.'))
        .map_or(path, |(root, _)| root)
}

/// The instructions of a function that returns before its first branch. In a patched binary, the bytes after them
/// need not be whole instructions.
fn straight_code(bytes: &[u8], entry: u64) -> Option<Vec<Instruction>> {
    let mut code = Vec::new();
    for instruction in Decoder::with_ip(64, bytes, entry, DecoderOptions::NONE) {
        code.push(instruction);
        match instruction.flow_control() {
            FlowControl::Next => {}
            FlowControl::Return => return Some(code),
            _ => break,
        }
    }
    None
}

/// Adds an operation to the innermost line of `stack` that is not in a library. The calling lines get a call.
fn insert<'a>(
    lines: &mut Lines<'a>,
    stack: &[SourceLine<'a>],
    index: usize,
    operation: Operation<'a>,
) {
    let [outer, inner @ ..] = stack else { return };
    let line = lines.entry(*outer).or_default();
    if let Some(callee) = inner.first() {
        line.operations
            .push((index, Operation::Function(unnumbered(callee.function))));
        if import_root(callee.function) == import_root(outer.function) {
            return insert(&mut line.inlined, inner, index, operation);
        }
    }
    line.operations.push((index, operation));
}

fn fingerprints<'a>(lines: &Lines<'a>) -> Vec<BTreeSet<Operation<'a>>> {
    let fingerprint = |line: &LineCode<'a>| {
        line.operations
            .iter()
            .map(|(_, operation)| *operation)
            .collect()
    };
    lines.values().map(fingerprint).collect()
}

impl<'a> Listing<'a> {
    /// `None` if the function cannot be decoded or has no line table.
    pub fn of(source: SourceMap<'a>, function: Function<'a>, precision: Precision) -> Option<Self> {
        let symbols = source.symbols;
        let code = straight_code(symbols.code(function), function.entry)
            .or_else(|| symbols.decode(function).ok())?;
        let locate = source.locator(function)?;
        let mut lines = Lines::new();
        for (index, instruction) in code.iter().enumerate() {
            if let Some(operation) = Operation::of(symbols, &code, index, precision)
                && let Some(stack) = locate(instruction.ip())
            {
                insert(&mut lines, &stack, index, operation);
            }
        }
        let graph = FlowGraph::of(&code);
        Some(Self {
            source,
            code,
            graph,
            lines,
        })
    }

    /// The lines that the function's counterpart in another build lacks; all lines if it has no counterpart.
    pub fn lines_missing_from(&self, other: Option<&Self>) -> Vec<ChangedLine<'a>> {
        self.diff(
            &self.lines,
            other.map_or(&Lines::new(), |other| &other.lines),
        )
    }

    /// All lines of the inlined functions whose names are `is_wanted`.
    pub fn inlined_lines(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<ChangedLine<'a>> {
        let mut found = Vec::new();
        let mut callers: Vec<_> = self.lines.values().collect();
        while let Some(caller) = callers.pop() {
            for (source, line) in &caller.inlined {
                if is_wanted(source.function) {
                    found.push(self.changed_line(*source, line, &[]));
                }
                callers.push(line);
            }
        }
        found
    }

    fn diff(&self, lines: &Lines<'a>, others: &Lines<'a>) -> Vec<ChangedLine<'a>> {
        let (prints, other_prints) = (fingerprints(lines), fingerprints(others));
        let (lines, others) = (Vec::from_iter(lines), Vec::from_iter(others.values()));
        let mut changed = Vec::new();
        for hunk in capture_diff_slices(Algorithm::Myers, &prints, &other_prints) {
            let (tag, range, other_range) = hunk.as_tag_tuple();
            let lines = lines.get(range).unwrap_or_default().iter();
            if tag == DiffTag::Equal {
                for ((_, line), other) in lines.zip(&others[other_range]) {
                    changed.extend(self.diff(&line.inlined, &other.inlined));
                }
            } else {
                let replaced = other_prints.get(other_range).unwrap_or_default();
                changed.extend(
                    lines.map(|(source, line)| self.changed_line(**source, line, replaced)),
                );
            }
        }
        changed
    }

    /// Locates the operations that a line adds to the lines that it replaces, or all of them if it adds none.
    fn changed_line(
        &self,
        source: SourceLine<'a>,
        line: &LineCode<'a>,
        replaced: &[BTreeSet<Operation<'a>>],
    ) -> ChangedLine<'a> {
        let is_new = |operation| !replaced.iter().any(|old| old.contains(operation));
        let adds_none = !line
            .operations
            .iter()
            .any(|(_, operation)| is_new(operation));
        let operations = line
            .operations
            .iter()
            .filter(|(_, operation)| adds_none || is_new(operation));
        let mut indexes = Vec::from_iter(operations.map(|(index, _)| *index));
        indexes.dedup_by(|later, kept| {
            !(*kept + 1..=*later).any(|index| self.graph.starts_block(index))
        });
        let guards = indexes
            .iter()
            .take(1)
            .flat_map(|first| self.graph.guards(*first));
        ChangedLine {
            source,
            guards: guards.map(|index| self.code[index].ip()).collect(),
            addresses: indexes.iter().map(|index| self.code[*index].ip()).collect(),
        }
    }

    pub fn checked_calls(&self) -> Vec<CheckedCall<'a>> {
        let symbols = self.source.symbols;
        let is_call = |instruction: &&Instruction| {
            instruction.flow_control() == FlowControl::IndirectCall
                || symbols
                    .callee(instruction)
                    .is_some_and(|callee| import_root(callee.name) != "runtime")
        };
        let checked_by = |branch| {
            let path = self.graph.non_nil_path(&self.code, branch)?;
            let earlier = self.graph.before(branch).take(CHECK_DISTANCE_MAX);
            let call = earlier.map(|index| &self.code[index]).find(is_call)?;
            Some(CheckedCall {
                address: call.ip(),
                callee: symbols.callee(call),
                error_path: path.iter().map(|index| self.code[*index].ip()).collect(),
            })
        };
        (0..self.code.len()).filter_map(checked_by).collect()
    }
}
