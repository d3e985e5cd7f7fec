//! Suite outcomes, exit codes and reports.

use checker::verdict::Exit;
use reports::suite::{
    Cell, Control, MAJOR, Outcome, Problem, Run, Scope, Store, Suite, github, html, junit, text,
};
use reports::{Bug, Story};

pub(crate) fn story() -> Story {
    let story = serde_json::json!({
        "verdict": "violated",
        "scenario": "apply-crash",
        "store": "etcd 3.4.23",
        "sentence": "m3 has different data from m1 and m2.",
        "guarantees": { "violated": ["linearizable", "durable"], "lost_writes": [67] },
        "mend": "Not a known bug.",
        "about": "k/1 is <script>alert(1)</script> on m3.",
        "odd": ["m3"],
    });
    serde_json::from_value(story).unwrap()
}

fn run(seed: u64, outcome: Outcome) -> Run {
    let (exit, summary) = match outcome {
        Outcome::Passed => (0, "holds"),
        Outcome::Known => (5, "violated, as etcd #14685 does"),
        Outcome::New => (1, "m3 has different data from m1 and m2."),
        Outcome::Absent => (0, "a known bug did not show: etcd #14685"),
        Outcome::Undecided => (2, "inconclusive"),
        Outcome::NotRun => (4, "disks that lose power: root and /dev/fuse are needed"),
        Outcome::Failed => (70, "a member cannot be started"),
    };
    Run {
        seed: seed.to_string(),
        outcome,
        exit,
        summary: summary.into(),
        broken: match outcome {
            Outcome::New => vec!["linearizable".into(), "durable".into()],
            Outcome::Known => vec!["converges".into()],
            _ => Vec::new(),
        },
        missing: Vec::new(),
        unchecked_limits: false,
        stale: Vec::new(),
        not_checked: Vec::new(),
        changed: Vec::new(),
        denied: Vec::new(),
        time_to_verdict_ms: 4000,
        gates: Vec::new(),
        planted: None,
        command: Some(format!(
            "gauntlet run defrag-crash --store etcd@3.5.1 --seed {seed}"
        )),
        story: (outcome == Outcome::New).then(story),
        dir: (outcome == Outcome::New).then(|| format!("defrag-crash/{seed}")),
    }
}

pub(crate) fn cell(scenario: &str, store: usize, outcomes: &[Outcome]) -> Cell {
    let runs = (1..)
        .zip(outcomes)
        .map(|(seed, outcome)| run(seed, *outcome));
    let runs: Vec<_> = runs.collect();
    let bug = Bug {
        name: "#14685".into(),
        url: Some("https://github.com/etcd-io/etcd/issues/14685".into()),
        fixed_in: Some("3.5.6".into()),
    };
    Cell {
        scenario: scenario.into(),
        title: "A member is killed while it defragments".into(),
        store,
        outcome: Cell::outcome_of(&runs),
        bugs: outcomes
            .contains(&Outcome::Known)
            .then_some(bug)
            .into_iter()
            .collect(),
        runs,
    }
}

pub(crate) fn suite(cells: Vec<Cell>) -> Suite {
    let store = |version: &str| Store {
        spec: format!("etcd@{version}"),
        name: format!("etcd {version}"),
        short: version.into(),
        ..Store::default()
    };
    let mut suite = Suite {
        major: MAJOR,
        minor: 0,
        build: "gauntlet 0.1.0".into(),
        suite: "full".into(),
        began: "2026-12-17T19:00:00Z".into(),
        took_ms: 660_000,
        exit: 0,
        control: Control {
            bug: "etcd #14685".into(),
            scenario: "defrag-crash".into(),
            caught: true,
            runs: 1,
            why: None,
        },
        stores: ["3.4.23", "3.5.1"].map(store).into(),
        cells,
        ended: None,
        finds: Vec::new(),
        find_dirs: Vec::new(),
        hunt: None,
        scope: None,
        problems: Vec::new(),
    };
    suite.exit = suite.exit_code(false).code();
    suite
}

