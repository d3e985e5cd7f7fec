//! Exports Jepsen's `history.edn`: one map per event, in time order.

use std::collections::{HashMap, HashSet};
use std::fmt::Write as _;
use std::io::Write;

use super::Exported;
use crate::Error;
use crate::import::{
    Atom, EtcdHistory, History, MicroOp, OTHER_VALUE, Objects, Transaction, TransactionOutcome,
};
use checker::history::{Bytes, Record};
use checker::run::OperationId;
use checker::zones::{self, Kind, Value};
use linearizability::models::{Access, CasRegisterOp, MutexOp, QueueOp, SetOp, VersionedOp};

/// Writes a history in a form that can be [imported](crate::import::jepsen_edn) again.
///
/// An etcd history is converted to one register per key by [`zones::project`]. Revisions, comparisons,
/// counts, leases and historical reads are lost. A violation in the result is also a violation in the
/// original, but not the reverse.
/// Fails if Jepsen's format cannot express the history, or the output cannot be written.
pub fn jepsen_edn(history: &History, mut out: impl Write) -> Result<Exported, Error> {
    let mut exported = Exported::default();
    let mut events = Vec::new();
    match history {
        History::Registers(all) => objects(all, &mut events, &mut exported, register),
        History::VersionedRegisters(all) => {
            objects(all, &mut events, &mut exported, versioned_register);
        }
        History::MultiRegisters(all) => objects(all, &mut events, &mut exported, |op, atom| {
            multi_register(op, atom)
        }),
        History::Sets(all) => objects(all, &mut events, &mut exported, set),
        History::Queues(all) => objects(all, &mut events, &mut exported, queue),
        History::Mutexes(all) => objects(all, &mut events, &mut exported, mutex),
        History::ListAppend(all) => {
            for transaction in &all.transactions {
                events.push(transaction_entry(transaction));
            }
        }
        History::Etcd(all) => etcd(all, &mut events, &mut exported),
        History::KeyValue(_) => {
            return Err(Error::Unfit(
                "jepsen-edn cannot express a key-value store with appends; the porcupine-kv input \
                 is already EDN"
                    .to_owned(),
            ));
        }
    }
    if events.iter().any(|w| w.ret.is_some_and(|ret| ret < w.call)) {
        return Err(Error::Unfit(
            "jepsen-edn cannot express operations that return before they are invoked: the history \
             is malformed"
                .to_owned(),
        ));
    }
    exported.operations = events.len() as u64;
    write(events, &mut out)?;
    if history.cut().is_some() {
        // End inside a form, like the source, so that this prefix is not mistaken for a whole history.
        writeln!(out, "{{ ; the source was cut short here")?;
    }
    out.flush()?;
    Ok(exported)
}

struct JepsenOp {
    process: u64,
    call: u64,
    ret: Option<u64>,
    f: &'static str,
    invoke_value: String,
    /// Jepsen's completion type: `ok`, `fail` or `info`.
    kind: &'static str,
    complete_value: String,
    error: Option<&'static str>,
}

impl JepsenOp {
    /// Creates a Jepsen operation whose invocation and completion have the same `:value`.
    fn same(f: &'static str, value: String, kind: &'static str) -> Self {
        Self::new(f, value.clone(), value, kind)
    }

    fn new(
        f: &'static str,
        invoke_value: String,
        complete_value: String,
        kind: &'static str,
    ) -> Self {
        Self {
            process: 0,
            call: 0,
            ret: None,
            f,
            invoke_value,
            kind,
            complete_value,
            error: None,
        }
    }
}

/// Writes events in time order. In Jepsen, a process never invokes again after an unknown result, so its
/// later operations get a new process number.
fn write(operations: Vec<JepsenOp>, out: &mut impl Write) -> std::io::Result<()> {
    let mut order: Vec<(u64, bool, usize)> = Vec::with_capacity(2 * operations.len());
    for (index, entry) in operations.iter().enumerate() {
        order.push((entry.call, false, index));
        if let Some(ret) = entry.ret {
            order.push((ret, true, index));
        }
    }
    // At equal times, calls sort before returns, so operations that touch are concurrent.
    order.sort_unstable();
    let mut fresh = operations.iter().map(|w| w.process + 1).max().unwrap_or(0);
    let mut aliases: HashMap<u64, u64> = HashMap::new();
    let mut busy: HashSet<u64> = HashSet::new();
    let mut processes = vec![0; operations.len()];
    for (number, (time, is_return, index)) in order.into_iter().enumerate() {
        let entry = &operations[index];
        let (kind, value) = if is_return {
            busy.remove(&processes[index]);
            if entry.kind == "info" {
                aliases.insert(entry.process, fresh);
                fresh += 1;
            }
            (entry.kind, &entry.complete_value)
        } else {
            let alias = aliases.entry(entry.process).or_insert(entry.process);
            if busy.contains(alias) {
                *alias = fresh;
                fresh += 1;
            }
            processes[index] = *alias;
            busy.insert(*alias);
            ("invoke", &entry.invoke_value)
        };
        write!(
            out,
            "{{:index {number}, :type :{kind}, :process {}, :f :{}, :value {value}, :time {time}",
            processes[index], entry.f
        )?;
        if let (true, Some(error)) = (is_return, entry.error) {
            write!(out, ", :error :{error}")?;
        }
        writeln!(out, "}}")?;
    }
    Ok(())
}

