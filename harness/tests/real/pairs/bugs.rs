//! Cases that run each planted and each known bug in its own scenario, with unrelated additions.
//!
//! These scenarios need their full traffic, so a run for each pair of bug and addition would take too long. Instead,
//! one run gets all additions that the planner accepts. It is renamed, as a user's copy would be, so that gauntlet
//! cannot recognise the bug by the scenario. Each known bug also runs in the built-in scenario itself, as in a suite.
//!
//! These cases are named `planted-ID`, `known-ID` and `built-in-ID`. A planted bug runs beside a damaged member, and
//! the embedded store records its wrong results in the directory that `GAUNTLET_STORE_HARM` names. A known bug must be
//! named, and nothing may be new.

use checker::verdict::Guarantee;
use scenarios::bugs::{self, Bug};
use scenarios::plan::{Action, Plan};
use scenarios::stream::Stream;

use super::case::{Case, ScenarioFile, Truth};
use super::episodes::{BACKUP, DAMAGE, RESTORE};
use super::machine::Machine;
use super::stores::Store;

/// A known bug runs on the first of these releases that has it.
const RELEASES: [&str; 6] = ["3.7.4", "3.5.37", "3.5.16", "3.5.5", "3.5.1", "3.4.23"];

/// The most planned time of a known bug's scenario. Longer ones are left to `gauntlet ledger`.
const PLANNED_MS_MAX: u64 = 5_000;

#[derive(Clone, Copy, Debug)]
enum Addition {
    Watchers,
    /// Steps that have finished before the scenario's own begin.
    Maintenance,
    Damage,
    /// A final restore, which discards the scenario's history.
    Restore,
}

impl Addition {
    fn add_to(self, file: ScenarioFile, plan: &Plan) -> ScenarioFile {
        let traffic_left_ms = plan.traffic.time_ms.saturating_sub(steps_ms(plan));
        match self {
            Self::Watchers => file.set("traffic.watchers = [{ of = 'all', start = 'now' }]"),
            Self::Maintenance => file.prepend(
                "do = 'defragment', target = 'm1'
                do = 'snapshot', target = 'm1'
                do = 'inspect', target = 'm1'",
            ),
            Self::Damage => file.prepend(DAMAGE),
            Self::Restore => file
                .prepend(BACKUP)
                .append(&format!("do = 'heal', after = '{traffic_left_ms} ms'"))
                .append(RESTORE),
        }
    }
}

pub(super) fn copy_of(scenario: &str) -> ScenarioFile {
    let text = scenarios::find(scenario).unwrap().text;
    ScenarioFile::default()
        .set(&text)
        .set("name = 'generated'\nabout = ''")
}

/// The sum of the steps' delays.
fn steps_ms(plan: &Plan) -> u64 {
    plan.steps.iter().map(|step| step.after_us / 1000).sum()
}

fn case(
    name: &str,
    truth: Truth,
    scenario: &str,
    store: Store,
    additions: &[Addition],
    seed: u64,
) -> Case {
    let mut file = copy_of(scenario);
    let plan = file.plan(store).expect(scenario);
    let mut added = Vec::new();
    for addition in additions {
        let extended = addition.add_to(file.clone(), &plan);
        if extended.plan(store).is_some() {
            file = extended;
            added.push(addition);
        }
    }
    Case {
        name: name.replace(' ', "-"),
        features: format!("scenario={scenario} store={store:?} added={added:?}"),
        scenario: file,
        seed: Stream::new(seed, name).bits(),
        store,
        machine: Machine::Plain,
        segment_size: None,
        truth,
    }
}

pub(super) fn planted_cases(seed: u64) -> impl Iterator<Item = Case> {
    store::bugs::Bug::ALL.iter().map(move |switch| {
        let bug = bugs::find(switch.id()).unwrap();
        let name = format!("planted-{}", bug.id);
        let additions = [Addition::Damage];
        case(
            &name,
            Truth::Planted(bug),
            &bug.switched_on()[0],
            Store::Embedded,
            &additions,
            seed,
        )
    })
}

pub(super) fn known_cases(seed: u64) -> impl Iterator<Item = Case> {
    bugs::record()
        .iter()
        .filter_map(move |bug| known_case(bug, seed))
}

/// The cases of [`known_cases`], with the built-in scenario under its own name.
pub(super) fn built_in_cases(seed: u64) -> impl Iterator<Item = Case> {
    bugs::record().iter().filter_map(move |bug| {
        let renamed = known_case(bug, seed)?;
        let scenario = &bug.scenarios[0];
        Some(Case {
            name: renamed.name.replacen("known", "built-in", 1),
            features: format!("scenario={scenario} store={:?}", renamed.store),
            scenario: ScenarioFile::default().set(&scenarios::find(scenario).unwrap().text),
            ..renamed
        })
    })
}

pub(super) fn first_affected(bug: &Bug) -> Option<Store> {
    let is_affected = |release: &&str| bug.releases.affects(&release.parse().unwrap());
    RELEASES.into_iter().find(is_affected).map(Store::Release)
}

/// `None` unless the bug has a signature, and a short scenario that reproduces it on one of the releases.
fn known_case(bug: &'static Bug, seed: u64) -> Option<Case> {
    let scenario = bug.scenarios.first()?;
    let store = first_affected(bug)?;
    let plan = copy_of(scenario).plan(store)?;
    let is_long = plan.traffic.time_ms.max(steps_ms(&plan)) > PLANNED_MS_MAX;
    // No addition is unrelated to a limit or an expected metric.
    let is_exact = !plan.limits.is_empty()
        || plan
            .steps
            .iter()
            .any(|step| matches!(step.action, Action::Expect(_)));
    if bug.shows.is_empty() || is_long || is_exact {
        return None;
    }
    let mut additions = vec![Addition::Watchers, Addition::Maintenance];
    // A discarded history is not checked for the final state.
    if bug.breaks == [Guarantee::Watch] {
        additions.push(Addition::Restore);
    }
    let name = format!("known-{}", bug.id);
    Some(case(
        &name,
        Truth::Known(bug),
        scenario,
        store,
        &additions,
        seed,
    ))
}
