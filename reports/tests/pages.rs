//! The HTML report: self-contained, bounded in size, and safe from markup in values.

use crate::synthetic;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use checker::history::Record;
use checker::run::Recorded;
use checker::verdict::Verdict;
use flate2::read::GzDecoder;
use reports::{LogEntry, MemberFiles, PAGE_BYTES_MAX};
use serde_json::Value;
use sha2::{Digest as _, Sha512};

/// The data that the script draws.
pub(crate) fn figure(page: &str) -> Value {
    let marker = r#"<script id="run-data" type="application/gzip">"#;
    let (_, rest) = page.split_once(marker).expect("the data");
    let (packed, _) = rest.split_once("</script>").expect("its end");
    let packed = STANDARD.decode(packed).expect("base64");
    serde_json::from_reader(GzDecoder::new(packed.as_slice())).expect("JSON")
}

/// The numbers of the explorer's rows of one kind, and their texts.
fn rows(figure: &Value, wanted: &str) -> Vec<(i64, String)> {
    let column = |name| figure["table"][name].as_array().expect("a column").iter();
    let kinds = column("kinds").flat_map(|kind| (0..kind[1].as_u64().unwrap()).map(|_| &kind[0]));
    let numbers = column("number").scan(0, |sum, delta| {
        *sum += delta.as_i64()?;
        Some(*sum)
    });
    let texts = column("text").map(|text| text.as_str().unwrap().to_owned());
    let rows = kinds.zip(numbers.zip(texts));
    rows.filter_map(|(kind, row)| (kind == wanted).then_some(row))
        .collect()
}

