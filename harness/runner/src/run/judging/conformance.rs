//! Derives from a plan what the checks may assume about its store.

use checker::run::Conformance;
use scenarios::plan::{Plan, StoreKind};

pub(super) fn of(plan: &Plan) -> Conformance {
    let mut conformance = Conformance::default();
    conformance.areas = plan.store.conforming_areas().to_vec();
    if plan.store.kind == StoreKind::Etcd {
        conformance.release.clone_from(&plan.store.version);
    }
    conformance.has_own_command =
        !plan.store.is_started_directly() || plan.cluster.has_flag_variables();
    conformance.flags = passed_flags(plan);
    conformance
}

/// The plan's flags that reach the members.
fn passed_flags(plan: &Plan) -> Vec<String> {
    let command = plan.store.spec.strip_prefix("cmd:");
    if command.is_some_and(|command| !command.contains("{etcd_flags}")) {
        return Vec::new();
    }
    let left_out = plan.left_out();
    let passed = plan
        .flags()
        .filter(|flag| !left_out.contains(&flag.as_str()));
    passed.cloned().collect()
}

#[cfg(test)]
mod tests {
    use checker::run::ApiArea;

    use super::*;

    fn plan_on(spec: &str, kind: StoreKind) -> Plan {
        let scenario = scenarios::find("quota").unwrap();
        let mut plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        (plan.store.spec, plan.store.kind) = (spec.into(), kind);
        plan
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
    fn flags_count_only_if_the_command_takes_them() {
        let flags = |spec| of(&plan_on(spec, StoreKind::Command)).flags.len();
        assert_eq!((flags("cmd:a {etcd_flags}"), flags("cmd:a {name}")), (1, 0));
    }
}
