//! The reports of a comparison of two builds.

use checker::verdict::Exit;
use reports::suite::Problem;
use reports::suite::comparison::{
    ChangedLines, Comparison, Difference, Results, SizedFunction, github_annotations,
    github_summary, html, junit, text,
};

use crate::suite::{assert_fits, story, suite};

fn difference(id: &str, effect: &str, status: &str, related: Option<&str>) -> Difference {
    let difference = serde_json::json!({
        "id": id, "kind": id.split(':').next(), "effect": effect, "status": status, "related": related,
        "summary": format!("The builds differ in {id}."), "new": "present", "base": "absent",
        "scenario": "steady", "seed": "1", "pairs": 7, "pairs_differing": 7, "new_dir": "new/1",
        "command": "gauntlet ci steady --store etcd@3.4.23 --against etcd@3.5.1",
    });
    serde_json::from_value(difference).unwrap()
}

fn results(differences: Vec<Difference>, problem: Option<Exit>) -> Results {
    let comparison = Comparison {
        differences,
        ..Comparison::default()
    };
    let mut results = Results {
        suite: suite(Vec::new()),
        comparison,
    };
    results.suite.problems =
        Vec::from_iter(problem.map(|exit| Problem::new(exit, "problem", "A problem.")));
    results.suite.exit = results.exit_code().code();
    results
}

fn lines(first: u32, last: u32, removed: bool, reached: bool) -> ChangedLines {
    let (file, function) = (
        "server/a,b.go".into(),
        "go.etcd.io/etcd/server/v3/embed.serve".into(),
    );
    ChangedLines {
        file,
        first,
        last,
        function,
        removed,
        reached,
    }
}

fn all_formats(results: &Results) -> [String; 5] {
    [
        text(results, "runs"),
        html(results),
        junit(results),
        github_summary(results),
        github_annotations(results).join("\n"),
    ]
}

#[track_caller]
fn assert_headline_ends(results: &Results, end: &str) {
    let summary = github_summary(results);
    assert!(summary.lines().next().unwrap().ends_with(end), "{summary}");
}

