//! Derives from a plan what the checks may assume about its store and its steps.

use std::collections::BTreeSet;

use api::flags::CORRUPTION_GATES;
use checker::history::ObservationRecord;
use checker::run::{About, Conformance, Recorded};
use failpoints::disk::Effect;
use failpoints::trace::Act;
use scenarios::plan::{Action, Omission, Plan, StoreKind, StorePin};
use scenarios::stores::flags::FEATURE_GATES;
use scenarios::stores::{Feature, lacks};

pub(super) fn of(plan: &Plan) -> Conformance {
    let mut conformance = Conformance {
        areas: plan.store.conforming_areas().to_vec(),
        ..Conformance::default()
    };
    if plan.store.kind == StoreKind::Etcd {
        conformance.release.clone_from(&plan.store.version);
    }
    conformance.is_newer_build = std::iter::once(&plan.store)
        .chain(&plan.swaps)
        .any(StorePin::is_newer_than_known);
    conformance.is_hunt = plan.is_hunt();
    conformance.has_own_command = plan.may_have_other_flags();
    conformance.flags = default_gates(plan);
    conformance.flags.extend(passed_flags(plan, plan.flags()));
    for own in &plan.cluster.member_settings {
        let flags = passed_flags(plan, own.flags.iter());
        conformance.member_flags.insert(own.name.clone(), flags);
    }
    conformance
}

/// The feature gates that are on by default, as flags that the plan's own override.
///
/// A feature counts if all of the plan's binaries have it. A check for corruption counts if any may have it, since it
/// excuses an alarm. That includes a binary that no longer lists its gate.
fn default_gates(plan: &Plan) -> Vec<String> {
    let pins = || plan.swaps.iter().chain([&plan.store]);
    let keeps_defaults = !plan.cluster.parsed_flags().disables_beta_gates();
    let common = plan
        .store
        .gates
        .keys()
        .map(String::as_str)
        .filter(|gate| keeps_defaults && pins().all(|pin| pin.gates.get(*gate) == Some(&true)));
    let checks = CORRUPTION_GATES
        .iter()
        .map(|(gate, _)| *gate)
        .filter(|gate| {
            pins().any(|pin| match pin.gates.get(*gate) {
                Some(is_on) => *is_on && keeps_defaults,
                None => !pin.gates.is_empty(),
            })
        });
    let gates = common.chain(checks);
    gates
        .map(|gate| format!("{FEATURE_GATES}{gate}=true"))
        .collect()
}

/// Selects the flags that reach the members.
fn passed_flags<'a>(plan: &Plan, flags: impl Iterator<Item = &'a String>) -> Vec<String> {
    let command = plan.store.spec.strip_prefix("cmd:");
    if command.is_some_and(|command| !command.contains("{etcd_flags}")) {
        return Vec::new();
    }
    let left_out = plan.omissions(Omission::Part);
    let passed = flags.filter(|flag| !left_out.contains(&flag.as_str()));
    passed.cloned().collect()
}

pub(super) fn about(plan: &Plan, recorded: &Recorded) -> About {
    let planned = About {
        foreign_compactions: may_compact_itself(plan),
        quota: plan.cluster.quota(),
        election_seconds: plan.cluster.election_ms.div_ceil(1000),
        no_hashes: lacks(plan, Feature::HashKv),
        steps: plan.steps.len(),
        rounds: plan.rounds.clone(),
        undisturbed: !plan.has_generated_requests()
            && plan.steps.iter().all(|step| step.action.about().quiet),
        flips: flips(plan),
        undelaying: undelaying(plan, recorded),
        clients: !plan.traffic.clients.is_empty(),
        partial: lacks(plan, Feature::Details),
        differences: crate::dialect::differences(plan),
        tls: plan.cluster.tls,
        releases: Vec::new(),
    };
    super::test_record::fit_to_command(planned, plan, recorded)
}

/// Whether the store may compact without a request of the run. A store without etcd's flags must declare that.
fn may_compact_itself(plan: &Plan) -> bool {
    let store = &plan.store;
    let has_etcd_flags = store.kind != StoreKind::Command
        || !store.wrapped_etcd.is_empty()
        || store.spec.contains("{etcd_flags}");
    plan.cluster
        .flag_sets()
        .any(|flags| flags.compacts_automatically())
        || store.endpoints().is_some()
        || has_etcd_flags && plan.may_have_other_flags()
}

/// The value of [`About::undelaying`].
fn undelaying(plan: &Plan, recorded: &Recorded) -> Vec<usize> {
    // Runs before format 1.12 do not record how long an `arm` step held a thread.
    let observations = recorded.observations.list.iter();
    let measured: BTreeSet<_> = observations
        .filter_map(|record| match record {
            ObservationRecord::Held(held) => Some(held.step),
            _ => None,
        })
        .collect();
    let is_undelaying = |index, action: &Action| match action {
        Action::DelayThreads(_) => true,
        Action::Arm(arm) => match arm.act {
            Act::Skip { .. } | Act::Report | Act::Kill => true,
            Act::Hold { .. } => measured.contains(&index),
            // A failed call can stall one connection.
            Act::Fail { .. } | Act::Short { .. } => false,
        },
        _ => false,
    };
    let steps = plan.steps.iter().enumerate();
    let undelaying = steps.filter(|(index, step)| is_undelaying(*index, &step.action));
    undelaying.map(|(index, _)| index).collect()
}