#[test]
fn later_passes_outweigh_inconclusive_runs_but_never_a_new_violation() {
    use Outcome::{Absent, Failed, Known, New, NotRun, Passed, Undecided};
    let mut eleven = vec![Passed; 8];
    eleven.extend([Undecided; 3]);
    for (runs, outcome, exit) in [
        (&[Passed][..], Passed, Exit::Holds),
        (&[Known, Absent], Known, Exit::Holds),
        (&[Absent, Absent, Absent], Absent, Exit::Violated),
        (&[New, Passed, Passed, Passed], New, Exit::Violated),
        (&[Passed, Failed], Failed, Exit::HarnessFault),
        (&[Undecided, Passed], Passed, Exit::Holds),
        (&[Undecided, Undecided], Undecided, Exit::Inconclusive),
        (&eleven, Undecided, Exit::Inconclusive),
        (&[NotRun], NotRun, Exit::NothingRan),
    ] {
        let suite = suite(vec![cell("steady", 0, runs)]);
        assert_eq!(suite.cells[0].outcome, outcome, "{runs:?}");
        assert_eq!(suite.exit_code(false), exit, "{runs:?}");
    }
}

#[test]
fn skipped_scenarios_fail_only_a_strict_suite() {
    let mut suite = suite(vec![
        cell("steady", 0, &[Outcome::Passed]),
        cell("power-loss", 0, &[Outcome::NotRun]),
    ]);
    assert_eq!(suite.exit_code(false), Exit::Holds);
    assert_eq!(suite.exit_code(true), Exit::NothingRan);
    suite.control.caught = false;
    assert_eq!(suite.exit_code(false), Exit::HarnessFault);
}

#[test]
fn surprises_come_first_and_all_fits_a_screen() {
    use Outcome::{Known, New, NotRun, Passed};
    let some = suite(vec![
        cell("steady", 0, &[Passed]),
        cell("steady", 1, &[Passed]),
        cell("defrag-crash", 0, &[Passed]),
        cell("defrag-crash", 1, &[Known]),
        cell("apply-crash", 0, &[New, Passed]),
        cell("apply-crash", 1, &[Passed]),
        cell("power-loss", 0, &[NotRun]),
        cell("power-loss", 1, &[NotRun]),
    ]);
    insta::assert_snapshot!("suite_on_a_terminal", text(&some, "runs"));
    insta::assert_snapshot!("suite_on_github", github::summary(&some));
    insta::assert_snapshot!(
        "suite_in_annotations",
        github::annotations(&some).join("\n")
    );
    insta::assert_snapshot!("suite_as_junit", junit(&some));
    let page = html(&some);
    assert!(page.contains("&lt;script&gt;alert(1)"), "{page}");
    assert!(
        page.contains("href=\"./defrag-crash/1/report.html\""),
        "{page}"
    );
}

#[track_caller]
pub(crate) fn assert_fits(log: &str, lines_max: usize) {
    assert!(log.lines().count() <= lines_max, "{log}");
    assert!(log.lines().all(|line| line.chars().count() <= 80), "{log}");
    for label in ["Covered: ", "  Not covered  ", "runs/index.html"] {
        assert_eq!(log.matches(label).count(), 1, "{label}: {log}");
    }
}

#[test]
fn the_log_is_short_however_large_the_suite() {
    use Outcome::{Known, New, NotRun, Undecided};
    let many = |outcome: Outcome| {
        (0..200).map(move |number| {
            let mut cell = cell(&format!("{outcome:?}-{number}"), 0, &[outcome]);
            for bug in &mut cell.bugs {
                bug.name = format!("#{number}");
            }
            let run = &mut cell.runs[0];
            run.not_checked = vec![format!("limit {number} (too old)")];
            run.dir = Some(cell.scenario.clone());
            run.story = Some(Story {
                bugs: cell.bugs.clone(),
                about: "long ".repeat(500),
                ..story()
            });
            cell
        })
    };
    let mut suite = suite(many(Known).chain(many(NotRun)).collect());
    let log = text(&suite, "runs");
    assert_fits(&log, 8);
    let known_bugs = reports::suite::known_bugs_text(&suite, "runs");
    assert_eq!(known_bugs.matches("/report.html\n").count(), 200);
    assert!(
        log.contains("200 scenarios; parts of 400 scenarios"),
        "{log}"
    );
    assert!(html(&suite).contains("Known-199/report.html\">Known bug #199<"));

    suite.cells.extend(many(Undecided).chain(many(New)));
    suite.finds = vec!["Compact hangs".into(); 50];
    suite.problems = vec![Problem::new(Exit::HarnessFault, "upload", &"long ".repeat(500)); 9];
    suite.exit = suite.exit_code(false).code();
    let log = text(&suite, "runs");
    assert_fits(&log, 20);
    assert_eq!(log.matches("gauntlet reproduce").count(), 1, "{log}");
    assert!(
        log.contains("runs/New-0/report.html") && log.contains("and 448 more"),
        "{log}"
    );
}

