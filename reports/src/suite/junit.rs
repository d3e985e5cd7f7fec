//! Renders a suite as JUnit XML for Jenkins, Prow and GitLab: a test suite per store, a test case per scenario.
//!
//! A scenario has one case however many runs it had, because some tools treat a repeated name as a retry that
//! passed. Known bugs are skipped tests, so that they never appear as passes.
//!
//! The document follows Jenkins's `junit-10.xsd`, and has a failure or an error exactly if the exit code is not 0.

use std::fmt::Write as _;

use maud::{Markup, PreEscaped, html};

use super::rows::{coverage, describe};
use super::{CONTROL_PROBLEM, Cell, Outcome, Run, Store, Suite};

/// The file name, which matches the pattern that Prow and most pipelines look for.
pub const FILE: &str = "junit_gauntlet.xml";

pub fn junit(suite: &Suite) -> String {
    let stores = suite.stores.iter().enumerate().map(|(place, store)| {
        let cells = suite.cells.iter().filter(|cell| cell.store == place);
        (store, cells.collect::<Vec<_>>())
    });
    let document = html! {
        (PreEscaped("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n"))
        testsuites name={ "gauntlet " (suite.suite) } time=(seconds(suite.took_ms)) {
            @for (store, cells) in stores {
                (of_store(suite, store, &cells))
            }
            (hunt(suite))
            (own_checks(suite))
        }
    };
    document.into_string()
}

fn of_store(suite: &Suite, store: &Store, cells: &[&Cell]) -> Markup {
    let count = |outcomes: &[Outcome]| {
        let cells = cells.iter().filter(|cell| outcomes.contains(&cell.outcome));
        cells.count()
    };
    let class: String = store
        .name
        .chars()
        // A dot would be read as a package separator.
        .map(|char| if char.is_alphanumeric() { char } else { '-' })
        .collect();
    let took: u64 = cells
        .iter()
        .flat_map(|cell| &cell.runs)
        .map(|run| run.time_to_verdict_ms)
        .sum();
    html! {
        testsuite name=(sanitize(&store.name)) tests=(cells.len())
            failures=(count(&[Outcome::New, Outcome::Absent]))
            errors=(count(&[Outcome::Failed, Outcome::Undecided]))
            skipped=(count(&[Outcome::NotRun, Outcome::Known]))
            time=(seconds(took)) timestamp=(suite.began.trim_end_matches('Z')) {
            @for cell in cells { (case(suite, cell, &class)) }
        }
        "\n"
    }
}

fn case(suite: &Suite, cell: &Cell, class: &str) -> Markup {
    let took: u64 = cell.runs.iter().map(|run| run.time_to_verdict_ms).sum();
    let run = cell.deciding();
    let message = match run {
        Some(run) => describe(run).0,
        None if cell.runs.is_empty() => "the job ended before it had a finished run",
        None => "the expected bugs reproduced in separate runs",
    };
    let violated = run.map(Run::violated).unwrap_or_default();
    let message = sanitize(format!("{message} {violated}").trim_end());
    let details = run.map_or(String::new(), |run| {
        details(run, suite.reproduce_cell(cell))
    });
    html! {
        "\n"
        testcase classname={ "gauntlet." (class) } name=(sanitize(&cell.scenario)) time=(seconds(took)) {
            @match cell.outcome {
                Outcome::Passed => {}
                Outcome::NotRun if cell.runs.is_empty() => {
                    skipped message=(message) {}
                }
                Outcome::Known | Outcome::NotRun => {
                    skipped message={ (cell.outcome.words()) ": " (message) } {}
                }
                // Pipelines match on the types, so they keep their released wording.
                Outcome::New => {
                    failure type="broke a promise" message=(message) { (details) }
                }
                Outcome::Absent => {
                    failure type="did not show its known bug" message=(message) { (details) }
                }
                Outcome::Failed => {
                    error type="failed in the harness" message=(message) { (details) }
                }
                Outcome::Undecided => {
                    error type="decided nothing" message=(message) { (details) }
                }
            }
            @if let Some(run) = run {
                system-out {
                    "seed: " (sanitize(&run.seed)) "\n"
                    @if let Some(command) = &run.command { "command: " (sanitize(command)) "\n" }
                    @if cell.outcome == Outcome::Passed { "result: " (sanitize(&run.summary)) "\n" }
                    @for note in cell.not_checked() { "not checked: " (sanitize(note)) "\n" }
                    @if let Some(often) = cell.often() { "same outcome in: " (often) "\n" }
                }
            }
        }
    }
}

