//! Describes operations and states for reports.

use std::collections::BTreeSet;

use crate::import::Values;
use linearizability::models::{
    CasRegister, CasRegisterOp, KeyValue, KeyValueOp, MultiRegister, Mutex, MutexOp, Queue,
    QueueOp, Set, SetOp, Value, VersionedOp, VersionedRegister,
};
use linearizability::{Model, StartingAt};

/// The maximum number of characters that a report shows from the end of a value.
const CHARS_MAX: usize = 60;
const ELEMENTS_MAX: usize = 12;

/// A model whose operations can be described.
pub(super) trait Describe: Model {
    const OBJECT: &'static str;

    /// Describes what a process did or, if the result is unknown, what it requested.
    fn describe(op: &Self::Op, is_known: bool, values: &Values) -> String;

    fn state(state: &Self::State, values: &Values) -> String;

    /// Like [`state`](Self::state), but of a large state it shows the part that `op` reads or changes.
    fn state_for(&self, state: &Self::State, _op: &Self::Op, values: &Values) -> String {
        Self::state(state, values)
    }
}

impl<M: Describe> Describe for StartingAt<M> {
    const OBJECT: &'static str = M::OBJECT;

    fn describe(op: &M::Op, is_known: bool, values: &Values) -> String {
        M::describe(op, is_known, values)
    }

    fn state(state: &M::State, values: &Values) -> String {
        M::state(state, values)
    }
}

fn value(value: Value, values: &Values) -> String {
    match value {
        None => "nothing".to_owned(),
        Some(number) => values.atom(number).to_string(),
    }
}

fn elements<'a>(all: impl ExactSizeIterator<Item = &'a i64>, values: &Values) -> String {
    let count = all.len();
    let mut listed: Vec<_> = all
        .take(ELEMENTS_MAX)
        .map(|element| values.atom(*element).to_string())
        .collect();
    if count > ELEMENTS_MAX {
        listed.push(format!("and {} more", count - ELEMENTS_MAX));
    }
    if listed.is_empty() {
        "nothing".to_owned()
    } else {
        listed.join(" ")
    }
}

/// Shortens a long text to its end, which is the part appended last.
fn shorten(text: &str) -> String {
    let count = text.chars().count();
    if count <= CHARS_MAX {
        return format!("{text:?}");
    }
    let tail: String = text.chars().skip(count - CHARS_MAX).collect();
    format!("{count} characters that end in {tail:?}")
}

impl Describe for CasRegister {
    const OBJECT: &'static str = "register";

    fn describe(op: &CasRegisterOp, is_known: bool, values: &Values) -> String {
        match *op {
            CasRegisterOp::Read(seen) => format!("read {}", value(seen, values)),
            CasRegisterOp::Write(written) if is_known => {
                format!("wrote {}", value(written, values))
            }
            CasRegisterOp::Write(written) => format!("asked to write {}", value(written, values)),
            CasRegisterOp::Cas { from, to, done } => {
                let (from, to) = (value(from, values), value(to, values));
                match done.filter(|_| is_known) {
                    Some(true) => format!("replaced {from} by {to}"),
                    Some(false) => format!("failed to replace {from} by {to}"),
                    None => format!("asked to replace {from} by {to}"),
                }
            }
        }
    }

    fn state(state: &Value, values: &Values) -> String {
        format!("the register holds {}", value(*state, values))
    }
}

impl Describe for MultiRegister {
    const OBJECT: &'static str = "set of registers";

    fn describe(op: &Self::Op, is_known: bool, values: &Values) -> String {
        let each = op.iter().map(|access| {
            let verb = match (access.is_write, is_known) {
                (false, _) => "read",
                (true, true) => "wrote",
                (true, false) => "asked to write",
            };
            format!(
                "{verb} {} = {}",
                values.atom(access.key),
                value(access.value, values)
            )
        });
        Vec::from_iter(each).join(", ")
    }

    fn state(state: &Self::State, values: &Values) -> String {
        let entry = |(key, held): (&i64, &Value)| {
            format!("{} = {}", values.atom(*key), value(*held, values))
        };
        let listed = Vec::from_iter(state.iter().take(ELEMENTS_MAX).map(entry)).join(", ");
        match state.len() {
            0 => "no register was written".to_owned(),
            1..=ELEMENTS_MAX => listed,
            _ => listed + ", …",
        }
    }

    fn state_for(&self, state: &Self::State, op: &Self::Op, values: &Values) -> String {
        let mut keys: BTreeSet<i64> = op.iter().map(|access| access.key).collect();
        if state.len() <= ELEMENTS_MAX {
            keys.extend(state.keys());
        }
        let entry = |key: &i64| {
            let held = state.get(key).unwrap_or(&self.initial);
            format!("{} = {}", values.atom(*key), value(*held, values))
        };
        let mut listed: Vec<_> = keys.iter().map(entry).collect();
        if state.keys().any(|key| !keys.contains(key)) {
            listed.push("…".to_owned());
        }
        listed.join(", ")
    }
}

impl Describe for VersionedRegister {
    const OBJECT: &'static str = "register";

    fn describe(op: &VersionedOp, is_known: bool, values: &Values) -> String {
        let (version, op) = op.parts();
        let listed = CasRegister::describe(&op, is_known, values);
        match version.filter(|_| is_known) {
            Some(version) => format!("{listed} (version {version})"),
            None => listed,
        }
    }

