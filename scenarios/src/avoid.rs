//! Keeps a run away from the triggers of minor known bugs, so that they do not hide its result.

use serde::Deserialize;

use crate::bugs::{self, Bug};
use crate::plan::{Act, Action, Event, Note, Omission, Plan, Step, StorePin};
use crate::stores::Feature;

/// The environment variable that enables etcd's own assertions.
pub(crate) const VERIFY: &str = "ETCD_VERIFY";

/// The maximum for `lease_free_digits`, the setting that keeps some keys free of leases so that keys-only reads of them
/// avoid a known bug. With a value of 5, keys whose number starts with a digit from 0 to 4 never get a lease.
const LEASE_FREE_DIGITS_MAX: u32 = 5;

/// A trigger of a known bug that runs can avoid. It is the value of the bug's `avoid` field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trigger {
    /// A keys-only read that returns a key with a lease.
    KeysOnlyWithLease,
    /// A snapshot sent to a member that runs with etcd's `assert` checks.
    AssertWithSnapshot,
}

impl Trigger {
    fn description(self) -> &'static str {
        match self {
            Self::KeysOnlyWithLease => "keys-only reads of keys that have a lease",
            Self::AssertWithSnapshot => "etcd's assertions other than those on locks",
        }
    }
}

impl Bug {
    /// Whether the store declares a missing feature that amounts to this bug.
    pub(crate) fn is_declared_by(&self, store: &StorePin) -> bool {
        let mut missing = store.without.iter();
        self.avoid == Some(Trigger::KeysOnlyWithLease)
            && missing.any(|name| name == Feature::KeysOnlyLease.name())
    }

    /// Whether the plan's scenario is listed as reproducing this bug, always or sometimes.
    pub(crate) fn lists_scenario(&self, plan: &Plan) -> bool {
        self.lists(&self.scenarios, plan) || self.lists(&self.sometimes, plan)
    }
}

impl Plan {
    /// Restricts traffic that would trigger a minor known bug of the plan's releases, unless the scenario is about that
    /// bug. The plan's stores must already be resolved to versions.
    pub fn avoid_known_bugs(&mut self) {
        let weights = &self.traffic.profile.weights;
        let reads_keys_only = weights.count > 0 || weights.kube_count > 0;
        let attaches_leases = weights.put_lease > 0 || weights.kube_event > 0;
        let locks = weights.lock > 0 || weights.campaign > 0;
        let churns = locks || self.steps.iter().any(|step| self.leases_traffic_keys(step));
        if reads_keys_only && (attaches_leases || churns) && self.avoid(Trigger::KeysOnlyWithLease)
        {
            let profile = &mut self.traffic.profile;
            let digits = (profile.keys / 2).min(LEASE_FREE_DIGITS_MAX);
            profile.lease_free_digits = Some(if churns { 0 } else { digits });
        }
    }

    /// Enables etcd's own assertions, unless the plan already sets `ETCD_VERIFY`. The plan's stores must already be
    /// resolved to versions.
    ///
    /// With `all`, etcd takes the backend's lock after each apply, which hides races. So a plan that holds threads gets only
    /// `lock`, which takes none, and so does every other seed of the remaining plans.
    pub fn enable_assertions(&mut self) {
        let prefix = format!("{VERIFY}=");
        let mut variables = self.cluster.env.iter();
        if variables.any(|variable| variable.starts_with(&prefix)) {
            return;
        }
        let restricted = self.holds_threads()
            || self.has_odd_turn()
            || self.may_send_snapshots() && self.avoid(Trigger::AssertWithSnapshot);
        let checks = if restricted { "lock" } else { "all" };
        self.cluster.env.push(format!("{prefix}{checks}"));
    }

    fn holds_threads(&self) -> bool {
        let holds = |step: &Step| match &step.action {
            Action::Arm(arm) => matches!(arm.act, Act::Hold { .. }),
            Action::Gofail { terms, .. } => terms.contains("sleep"),
            action => matches!(action, Action::DelayThreads(_)),
        };
        self.cluster.brief_holds || self.steps.iter().any(holds)
    }

