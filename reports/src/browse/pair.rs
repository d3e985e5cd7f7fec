//! Compares two runs side by side: their reports, and then their guarantees and the settings that differ.

use std::collections::BTreeMap;

use checker::verdict::{CheckReport, Guarantee, Judgement, Verdict};
use maud::{Markup, html};
use scenarios::plan::Plan;

use super::navigation::links_back;
use super::{Entry, page};
use crate::document::{job_page, report};
use crate::{clip, clock};

const SETTINGS_MAX: usize = 40;

#[derive(Clone, Copy, Debug)]
pub struct Side<'a> {
    pub run: &'a Entry,
    /// The results of the checks, if the run was checked.
    pub judgement: Option<&'a Judgement>,
    /// The run's plan, if this build can read it.
    pub plan: Option<&'a Plan>,
    /// The directory of the job that the run belongs to.
    pub job: Option<&'a str>,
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
        (links_back(None))
        div.head {
            h1.compact { (title) }
            a #to-differences href="#differences" { "Guarantees and settings" }
        }
        div.reports { @for side in sides { (frame(side)) } }
        table.pair #differences tabindex="-1" {
            thead { tr { th { span.sr { "Result" } } @for run in runs { th { (run.sign()) " " (run.result()) (run.gaps()) } } } }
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
    };
    page(&title, None, &body)
}

fn frame(side: Side<'_>) -> Markup {
    let run = side.run;
    let address = run.dir.as_deref().filter(|_| run.judged).map(report);
    html! {
        figure {
            figcaption {
                span { (run.sign()) " " (run.place()) }
                @if let Some(dir) = side.job { a href=(job_page(dir)) { "Job" } }
                @if let Some(address) = &address { a.whole href=(address) { "Open at full size" } }
            }
            @match &address {
                Some(address) => iframe src=(address) title={ "Report of " (run.place()) } {},
                None => p { "This run was not checked, and has no report." },
            }
        }
    }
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
                @for (check, verdict) in checks.into_iter().zip(verdicts) {
                    td.odd[verdict == Some(Verdict::Violated)] { (clip(&describe(check))) }
                }
            }
        }
    }
}

/// The plan settings that differ between the two runs, by name. Nemesis steps come last, since there are many.
fn settings(sides: [Side<'_>; 2]) -> Vec<(String, [String; 2])> {
    let [Some(left), Some(right)] = sides.map(|side| side.plan) else {
        return Vec::new();
    };
    let mut all: BTreeMap<&str, [String; 2]> = BTreeMap::new();
    let mut note = |side: usize, name, value: String| all.entry(name).or_default()[side] = value;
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
        for entry in &plan.notes {
            note(side, entry.name(), entry.text());
        }
    }
    let differ = all.into_iter().filter(|(_, [left, right])| left != right);
    let mut settings: Vec<_> = differ.collect();
    settings.sort_by_cached_key(|&(name, _)| {
        let parts = name.split('.').map(|part| (part.parse::<u64>().ok(), part));
        (name.starts_with("steps."), parts.collect::<Vec<_>>())
    });
    let settings = settings.into_iter();
    settings
        .map(|(name, values)| (name.to_owned(), values))
        .collect()
}
