//! A sequential model of etcd's key-value store: the effect and response of each request when requests are applied one
//! at a time.
//!
//! Based on etcd 3.4.23, 3.5.1 and 3.5.16 (`mvcc/kvstore_txn.go`, `etcdserver/apply.go`, `lease/lessor.go`), which
//! agree on everything modelled here. The revision starts at 1, and each request that changes any number of keys
//! increments it by exactly 1.
//!
//! ```
//! use checker::history::{PutRequest, Request};
//! use checker::model::{Answer, Store};
//!
//! let mut store = Store::new();
//! let put = PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
//! assert_eq!(store.apply(&Request::Put(put)), Ok(Answer::Put { previous: None }));
//! assert_eq!(store.revision(), 2);
//! ```

mod answer;
mod branch;
mod difference;
mod range;
mod store;
#[cfg(test)]
mod tests;
mod txn;

pub use answer::{Answer, RangeAnswer};
pub use branch::{EvaluatedCompare, WrongBranch};
pub use difference::{Difference, DifferenceKind, Side, describe};
pub use range::{bounds, in_range};
pub use store::{Checkpoint, Refusal, Store};
pub use txn::is_serializable;
