//! Identifies a window of bad crash states across runs and builds.
//!
//! A symptom is not enough, because unrelated bugs end in the same panic. A window is identified by what its crash must
//! lose and, if a kill suffices, by the operations at its ends. Operations are named by a caller that both builds have
//! unchanged, so that a refactoring does not make an old window look new.

use std::collections::BTreeSet;

use checker::history::{CrashWindow, FileOperation, Loss};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lost {
    Unknown,
    Nothing,
    Data(String),
    /// A directory operation. Its loss has many symptoms, depending on what the member has done since.
    Name(String),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WindowId {
    lost: Lost,
    ends: BTreeSet<String>,
    /// Whether `ends` identify the window. Otherwise they are merely operations within it.
    is_bounded: bool,
    /// Whether the run used the strict model of the disk, and whether the window's example needs it.
    is_strict: bool,
    needs_strict: bool,
}

impl WindowId {
    pub(crate) fn new(
        window: &CrashWindow,
        is_strict: bool,
        changed_functions: Option<&BTreeSet<String>>,
    ) -> Self {
        let name = |operation: &FileOperation, what: String| {
            let caller = operation
                .functions
                .iter()
                .find(|name| changed_functions.is_some_and(|changed| !changed.contains(*name)));
            format!("{what} in {}", caller.map_or("", String::as_str))
        };
        let lost = match &window.lost {
            Some(Loss::Nothing) => Lost::Nothing,
            Some(Loss::Change(change)) if change.changes_data() => Lost::Data(change.change()),
            Some(Loss::Change(change)) => Lost::Name(name(change, change.change())),
            _ => Lost::Unknown,
        };
        Self {
            is_bounded: lost == Lost::Nothing && window.is_exact,
            ends: [&window.first, &window.last]
                .map(|end| name(end, end.path_pattern()))
                .into(),
            lost,
            is_strict,
            needs_strict: window.needs_strict_model,
        }
    }

    pub(crate) fn has_known_loss(&self) -> bool {
        self.lost != Lost::Unknown
    }

    pub(crate) fn keep_only_loss(&mut self) {
        self.ends.clear();
        self.is_bounded = false;
        self.needs_strict = false;
    }

    /// Whether a build that has the `other` window has this one.
    pub(crate) fn is_repeated_by(&self, other: &Self, has_same_symptom: bool) -> bool {
        let has_same_loss = self.lost == other.lost;
        match self.lost {
            Lost::Unknown => has_same_symptom && (has_same_loss || !other.needs_strict),
            _ if other.needs_strict && !self.is_strict => false,
            Lost::Name(_) => has_same_loss,
            Lost::Nothing | Lost::Data(_) => {
                has_same_loss
                    && has_same_symptom
                    && !(self.is_bounded && self.ends.is_disjoint(&other.ends))
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A window at one rename with these callers, which is lost or not.
    pub(crate) fn window(callers: &[&str], is_lost: bool) -> CrashWindow {
        let mut window = CrashWindow::default();
        window.first.verb = "rename".into();
        window.first.functions = callers.iter().map(ToString::to_string).collect();
        window.last = window.first.clone();
        window.is_exact = true;
        window.lost = Some(if is_lost {
            Loss::Change(window.first.clone())
        } else {
            Loss::Nothing
        });
        window
    }

    #[test]
    fn callers_are_ignored_if_a_build_has_no_symbols() {
        for is_lost in [false, true] {
            let id = |callers| WindowId::new(&window(callers, is_lost), false, None);
            assert!(id(&["receive"]).is_repeated_by(&id(&[]), true));
        }
    }

    #[test]
    fn the_same_symptom_is_another_window_if_its_loss_or_its_ends_differ() {
        let changed = ["old".into(), "renamed".into()].into();
        let id = |callers, is_lost| WindowId::new(&window(callers, is_lost), false, Some(&changed));
        for is_lost in [false, true] {
            let base = id(&["old", "receive"], is_lost);
            assert!(id(&["renamed", "receive"], is_lost).is_repeated_by(&base, true));
            assert!(!id(&["defrag"], is_lost).is_repeated_by(&base, true));
            assert!(!id(&["old", "receive"], !is_lost).is_repeated_by(&base, true));
        }
    }

    #[test]
    fn a_failure_under_the_strict_model_does_not_excuse_one_under_the_default() {
        let id = |is_strict| {
            let mut window = window(&["receive"], true);
            window.needs_strict_model = is_strict;
            WindowId::new(&window, is_strict, Some(&BTreeSet::new()))
        };
        assert!(id(true).is_repeated_by(&id(false), true));
        assert!(!id(false).is_repeated_by(&id(true), true));
    }
}
