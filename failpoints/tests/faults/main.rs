//! Tests of every kind of fault, on small test programs. Tests that need root or an idle machine are ignored by
//! default.

mod disk;
#[path = "../symbol/fixture.rs"]
mod fixture;
mod gofail;
mod netns;
mod network;
mod process;
mod recording;
mod symbol;
mod symbol_results;
mod trace;
mod trace_hazards;
mod trace_probe;
mod trace_syscalls;
mod traced;
