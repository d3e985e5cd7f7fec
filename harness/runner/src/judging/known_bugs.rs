//! Selects the known bugs for a run, and determines which release each member process ran.

use checker::history::{ObservationRecord, ProcessEventKind};
use checker::known::{Frequency, KnownBug, MemberRelease};
use checker::run::Run;
use scenarios::bugs;
use scenarios::plan::{Action, Plan, StorePin};

use super::runs_second_store;

/// The bugs that can be recognised in a run: those of the plan's releases, and the planted one.
pub(super) fn of_plan(plan: &Plan) -> Vec<KnownBug> {
    let of_releases = bugs::of(plan)
        .into_iter()
        .map(|(bug, range)| (bug, range.state(), bug.scenarios.as_slice()));
    let planted = plan.planted.as_ref().and_then(|planted| {
        let bug = bugs::find(&planted.issue)?;
        Some((bug, PLANTED.to_owned(), bug.scenarios_with(&planted.by)))
    });
    let tested = plan.tested_store();
    of_releases
        .chain(planted)
        .filter_map(|(bug, state, scenarios)| {
            let here = bug.frequency_in(plan, scenarios);
            if here == Frequency::Unknown && !bug.is_recognisable() {
                return None;
            }
            Some(KnownBug {
                name: bug.name(),
                title: bug.title.clone(),
                state,
                breaks: bug.breaks.clone(),
                shows: bug.signatures(),
                here,
                marks: bug.marks.clone(),
                own_build: bug
                    .may_hide_regression(tested, &plan.scenario)
                    .then(|| tested.version.clone()),
            })
        })
        .collect()
}

const PLANTED: &str = "planted";

/// The release of each member process; empty if the plan has only one store.
pub(super) fn member_releases(plan: &Plan, run: &Run<'_>) -> Vec<MemberRelease> {
    if plan.swaps.is_empty() {
        return Vec::new();
    }
    let earlier = run.earlier_releases().iter();
    let mut releases = Vec::from_iter(earlier.filter(|process| process.since < u64::MAX).cloned());
    for start in run
        .new_processes()
        .filter(|event| event.event == ProcessEventKind::Started)
    {
        let member = start.member.as_str();
        let number: u32 = member.trim_start_matches('m').parse().unwrap_or_default();
        let is_restart = releases.iter().any(|earlier| earlier.member == member);
        let store = if let Some(store) = assigned_store(plan, run, member, start.at) {
            store
        } else if number > plan.cluster.members {
            store_at_join(plan, run, member).unwrap_or(&plan.store)
        } else if plan.is_hunt() && is_restart && runs_second_store(number) {
            &plan.swaps[0]
        } else {
            &plan.store
        };
        releases.push(release(plan, store, member, start.at));
    }
    if run.boundary().is_some() {
        // A swap may take effect in a later segment.
        for member in run.roster().members() {
            let store = assigned_store(plan, run, member, u64::MAX);
            releases.extend(store.map(|store| release(plan, store, member, u64::MAX)));
        }
    }
    releases
}

fn release(plan: &Plan, store: &StorePin, member: &str, since: u64) -> MemberRelease {
    let of_store = bugs::of_store(store)
        .into_iter()
        .map(|(bug, range)| (bug.name(), range.state()));
    let planted = plan
        .planted
        .iter()
        .map(|planted| (bugs::named(&planted.issue), PLANTED.to_owned()));
    MemberRelease {
        member: member.to_owned(),
        since,
        release: store.version.clone(),
        bugs: of_store.chain(planted).collect(),
    }
}

/// The store with which a member would start at this time, if a swap or an earlier segment determines it.
fn assigned_store<'p>(
    plan: &'p Plan,
    run: &Run<'_>,
    member: &str,
    at: u64,
) -> Option<&'p StorePin> {
    last_swap(plan, run, member, at).or_else(|| {
        let mut earlier = run.earlier_releases().iter();
        store_of_version(
            plan,
            &earlier.rfind(|process| process.member == member)?.release,
        )
    })
}

