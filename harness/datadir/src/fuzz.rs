//! Runs the fuzz target's code on seeded random inputs. See `fuzz/README.md`.

use std::time::Instant;

use rand::{RngExt as _, SeedableRng as _};

use crate as datadir;

include!("../fuzz/body.rs");

#[test]
fn damaged_files_cause_no_panic() {
    let number = |name| std::env::var(name).map_or(0, |value| value.parse().expect(name));
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(number("FUZZ_SEED"));
    let (fuzzer, started, seconds) = (Fuzzer::new(), Instant::now(), number("FUZZ_SECONDS"));
    let mut count = 0;
    while count < 150 || started.elapsed().as_secs() < seconds {
        let length = rng.random_range(1..40);
        // Small numbers, extremes and the separator of WAL records matter most.
        let mut byte = |_| match rng.random_range(0..8) {
            0..3 => rng.random_range(0..32),
            3 => [0, 0x7f, 0x80, 0xfe, 0xfe, 0xff][rng.random_range(0..6)],
            _ => rng.random(),
        };
        let input: Vec<u8> = (0..length).map(&mut byte).collect();
        let result = std::panic::catch_unwind(|| fuzzer.run(&input));
        assert!(result.is_ok(), "input {input:?}");
        count += 1;
    }
    println!("{count} inputs");
}
