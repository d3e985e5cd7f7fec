//! Tests of the command line. They share one executable, since each has to be compiled and linked.

mod browser;
mod check_file;
mod console;
mod docs;
mod fields;
mod install;
mod model;
mod output_files;
mod recorded;
mod relations;
mod released;
mod serve;
mod server;
mod size_limits;
mod stranger;
mod structure;
mod symbols;
#[path = "../../reports/tests/synthetic/mod.rs"]
mod synthetic;
