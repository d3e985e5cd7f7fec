use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;

use checker::history::{
    ClockPair, FaultRecord, Folder, Footer, Header, ObservationRecord, ReadError, Record,
    SCHEMA_MAJOR, Stream,
};
use checker::run::Recorded;
use checker::verdict::Verdict;
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::checks::judge;
use crate::checks::judge::everything_broken;
use testkit::cluster::{End, Sim, put};

fn header(stream: Stream, major: u32) -> Header {
    let clock = ClockPair {
        at: 0,
        wall_unix_ns: 0,
    };
    Header {
        stream,
        major,
        minor: 0,
        build: "test".into(),
        clock,
        mark: None,
    }
}

fn write(records: &Recorded, dir: &Path) {
    let footer = |count: usize| Footer {
        clock: ClockPair {
            at: 1,
            wall_unix_ns: 1,
        },
        records: count as u64,
    };
    let history = std::iter::once(Record::Header(header(Stream::History, SCHEMA_MAJOR)))
        .chain(records.history.list.iter().cloned())
        .chain([Record::Footer(footer(records.history.list.len()))]);
    let observations = std::iter::once(ObservationRecord::Header(header(
        Stream::Observations,
        SCHEMA_MAJOR,
    )))
    .chain(records.observations.list.iter().cloned())
    .chain([ObservationRecord::Footer(footer(
        records.observations.list.len(),
    ))]);
    let faults = [
        FaultRecord::Header(header(Stream::Faults, SCHEMA_MAJOR)),
        FaultRecord::Footer(footer(0)),
    ];
    let line = |text: serde_json::Result<String>| text.unwrap() + "\n";
    let file = |name: &str, text: String| std::fs::write(dir.join(name), text).unwrap();
    file(
        "history.jsonl",
        history.map(|r| line(serde_json::to_string(&r))).collect(),
    );
    file(
        "observations.jsonl",
        observations
            .map(|r| line(serde_json::to_string(&r)))
            .collect(),
    );
    file(
        "faults.jsonl",
        faults
            .iter()
            .map(|r| line(serde_json::to_string(r)))
            .collect(),
    );
}

#[test]
fn run_directory_round_trips_with_the_same_verdict() {
    let mut records = everything_broken();
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    write(&records, dir);
    records.add_implied_requests();
    let loaded = Recorded::read(dir).unwrap();
    assert_eq!(loaded, records);
    assert_eq!(judge(&loaded), judge(&records));
}

#[test]
fn missing_and_truncated_streams_are_not_complete() {
    let mut sim = Sim::new();
    sim.put("m1", "k", "v");
    let records = sim.finish();
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let path = dir.join("history.jsonl");
    write(&records, dir);
    let text = std::fs::read_to_string(&path).unwrap();
    for cut in [text.len() - 5, text.len() / 2, 10, 0] {
        std::fs::write(&path, &text[..cut]).unwrap();
        let loaded = Recorded::read(dir).unwrap();
        let whole = loaded.troubles().map(|(_, trouble)| trouble.is_none());
        assert_eq!(
            whole.collect::<Vec<_>>(),
            [false, true, true],
            "cut at {cut}"
        );
        assert_eq!(judge(&loaded).verdict, Verdict::Inconclusive);
    }
    std::fs::remove_file(&path).unwrap();
    let missing = Recorded::read(dir).unwrap();
    assert!(!missing.history.is_whole() && missing.judgeable().is_ok());
}

#[test]
fn trailing_blank_lines_in_a_stream_are_ignored() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    write(&everything_broken(), dir);
    let read = |name: &str, text: &str, is_compressed: bool| {
        let mut files = BTreeMap::new();
        if is_compressed {
            let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
            gzip.write_all(text.as_bytes()).unwrap();
            files.insert(format!("{name}.gz"), gzip.finish().unwrap());
        } else {
            files.insert(name.to_owned(), text.as_bytes().to_vec());
        }
        Recorded::read_in(Folder::Files(&files)).unwrap()
    };
    for name in ["history.jsonl", "faults.jsonl", "observations.jsonl"] {
        let whole = std::fs::read_to_string(dir.join(name)).unwrap();
        let (before_footer, _) = whole.trim_end().rsplit_once('\n').unwrap();
        let without_footer = format!("{before_footer}\n");
        for text in [&whole, &without_footer, &whole[..whole.len() - 5], ""] {
            let expected = read(name, text, false);
            for (end, is_compressed) in [("\n", false), ("\r\n\r\n", true), ("\n \t\n ", false)] {
                let found = read(name, &format!("{text}{end}"), is_compressed);
                assert_eq!(found, expected, "{name} with {end:?}");
            }
        }
        for damaged in [whole.replacen('\n', "\n\n", 1), format!("{whole}\n{{}}\n")] {
            assert!(read(name, &damaged, false).judgeable().is_err(), "{name}");
        }
    }
}