fn flips(plan: &Plan) -> Vec<usize> {
    let flips = |action: &Action| match action {
        Action::FlipBit { .. } | Action::CorruptValue { .. } => true,
        Action::DiskFault(fault) => matches!(fault.rule.kind, Effect::BitFlip { .. }),
        _ => false,
    };
    let steps = plan.steps.iter().enumerate();
    let flipping = steps.filter(|(_, step)| flips(&step.action));
    flipping.map(|(index, _)| index).collect()
}

#[cfg(test)]
mod tests {
    use semver::Version;

    use checker::run::ApiArea;

    use super::*;

    fn plan_on(spec: &str, kind: StoreKind) -> Plan {
        let scenario = scenarios::find("quota").unwrap();
        let mut plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        (plan.store.spec, plan.store.kind) = (spec.into(), kind);
        plan
    }

    #[test]
    fn a_build_is_newer_beyond_the_newest_release_of_its_branch() {
        let plan_of = |version: &str, kind| {
            let mut plan = plan_on("./bin/etcd", kind);
            plan.store.version = version.into();
            plan
        };
        let is_newer = |version: &str| of(&plan_of(version, StoreKind::Etcd)).is_newer_build;
        for newest in &scenarios::bugs::NEWEST {
            let Version {
                major,
                minor,
                patch,
                ..
            } = newest;
            assert!(!is_newer(&format!("{newest}")) && !is_newer(&format!("{newest}+cover")));
            assert!(is_newer(&format!("{major}.{minor}.{}", patch + 1)));
        }
        let last = scenarios::bugs::NEWEST.last().unwrap();
        let main = format!("{}.{}.0-alpha.0", last.major, last.minor + 1);
        assert!(is_newer(&main) && !is_newer("3.3.99") && !is_newer(""));
        assert!(!of(&plan_of(&main, StoreKind::Command)).is_newer_build);
        let mut upgrade = plan_of("3.5.5", StoreKind::Etcd);
        upgrade.swaps.push(plan_of(&main, StoreKind::Etcd).store);
        assert!(of(&upgrade).is_newer_build);
    }

    #[test]
    fn a_store_that_may_include_a_proxy_conforms_only_as_declared() {
        assert_eq!(
            of(&plan_on("etcd@3.7.4", StoreKind::Etcd)).areas,
            ApiArea::ALL
        );
        assert_eq!(of(&plan_on("endpoints:a", StoreKind::Etcd)).areas, []);
        let mut plan = plan_on("cmd-file:a", StoreKind::Etcd);
        plan.store.name = "etcd".into();
        assert_eq!(of(&plan).areas, []);
        plan.store.conforms = vec![ApiArea::Leases];
        plan.store.errors = [("no \"key\" *".into(), "etcdserver: key not found".into())].into();
        let stored = Plan::from_toml("plan.toml", &plan.to_toml()).unwrap();
        assert_eq!(stored.store, plan.store);
        assert_eq!(of(&stored).areas, [ApiArea::Leases]);
    }

    #[test]
    fn only_a_variable_that_stands_for_a_flag_hides_the_settings() {
        let mut plan = plan_on("./bin/etcd", StoreKind::Etcd);
        plan.enable_assertions();
        assert!(!of(&plan).has_own_command);
        plan.cluster.env.push("ETCD_MAX_TXN_OPS=2".into());
        assert!(of(&plan).has_own_command);
    }

    #[test]
    fn a_wrapper_or_a_command_hides_the_settings_even_after_a_swap() {
        let binary = plan_on("./bin/etcd", StoreKind::Etcd);
        assert!(!may_compact_itself(&binary));
        let mut wrapped = binary.clone();
        wrapped.store.is_wrapper = true;
        let mut swapped = binary;
        swapped.swaps.push(wrapped.store.clone());
        for plan in [
            wrapped,
            swapped,
            plan_on("cmd:a {etcd_flags}", StoreKind::Command),
        ] {
            let stored = Plan::from_toml("plan.toml", &plan.to_toml()).unwrap();
            assert!(of(&stored).has_own_command && may_compact_itself(&stored));
        }
    }

    #[test]
    fn checks_get_the_builds_own_defaults() {
        let features = |defaults: &[(&str, bool)], flag: &str| {
            let mut plan = plan_on("./bin/etcd", StoreKind::Etcd);
            let defaults = defaults
                .iter()
                .map(|(gate, is_on)| (gate.to_string(), *is_on));
            plan.store.gates = defaults.collect();
            plan.cluster.flags.push(format!("{FEATURE_GATES}{flag}"));
            let stored = Plan::from_toml("plan.toml", &plan.to_toml()).unwrap();
            let flags = of(&stored).flags;
            let flags = api::flags::Flags::parse(&flags);
            (flags.checkpoints_leases(), flags.checks_corruption())
        };
        let gates = ["LeaseCheckpoint", "CompactHashCheck", "InitialCorruptCheck"];
        let [off, on] = [false, true].map(|is_on| gates.map(|gate| (gate, is_on)));
        assert_eq!(features(&[], "Other=true"), (false, false));
        assert_eq!(features(&off, "Other=true"), (false, false));
        assert_eq!(features(&on, "Other=true"), (true, true));
        assert_eq!(features(&on, "LeaseCheckpoint=false"), (false, true));
        assert_eq!(features(&on, "AllBeta=false"), (false, false));
        assert_eq!(features(&off[..2], "Other=true"), (false, true));
    }

    #[test]
    fn flags_count_only_if_the_command_takes_them() {
        let flags = |spec| of(&plan_on(spec, StoreKind::Command)).flags.len();
        assert_eq!((flags("cmd:a {etcd_flags}"), flags("cmd:a {name}")), (1, 0));
    }
}
