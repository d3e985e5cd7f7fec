//! Generates the transactions that Kubernetes sends, for a store that supports no other transactions.

use client::calls::Call;
use serde_json::{Value, json};

use super::{Generator, base64};
use crate::hunter::sequence::Line;
use crate::hunter::support::guarded;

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
