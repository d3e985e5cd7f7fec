//! Importing, checking and exporting other tools' histories.

mod by_hand;
mod etcd;
mod fuzz;
mod jepsen;
mod proofs;
mod recorded;
mod verdicts;
