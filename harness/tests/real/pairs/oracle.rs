//! Decides whether gauntlet's verdict fits the truth about the store. [`Mistake`] has the properties.
//!
//! A case is repeated with another seed only if its fault or bug did not occur, never after a wrong verdict.

use checker::verdict::{Exit, Judgement};

use super::case::Truth;
use super::machine::Machine;
use super::run::Run;

/// A bug that occurs in nine runs of ten is missed by all attempts once in 100,000 cases.
const ATTEMPTS: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    /// The exit code is not that of a stored verdict.
    NoVerdict,
    /// `gauntlet check` on the stored run gives another verdict.
    CheckDiffers,
    /// A store got a new violation, although it has no fault, or its fault has done no harm yet.
    FalseAlarm,
    /// A run with a record of harm passed. One that blames only known bugs has passed too, since suites accept it.
    FalsePass,
    /// A planted bug was reported, but under none of the guarantees that it breaks.
    WrongGuarantee,
    KnownBugCalledNew,
    /// A run with a known bug's defect carried out its plan, but its exit code is not 5.
    CompleteRunInconclusive,
    /// The summary calls a member faulty that the bug cannot have damaged.
    SoundMemberBlamed,
    /// A failure's story names a cause after its proof or several members, or draws a member that is down.
    WrongStory,
    /// `gauntlet ci` concludes something else from a run than its verdict says.
    JobDiffers,
    /// The fault or bug occurred in no attempt, so the case has tested nothing.
    NeverOccurred,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Right,
    Inconclusive,
    Wrong(Mistake),
}

/// Returns a case's outcome, and the run that decided it. `run` takes the number of the attempt.
pub(super) fn judge(
    truth: Truth,
    machine: Machine,
    mut run: impl FnMut(u64) -> Run,
) -> (Outcome, Run) {
    let mut attempt = 0;
    loop {
        let run = run(attempt);
        attempt += 1;
        match outcome_of(truth, machine, &run) {
            Some(outcome) => return (outcome, run),
            None if attempt == ATTEMPTS => return (Outcome::Wrong(Mistake::NeverOccurred), run),
            None => {}
        }
    }
}

/// `None` if the fault or bug is not known to have occurred.
fn outcome_of(truth: Truth, machine: Machine, run: &Run) -> Option<Outcome> {
    let wrong = |mistake| Some(Outcome::Wrong(mistake));
    let (exit, judgement) = match (run.exit, &run.judgement) {
        // gauntlet may give up on a full disk.
        (Some(Exit::HarnessFault), _) if machine == Machine::LittleSpace => {
            return Some(Outcome::Inconclusive);
        }
        (Some(exit), Some(judgement)) if exit.code() == judgement.exit => (exit, judgement),
        _ => return wrong(Mistake::NoVerdict),
    };
    if run.checked.as_ref().map(verdicts) != Some(verdicts(judgement)) {
        return wrong(Mistake::CheckDiffers);
    }
    if run.story_flaw.is_some() {
        return wrong(Mistake::WrongStory);
    }
    let has_passed = matches!(exit, Exit::Holds | Exit::Known);
    let is_accused = matches!(exit, Exit::Violated | Exit::Liveness);
    let has_harm = run.harm.is_some();
    match truth {
        Truth::Sound if is_accused => wrong(Mistake::FalseAlarm),
        Truth::Sound if has_passed => Some(Outcome::Right),
        Truth::Sound => Some(Outcome::Inconclusive),

        Truth::Faulty(_) if is_accused && !has_harm => wrong(Mistake::FalseAlarm),
        Truth::Planted(bug)
            if is_accused
                && !judgement
                    .broken()
                    .any(|broken| bug.breaks.contains(&broken)) =>
        {
            wrong(Mistake::WrongGuarantee)
        }
        // The embedded store records only certain harm, so its bug may also be found without a record.
        Truth::Faulty(_) | Truth::Planted(_) if !has_harm => None,
        Truth::Faulty(_) | Truth::Planted(_) if has_passed => wrong(Mistake::FalsePass),
        Truth::Faulty(_) | Truth::Planted(_) if is_accused => Some(Outcome::Right),
        Truth::Faulty(_) | Truth::Planted(_) => Some(Outcome::Inconclusive),

        Truth::Known(_) | Truth::Damaging { .. } if is_accused => wrong(Mistake::KnownBugCalledNew),
        Truth::Known(bug) | Truth::Damaging { bug, .. } => {
            if judgement
                .known
                .iter()
                .all(|known| known.issue != bug.name())
            {
                return None;
            }
            if bug.defect.is_some() && run.is_complete && exit != Exit::Known {
                return wrong(Mistake::CompleteRunInconclusive);
            }
            Some(match truth {
                Truth::Damaging { sound_members, .. } => outcome_of_damage(sound_members, run),
                _ => Outcome::Right,
            })
        }
    }
}