/// The store that the member was last swapped to before the given time, according to the `swap` steps begun by then.
fn last_swap<'p>(plan: &'p Plan, run: &Run<'_>, member: &str, before: u64) -> Option<&'p StorePin> {
    run.steps().iter().rev().find_map(|step| {
        let Action::Swap { store, .. } = &plan.steps.get(step.index)?.action else {
            return None;
        };
        let applies = step.completed()? <= before && step.has_target(member);
        plan.swaps.iter().find(|pin| applies && pin.spec == *store)
    })
}

/// The store that a member ran when it joined. The time of joining is taken from the first member list that includes
/// it.
fn store_at_join<'p>(plan: &'p Plan, run: &Run<'_>, member: &str) -> Option<&'p StorePin> {
    let joined = run
        .recorded
        .observations
        .list
        .iter()
        .find_map(|record| match record {
            ObservationRecord::Membership { members, .. } => {
                members.iter().find(|info| info.name == member)
            }
            _ => None,
        })?;
    store_of_version(plan, &joined.version)
}

fn store_of_version<'p>(plan: &'p Plan, version: &str) -> Option<&'p StorePin> {
    std::iter::once(&plan.store)
        .chain(&plan.swaps)
        .find(|pin| pin.version == version)
}

#[cfg(test)]
mod tests {
    use checker::run::{About, Recorded, Records};
    use scenarios::{Overrides, Scenario};
    use serde_json::{Value, from_value, json};

    use super::*;

    fn plan(steps: &str) -> Plan {
        let text = format!("name = \"t\"\ntitle = \"t\"\n[cluster]\nmembers = 3\n{steps}");
        let scenario = Scenario::parse("t.toml", &text).unwrap();
        let mut plan = scenarios::plan(&scenario, 1, &Overrides::default()).unwrap();
        let pin = |version: &str| StorePin {
            spec: format!("etcd@{version}"),
            version: version.into(),
            ..StorePin::default()
        };
        (plan.store, plan.swaps) = (pin("3.6.17"), vec![pin("3.7.4")]);
        plan
    }

    /// The minor release of each process start in a test run. Starts are 10 ns apart, and m4 joins with 3.7.
    fn minors(plan: &Plan, starts: &[&str], faults: Value) -> String {
        let mut observations: Vec<_> = (0..)
            .zip(starts)
            .map(|(number, member)| {
                json!({"type": "process", "at": 10 * number, "member": member, "pid": 1, "event": {"kind": "started"}, "planned": true})
            })
            .collect();
        observations.push(json!({"type": "membership", "at": 99, "members": [
            {"name": "m4", "id": "4", "learner": true, "version": "3.7.4"}]}));
        let recorded = Recorded {
            observations: Records::whole(from_value(observations.into()).unwrap()),
            faults: Records::whole(from_value(faults).unwrap()),
            ..Recorded::default()
        };
        let releases = member_releases(plan, &Run::of(&recorded, About::default()));
        for process in &releases {
            assert_eq!(
                process.bugs.contains_key("etcd #22209"),
                process.release == "3.7.4"
            );
        }
        releases
            .iter()
            .map(|process| &process.release[2..3])
            .collect()
    }

    #[test]
    fn a_swap_takes_effect_at_the_next_start_of_its_target() {
        let plan = plan(
            "[[step]]\ndo = \"swap\"\ntarget = \"m1\"\nstore = \"etcd@3.7.4\"\n\
             [[step]]\ndo = \"kill\"\ntarget = \"m1\"\n[[step]]\ndo = \"restart\"\ntarget = \"m1\"\n",
        );
        let swap = json!([{"type": "fault", "step": 0, "at": 35, "action": "swap", "targets": ["m1"], "phase": "end"}]);
        let starts = ["m1", "m2", "m3", "m1", "m2", "m1", "m4"];
        assert_eq!(minors(&plan, &starts, swap), "6666677");
    }

    #[test]
    fn every_second_member_of_a_mixed_hunt_restarts_with_the_second_store() {
        let mut plan = plan("");
        plan.origin = scenarios::plan::PlanOrigin::Hunt;
        let starts = ["m1", "m2", "m3", "m2", "m1", "m2"];
        assert_eq!(minors(&plan, &starts, json!([])), "666767");
    }
}
