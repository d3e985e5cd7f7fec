//! The MVCC store on its own.

mod model;
mod requests;
