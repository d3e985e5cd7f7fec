//! The grid of nemeses and workloads in a job's results.

use reports::suite::{Outcome, Suite, grid_text, html, junit};

use crate::suite::{cell, story, suite};

fn explored() -> Suite {
    let mut cells = Vec::from(
        [
            ("kill-under-kv", Outcome::Passed),
            ("kill-under-leases", Outcome::Passed),
            ("pause-under-kv", Outcome::Known),
            ("pause-under-leases", Outcome::New),
            ("power-loss-under-kv", Outcome::NotRun),
            ("crash-defrag-under-leases", Outcome::Undecided),
            ("crash-defrag-under-kv", Outcome::Passed),
            ("steady", Outcome::Passed),
        ]
        .map(|(name, outcome)| cell(name, 0, &[outcome])),
    );
    let mut story = story();
    story.guarantees.reached = ["before-copy", "during-copy", "before-rename"]
        .map(String::from)
        .into();
    story.guarantees.missed = vec!["beforePublishing".into()];
    cells[6].runs[0].story = Some(story);
    suite(cells)
}

#[test]
fn the_terminal_has_a_line_only_for_mixed_results() {
    let expected = "\
Nemeses and workloads on etcd 3.4.23:
                  kv     leases
  pause           known  ✕
  crash-defrag    ✓      ?
  All passed   kill
  All skipped  power-loss
  Skipped      power-loss-under-kv (disks that lose power: root and /dev/fuse
               are needed)
  Not reached  after-rename, beforePublishing

";
    assert_eq!(grid_text(&explored()), expected);
    assert_eq!(
        grid_text(&suite(vec![cell("steady", 0, &[Outcome::Passed])])),
        ""
    );
}

#[test]
fn the_page_names_each_outcome_and_links_to_kept_runs() {
    let page = html(&explored());
    let (_, grid) = page
        .split_once("Nemeses and workloads on etcd 3.4.23")
        .unwrap();
    let (grid, rest) = grid.split_once("</table>").unwrap();
    for word in ["passed", "known", "inconclusive", "skipped"] {
        assert!(grid.contains(&format!(">{word}</span>")), "{word}: {grid}");
    }
    assert!(
        grid.contains(">violated</a>") && grid.contains("href=\"./defrag-crash/1/report.html\"")
    );
    assert!(rest.contains("Skipped: power-loss-under-kv (disks that lose power"));
    assert!(rest.contains("gauntlet reproduce") && !grid.contains("gauntlet reproduce"));
    assert!(rest.contains("not reached on etcd 3.4.23: after-rename, beforePublishing."));
    let (_, others) = rest.split_once("<table").unwrap();
    assert!(others.contains("steady") && !others.contains("-under-"));
}

#[test]
fn a_cell_that_was_not_started_is_empty() {
    let mut suite = explored();
    suite.cells[4].runs.clear();
    let text = grid_text(&suite);
    assert!(
        text.contains("Not started  power-loss") && !text.contains("kipped"),
        "{text}"
    );
    assert!(html(&suite).contains("has no finished run\"></span>"));
}

#[test]
fn junit_has_a_test_for_each_cell() {
    let suite = explored();
    let junit = junit(&suite);
    for cell in &suite.cells {
        assert!(junit.contains(&format!("name=\"{}\"", cell.scenario)));
    }
}