#[test]
fn each_expected_bug_must_reproduce_in_some_run() {
    let outcome = |missing: &[&[&str]]| {
        let runs = missing.iter().map(|ids| Run {
            missing: ids.iter().map(|id| id.to_string()).collect(),
            ..run(1, Outcome::Absent)
        });
        Cell::outcome_of(&Vec::from_iter(runs))
    };
    assert_eq!(outcome(&[&["a", "b"], &["b"], &["b"]]), Outcome::Absent);
    assert_eq!(outcome(&[&["a"], &["b"]]), Outcome::Known);
}

/// The terminal's text, the page, GitHub's summary, its annotations, and JUnit.
fn reports(suite: &mut Suite) -> [String; 5] {
    let strict = suite.scope.as_ref().is_some_and(|scope| scope.strict);
    suite.exit = suite.exit_code(strict).code();
    let terminal = Vec::from_iter(text(suite, "runs").split_whitespace().map(str::to_owned));
    [
        terminal.join(" "),
        html(suite),
        github::summary(suite),
        github::annotations(suite).join("\n"),
        junit(suite),
    ]
}

#[test]
fn every_report_states_every_reason_to_fail() {
    type Change = fn(&mut Suite);
    let cases: [(Change, Exit, &str); 8] = [
        (
            |suite| suite.finds.push("Compact hangs".into()),
            Exit::Violated,
            "Compact hangs",
        ),
        (
            |suite| suite.ended = Some("SIGTERM".into()),
            Exit::Inconclusive,
            "did not finish",
        ),
        (
            |suite| suite.control.caught = false,
            Exit::HarnessFault,
            "planted",
        ),
        (
            |suite| suite.cells.clear(),
            Exit::NothingRan,
            "no scenarios",
        ),
        (
            |suite| drop(suite.cells.remove(0)),
            Exit::NothingRan,
            "Every scenario was skipped",
        ),
        (
            |suite| suite.cells.push(cell("quota", 0, &[Outcome::Undecided])),
            Exit::Inconclusive,
            "nconclusive",
        ),
        (
            |suite| {
                suite.scope = Some(Scope {
                    strict: true,
                    ..Scope::default()
                })
            },
            Exit::NothingRan,
            "1 of 2 could not run",
        ),
        (
            |suite| {
                suite
                    .problems
                    .push(Problem::new(Exit::HarnessFault, "upload", "No route"))
            },
            Exit::HarnessFault,
            "No route",
        ),
    ];
    for (change, exit, reason) in cases {
        let mut suite = suite(vec![
            cell("steady", 0, &[Outcome::Passed]),
            cell("power-loss", 0, &[Outcome::NotRun]),
        ]);
        change(&mut suite);
        let all = reports(&mut suite);
        assert_eq!(suite.exit, exit.code(), "{reason}");
        for report in &all {
            assert!(report.contains(reason), "{reason}: {report}");
            assert!(!report.contains("No new violations"), "{reason}: {report}");
        }
        let [terminal, _, summary, annotations, junit] = all;
        assert!(terminal.starts_with('✕') && summary.starts_with("## ✕"));
        assert!(annotations.starts_with("::error"), "{annotations}");
        assert!(
            junit.contains("<failure") || junit.contains("<error"),
            "{junit}"
        );
    }
}

