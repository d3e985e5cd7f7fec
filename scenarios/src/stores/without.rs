//! Fits a plan to a store that lacks features.

use std::collections::{BTreeMap, BTreeSet};

use checker::verdict::Guarantee;
use semver::Version;

use super::{Feature, is_in};
use crate::plan::{Action, Clients, Note, Plan, Profile, StoreKind, WatchOf, WatcherPlan, Weights};
use crate::profile;
use crate::traffic::Operation;

pub fn lacks(plan: &Plan, feature: Feature) -> bool {
    plan.store.without.iter().any(|name| name == feature.name())
}

/// The features that a store lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Without(BTreeSet<Feature>);

impl Without {
    /// Parses the feature names stored in a plan.
    pub fn of_names(names: &[String]) -> Result<Self, String> {
        let features: Result<_, _> = names.iter().map(|name| name.trim().parse()).collect();
        Ok(Self(features?))
    }

    /// The features that this etcd release lacks.
    pub fn of_release(release: &Version) -> Self {
        let lacks = |feature: &Feature| feature.releases().is_some_and(|has| !is_in(has, release));
        Self(Feature::ALL.iter().copied().filter(lacks).collect())
    }

    pub fn names(&self) -> Vec<String> {
        self.0.iter().map(ToString::to_string).collect()
    }

    pub fn lacks(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }

    pub fn merge(&mut self, other: &Self) {
        self.0.extend(&other.0);
    }

    pub fn add(&mut self, features: impl IntoIterator<Item = Feature>) {
        self.0.extend(features);
    }

    /// Removes unsupported operations from a plan's traffic and records that in [`Plan::notes`]. Returns a message for
    /// each missing feature that the plan cannot do without; if there are any, the plan cannot be run.
    ///
    /// Operations cannot be removed if the scenario adds them to its profile, or if they are most of the traffic: a
    /// pass without them would be meaningless.
    pub fn fit(&self, plan: &mut Plan) -> Vec<String> {
        let parts = needed_by_parts(plan).into_iter();
        let mut needed: Vec<_> = parts
            .map(|(feature, of)| (feature, of.to_owned()))
            .collect();
        for row in plan.steps.iter().map(|step| step.action.about()) {
            let of = |feature: &Feature| (*feature, format!("the step {}", row.name));
            needed.extend(row.needs.iter().map(of));
        }
        for step in &plan.steps {
            if let Action::UnhelpfulClients(clients) = &step.action {
                let features = clients.kinds.iter().flat_map(|kind| kind.needs());
                needed.extend(
                    features.map(|feature| (*feature, format!("the step {}", step.action.name()))),
                );
            }
            let Action::Request(request) = &step.action else {
                continue;
            };
            if let Some(call) = &request.call {
                needed.extend(
                    call.needs()
                        .into_iter()
                        .map(|feature| (feature, format!("the request {}", call.method))),
                );
            }
            for rpc in &request.send {
                let of = |feature: &Feature| (*feature, format!("the request {}", rpc.name()));
                needed.extend(rpc.needs().iter().map(of));
            }
        }
        let (left_out, missed) = self.leave_out(&mut plan.traffic.profile);
        if !left_out.is_empty() {
            let note = Note::chosen("traffic.left_out", left_out.join(", "));
            plan.notes.push(note);
        }
        needed.extend(missed);
        needed.retain(|(feature, _)| self.lacks(*feature));
        if needed.is_empty() {
            needed.extend(plan.tests.iter().filter_map(|guarantee| {
                let feature = self.missing_to_test(*guarantee, plan)?;
                Some((feature, format!("the check `{}`", guarantee.name())))
            }));
        }
        needed.sort();
        needed.dedup();
        let missing = needed.into_iter();
        missing
            .map(|(feature, of)| format!("{of} needs {feature}, which the store lacks"))
            .chain(missing_methods(plan))
            .collect()
    }

    /// A missing feature without which a fitted plan gives the guarantee's check nothing to judge.
    fn missing_to_test(&self, guarantee: Guarantee, plan: &Plan) -> Option<Feature> {
        let leases_keys = plan.traffic.profile.weights.kube_event > 0
            || any(plan, |action| matches!(action, Action::LeaseChurn { .. }));
        let needs: &[Feature] = match guarantee {
            Guarantee::Lease if !leases_keys => &[Feature::Lease, Feature::AtomicExpiry],
            Guarantee::Watch => &[Feature::Watch],
            Guarantee::Serializable => &[Feature::Serializable],
            Guarantee::Permitted | Guarantee::AuthConsistent => &[Feature::Auth],
            Guarantee::Quota => &[Feature::Alarm],
            Guarantee::Locks => &[Feature::Locks],
            _ => &[],
        };
        needs.iter().copied().find(|feature| self.lacks(*feature))
    }