fn outcome_of_damage(sound_members: &[&str], run: &Run) -> Outcome {
    if run
        .blamed
        .iter()
        .any(|member| sound_members.contains(&member.as_str()))
    {
        return Outcome::Wrong(Mistake::SoundMemberBlamed);
    }
    let job = run.job.as_ref().expect("the case has run under `ci`");
    let expected = match job.last_run {
        Exit::Violated | Exit::Liveness => return Outcome::Wrong(Mistake::KnownBugCalledNew),
        Exit::Known => Exit::Holds,
        other => other,
    };
    if job.code != Some(expected.code().into()) {
        Outcome::Wrong(Mistake::JobDiffers)
    } else if run.exit == Some(Exit::Known) {
        Outcome::Right
    } else {
        Outcome::Inconclusive
    }
}

/// The parts of a judgement that `gauntlet check` must repeat.
fn verdicts(judgement: &Judgement) -> Vec<String> {
    let checks = judgement.checks.iter();
    checks
        .map(|check| format!("{} {:?}", check.guarantee.name(), check.verdict))
        .chain(judgement.known.iter().map(|known| known.issue.clone()))
        .chain([format!("exit code {}", judgement.exit)])
        .collect()
}

/// Whether enough of the outcomes are not inconclusive.
pub(super) fn are_conclusive(outcomes: &[Outcome], percent_min: usize) -> bool {
    let conclusive = outcomes
        .iter()
        .filter(|outcome| **outcome != Outcome::Inconclusive);
    100 * conclusive.count() >= percent_min * outcomes.len()
}

/// Shows that each property can fail, on real runs of the embedded store that are presented with a wrong truth or record.
mod tests {
    use std::collections::BTreeSet;
    use std::sync::LazyLock;

    use super::super::case::{Case, Shape};
    use super::super::faults::Fault;
    use super::super::machine::{Installation, public_dir};
    use super::super::run::Job;
    use super::super::stores::Store;
    use super::*;

    const NESTED_TXN: &str = "CVE-2026-33343";
    const FAULTY: Truth = Truth::Faulty(Fault::RecoveryExits);

