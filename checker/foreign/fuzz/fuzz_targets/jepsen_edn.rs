//! The reader of `Format::JepsenEdn`.
#![no_main]

#[path = "../body.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| body::run(foreign::import::Format::JepsenEdn, bytes));
