//! Replaces values and passwords by hashes, which are equal where those are.

use std::hash::{BuildHasher as _, RandomState};

use checker::history::{
    AuthRequest, Bytes, CompareResult, CompareTarget, KeyValue, Request, Response, SortOrder,
    SortTarget, TxnOp, TxnOpResponse, TxnRequest, TxnResponse, WatchResponse,
};
use sha2::{Digest as _, Sha256};

/// Hashes do not preserve the order of values.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Ordered;

pub(crate) struct Secrets {
    /// Of this run alone, or short values could be guessed by their hashes.
    salt: u64,
    /// Values are recorded as they are; passwords are not.
    values: bool,
}

impl Secrets {
    pub(crate) fn new(values: bool) -> Self {
        Self {
            salt: RandomState::new().hash_one("salt"),
            values,
        }
    }

    fn hash(&self, secret: &[u8]) -> String {
        let hash = Sha256::new()
            .chain_update(self.salt.to_be_bytes())
            .chain_update(secret);
        let hash = hash.finalize();
        let hex: String = hash
            .iter()
            .take(8)
            .map(|byte| format!("{byte:02x}"))
            .collect();
        format!("#{hex}")
    }

    fn value(&self, value: &mut Bytes) {
        if !self.values && !value.is_empty() {
            *value = Bytes::from(self.hash(value.as_slice()));
        }
    }

    fn kvs<'a>(&self, kvs: impl IntoIterator<Item = &'a mut KeyValue>) {
        kvs.into_iter().for_each(|kv| self.value(&mut kv.value));
    }

    /// Fails where the answer depends on the order of values.
    pub(crate) fn hide(&self, request: &mut Request) -> Result<(), Ordered> {
        match request {
            Request::Put(put) => self.value(&mut put.value),
            Request::Range(range) if self.sorts(range.sort_target, range.sort_order) => {
                return Err(Ordered);
            }
            Request::Txn(txn) => self.txn(txn)?,
            Request::Authenticate { password, .. }
            | Request::Auth(
                AuthRequest::UserAdd { password, .. }
                | AuthRequest::UserChangePassword { password, .. },
            ) if !password.is_empty() => *password = self.hash(password.as_bytes()),
            _ => {}
        }
        Ok(())
    }

    fn sorts(&self, by: SortTarget, order: SortOrder) -> bool {
        !self.values && by == SortTarget::Value && order != SortOrder::None
    }

    fn txn(&self, txn: &mut TxnRequest) -> Result<(), Ordered> {
        for compare in &mut txn.compare {
            let is_equality = matches!(
                compare.result,
                CompareResult::Equal | CompareResult::NotEqual
            );
            match &mut compare.target {
                CompareTarget::Value(_) if !self.values && !is_equality => return Err(Ordered),
                CompareTarget::Value(value) => self.value(value),
                _ => {}
            }
        }
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                TxnOp::Put(put) => self.value(&mut put.value),
                TxnOp::Txn(inner) => self.txn(inner)?,
                TxnOp::Range(range) if self.sorts(range.sort_target, range.sort_order) => {
                    return Err(Ordered);
                }
                TxnOp::Range(_) | TxnOp::Delete(_) => {}
            }
        }
        Ok(())
    }

    pub(crate) fn hide_answer(&self, answer: &mut Response) {
        match answer {
            Response::Range(range) => self.kvs(&mut range.kvs),
            Response::Put(put) => self.kvs(&mut put.prev_kv),
            Response::Delete(delete) => self.kvs(&mut delete.prev_kvs),
            Response::Txn(txn) => self.answers(txn),
            _ => {}
        }
    }

    fn answers(&self, txn: &mut TxnResponse) {
        for answer in &mut txn.responses {
            match answer {
                TxnOpResponse::Range(range) => self.kvs(&mut range.kvs),
                TxnOpResponse::Put(put) => self.kvs(&mut put.prev_kv),
                TxnOpResponse::Delete(delete) => self.kvs(&mut delete.prev_kvs),
                TxnOpResponse::Txn(inner) => self.answers(inner),
            }
        }
    }

    pub(crate) fn hide_events(&self, message: &mut WatchResponse) {
        for event in &mut message.events {
            self.kvs([&mut event.kv].into_iter().chain(&mut event.prev_kv));
        }
    }
}

#[cfg(test)]
mod tests {
    use checker::history::{Compare, PutRequest};

    use super::*;

    #[test]
    fn values_are_hidden_alike_and_those_in_order_refused() {
        let put = || {
            Request::Put(PutRequest {
                key: "k".into(),
                value: "secret".into(),
                ..PutRequest::default()
            })
        };
        let hidden = |secrets: &Secrets| {
            let mut request = put();
            secrets.hide(&mut request).unwrap();
            format!("{request:?}")
        };
        let secrets = Secrets::new(false);
        assert!(!hidden(&secrets).contains("secret"));
        assert_eq!(hidden(&secrets), hidden(&secrets));
        assert_ne!(hidden(&secrets), hidden(&Secrets::new(false)));
        assert!(hidden(&Secrets::new(true)).contains("secret"));

        let compare = |result| {
            Request::Txn(TxnRequest {
                compare: vec![Compare {
                    key: "k".into(),
                    range_end: Bytes::EMPTY,
                    result,
                    target: CompareTarget::Value("secret".into()),
                }],
                ..TxnRequest::default()
            })
        };
        assert_eq!(secrets.hide(&mut compare(CompareResult::Equal)), Ok(()));
        assert_eq!(
            secrets.hide(&mut compare(CompareResult::Less)),
            Err(Ordered)
        );
    }
}
