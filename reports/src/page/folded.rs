//! The collapsed sections: the members' last log lines, the faults, settings, the harness, the plan.

use std::collections::BTreeMap;

use checker::history::Request;
use checker::history::StepOutcome;
use checker::history::words::printable;
use checker::measure::Measurements;
use checker::run::{Class, Op};
use maud::{Markup, html};
use scenarios::plan::Network;

use crate::faults::FaultSpan;
use crate::recorded::Recorded;
use crate::story::Story;
use crate::{carried, clip, clip_lines, clock};

const ROWS_MAX: usize = 400;
const LOG_LINES: usize = 60;

pub(super) fn section(
    recorded: &Recorded<'_>,
    story: &Story,
    measurements: &Measurements,
) -> Markup {
    let harness = if anomalies(recorded).is_empty() {
        "The recording and the harness"
    } else {
        "Signs of a problem in the harness"
    };
    html! {
        section.more aria-label="More" {
            (exit_logs(recorded, story))
            (fold("Faults and other steps", &done(recorded)))
            (fold("Measurements", &super::measurements::table(recorded, measurements)))
            (fold("Cluster, clients and seed", &settings(recorded, story)))
            (fold("Request outcomes and latency", &request_stats(recorded)))
            (fold(harness, &evidence(recorded)))
            (fold("The whole plan", &html! {
                p.small { "Save it as " code { "plan.toml" } ", or pass this page to " code { "gauntlet reproduce" } "." }
                (carried::plan(recorded.report.plan))
            }))
            (carried::verdict(recorded.report.judgement))
        }
    }
}

fn fold(title: &str, inside: &Markup) -> Markup {
    html! { details { summary { (title) } div { (inside) } } }
}

/// Renders the last lines of processes that exited unexpectedly, unless the page has their stack trace, and any fatal
/// log lines.
fn exit_logs(recorded: &Recorded<'_>, story: &Story) -> Markup {
    let fatal: Vec<_> = recorded.run.fatal_lines().collect();
    let panics = story.context.iter().flat_map(|context| &context.panics);
    let traced = Vec::from_iter(panics.map(|panic| &panic.member));
    html! {
        @for end in recorded.unplanned_ends().filter(|end| !traced.contains(&&end.member)).take(5) {
            @let title = format!("{}'s log when it exited, at {}", printable(&end.member), clock::moment(end.at));
            (fold(&title, &html! {
                @if end.last_lines.is_empty() { p.small { "It is empty." } }
                @else { (log(end.last_lines.iter().map(String::as_str))) }
            }))
        }
        @if !fatal.is_empty() {
            (fold("Fatal log lines", &log(fatal.iter().map(|line| line.line.as_str()))))
        }
    }
}

fn log<'a>(lines: impl DoubleEndedIterator<Item = &'a str>) -> Markup {
    let mut lines: Vec<_> = lines.rev().take(LOG_LINES).map(clip_lines).collect();
    lines.reverse();
    html! { pre tabindex="0" { (lines.join("\n")) } }
}

fn pairs(pairs: impl IntoIterator<Item = (String, String)>) -> Markup {
    html! {
        table.small { tbody {
            @for (name, value) in pairs { tr { th scope="row" { (clip(&name)) } td { (clip(&value)) } } }
        } }
    }
}

fn done(recorded: &Recorded<'_>) -> Markup {
    let (faults, planned) = (&recorded.faults, recorded.report.plan.steps.len());
    html! {
        @if faults.is_empty() {
            p.small {
                @if planned == 0 { "The plan has no faults." }
                @else if recorded.segment.is_some() { "This segment has no steps." }
                @else { "None of the plan's " (planned) " steps was recorded." }
            }
        } @else {
            div.scroll tabindex="0" role="group" aria-label="Faults and other steps" {
                table.small { tbody { @for fault in faults.iter().take(ROWS_MAX) { (row(fault)) } } }
            }
            @if faults.len() > ROWS_MAX { p.small { (ROWS_MAX) " shown of " (faults.len()) ": see " code { "faults.jsonl" } "." } }
            @if faults.len() < planned && recorded.segment.is_none() { p.small { (faults.len()) " of the plan's " (planned) " steps were recorded." } }
        }
    }
}

