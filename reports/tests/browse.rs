//! The pages of `gauntlet serve`.

use checker::verdict::{Exit, Verdict};
use reports::Story;
use reports::browse::{Entry, Find, Hunt, Search, Side, list, pair};
use reports::suite::Outcome;

fn run(number: u64, scenario: &str, release: &str, outcome: Outcome) -> Entry {
    let sentence = match outcome {
        Outcome::Passed => "Every promise was kept.",
        _ => "m3 has <b>different</b> data from m1 and m2.",
    };
    Entry {
        dir: Some(format!(
            "{scenario}/20261217T1011{number:02}.000Z-{number}-7"
        )),
        judged: true,
        began: 1_797_502_200 + number * 3_600,
        scenario: scenario.into(),
        store: format!("etcd {release}"),
        seed: number.to_string(),
        outcome: Some(outcome),
        sentence: sentence.into(),
        bugs: (outcome == Outcome::Known)
            .then(|| "#14685".into())
            .into_iter()
            .collect(),
        not_covered: Vec::new(),
        took_ms: 4_200,
    }
}

/// The page's body without its script, with a line break before each major element.
fn body(page: &str) -> String {
    let (_, body) = page.split_once("<body>").expect("a body");
    let (body, _) = body.split_once("<script>").expect("a script");
    let mut lines = body.to_owned();
    for tag in [
        "<h", "<p", "<tr", "<form", "<table", "<section", "<svg", "</main",
    ] {
        lines = lines.replace(tag, &format!("\n{tag}"));
    }
    lines
}

#[test]
fn runs_are_listed_with_how_often_each_scenario_violated_a_guarantee() {
    let mut runs = [
        run(9, "defrag-crash", "3.5.16", Outcome::Passed),
        run(8, "defrag-crash", "3.5.1", Outcome::Known),
        run(7, "defrag-crash", "3.5.1", Outcome::Passed),
        run(6, "apply-crash", "3.7.4", Outcome::New),
        run(5, "steady", "3.7.4", Outcome::Passed),
    ];
    runs[0].outcome = None;
    runs[0].judged = false;
    let runs: Vec<_> = runs.iter().collect();
    let all = list(&runs, &[], &[], &Search::default(), "runs", false);
    insta::assert_snapshot!("list", body(&all));
    let search = |text: &str| {
        let text = text.to_owned();
        let page = list(
            &runs,
            &[],
            &[],
            &Search {
                text,
                ..Search::default()
            },
            "runs",
            false,
        );
        page.matches(r#"class="of""#).count()
    };
    assert_eq!(search("defrag 3.5.1"), 2);
    assert_eq!(search("violated"), 2);
    assert_eq!(search(r#""defrag-crash" "etcd 3.5.1""#), 2);
    assert_eq!(search(r#""defrag""#), 0);
    assert_eq!(search("running"), 1);
    for (text, expected) in [
        ("failed", 2),
        ("passed", 2),
        ("new violations", 1),
        ("only known bugs", 1),
        ("etcd@3.5.1", 2),
        ("defrag-crash --store etcd@3.5.1 --seed 8", 1),
        ("defrag-crash on etcd 3.5.1", 2),
        (r#""etcd@3.5.1""#, 2),
        (r#""Data from  m1""#, 2),
        (r#""from data""#, 0),
    ] {
        assert_eq!(search(text), expected, "{text}");
    }
}

#[test]
fn known_bug_with_inconclusive_guarantees_counts_as_known() {
    for (verdict, exit, outcome) in [
        (Verdict::Violated, Exit::Violated, Outcome::New),
        (Verdict::Violated, Exit::Known, Outcome::Known),
        (Verdict::Violated, Exit::Inconclusive, Outcome::Known),
        (
            Verdict::Inconclusive,
            Exit::Inconclusive,
            Outcome::Undecided,
        ),
    ] {
        let story = Story {
            verdict,
            exit: exit.code(),
            ..Story::default()
        };
        assert_eq!(story.outcome(), outcome, "{verdict:?}, {exit:?}");
    }
}

#[test]
fn markup_in_names_is_escaped() {
    let mut run = run(1, "steady", "3.7.4", Outcome::New);
    let hostile = r#""><script>alert(1)</script><img src=x onerror=alert(1)>"#;
    for text in [
        &mut run.scenario,
        &mut run.store,
        &mut run.seed,
        &mut run.sentence,
    ] {
        *text = hostile.into();
    }
    run.dir = Some(format!("{hostile}/1"));
    run.bugs = vec![hostile.into()];
    run.not_covered = vec![hostile.into()];
    let side = Side {
        run: &run,
        judgement: None,
        plan: None,
        job: Some(hostile),
    };
    let find = Find {
        title: hostile.into(),
        known: Some(hostile.into()),
        times: 1,
        run: Some(hostile.into()),
    };
    let hunt = Hunt {
        dir: hostile.into(),
        stores: hostile.into(),
        done: hostile.into(),
        finished: true,
        finds: vec![find],
    };
    let search = Search {
        text: hostile.into(),
        ..Search::default()
    };
    for page in [
        list(&[&run], &[hunt], &[], &Search::default(), hostile, false),
        list(&[&run], &[], &[], &search, hostile, false),
        pair([side, side]),
        reports::browse::refusal(hostile, Some(hostile)),
    ] {
        assert_eq!(page.matches("<script").count(), 1, "{page}");
        assert!(
            !page.contains("<img") && !page.contains("javascript:"),
            "{page}"
        );
    }
}

#[test]
fn hunt_is_listed_with_its_findings() {
    let find = |title: &str, known: Option<&str>, run: Option<&str>| Find {
        title: title.into(),
        known: known.map(str::to_owned),
        times: 3,
        run: run.map(str::to_owned),
    };
    let hunt = Hunt {
        dir: "hunt".into(),
        stores: "etcd@3.7.4".into(),
        done: "12m: 45210 requests, 102 runs".into(),
        finished: false,
        finds: vec![
            find("a request ends a member", None, Some("hunt/finds/a/run")),
            find("members differ", Some("#14685"), None),
        ],
    };
    let search = Search::default();
    let page = list(&[], &[hunt], &[], &search, "runs", false);
    insta::assert_snapshot!("hunts", body(&page));
}

#[test]
fn long_run_lists_are_paginated() {
    let runs: Vec<_> = (0..10_000)
        .map(|number| run(number, "steady", "3.7.4", Outcome::Passed))
        .collect();
    let runs: Vec<_> = runs.iter().collect();
    let last = Search {
        text: "steady".into(),
        page: 99,
        ..Search::default()
    };
    let page = list(&runs, &[], &[], &last, "runs", true);
    assert!(page.len() < 100_000, "{}", page.len());
    assert!(page.contains("9,901 to 10,000 of 10,000"), "{page}");
    assert!(page.contains("Newer") && !page.contains(">Older<"));
}

#[test]
fn the_list_opens_on_one_line_for_each_failure() {
    let runs = [
        run(4, "passes", "3.5.1", Outcome::Passed),
        run(3, "known", "3.5.1", Outcome::Known),
        run(2, "fails", "3.5.1", Outcome::New),
        run(1, "fails", "3.5.1", Outcome::New),
    ];
    let page = list(
        &runs.each_ref(),
        &[],
        &[],
        &Search::default(),
        "runs",
        false,
    );
    let first = page.split("<section").nth(1).unwrap();
    let scenarios: Vec<_> = first.split("<b>").skip(1).map(|line| &line[..5]).collect();
    assert_eq!(scenarios, ["fails", "known"]);
}
