//! Where a scenario or a plan came from.

use serde::{Deserialize, Serialize};

use crate::Scenario;
use crate::combination::Combination;
use crate::compose::{self, COMPOSED};
use crate::plan::Plan;
use crate::recovery::Recovery;
use crate::storms::Storm;

/// The generator of a scenario's text, with which the runner generates it again to fit a store.
#[derive(Clone, Debug)]
pub enum ScenarioOrigin {
    /// The text runs as it is.
    File,
    Recovery(&'static Recovery),
    Storm(&'static Storm),
    Combination(Combination),
}

impl ScenarioOrigin {
    /// The origin of the library's scenario with this name.
    pub(crate) fn in_library(name: &str) -> Self {
        if let Some(recovery) = Recovery::named(name) {
            Self::Recovery(recovery)
        } else {
            Storm::named(name).map_or(Self::File, Self::Storm)
        }
    }

    /// The origin of a user's file. An unchanged copy of a generated scenario is that scenario.
    pub(crate) fn of_file(name: &str, text: &str) -> Self {
        match Combination::parse(name) {
            Some(Ok(combination)) if combination.text() == text => Self::Combination(combination),
            _ if crate::library::has_text(text) => Self::in_library(name),
            _ => Self::File,
        }
    }
}

impl Scenario {
    pub fn combination(&self) -> Option<&Combination> {
        match &self.origin {
            ScenarioOrigin::Combination(combination) => Some(combination),
            _ => None,
        }
    }
}

/// What generated a plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlanOrigin {
    /// A scenario with `composed = true`, such as a combination or a storm. Its steps may have no effect.
    Composed,
    /// A session of `gauntlet hunt`. The plan only describes the cluster, and the requests are in `requests.jsonl`.
    Hunt,
    /// Any other scenario, or an origin that only a newer release knows.
    #[default]
    #[serde(other)]
    Scenario,
}

impl Plan {
    pub fn is_composed(&self) -> bool {
        self.origin == PlanOrigin::Composed
    }

    pub fn is_hunt(&self) -> bool {
        self.origin == PlanOrigin::Hunt
    }

    /// Whether the clients send generated requests, which may be invalid and may change anything in the cluster.
    pub fn has_generated_requests(&self) -> bool {
        self.is_hunt() || self.traffic.requests.is_some()
    }

    /// Sets `origin`, `shrunk` and `external_clients` in a plan that was stored before format 1.16 added them.
    pub(crate) fn derive_origin(&mut self) {
        const HUNT_TITLE: &str = "Requests drawn from the API's description";
        const TEST_TITLE: &str = "External clients, with the faults of";
        let has_note = |name: &str| self.notes.iter().any(|note| note.name() == name);
        // Plans before format 1.12 have only the title.
        let is_composed =
            has_note(COMPOSED) || self.minor < 12 && self.title.starts_with(compose::TITLE);
        self.shrunk = has_note("shrunk");
        // A user's own scenario may have the same name.
        self.external_clients = self.scenario == "test" && self.title.starts_with(TEST_TITLE);
        self.origin = if self.title == HUNT_TITLE && self.steps.is_empty() {
            PlanOrigin::Hunt
        } else if is_composed {
            PlanOrigin::Composed
        } else {
            PlanOrigin::Scenario
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Overrides;
    use crate::plan::Note;

    const HUNT: &str = "title = \"Requests drawn from the API's description\"";
    const RANDOM: &str = "title = 'Faults composed at random'";

    fn plan_of(fields: &str) -> Plan {
        let scenario = Scenario::parse("s.toml", &format!("name = 's'\n{fields}")).unwrap();
        crate::plan(&scenario, 1, &Overrides::default()).unwrap()
    }

    fn read(text: &str) -> Plan {
        Plan::from_toml("plan.toml", text).unwrap()
    }

    /// Reads a plan as a release with this minor version stored it.
    fn read_old(mut plan: Plan, minor: u32) -> Plan {
        plan.minor = minor;
        plan.origin = PlanOrigin::Scenario;
        let old = read(&plan.to_toml().replace("origin = \"scenario\"\n", ""));
        assert_eq!(read(&old.to_toml()), old);
        old
    }

    #[test]
    fn an_old_plan_gets_its_origin_from_its_title_and_notes() {
        let with_step = format!("{HUNT}\nstep = [{{ do = 'defragment', target = 'm1' }}]");
        for (fields, minor, origin) in [
            ("title = 'S'", 15, PlanOrigin::Scenario),
            ("title = 'S'\ncomposed = true", 15, PlanOrigin::Composed),
            (RANDOM, 11, PlanOrigin::Composed),
            (RANDOM, 12, PlanOrigin::Scenario),
            (HUNT, 15, PlanOrigin::Hunt),
            (&with_step, 15, PlanOrigin::Scenario),
        ] {
            let old = read_old(plan_of(fields), minor);
            assert_eq!((old.origin, old.shrunk), (origin, false), "{fields}");
        }
        let mut shrunk = plan_of("title = 'S'");
        shrunk.notes.push(Note::chosen("shrunk", "from 3 steps"));
        assert!(read_old(shrunk, 15).shrunk);
    }

    #[test]
    fn only_an_old_plan_has_external_clients_by_its_name_and_title() {
        const TEST: &str = "title = 'External clients, with the faults of steady'";
        for (name, title, is_test) in [
            ("test", TEST, true),
            ("test", "title = 'S'", false),
            ("s", TEST, false),
        ] {
            let mut plan = plan_of(&format!("{title}\ncomposed = true"));
            plan.scenario = name.into();
            assert!(!read(&plan.to_toml()).external_clients);
            let old = read_old(plan, 15);
            assert_eq!(old.external_clients, is_test, "{name} {title}");
            assert!(old.is_composed());
        }
    }

    #[test]
    fn an_edited_copy_of_a_generated_scenario_is_a_plain_file() {
        let name_of = |scenario: &Scenario| match scenario.origin {
            ScenarioOrigin::File => "file",
            ScenarioOrigin::Recovery(_) => "recovery",
            ScenarioOrigin::Storm(_) => "storm",
            ScenarioOrigin::Combination(_) => "combination",
        };
        let mut library = crate::library().iter();
        let storm = library.find(|scenario| name_of(scenario) == "storm");
        for (name, origin) in [
            ("steady", "file"),
            ("recovery-alone", "recovery"),
            (&storm.unwrap().name, "storm"),
            ("pause-under-kv", "combination"),
        ] {
            let scenario = crate::find(name).unwrap();
            assert_eq!(name_of(&scenario), origin);
            let copy = |text: &str| name_of(&Scenario::parse("mine.toml", text).unwrap());
            assert_eq!(copy(&scenario.text), origin);
            assert_eq!(copy(&format!("{}\n# edited", scenario.text)), "file");
        }
    }

    #[test]
    fn only_its_field_gives_the_origin_of_a_new_plan() {
        let text = plan_of(HUNT).to_toml();
        assert_eq!(read(&text).origin, PlanOrigin::Scenario);
        for (name, origin) in [("hunt", PlanOrigin::Hunt), ("newer", PlanOrigin::Scenario)] {
            let edited = text.replace("origin = \"scenario\"", &format!("origin = '{name}'"));
            assert_eq!(read(&edited).origin, origin);
        }
    }
}
