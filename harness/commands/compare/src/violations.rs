//! Collects what the base build gets wrong on any plan. That orders the retests, but excuses nothing: see `ledger`.

use std::collections::{BTreeMap, BTreeSet};

use checker::checks::crash_message;
use checker::history::MissingSync;
use checker::history::words::count;
use scenarios::bugs::Bug;
use scenarios::plan::StorePin;

use crate::id::DifferenceId;
use crate::observation::{Observation, Signal};

/// What the base build is known to get wrong.
#[derive(Debug, Default)]
pub(crate) struct BaseViolations {
    /// The names of the known bugs of its release.
    bugs: BTreeSet<String>,
    seen: BTreeSet<DifferenceId>,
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

    pub(crate) fn record(&mut self, run: &Observation) {
        self.missing_syncs.extend(run.missing_syncs.iter().cloned());
        for id in run.violations() {
            if id.is_window() {
                self.windows
                    .entry(id.clone())
                    .or_insert_with(|| run.signals[id].clone());
            }
            self.seen.insert(id.clone());
            self.bugs.extend(run.signals[id].known_bug.clone());
        }
    }

    /// The recent bug with the message of a window that, like that bug, loses a directory operation in a power loss.
    fn recent_bug_of(&self, signal: &Signal) -> Option<&'static Bug> {
        let window = signal.origin.window.as_ref()?;
        if window.needs_strict_model || window.lost_change()?.changes_data() {
            return None;
        }
        let message = crash_message(&window.problem);
        self.recent_bugs.iter().copied().find(|bug| {
            bug.shows.iter().any(|signature| {
                signature
                    .after
                    .iter()
                    .any(|name| name == "lost-snapshot-name")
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

    /// Whether the base build probably has this violation too.
    pub(crate) fn is_likely(&self, id: &DifferenceId, signal: &Signal) -> bool {
        self.has_bug_of(signal)
            || self.recent_bug_of(signal).is_some()
            || self.seen.iter().any(|own| id.is_repeated_by(own))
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
