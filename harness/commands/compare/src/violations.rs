//! Decides which violations of the new build rule out a pass, however rare they are.

use std::collections::{BTreeMap, BTreeSet};

use checker::checks::crash_message;
use checker::history::MissingSync;
use checker::history::words::count;
use reports::suite::comparison::DifferenceKind;
use scenarios::bugs::Bug;
use scenarios::plan::StorePin;

use crate::id::DifferenceId;
use crate::observation::{Observation, Signal};

/// What the base build is known to get wrong.
#[derive(Debug, Default)]
pub(crate) struct BaseViolations {
    /// The names of the known bugs of its release.
    bugs: BTreeSet<String>,
    /// The IDs of its violations that no known bug explains.
    unexplained: BTreeSet<DifferenceId>,
    /// Each scenario with the IDs of its violations.
    by_scenario: BTreeSet<(String, DifferenceId)>,
    windows: BTreeMap<DifferenceId, Signal>,
    pub(crate) missing_syncs: BTreeSet<MissingSync>,
    /// For a prerelease, the bugs of the previous minor release. A commit of the main branch may predate their fixes.
    recent_bugs: Vec<&'static Bug>,
}

fn recent_bugs(base: &StorePin) -> Vec<&'static Bug> {
    let Some(release) = base.release().filter(|release| !release.pre.is_empty()) else {
        return Vec::new();
    };
    let previous = StorePin {
        version: format!("{}.{}.0", release.major, release.minor.saturating_sub(1)),
        ..base.clone()
    };
    scenarios::bugs::of_store(&previous)
        .into_iter()
        .map(|(bug, _)| bug)
        .collect()
}

impl BaseViolations {
    pub(crate) fn new(base: &StorePin) -> Self {
        let bugs = scenarios::bugs::of_store(base).into_iter();
        Self {
            bugs: bugs
                .flat_map(|(bug, _)| [bug.name(), bug.id.clone()])
                .collect(),
            recent_bugs: recent_bugs(base),
            ..Self::default()
        }
    }

    pub(crate) fn record(&mut self, scenario: &str, run: &Observation) {
        self.missing_syncs.extend(run.missing_syncs.iter().cloned());
        for id in run.violations() {
            if id.is_window() {
                self.windows
                    .entry(id.clone())
                    .or_insert_with(|| run.signals[id].clone());
            }
            self.by_scenario.insert((scenario.to_owned(), id.clone()));
            if let Some(bug) = &run.signals[id].known_bug {
                self.bugs.insert(bug.clone());
            } else {
                self.unexplained.insert(id.clone());
            }
        }
    }

    /// The recent bug with the message of a window that, like that bug, loses a directory operation in a power loss.
    pub(crate) fn recent_bug_of(&self, signal: &Signal) -> Option<&'static Bug> {
        let window = signal.origin.window.as_ref()?;
        if window.needs_strict_model || window.lost_change()?.changes_data() {
            return None;
        }
        let message = crash_message(&window.problem);
        self.recent_bugs.iter().copied().find(|bug| {
            bug.shows.iter().any(|signature| {
                signature.after == ["power_loss"]
                    && !signature.says.is_empty()
                    && message.contains(&signature.says)
            })
        })
    }

    pub(crate) fn has_bug_of(&self, signal: &Signal) -> bool {
        signal
            .known_bug
            .as_ref()
            .is_some_and(|bug| self.bugs.contains(bug))
    }

    /// Whether this is a violation that the base build never had, and that none of its known bugs explains. A window is
    /// new until the base has it, because a signature also matches unrelated windows with the same symptom.
    pub(crate) fn is_new(&self, scenario: &str, id: &DifferenceId, signal: &Signal) -> bool {
        if id.is_window() {
            return !self.windows.keys().any(|own| id.is_repeated_by(own));
        }
        id.kind() == DifferenceKind::Violation
            && !self
                .by_scenario
                .contains(&(scenario.to_owned(), id.clone()))
            && !self.unexplained.contains(id)
            && !self.has_bug_of(signal)
    }

    pub(crate) fn new_in<'r>(
        &self,
        scenario: &str,
        run: &'r Observation,
    ) -> impl Iterator<Item = &'r Signal> {
        run.signals
            .iter()
            .filter_map(move |(id, signal)| self.is_new(scenario, id, signal).then_some(signal))
    }

    /// Whether this is a new violation of a safety guarantee.
    pub(crate) fn rules_out_pass(
        &self,
        scenario: &str,
        id: &DifferenceId,
        signal: &Signal,
    ) -> bool {
        self.is_new(scenario, id, signal) && !id.is_timed() && !self.has_bug_of(signal)
    }

    /// A sentence for each cause of the base build's bad windows, and one for all that need the strict model.
    pub(crate) fn describe_windows(&self) -> Vec<String> {
        let mut by_cause = BTreeMap::new();
        let mut strict = BTreeSet::new();
        for (id, signal) in &self.windows {
            let Some(window) = &signal.origin.window else {
                continue;
            };
            let lost = window.lost_change().map(|change| change.change());
            if window.needs_strict_model {
                strict.extend(lost);
                continue;
            }
            let bug = signal
                .known_bug
                .clone()
                .or_else(|| Some(format!("probably {}", self.recent_bug_of(signal)?.name())));
            let name = bug
                .as_ref()
                .map(|bug| format!(" ({bug})"))
                .unwrap_or_default();
            let sentence = match &lost {
                Some(lost) => format!(
                    "The base build does not recover from a power loss that takes {lost}{name}."
                ),
                None => format!("On the base build, {}{name}.", signal.text),
            };
            by_cause
                .entry(bug.or(lost).unwrap_or_else(|| id.to_string()))
                .or_insert(sentence);
        }
        let strict = strict.first().map(|example| {
            let changes = count(strict.len(), "unsynced change");
            format!("Under the strict disk model, the base build relies on {changes}, such as {example}.")
        });
        by_cause.into_values().chain(strict).collect()
    }
}
