//! Decides whether two failures are the same. Every command that compares runs uses [`Failure::likeness`].
//!
//! One bug looks different from run to run and from build to build, so the result has degrees. It depends only on what the
//! runs showed, and not on the known-bug list. A detail that either run did not record is ignored.

use super::Failure;
use crate::verdict::{FailurePhase, FileChange, FindingKind, Guarantee, Lost, WindowIdentity};

/// Crash messages that begin with one of these have many unrelated causes.
const GENERIC_REASONS: [&str; 4] = [
    "runtime error",
    "fatal error",
    "execute job failed",
    "assertion failed",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Likeness {
    Unrelated,
    /// The failures are of one sort, such as two crashes in different functions.
    Related,
    /// They differ only as one bug does under other timing, or after a function was renamed.
    Variant,
    Same,
}

impl Failure {
    /// How closely `other` repeats this failure.
    pub fn likeness(&self, other: &Self) -> Likeness {
        if self.guarantee != other.guarantee {
            return if self.is_wrong_data() && other.is_wrong_data() {
                Likeness::Variant
            } else {
                Likeness::Unrelated
            };
        }
        let by_phase = match (self.circumstances.phase, other.circumstances.phase) {
            (None, _) | (_, None) => Likeness::Same,
            (ours, theirs) if ours == theirs => Likeness::Same,
            (Some(FailurePhase::Startup), _) | (_, Some(FailurePhase::Startup)) => {
                Likeness::Unrelated
            }
            _ => Likeness::Related,
        };
        by_phase.min(match self.guarantee {
            Some(Guarantee::ProcessStaysUp) => of_crashes(self, other),
            Some(Guarantee::Recovers) => of_crash_states(self, other),
            Some(Guarantee::Limits) | None => of_steps(self, other),
            Some(_) if has_same_kind(self, other) => Likeness::Same,
            Some(_) => Likeness::Variant,
        })
    }

    /// Whether a build that has the `other` failure has this one. A known bug's name joins only its variants.
    pub fn is_shared_with(&self, other: &Self) -> bool {
        match self.likeness(other) {
            Likeness::Same => true,
            Likeness::Variant => self.is_crash() || self.has_bug_of(other),
            Likeness::Related | Likeness::Unrelated => false,
        }
    }

    /// Whether this failure belongs in an issue about `headline`, which is a failure of the same run.
    ///
    /// A known bug has all its symptoms, but its crash states stand apart, since they need other runs and commands. A run
    /// cannot tell a new failure's consequences from a second bug, so a new failure keeps to its guarantee.
    pub fn is_symptom_of(&self, headline: &Self) -> bool {
        use Guarantee as G;
        if !self.is_new() && !headline.is_new() {
            return self.has_bug_of(headline) && self.is_crash_state() == headline.is_crash_state();
        }
        match headline.likeness(self) {
            Likeness::Same => true,
            Likeness::Variant if self.guarantee == headline.guarantee => {
                // The kinds of these guarantees are views of one damaged or stuck member.
                let is_of_state = matches!(
                    self.guarantee,
                    Some(G::Converges | G::Durable | G::AuthConsistent | G::Live)
                );
                is_of_state || self.kind[0] == headline.kind[0]
            }
            _ => false,
        }
    }

    /// Whether a hunt counts both failures as one finding. It also joins crashes that state the same reason.
    pub fn is_same_finding(&self, other: &Self) -> bool {
        self.likeness(other) == Likeness::Same
            || self.is_crash() && other.is_crash() && self.has_reason_of(other)
    }

    /// Whether runs on two releases had the same failure. Crashes must be in one place: with stack traces, the function is
    /// the same, was moved to another package, or was renamed under the same caller.
    pub fn is_same_across_releases(&self, other: &Self) -> bool {
        if !(self.is_crash() && other.is_crash()) {
            return self.likeness(other) == Likeness::Same;
        }
        let names =
            |failure| -> Vec<_> { stack(failure).into_iter().map(without_package).collect() };
        match of_crashes(self, other) {
            Likeness::Same => true,
            Likeness::Variant => {
                let mut frames = names(self).into_iter().zip(names(other)).take(2);
                frames.any(|(our_name, their_name)| our_name == their_name)
            }
            Likeness::Related | Likeness::Unrelated => false,
        }
    }

    /// Whether the messages of two crashes state the same specific reason.
    fn has_reason_of(&self, other: &Self) -> bool {
        reason(&self.says)
            .is_some_and(|own| Some(own) == reason(&other.says) && !GENERIC_REASONS.contains(&own))
    }

    pub fn is_crash_state(&self) -> bool {
        self.guarantee == Some(Guarantee::Recovers)
    }

    /// Which of these checks notices a diverged member depends on what clients happened to ask it.
    pub fn is_wrong_data(&self) -> bool {
        matches!(
            self.guarantee,
            Some(Guarantee::Linearizable | Guarantee::Durable | Guarantee::Converges)
        )
    }
}

fn agree(ours: &str, theirs: &str) -> bool {
    ours == theirs || ours.is_empty() || theirs.is_empty()
}

/// A failure that was read from a hunt's finding has its kind and its field in one text.
fn has_same_kind(ours: &Failure, theirs: &Failure) -> bool {
    ours.kind[1] == theirs.kind[1] && ours.kind_with_field() == theirs.kind_with_field()
}

/// Compares limits, expectations or failed steps.
fn of_steps(ours: &Failure, theirs: &Failure) -> Likeness {
    if !has_same_kind(ours, theirs) {
        Likeness::Unrelated
    } else if agree(&ours.circumstances.observed, &theirs.circumstances.observed) {
        Likeness::Same
    } else {
        Likeness::Related
    }
}

fn of_crashes(ours: &Failure, theirs: &Failure) -> Likeness {
    let stacks = [ours, theirs].map(stack);
    let has_stacks = stacks.iter().all(|stack| !stack.is_empty());
    // One log may have been cut off before its stack trace.
    let is_cut_off = stacks[0].is_empty() != stacks[1].is_empty();
    if has_stacks && stacks[0][0] == stacks[1][0] || is_cut_off && ours.has_reason_of(theirs) {
        return Likeness::Same;
    }
    let has_same_message = agree(&ours.says, &theirs.says);
    if has_stacks {
        // A release may move a function to another package.
        let is_moved = without_package(stacks[0][0]) == without_package(stacks[1][0]);
        let is_specific = !ours.says.is_empty()
            && ours.says == theirs.says
            && reason(&ours.says).is_none_or(|own| !GENERIC_REASONS.contains(&own));
        return if is_specific || is_moved && has_same_message {
            Likeness::Variant
        } else {
            Likeness::Related
        };
    }
    let are_silent = ours.circumstances.is_silent && theirs.circumstances.is_silent;
    if has_same_kind(ours, theirs)
        && agree(&ours.circumstances.exit, &theirs.circumstances.exit)
        && (has_same_message || are_silent)
    {
        Likeness::Same
    } else {
        Likeness::Related
    }
}

fn without_package(function: &str) -> &str {
    function.split_once('.').map_or(function, |(_, name)| name)
}

fn stack(failure: &Failure) -> Vec<&str> {
    failure.site.split_terminator(" < ").collect()
}

/// The start of a crash message, up to the first colon or bracket.
fn reason(says: &str) -> Option<&str> {
    let message = says.strip_prefix("panic: ").unwrap_or(says);
    let ends = [": ", " ["].into_iter().filter_map(|end| message.find(end));
    Some(&message[..ends.min()?])
}

fn of_crash_states(ours: &Failure, theirs: &Failure) -> Likeness {
    // Only a member that cannot start has a message that says why.
    let has_same_symptom = has_same_kind(ours, theirs)
        && (ours.kind[0] != FindingKind::CannotRecover.name()
            || of_crashes(ours, theirs) >= Likeness::Variant);
    match (&ours.circumstances.window, &theirs.circumstances.window) {
        (Some(ours), Some(theirs)) => of_windows(ours, theirs, has_same_symptom),
        _ if has_same_symptom => Likeness::Same,
        _ => Likeness::Unrelated,
    }
}

fn of_windows(ours: &WindowIdentity, theirs: &WindowIdentity, has_same_symptom: bool) -> Likeness {
    match (&ours.lost, &theirs.lost) {
        (Lost::Name(ours), Lost::Name(theirs)) if is_same_change(ours, theirs) => Likeness::Same,
        (Lost::Data(ours), Lost::Data(theirs)) if ours == theirs && has_same_symptom => {
            Likeness::Same
        }
        (Lost::Data(ours), Lost::Data(theirs)) if ours == theirs => Likeness::Variant,
        (
            Lost::Nothing { ends, is_exact },
            Lost::Nothing {
                ends: other_ends, ..
            },
        ) => {
            let shares_end = ends
                .iter()
                .any(|end| other_ends.iter().any(|other| is_same_change(end, other)));
            if has_same_symptom && (shares_end || !is_exact) {
                Likeness::Same
            } else if has_same_symptom || shares_end {
                Likeness::Variant
            } else {
                Likeness::Unrelated
            }
        }
        _ if !has_same_symptom => Likeness::Unrelated,
        (Lost::Unknown, Lost::Unknown) => Likeness::Same,
        (Lost::Unknown, _) if !theirs.needs_strict_model => Likeness::Same,
        (_, Lost::Unknown) => Likeness::Related,
        _ => Likeness::Unrelated,
    }
}

fn is_same_change(ours: &FileChange, theirs: &FileChange) -> bool {
    // One build may have moved the operation into a new function, or renamed its function.
    let has_same_caller = match (&ours.callers[..], &theirs.callers[..]) {
        ([], _) | (_, []) => true,
        ([_, our_caller, ..], [_, their_caller, ..]) if our_caller == their_caller => true,
        (ours, theirs) => ours.contains(&theirs[0]) || theirs.contains(&ours[0]),
    };
    ours.what == theirs.what && has_same_caller
}

#[cfg(test)]
mod tests {
    use Likeness::{Related, Same, Unrelated, Variant};

    use super::*;
    use crate::history::{CrashWindow, Loss};

    fn violation(guarantee: Guarantee, kind: &str) -> Failure {
        Failure {
            guarantee: Some(guarantee),
            kind: [kind, "", ""].map(str::to_owned),
            ..Failure::default()
        }
    }

    fn crash(phase: FailurePhase, says: &str, site: &str) -> Failure {
        let mut failure = violation(Guarantee::ProcessStaysUp, "exit");
        failure.circumstances.phase = Some(phase);
        failure.says = says.into();
        failure.site = site.into();
        failure
    }

    fn expectation(observed: &str) -> Failure {
        let mut failure = violation(Guarantee::Limits, "expectation");
        failure.circumstances.observed = crate::verdict::constant_words(observed);
        failure
    }

    /// A window at one rename with these callers, which is lost or not.
    fn window(callers: &[&str], is_lost: bool) -> Failure {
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
        let mut failure = violation(Guarantee::Recovers, "cannot-recover");
        failure.circumstances.window = Some(Box::new(WindowIdentity::of(&window)));
        failure
    }

    #[test]
    fn failures_differ_by_phase_function_loss_and_observation() {
        let nil = |site| crash(FailurePhase::Serving, "runtime error: nil pointer", site);
        let lease = |phase| crash(phase, "lease not found", "");
        let lost = violation(Guarantee::Durable, "lost");
        for (ours, theirs, expected) in [
            (nil("wal.Save < a"), nil("wal.Save < b"), Same),
            (nil("wal.Save"), nil(""), Same),
            (
                crash(FailurePhase::Serving, "failed: defragment", ""),
                crash(FailurePhase::Serving, "failed: compact", ""),
                Related,
            ),
            (nil("wal.Save"), nil("storage.Save"), Variant),
            (nil("wal.Save"), nil("auth.Check"), Related),
            (nil(""), lease(FailurePhase::Serving), Related),
            (
                lease(FailurePhase::Serving),
                lease(FailurePhase::Shutdown),
                Related,
            ),
            (
                lease(FailurePhase::Serving),
                lease(FailurePhase::Startup),
                Unrelated,
            ),
            (
                lost.clone(),
                violation(Guarantee::Converges, "hash"),
                Variant,
            ),
            (lost, violation(Guarantee::Watch, "lost"), Unrelated),
            (
                expectation("m1 is down after 20 ms"),
                expectation("m2 is down after 1.5 s"),
                Same,
            ),
            (expectation("no lease"), expectation("no key"), Related),
            (
                window(&["old", "receive"], true),
                window(&["new", "receive"], true),
                Same,
            ),
            (
                window(&["old", "receive"], false),
                window(&["new", "receive"], false),
                Same,
            ),
            (window(&["receive"], true), window(&[], true), Same),
            (
                window(&["receive"], true),
                window(&["defrag"], true),
                Unrelated,
            ),
            (
                window(&["receive"], false),
                window(&["defrag"], false),
                Variant,
            ),
            (
                window(&["receive"], true),
                window(&["receive"], false),
                Unrelated,
            ),
        ] {
            assert_eq!(ours.likeness(&theirs), expected, "{ours:?} {theirs:?}");
            assert_eq!(theirs.likeness(&ours), expected, "{theirs:?} {ours:?}");
        }
    }

    /// A crash as a hunt stores it, without its circumstances.
    fn stored_crash(says: &str, site: &str) -> Failure {
        Failure {
            says: says.into(),
            site: site.into(),
            ..violation(Guarantee::ProcessStaysUp, "")
        }
    }

    #[test]
    fn crashes_are_the_same_by_function_or_by_reason() {
        let first = stored_crash(
            "cannot open: no such file",
            "wal.Open < etcdserver.NewServer",
        );
        for (says, site) in [
            ("cannot open: is a directory", "snap.Load"),
            // The log was cut off before the stack trace.
            ("panic: cannot open [recovered]", ""),
            ("panic: index out of range", "wal.Open < etcdserver.apply"),
        ] {
            assert!(first.is_same_finding(&stored_crash(says, site)), "{says}");
        }
        let nil = |site| stored_crash("panic: runtime error: nil pointer", site);
        assert!(!nil("wal.Save").is_same_finding(&nil("auth.Check")));
        assert!(!first.is_same_finding(&nil("wal.Save")));
    }

    #[test]
    fn crashes_of_two_releases_are_alike_only_by_their_frames() {
        let nil = |site| stored_crash("panic: runtime error: nil pointer", site);
        let lease = |site| stored_crash("panic: lease not found: gone", site);
        for (ours, theirs, is_like) in [
            (nil("wal.Save < a.b"), nil("wal.Save < c.d"), true),
            (nil("wal.Save"), nil("storage.Save"), true),
            (lease("a.Old < a.apply"), lease("a.New < b.apply"), true),
            (lease("a.Old < a.apply"), lease(""), true),
            (lease("a.Old < a.apply"), lease("a.New < a.start"), false),
            (nil("wal.Save < a.b"), nil("auth.Check < a.b"), false),
            (nil("wal.Save"), lease("a.Old"), false),
            (nil("wal.Save"), lease(""), false),
            (nil(""), lease(""), false),
        ] {
            assert_eq!(
                ours.is_same_across_releases(&theirs),
                is_like,
                "{ours:?} {theirs:?}"
            );
            assert_eq!(
                theirs.is_same_across_releases(&ours),
                is_like,
                "{theirs:?} {ours:?}"
            );
        }
    }
}
