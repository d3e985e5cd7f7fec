//! Divides the traffic phase into the periods for which measurements are taken.

use crate::history::{FaultAction, Phase};
use crate::run::Run;
use serde::{Deserialize, Serialize};

/// A period of time, in nanoseconds since the run's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Interval {
    pub(crate) from: u64,
    pub(crate) until: u64,
}

impl Interval {
    pub(crate) fn new(from: u64, until: u64) -> Self {
        let until = until.max(from);
        Self { from, until }
    }

    pub(crate) fn length(self) -> u64 {
        self.until - self.from
    }

    pub(crate) fn contains(self, at: u64) -> bool {
        (self.from..self.until).contains(&at)
    }

    /// The common part, which may have length 0.
    pub(crate) fn intersect(self, other: Self) -> Self {
        Self::new(self.from.max(other.from), self.until.min(other.until))
    }
}

/// The whole traffic phase, or the time from the start of a step to the start of the next step that is not a wait.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Window<'a> {
    /// The step's index and action; `None` for the whole traffic phase.
    pub(crate) step: Option<(usize, &'a str)>,
    pub(crate) targets: &'a [String],
    pub(crate) interval: Interval,
    /// When the step succeeded.
    pub(crate) done: Option<u64>,
    /// Whether the end of a segment cut the window short.
    pub(crate) is_cut: bool,
}

pub(crate) struct Windows<'a> {
    /// The whole traffic phase; `None` if traffic never started.
    pub(crate) traffic: Option<Window<'a>>,
    pub(crate) steps: Vec<Window<'a>>,
}

impl<'a> Windows<'a> {
    pub(crate) fn of(run: &Run<'a>) -> Self {
        let traffic = traffic_interval(run);
        Self {
            traffic: traffic.map(|interval| Window {
                interval,
                ..Window::default()
            }),
            steps: traffic.map_or_else(Vec::new, |traffic| step_windows(run, traffic)),
        }
    }

    /// All measured periods: the whole traffic phase, and then that of each step.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Window<'a>> {
        self.traffic.iter().chain(&self.steps)
    }
}

/// Whether steps with this action only wait. Their time is measured as part of the preceding step.
pub fn is_wait(action: &str) -> bool {
    FaultAction::from_name(action).is_some_and(FaultAction::is_wait)
}

pub(crate) fn traffic_interval(run: &Run<'_>) -> Option<Interval> {
    let from = run.phase_at(Phase::Traffic)?;
    let last_response = || run.traffic().iter().filter_map(|op| op.ret).max();
    let sealed = run.boundary().map(|boundary| boundary.since);
    let until = run
        .phase_at(Phase::Heal)
        .or(sealed)
        .or_else(last_response)?;
    Some(Interval::new(from, until))
}

fn step_windows<'a>(run: &Run<'a>, traffic: Interval) -> Vec<Window<'a>> {
    let mut windows: Vec<Window<'a>> = Vec::new();
    let unchecked = run.unchecked_steps();
    // The ends are applied last, since the start of the next step cuts a window.
    let mut ends = Vec::new();
    for step in run.steps().iter().filter(|step| !is_wait(step.action)) {
        let Some(began) = step.began.filter(|began| *began >= traffic.from) else {
            continue;
        };
        if let Some(previous) = windows.last_mut() {
            previous.interval = Interval::new(previous.interval.from, began);
        }
        windows.push(Window {
            step: Some((step.index, step.action)),
            targets: step.targets,
            interval: Interval::new(began, traffic.until),
            done: step
                .completed()
                .filter(|_| !unchecked.contains_key(&step.index)),
            is_cut: false,
        });
        ends.push(step.ended.unwrap_or(0));
    }
    for (window, end) in windows.iter_mut().zip(ends) {
        // A background step can outlast the start of the next step.
        window.interval.until = window.interval.until.max(end);
    }
    if let Some(last) = windows.last_mut() {
        last.is_cut = run.boundary().is_some();
    }
    windows
}