    pub fn allows(&self, operation: Operation) -> bool {
        self.missing_for(operation).is_none()
    }

    /// A feature that an operation needs and the store lacks. On a store whose leases are only per-key TTLs, Kubernetes
    /// events are the only lease operation that counts as supported.
    fn missing_for(&self, operation: Operation) -> Option<Feature> {
        let needs = operation.needs();
        if needs.contains(&Feature::Lease) && self.lacks(Feature::AtomicExpiry) {
            return (operation != Operation::KubeEvent).then_some(Feature::AtomicExpiry);
        }
        needs.iter().copied().find(|feature| self.lacks(*feature))
    }

    /// Removes the operations that the store does not support from the traffic. Returns their names, and a description
    /// of those that the scenario cannot do without, by missing feature.
    fn leave_out(&self, traffic: &mut Profile) -> (Vec<&'static str>, Vec<(Feature, String)>) {
        let weights = traffic.weights.entries();
        let total: u32 = weights.iter().map(|(_, weight)| weight).sum();
        let (mut lacking, mut replaced) = (Vec::new(), Vec::new());
        for (operation, weight) in weights.into_iter().filter(|(_, weight)| *weight > 0) {
            let Some(feature) = self.missing_for(operation) else {
                continue;
            };
            *traffic.weights.of_mut(operation) = 0;
            // Without RangeStream, fall back to a plain list as Kubernetes does, unless the scenario targets streams.
            if operation == Operation::ListStream && 5 * weight < total {
                traffic.weights.list += weight;
                replaced.push(operation.name());
            } else {
                lacking.push((feature, operation, weight));
            }
        }
        let most = 2 * lacking.iter().map(|(.., weight)| weight).sum::<u32>() > total;
        let usual = profile(&traffic.name).map_or_else(Weights::none, |usual| usual.weights);
        let mut about: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (feature, operation, _) in &lacking {
            if most || usual.of(*operation) == 0 {
                about.entry(*feature).or_default().push(operation.name());
            }
        }
        let about = about.into_iter();
        let about =
            about.map(|(feature, names)| (feature, format!("traffic of {}", names.join(", "))));
        let left_out = lacking.iter().map(|(_, operation, _)| operation.name());
        (left_out.chain(replaced).collect(), about.collect())
    }
}

/// A message for each method that the plan's requests need, and that its only etcd release does not have yet.
fn missing_methods(plan: &Plan) -> BTreeSet<String> {
    let store = &plan.store;
    let version = match store.kind {
        StoreKind::Etcd => &store.version,
        StoreKind::Embedded | StoreKind::Command => &store.wrapped_etcd,
    };
    let (Ok(release), true) = (version.parse(), plan.swaps.is_empty()) else {
        return BTreeSet::new();
    };
    let methods = plan.steps.iter().filter_map(|step| match &step.action {
        Action::Request(request) => request.method_missing_in(&release),
        _ => None,
    });
    methods
        .map(|method| format!("a request needs the method {method}, which etcd {release} lacks"))
        .collect()
}

