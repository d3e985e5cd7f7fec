use std::io::{self, Write as _};

use flate2::Compression;
use flate2::write::GzEncoder;
use scenarios::{Overrides, find, plan};

use serde_json::{Value, json};

use super::*;
use crate::triage::rerun::Rerun;

fn text() -> String {
    plan(&find("steady").unwrap(), 1, &Overrides::default())
        .unwrap()
        .to_toml()
}

fn given(name: &str, content: &[u8]) -> anyhow::Result<(Plan, Outcome)> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(name);
    std::fs::write(&path, content).unwrap();
    let original = Original::load(&path, Selector::default())?.unwrap();
    Ok((original.plan, original.outcome))
}

fn tar_of(files: &[(&str, &str)]) -> Vec<u8> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        archive
            .append_data(&mut header, name, content.as_bytes())
            .unwrap();
    }
    archive.into_inner().unwrap().finish().unwrap()
}

#[test]
fn a_plan_is_found_wherever_it_is_stored() {
    let text = text();
    let long = format!("{}/plan.toml", "runs/".repeat(40));
    for name in ["plan.toml", "runs/steady/1/plan.toml", &long] {
        let archive = tar_of(&[("a/history.jsonl.gz", "x"), (name, &text)]);
        let (plan, outcome) = given("run.tar.gz", &archive).unwrap();
        assert_eq!(plan.to_toml(), text);
        assert_eq!(outcome.verdict, Some(Verdict::Violated), "any violation");
        assert_eq!(outcome.broken, []);
    }
    let mut zip = zip::ZipWriter::new(io::Cursor::new(Vec::new()));
    zip.start_file("run/plan.toml", zip::write::SimpleFileOptions::default())
        .unwrap();
    zip.write_all(text.as_bytes()).unwrap();
    let zip = zip.finish().unwrap().into_inner();
    assert_eq!(given("x", &zip).unwrap().0.to_toml(), text);
    let alone = given("mine.toml", text.as_bytes()).unwrap();
    assert_eq!(alone.0.to_toml(), text);
}

#[test]
fn a_source_without_a_plan_is_reported() {
    let text = text();
    let refused = |content: &[u8], says: &str| {
        let error = format!("{:#}", given("given", content).unwrap_err());
        assert!(error.contains(says), "{error}");
    };
    refused(
        &tar_of(&[("a/plan.toml", &text), ("b/plan.toml", &text)]),
        "--run b",
    );
    refused(&tar_of(&[("a/log", "x")]), "no plan.toml");
    refused(b"<!DOCTYPE html><p>hello", "contains no plan");
    refused(b"PK\x03\x04 and no more", "given: ");
    let cut = tar_of(&[("a/plan.toml", &text)]);
    refused(&cut[..cut.len() / 2], "given: ");
}

/// Loads from an archive with these runs, each with its exit code, and these results of the job in `job`. Returns the
/// selected run and its rate.
fn select(
    runs: &[(&str, u8)],
    results: Option<Value>,
    run: Option<&str>,
) -> anyhow::Result<Option<(String, HitCount)>> {
    let mut files =
        Vec::from_iter(results.map(|results| ("job/results.json".to_owned(), results.to_string())));
    for &(dir, exit) in runs {
        let (verdict, guarantee, check) = match exit {
            0 => ("holds", "durable", "holds"),
            3 => ("inconclusive", "live", "violated"),
            _ => ("violated", "durable", "violated"),
        };
        let verdict = json!({
            "major": 1, "minor": 8, "build": "", "options": [], "complete": true, "operations": [],
            "verdict": verdict, "exit": exit,
            "known": if exit == 5 { json!([{"issue": "etcd #14685", "title": "", "answers": 1}]) } else { json!([]) },
            "checks": [{"guarantee": guarantee, "verdict": check, "engine": "", "summary": "", "findings": []}],
        });
        files.push((format!("job/{dir}/{PLAN}"), text()));
        files.push((format!("job/{dir}/{VERDICT}"), verdict.to_string()));
    }
    let files = Vec::from_iter(
        files
            .iter()
            .map(|(name, text)| (name.as_str(), text.as_str())),
    );
    let mut archive = tempfile::NamedTempFile::new().unwrap();
    archive.write_all(&tar_of(&files)).unwrap();
    let original = Original::load(archive.path(), Selector { run, store: None })?;
    Ok(original.map(|run| (run.name.rsplit('/').next().unwrap().to_owned(), run.hits)))
}

