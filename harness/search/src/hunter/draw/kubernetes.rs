//! Generates the transactions that Kubernetes sends, for a store that supports no other transactions.

use client::calls::Call;
use serde_json::{Value, json};

use super::{Generator, base64};
use runner::run::requests::support::guarded;
use runner::sequence::Line;

impl Generator {
    /// Creates a key, or writes it on condition of a mod revision that may be outdated.
    pub(super) fn kubernetes_txn(&mut self) -> Value {
        let key = base64(self.key());
        if self.per_cent(50) {
            return self.conditional_write(&key);
        }
        let put = json!({"requestPut": {"key": key, "value": self.value()}});
        let mut txn = guarded(&key, "0", put);
        // A create has no read. An update of an object that is believed not to exist has one.
        if self.per_cent(60)
            && let Some(fields) = txn.as_object_mut()
        {
            fields.remove("failure");
        }
        txn
    }

    /// Generates another conditional write of a transaction's key, using the mod revision from that transaction's
    /// response.
    pub(super) fn retry(&mut self, txn: &Line) -> Line {
        Line {
            member: self.member(),
            ..Line::new(
                Call::Txn,
                self.conditional_write(&txn.request["compare"][0]["key"]),
            )
        }
    }

    fn conditional_write(&mut self, key: &Value) -> Value {
        let operation = if self.per_cent(25) {
            json!({"requestDeleteRange": {"key": key}})
        } else {
            json!({"requestPut": {"key": key, "value": self.value()}})
        };
        guarded(key, "$modified", operation)
    }
}

#[cfg(test)]
mod tests {
    use runner::run::requests::support::{Support, is_kubernetes_txn};
    use runner::sequence::Setup;
    use scenarios::stores::Without;

    use super::*;
    use crate::hunter::draw;

    #[test]
    fn a_store_for_kubernetes_gets_its_transactions() {
        let names = "txn lease all-keys delete-range details validation range-options auth";
        let names: Vec<_> = names.split(' ').map(str::to_owned).collect();
        let support = Support::of([&Without::of_names(&names).unwrap()]);
        let sequence = draw::sequence(&support, 3, Setup::of(1, 1), 200, |_| false);
        let count = |text: &str| {
            sequence
                .text()
                .lines()
                .filter(|line| line.contains("KV/Txn") && line.contains(text))
                .count()
        };
        assert!(count("requestPut") > 10 && count("requestDeleteRange") > 0);
        for line in &sequence.lines {
            assert_eq!(support.fit(line).as_ref(), Some(line));
            assert!(!line.is_call(Call::Txn) || is_kubernetes_txn(&line.request));
        }
    }
}