    /// Alternates with the seed. The scenarios of a suite share their seeds, so the name decides which seeds are odd.
    fn has_odd_turn(&self) -> bool {
        (failpoints::fnv1a(self.scenario.as_bytes()) ^ self.seed) % 2 == 1
    }

    /// Returns whether the run must avoid this bug trigger, and if so records that in the plan.
    fn avoid(&mut self, trigger: Trigger) -> bool {
        let bugs: Vec<_> = bugs::of(self)
            .into_iter()
            .map(|(bug, _)| bug)
            .filter(|bug| bug.avoid == Some(trigger))
            .collect();
        if bugs.is_empty() || bugs.iter().any(|bug| self.is_about(bug)) {
            return false;
        }
        let names: Vec<_> = bugs.iter().map(|bug| bug.name()).collect();
        let note = format!("{} ({})", trigger.description(), names.join(", "));
        self.notes.push(Note::Omitted(Omission::Trigger, note));
        true
    }

    fn is_about(&self, bug: &Bug) -> bool {
        let cited = self.issue.split('#').next().unwrap_or_default();
        bug.lists_scenario(self)
            || bug.url().as_deref() == Some(cited.trim_end_matches('/'))
            || self.issue.trim_start_matches('#') == bug.id
    }

    /// Whether the step attaches leases to keys that traffic may read.
    fn leases_traffic_keys(&self, step: &Step) -> bool {
        let Action::LeaseChurn { prefix, .. } = &step.action else {
            return false;
        };
        let mut prefixes = self.traffic.profile.prefixes.iter();
        prefixes.any(|other| other.starts_with(prefix) || prefix.starts_with(other))
    }

    /// Whether a member may fall so far behind that the leader sends it a snapshot.
    fn may_send_snapshots(&self) -> bool {
        let falls_behind = |step: &Step| {
            let event = step.when.as_ref().map(|when| &when.event);
            matches!(event, Some(Event::NeedsSnapshot { .. }))
                || matches!(step.action, Action::MemberAdd { .. } | Action::Puts { .. })
        };
        self.cluster
            .flag_sets()
            .any(|flags| flags.has("snapshot-catchup-entries"))
            || !self.rounds.is_empty()
            || self.steps.iter().any(falls_behind)
    }
}

#[cfg(test)]
mod tests {
    use crate::plan::{Omission, Plan};
    use crate::{Overrides, Scenario, find, plan};

    fn pinned(scenario: &Scenario, version: &str) -> Plan {
        let mut plan = plan(scenario, 1, &Overrides::default()).unwrap();
        plan.store.version = version.into();
        plan.avoid_known_bugs();
        plan
    }

    fn own(text: &str) -> Scenario {
        let text = format!("name = \"own\"\ntitle = \"Own\"\n{text}");
        Scenario::parse("own.toml", &text).unwrap()
    }

    #[test]
    fn a_trigger_is_avoided_only_on_affected_releases_and_is_recorded() {
        let steady = find("steady").unwrap();
        let affected = pinned(&steady, "3.7.4");
        assert_eq!(affected.traffic.profile.lease_free_digits, Some(5));
        assert_eq!(
            affected.omissions(Omission::Trigger),
            ["keys-only reads of keys that have a lease (etcd #22209)"]
        );
        let stored = Plan::from_toml("plan.toml", &affected.to_toml()).unwrap();
        assert_eq!(stored, affected);
        let unaffected = pinned(&steady, "3.6.17");
        assert_eq!(unaffected.traffic.profile.lease_free_digits, None);
        assert!(unaffected.omissions(Omission::Trigger).is_empty());
    }

