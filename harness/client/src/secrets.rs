//! Redacts values and passwords by replacing them with hashes, which preserves equality. A value keeps its length, on
//! which etcd's limits and the checker's deadlines depend.

use std::hash::{BuildHasher as _, RandomState};

use checker::history::{
    AuthRequest, Bytes, CompareResult, CompareTarget, KeyValue, LockRequest, Request, Response,
    SortTarget, TxnOp, TxnOpResponse, TxnRequest, TxnResponse, WatchResponse,
};
use sha2::{Digest as _, Sha256};

/// bcrypt's 72 bytes, less the 5 by which `password_name_of` may have shortened a password.
const DISTINCT_PASSWORD_BYTES_MAX: usize = 67;

/// Error for a request that depends on the order of values, which hashes do not preserve.
#[derive(Debug, PartialEq, Eq)]
pub struct DependsOnOrder;

pub struct Secrets {
    /// A salt that is unique to this run, so that short values cannot be guessed from their hashes.
    salt: u64,
    /// If true, only passwords are redacted.
    keep_values: bool,
}

impl Secrets {
    pub fn new(keep_values: bool) -> Self {
        Self {
            salt: RandomState::new().hash_one("salt"),
            keep_values,
        }
    }

    fn hash(&self, secret: &[u8]) -> u64 {
        let hash = Sha256::new()
            .chain_update(self.salt.to_be_bytes())
            .chain_update(secret)
            .finalize();
        u64::from_be_bytes(std::array::from_fn(|index| hash[index]))
    }

    /// Labels a password. bcrypt reads 72 bytes and repeats shorter passwords with NUL as the separator, so different
    /// passwords can be equivalent. These get a bare hash, which the checker does not compare.
    fn password(&self, password: &str) -> String {
        let hash = format!("#{:016x}", self.hash(password.as_bytes()));
        let is_bare_already = password.starts_with('#');
        if is_bare_already
            || password.len() > DISTINCT_PASSWORD_BYTES_MAX
            || password.contains('\0')
        {
            hash
        } else {
            format!("password {hash}")
        }
    }

    fn value(&self, value: &mut Bytes) {
        if !self.keep_values && !value.is_empty() {
            *value = value.redacted(self.hash(value.as_slice()));
        }
    }

    fn kvs<'a>(&self, kvs: impl IntoIterator<Item = &'a mut KeyValue>) {
        kvs.into_iter().for_each(|kv| self.value(&mut kv.value));
    }

    /// Redacts a request. Fails if its response depends on the order of values.
    pub fn hide(&self, request: &mut Request) -> Result<(), DependsOnOrder> {
        match request {
            Request::Put(put) => self.value(&mut put.value),
            Request::Range(range) if self.sorts(range.sort_target) => {
                return Err(DependsOnOrder);
            }
            Request::Txn(txn) => self.txn(txn)?,
            Request::Lock(
                LockRequest::Campaign { value, .. } | LockRequest::Proclaim { value, .. },
            ) => self.value(value),
            Request::Authenticate { password, .. }
            | Request::Auth(
                AuthRequest::UserAdd { password, .. }
                | AuthRequest::UserChangePassword { password, .. },
            ) if !password.is_empty() => *password = self.password(password),
            _ => {}
        }
        Ok(())
    }

    fn sorts(&self, by: SortTarget) -> bool {
        !self.keep_values && by == SortTarget::Value
    }

    fn txn(&self, txn: &mut TxnRequest) -> Result<(), DependsOnOrder> {
        for compare in &mut txn.compare {
            let is_equality = matches!(
                compare.result,
                CompareResult::Equal | CompareResult::NotEqual
            );
            match &mut compare.target {
                CompareTarget::Value(_) if !self.keep_values && !is_equality => {
                    return Err(DependsOnOrder);
                }
                CompareTarget::Value(value) => self.value(value),
                _ => {}
            }
        }
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                TxnOp::Put(put) => self.value(&mut put.value),
                TxnOp::Txn(inner) => self.txn(inner)?,
                TxnOp::Range(range) if self.sorts(range.sort_target) => {
                    return Err(DependsOnOrder);
                }
                TxnOp::Range(_) | TxnOp::Delete(_) => {}
            }
        }
        Ok(())
    }

    pub fn hide_response(&self, response: &mut Response) {
        match response {
            Response::Range(range) => self.kvs(&mut range.kvs),
            Response::Put(put) => self.kvs(&mut put.prev_kv),
            Response::Delete(delete) => self.kvs(&mut delete.prev_kvs),
            Response::Txn(txn) => self.txn_response(txn),
            Response::Lock(response) => self.kvs(&mut response.kv),
            Response::Observe { messages } => {
                self.kvs(messages.iter_mut().flat_map(|message| &mut message.kv))
            }
            _ => {}
        }
    }

    fn txn_response(&self, txn: &mut TxnResponse) {
        for response in &mut txn.responses {
            match response {
                TxnOpResponse::Range(range) => self.kvs(&mut range.kvs),
                TxnOpResponse::Put(put) => self.kvs(&mut put.prev_kv),
                TxnOpResponse::Delete(delete) => self.kvs(&mut delete.prev_kvs),
                TxnOpResponse::Txn(inner) => self.txn_response(inner),
            }
        }
    }

    pub fn hide_events(&self, message: &mut WatchResponse) {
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
    fn passwords_that_bcrypt_may_confuse_get_a_bare_hash() {
        let is_bare = |password: &str| Secrets::new(true).password(password).starts_with('#');
        assert!(is_bare(&"p".repeat(73)) && is_bare("p\0p"));
        assert!(!is_bare(&"p".repeat(64)));
    }

    #[test]
    fn values_are_hashed_consistently_and_order_comparisons_are_rejected() {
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
            Err(DependsOnOrder)
        );
    }
}
