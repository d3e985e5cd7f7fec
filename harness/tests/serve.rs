//! `gauntlet serve`, with ordinary and with malicious requests.
#![allow(clippy::unwrap_used)]

use crate::server;

use std::fs::{self, File};
use std::io::Write as _;
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::Path;

use flate2::read::GzDecoder;
use server::Server;

fn code(answer: &str) -> u16 {
    answer.split(' ').nth(1).unwrap().parse().unwrap()
}

/// Creates a run directory that has a verdict.
fn judged(runs: &Path, scenario: &str, number: usize) -> String {
    let name = format!(
        "{scenario}/20261217T101112.{:03}Z-{number}-7",
        number % 1_000
    );
    let dir = runs.join(&name);
    fs::create_dir_all(&dir).unwrap();
    let story = serde_json::json!({
        "verdict": "violated", "exit": 5, "scenario": scenario, "store": "etcd 3.5.1",
        "sentence": "m3 has <img src=x> data.", "took": 4_200_000_000_u64,
    });
    fs::write(dir.join("story.json"), story.to_string()).unwrap();
    fs::write(dir.join("report.html"), "the report").unwrap();
    name
}

/// Writes the results and the page of a job whose only run is in `run`, below `dir`.
pub(crate) fn write_job(dir: &Path, run: &str, outcome: &str) {
    let story = fs::read(dir.join(run).join("story.json")).unwrap();
    let story: reports::Story = serde_json::from_slice(&story).unwrap();
    let results = serde_json::json!({
        "major": 1, "minor": 6, "build": "", "suite": "smoke", "began": "2026-12-17T09:00:00Z", "took_ms": 1, "exit": 1,
        "control": reports::suite::Control::default(),
        "stores": [{"spec": "etcd", "name": story.store, "short": "etcd"}],
        "cells": [{
            "scenario": story.scenario, "title": "", "store": 0, "outcome": outcome, "bugs": [],
            "runs": [{
                "seed": "1", "outcome": outcome, "exit": 1, "summary": story.sentence, "time_to_verdict_ms": 99_000,
                "story": story, "dir": run,
            }],
        }],
    });
    fs::write(dir.join("results.json"), results.to_string()).unwrap();
    let suite = serde_json::from_value(results).unwrap();
    fs::write(dir.join("index.html"), reports::suite::html(&suite)).unwrap();
}