    #[test]
    fn nothing_is_avoided_without_the_trigger_or_in_a_scenario_about_the_bug() {
        for scenario in [
            own("[traffic]\nprofile = \"writes\""),
            own("issue = \"https://github.com/etcd-io/etcd/issues/22209\""),
            find("keys-only").unwrap(),
        ] {
            let plan = pinned(&scenario, "3.7.4");
            assert_eq!(plan.traffic.profile.lease_free_digits, None);
            assert!(
                plan.omissions(Omission::Trigger).is_empty(),
                "{}",
                scenario.text
            );
        }
    }

    #[test]
    fn leases_of_a_step_count_if_they_are_on_keys_of_the_traffic() {
        let digits = |prefix: &str| {
            let scenario = own(&format!(
                "[traffic]\nprofile = \"writes\"\n[[step]]\ndo = \"lease_churn\"\ncount = 3\nprefix = \"{prefix}\""
            ));
            pinned(&scenario, "3.7.4").traffic.profile.lease_free_digits
        };
        assert_eq!((digits("k/"), digits("other/")), (Some(0), None));
    }

    /// The assertions of the seeds 1 and 2, in order of their names.
    fn assertions(scenario: &Scenario, version: &str) -> [String; 2] {
        let mut values = [1, 2].map(|seed| {
            let mut plan = plan(scenario, seed, &Overrides::default()).unwrap();
            plan.store.version = version.into();
            plan.enable_assertions();
            let mut variables = plan.cluster.env.iter();
            let value = variables.find_map(|variable| variable.strip_prefix("ETCD_VERIFY="));
            value.unwrap().to_owned()
        });
        values.sort();
        values
    }

    #[test]
    fn assertions_are_enabled_unless_the_scenario_decides() {
        assert_eq!(assertions(&own(""), "3.7.4"), ["all", "lock"]);
        let off = own("[cluster]\nenv = [\"ETCD_VERIFY=\"]");
        assert_eq!(assertions(&off, "3.7.4"), ["", ""]);
        // 3.6 and 3.7 have an assertion that can fail on a correct snapshot.
        let learner = find("learner").unwrap();
        assert_eq!(assertions(&learner, "3.7.4"), ["lock", "lock"]);
        assert_eq!(assertions(&learner, "3.8.0-alpha.0"), ["all", "lock"]);
    }

    #[test]
    fn a_plan_that_holds_threads_gets_no_assertion_that_takes_a_lock() {
        for fields in [
            "do = 'arm', fault = 'f', stage = 'before-send-events', act = 'hold', for = '1 s'",
            "do = 'gofail', failpoint = 'beforeCommit', terms = 'sleep(100)'",
            "do = 'delay_threads', functions = ['mvcc.*']",
        ] {
            let scenario = own(&format!("step = [{{ target = 'm1', {fields} }}]"));
            assert_eq!(assertions(&scenario, "3.8.0-alpha.0"), ["lock", "lock"]);
        }
    }

    #[test]
    fn a_value_that_would_disable_assertions_by_mistake_is_rejected() {
        let parse = |value: &str| {
            let text = format!(
                "name = \"own\"\ntitle = \"Own\"\n[cluster]\nenv = [\"ETCD_VERIFY={value}\"]"
            );
            Scenario::parse("own.toml", &text).map_err(|error| error.to_string())
        };
        let error = parse("locks").unwrap_err();
        assert!(
            error.contains("own.toml:4:") && error.contains("did you mean \"lock\"?"),
            "{error}"
        );
        assert!(parse("lock,assert").is_err() && parse("true").is_err());
        assert!(parse("storage_wal").is_ok() && parse("ALL").is_ok());
    }

    #[test]
    fn another_store_can_declare_that_it_shares_a_bug() {
        let avoided = |feature: &str| {
            let mut plan = plan(&find("kubernetes").unwrap(), 1, &Overrides::default()).unwrap();
            plan.store.kind = crate::plan::StoreKind::Command;
            plan.store.without = vec![feature.into()];
            plan.avoid_known_bugs();
            plan.omissions(Omission::Trigger).len()
        };
        assert_eq!((avoided("keys-only-lease"), avoided("auth")), (1, 0));
    }
}