fn hunt(suite: &Suite) -> Markup {
    let count = suite.finds.len();
    html! {
        @if count > 0 {
            testsuite name="hunt" tests=(count) failures=(count) errors="0" skipped="0" {
                @for (number, (title, dir)) in (1..).zip(suite.findings()) {
                    "\n"
                    testcase classname="gauntlet.hunt" name={ "finding " (number) ": " (sanitize(title)) } {
                        failure type="new finding" message=(sanitize(title)) {
                            (sanitize(title)) "\n"
                            @if let Some(dir) = dir {
                                "Steps to reproduce it: " (sanitize(dir)) "/README.md\n"
                                "Reproduce: " (sanitize(&suite.reproduce_finding(dir))) "\n"
                            }
                        }
                    }
                }
            }
            "\n"
        }
    }
}

/// Renders the JUnit suite for gauntlet itself: a test that passes if the bug planted as a positive control was
/// detected, and an error for each problem outside the runs.
fn own_checks(suite: &Suite) -> Markup {
    let (control, missed) = (&suite.control, suite.missed_control());
    let skipped = !control.caught && !missed;
    let mut problems = suite.all_problems();
    problems.retain(|problem| problem.title != CONTROL_PROBLEM);
    html! {
        testsuite name="gauntlet itself" tests=(1 + problems.len()) failures=(u8::from(missed))
            errors=(problems.len()) skipped=(u8::from(skipped)) {
            testcase classname="gauntlet.itself" name={ "catches " @if control.bug.is_empty() { "a planted bug" } @else { (sanitize(&control.bug)) } } {
                @if missed {
                    failure message="a planted bug was not caught" { (sanitize(control.why.as_deref().unwrap_or(""))) }
                }
                @if skipped { skipped message=(sanitize(control.skip_reason().unwrap_or("the suite was interrupted"))) {} }
            }
            @for problem in &problems {
                "\n"
                testcase classname="gauntlet.itself" name=(sanitize(&problem.title)) {
                    error message=(sanitize(&problem.message)) {}
                }
            }
            system-out { (sanitize(&coverage(suite))) }
        }
    }
}

fn details(run: &Run, reproduce: Option<String>) -> String {
    let (sentence, fix) = describe(run);
    let mut text = format!("{}\n", sanitize(sentence));
    let about = run.story.as_ref().map(|story| story.about.as_str());
    let violated = run.violated();
    let lines = [Some(violated.as_str()), fix, about].into_iter().flatten();
    for more in lines.filter(|line| !line.is_empty()) {
        let _ = writeln!(text, "{}", sanitize(more));
    }
    for frame in run.story.iter().flat_map(|story| &story.guarantees.frames) {
        let _ = writeln!(text, "  in {}", sanitize(&frame.to_string()));
    }
    for (label, value) in [
        ("Report", &run.dir),
        ("Reproduce", &reproduce),
        ("Run again", &run.command),
    ] {
        if let Some(value) = value {
            let _ = writeln!(text, "{label}: {}", sanitize(value));
        }
    }
    text
}

pub(crate) fn seconds(millis: u64) -> String {
    format!("{}.{:03}", millis / 1000, millis % 1000)
}

pub(crate) fn sanitize(text: &str) -> String {
    let allowed = |char: char| match char {
        '\n' | '\t' => true,
        '\u{fffe}' | '\u{ffff}' => false,
        _ => !char.is_control(),
    };
    text.chars()
        .map(|char| if allowed(char) { char } else { '\u{fffd}' })
        .collect()
}