#[test]
fn history_truncated_at_any_byte_keeps_earlier_violations() {
    let mut sim = Sim::new();
    sim.put("m1", "k", "v");
    sim.client("m1", None, put("k", "lost"), &[], End::Ok);
    let proved = sim.history.len();
    sim.put("m2", "k", "later");
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let path = dir.join("history.jsonl");
    write(&sim.finish(), dir);
    let text = std::fs::read_to_string(&path).unwrap();
    let lines = text.split_inclusive('\n').take(1 + proved);
    let proved = lines.map(str::len).sum::<usize>() - 1;
    let near = proved - 2..proved + 3;
    for cut in (0..text.len()).step_by(17).chain(near) {
        std::fs::write(&path, &text[..cut]).unwrap();
        let expected = match cut < proved {
            true => Verdict::Inconclusive,
            false => Verdict::Violated,
        };
        assert_eq!(
            judge(&Recorded::read(dir).unwrap()).verdict,
            expected,
            "cut at {cut}"
        );
    }
}

#[test]
fn records_before_a_corrupt_line_are_loaded_but_not_checked() {
    let records = everything_broken();
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let path = dir.join("history.jsonl");
    write(&records, dir);
    let text = std::fs::read_to_string(&path).unwrap();
    let mut lines: Vec<_> = text.lines().collect();
    lines[4] = "{}";
    std::fs::write(&path, lines.join("\n") + "\n").unwrap();
    let loaded = Recorded::read(dir).unwrap();
    assert_eq!(loaded.history.list, records.history.list[..3]);
    let error = loaded.judgeable().unwrap_err().to_string();
    assert!(error.starts_with("history.jsonl line 5"), "{error}");
}

#[test]
fn missing_lines_extra_lines_and_foreign_files_are_reported_as_damage() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let records = everything_broken();
    write(&records, dir);
    let whole = std::fs::read_to_string(dir.join("history.jsonl")).unwrap();
    let lines: Vec<_> = whole.split_inclusive('\n').collect();
    let last = lines.len();
    let refused = |name: &str, text: String| {
        std::fs::write(dir.join(name), text).unwrap();
        let error = Recorded::read(dir).unwrap().judgeable().unwrap_err();
        error.to_string()
    };
    for gone in 1..last - 1 {
        let error = refused(
            "history.jsonl",
            [&lines[..gone], &lines[gone + 1..]].concat().concat(),
        );
        let line = format!("history.jsonl line {}, ", last - 1);
        assert!(error.starts_with(&line), "{error}");
    }
    let error = refused("history.jsonl", whole.repeat(2));
    let line = format!("history.jsonl line {}, ", last + 1);
    assert!(error.starts_with(&line), "{error}");

    let began = |seconds: u64| {
        let mut header = header(Stream::History, SCHEMA_MAJOR);
        header.clock.wall_unix_ns = seconds * 1_000_000_000;
        header
    };
    let first = serde_json::to_string(&Record::Header(began(100))).unwrap() + "\n";
    std::fs::write(dir.join("history.jsonl"), first + &lines[1..].concat()).unwrap();
    assert!(Recorded::read(dir).unwrap().judgeable().is_ok());
    let of_another = Header {
        stream: Stream::Observations,
        ..began(102)
    };
    let of_another = ObservationRecord::Header(of_another);
    let error = refused(
        "observations.jsonl",
        serde_json::to_string(&of_another).unwrap() + "\n",
    );
    assert!(error.starts_with("observations.jsonl line 1, "), "{error}");
}

#[test]
fn newer_format_version_is_rejected() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    write(&Sim::new().finish(), dir);
    let newer = serde_json::to_string(&FaultRecord::Header(header(Stream::Faults, 2))).unwrap();
    std::fs::write(dir.join("faults.jsonl"), newer + "\n").unwrap();
    assert!(matches!(
        Recorded::read(dir),
        Err(ReadError::FutureVersion { found: 2, .. })
    ));
}
