//! Reads the transactions of a list-append test, in Elle's format.

use std::collections::HashMap;
use std::io::BufRead;

use super::edn::Form;
use super::events::{Event, Kind, events};
use super::history::{MicroOp, Transaction, TransactionOutcome, Transactions};
use super::{Atom, Format, ImportError, Origin, Position};

/// Reads events such as `{:process 0, :type :ok, :f :txn, :value [[:append 3 1] [:r 4 [1 2]]]}`.
pub fn list_append(input: impl BufRead, format: Format) -> Result<Transactions, ImportError> {
    let mut all = Transactions::default();
    let mut pending: HashMap<u64, usize> = HashMap::new();
    let mut rank = 0;
    let cut = events(input, format, |event| {
        let Event {
            place,
            process,
            kind,
            ..
        } = event;
        let now = rank;
        rank += 1;
        if kind == Kind::Invoke {
            if pending.insert(process, all.transactions.len()).is_some() {
                let what = format!(
                    "process {process} invokes a transaction before its previous one completed"
                );
                return Err(place.error(what));
            }
            all.transactions.push(Transaction {
                process,
                call: now,
                ret: None,
                outcome: TransactionOutcome::Info,
                ops: micro_ops(&event.value, false, place)?,
            });
            all.origins.push(Origin {
                process,
                call: place.line,
                ret: None,
            });
            return Ok(true);
        }
        let index = pending.remove(&process).ok_or_else(|| {
            place.error(format!(
                "process {process} completes an operation that it did not invoke"
            ))
        })?;
        let transaction = &mut all.transactions[index];
        transaction.ret = Some(now);
        all.origins[index].ret = Some(place.line);
        transaction.outcome = match kind {
            Kind::Ok => TransactionOutcome::Ok,
            Kind::Fail => TransactionOutcome::Fail,
            Kind::Invoke | Kind::Info => TransactionOutcome::Info,
        };
        if kind == Kind::Ok {
            let ops = micro_ops(&event.value, true, place)?;
            if !same_requests(&transaction.ops, &ops) {
                let what = "this transaction differs from its invocation";
                return Err(place.error(what));
            }
            transaction.ops = ops;
        }
        Ok(true)
    })?;
    all.cut = cut;
    Ok(all)
}

fn same_requests(asked: &[MicroOp], completed: &[MicroOp]) -> bool {
    asked.len() == completed.len()
        && asked.iter().zip(completed).all(|pair| match pair {
            (MicroOp::Read { key, .. }, MicroOp::Read { key: other, .. }) => key == other,
            (first, second) => first == second,
        })
}

fn micro_ops(
    value: &Form,
    is_completion: bool,
    place: Position,
) -> Result<Vec<MicroOp>, ImportError> {
    let Form::Vector(ops) = value else {
        return Err(place.error("a transaction needs a vector of operations, [[:append k v] …]"));
    };
    ops.iter()
        .map(|op| micro_op(op, is_completion, place))
        .collect()
}

fn micro_op(op: &Form, is_completion: bool, place: Position) -> Result<MicroOp, ImportError> {
    let wrong = || place.error("expected [:append key value] or [:r key values] in a transaction");
    let Form::Vector(parts) = op else {
        return Err(wrong());
    };
    let (name, key, value) = match parts.as_slice() {
        [name, key, value] => (name, key, value),
        // Jepsen's documentation uses this form for invocations.
        [name, key] if name.word() == Some("r") && !is_completion => (name, key, &Form::Nil),
        _ => return Err(wrong()),
    };
    let key = Atom::of(key, place)?;
    match (name.word().unwrap_or_default(), value) {
        ("append", value) => Ok(MicroOp::Append {
            key,
            value: Atom::of(value, place)?,
        }),
        ("r", Form::Nil) => Ok(MicroOp::Read {
            key,
            values: is_completion.then(Vec::new),
        }),
        ("r", Form::Vector(_)) if !is_completion => Ok(MicroOp::Read { key, values: None }),
        ("r", Form::Vector(values)) => {
            let values = values.iter().map(|value| Atom::of(value, place));
            Ok(MicroOp::Read {
                key,
                values: Some(values.collect::<Result<_, _>>()?),
            })
        }
        ("w" | "r" | "write" | "read", _) => Err(place.error(
            "unsupported workload: this is a register transaction ([:w k v]) of Elle's rw-register \
             (wr), which no --model checks: use Elle, or record list transactions ([:append k v])",
        )),
        _ => Err(wrong()),
    }
}
