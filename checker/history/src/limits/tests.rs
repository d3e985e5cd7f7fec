use std::io::{Read as _, Write as _};

use flate2::Compression;
use flate2::write::GzEncoder;

use super::*;

#[test]
fn the_manual_states_every_limit() {
    let describe = |limit: Limit| match limit.line_bytes {
        line if line < limit.bytes => format!("{}; {} a line", size(limit.bytes), size(line)),
        _ => size(limit.bytes),
    };
    let thousands = |count: usize| format!("{},{:03}", count / 1000, count % 1000);
    let files = FILES.map(|(names, limit)| (format!("`{}`", names.join("`, `")), describe(limit)));
    let others = [
        (
            "a scenario, store or `--known` file; a plan without the lines of its steps",
            describe(TOML),
        ),
        ("a member's log, in a report", describe(LOG)),
        (
            "`stacks`; a member's log, in a comparison",
            size(LOG_START_BYTES),
        ),
        ("directories that are searched", thousands(DIRS_MAX)),
        ("entries", thousands(ENTRIES_MAX)),
        ("runs", thousands(RUNS_MAX)),
        ("the files that a command needs", size(UNPACKED_MAX)),
        (
            "an entry's name",
            format!(
                "{} bytes and {NAME_DEPTH_MAX} directories",
                thousands(NAME_BYTES_MAX)
            ),
        ),
        ("a tar entry's headers", size(TAR_HEADERS_MAX)),
        ("a zip archive's list of entries", size(ZIP_INDEX_MAX)),
        (
            "compressed data",
            format!(
                "{RATIO_MAX} times its compressed size, or {} if that is more",
                size(FREE_BYTES)
            ),
        ),
        (
            "WAL files, which are mostly zeros",
            format!("a further {} at any compression ratio", size(WAL_BYTES_MAX)),
        ),
    ];
    let others = others.map(|(part, limit)| (part.to_owned(), limit));
    let rows = files.iter().chain(&others);
    let expected = Vec::from_iter(rows.map(|(part, limit)| format!("| {part} | {limit} |")));

    let page = include_str!("../../../../docs/run-directory.md");
    let (_, rest) = page.split_once("\n## Limits\n").unwrap();
    let section = rest.split("\n## ").next().unwrap();
    let is_row = |line: &&str| {
        line.starts_with('|') && !line.ends_with("| limit |") && !line.ends_with("--- |")
    };
    assert_eq!(Vec::from_iter(section.lines().filter(is_row)), expected);
}

#[test]
fn the_limit_itself_is_allowed_and_one_more_byte_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let gzip = |bytes: &[u8]| {
        let mut writer = GzEncoder::new(Vec::new(), Compression::fast());
        writer.write_all(bytes).unwrap();
        writer.finish().unwrap()
    };
    // The larger file is measured before it is kept.
    for limit in [document(64 * KIB), document(17 * MIB)] {
        for extra in [0, 1] {
            let text = "x".repeat(limit.bytes as usize + extra);
            for stored in [text.as_bytes(), &gzip(text.as_bytes())] {
                std::fs::write(&path, stored).unwrap();
                match limit.read_text(&path) {
                    Ok(read) => assert!(extra == 0 && read == text),
                    Err(error) => assert!(extra == 1 && is_exceeded(&error), "{error}"),
                }
            }
        }
    }
}

#[test]
fn a_long_line_is_rejected_wherever_it_is() {
    let limit = lines(MIB, 64 * KIB);
    for before in [0, 1, 40_000, 65_535, 65_536] {
        for (end, after) in [("", ""), ("\n", ""), ("\n", "next\n")] {
            for extra in [0, 1] {
                let line = "x".repeat(limit.line_bytes as usize + extra - end.len());
                let text = ["\n".repeat(before).as_str(), &line, end, after].concat();
                let read = limit.bound(text.as_bytes()).read_to_end(&mut Vec::new());
                let is_rejected = read.is_err_and(|error| is_exceeded(&error));
                assert_eq!(is_rejected, extra == 1, "{before} {end:?} {after:?}");
            }
        }
    }
}
