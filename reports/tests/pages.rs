//! The HTML report: self-contained, bounded in size, and safe from markup in values.

use crate::synthetic;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use checker::run::Recorded;
use checker::verdict::Verdict;
use flate2::read::GzDecoder;
use reports::PAGE_BYTES_MAX;
use serde_json::Value;

/// The data that the script draws.
fn figure(page: &str) -> Value {
    let marker = r#"<script id="run-data" type="application/gzip">"#;
    let (_, rest) = page.split_once(marker).expect("the data");
    let (packed, _) = rest.split_once("</script>").expect("its end");
    let packed = STANDARD.decode(packed).expect("base64");
    serde_json::from_reader(GzDecoder::new(packed.as_slice())).expect("JSON")
}

fn sum(column: &Value) -> u64 {
    let column = column.as_array().expect("a column").iter();
    column.map(|one| one.as_u64().expect("a number")).sum()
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
    assert_eq!(figure(&page)["requests"], 0);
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
    let words = figure(&page)["bars"]["words"].to_string();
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
    let (requests, whole) = (&figure["requests"], &figure["whole"]);
    assert_eq!(
        sum(&figure["bars"]["count"]),
        requests.as_u64().unwrap(),
        "none is lost"
    );
    assert!(requests.as_u64() >= Some(200_000) && whole.as_u64() < requests.as_u64());

    let findings = made
        .judgement
        .checks
        .iter()
        .flat_map(|check| &check.findings);
    let named: Vec<u64> = findings
        .flat_map(|finding| finding.operations.iter().copied())
        .collect();
    let marked = figure["bars"]["named"].as_array().unwrap();
    for id in &named {
        let bar = marked
            .iter()
            .find(|one| one[1] == *id)
            .expect("it is marked")[0]
            .as_u64();
        let bar = usize::try_from(bar.unwrap()).unwrap();
        assert_eq!(figure["bars"]["count"][bar], 1);
        assert_ne!(figure["bars"]["asked"][bar], 0, "it has its words");
    }
    assert!(!named.is_empty());
}
