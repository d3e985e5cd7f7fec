//! The store's state other than its keys, as the recorded changes imply it.
//!
//! Revisions do not order these changes, so only real time does. Each fact, such as whether a user has a role, is a
//! [`Register`]. A response is correct if it fits a value that the register may have had in the request's [`Window`].

pub(crate) mod accounts;
pub(crate) mod alarms;
pub(crate) mod counters;
pub(crate) mod epochs;
pub(crate) mod keys;
pub(crate) mod leaders;
pub(crate) mod lease_keys;
pub(crate) mod leases;
pub(crate) mod locks;
pub(crate) mod members;
mod register;

pub(crate) use crate::run::Window;
pub(crate) use register::{Change, Register};
