//! Lists the operations of a history in words, for a report.

use super::words::Describe;
use crate::import::{History, MicroOp, Objects, Origin, Transaction, TransactionOutcome};
use linearizability::models::{
    CasRegister, KeyValue, KeyValueOp, MultiRegister, Mutex, Queue, Set, VersionedRegister,
};

/// Only this many elements at the end of a list are shown.
const ELEMENTS_MAX: usize = 12;

#[derive(Debug)]
pub struct ListedOperation {
    pub origin: Origin,
    pub call: u64,
    /// `None` if the outcome is unknown.
    pub ret: Option<u64>,
    pub has_failed: bool,
    pub keys: Vec<String>,
    /// The action and its result: `replaced 1 by 2`.
    pub text: String,
}

/// Findings cite these operations by their index. Empty for a history of etcd, which has records instead.
pub fn list_operations(history: &History) -> Vec<ListedOperation> {
    match history {
        History::Registers(all) => list::<CasRegister>(all),
        History::VersionedRegisters(all) => list::<VersionedRegister>(all),
        History::MultiRegisters(all) => list_with_keys::<MultiRegister>(all, |accesses| {
            accesses
                .iter()
                .map(|access| all.values.atom(access.key).to_string())
                .collect()
        }),
        History::KeyValue(all) => list_with_keys::<KeyValue>(all, |op| {
            let (KeyValueOp::Get { key, .. }
            | KeyValueOp::Put { key, .. }
            | KeyValueOp::Append { key, .. }) = op;
            vec![key.to_string()]
        }),
        History::Sets(all) => list::<Set>(all),
        History::Queues(all) => list::<Queue>(all),
        History::Mutexes(all) => list::<Mutex>(all),
        History::ListAppend(all) => {
            let transactions = all.transactions.iter().zip(&all.origins);
            transactions
                .map(|(transaction, origin)| list_transaction(transaction, *origin))
                .collect()
        }
        History::Etcd(_) => Vec::new(),
    }
}

fn list<M: Describe>(all: &Objects<M::Op>) -> Vec<ListedOperation> {
    list_with_keys::<M>(all, |_| Vec::new())
}

fn list_with_keys<M: Describe>(
    all: &Objects<M::Op>,
    keys_of: impl Fn(&M::Op) -> Vec<String>,
) -> Vec<ListedOperation> {
    let mut listed = Vec::with_capacity(all.operations.len());
    for (index, operation) in all.operations.iter().enumerate() {
        let mut text = M::describe(&operation.op, operation.ret.is_some(), &all.values);
        let mut keys = keys_of(&operation.op);
        if let Some(Some(name)) = all.names.get(all.objects[index] as usize)
            && keys.is_empty()
        {
            text += &format!(" on key {name}");
            keys.push(name.to_string());
        }
        listed.push(ListedOperation {
            origin: all.origins[index],
            call: operation.call,
            ret: operation.ret,
            has_failed: false,
            keys,
            text,
        });
    }
    listed
}

fn list_transaction(transaction: &Transaction, origin: Origin) -> ListedOperation {
    let key_of =
        |(MicroOp::Append { key, .. } | MicroOp::Read { key, .. }): &MicroOp| key.to_string();
    let parts: Vec<_> = transaction.ops.iter().map(describe_micro_op).collect();
    ListedOperation {
        origin,
        call: transaction.call,
        ret: if transaction.outcome == TransactionOutcome::Info {
            None
        } else {
            transaction.ret
        },
        has_failed: transaction.outcome == TransactionOutcome::Fail,
        keys: transaction.ops.iter().map(key_of).collect(),
        text: parts.join(", "),
    }
}

fn describe_micro_op(op: &MicroOp) -> String {
    match op {
        MicroOp::Append { key, value } => format!("append {value} to {key}"),
        MicroOp::Read { key, values: None } => format!("read {key}"),
        MicroOp::Read {
            key,
            values: Some(values),
        } => {
            let skipped = values.len().saturating_sub(ELEMENTS_MAX);
            let last: Vec<_> = values[skipped..].iter().map(ToString::to_string).collect();
            let more = if skipped > 0 { "… " } else { "" };
            format!("read {key} = [{more}{}]", last.join(" "))
        }
    }
}
