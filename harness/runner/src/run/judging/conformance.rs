//! Derives from a plan what the checks may assume about its store.

use checker::run::Conformance;
use scenarios::plan::{Plan, StoreKind};

pub(super) fn of(plan: &Plan) -> Conformance {
    let mut conformance = match plan.store.kind {
        _ if plan.store.endpoints().is_some() => Conformance::default(),
        StoreKind::Etcd | StoreKind::Embedded => Conformance::full(),
        StoreKind::Command => Conformance::default(),
    };
    if plan.store.kind == StoreKind::Etcd {
        conformance.release.clone_from(&plan.store.version);
    }
    conformance.flags = plan.flags().cloned().collect();
    conformance
}
