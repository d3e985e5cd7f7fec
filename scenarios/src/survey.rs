//! The scenarios and the scopes of the `survey` step, which records values for exact comparison.
//!
//! IDs, ports and versions are replaced by names, and revisions are relative to the current one. Of sizes, durations
//! and Raft indexes, only the presence or the sign is kept. A survey stops at a request that times out, and is
//! discarded if an election interrupts it. A member without a quorum gets only the reads.

use serde::{Deserialize, Serialize};

use crate::plan::{Action, Plan};

macro_rules! surveys {
    ($($name:literal),*) => {
        /// The built-in scenarios that consist of surveys. They are in no suite; [`find`](crate::find) loads them.
        pub const SURVEYS: &[&str] = &[$($name),*];

        pub(crate) const FILES: &[(&str, &str)] = &[$((
            concat!("scenarios/surveys/", $name, ".toml"),
            include_str!(concat!("../surveys/", $name, ".toml")),
        )),*];
    };
}

surveys![
    "survey-users",
    "survey-members",
    "survey-listeners",
    "survey-quorum"
];

/// What a `survey` step observes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SurveyScope {
    /// Every call, listener, HTTP endpoint, metric and data file.
    All,
    /// The same, without the calls that write.
    Reads,
    /// Whether the revision of the first write can still be read.
    Compaction,
    /// A graceful shutdown with open streams. The step then restarts the member.
    Shutdown,
}

impl SurveyScope {
    pub(crate) const ALL: [(&str, Self); 4] = [
        ("all", Self::All),
        ("reads", Self::Reads),
        ("compaction", Self::Compaction),
        ("shutdown", Self::Shutdown),
    ];
}

impl Plan {
    /// Whether a step is a survey. Members are then not polled, since that would change their counters.
    pub fn has_survey(&self) -> bool {
        self.steps
            .iter()
            .any(|step| matches!(step.action, Action::Survey { .. }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Overrides, Scenario, find, plan};

    #[test]
    fn surveys_are_valid_without_clients_and_other_scenarios_are_not() {
        for name in SURVEYS {
            let scenario = Scenario::parse("copy.toml", &find(name).unwrap().text).unwrap();
            let plan = plan(&scenario, 1, &Overrides::default()).unwrap();
            assert!(plan.has_survey() && plan.traffic.clients.is_empty());
            assert_eq!(Plan::from_toml("plan.toml", &plan.to_toml()).unwrap(), plan);
        }
        let error = Scenario::parse(
            "x.toml",
            "name = 'x'\ntitle = 'X'\n[traffic]\nclients = 0\n",
        )
        .unwrap_err();
        assert!(error.to_string().contains("no clients"), "{error}");
    }
}
