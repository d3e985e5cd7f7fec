//! Lists the parts of an untrusted plan that run only with the user's consent.

use semver::Version;

use crate::cluster::ETCD_VARIABLES;
use crate::plan::{Action, Plan, PlantedBy};
use crate::releases::{PREVIOUS, UNDER_TEST};

/// Environment variables that only tune the Go runtime.
const RUNTIME: [&str; 3] = ["GOGC", "GOMAXPROCS", "GOMEMLIMIT"];

impl Plan {
    /// The parts of the plan that the user must approve, verbatim: stores that are commands or paths, restore tools,
    /// environment variables, and flags that can name a path or address. Named releases and members' own directories are safe.
    pub fn needs_consent(&self) -> Vec<&str> {
        let swapped = self.steps.iter().filter_map(|step| match &step.action {
            Action::Swap { store, .. } => Some(store),
            _ => None,
        });
        let stores = std::iter::once(&self.store.spec)
            .chain(swapped)
            .filter(|store| !is_release(store));
        let tools = self.steps.iter().filter_map(|step| match &step.action {
            Action::RestoreOptions { tool, .. } => tool.as_ref(),
            _ => None,
        });
        let variables = self.cluster.all_env().filter(|variable| {
            let name = variable.split('=').next().unwrap_or_default();
            !(RUNTIME.contains(&name) || ETCD_VARIABLES.contains(&name)) || !is_harmless(variable)
        });
        let flags = self
            .flags()
            .chain(self.cluster.all_flags())
            .filter(|flag| !is_harmless(flag));
        let mut texts: Vec<_> = stores
            .chain(tools)
            .chain(variables)
            .chain(flags)
            .map(String::as_str)
            .collect();
        let mut seen = std::collections::BTreeSet::new();
        texts.retain(|text| seen.insert(*text));
        texts
    }

    /// Whether the `gauntlet run` command that regenerates this plan is safe to paste into a shell: nothing in it needs
    /// the user's consent. False for a shrunk plan, which no command regenerates.
    pub fn is_plain(&self) -> bool {
        !self.shrunk
            && self.needs_consent().is_empty()
            && self.typed.iter().all(|word| is_harmless(word))
    }

    /// The flags that the plan adds to those of every member.
    pub fn flags(&self) -> impl Iterator<Item = &String> {
        let planted = self.planted.iter().filter_map(|planted| match &planted.by {
            PlantedBy::Flag { flag } => Some(flag),
            PlantedBy::Skip { .. } => None,
        });
        self.cluster.flags.iter().chain(planted)
    }
}

/// Whether this names the embedded store, or a release that is installed by its version.
pub fn is_release(store: &str) -> bool {
    let version = store.strip_prefix("etcd@");
    let version = version.map(|version| version.strip_prefix('v').unwrap_or(version));
    ["embedded", UNDER_TEST, PREVIOUS].contains(&store)
        || version.is_some_and(|version| Version::parse(version).is_ok())
}

/// Whether text is free of characters such as `/`, `.` and `:`, so that it cannot name a path outside the member's
/// working directory, a domain name or a port.
fn is_harmless(text: &str) -> bool {
    let mut versions = ["-version=TLS1.2", "-version=TLS1.3"].into_iter();
    let text = versions
        .find_map(|version| text.strip_suffix(version))
        .filter(|rest| ["--tls-min", "--tls-max"].contains(rest))
        .unwrap_or(text);
    text.bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_=,+ ".contains(&byte))
}

#[cfg(test)]
mod tests {
    use testkit::{Extent, sweep};

    use super::*;
    use crate::plan::{Planted, Step, StepPhase, Target};
    use crate::{Overrides, library};

    fn plan() -> Plan {
        let mut plan = crate::plan(&library()[0], 1, &Overrides::default()).unwrap();
        plan.store.spec = "etcd@3.5.1".into();
        plan
    }

    fn built_in_scenarios_need_no_consent(extent: Extent) {
        for scenario in library() {
            for seed in 0..extent.count(20, 10) {
                let mut plan = crate::plan(scenario, seed, &Overrides::default()).unwrap();
                plan.store.spec = "embedded".into();
                assert!(plan.needs_consent().is_empty(), "{}", scenario.name);
            }
        }
    }
    sweep!(built_in_scenarios_need_no_consent);

    #[test]
    fn programs_files_and_addresses_in_a_plan_need_consent() {
        let swap = |store: &str| Step {
            phase: StepPhase::Traffic,
            when: None,
            after_us: 0,
            background: false,
            via: None,
            action: Action::Swap {
                target: Target::All,
                store: store.into(),
            },
        };
        let flag = |flag: &str| Planted {
            issue: "1".into(),
            title: String::new(),
            by: PlantedBy::Flag { flag: flag.into() },
        };
        for store in [
            "cmd:sh -c id",
            "cmd-file:x.toml",
            "./etcd",
            "etcd@3.5.1/../../x",
            "",
        ] {
            let mut plan = plan();
            plan.store.spec = store.into();
            plan.steps = vec![swap("etcd@v3.5.16"), swap(store)];
            assert_eq!(plan.needs_consent(), [store]);
        }
        for tool in ["etcdutl", "./etcdutl", "embedded"] {
            let mut plan = plan();
            let action = Action::RestoreOptions {
                keep_ids: false,
                tool: Some(tool.into()),
            };
            plan.steps = vec![Step { action, ..swap("") }];
            assert_eq!(plan.needs_consent(), [tool]);
        }
        for (word, plain) in [
            ("--members=5", true),
            ("./x.toml", false),
            ("--store=cmd:id", false),
        ] {
            let mut plan = plan();
            plan.typed = vec!["steady".into(), word.into()];
            assert_eq!(plan.is_plain(), plain, "{word}");
        }
        for variable in ["LD_PRELOAD=x", "GOCOVERDIR=x", "GOGC=../x"] {
            let mut plan = plan();
            plan.cluster.env = vec!["GOGC=off".into(), variable.into()];
            assert_eq!(plan.needs_consent(), [variable]);
        }
        for name in [
            "--auth-token=jwt,pub-key=/x",
            "--discovery-srv=a.b",
            "--x=::1",
        ] {
            let mut plan = plan();
            plan.cluster.flags = vec!["--quota-backend-bytes=1".into(), name.into()];
            plan.planted = Some(flag("--bug=prev-kv"));
            assert_eq!(plan.needs_consent(), [name]);
            plan.planted = Some(flag(name));
            plan.cluster.flags.clear();
            assert_eq!(plan.needs_consent(), [name]);
        }
    }
}