#[test]
fn a_pass_states_what_it_covered_and_skipped() {
    let mut cells = Vec::from_iter((0..35).map(|n| cell(&format!("s{n}"), 0, &[Outcome::Known])));
    cells.push(cell("power-loss", 0, &[Outcome::NotRun]));
    let mut suite = suite(cells);
    suite.stores.truncate(1);
    suite.scope = Some(Scope {
        shard: Some("2/3".into()),
        cells: 108,
        time_ms: Some(600_000),
        ..Scope::default()
    });
    let [terminal, page, summary, annotations, junit] = reports(&mut suite);
    assert!(terminal.starts_with("✓ No new violations"), "{terminal}");
    assert!(
        !annotations.contains("::error")
            && !junit.contains("<failure")
            && !junit.contains("<error")
    );
    assert!(terminal.contains("Not covered power-loss"), "{terminal}");
    assert!(
        terminal.ends_with("11 min (10 min requested)."),
        "{terminal}"
    );
    for report in [&page, &summary, &junit] {
        assert!(report.contains("root and /dev/fuse are needed"), "{report}");
        assert!(report.contains("11 min (10 min requested)"), "{report}");
    }
    for report in [&page, &summary, &junit] {
        assert!(
            report.contains("Ran 35 of 36 scenarios of shard 2/3 (the whole suite has 108)"),
            "{report}"
        );
    }
}

#[test]
fn a_finding_of_the_hunt_is_escaped_and_linked() {
    let mut suite = suite(vec![cell("steady", 0, &[Outcome::Passed])]);
    suite.finds = vec!["<b>\n::stop".into()];
    suite.find_dirs = vec!["hunt/finds/a-1".into()];
    let [_, page, summary, annotations, junit] = reports(&mut suite);
    assert!(
        page.contains("href=\"./hunt/finds/a-1/run/report.html\">&lt;b&gt;"),
        "{page}"
    );
    assert!(summary.contains(r"\<b\> ::stop"), "{summary}");
    assert_eq!(annotations.lines().count(), 1, "{annotations}");
    assert!(
        junit.contains("<failure type=\"new finding\" message=\"&lt;b&gt;"),
        "{junit}"
    );
    assert!(!junit.contains("<properties"), "{junit}");
}

#[test]
fn every_store_of_a_shard_needs_a_run() {
    let exit = |on_second: &[Outcome], all_cells, allow_reduced| {
        let mut cells = vec![cell("steady", 0, &[Outcome::Passed])];
        let named = ["steady", "quota"].into_iter().zip(on_second);
        cells.extend(named.map(|(name, outcome)| cell(name, 1, &[*outcome])));
        let mut suite = suite(cells);
        suite.scope = Some(Scope {
            cells: all_cells,
            allow_reduced,
            ..Scope::default()
        });
        let exit = suite.exit_code(false);
        let is_named = junit(&suite).contains("was skipped on etcd 3.5.1");
        assert_eq!(is_named, exit != Exit::Holds);
        exit
    };
    assert_eq!(exit(&[Outcome::NotRun], 2, true), Exit::NothingRan);
    assert_eq!(
        exit(&[Outcome::NotRun, Outcome::NotRun], 4, false),
        Exit::NothingRan
    );
    assert_eq!(
        exit(&[Outcome::NotRun, Outcome::Passed], 4, false),
        Exit::Holds
    );
    assert_eq!(exit(&[Outcome::NotRun], 4, false), Exit::Inconclusive);
    assert_eq!(exit(&[Outcome::NotRun], 4, true), Exit::Holds);
    assert_eq!(exit(&[], 2, false), Exit::Holds);
}

#[test]
fn a_job_that_the_machine_reduced_passes_only_if_that_is_allowed() {
    let denial = "faults at system calls: not permitted; allow ptrace";
    for outcome in [Outcome::Passed, Outcome::Known, Outcome::NotRun] {
        let mut suite = suite(vec![
            cell("steady", 0, &[Outcome::Passed]),
            cell("recovery", 0, &[outcome]),
        ]);
        suite.cells[1].runs[0].denied = vec![denial.into()];
        for report in reports(&mut suite) {
            assert!(report.contains("allow ptrace"), "{report}");
        }
        assert_eq!(suite.exit, Exit::Inconclusive.code());

        suite.scope = Some(Scope {
            allow_reduced: true,
            ..Scope::default()
        });
        let [terminal, ..] = reports(&mut suite);
        assert_eq!(suite.exit, 0);
        assert!(terminal.contains(denial), "{terminal}");
    }
}