/// The features that a plan needs because of its flags and settings, such as TLS or auth. Each comes with a description
/// of what needs it.
fn needed_by_parts(plan: &Plan) -> Vec<(Feature, &'static str)> {
    let flags = [
        (Feature::Jwt, "--auth-token=jwt"),
        (Feature::LeaseCheckpoints, "--feature-gates=LeaseCheckpoint"),
        (Feature::CertificateUsers, "--client-cert-auth"),
        (Feature::CorruptionChecks, "--corrupt-check-time"),
        (Feature::CompactionChecks, "--compact-hash-check-time"),
        (Feature::AutoCompaction, "--auto-compaction-mode"),
        (Feature::EtcdLog, "--max-wals"),
        (Feature::EtcdLog, "--max-snapshots"),
    ];
    #[rustfmt::skip]
    let parts = [
        (Feature::Auth, "[auth]", plan.auth.is_some()),
        (Feature::Watch, "[[traffic.watchers]]", !plan.traffic.watchers.is_empty()),
        (Feature::Learner, "a member_add as a learner", any(plan, adds_learner)),
        (Feature::PeerProxies, "a proxy between peers", plan.cluster.peer_proxies && plan.cluster.members > 1),
        (Feature::Tls, "TLS", plan.cluster.tls),
        (Feature::Clusters, "a cluster of several members", plan.cluster.members > 1),
        (Feature::Clusters, "a broken link between members", any(plan, breaks_peer_links)),
        (Feature::AllKeys, "a watcher of all keys", plan.traffic.watchers.iter().any(watches_all)),
        (Feature::FairConnections, "a watcher with readers", plan.traffic.watchers.iter().any(|watcher| watcher.readers > 0)),
    ];
    // Crash states need no knowledge of a store's files, so purging them is optional.
    let is_optional = |feature| feature == Feature::EtcdLog && plan.cluster.crash_states > 0;
    let flags =
        flags.map(|(feature, flag)| (feature, flag, is_given(plan, flag) && !is_optional(feature)));
    // The cases of other features are left out.
    let for_requests = [
        Feature::Txn,
        Feature::TxnOptions,
        Feature::Compact,
        Feature::DeleteRange,
        Feature::AllKeys,
        Feature::EmptyStart,
        Feature::Validation,
    ];
    let has_requests = plan.traffic.requests.is_some();
    let for_requests = for_requests.map(|feature| (feature, "traffic.requests", has_requests));
    let all = parts.into_iter().chain(flags).chain(for_requests);
    all.filter_map(|(feature, what, needed)| needed.then_some((feature, what)))
        .collect()
}

fn watches_all(watcher: &WatcherPlan) -> bool {
    watcher.of.contains(&WatchOf::All) || watcher.readers > 0
}

fn any(plan: &Plan, predicate: fn(&Action) -> bool) -> bool {
    plan.steps.iter().any(|step| predicate(&step.action))
}

fn is_given(plan: &Plan, flag: &str) -> bool {
    plan.cluster
        .all_flags()
        .any(|passed| passed.starts_with(flag))
}

fn adds_learner(action: &Action) -> bool {
    matches!(action, Action::MemberAdd { learner: true, .. })
}

