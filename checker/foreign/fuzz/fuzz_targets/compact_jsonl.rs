//! The reader of `Format::CompactJsonl`.
#![no_main]

#[path = "../body.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| body::run(foreign::import::Format::CompactJsonl, bytes));