#[test]
fn a_regression_is_shown_once_with_its_story() {
    let mut differences = vec![
        difference(
            "log:corrupt",
            "worse",
            "confirmed",
            Some("violation:durable"),
        ),
        difference("violation:durable", "worse", "confirmed", None),
        difference(
            "measurement:errors",
            "worse",
            "unconfirmed",
            Some("log:corrupt"),
        ),
        difference("measurement:noise", "worse", "unconfirmed", None),
        difference("endpoint:/debug", "changed", "confirmed", None),
    ];
    differences[1].story = Some(story());
    let mut results = results(differences, None);
    results.comparison.lines = vec![lines(3, 5, false, true), lines(9, 9, true, false)];
    for report in &all_formats(&results)[1..] {
        for part in [
            "m3 has different data",
            "[[accept]]",
            "Related",
            "measurement:errors",
            "gauntlet reproduce",
            "b.go:3-5",
            "b.go:9 (base)",
        ] {
            assert!(report.contains(part), "{part}: {report}");
        }
    }
    let [text, html, junit, summary, annotations] = all_formats(&results);
    assert!(
        summary.contains("difference = \"log:corrupt\""),
        "{summary}"
    );
    for row in [
        "Worse        m3 has different data",
        "Also worse   The builds differ in log:corrupt",
        "Changed      The builds differ in endpoint:/debug",
        "Not covered  1 changed line; 1 unconfirmed difference",
        "Covered: 3 of 4 changed lines",
        "gauntlet ",
    ] {
        assert_eq!(text.matches(row).count(), 1, "{row}: {text}");
    }
    assert!(html.contains("noise") && !html.contains("<script>alert"));
    assert_eq!(junit.matches("<failure").count(), 1);
    assert!(junit.contains(r#"tests="3" failures="1""#), "{junit}");
    assert_eq!(annotations.matches("::error").count(), 1);
    assert!(!annotations.contains("noise"));
}

#[test]
fn an_unconfirmed_violation_leads_and_hides_no_regression() {
    let violation = difference("violation:durable", "worse", "unconfirmed", None);
    let alone = results(vec![violation.clone()], Some(Exit::Inconclusive));
    assert_headline_ends(&alone, "(new) may be worse than etcd 3.5.1 (base)");
    assert!(!text(&alone, "runs").contains("[[accept]]"));
    for related in ["violation:durable", "log:corrupt", "log:missing"] {
        let regression = difference("log:corrupt", "worse", "confirmed", Some(related));
        let results = results(vec![regression, violation.clone()], None);
        assert_eq!(junit(&results).matches("<failure").count(), 1);
        for report in all_formats(&results) {
            assert!(
                report.find("violation:durable").unwrap() < report.find("log:corrupt").unwrap()
            );
        }
    }
}

#[test]
fn a_harmless_change_is_never_called_worse() {
    let change = vec![difference("endpoint:/debug", "changed", "confirmed", None)];
    let passed = results(change.clone(), None);
    assert_eq!(
        (passed.suite.exit, github_annotations(&passed).len()),
        (0, 0)
    );
    assert_headline_ends(
        &results(change, Some(Exit::Violated)),
        "differs from etcd 3.5.1 (base)",
    );
}

#[test]
fn the_accept_entry_can_be_pasted() {
    let id = "log:m{a=\"b\\c\"}  it's ```\n\t\u{1b}\u{7f}\u{202e}é".repeat(4);
    let results = results(vec![difference(&id, "worse", "confirmed", None)], None);
    for report in [text(&results, "runs"), github_summary(&results)] {
        let entry = report[report.find("[[accept]]").unwrap()..].lines().take(3);
        let entry: toml::Table = Vec::from_iter(entry).join("\n").parse().unwrap();
        assert_eq!(entry["accept"][0]["difference"].as_str(), Some(id.as_str()));
    }
}

#[test]
fn a_pass_says_how_much_of_the_change_ran() {
    let mut results = results(Vec::new(), None);
    assert_headline_ends(&results, "against etcd 3.5.1 (base)");
    assert!(text(&results, "runs").contains("No function differs"));
    results.comparison.functions.not_watched = vec!["a.A".into()];
    assert_headline_ends(&results, "but no changed function is known to have run");
    results.comparison.functions.reached = vec!["a.B".into()];
    assert!(text(&results, "runs").contains("Covered: 1 of 2 changed functions"));
    results.comparison.lines = vec![lines(3, 5, false, false)];
    assert_headline_ends(&results, "but no changed line ran");
    results
        .comparison
        .lines
        .extend([lines(5, 5, false, true), lines(5, 6, true, true)]);
    for report in &all_formats(&results)[..4] {
        assert!(report.contains("3 of 5 changed lines"), "{report}");
    }
    let annotations = github_annotations(&results);
    assert!(annotations[0].starts_with("::warning file=server/a%2Cb.go,line=3,endLine=5,"));
    assert!(annotations[2].starts_with("::notice file=server/a%2Cb.go,line=5,endLine=5,"));
}

#[test]
fn a_result_names_the_largest_functions_that_never_ran_and_what_ran_on_new_alone() {
    let mut results = results(Vec::new(), None);
    assert!(!all_formats(&results).concat().contains("Never ran"));
    let comparison = &mut results.comparison;
    comparison.functions.never_ran = ["copy", "catchUp", "verify", "hash", "lock"]
        .map(|name| SizedFunction {
            name: format!("go.etcd.io/etcd/server/v3/storage/backend.{name}"),
            bytes: 64,
        })
        .into();
    comparison.coverage.scenarios = vec!["steady".into()];
    comparison.coverage.new_only = vec![("window".into(), "no function copy".into())];
    comparison.coverage.new_gates = vec!["--feature-gates=Fast=true".into()];
    let [text, html, junit, summary, _] = all_formats(&results);
    for report in [&text, &html, &summary] {
        for part in [
            "Never ran",
            "backend.copy, backend.catchUp, backend.verify and 2",
            "1 on new alone",
            "1 new gate",
        ] {
            assert!(report.contains(part), "{part}: {report}");
        }
    }
    assert!(html.contains("backend.lock: 64 bytes") && html.contains("window: no function copy"));
    assert!(junit.contains(r#"name="window""#), "{junit}");
}

#[test]
fn one_package_does_not_fill_the_list_of_functions() {
    let mut results = results(Vec::new(), None);
    let reached = &mut results.comparison.functions.reached;
    reached.extend((0..20).map(|number| format!("go.etcd.io/bbolt.f{number}")));
    reached.push("go.etcd.io/etcd/server/v3/wal.Open".into());
    assert!(github_summary(&results).contains("wal.Open, bbolt.f0"));
}

#[test]
fn every_summary_says_what_was_allowed_for_and_not_compared() {
    let mut allowed = difference("response:Downgrade", "changed", "accepted", None);
    allowed.by_design = true;
    let mut results = results(vec![allowed], None);
    results.comparison.allowance = Some("Minor releases may differ.".into());
    let coverage = &mut results.comparison.coverage;
    coverage.skipped = vec![("quota".into(), "a run failed".into())];
    coverage.not_checked = vec![("survey-users".into(), "values of m2".into())];
    let log = text(&results, "runs");
    for part in [
        "Allowed",
        "Minor releases",
        "quota (a run failed); parts of survey-users (values of m2)",
    ] {
        assert!(log.contains(part), "{part}: {log}");
    }
    for summary in &all_formats(&results)[1..4] {
        for part in [
            "Allowed",
            "Minor releases may differ.",
            "quota was not compared: a run failed.",
            "Not checked in survey-users: values of m2.",
        ] {
            assert!(summary.contains(part), "{part}: {summary}");
        }
    }
}

#[test]
fn the_log_is_short_however_much_differs() {
    let long = "long ".repeat(500);
    for (kind, effect, status, problem, lines_max) in [
        ("endpoint", "changed", "confirmed", None, 9),
        ("log", "worse", "unconfirmed", Some(Exit::Inconclusive), 20),
        ("response", "worse", "confirmed", None, 21),
        (
            "violation",
            "worse",
            "confirmed",
            Some(Exit::HarnessFault),
            20,
        ),
        (
            "violation",
            "worse",
            "unconfirmed",
            Some(Exit::Inconclusive),
            20,
        ),
    ] {
        let differences = (0..300).map(|number| Difference {
            summary: long.clone(),
            new: long.clone(),
            base: long.clone(),
            story: (kind == "violation").then(|| reports::Story {
                sentence: long.clone(),
                about: long.clone(),
                ..story()
            }),
            ..difference(&format!("{kind}:{number}"), effect, status, None)
        });
        let mut results = results(differences.collect(), problem);
        let comparison = &mut results.comparison;
        comparison.allowance = Some(long.clone());
        comparison.lines = (0..300)
            .map(|line| lines(line, line, false, line < 100))
            .collect();
        let coverage = &mut comparison.coverage;
        coverage.skipped = (0..300)
            .map(|number| (format!("s{number}"), long.clone()))
            .collect();
        coverage.not_checked = coverage.skipped.clone();
        coverage.warnings = vec![long.clone(); 50];
        let log = text(&results, "runs");
        assert_fits(&log, lines_max);
        assert!(log.contains("Covered: 100 of 300 changed lines"), "{log}");
    }
}

#[test]
fn the_page_shows_where_the_time_went_and_how_often_lines_ran() {
    use reports::suite::comparison::record::{LineCount, TimeUse};
    let time_use = |activity: &str, runs, processor_seconds| TimeUse {
        activity: activity.into(),
        runs,
        processor_seconds,
    };
    let mut results = results(Vec::new(), None);
    results.comparison.time_uses = vec![time_use("Retests", 8, 30.0), time_use("Other", 1, 10.0)];
    results.comparison.line_counts = vec![LineCount {
        file: "<a>.go".into(),
        line: 7,
        count: 42,
    }];
    let page = reports::suite::comparison::html(&results);
    assert!(page.contains("<li>Retests: 75 % in 8 runs</li>"), "{page}");
    assert!(page.contains("<li>&lt;a&gt;.go:7: 42 times</li>"), "{page}");
}
