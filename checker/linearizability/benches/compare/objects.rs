//! The simulated objects, each with its workload and its anomaly.

use std::collections::{BTreeSet, HashMap, VecDeque};

use linearizability::models::{CasRegisterOp, KeyValueOp, MutexOp, QueueOp, SetOp, Value};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

use crate::cases::Workload;
use crate::generate::{Object, Record, last_before};

pub(crate) struct Register {
    pub(crate) workload: Workload,
    pub(crate) value: Value,
}

impl Object for Register {
    type Op = CasRegisterOp;

    fn request(&mut self, rng: &mut ChaCha8Rng, _: usize, number: i64) -> Self::Op {
        let (from, to) = match self.workload {
            Workload::Unique => (None, Some(number)),
            Workload::UniqueCas => (self.value, Some(number)),
            _ => (Some(rng.random_range(0..5)), Some(rng.random_range(0..5))),
        };
        let kinds = if from.is_some() { 3 } else { 2 };
        match rng.random_range(0..kinds) {
            0 => CasRegisterOp::Read(None),
            1 => CasRegisterOp::Write(to),
            _ => CasRegisterOp::Cas {
                from,
                to,
                done: None,
            },
        }
    }

    fn execute(&mut self, _: usize, op: &Self::Op) -> Option<Self::Op> {
        match *op {
            CasRegisterOp::Read(_) => Some(CasRegisterOp::Read(self.value)),
            CasRegisterOp::Write(value) => {
                self.value = value;
                Some(*op)
            }
            CasRegisterOp::Cas { from, to, .. } if from == self.value => {
                self.value = to;
                Some(CasRegisterOp::Cas {
                    from,
                    to,
                    done: Some(true),
                })
            }
            CasRegisterOp::Cas { .. } => None,
        }
    }

    /// A read finds the register empty, or is stale.
    fn falsify(&self, earlier: &[Record<Self::Op>], record: &Record<Self::Op>) -> Option<Self::Op> {
        let is_read = |op: &Self::Op| matches!(op, CasRegisterOp::Read(_));
        let write = last_before(earlier, record, |op| matches!(op, CasRegisterOp::Write(_)))?;
        let wrong = match self.workload {
            Workload::Cas => CasRegisterOp::Read(None),
            _ => last_before(earlier, write, is_read)?.operation.op,
        };
        (is_read(&record.operation.op) && wrong != record.operation.op).then_some(wrong)
    }
}

pub(crate) struct KeyValue {
    pub(crate) workload: Workload,
    pub(crate) values: HashMap<String, String>,
}

impl Object for KeyValue {
    type Op = KeyValueOp;

    fn request(&mut self, rng: &mut ChaCha8Rng, client: usize, number: i64) -> Self::Op {
        let key = rng.random_range(0..5).to_string();
        let value = match self.workload {
            Workload::KvPlain => format!("{number},"),
            _ => format!("x {client} {number} y"),
        };
        match rng.random_range(0..100) {
            0..45 => KeyValueOp::Get {
                key,
                value: String::new(),
            },
            45..95 => KeyValueOp::Append { key, value },
            _ => KeyValueOp::Put { key, value },
        }
    }

    fn execute(&mut self, _: usize, op: &Self::Op) -> Option<Self::Op> {
        let stored = self.values.entry(op.key().to_owned()).or_default();
        let mut op = op.clone();
        match &mut op {
            KeyValueOp::Get { value, .. } => value.clone_from(stored),
            KeyValueOp::Put { value, .. } => stored.clone_from(value),
            KeyValueOp::Append { value, .. } => stored.push_str(value),
        }
        Some(op)
    }

    /// A read is stale.
    fn falsify(&self, earlier: &[Record<Self::Op>], record: &Record<Self::Op>) -> Option<Self::Op> {
        let is_read = |op: &Self::Op| matches!(op, KeyValueOp::Get { .. });
        let right = &record.operation.op;
        let write = last_before(earlier, record, |op| {
            op.key() == right.key() && !is_read(op)
        })?;
        let read = last_before(earlier, write, |op| op.key() == right.key() && is_read(op))?;
        (is_read(right) && read.operation.op != *right).then(|| read.operation.op.clone())
    }
}

