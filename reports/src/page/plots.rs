//! Plots latency and throughput over time, with faults as bands.
//!
//! The plots are inline SVG and need no script. Horizontal positions are percentages, so that text keeps its size at
//! any width.

use std::fmt::Write as _;

use maud::{Markup, html};
use measure::{Bucket, Latency, Timeline, Unit};
use scenarios::plan::about;

use crate::recorded::Recorded;
use crate::{clip, clock};

const BUCKETS_MAX: u64 = 200;

/// If a run has more faults than this, the plots merge the shaded bands of faults that nearly touch.
const BANDS_MAX: usize = 200;

/// The height of a plot's area and of the margin above and below it, in pixels.
const HEIGHT: f64 = 150.0;
const MARGIN: f64 = 22.0;

/// The minimum distance between the labels of two fault bands, in percent of the plot's width.
const LABEL_SPACING: f64 = 22.0;

/// A shaded band that marks a fault in a plot. Positions are in percent of the plot's width.
struct Band {
    from: f64,
    until: f64,
    label: String,
}

/// A plot's vertical axis, which maps values to heights.
struct Axis {
    /// The labelled values, from the bottom to the top.
    ticks: Vec<f64>,
    is_logarithmic: bool,
    unit: Unit,
}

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
    let plot = |title, axis: Option<Axis>, series: &[Series]| {
        axis.map(|axis| plot(title, &timeline, &axis, series, &bands))
    };
    let plots = [
        plot("Latency", latency_axis(&timeline), &LATENCY[..]),
        plot(
            "Requests per second",
            Some(rate_axis(&timeline)),
            &THROUGHPUT[..],
        ),
    ];
    html! {
        section.plots aria-labelledby="plots-head" {
            h2 #plots-head { "Latency and throughput" }
            div { @for plot in plots.into_iter().flatten() { (plot) } }
            p.small {
                "Client requests, by the time of their response. Latency is that of successful writes and linearizable reads. "
                @if !bands.is_empty() { "Shaded bands are faults." }
            }
        }
    }
}

fn plot(
    title: &str,
    timeline: &Timeline,
    axis: &Axis,
    series: &[Series],
    bands: &[Band],
) -> Markup {
    let percent = |position: f64| format!("{position:.2}%");
    let mut next_label = 0.0;
    let labelled = bands.iter().filter(|band| {
        let fits = (next_label..=100.0 - LABEL_SPACING / 2.0).contains(&band.from);
        if fits {
            next_label = band.from + LABEL_SPACING;
        }
        fits
    });
    let labelled: Vec<_> = labelled.collect();
    let view_box = format!("0 0 {} {}", timeline.buckets.len(), HEIGHT + 2.0 * MARGIN);
    html! {
        figure {
            figcaption.small {
                b { (title) }
                @for (class, name, _) in series {
                    span { svg width="18" height="8" aria-hidden="true" { path class=(class) d="M1 4H17" {} } (name) }
                }
            }
            svg.plot width="100%" height=(HEIGHT + 2.0 * MARGIN) role="img" aria-label={ (title) " over time" } {
                @for band in bands {
                    rect.band x=(percent(band.from)) width=(percent(band.until - band.from)) y=(MARGIN) height=(HEIGHT) {
                        title { (band.label) }
                    }
                }
                @for band in labelled { text x=(percent(band.from)) y=(MARGIN - 6.0) { (shorten(&band.label)) } }
                @for tick in &axis.ticks {
                    @let y = axis.y(*tick);
                    line.grid x1="0" x2="100%" y1=(y) y2=(y) {}
                    text x="-8" y=(y + 4.0) text-anchor="end" { (axis.label(*tick)) }
                }
                @for (position, anchor) in [(0, "start"), (50, "middle"), (100, "end")] {
                    @let at = timeline.from + (timeline.until - timeline.from) / 100 * position;
                    text x={ (position) "%" } y=(HEIGHT + 2.0 * MARGIN - 5.0) text-anchor=(anchor) { (clock::moment(at)) }
                }
                svg viewBox=(view_box) preserveAspectRatio="none" {
                    @for (class, _, value) in series.iter().rev() { path class=(class) d=(path(timeline, axis, *value)) {} }
                }
            }
        }
    }
}

fn shorten(label: &str) -> String {
    const CHARS_MAX: usize = 16;
    match label.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}…", &label[..end]),
        None => label.to_owned(),
    }
}

/// The SVG path of a series. It has gaps for buckets without a value, and a dot for a bucket between two gaps.
fn path(timeline: &Timeline, axis: &Axis, value: fn(&Bucket) -> Option<f64>) -> String {
    let mut path = String::new();
    let mut is_drawing = false;
    for (index, bucket) in timeline.buckets.iter().enumerate() {
        let y = value(bucket).map(|value| axis.y(value));
        let _ = match y {
            Some(y) if is_drawing => write!(path, "L{index}.5 {y}"),
            Some(y) => write!(path, "M{index}.5 {y}h0"),
            None => Ok(()),
        };
        is_drawing = y.is_some();
    }
    path
}

impl Axis {
    fn y(&self, value: f64) -> f64 {
        let scale = |value: f64| {
            if self.is_logarithmic {
                value.log10()
            } else {
                value
            }
        };
        let (bottom, top) = (
            scale(self.ticks[0]),
            scale(self.ticks[self.ticks.len() - 1]),
        );
        let height = ((scale(value) - bottom) / (top - bottom)).clamp(0.0, 1.0);
        (MARGIN + HEIGHT * (1.0 - height)).round()
    }

    fn label(&self, tick: f64) -> String {
        match self.unit {
            Unit::Seconds => self
                .unit
                .format(tick)
                .replace(".00 ", " ")
                .replace(".0 ", " "),
            _ => clock::grouped(tick as u64),
        }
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
    let bottom = lowest.max(1e-5).log10().floor() as i32;
    let top = (highest.max(1e-5).log10().ceil() as i32).max(bottom + 1);
    Some(Axis {
        ticks: (bottom..=top)
            .map(|exponent| 10_f64.powi(exponent))
            .collect(),
        is_logarithmic: true,
        unit: Unit::Seconds,
    })
}

/// A linear axis from 0 to the highest request rate, divided into at most five round intervals.
fn rate_axis(timeline: &Timeline) -> Axis {
    let rates = timeline.buckets.iter();
    let highest = rates.fold(1.0, |highest: f64, bucket| {
        highest.max(bucket.succeeded).max(bucket.unserved)
    });
    let magnitude = 10_f64.powf((highest / 5.0).log10().floor()).max(1.0);
    let mut steps = [1.0, 2.0, 5.0].into_iter().map(|factor| factor * magnitude);
    let step = steps
        .find(|step| 5.0 * step >= highest)
        .unwrap_or(10.0 * magnitude);
    let count = (highest / step).ceil() as u32;
    Axis {
        ticks: (0..=count).map(|index| f64::from(index) * step).collect(),
        is_logarithmic: false,
        unit: Unit::PerSecond,
    }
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
