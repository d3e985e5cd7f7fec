//! End-to-end tests of the `gauntlet` binary on real clusters.
//!
//! Tests on the embedded store run by default. Tests that need etcd releases or root are ignored with that reason, and
//! `.ci/run` runs them. They install the releases that they need.

#[path = "../server.rs"]
mod server;
mod stories;
mod support;
mod survey;

mod against;
mod anchors;
mod armed;
mod bad_input;
mod builds;
mod check_job;
mod checks;
mod ci;
mod clocks;
mod cluster;
mod cmd;
mod connecting;
mod crash_states;
mod defects;
mod deployments;
mod disk;
mod doctor;
mod effects;
mod embedded;
mod exits;
mod expectations;
mod hunt;
mod inspect;
mod journey;
mod killed;
mod limits;
mod links;
mod machine;
mod mistakes;
mod nemeses;
mod operators;
mod overlapping;
mod pairs;
mod plan_effects;
mod printed;
mod recipes;
mod regressions;
mod replaced;
mod reproduce;
mod secrets;
mod segments;
mod shrink;
mod storms;
mod tables;
mod taken_address;
mod test;
mod together;
mod variations;
mod verdicts;
mod workloads;