fn breaks_peer_links(action: &Action) -> bool {
    match action {
        _ if action.services().next().is_some() => false,
        Action::Cut(cut) => cut.clients != Clients::Only,
        Action::SlowLink(slow) => slow.clients != Clients::Only,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Overrides, find, plan};

    fn without(names: &[&str]) -> Without {
        let names: Vec<_> = names.iter().map(ToString::to_string).collect();
        Without::of_names(&names).unwrap()
    }

    fn plan_of(name: &str) -> Plan {
        plan(&find(name).unwrap(), 1, &Overrides::default()).unwrap()
    }

    #[test]
    fn features_parse_by_name_and_an_unknown_name_lists_them_all() {
        for feature in Feature::ALL {
            assert_eq!(feature.name().parse(), Ok(*feature));
        }
        let refusal = Without::of_names(&["leases".into()]).unwrap_err();
        assert!(
            refusal.contains("\"leases\"") && refusal.contains("lease, auth, watch"),
            "{refusal}"
        );
    }

    #[test]
    fn the_documentation_names_every_feature() {
        let text = include_str!("../../../docs/stores.md");
        for feature in Feature::ALL {
            assert!(text.contains(&format!("`{feature}`")), "{feature}");
        }
    }

    #[test]
    fn older_releases_lack_newer_features() {
        let lacks = |release: &str| {
            Without::of_release(&release.parse().unwrap()).lacks(Feature::RangeStream)
        };
        assert!(lacks("3.5.36") && lacks("3.6.17"));
        assert!(!lacks("3.7.0-rc.0") && !lacks("3.8.0-alpha.0"));
        let fit = |release: &str| {
            Without::of_release(&release.parse().unwrap()).fit(&mut plan_of("self-checks"))
        };
        assert_eq!(
            fit("3.4.23"),
            ["--compact-hash-check-time needs compaction-checks, which the store lacks"]
        );
        assert!(fit("3.5.5").is_empty());
    }

    #[test]
    fn unsupported_operations_are_dropped_from_traffic_and_reported() {
        let mut plan = plan_of("steady");
        assert!(
            without(&["lease", "txn", "watch", "compact"])
                .fit(&mut plan)
                .is_empty()
        );
        let weights = &plan.traffic.profile.weights;
        assert_eq!(
            (weights.put_lease, weights.lease_grant, weights.txn_cas),
            (0, 0, 0)
        );
        assert_eq!((weights.watch, weights.compact), (0, 0));
        assert!(weights.put > 0 && weights.get > 0);
        let mut notes = plan.notes.iter();
        let left_out = notes
            .find(|note| note.name() == "traffic.left_out")
            .unwrap()
            .text();
        assert!(
            left_out.contains("txn_cas") && left_out.contains("watch"),
            "{left_out}"
        );
    }

    #[test]
    fn leases_that_are_only_ttls_get_only_the_traffic_of_kubernetes() {
        let weights = |scenario, names: &[&str]| {
            let mut plan = plan_of(scenario);
            assert!(without(names).fit(&mut plan).is_empty());
            plan.traffic.profile.weights
        };
        assert_eq!(weights("kubernetes", &["lease"]).kube_event, 0);
        assert!(weights("kubernetes", &["lease", "atomic-expiry"]).kube_event > 0);
        assert_eq!(weights("steady", &["atomic-expiry"]).lease_revoke, 0);
    }

    #[test]
    fn range_streams_fall_back_to_lists_only_at_a_low_weight() {
        let fit = |weight| {
            let mut plan = plan_of("steady");
            plan.traffic.profile.weights.list_stream = weight;
            let list = plan.traffic.profile.weights.list;
            let missing = without(&["range-stream"]).fit(&mut plan);
            (missing.len(), plan.traffic.profile.weights.list - list)
        };
        assert_eq!(fit(3), (0, 3));
        assert_eq!(fit(1_000), (1, 0));
    }

    #[test]
    fn features_needed_by_steps_or_the_cluster_are_reported_once() {
        let missing = |scenario: &str, names: &[&str]| without(names).fit(&mut plan_of(scenario));
        assert_eq!(
            missing("defrag-crash", &["defragment"]),
            ["the step defragment needs defragment, which the store lacks"]
        );
        assert!(missing("auth-txn-read", &["auth"])[0].starts_with("[auth] needs auth"));
        assert!(missing("auth-member-add", &["membership"])[0].contains("member_add"));
        assert!(missing("auth-stale-permissions", &["peer-proxies"])[0].contains("proxy"));
        assert!(missing("steady", &["clusters"])[0].contains("several members"));
        assert!(missing("wal-crash", &["clusters", "membership", "auth", "hashkv"]).is_empty());
        assert!(missing("steady", &[]).is_empty());
    }

    #[test]
    fn traffic_that_a_scenario_depends_on_is_never_dropped() {
        let missing =
            |scenario: &str, feature: &str| without(&[feature]).fit(&mut plan_of(scenario));
        for (scenario, feature, why) in [
            (
                "watch-progress",
                "watch",
                "[[traffic.watchers]] needs watch",
            ),
            (
                "watch-tombstone",
                "watch",
                "traffic of compact_delete needs watch",
            ),
            (
                "watch-tombstone",
                "compact",
                "traffic of compact_delete needs compact",
            ),
            (
                "compact-resume",
                "watch",
                "[[traffic.watchers]] needs watch",
            ),
            (
                "lease-keepalive",
                "lease",
                "traffic of put_lease, lease_grant, lease_keep_alive, lease_time_to_live needs lease",
            ),
            (
                "list-append",
                "txn",
                "traffic of txn_cas, txn_multi, list_append needs txn",
            ),
            (
                "auth-txn-read",
                "txn",
                "traffic of txn_across_prefixes needs txn",
            ),
        ] {
            let missing = missing(scenario, feature);
            let named = missing.iter().any(|missing| missing.contains(why));
            assert!(named, "{scenario} without {feature}: {missing:?}");
        }
        for (scenario, feature) in [
            ("lease-keepalive", "txn"),
            ("watch-progress", "txn"),
            ("endurance", "watch"),
        ] {
            assert!(
                missing(scenario, feature).is_empty(),
                "{scenario} without {feature}"
            );
        }
    }

    #[test]
    fn a_scenario_is_skipped_if_its_guarantee_cannot_be_judged() {
        let missing = |scenario, guarantee, feature| {
            let mut plan = plan_of(scenario);
            plan.tests = vec![guarantee];
            without(&[feature]).fit(&mut plan)
        };
        assert_eq!(
            missing("steady", Guarantee::Lease, "atomic-expiry"),
            ["the check `lease` needs atomic-expiry, which the store lacks"]
        );
        assert_eq!(missing("steady", Guarantee::Watch, "watch").len(), 1);
        assert!(missing("steady", Guarantee::Watch, "lease").is_empty());
        assert!(missing("kubernetes", Guarantee::Lease, "atomic-expiry").is_empty());
    }
}
