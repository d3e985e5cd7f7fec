//! Finds the step and the functions in which a violation arose.

use checker::history::{CrashWindow, Phase};
use checker::run::Run;
use checker::verdict::Finding;

/// The number of holds before a violation whose functions count as involved.
const HOLDS_MAX: usize = 3;

#[derive(Clone, Debug, Default)]
pub(crate) struct Origin {
    /// The index of the last step that had begun.
    pub(crate) step: Option<usize>,
    /// The call stack of a crash or of a window's first operation, and the functions that were last held.
    pub(crate) functions: Vec<String>,
    /// For a violation in crash states, their window.
    pub(crate) window: Option<Box<CrashWindow>>,
    /// For a deadlock, the functions in which goroutines waited.
    pub(crate) blocked: Vec<String>,
    /// For how many milliseconds the traffic had run.
    pub(crate) traffic_ms: Option<u64>,
}

impl Origin {
    /// `first` is the time of the run's first violation that no known bug explains.
    pub(crate) fn of(finding: &Finding, first: Option<u64>, run: &Run<'_>) -> Self {
        let traffic_ms = |at: u64| Some(at.checked_sub(run.phase_at(Phase::Traffic)?)? / 1_000_000);
        if let Some(window) = run
            .crash_states()
            .and_then(|record| finding.crash_window(record))
        {
            return Self {
                step: (window.steps_before as usize).checked_sub(1),
                functions: window.first.functions.clone(),
                window: Some(Box::new(window.clone())),
                blocked: Vec::new(),
                traffic_ms: traffic_ms(window.at()),
            };
        }
        let began = first.or(finding.at).unwrap_or(u64::MAX);
        let steps = run
            .steps()
            .iter()
            .filter(|step| step.began.is_some_and(|at| at <= began))
            .map(|step| step.index);
        let stack = finding
            .facts
            .site
            .split_terminator(" < ")
            .map(str::to_owned);
        let held = run
            .holds_before(began)
            .into_iter()
            .take(HOLDS_MAX)
            .map(|held| held.function.clone());
        Self {
            step: steps.max(),
            functions: stack.chain(held).collect(),
            window: None,
            blocked: finding.facts.circumstances.blocked.clone(),
            traffic_ms: traffic_ms(began),
        }
    }
}
