//! Decides one key that is put, appended to and read, if each read splits into written values in only one way.
//!
//! The key is then a [register](super::register) that holds its latest write. An append that a read shows is a
//! compare-and-set from the write before it. Any other append acts like a put, since no read follows it before the next put.

use std::collections::{BTreeSet, HashMap};

use super::register::{self, Access, Effect};
use super::{Anomaly, Decision, Refutation, Subject};
use crate::Operation;
use crate::models::{KeyValueOp, Value};
use crate::tables::BuildFastHasher;

struct Writes<'a> {
    /// The puts and the appends by their value. `None` stands for several.
    puts: HashMap<&'a [u8], Option<usize>, BuildFastHasher>,
    appends: HashMap<&'a [u8], Option<usize>, BuildFastHasher>,
    lengths: BTreeSet<usize>,
}

/// The ways in which the beginning of a read consists of written values.
#[derive(Clone, Copy, PartialEq)]
enum Split {
    Impossible,
    Empty,
    EndsWith(usize),
    Ambiguous,
}

impl<'a> Writes<'a> {
    fn of(operations: &[&'a Operation<KeyValueOp>]) -> Self {
        let mut writes = Self {
            puts: HashMap::default(),
            appends: HashMap::default(),
            lengths: BTreeSet::new(),
        };
        for (number, operation) in operations.iter().enumerate() {
            let (table, value) = match &operation.op {
                KeyValueOp::Get { .. } => continue,
                KeyValueOp::Put { value, .. } => (&mut writes.puts, value),
                KeyValueOp::Append { value, .. } => (&mut writes.appends, value),
            };
            table
                .entry(value.as_bytes())
                .and_modify(|other| *other = None)
                .or_insert(Some(number));
            writes.lengths.insert(value.len());
        }
        writes
    }

    /// Splits each prefix of a text, by its length.
    fn split(&self, text: &[u8]) -> Vec<Split> {
        let mut splits = vec![Split::Impossible; text.len() + 1];
        splits[0] = Split::Empty;
        for from in 0..text.len() {
            if splits[from] == Split::Impossible {
                continue;
            }
            for end in self
                .lengths
                .range(..=text.len() - from)
                .map(|length| from + length)
            {
                let part = &text[from..end];
                let put = if from == 0 { self.puts.get(part) } else { None };
                for write in put.into_iter().chain(self.appends.get(part)) {
                    let is_only_way =
                        splits[end] == Split::Impossible && splits[from] != Split::Ambiguous;
                    splits[end] = match write {
                        Some(number) if is_only_way => Split::EndsWith(*number),
                        _ => Split::Ambiguous,
                    };
                }
            }
        }
        splits
    }
}

impl Split {
    fn last_write(self) -> Value {
        match self {
            Self::EndsWith(number) => Some(number as i64),
            _ => None,
        }
    }
}

/// All operations must be on one key, which starts empty.
pub(crate) fn decide(operations: &[&Operation<KeyValueOp>]) -> Option<Decision> {
    let writes = Writes::of(operations);
    // No read shows where an empty value went.
    if writes.lengths.contains(&0) {
        return None;
    }
    let text_of = |number: usize| operations[number].op.value();
    let refuted = |text: &str, refutation| {
        let subject = Subject::Text(text.to_owned());
        Some(Decision::Refuted(Refutation {
            subject,
            ..refutation
        }))
    };
    let as_put = |(number, operation): (i64, &&Operation<KeyValueOp>)| Access {
        effect: Effect::Write(Some(number)),
        call: operation.call,
        ret: operation.ret,
    };
    let mut accesses: Vec<_> = (0..).zip(operations).map(as_put).collect();
    // For each append, the first read that shows it.
    let mut shown_by = vec![None; operations.len()];
    for (read, operation) in operations.iter().enumerate() {
        let (KeyValueOp::Get { value, .. }, Some(_)) = (&operation.op, operation.ret) else {
            continue;
        };
        let splits = writes.split(value.as_bytes());
        let mut end = value.len();
        match splits[end] {
            Split::Ambiguous => return None,
            Split::Impossible => {
                let known = splits
                    .iter()
                    .rposition(|split| *split != Split::Impossible)?;
                return refuted(
                    &value[known..],
                    Refutation::new(Anomaly::Unwritten, None, [read]),
                );
            }
            split => accesses[read].effect = Effect::Read(split.last_write()),
        }
        while let Split::EndsWith(write) = splits[end]
            && let KeyValueOp::Append {
                value: appended, ..
            } = &operations[write].op
        {
            end -= appended.len();
            let from = splits[end].last_write();
            let first = *shown_by[write].get_or_insert(read);
            if accesses[write]
                .required()
                .is_some_and(|other| other != from)
            {
                let is_repeated = splits
                    .iter()
                    .filter(|split| **split == Split::EndsWith(write))
                    .count()
                    > 1;
                let anomaly = if is_repeated {
                    Anomaly::Duplicated
                } else {
                    Anomaly::Reordered
                };
                return refuted(appended, Refutation::new(anomaly, None, [first, read]));
            }
            accesses[write].effect = Effect::Replace {
                from,
                to: Some(write as i64),
            };
        }
    }
    let mut refutation = match register::decide(None, &accesses)? {
        Decision::Refuted(refutation) => refutation,
        order @ Decision::Order(_) => return Some(order),
    };
    let reads: Vec<_> = refutation
        .cited
        .iter()
        .filter_map(|number| shown_by[*number])
        .collect();
    refutation.cited.extend(reads);
    match refutation.subject {
        Subject::Value(Some(write)) => refuted(text_of(write as usize), refutation),
        _ => Some(Decision::Refuted(refutation)),
    }
}