fn row(fault: &FaultSpan<'_>) -> Markup {
    html! {
        tr {
            td.time { (clock::moment(fault.from)) }
            td { (clip(&fault.words())) @if fault.outcome != StepOutcome::Done { ": " (fault.outcome.words()) } }
            td { @if fault.until > fault.from { "for " (clock::span(fault.until - fault.from)) } }
            td.words { (clip(fault.detail)) }
        }
    }
}

fn settings(recorded: &Recorded<'_>, story: &Story) -> Markup {
    let plan = recorded.report.plan;
    let (cluster, traffic) = (&plan.cluster, &plan.traffic);
    let mut members = format!(
        "{}, heartbeat {} ms, election {} ms, snapshots every {} entries",
        cluster.members, cluster.heartbeat_ms, cluster.election_ms, cluster.snapshot_count
    );
    let also = [
        (cluster.tls, "TLS"),
        (
            cluster.network == Network::Namespaces,
            "each in a network namespace",
        ),
        (plan.auth.is_some(), "auth on"),
    ];
    for (_, words) in also.iter().filter(|(set, _)| *set) {
        members.push_str(", ");
        members.push_str(words);
    }
    let weights = traffic.profile.weights.entries();
    let all: u32 = weights.iter().map(|(_, weight)| weight).sum();
    let weights = weights.iter().filter(|(_, weight)| *weight > 0);
    let weights = weights.map(|(operation, weight)| {
        let share = f64::from(*weight) * 100.0 / f64::from(all.max(1));
        format!("{} {share:.0} %", operation.name().replace('_', " "))
    });
    let clients = format!(
        "{}, request timeout {} ms; {} keys under each of {}",
        traffic.clients.len(),
        traffic.request_timeout_ms,
        traffic.profile.keys,
        traffic.profile.prefixes.join(" ")
    );
    let mut rows = vec![
        (
            "Store",
            format!("{}, sha256 {:.12}", story.store, plan.tested_store().sha256),
        ),
        ("Members", members),
        ("Clients", clients),
        ("Requests", weights.collect::<Vec<_>>().join(", ")),
        ("Seed", plan.seed.to_string()),
        ("Directory", recorded.report.dir.to_owned()),
    ];
    for own in cluster.member_settings.iter().rev() {
        let settings = [own.env.as_slice(), &own.flags].concat();
        rows.insert(2, (&own.name, settings.join(" ")));
    }
    if !cluster.flags.is_empty() {
        rows.insert(2, ("Flags", cluster.flags.join(" ")));
    }
    let notes = plan
        .notes
        .iter()
        .map(|note| (note.name().to_owned(), note.text()));
    html! {
        (pairs(rows.into_iter().map(|(name, value)| (name.to_owned(), value))))
        @if !plan.notes.is_empty() { h3 { "Generated from the seed" } (pairs(notes.take(ROWS_MAX))) }
    }
}

