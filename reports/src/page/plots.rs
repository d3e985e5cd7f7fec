//! Plots latency and throughput over time, with faults as bands.

use checker::measure::{Bucket, Latency, Timeline, Unit};
use maud::{Markup, html};
use scenarios::plan::about;

use super::chart::{Axis, Band, Line, plot};
use crate::clip;
use crate::recorded::Recorded;

pub(super) const BUCKETS_MAX: u64 = 200;

/// If a run has more faults than this, the plots merge the shaded bands of faults that nearly touch.
const BANDS_MAX: usize = 200;

/// One line of a plot: its CSS class, its name in the legend, and a function that returns its value in a time bucket.
type Series = (&'static str, &'static str, fn(&Bucket) -> Option<f64>);

const LATENCY: [Series; 4] = [
    ("first-line", "writes, median", |bucket| {
        Some(bucket.writes?.median)
    }),
    ("first-line thin", "slowest", |bucket| {
        Some(bucket.writes?.max)
    }),
    ("second-line", "reads, median", |bucket| {
        Some(bucket.reads?.median)
    }),
    ("second-line thin", "slowest", |bucket| {
        Some(bucket.reads?.max)
    }),
];

const THROUGHPUT: [Series; 2] = [
    ("first-line", "succeeded", |bucket| Some(bucket.succeeded)),
    ("error-line", "timed out or unavailable", |bucket| {
        (bucket.unserved > 0.0).then_some(bucket.unserved)
    }),
];

pub(super) fn section(recorded: &Recorded<'_>) -> Markup {
    let Some(timeline) = Timeline::of(recorded.run, BUCKETS_MAX) else {
        return html! {};
    };
    let bands = bands(recorded, &timeline);
    html! {
        section.plots aria-labelledby="plots-head" {
            h2 #plots-head { "Latency and throughput" @if let Some(number) = recorded.segment { " in segment " (number) } }
            div { (traffic_plots(&timeline, &bands)) }
            p.small {
                "Client requests, by the time of their response. Latency is that of successful writes and linearizable reads. "
                @if !bands.is_empty() { "Shaded bands are faults." }
            }
        }
    }
}

pub(super) fn traffic_plots(timeline: &Timeline, bands: &[Band]) -> Markup {
    let line = |(class, name, value): Series| Line {
        class,
        name: name.to_owned(),
        values: timeline.buckets.iter().map(value).collect(),
    };
    let (period, rates) = ((timeline.from, timeline.until), THROUGHPUT.map(line));
    html! {
        @if let Some(axis) = latency_axis(timeline) { (plot("Latency", period, &axis, &LATENCY.map(line), bands)) }
        (plot("Requests per second", period, &Axis::linear(&rates, Unit::PerSecond), &rates, bands))
    }
}

/// A logarithmic axis between the powers of ten that enclose all latencies. `None` if no write or linearizable read
/// succeeded.
fn latency_axis(timeline: &Timeline) -> Option<Axis> {
    let buckets = timeline.buckets.iter();
    let latencies: Vec<Latency> = buckets
        .flat_map(|bucket| [bucket.writes, bucket.reads])
        .flatten()
        .collect();
    let lowest = latencies
        .iter()
        .map(|latency| latency.median)
        .reduce(f64::min)?;
    let highest = latencies
        .iter()
        .map(|latency| latency.max)
        .reduce(f64::max)?;
    let bottom = lowest.clamp(1e-5, 1e5).log10().floor() as i32;
    let top = (highest.clamp(1e-5, 1e5).log10().ceil() as i32).max(bottom + 1);
    Some(Axis {
        ticks: (bottom..=top)
            .map(|exponent| 10_f64.powi(exponent))
            .collect(),
        is_logarithmic: true,
        unit: Unit::Seconds,
    })
}

fn bands(recorded: &Recorded<'_>, timeline: &Timeline) -> Vec<Band> {
    let length = (timeline.until - timeline.from) as f64;
    let position = |at: u64| (100.0 * at.saturating_sub(timeline.from) as f64 / length).min(100.0);
    let faults = recorded.faults.iter().filter(|span| {
        let overlaps = span.until >= timeline.from && span.from < timeline.until;
        overlaps && span.was_done() && about(span.action).is_none_or(|row| !row.quiet)
    });
    let is_crowded = faults.clone().count() > BANDS_MAX;
    let mut bands: Vec<Band> = Vec::new();
    for span in faults {
        let from = position(span.from);
        // An instant gets a visible width.
        let until = position(span.until).max(from + 0.25);
        match bands.last_mut() {
            Some(last) if is_crowded && from < last.until + 100.0 / BANDS_MAX as f64 => {
                last.until = last.until.max(until);
                "several faults".clone_into(&mut last.label);
            }
            _ => bands.push(Band {
                from,
                until,
                label: clip(&span.words()),
            }),
        }
    }
    bands
}