#[test]
fn every_verdict_has_a_page_that_loads_no_external_resources() {
    for made in [
        synthetic::defrag_crash(),
        synthetic::holds(),
        synthetic::partial(),
    ] {
        let page = made.html();
        assert!(page.starts_with("<!DOCTYPE html>"));
        for loader in [
            "<link", "<img", "<iframe", "src=", "url(", "@import", "fetch(", " style=", " onclick",
        ] {
            assert!(!page.contains(loader), "{loader}");
        }
        assert!(page.contains("default-src 'none'; style-src 'sha256-"));
        let checks = &made.judgement.checks;
        for verdict in [Verdict::Holds, Verdict::Violated, Verdict::NotRun] {
            let line = format!(r#"data-verdict="{}""#, verdict.name());
            let of_verdict = checks.iter().filter(|check| check.verdict == verdict);
            assert_eq!(page.matches(&line).count(), of_verdict.count(), "{line}");
        }
        for check in checks {
            assert!(page.contains(&check.summary) && page.contains(check.guarantee.name()));
        }
    }
}

#[test]
fn the_overview_has_the_operation_and_its_crash_and_blames_no_member_in_a_pass() {
    let kinds = |figure: &Value| -> Vec<Value> {
        let events = figure["overview"]["events"].as_array().unwrap();
        events.iter().map(|event| event["kind"].clone()).collect()
    };
    let failed = figure(&synthetic::defrag_crash().html());
    let overview = &failed["overview"];
    assert!(
        kinds(&failed)[0] == "crash" && kinds(&failed).contains(&"violation".into()),
        "{overview}"
    );
    let crash = &overview["events"][0];
    let steps = overview["steps"].as_array().unwrap();
    let step = steps
        .iter()
        .find(|step| step["label"] == "defragment (interrupted)")
        .unwrap();
    assert_eq!(crash["member"], "m2");
    assert!(step["from"].as_u64() < crash["at"].as_u64(), "{overview}");

    let passed = figure(&synthetic::holds().html());
    assert_eq!(kinds(&passed), ["crash"]);
    assert_eq!(passed["faulty"], serde_json::json!([]));
}

#[test]
fn report_of_a_truncated_run_says_so() {
    let page = synthetic::partial().html();
    assert!(page.contains("The recording ends early"));
    assert!(page.contains("the last line is cut short"));
    assert!(page.contains("ended before the final reads"));
}

#[test]
fn an_empty_directory_still_gives_a_report() {
    let mut made = synthetic::partial();
    made.recorded = Recorded::default();
    let page = made.html();
    assert!(page.contains("The history has no requests."));
    assert_eq!(rows(&figure(&page), "request"), []);
    assert!(made.text().contains("INCONCLUSIVE"));
}

#[test]
fn values_never_become_markup() {
    let made = synthetic::hostile();
    let page = made.html();
    assert_eq!(
        page.matches("<script").count(),
        2,
        "the data and the script"
    );
    assert_eq!(page.matches("</script>").count(), 2);
    assert!(!page.contains("<img") && !page.contains("<!--"));
    assert!(!page.contains(r#"href="javascript:"#));
    assert!(!page.contains('\u{1b}'));
    assert!(page.len() < 1_000_000, "{} bytes", page.len());
    let words = figure(&page)["table"]["text"].to_string();
    assert!(
        words.contains("</script><script>alert(1)"),
        "the data itself is kept"
    );
    assert!(
        !made.text().contains('\u{1b}'),
        "no escape reaches a terminal"
    );
}

#[test]
fn plan_and_verdict_can_be_recovered_from_the_page() {
    for mut made in [synthetic::defrag_crash(), synthetic::hostile()] {
        made.plan.title += " </pre></script> &amp;lt; &lt; \u{a0} \r\n\t\0 '''";
        let text = reports::plan_in(&made.html()).expect("a plan");
        assert_eq!(text, made.plan.to_toml());
        let (verdict, broken) = reports::verdict_in(&made.html()).expect("a verdict");
        assert_eq!(verdict, made.judgement.verdict);
        assert_eq!(broken, made.judgement.broken().collect::<Vec<_>>());
    }
    assert_eq!(reports::plan_in("<pre>another page</pre>"), None);
}

#[test]
#[ignore = "slow"]
fn long_run_keeps_the_requests_of_findings_and_aggregates_the_rest() {
    let made = synthetic::long(200_000);
    let page = made.html();
    assert!(page.len() <= PAGE_BYTES_MAX / 2, "{} bytes", page.len());
    let figure = figure(&page);
    let listed = rows(&figure, "request");
    let merged = rows(&figure, "merged").into_iter();
    let merged: u64 = merged
        .map(|(_, text)| text.split(' ').next().unwrap().parse::<u64>().unwrap())
        .sum();
    let records = made.recorded.history.list.iter();
    let requests = records
        .filter(|record| matches!(record, Record::Invoke(_)))
        .count();
    assert_eq!(
        listed.len() as u64 + merged,
        requests as u64,
        "none is lost"
    );
    assert!(merged > 0 && page.contains("this report omits"));

    let findings = made
        .judgement
        .checks
        .iter()
        .flat_map(|check| &check.findings);
    let cited = Vec::from_iter(findings.flat_map(|finding| &finding.operations));
    assert!(!cited.is_empty());
    for id in cited {
        assert!(
            listed.iter().any(|(number, _)| *number == id.cast_signed()),
            "{id}"
        );
    }
}

#[test]
fn incompressible_logs_are_cut_to_the_time_around_the_finding() {
    let mut made = synthetic::defrag_crash();
    assert!(!made.html().contains("this report omits"));
    for finding in made
        .judgement
        .checks
        .iter_mut()
        .flat_map(|check| &mut check.findings)
    {
        finding.at = Some(6_000_000_000);
    }
    let line = |number: u64| LogEntry {
        at: number * 10_000_000,
        member: "m1".into(),
        fields: (0..80)
            .map(|part| STANDARD.encode(Sha512::digest(format!("{number} {part}"))))
            .collect(),
        ..LogEntry::default()
    };
    let page = made.html_with(&MemberFiles {
        logs: (0..900).map(line).collect(),
        ..MemberFiles::default()
    });
    assert!(page.len() <= 5_000_000, "{} bytes", page.len());
    let kept = Vec::from_iter(
        rows(&figure(&page), "log")
            .iter()
            .map(|(number, _)| *number),
    );
    assert!(kept.contains(&600) && !kept.contains(&0));
    assert!(page.contains(&format!(
        "this report omits {} log lines.",
        900 - kept.len()
    )));
}
