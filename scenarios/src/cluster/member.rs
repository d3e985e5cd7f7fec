//! `[[cluster.member]]`: the flags and variables of one member.
//!
//! They follow those of `[cluster]`, and the last value of a setting counts. Code that depends on a setting therefore
//! asks for one member's flags if the setting acts locally, and for every member's if it affects the whole cluster.
//!
//! Quotas, request limits and token TTLs act locally. If one member has a flag that turns a rule off, such as
//! auto-compaction, the rule is off for the cluster, and the verdict lists it.

use std::collections::BTreeSet;

use api::flags::Flags;
use serde::{Deserialize, Serialize};

use super::{ClusterPlan, environment, flags_of};
use crate::fields::Fields;

/// The settings that one member has at every start, in addition to the cluster's.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MemberSettings {
    /// An initial member, or a member that a step adds.
    pub name: String,
    #[serde(default)]
    pub flags: Vec<String>,
    #[serde(default)]
    pub env: Vec<String>,
}

impl ClusterPlan {
    fn settings_of(&self, member: &str) -> Option<&MemberSettings> {
        self.member_settings.iter().find(|own| own.name == member)
    }

    fn iter_flags_of(&self, member: &str) -> impl Iterator<Item = &String> + use<'_> {
        let own = self
            .settings_of(member)
            .into_iter()
            .flat_map(|own| &own.flags);
        self.flags.iter().chain(own)
    }

    /// The flags of a member, in the order in which they are passed.
    pub fn flags_of(&self, member: &str) -> Vec<String> {
        self.iter_flags_of(member).cloned().collect()
    }

    pub fn parsed_flags_of(&self, member: &str) -> Flags<'_> {
        Flags::parse(self.iter_flags_of(member))
    }

    /// The variables of a member, in the order in which they are set.
    pub fn env_of(&self, member: &str) -> impl Iterator<Item = &String> {
        let own = self
            .settings_of(member)
            .into_iter()
            .flat_map(|own| &own.env);
        self.env.iter().chain(own)
    }

    /// Each combination of flags that a member may have.
    pub fn flag_sets(&self) -> impl Iterator<Item = Flags<'_>> {
        let own = self
            .member_settings
            .iter()
            .map(|own| self.parsed_flags_of(&own.name));
        own.chain([self.parsed_flags()])
    }

    /// Every flag that some member has.
    pub fn all_flags(&self) -> impl Iterator<Item = &String> {
        let own = self.member_settings.iter().flat_map(|own| &own.flags);
        self.flags.iter().chain(own)
    }

    /// Every variable that some member has.
    pub fn all_env(&self) -> impl Iterator<Item = &String> {
        let own = self.member_settings.iter().flat_map(|own| &own.env);
        self.env.iter().chain(own)
    }
}

pub(super) fn read(cluster: &mut Fields<'_, '_>) -> Vec<MemberSettings> {
    let Some(field) = cluster.take("member") else {
        return Vec::new();
    };
    let mut settings = Vec::new();
    for table in field.tables("cluster.member", "cluster.member ") {
        let mut f = cluster.of(table, format!("cluster.member.{}.", settings.len() + 1));
        settings.push(MemberSettings {
            name: f.string("name"),
            flags: f
                .take("flags")
                .map(|field| flags_of(&mut f, &field))
                .unwrap_or_default(),
            env: f
                .take("env")
                .map(|field| environment(&field))
                .unwrap_or_default(),
        });
        f.finish();
    }
    settings
}

pub(super) fn flaws(settings: &[MemberSettings]) -> Vec<String> {
    let mut flaws = Vec::new();
    let mut seen = BTreeSet::new();
    for MemberSettings { name, flags, .. } in settings {
        if !seen.insert(name) {
            flaws.push(format!(
                "member {name:?} has two [[cluster.member]] tables; merge them"
            ));
        }
        flaws.extend(
            flags
                .iter()
                .filter_map(|flag| crate::stores::flags::given(flag).err()),
        );
        if Flags::parse(flags).has("client-cert-auth") {
            flaws.push(format!(
                "--client-cert-auth decides how all clients log in; move it from {name:?} to cluster.flags"
            ));
        }
    }
    flaws
}

#[cfg(test)]
mod tests {
    use crate::plan::Plan;
    use crate::{Error, Overrides, Scenario};

    fn plan_with(members: &str) -> Result<Plan, Error> {
        let text = format!(
            "name = 's'\ntitle = 'S'\nstep = [{{ do = 'member_add' }}]\n\
             [cluster]\nflags = ['--quota-backend-bytes=9']\nmember = [{members}]"
        );
        crate::plan(&Scenario::parse("s.toml", &text)?, 1, &Overrides::default())
    }

    #[test]
    fn a_joining_member_overrides_the_cluster_in_a_stored_plan() {
        let plan =
            plan_with("{ name = 'm4', flags = ['--quota-backend-bytes=5'], env = ['GOGC=1'] }")
                .unwrap();
        let cluster = Plan::from_toml("plan.toml", &plan.to_toml())
            .unwrap()
            .cluster;
        for (member, quota, variables) in [("m1", 9, 0), ("m4", 5, 1)] {
            assert_eq!(cluster.parsed_flags_of(member).quota(), Some(quota));
            assert_eq!(cluster.env_of(member).count(), variables);
        }
    }

    #[test]
    fn paths_need_consent() {
        let mut plan =
            plan_with("{ name = 'm2', flags = ['--cors=a.b'], env = ['LD_PRELOAD=x'] }").unwrap();
        plan.store.spec = "embedded".into();
        assert_eq!(plan.needs_consent(), ["LD_PRELOAD=x", "--cors=a.b"]);
    }

    #[test]
    fn invalid_settings_are_rejected() {
        for (members, expected) in [
            ("{ name = 'm5' }", "unknown member \"m5\""),
            ("{ name = 'm1' }, { name = 'm1' }", "merge them"),
            (
                "{ name = 'm1', flags = ['--name=a'] }",
                "cannot be set here",
            ),
            (
                "{ name = 'm1', flags = ['--client-crl-file=crl'] }",
                "only with TLS",
            ),
            (
                "{ name = 'm1', flags = ['--client-cert-auth'] }",
                "to cluster.flags",
            ),
            (
                "{ name = 'm1', env = ['ETCD_NAME=a'] }",
                "configures the member",
            ),
        ] {
            let error = plan_with(members).unwrap_err().to_string();
            assert!(error.contains(expected), "{members}: {error}");
        }
    }
}