#[derive(Default)]
pub(crate) struct Mutex {
    is_held: bool,
    /// The holder, until it sends its release.
    holder: Option<usize>,
}

impl Object for Mutex {
    type Op = MutexOp;

    fn request(&mut self, _: &mut ChaCha8Rng, client: usize, _: i64) -> Self::Op {
        match self.holder.take_if(|holder| *holder == client) {
            Some(_) => MutexOp::Release,
            None => MutexOp::Acquire,
        }
    }

    fn execute(&mut self, client: usize, op: &Self::Op) -> Option<Self::Op> {
        match op {
            MutexOp::Acquire if self.is_held => return None,
            MutexOp::Acquire => {
                self.is_held = true;
                self.holder = Some(client);
            }
            MutexOp::Release => self.is_held = false,
        }
        Some(*op)
    }

    /// A second client acquires the mutex.
    fn falsify(&self, _: &[Record<Self::Op>], record: &Record<Self::Op>) -> Option<Self::Op> {
        record.has_failed.then_some(MutexOp::Acquire)
    }

    /// After a lost release, nothing more would succeed.
    fn may_lose(&self, op: &Self::Op) -> bool {
        *op == MutexOp::Acquire
    }
}

#[derive(Default)]
pub(crate) struct Queue(VecDeque<i64>);

impl Object for Queue {
    type Op = QueueOp;

    fn request(&mut self, rng: &mut ChaCha8Rng, _: usize, number: i64) -> Self::Op {
        if rng.random_bool(0.5) {
            QueueOp::Enqueue(number)
        } else {
            QueueOp::DequeueUnknown
        }
    }

    fn execute(&mut self, _: usize, op: &Self::Op) -> Option<Self::Op> {
        if let QueueOp::Enqueue(value) = *op {
            self.0.push_back(value);
            return Some(*op);
        }
        Some(
            self.0
                .pop_front()
                .map_or(QueueOp::DequeueEmpty, QueueOp::Dequeue),
        )
    }

    /// A value is dequeued twice.
    fn falsify(&self, earlier: &[Record<Self::Op>], record: &Record<Self::Op>) -> Option<Self::Op> {
        let is_dequeue = |op: &Self::Op| matches!(op, QueueOp::Dequeue(_));
        let first = last_before(earlier, record, is_dequeue)?;
        is_dequeue(&record.operation.op).then_some(first.operation.op)
    }
}

pub(crate) struct Set {
    pub(crate) workload: Workload,
    pub(crate) elements: BTreeSet<i64>,
}

impl Object for Set {
    type Op = SetOp;

    fn request(&mut self, rng: &mut ChaCha8Rng, _: usize, number: i64) -> Self::Op {
        if self.workload == Workload::Set && rng.random_bool(0.1) {
            SetOp::Read(BTreeSet::new())
        } else {
            SetOp::Add(number)
        }
    }

    fn execute(&mut self, _: usize, op: &Self::Op) -> Option<Self::Op> {
        if let SetOp::Add(element) = *op {
            self.elements.insert(element);
            return Some(op.clone());
        }
        Some(SetOp::Read(self.elements.clone()))
    }

    /// A read lacks an acknowledged element.
    fn falsify(&self, earlier: &[Record<Self::Op>], record: &Record<Self::Op>) -> Option<Self::Op> {
        let add = last_before(earlier, record, |op| matches!(op, SetOp::Add(_)))?;
        match (&add.operation.op, &record.operation.op) {
            (SetOp::Add(lost), SetOp::Read(elements)) => {
                Some(SetOp::Read(elements - &BTreeSet::from([*lost])))
            }
            _ => None,
        }
    }

    fn final_read(&self) -> Option<Self::Op> {
        Some(SetOp::Read(self.elements.clone()))
    }
}