#[test]
fn every_summary_says_what_was_not_checked() {
    let mut suite = suite(vec![
        cell("steady", 0, &[Outcome::Passed, Outcome::Passed]),
        cell("defrag-crash", 0, &[Outcome::Known]),
        cell("quota", 0, &[Outcome::Passed]),
        cell("power-loss", 0, &[Outcome::NotRun]),
    ]);
    suite.cells[0].runs[1].not_checked = vec!["2 limits (too old)".into()];
    suite.cells[1].runs[0].not_checked = vec!["watch (inconclusive)".into()];
    suite.cells[2].runs[0].unchecked_limits = true;
    let job = reports::browse::Job::of_suite(&suite, None);
    let served = reports::browse::list(&[], &[], &[&job], &Default::default(), "runs", false);
    assert!(text(&suite, "runs").contains("Not covered  power-loss; parts of 3 scenarios"));
    for summary in [html(&suite), github::summary(&suite), junit(&suite), served] {
        for note in [
            "2 limits (too old)",
            "watch (inconclusive)",
            "some limits",
            "disks that lose power",
        ] {
            assert!(summary.contains(note), "{note}: {summary}");
        }
    }
    assert_eq!(html(&suite).matches("✓*").count(), 2);
}

#[test]
fn changed_behaviour_is_named_once_and_fails_only_a_strict_suite() {
    let mut suite = suite(vec![
        cell("steady", 0, &[Outcome::Passed, Outcome::Passed]),
        cell("quota", 0, &[Outcome::Passed]),
    ]);
    assert_eq!(suite.exit_code(true), Exit::Holds);
    let runs = suite.cells.iter_mut().flat_map(|cell| &mut cell.runs);
    for (size, run) in runs.enumerate() {
        run.changed = vec![checker::verdict::Change {
            rule: "Sizes are whole pages.".into(),
            example: format!("m1 reported the odd size {size}"),
        }];
    }
    let exits = [false, true].map(|strict| suite.exit_code(strict));
    assert_eq!(exits, [Exit::Holds, Exit::Violated]);
    for summary in [text(&suite, "runs"), html(&suite), github::summary(&suite)] {
        assert_eq!(summary.matches("the odd size").count(), 1, "{summary}");
    }
    suite.exit = suite.exit_code(true).code();
    assert!(text(&suite, "runs").starts_with("✕ Changed behaviour in 3 runs"));
}

#[test]
fn every_known_bug_has_its_title_and_report() {
    let mut cell = cell("defrag-crash", 0, &[Outcome::Known]);
    cell.runs[0].dir = Some("defrag-crash/1".into());
    cell.runs[0].story = Some(Story {
        bugs: cell.bugs.clone(),
        ..Story::default()
    });
    let suite = suite(vec![cell]);
    for rendered in [
        reports::suite::known_bugs_text(&suite, "runs"),
        html(&suite),
        github::summary(&suite),
    ] {
        for part in [
            "Defragmentation commits data",
            "Fixed in",
            "converges",
            "defrag-crash/1/report.html",
        ] {
            assert!(rendered.contains(part), "{part}: {rendered}");
        }
    }
}

#[test]
fn a_stale_anchor_is_named_once_and_fails_only_a_strict_suite() {
    let mut cells = ["apply-crash", "states-put"].map(|name| cell(name, 0, &[Outcome::Passed; 2]));
    for run in cells.iter_mut().flat_map(|cell| &mut cell.runs) {
        run.stale = vec!["mvcc.Put (is not in the binary)".into()];
    }
    let mut suite = suite(cells.into());
    suite.stores.truncate(1);
    assert_eq!(suite.exit_code(false).code(), 0);
    assert_eq!(suite.exit_code(true).code(), 2);
    suite.exit = 0;
    let summary = reports::suite::text(&suite, "runs");
    assert!(
        summary.contains("4 runs, with 1 stale anchor."),
        "{summary}"
    );
    assert!(summary.contains("Stale        mvcc.Put"), "{summary}");
    let sentence = "mvcc.Put (is not in the binary), in apply-crash, states-put";
    assert!(reports::suite::html(&suite).contains(sentence));
}