fn objects<Op>(
    all: &Objects<Op>,
    events: &mut Vec<JepsenOp>,
    exported: &mut Exported,
    entry: impl Fn(&Op, &dyn Fn(i64) -> Atom) -> JepsenOp,
) {
    exported.leave_out(
        "operations that failed or carry no information",
        all.left_out,
    );
    let atom = |number| all.values.atom(number);
    for (index, operation) in all.operations.iter().enumerate() {
        let mut entry = entry(&operation.op, &atom);
        if let Some(Some(key)) = all.names.get(all.objects[index] as usize) {
            entry.invoke_value = format!("[{key} {}]", entry.invoke_value);
            entry.complete_value = format!("[{key} {}]", entry.complete_value);
        }
        entry.process = all.origins[index].process;
        entry.call = operation.call;
        entry.ret = operation.ret;
        if operation.ret.is_none() {
            entry.kind = "info";
        }
        events.push(entry);
    }
}

fn nil_or(value: Option<i64>, atom: &dyn Fn(i64) -> Atom) -> String {
    value.map_or("nil".to_owned(), |number| atom(number).to_string())
}

fn register(op: &CasRegisterOp, atom: &dyn Fn(i64) -> Atom) -> JepsenOp {
    match *op {
        CasRegisterOp::Read(seen) => {
            JepsenOp::new("read", "nil".to_owned(), nil_or(seen, atom), "ok")
        }
        CasRegisterOp::Write(value) => JepsenOp::same("write", nil_or(value, atom), "ok"),
        CasRegisterOp::Cas { from, to, done } => {
            let value = format!("[{} {}]", nil_or(from, atom), nil_or(to, atom));
            let kind = match done {
                Some(true) => "ok",
                Some(false) => "fail",
                None => "info",
            };
            JepsenOp {
                error: (done == Some(false)).then_some(OTHER_VALUE),
                ..JepsenOp::same("cas", value, kind)
            }
        }
    }
}

fn versioned_register(op: &VersionedOp, atom: &dyn Fn(i64) -> Atom) -> JepsenOp {
    let (version, op) = op.parts();
    let entry = register(&op, atom);
    JepsenOp {
        invoke_value: format!("[nil {}]", entry.invoke_value),
        complete_value: format!("[{} {}]", nil_or(version, &Atom::Int), entry.complete_value),
        ..entry
    }
}

fn multi_register(op: &[Access], atom: &dyn Fn(i64) -> Atom) -> JepsenOp {
    let [invoke_value, complete_value] = [false, true].map(|is_completion| {
        let each = op.iter().map(|access| {
            let name = if access.is_write { "write" } else { "read" };
            let value = access.value.filter(|_| is_completion || access.is_write);
            format!("[:{name} {} {}]", atom(access.key), nil_or(value, atom))
        });
        format!("[{}]", Vec::from_iter(each).join(" "))
    });
    JepsenOp::new("txn", invoke_value, complete_value, "ok")
}

fn set(op: &SetOp, atom: &dyn Fn(i64) -> Atom) -> JepsenOp {
    match op {
        SetOp::Add(element) => JepsenOp::same("add", atom(*element).to_string(), "ok"),
        SetOp::Remove(element) => JepsenOp::same("remove", atom(*element).to_string(), "ok"),
        SetOp::Contains(element, _) => JepsenOp::same("contains", atom(*element).to_string(), "ok"),
        SetOp::Read(all) => {
            let all: Vec<_> = all.iter().map(|e| atom(*e).to_string()).collect();
            // An EDN set cannot have a duplicate.
            let has_duplicate = all.iter().collect::<HashSet<_>>().len() < all.len();
            let value = if has_duplicate {
                format!("[{}]", all.join(" "))
            } else {
                format!("#{{{}}}", all.join(" "))
            };
            JepsenOp::new("read", "nil".to_owned(), value, "ok")
        }
    }
}