fn request_stats(recorded: &Recorded<'_>) -> Markup {
    let rows = kinds(recorded.run.traffic());
    html! {
        div.scroll tabindex="0" role="group" aria-label="Request outcomes and latency" {
            table.small.numbers {
                thead { tr {
                    th { "Request" }
                    @for class in Class::ALL { th title=(class.meaning()) { (class.name()) } }
                    th { "median" } th { "99 %" } th { "slowest" }
                } }
                tbody {
                    @for kind in &rows {
                        tr {
                            th scope="row" { (kind.kind.replace('_', " ")) }
                            @for count in kind.counts { td { (clock::grouped(count)) } }
                            @if let Some(took) = kind.latency {
                                @for took in [took.median, took.p99, took.max] { td { (clock::span(took)) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

#[derive(Clone, Debug, Default)]
struct KindRow {
    kind: &'static str,
    /// The number of requests with each outcome, in the order of [`Class::ALL`].
    counts: [u64; 4],
    /// The latency of successful requests, in nanoseconds. `None` for watches, whose duration the plan sets.
    latency: Option<Latency>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Latency {
    median: u64,
    p99: u64,
    max: u64,
}

/// One row per request kind, most frequent first.
fn kinds(ops: &[Op<'_>]) -> Vec<KindRow> {
    let mut rows: BTreeMap<&'static str, (KindRow, Vec<u64>)> = BTreeMap::new();
    for op in ops {
        let kind = op.request.kind();
        let (row, took) = rows.entry(kind).or_default();
        row.kind = kind;
        row.counts[op.class as usize] += 1;
        let is_watch = matches!(op.request, Request::Watch(_));
        if let (Class::Ok, Some(ret), false) = (op.class, op.ret, is_watch) {
            took.push(ret.saturating_sub(op.call));
        }
    }
    let mut rows: Vec<_> = rows
        .into_values()
        .map(|(mut row, took)| {
            row.latency = latency(took);
            row
        })
        .collect();
    rows.sort_by_key(|row| std::cmp::Reverse(row.counts.iter().sum::<u64>()));
    rows
}

fn latency(mut took: Vec<u64>) -> Option<Latency> {
    took.sort_unstable();
    let at = |per_cent: usize| took[(took.len() - 1) * per_cent / 100];
    let max = *took.last()?;
    Some(Latency {
        median: at(50),
        p99: at(99),
        max,
    })
}

fn evidence(recorded: &Recorded<'_>) -> Markup {
    let anomalies = anomalies(recorded);
    let report = &recorded.report;
    html! {
        @if anomalies.is_empty() {
            p { "All three recordings are complete, no request was sent twice, and no process exited unexpectedly." }
        } @else {
            p { "These anomalies point to a faulty recording or a bug in the store:" }
            ul { @for line in &anomalies { li { (line) } } }
        }
        p.small { "Recorded by " (report.plan.build) ", judged by " (report.judgement.build) "." }
        @if !report.judgement.options.is_empty() { (pairs(report.judgement.options.iter().cloned())) }
        @if !recorded.notes.is_empty() {
            h3 { "Notes from the harness" }
            table.small { tbody {
                @for (at, text) in recorded.notes.iter().take(ROWS_MAX) {
                    tr { td.time { (clock::moment(*at)) } td.words { (clip(text)) } }
                }
            } }
        }
    }
}

fn anomalies(recorded: &Recorded<'_>) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, trouble) in recorded.run.recorded.troubles() {
        if let Some(trouble) = trouble {
            lines.push(format!(
                "{name} is incomplete: {}",
                printable(&trouble.to_string())
            ));
        }
    }
    let odd = recorded.run.oddities;
    let counts = [
        ("ids used twice", odd.ids_twice),
        (
            "responses without a request",
            odd.returns_without_invocation,
        ),
        ("duplicate responses", odd.returns_twice),
        (
            "responses before their request",
            odd.returns_before_invocation,
        ),
        (
            "requests sent while another was in flight",
            odd.two_in_flight,
        ),
    ];
    let counts = counts.iter().filter(|(_, count)| *count > 0);
    lines.extend(counts.map(|(what, count)| format!("{} {what}", clock::grouped(*count))));
    lines.extend(recorded.unplanned_ends().take(ROWS_MAX).map(|end| {
        let member = printable(&end.member);
        format!("{member} exited unexpectedly at {}", clock::moment(end.at))
    }));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_members_of_the_sample() {
        let latency = latency((1..=200).rev().collect()).unwrap();
        assert_eq!(
            latency,
            Latency {
                median: 100,
                p99: 198,
                max: 200
            }
        );
        assert_eq!(super::latency(vec![]), None);
    }
}
