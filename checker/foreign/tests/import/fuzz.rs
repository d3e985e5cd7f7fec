//! Runs the fuzz targets on mutated seeds for a fixed number of executions, which `FUZZ_EXECUTIONS`
//! overrides. See `checker/foreign/fuzz` for libFuzzer.

#[path = "../../fuzz/body.rs"]
mod body;

use std::path::Path;

use foreign::import::Format;
use testkit::Rng;

/// The default number of executions per format.
const EXECUTIONS: u32 = 4_000;

/// The maximum size of an input.
const BYTES_MAX: usize = 4096;

/// Tokens that are significant to at least one parser.
const PIECES: [&str; 54] = [
    "{",
    "}",
    "[",
    "]",
    "(",
    ")",
    "#{",
    "#_",
    "#a ",
    "^",
    "##Inf ",
    "\"",
    "\\",
    "\\u00",
    ";",
    "\n",
    ",",
    ":",
    "nil",
    "true",
    "-1",
    "0",
    "1",
    "2",
    "9223372036854775807",
    "-9223372036854775808",
    "1e9",
    ":process ",
    ":type ",
    ":invoke",
    ":ok",
    ":fail",
    ":info",
    ":f ",
    ":read",
    ":write",
    ":cas",
    ":value ",
    ":key ",
    ":error :empty",
    "[:append 1 2]",
    "[:r 1 [2]]",
    "\"call\":",
    "\"ret\":null",
    "\"rev\":",
    "\"Error\": \"x\"",
    "null",
    "[nil 1]",
    "[1 [2 3]]",
    ":drain",
    "\"type\": \"ok\"",
    "\\ud83e",
    "0\t:ok\t:cas\t",
    "INFO jepsen.util - 1\t:invoke\t:read\tnil\n",
];

fn mutate(bytes: &mut Vec<u8>, seeds: &[Vec<u8>], rng: &mut Rng) {
    let at = rng.index(bytes.len() + 1);
    let end = (at + rng.index(24)).min(bytes.len());
    match rng.index(9) {
        0 => bytes.truncate(at),
        1 => drop(bytes.drain(at..end)),
        2 => {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1 << rng.index(8);
            }
        }
        3 => {
            let byte = u8::try_from(rng.index(256)).expect("a byte");
            bytes.insert(at, byte);
        }
        4 | 5 => {
            let piece = PIECES[rng.index(PIECES.len())].bytes();
            drop(bytes.splice(at..end, piece));
        }
        6 => {
            // Replace a digit.
            let digits: Vec<_> = (0..bytes.len())
                .filter(|i| bytes[*i].is_ascii_digit())
                .collect();
            if let Some(digit) = digits.get(rng.index(digits.len())) {
                bytes[*digit] = b'0' + u8::try_from(rng.index(10)).expect("a digit");
            }
        }
        7 => {
            // Remove a line, or duplicate one at another position.
            let lines: Vec<Vec<u8>> = bytes
                .split_inclusive(|b| *b == b'\n')
                .map(<[u8]>::to_vec)
                .collect();
            if !lines.is_empty() {
                let line = lines[rng.index(lines.len())].clone();
                let mut lines = lines;
                let to = rng.index(lines.len());
                if rng.index(2) == 0 {
                    lines.remove(to);
                } else {
                    lines.insert(to, line);
                }
                *bytes = lines.concat();
            }
        }
        _ => {
            let other = &seeds[rng.index(seeds.len())];
            let from = rng.index(other.len());
            drop(bytes.splice(at.., other[from..].iter().copied()));
        }
    }
    bytes.truncate(BYTES_MAX);
}

fn fuzz(format: Format, target: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("fuzz/seeds")
        .join(target);
    let mut seeds = Vec::new();
    let mut names: Vec<_> = std::fs::read_dir(&folder)
        .expect("seeds")
        .map(|entry| entry.expect("a seed").path())
        .collect();
    names.sort();
    for name in names {
        seeds.push(std::fs::read(name).expect("a seed"));
    }
    for seed in &seeds {
        body::run(format, seed);
    }
    let executions = std::env::var("FUZZ_EXECUTIONS").ok();
    let executions = executions.map_or(testkit::seeds(EXECUTIONS), |text| {
        text.parse().expect("a number")
    });
    let start: u64 = std::env::var("FUZZ_SEED").map_or(1, |text| text.parse().expect("a number"));
    for execution in 0..executions {
        let mut rng = Rng(start << 40 | execution);
        let mut bytes = seeds[rng.index(seeds.len())].clone();
        for _ in 0..=rng.index(6) {
            mutate(&mut bytes, &seeds, &mut rng);
        }
        let input = bytes.clone();
        if std::panic::catch_unwind(|| body::run(format, &input)).is_err() {
            panic!(
                "{format}, execution {execution}: {}",
                String::from_utf8_lossy(&bytes)
            );
        }
    }
    println!("{executions} executions of {format}");
}

#[test]
fn history_jsonl() {
    fuzz(Format::HistoryJsonl, "history_jsonl");
}

#[test]
fn jepsen_edn() {
    fuzz(Format::JepsenEdn, "jepsen_edn");
}

#[test]
fn jepsen_log() {
    fuzz(Format::JepsenLog, "jepsen_log");
}

#[test]
fn jepsen_json() {
    fuzz(Format::JepsenJson, "jepsen_json");
}

#[test]
fn porcupine_kv() {
    fuzz(Format::PorcupineKv, "porcupine_kv");
}

#[test]
fn compact_jsonl() {
    fuzz(Format::CompactJsonl, "compact_jsonl");
}

#[test]
fn etcd_operations() {
    fuzz(Format::EtcdRobustness, "etcd_operations");
}
