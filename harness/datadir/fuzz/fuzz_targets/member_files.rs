#![no_main]

include!("../body.rs");

thread_local!(static FUZZER: Fuzzer = Fuzzer::new());

libfuzzer_sys::fuzz_target!(|input: &[u8]| FUZZER.with(|fuzzer| fuzzer.run(input)));