fn queue(op: &QueueOp, atom: &dyn Fn(i64) -> Atom) -> JepsenOp {
    let nil = || "nil".to_owned();
    match *op {
        QueueOp::Enqueue(value) => JepsenOp::same("enqueue", atom(value).to_string(), "ok"),
        QueueOp::Dequeue(value) => JepsenOp::new("dequeue", nil(), atom(value).to_string(), "ok"),
        QueueOp::DequeueUnknown => JepsenOp::same("dequeue", nil(), "info"),
        QueueOp::DequeueEmpty => JepsenOp {
            error: Some("empty"),
            ..JepsenOp::same("dequeue", nil(), "fail")
        },
    }
}

fn mutex(op: &MutexOp, _: &dyn Fn(i64) -> Atom) -> JepsenOp {
    let f = match op {
        MutexOp::Acquire => "acquire",
        MutexOp::Release => "release",
    };
    JepsenOp::same(f, "nil".to_owned(), "ok")
}

fn transaction_entry(transaction: &Transaction) -> JepsenOp {
    let text = |is_completion: bool| {
        let mut text = String::from("[");
        for (index, op) in transaction.ops.iter().enumerate() {
            let space = if index == 0 { "" } else { " " };
            let _ = match op {
                MicroOp::Append { key, value } => write!(text, "{space}[:append {key} {value}]"),
                MicroOp::Read {
                    key,
                    values: Some(values),
                } if is_completion => {
                    let values: Vec<_> = values.iter().map(ToString::to_string).collect();
                    write!(text, "{space}[:r {key} [{}]]", values.join(" "))
                }
                MicroOp::Read { key, .. } => write!(text, "{space}[:r {key} nil]"),
            };
        }
        text + "]"
    };
    let kind = match transaction.outcome {
        TransactionOutcome::Ok => "ok",
        TransactionOutcome::Fail => "fail",
        TransactionOutcome::Info => "info",
    };
    let is_ok = transaction.outcome == TransactionOutcome::Ok;
    JepsenOp {
        process: transaction.process,
        call: transaction.call,
        ret: transaction.ret,
        ..JepsenOp::new("txn", text(false), text(is_ok), kind)
    }
}

fn etcd(all: &EtcdHistory, events: &mut Vec<JepsenOp>, exported: &mut Exported) {
    let projection = zones::project(all.records(), &all.recorded.observations.list);
    let text = |bytes: &Bytes| Atom::Text(bytes.to_string()).to_string();
    // One request may become several operations, so each gets its own process.
    for (process, operation) in (0..).zip(&projection.operations) {
        let value = |value: Option<&Value<'_>>| match value {
            Some(Value::Put(bytes)) => text(bytes),
            Some(Value::Deleted(_)) | None => "nil".to_owned(),
        };
        let key = text(operation.key);
        let tuple = |value: String| format!("[{key} {value}]");
        let entry = match &operation.kind {
            Kind::Write(written) => JepsenOp::same("write", tuple(value(Some(written))), "ok"),
            Kind::Read(seen) => JepsenOp::new(
                "read",
                tuple("nil".to_owned()),
                tuple(value(seen.as_ref())),
                "ok",
            ),
        };
        let kind = if operation.ret.is_some() {
            "ok"
        } else {
            "info"
        };
        events.push(JepsenOp {
            process,
            call: operation.call,
            ret: operation.ret,
            kind,
            ..entry
        });
    }
    let counts = projection.counts;
    exported.leave_out("serializable or historical reads", counts.local_or_past);
    exported.leave_out(
        "reads of absent keys that may have expired or been deleted",
        counts.absences,
    );
    let origins = projection.origins.iter();
    let expressed = origins.filter(|id| matches!(id, OperationId::History(_)));
    let expressed = expressed.collect::<HashSet<_>>().len() as u64;
    exported.leave_out(
        "requests in all, including leases, compactions, watches, counts and failed requests",
        (all.lines.len() as u64).saturating_sub(expressed) + all.left_out,
    );
    let records = all.records().iter();
    let deliveries = records.filter(|record| matches!(record, Record::Watch(_)));
    exported.leave_out("watch responses", deliveries.count() as u64);
    exported.leave_out("requests' revisions and guards", expressed);
}
