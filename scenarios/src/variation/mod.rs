//! Variations of a scenario: other settings, idle time and further steps, each as a patch of the scenario's TOML.
//!
//! Stores other than an etcd binary get only added steps, and upgrades only added clients. A variation that changes
//! timing or responses is skipped for scenarios with limits, expectations, events, breakpoints or disk faults.

mod idle;
mod patch;
#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use semver::Version;
use serde::Deserialize;
use toml::{Table, Value};

use crate::library::shadows_built_in;
use crate::plan::ListenerKind;
use crate::steps::UnhelpfulKind;
use crate::stores::{Feature, is_in};
use crate::{Overrides, Scenario};

/// The top-level fields that [`apply`] adds to a scenario.
pub(crate) const VARIATIONS: &str = "variations";
pub(crate) const KEEPS_KNOWN_BUGS: &str = "keeps_known_bugs";

/// A change to a scenario under which a sound store keeps all its guarantees.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Variation {
    pub name: String,
    /// Unused, and always empty.
    pub words: String,
    /// The releases that support it, if its flags do not tell.
    releases: Option<String>,
    /// Fields of `[cluster]`. Arrays are extended. A field or flag to which the scenario gives another value is a
    /// conflict.
    cluster: Table,
    /// Flags to remove.
    omits: Vec<String>,
    /// Steps to insert before the scenario's own.
    steps: Vec<Table>,
    /// The actions before or after which clients are idle.
    idle_before: Vec<String>,
    idle_after: Vec<String>,
    /// The fields, actions and flags that a scenario must use, and those that it must not use.
    needs: Vec<String>,
    unless: Vec<String>,
    /// Whether it changes timing or responses, and so does not apply to scenarios that depend on exact behaviour.
    changes_behaviour: bool,
}

/// The built-in variations. A binary's feature gates add to them: see [`Variation::of_gate`].
pub fn table() -> &'static [Variation] {
    #[derive(Deserialize)]
    struct File {
        variation: Vec<Variation>,
    }
    static FILE: LazyLock<File> = LazyLock::new(|| {
        toml::from_str(include_str!("table.toml")).unwrap_or_else(|error| unreachable!("{error}"))
    });
    &FILE.variation
}

impl Variation {
    /// The variation that sets one of etcd's feature gates.
    pub fn of_gate(gate: &str, enabled: bool) -> Self {
        let flags = vec![format!("--feature-gates={gate}={enabled}")];
        Self {
            name: format!("gate-{gate}"),
            cluster: Table::from_iter([("flags".to_owned(), flags.into())]),
            changes_behaviour: true,
            ..Self::default()
        }
    }

    /// Whether it changes how members are started, which needs a binary of etcd.
    pub fn configures_members(&self) -> bool {
        !self.cluster.is_empty()
    }

    pub fn fits_release(&self, release: &Version) -> bool {
        self.releases
            .as_ref()
            .is_none_or(|range| is_in(range, release))
    }

    /// The flags that it adds.
    pub fn flags(&self) -> Vec<&str> {
        patch::strings(self.cluster.get("flags"))
    }

    /// The listeners that it adds.
    pub fn listeners(&self) -> Vec<ListenerKind> {
        let listeners = self.cluster.get("listeners").cloned();
        listeners
            .and_then(|list| list.try_into().ok())
            .unwrap_or_default()
    }

    /// The features that its steps and its use of TLS need.
    pub fn features(&self) -> impl Iterator<Item = Feature> {
        let lists = self
            .steps
            .iter()
            .filter_map(|step| step.get("kinds").cloned());
        let kinds =
            lists.flat_map(|list| Vec::<UnhelpfulKind>::deserialize(list).unwrap_or_default());
        let tls = self.cluster.contains_key("tls").then_some(Feature::Tls);
        let actions = self
            .steps
            .iter()
            .filter_map(|step| crate::steps::about(step.get("do")?.as_str()?));
        let needs = actions.flat_map(|action| action.needs);
        kinds
            .flat_map(UnhelpfulKind::needs)
            .chain(needs)
            .copied()
            .chain(tls)
    }
}

/// Applies, in order, each variation that is compatible with the scenario and the earlier variations. Returns the
/// result and their names, or `None` if none applies. The result keeps the scenario's name and known bugs.
pub fn apply(scenario: &Scenario, wanted: &[&Variation]) -> Option<(Scenario, Vec<String>)> {
    let mut file: Table = toml::from_str(&scenario.text).ok()?;
    if !shadows_built_in(&scenario.name, &scenario.text) {
        file.insert(KEEPS_KNOWN_BUGS.into(), Value::Boolean(true));
    }
    let (mut varied, mut names) = (None, Vec::new());
    for variation in wanted {
        if let Some(patched) = variation.patch(&file)
            && let Some(valid) = validate(&scenario.file, &patched)
        {
            (file, varied) = (patched, Some(valid));
            names.push(variation.name.clone());
        }
    }
    Some((varied?, names))
}

fn validate(path: &str, file: &Table) -> Option<Scenario> {
    let scenario = Scenario::built_in(path, &toml::to_string(file).ok()?).ok()?;
    crate::plan(&scenario, 1, &Overrides::default()).ok()?;
    Some(scenario)
}
