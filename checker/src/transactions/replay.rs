//! Verifies an order of transactions by replaying every read.

use std::collections::HashMap;

use super::{Operation, Transaction};

/// Executes the transactions in order and checks their reads. Fails with the index of the first transaction that read a
/// different value, or that returned before an earlier one in the order was invoked.
pub(super) fn replay(transactions: &[Transaction], order: &[usize]) -> Result<(), usize> {
    let mut lists: HashMap<u32, Vec<u64>> = HashMap::new();
    let mut latest_call = 0;
    for at in order {
        let transaction = &transactions[*at];
        latest_call = latest_call.max(transaction.call);
        if let Some(ret) = transaction.ret
            && ret.max(transaction.call) < latest_call
        {
            return Err(*at);
        }
        for operation in &transaction.operations {
            match operation {
                Operation::Append { key, element } => {
                    lists.entry(*key).or_default().push(*element);
                }
                Operation::Read { key, elements } => {
                    if lists.get(key).map_or(&[][..], Vec::as_slice) != elements {
                        return Err(*at);
                    }
                }
            }
        }
    }
    Ok(())
}