fn results(cells: Value) -> Value {
    json!({
        "major": 1, "minor": 1, "build": "", "suite": "", "began": "", "took_ms": 0, "exit": 1,
        "control": reports::suite::Control::default(), "stores": [], "cells": cells,
    })
}

#[test]
fn a_new_failure_is_preferred_to_a_later_known_bug() {
    let runs = [("1", 1), ("2", 3), ("3", 5), ("4", 0), ("5", 0)];
    let name = |runs, run| select(runs, None, run).map(|selected| selected.unwrap().0);
    assert_eq!(name(&runs[..], None).unwrap(), "2");
    assert_eq!(name(&runs[..], Some("job/3")).unwrap(), "3");
    assert_eq!(name(&runs[2..], None).unwrap(), "3");
    assert!(
        name(&runs[3..], None)
            .unwrap_err()
            .to_string()
            .contains("no failed run")
    );
}

#[test]
fn a_suite_selects_its_own_failure_and_counts_conclusive_runs() {
    let runs = [("new", Some("1")), ("kept", None), ("undecided", None)].map(|(outcome, dir)| {
        json!({"seed": "1", "outcome": outcome, "exit": 1, "summary": "", "time_to_verdict_ms": 0, "dir": dir})
    });
    let cells = json!([{"scenario": "", "title": "", "store": 0, "outcome": "new", "bugs": [], "runs": runs}]);
    let selected = select(&[("1", 1), ("2", 1)], Some(results(cells)), None).unwrap();
    assert_eq!(selected, Some(("1".into(), HitCount { shown: 1, runs: 2 })));
}

#[test]
fn a_job_with_only_known_bugs_offers_their_runs() {
    let select = |run| select(&[("1", 5), ("2", 5)], Some(results(json!([]))), run);
    let error = select(None).unwrap_err().to_string();
    assert!(error.contains("2 runs with known bugs"), "{error}");
    assert!(
        error.contains("--run job/1") && error.contains("#14685"),
        "{error}"
    );
    assert_eq!(select(Some("job/1")).unwrap().unwrap().0, "1");
}

#[test]
fn a_comparison_selects_only_a_violation_of_the_new_build() {
    let select = |kind: &str, run| {
        let mut results = results(json!([]));
        results["comparison"] = json!({"differences": [{
            "id": "", "kind": kind, "effect": "worse", "status": "confirmed", "summary": "", "new": "", "base": "",
            "scenario": "", "seed": "1", "pairs": 9, "pairs_differing": 8, "command": "",
            "new_dir": "1", "base_dir": "2",
        }]});
        select(&[("1", 5), ("2", 1)], Some(results), run)
    };
    assert_eq!(
        select("violation", None).unwrap(),
        Some(("1".into(), HitCount { shown: 8, runs: 9 }))
    );
    assert!(select("violation", Some("2")).is_err());
    assert_eq!(select("measurement", None).unwrap(), None);
}

#[test]
fn flags_and_urls_of_generated_requests_need_consent() {
    let setup = json!({"members": 1, "clients": 1, "flags": ["--log-outputs=../log"]});
    let urls = ["http://127.0.0.1:$port1/", "unix://elsewhere:1"];
    let line = json!({"call": "Cluster/MemberAdd", "request": {"peerURLs": urls}});
    let mut original = Original::new(String::new(), Plan::from_toml(PLAN, &text()).unwrap());
    original.requests = Some(Sequence::parse(REQUESTS, &format!("{setup}\n{line}\n")).unwrap());
    let (path, store) = (Path::new(""), "./missing".to_owned());
    let rerun = Rerun {
        path,
        store: Some(&store),
        anyway: true,
        allowed: &[],
        out: path,
    };
    let error = rerun.repetition(&original).err().unwrap().to_string();
    assert!(
        error.contains(":\n  --log-outputs=../log\n  unix://elsewhere:1\nNothing"),
        "{error}"
    );
}
