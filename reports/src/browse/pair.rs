//! Compares two runs side by side: outcomes, guarantees and settings that differ, and reports.

use std::collections::BTreeMap;

use checker::verdict::{CheckReport, Guarantee, Judgement};
use maud::{Markup, html};
use scenarios::plan::Plan;

use super::{Entry, page};
use crate::document::report;
use crate::{clip, clock};

const SETTINGS_MAX: usize = 40;

#[derive(Clone, Copy, Debug)]
pub struct Side<'a> {
    pub run: &'a Entry,
    /// The results of the checks, if the run was checked.
    pub judgement: Option<&'a Judgement>,
    /// The run's plan, if this build can read it.
    pub plan: Option<&'a Plan>,
}

pub fn pair(sides: [Side<'_>; 2]) -> String {
    let runs = sides.map(|side| side.run);
    let title = match runs.map(|run| run.scenario.as_str()) {
        [left, right] if left == right => format!("Two runs of {left}"),
        [left, right] => format!("{left} and {right}"),
    };
    let facts = [
        ("Began", runs.map(Entry::when)),
        ("Store", runs.map(|run| run.store.clone())),
        ("Seed", runs.map(|run| run.seed.clone())),
        (
            "Took",
            runs.map(|run| crate::clock::run_length(run.took_ms.saturating_mul(1_000_000))),
        ),
        ("Requests", sides.map(requests)),
    ];
    let settings = settings(sides);
    let body = html! {
        p.small { a href="/" { "All runs" } }
        h1 { (title) }
        table.pair {
            thead { tr { th { span.sr { "Result" } } @for run in runs { th { (run.sign()) " " (run.sentence) } } } }
            tbody {
                @for (name, values) in &facts { (row(name, values)) }
                tr.group { th colspan="3" { "Guarantees" } }
                @for guarantee in Guarantee::ALL { (guarantee_row(guarantee, sides)) }
                @if !settings.is_empty() {
                    tr.group { th colspan="3" { "Settings that differ" } }
                    @for (name, values) in settings.iter().take(SETTINGS_MAX) { (row(name, values)) }
                }
            }
        }
        @if settings.len() > SETTINGS_MAX {
            p.small { (settings.len() - SETTINGS_MAX) " more settings differ: see the plans in the reports." }
        }
        div.reports {
            @for run in runs {
                @if let (true, Some(dir)) = (run.judged, &run.dir) {
                    iframe src=(report(dir)) title={ "Report of " (run.scenario) " on " (run.store) } {}
                } @else { p { "This run was not checked, and has no report." } }
            }
        }
    };
    page(&title, None, &body)
}

fn row(name: &str, values: &[String; 2]) -> Markup {
    let differ = values[0] != values[1];
    html! {
        tr.same[!differ] {
            th scope="row" { (clip(name)) }
            @for value in values { td { @if value.is_empty() { "–" } @else { (clip(value)) } } }
        }
    }
}

fn requests(side: Side<'_>) -> String {
    let counts = side.judgement.iter().flat_map(|judged| &judged.operations);
    clock::grouped(counts.map(|(_, count)| count).sum())
}

/// Renders both runs' verdicts on a guarantee, or nothing if neither checked it.
fn guarantee_row(guarantee: Guarantee, sides: [Side<'_>; 2]) -> Markup {
    let checks = sides.map(|side| {
        let mut checks = side.judgement?.checks.iter();
        checks.find(|check| check.guarantee == guarantee)
    });
    let verdicts = checks.map(|check| check.map(|check| check.verdict));
    let describe = |check: Option<&CheckReport>| match check {
        Some(check) => format!("{}: {}", check.verdict.name(), check.summary),
        None => "not checked".into(),
    };
    html! {
        @if verdicts != [None, None] {
            tr.same[verdicts[0] == verdicts[1]] {
                th scope="row" { (guarantee.name()) }
                @for check in checks { td { (clip(&describe(check))) } }
            }
        }
    }
}

/// The plan settings that differ between the two runs, by name. Nemesis steps come last, since there are many.
fn settings(sides: [Side<'_>; 2]) -> Vec<(String, [String; 2])> {
    let [Some(left), Some(right)] = sides.map(|side| side.plan) else {
        return Vec::new();
    };
    let mut all: BTreeMap<(bool, &str), [String; 2]> = BTreeMap::new();
    let mut note = |side: usize, name, value: String| {
        all.entry((str::starts_with(name, "steps."), name))
            .or_default()[side] = value;
    };
    for (side, plan) in [left, right].into_iter().enumerate() {
        note(side, "command line", plan.typed.join(" "));
        note(side, "store", plan.store.describe());
        note(side, "members", plan.cluster.members.to_string());
        let planted = plan.planted.as_ref();
        note(
            side,
            "planted bug",
            planted.map_or(String::new(), |bug| bug.issue.clone()),
        );
        for (name, value) in &plan.drawn {
            note(side, name, value.clone());
        }
    }
    let differ = all.into_iter().filter(|(_, [left, right])| left != right);
    differ
        .map(|((_, name), values)| (name.to_owned(), values))
        .collect()
}
