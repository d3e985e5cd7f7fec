//! The types of history that an imported file can contain.

use std::collections::HashMap;
use std::fmt;

use super::edn::Form;
use super::{EtcdHistory, ImportError, Position};
use linearizability::Operation;
use linearizability::models::{
    Access, CasRegisterOp, KeyValueOp, MutexOp, QueueOp, SetOp, VersionedOp,
};

#[derive(Clone, Debug, PartialEq)]
pub enum History {
    /// Registers: reads, writes, compare-and-set.
    Registers(Objects<CasRegisterOp>),
    /// Registers that count their writes, as etcd's keys do.
    VersionedRegisters(Objects<VersionedOp>),
    MultiRegisters(Objects<Vec<Access>>),
    KeyValue(Objects<KeyValueOp>),
    Sets(Objects<SetOp>),
    Queues(Objects<QueueOp>),
    Mutexes(Objects<MutexOp>),
    ListAppend(Transactions),
    Etcd(EtcdHistory),
}

/// A history of one or more objects of one kind, which are independent of each other.
#[derive(Clone, Debug, PartialEq)]
pub struct Objects<Op> {
    /// The operations, in call order. Times are the ranks of events in the file.
    pub operations: Vec<Operation<Op>>,
    pub origins: Vec<Origin>,
    /// Each operation's object, as an index into `names`.
    pub objects: Vec<u32>,
    /// The objects' names, in order of first appearance. If the history has only one object, its name may be `None`.
    pub names: Vec<Option<Atom>>,
    pub values: Values,
    /// The number of operations left out because they failed or carry no information.
    pub left_out: u64,
    /// Set if the file is truncated, which makes this a prefix of a history.
    pub cut: Option<ImportError>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    pub process: u64,
    /// The line of the operation's invocation, counted from 1.
    pub call: u64,
    /// The line of the operation's completion, if it completed.
    pub ret: Option<u64>,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ret {
            Some(ret) if ret != self.call => write!(f, "lines {} and {ret}", self.call),
            _ => write!(f, "line {}", self.call),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Atom {
    Int(i64),
    Text(String),
    /// A keyword, without its colon.
    Keyword(String),
    /// Any other atom, verbatim: a symbol, or a number that is not a 64-bit integer.
    Symbol(String),
}

impl Atom {
    pub(super) fn of(form: &Form, place: Position) -> Result<Self, ImportError> {
        match form {
            Form::Int(number) => Ok(Self::Int(*number)),
            Form::String(text) => Ok(Self::Text(text.clone())),
            Form::Keyword(name) => Ok(Self::Keyword(name.clone())),
            Form::Symbol(text) => Ok(Self::Symbol(text.clone())),
            Form::Bool(value) => Ok(Self::Symbol(value.to_string())),
            _ => Err(place.error("expected a number, string or keyword")),
        }
    }
}

impl fmt::Display for Atom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Int(number) => write!(f, "{number}"),
            Self::Text(text) => {
                f.write_str("\"")?;
                for c in text.chars() {
                    match c {
                        '"' | '\\' => write!(f, "\\{c}")?,
                        '\n' => f.write_str("\\n")?,
                        '\r' => f.write_str("\\r")?,
                        '\t' => f.write_str("\\t")?,
                        c => write!(f, "{c}")?,
                    }
                }
                f.write_str("\"")
            }
            Self::Keyword(name) => write!(f, ":{name}"),
            Self::Symbol(text) => f.write_str(text),
        }
    }
}

/// Maps non-integer values to integers, since models only handle integers. The assigned numbers count up
/// from `i64::MIN`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Values {
    atoms: Vec<Atom>,
    numbers: HashMap<Atom, i64>,
    /// For a value that a read of a set returned twice, the number of its second copy.
    second_copies: HashMap<i64, i64>,
}

/// The smallest integer that represents itself. The 2^32 below it are reserved for non-integer values.
pub(super) const SMALLEST_INT: i64 = i64::MIN + (1 << 32);

impl Values {
    /// Returns the integer that stands for this value in the checker.
    pub(super) fn number(&mut self, form: &Form, place: Position) -> Result<i64, ImportError> {
        match Atom::of(form, place)? {
            Atom::Int(number) if number < SMALLEST_INT => {
                Err(place.error(format!("{number} is below the smallest supported integer")))
            }
            Atom::Int(number) => Ok(number),
            atom => Ok(self.intern(atom)),
        }
    }

