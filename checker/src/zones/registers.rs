//! Passes the operations on each key to the library's method for registers, and turns its refutations into proofs.

use std::collections::HashMap;
use std::hash::Hash;

use linearizability::models::{Register, RegisterOp};
use linearizability::{Anomaly, Decision, Model as _, Refutation};
use rustc_hash::FxBuildHasher;

use super::{Checked, Contradiction, Figures, Kind, Operation, Outcome, Violation};

/// Checks operations on any number of registers, in any order.
///
/// The check is exact for a register if every value read from it was written only once. Other registers are skipped
/// and counted.
pub fn check<K: Eq + Hash, V: Eq + Hash>(operations: &[Operation<K, V>]) -> Checked {
    let mut numbers: HashMap<&K, usize, FxBuildHasher> = HashMap::default();
    let mut registers: Vec<Vec<usize>> = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        let number = *numbers.entry(&operation.key).or_insert(registers.len());
        if number == registers.len() {
            registers.push(Vec::new());
        }
        registers[number].push(index);
    }
    let mut figures = Figures::default();
    let mut witnesses = Vec::new();
    for indexes in registers {
        let history = RegisterHistory::new(indexes.iter().map(|index| &operations[*index]));
        if let Some(mut violation) = history.check(&mut figures) {
            for position in &mut violation.operations {
                *position = indexes[*position];
            }
            witnesses.push(violation);
        }
    }
    let outcome = if witnesses.is_empty() {
        Outcome::Holds
    } else {
        Outcome::Violated { witnesses }
    };
    Checked { outcome, figures }
}

/// The operations on one key. Their values are indexes into `values`.
struct RegisterHistory {
    operations: Vec<linearizability::Operation<RegisterOp>>,
    values: Vec<ValueUse>,
}

#[derive(Clone, Copy, Default)]
struct ValueUse {
    /// The position of the value's first write.
    first_write: Option<u32>,
    is_rewritten: bool,
    /// Whether a read has returned the value.
    is_seen: bool,
}

impl RegisterHistory {
    /// Visits each operation only once, since those of one key are scattered in memory.
    fn new<'a, K: 'a, V: Eq + Hash + 'a>(
        operations: impl ExactSizeIterator<Item = &'a Operation<K, V>>,
    ) -> Self {
        let mut numbers = HashMap::with_capacity_and_hasher(operations.len() / 2, FxBuildHasher);
        let mut values: Vec<ValueUse> = Vec::with_capacity(operations.len() / 2);
        let mut numbered = Vec::with_capacity(operations.len());
        for (position, operation) in (0..).zip(operations) {
            let mut number = |value| {
                *numbers.entry(value).or_insert_with(|| {
                    values.push(ValueUse::default());
                    values.len() - 1
                })
            };
            let op = match &operation.kind {
                Kind::Write(value) => {
                    let number = number(value);
                    let value = &mut values[number];
                    value.is_rewritten = *value.first_write.get_or_insert(position) != position;
                    RegisterOp::Write(Some(number as i64))
                }
                Kind::Read(Some(value)) => {
                    let number = number(value);
                    values[number].is_seen |= operation.ret.is_some();
                    RegisterOp::Read(Some(number as i64))
                }
                Kind::Read(None) => RegisterOp::Read(None),
            };
            numbered.push(linearizability::Operation {
                op,
                call: operation.call,
                ret: operation.ret,
            });
        }
        Self {
            operations: numbered,
            values,
        }
    }

    /// The uses of the value that an operation has read or written.
    fn value(&self, position: usize) -> ValueUse {
        let (RegisterOp::Read(value) | RegisterOp::Write(value)) = self.operations[position].op;
        value.map_or_else(ValueUse::default, |number| self.values[number as usize])
    }

    fn is_read(&self, position: usize) -> bool {
        matches!(self.operations[position].op, RegisterOp::Read(_))
    }

    fn check(&self, figures: &mut Figures) -> Option<Violation> {
        let count = self.operations.len();
        let mut values = self.values.iter();
        if values.any(|value| value.is_rewritten && value.is_seen) {
            figures.keys_skipped += 1;
            figures.operations_skipped += count as u64;
            return None;
        }
        figures.keys += 1;
        for (position, operation) in self.operations.iter().enumerate() {
            if operation.ret.is_some() {
                figures.operations += 1;
            } else if self.is_read(position) {
                figures.reads_dropped += 1;
            } else if self.value(position).is_seen {
                figures.operations += 1;
            } else {
                figures.writes_dropped += 1;
            }
        }
        Some(self.prove(self.refute(0..count)?))
    }

    fn refute(&self, positions: impl Iterator<Item = usize>) -> Option<Refutation> {
        let operations: Vec<_> = positions
            .map(|position| &self.operations[position])
            .collect();
        match Register.decide(&None, &operations) {
            Some(Decision::Order(_)) => None,
            Some(Decision::Refuted(refutation)) => Some(refutation),
            None => unreachable!("each value that was read has at most one write"),
        }
    }

    /// Adds the writes of the values that a refutation cites, so that the operations are a violation by themselves.
    fn prove(&self, refutation: Refutation) -> Violation {
        let mut operations = refutation.cited;
        let reads = operations
            .iter()
            .filter(|position| self.is_read(**position));
        let writes = reads.filter_map(|read| self.value(*read).first_write);
        let writes: Vec<_> = writes.map(|write| write as usize).collect();
        let contradiction = match refutation.anomaly {
            Anomaly::Unwritten if writes.is_empty() => Contradiction::NeverWritten,
            Anomaly::Unwritten => Contradiction::BeforeItsWrite,
            Anomaly::Missing => Contradiction::InitialAgain,
            _ => Contradiction::CameBack,
        };
        operations.extend(writes);
        operations.sort_unstable_by_key(|position| (self.operations[*position].call, *position));
        operations.dedup();
        // A read may show only what its write shows already.
        for position in operations.clone().into_iter().rev() {
            let mut rest = operations.clone();
            rest.retain(|other| *other != position);
            if self.is_read(position) && self.refute(rest.iter().copied()).is_some() {
                operations = rest;
            }
        }
        Violation {
            contradiction,
            operations,
        }
    }
}