    fn state((version, held): &Self::State, values: &Values) -> String {
        format!("{} (version {version})", CasRegister::state(held, values))
    }
}

impl Describe for KeyValue {
    const OBJECT: &'static str = "store";

    fn describe(op: &KeyValueOp, is_known: bool, _: &Values) -> String {
        match op {
            KeyValueOp::Get { key, value } => format!("got {} from {key:?}", shorten(value)),
            KeyValueOp::Put { key, value } if is_known => {
                format!("put {} to {key:?}", shorten(value))
            }
            KeyValueOp::Put { key, value } => format!("asked to put {} to {key:?}", shorten(value)),
            KeyValueOp::Append { key, value } if is_known => {
                format!("appended {} to {key:?}", shorten(value))
            }
            KeyValueOp::Append { key, value } => {
                format!("asked to append {} to {key:?}", shorten(value))
            }
        }
    }

    fn state(state: &Self::State, _: &Values) -> String {
        let mut listed: Vec<_> = state
            .iter()
            .take(2)
            .map(|(key, value)| format!("{key:?} is {}", shorten(value)))
            .collect();
        if listed.is_empty() {
            listed.push("the store is empty".to_owned());
        }
        listed.join(" and ")
    }

    fn state_for(&self, state: &Self::State, op: &KeyValueOp, _: &Values) -> String {
        let held = state.get(op.key()).map_or("", String::as_str);
        format!("{:?} is {}", op.key(), shorten(held))
    }
}

impl Describe for Set {
    const OBJECT: &'static str = "set";

    fn describe(op: &SetOp, is_known: bool, values: &Values) -> String {
        let asked = if is_known { "" } else { "asked to " };
        match op {
            SetOp::Add(element) => {
                let add = if is_known { "added" } else { "add" };
                format!("{asked}{add} {}", values.atom(*element))
            }
            SetOp::Remove(element) => {
                let remove = if is_known { "removed" } else { "remove" };
                format!("{asked}{remove} {}", values.atom(*element))
            }
            SetOp::Contains(element, was_in) => {
                let is = if *was_in { "in" } else { "not in" };
                format!("found {} {is} the set", values.atom(*element))
            }
            SetOp::Read(all) => format!("read {}", elements(all.iter(), values)),
        }
    }

    fn state(state: &Self::State, values: &Values) -> String {
        format!("the set holds {}", elements(state.iter(), values))
    }

    fn state_for(&self, state: &Self::State, op: &SetOp, values: &Values) -> String {
        if state.len() <= ELEMENTS_MAX {
            return Self::state(state, values);
        }
        let centre = match op {
            SetOp::Add(element) | SetOp::Remove(element) | SetOp::Contains(element, _) => *element,
            SetOp::Read(read) => *read.symmetric_difference(state).next().unwrap_or(&i64::MIN),
        };
        let below = state.range(..centre).rev().take(ELEMENTS_MAX / 2);
        let above = state.range(centre..).take(ELEMENTS_MAX / 2);
        let near: BTreeSet<i64> = below.chain(above).copied().collect();
        let start = if near.first() == state.first() {
            ""
        } else {
            "… "
        };
        let end = if near.last() == state.last() {
            ""
        } else {
            " …"
        };
        let near = elements(near.iter(), values);
        format!(
            "the set holds {start}{near}{end} ({} elements)",
            state.len()
        )
    }
}

impl Describe for Queue {
    const OBJECT: &'static str = "queue";

    fn describe(op: &QueueOp, is_known: bool, values: &Values) -> String {
        match *op {
            QueueOp::Enqueue(value) if is_known => format!("enqueued {}", values.atom(value)),
            QueueOp::Enqueue(value) => format!("asked to enqueue {}", values.atom(value)),
            QueueOp::Dequeue(value) => format!("dequeued {}", values.atom(value)),
            QueueOp::DequeueEmpty => "found the queue empty".to_owned(),
            QueueOp::DequeueUnknown => "asked to dequeue".to_owned(),
        }
    }

    fn state(state: &Self::State, values: &Values) -> String {
        format!("the queue holds {}", elements(state.iter(), values))
    }

    fn state_for(&self, state: &Self::State, _: &QueueOp, values: &Values) -> String {
        let count = state.len();
        if count <= ELEMENTS_MAX {
            return Self::state(state, values);
        }
        let front = elements(state.range(..ELEMENTS_MAX / 2), values);
        let back = elements(state.range(count - ELEMENTS_MAX / 2..), values);
        format!("the queue holds {front} … {back} ({count} elements)")
    }
}

impl Describe for Mutex {
    const OBJECT: &'static str = "mutex";

    fn describe(op: &MutexOp, is_known: bool, _: &Values) -> String {
        let what = match (op, is_known) {
            (MutexOp::Acquire, true) => "acquired it",
            (MutexOp::Acquire, false) => "asked to acquire it",
            (MutexOp::Release, true) => "released it",
            (MutexOp::Release, false) => "asked to release it",
        };
        what.to_owned()
    }

    fn state(state: &bool, _: &Values) -> String {
        let state = if *state { "held" } else { "free" };
        format!("the mutex is {state}")
    }
}