    pub(super) fn intern(&mut self, atom: Atom) -> i64 {
        if let Some(number) = self.numbers.get(&atom) {
            return *number;
        }
        let number = self.push(atom.clone());
        self.numbers.insert(atom, number);
        number
    }

    fn push(&mut self, atom: Atom) -> i64 {
        let number = i64::MIN.saturating_add_unsigned(self.atoms.len() as u64);
        self.atoms.push(atom);
        number
    }

    /// Another number that prints as the same value. No operation can write it, so a read that has it is a violation.
    pub(super) fn second_copy(&mut self, number: i64) -> i64 {
        if let Some(copy) = self.second_copies.get(&number) {
            return *copy;
        }
        let copy = self.push(self.atom(number));
        self.second_copies.insert(number, copy);
        copy
    }

    pub(super) fn is_second_copy(&self, number: i64) -> bool {
        self.second_copies.values().any(|copy| *copy == number)
    }

    pub fn atom(&self, number: i64) -> Atom {
        usize::try_from(number.wrapping_sub(i64::MIN).cast_unsigned())
            .ok()
            .and_then(|index| self.atoms.get(index))
            .cloned()
            .unwrap_or(Atom::Int(number))
    }
}

impl History {
    /// The name of the object type, as used by `--model`.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Registers(_) => "cas-register",
            Self::VersionedRegisters(_) => "versioned-register",
            Self::MultiRegisters(_) => "multi-register",
            Self::KeyValue(_) => "kv-append",
            Self::Sets(_) => "set",
            Self::Queues(_) => "queue",
            Self::Mutexes(_) => "mutex",
            Self::ListAppend(_) => "list-append",
            Self::Etcd(_) => "etcd",
        }
    }

    pub fn len(&self) -> usize {
        match self {
            Self::Registers(all) => all.operations.len(),
            Self::VersionedRegisters(all) => all.operations.len(),
            Self::MultiRegisters(all) => all.operations.len(),
            Self::KeyValue(all) => all.operations.len(),
            Self::Sets(all) => all.operations.len(),
            Self::Queues(all) => all.operations.len(),
            Self::Mutexes(all) => all.operations.len(),
            Self::ListAppend(all) => all.transactions.len(),
            Self::Etcd(all) => all.lines.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Records that the file is truncated, so that the history is only a prefix. An earlier truncation error is kept.
    pub fn mark_cut(&mut self, error: ImportError) {
        let cut = match self {
            Self::Registers(all) => &mut all.cut,
            Self::VersionedRegisters(all) => &mut all.cut,
            Self::MultiRegisters(all) => &mut all.cut,
            Self::KeyValue(all) => &mut all.cut,
            Self::Sets(all) => &mut all.cut,
            Self::Queues(all) => &mut all.cut,
            Self::Mutexes(all) => &mut all.cut,
            Self::ListAppend(all) => &mut all.cut,
            Self::Etcd(all) => &mut all.cut,
        };
        cut.get_or_insert(error);
    }

    pub fn cut(&self) -> Option<&ImportError> {
        match self {
            Self::Registers(all) => all.cut.as_ref(),
            Self::VersionedRegisters(all) => all.cut.as_ref(),
            Self::MultiRegisters(all) => all.cut.as_ref(),
            Self::KeyValue(all) => all.cut.as_ref(),
            Self::Sets(all) => all.cut.as_ref(),
            Self::Queues(all) => all.cut.as_ref(),
            Self::Mutexes(all) => all.cut.as_ref(),
            Self::ListAppend(all) => all.cut.as_ref(),
            Self::Etcd(all) => all.cut.as_ref(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub process: u64,
    /// The invocation time, as a rank among the file's events.
    pub call: u64,
    /// The completion time, as a rank; `None` if it never completed.
    pub ret: Option<u64>,
    pub outcome: TransactionOutcome,
    /// The transaction's operations. Reads have values only if it succeeded.
    pub ops: Vec<MicroOp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionOutcome {
    Ok,
    Fail,
    Info,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MicroOp {
    Append {
        key: Atom,
        value: Atom,
    },
    Read {
        key: Atom,
        /// The list's elements, or `None` if unknown. A missing list reads as empty.
        values: Option<Vec<Atom>>,
    },
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Transactions {
    pub transactions: Vec<Transaction>,
    pub origins: Vec<Origin>,
    /// Set if the file is truncated, which makes this a prefix of a history.
    pub cut: Option<ImportError>,
}