    fn bug(id: &str) -> &'static scenarios::bugs::Bug {
        scenarios::bugs::find(id).unwrap()
    }

    /// Runs a scenario in which a user puts a forbidden key in a nested transaction.
    fn run_with(id: &str) -> Run {
        let scenario = Shape::One
            .scenario()
            .set("auth.users.alice = ['k/']\ntraffic.profile = 'auth'")
            .append(
                "do = 'request', target = 'm1', user = 'alice', call = 'KV/Txn', rejected = 'permission denied', \
                request.success = [{ requestTxn.success = [{ requestPut.key = 'YQ==' }] }]",
            );
        let case = Case {
            name: "oracle".to_owned(),
            features: String::new(),
            scenario,
            seed: 1,
            store: Store::Embedded,
            machine: Machine::Plain,
            segment_size: None,
            truth: Truth::Planted(bug(id)),
        };
        let dir = public_dir(&case.name);
        Run::of(&Installation::new(&BTreeSet::new()), &case, dir.path(), 0)
    }

    /// The planted bug of this run needs a restart, so it does no harm.
    static PASSED: LazyLock<Run> = LazyLock::new(|| run_with("hash-skips"));
    static VIOLATED: LazyLock<Run> = LazyLock::new(|| run_with(NESTED_TXN));

    /// The outcome if every attempt gives this run, and the number of attempts.
    fn judged(truth: Truth, run: &Run) -> (Outcome, u64) {
        let mut attempts = 0;
        let (outcome, _) = judge(truth, Machine::Plain, |_| {
            attempts += 1;
            run.clone()
        });
        (outcome, attempts)
    }

    #[test]
    fn the_embedded_store_records_only_harm() {
        assert_eq!((PASSED.exit, &PASSED.harm), (Some(Exit::Holds), &None));
        assert_eq!(
            VIOLATED.harm.as_deref(),
            Some("a request is served despite: etcdserver: permission denied")
        );
        assert_eq!(judged(Truth::Sound, &PASSED), (Outcome::Right, 1));
        assert_eq!(
            judged(Truth::Planted(bug(NESTED_TXN)), &VIOLATED),
            (Outcome::Right, 1)
        );
    }

    #[test]
    fn each_mistake_is_found_without_another_attempt() {
        let missed = Run {
            harm: VIOLATED.harm.clone(),
            ..PASSED.clone()
        };
        let unharmed = Run {
            harm: None,
            ..VIOLATED.clone()
        };
        let with_other_exit = Run {
            exit: PASSED.exit,
            ..VIOLATED.clone()
        };
        let with_other_check = Run {
            checked: PASSED.checked.clone(),
            ..VIOLATED.clone()
        };
        let mut called_known = VIOLATED.clone();
        called_known.exit = Some(Exit::Known);
        for judgement in [&mut called_known.judgement, &mut called_known.checked] {
            judgement.as_mut().unwrap().exit = Exit::Known.code();
        }
        for (truth, run, mistake) in [
            (Truth::Sound, &with_other_exit, Mistake::NoVerdict),
            (FAULTY, &with_other_check, Mistake::CheckDiffers),
            (Truth::Sound, &unharmed, Mistake::FalseAlarm),
            (FAULTY, &unharmed, Mistake::FalseAlarm),
            (FAULTY, &missed, Mistake::FalsePass),
            (FAULTY, &called_known, Mistake::FalsePass),
            (Truth::Planted(bug(NESTED_TXN)), &missed, Mistake::FalsePass),
            (
                Truth::Planted(bug("hash-skips")),
                &*VIOLATED,
                Mistake::WrongGuarantee,
            ),
            (
                Truth::Known(bug(NESTED_TXN)),
                &*VIOLATED,
                Mistake::KnownBugCalledNew,
            ),
        ] {
            assert_eq!(judged(truth, run), (Outcome::Wrong(mistake), 1));
        }
    }

    #[test]
    fn each_mistake_about_damage_is_found() {
        use Mistake::{CompleteRunInconclusive, JobDiffers, SoundMemberBlamed};
        let bug = bug("14685");
        let truth = Truth::Damaging {
            bug,
            sound_members: &["m1"],
        };
        for (exit, blamed, last_run, outcome) in [
            (Exit::Known, "m2", Exit::Known, Outcome::Right),
            (
                Exit::Inconclusive,
                "m2",
                Exit::Known,
                Outcome::Wrong(CompleteRunInconclusive),
            ),
            (
                Exit::Known,
                "m1",
                Exit::Known,
                Outcome::Wrong(SoundMemberBlamed),
            ),
            (
                Exit::Known,
                "m2",
                Exit::Inconclusive,
                Outcome::Wrong(JobDiffers),
            ),
        ] {
            let mut run = Run {
                exit: Some(exit),
                blamed: vec![blamed.to_owned()],
                job: Some(Job {
                    code: Some(0),
                    last_run,
                }),
                ..PASSED.clone()
            };
            for judgement in run.judgement.iter_mut().chain(&mut run.checked) {
                judgement.exit = exit.code();
                judgement.known = vec![checker::verdict::Known {
                    issue: bug.name(),
                    ..Default::default()
                }];
            }
            assert_eq!(judged(truth, &run), (outcome, 1));
        }
    }

    #[test]
    fn a_case_fails_if_its_fault_or_bug_never_occurs() {
        for truth in [
            FAULTY,
            Truth::Planted(bug(NESTED_TXN)),
            Truth::Known(bug(NESTED_TXN)),
        ] {
            let never_occurred = Outcome::Wrong(Mistake::NeverOccurred);
            assert_eq!(judged(truth, &PASSED), (never_occurred, ATTEMPTS));
        }
    }

    #[test]
    fn too_many_inconclusive_runs_fail() {
        let mut outcomes = [Outcome::Right; 10];
        outcomes[0] = Outcome::Inconclusive;
        assert!(are_conclusive(&outcomes, 90));
        assert!(!are_conclusive(&outcomes, 95));
    }
}
