//! Draws values over time.
//!
//! The plots are inline SVG and need no script. Horizontal positions are percentages, so that text keeps its size at
//! any width.

use std::fmt::Write as _;

use checker::measure::Unit;
use maud::{Markup, html};

use crate::clock;

/// The height of a plot's area and of the margin above and below it, in pixels.
const HEIGHT: f64 = 150.0;
const MARGIN: f64 = 22.0;

/// The room for the label of a fault band, in percent of the plot's width, on a desktop and on a phone.
const LABEL_WIDTHS: [(&str, f64); 2] = [("on-desktop", 25.0), ("on-phone", 42.0)];

/// A shaded band that marks a fault in a plot. Positions are in percent of the plot's width.
pub(super) struct Band {
    pub(super) from: f64,
    pub(super) until: f64,
    pub(super) label: String,
}

/// A plot's vertical axis, which maps values to heights.
pub(super) struct Axis {
    /// The labelled values, from the bottom to the top.
    pub(super) ticks: Vec<f64>,
    pub(super) is_logarithmic: bool,
    pub(super) unit: Unit,
}

pub(super) struct Line {
    /// The CSS class.
    pub(super) class: &'static str,
    pub(super) name: String,
    /// The values in time buckets of equal length.
    pub(super) values: Vec<Option<f64>>,
}

pub(super) fn plot(
    title: &str,
    (from, until): (u64, u64),
    axis: &Axis,
    lines: &[Line],
    bands: &[Band],
) -> Markup {
    let percent = |position: f64| format!("{position:.2}%");
    let buckets = lines.first().map_or(1, |line| line.values.len());
    let view_box = format!("0 0 {} {}", buckets, HEIGHT + 2.0 * MARGIN);
    html! {
        figure {
            figcaption.small {
                b { (title) }
                @for Line { class, name, .. } in lines {
                    span { svg width="18" height="8" aria-hidden="true" { path class=(class) d="M1 4H17" {} } (name) }
                }
            }
            svg.plot width="100%" height=(HEIGHT + 2.0 * MARGIN) role="img" aria-label={ (title) " over time" } {
                @for band in bands {
                    rect.band x=(percent(band.from)) width=(percent(band.until - band.from)) y=(MARGIN) height=(HEIGHT) {
                        title { (band.label) }
                    }
                }
                @for (class, width) in LABEL_WIDTHS {
                    @for (position, label) in place_labels(bands, width) {
                        text class=(class) x=(percent(position)) y=(MARGIN - 6.0) { (label) }
                    }
                }
                @for tick in &axis.ticks {
                    @let y = axis.y(*tick);
                    line.grid x1="0" x2="100%" y1=(y) y2=(y) {}
                    text x="-8" y=(y + 4.0) text-anchor="end" { (axis.label(*tick)) }
                }
                @for (position, anchor) in [(0, "start"), (50, "middle"), (100, "end")] {
                    @let at = from + (until - from) / 100 * position;
                    text x={ (position) "%" } y=(HEIGHT + 2.0 * MARGIN - 5.0) text-anchor=(anchor) { (clock::moment(at)) }
                }
                svg viewBox=(view_box) preserveAspectRatio="none" {
                    @for line in lines.iter().rev() { path class=(line.class) d=(path(line, axis)) {} }
                }
            }
        }
    }
}

/// Selects the labels that overlap neither each other nor the plot's edge, if the longest possible label has this width.
fn place_labels(bands: &[Band], width: f64) -> Vec<(f64, String)> {
    const CHARS_MAX: usize = 16;
    let mut labels = Vec::new();
    let mut free_from = 0.0;
    for band in bands {
        let label = match band.label.char_indices().nth(CHARS_MAX) {
            Some((end, _)) => format!("{}…", &band.label[..end]),
            None => band.label.clone(),
        };
        let end = band.from + width * (label.chars().count() + 2) as f64 / (CHARS_MAX + 2) as f64;
        if band.from >= free_from && end <= 102.0 {
            labels.push((band.from, label));
            free_from = end;
        }
    }
    labels
}

/// The SVG path of a series. It has gaps for buckets without a value, and a dot for a bucket between two gaps.
fn path(line: &Line, axis: &Axis) -> String {
    let mut path = String::new();
    let mut is_drawing = false;
    for (index, value) in line.values.iter().enumerate() {
        let y = value.map(|value| axis.y(value));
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
    /// An axis from 0 to the highest value, divided into at most five round intervals.
    pub(super) fn linear(lines: &[Line], unit: Unit) -> Self {
        let values = lines.iter().flat_map(|line| &line.values).flatten();
        let highest = values.copied().fold(1.0, f64::max).min(1e18);
        let magnitude = 10_f64.powf((highest / 5.0).log10().floor()).max(1.0);
        let mut steps = [1.0, 2.0, 5.0].into_iter().map(|factor| factor * magnitude);
        let step = steps
            .find(|step| 5.0 * step >= highest)
            .unwrap_or(10.0 * magnitude);
        let count = (highest / step).ceil() as u32;
        Self {
            ticks: (0..=count).map(|index| f64::from(index) * step).collect(),
            is_logarithmic: false,
            unit,
        }
    }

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
