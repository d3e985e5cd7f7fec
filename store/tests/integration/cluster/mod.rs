//! Members as processes: what clients see of a cluster, over crashes, full disks and changes of members too.
#![allow(clippy::unwrap_used)]

mod auth;
mod bugs;
mod changes;
#[path = "../member_support/mod.rs"]
mod member_support;
mod requests;
#[allow(dead_code)]
#[path = "../watch/serving.rs"]
mod serving;
#[allow(dead_code)]
#[path = "../watch/support.rs"]
mod support;
mod watches;