/// The texts of the list's rows, without their links.
fn rows(list: &str) -> Vec<String> {
    let rows = list.split(r#"<td class="when""#).skip(1);
    rows.map(|row| {
        let cells = row.split("</tr>").next().unwrap();
        let texts = cells
            .split('>')
            .skip(1)
            .filter_map(|text| text.split('<').next());
        texts.collect()
    })
    .collect()
}

#[test]
fn a_run_has_the_outcome_that_its_job_gave_it_even_once_it_is_deleted() {
    for (outcome, count) in [
        ("new", "1 with new violations"),
        ("undecided", "1 inconclusive"),
    ] {
        let job = tempfile::tempdir().unwrap();
        let run = judged(job.path(), "defrag-crash", 1);
        write_job(job.path(), &run, outcome);
        let server = Server::over(job.path());
        let kept = server.get("/");
        fs::remove_dir_all(job.path().join(&run)).unwrap();
        let deleted = server.get("/");
        assert!(kept.contains(count) && deleted.contains(count), "{kept}");
        assert!(kept.contains("report.html") && !deleted.contains("report.html"));
        assert_eq!(rows(&kept).len(), 1);
        assert_eq!(rows(&kept), rows(&deleted));
    }
}

#[test]
fn the_list_has_the_outcome_and_the_gaps_of_each_report() {
    let runs = tempfile::tempdir().unwrap();
    let mut gaps = Vec::new();
    for (number, run) in ["3.6.17/partitions", "embedded/defrag-crash-14685"]
        .iter()
        .enumerate()
    {
        let dir = runs
            .path()
            .join(format!("s/20261217T101112.000Z-{number}-7"));
        let archive = format!("{}/tests/recorded/{run}.tar.gz", env!("CARGO_MANIFEST_DIR"));
        tar::Archive::new(GzDecoder::new(File::open(archive).unwrap()))
            .unpack(&dir)
            .unwrap();
        let (_, story) = runner::judging::judge_and_write(&dir, false).unwrap();
        gaps.push(story.not_covered);
    }
    let server = Server::over(runs.path());
    // A planted bug fails its run, and its job.
    assert!(server.get("/").contains("1 with new violations"));
    assert!(!gaps[0].is_empty());
    for query in ["not+checked", "not+covered", "%22not+covered%22"] {
        let found = rows(&server.get(&format!("/?q=partitions+{query}")));
        for gap in &gaps[0] {
            let name = gap.split(" (").next().unwrap();
            assert!(found[0].contains(name), "{name}: {found:?}");
        }
    }
}

#[test]
fn server_serves_only_run_files_and_only_to_localhost() {
    let place = tempfile::tempdir().unwrap();
    fs::write(place.path().join("log"), "a secret").unwrap();
    let runs = place.path().join("runs");
    let run = judged(&runs, "defrag-crash", 1);
    symlink(place.path(), runs.join("out")).unwrap();
    symlink(place.path().join("log"), runs.join(&run).join("log")).unwrap();
    symlink(runs.join(&run), runs.join("latest")).unwrap();
    let server = Server::over(&runs);

    let list = server.get("/");
    assert_eq!(code(&list), 200, "{list}");
    assert!(
        list.contains("1 run") && list.contains("etcd 3.5.1"),
        "{list}"
    );
    assert!(
        list.contains("m3 has &lt;img") && !list.contains("<img"),
        "{list}"
    );
    for path in [format!("/{run}/report.html"), "/latest/report.html".into()] {
        let report = server.get(&path);
        assert!(
            report.contains("the report") && report.contains("sandbox"),
            "{report}"
        );
    }
    let dir = run.replace('/', "%2F");
    assert!(server.get(&format!("/?run={dir}")).contains("report.html"));
    assert_eq!(code(&server.get(&format!("/?run={dir}&run={dir}"))), 200);
    assert_eq!(
        code(&server.get(&format!("/?run={dir}&run={dir}&run={dir}"))),
        400
    );

    for path in [
        "/../log",
        "/%2e%2e/log",
        "/..%2flog",
        "/defrag-crash/../../log",
        "/out/log",
        "//out/log",
        &format!("/{run}/log"),
        &format!("{}/log", place.path().display()),
        "/%00/log",
        &format!("/{run}/story.json"),
        "/?run=..",
        "/?run=%2e%2e%2f",
        "/?run=out",
    ] {
        let answer = server.get(path);
        assert!(matches!(code(&answer), 400 | 404), "{path}: {answer}");
        assert!(!answer.contains("a secret"), "{path}: {answer}");
    }
    for host in ["evil.example", "127.0.0.1.evil.example", ""] {
        let answer = server.send(&format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n"));
        assert_eq!(code(&answer), 421, "{host}: {answer}");
        assert!(!answer.contains("etcd 3.5.1"));
    }
    assert_eq!(
        code(&server.send("POST / HTTP/1.1\r\nHost: localhost\r\n\r\n")),
        405
    );
    let long = format!(
        "GET /{} HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "a".repeat(100_000)
    );
    let mut stream = TcpStream::connect(&server.address).unwrap();
    // The server may close the connection before it has read the whole request.
    let _ = stream.write_all(long.as_bytes());
    assert_eq!(code(&server.get("/")), 200);
}

#[test]
fn running_and_interrupted_runs_are_shown() {
    let runs = tempfile::tempdir().unwrap();
    let name = "defrag-crash/20261217T101112.000Z-1-7";
    let dir = runs.path().join(name);
    fs::create_dir_all(&dir).unwrap();
    let recorded = "tests/recorded/3.5.1/defrag-crash.tar.gz";
    let recorded = File::open(Path::new(env!("CARGO_MANIFEST_DIR")).join(recorded)).unwrap();
    tar::Archive::new(GzDecoder::new(recorded))
        .unpack(&dir)
        .unwrap();
    let claim = File::open(&dir).unwrap();
    claim.lock().unwrap();

    let server = Server::over(runs.path());
    assert!(server.get("/?q=running").contains("It is running."));
    let page = server.get(&format!("/?run={name}"));
    assert!(
        page.contains("defrag-crash on etcd 3.5.1") && page.contains("kill m1"),
        "{page}"
    );
    assert!(page.contains("data-again=\"1\""), "{page}");
    drop(claim);
    let page = server.get(&format!("/?run={name}"));
    assert!(
        page.contains("gauntlet check") && !page.contains("data-again"),
        "{page}"
    );
}

#[test]
fn thousands_of_runs_are_listed_and_read_only_once() {
    let runs = tempfile::tempdir().unwrap();
    for number in 0..3_000 {
        judged(runs.path(), ["steady", "defrag-crash"][number % 2], number);
    }
    let server = Server::over(runs.path());
    let page = server.get("/");
    assert!(page.contains("3,000 runs"));
    // A story that changes without its modification time is not read again.
    let newest = runs
        .path()
        .join("defrag-crash/20261217T101112.999Z-999-7/story.json");
    let modified = newest.metadata().unwrap().modified().unwrap();
    fs::File::create(&newest)
        .unwrap()
        .set_modified(modified)
        .unwrap();
    let is_read_again = || server.get("/?q=cannot").contains("cannot read its verdict");
    assert!(!is_read_again());
    fs::File::create(&newest)
        .unwrap()
        .set_modified(std::time::UNIX_EPOCH)
        .unwrap();
    assert!(is_read_again());
}

#[test]
fn an_archive_is_served_and_planted_runs_have_their_own_store() {
    let place = tempfile::tempdir().unwrap();
    let runs = place.path().join("runs");
    let [stock, planted] = [1, 2].map(|number| judged(&runs, "steady", number));
    let mut plan =
        scenarios::plan(&scenarios::find("steady").unwrap(), 2, &Default::default()).unwrap();
    plan.store.kind = scenarios::plan::StoreKind::Embedded;
    runner::campaign::planting::plant(&mut plan, "14685").unwrap();
    fs::write(runs.join(&planted).join("plan.toml"), plan.to_toml()).unwrap();
    symlink(&planted, runs.join("latest")).unwrap();
    let archive = place.path().join("artifact.tar");
    let mut builder = tar::Builder::new(File::create(&archive).unwrap());
    builder.append_dir_all(".", &runs).unwrap();
    builder.finish().unwrap();

    let server = Server::over(&archive);
    let list = server.get("/");
    for part in [
        "2 runs",
        "<td>etcd 3.5.1</td>",
        "<td>etcd 3.5.1 with 14685 planted</td>",
    ] {
        assert!(list.contains(part), "{part}: {list}");
    }
    assert!(
        server
            .get(&format!("/{stock}/report.html"))
            .contains("the report")
    );
}

#[test]
fn a_failed_comparison_is_shown_as_failed_with_what_it_did_not_check() {
    let runs = tempfile::tempdir().unwrap();
    judged(runs.path(), "steady", 1);
    let store = |name| serde_json::json!({"spec": name, "name": name, "short": name});
    let results = serde_json::json!({
        "major": 1, "minor": 3, "build": "", "suite": "smoke", "began": "2026-12-17T19:00:00Z", "took_ms": 1, "exit": 1,
        "control": reports::suite::Control::default(), "stores": [store("<new>"), store("base")], "cells": [],
        "comparison": {
            "differences": [{
                "id": "log:lost", "kind": "log", "effect": "worse", "status": "confirmed", "summary": "It logs an error.",
                "new": "", "base": "", "scenario": "steady", "seed": "1", "pairs": 7, "pairs_differing": 7, "command": "",
            }],
            "coverage": {"not_checked": [["survey-users", "values of m2"]]},
        },
    });
    fs::write(runs.path().join("results.json"), results.to_string()).unwrap();
    fs::write(runs.path().join("index.html"), "the summary").unwrap();
    let server = Server::over(runs.path());
    let list = server.get("/");
    for part in [
        "1 failed job",
        "href=\"./index.html\">✕ &lt;new&gt; (new) is worse than base (base)",
        "Worse: It logs an error. Seen in 7 of 7 pairs",
        "Not checked in survey-users: values of m2.",
    ] {
        assert!(list.contains(part), "{part}: {list}");
    }
    assert!(server.get("/index.html").contains("the summary"));
}
