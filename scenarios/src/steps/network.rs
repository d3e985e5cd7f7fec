//! Network faults, and the peer and client links that they affect.

use failpoints::network::{How, Slow};
use serde::{Deserialize, Serialize};

use super::{Action, Target};
use crate::draw::{HOUR, Unit};
use crate::fields::Fields;

/// The highest bandwidth limit allowed, in bytes per second.
const BANDWIDTH_MAX: u64 = 10_000_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Network {
    /// Members connect over loopback, through proxies if the plan has them.
    #[default]
    Proxies,
    /// One network namespace per member, so that packets can be dropped. Requires root.
    Namespaces,
}

impl Network {
    pub(crate) const ALL: [(&str, Self); 2] =
        [("proxies", Self::Proxies), ("namespaces", Self::Namespaces)];
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cut {
    /// The members to cut off; `shape` determines how.
    pub target: Target,
    #[serde(default, skip_serializing_if = "is_default")]
    pub how: How,
    #[serde(default, skip_serializing_if = "is_default")]
    pub shape: Shape,
    /// Cut only the links to these members. Valid with `Isolate` and `OneWay`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Target>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub clients: Clients,
}

impl Cut {
    pub(super) fn read(f: &mut Fields<'_, '_>) -> Self {
        let mut target = f.target();
        let shape = f.pick("shape", "shape", &Shape::ALL);
        if f.is_always("shape", "leader_away") && !matches!(target, Target::Leader(_)) {
            f.warn_ignored(
                "target",
                "this is ignored, since leader_away isolates the leader; write \"leader\"",
            );
        }
        if target.is_several() && (f.is_always("shape", "halves") || f.is_always("shape", "bridge"))
        {
            f.warn_ignored(
                "target",
                "this shape uses only the first of these members; name one",
            );
        }
        if shape.is_none() {
            target = f.leader_instead();
        }
        Self {
            target,
            how: f.pick("how", "way to cut", &HOWS),
            shape: shape.unwrap_or_default(),
            to: f.others("to"),
            clients: Clients::read(f),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SlowLink {
    pub target: Target,
    /// Slow only the traffic to these members, in one direction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Target>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub clients: Clients,
    #[serde(flatten)]
    pub slow: Slow,
}

impl SlowLink {
    pub(super) fn read(f: &mut Fields<'_, '_>) -> Self {
        let target = f.target();
        if ["delay", "jitter", "bandwidth"].map(|name| f.take(name).is_none()) == [true; 3] {
            f.problem(r#"name at least one of "delay", "jitter" and "bandwidth""#);
        }
        let delay_us = f.micros("delay", 0..=HOUR, 0);
        let jitter_us = f.micros("jitter", 0..=HOUR, 0);
        let (noted, bounds) = ("bytes_per_second", 1..=BANDWIDTH_MAX);
        let rate = f.number("bandwidth", noted, Unit::Count, bounds, 0);
        Self {
            target,
            to: f.others("to"),
            clients: Clients::read(f),
            slow: Slow {
                delay_us,
                jitter_us,
                bytes_per_second: (rate > 0).then_some(rate),
                seed: f.draft.sub_seed(),
            },
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DropConnections {
    pub target: Target,
    /// Reset only the connections with these members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Target>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub clients: Clients,
}

impl DropConnections {
    pub(super) fn read(f: &mut Fields<'_, '_>) -> Self {
        Self {
            target: f.target(),
            to: f.others("to"),
            clients: Clients::read(f),
        }
    }
}

impl Action {
    /// The second target of a network step, which limits it to some links.
    pub fn link_destination(&self) -> Option<&Target> {
        match self {
            Self::Cut(Cut { to, .. })
            | Self::SlowLink(SlowLink { to, .. })
            | Self::DropConnections(DropConnections { to, .. }) => to.as_ref(),
            _ => None,
        }
    }

    /// The names of the services that the action targets.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        let targets = self.target().into_iter().chain(self.link_destination());
        targets.filter_map(|target| match target {
            Target::Service(name) => Some(name.as_str()),
            _ => None,
        })
    }
}

const HOWS: [(&str, How); 3] = [
    ("reset", How::Reset),
    ("blackhole", How::Blackhole),
    ("lossy", How::Lossy),
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shape {
    /// Cuts each target off from all other members, in both directions.
    #[default]
    Isolate,
    /// Cuts a minority off from the majority. The minority is the first target and the members after it in name order.
    Halves,
    /// Splits the other members into two halves that cannot reach each other. Both can reach the first target.
    Bridge,
    /// Members form a ring in name order, so that each reaches a different majority.
    Ring,
    /// Drops traffic from the targets to all other members, but not the reverse.
    OneWay,
}

impl Shape {
    /// The partition shapes by their names in scenario files. `leader_away`, which isolates the leader, has no shape of
    /// its own and maps to `None`.
    pub(crate) const ALL: [(&str, Option<Self>); 6] = [
        ("isolate", Some(Self::Isolate)),
        ("halves", Some(Self::Halves)),
        ("bridge", Some(Self::Bridge)),
        ("ring", Some(Self::Ring)),
        ("one_way", Some(Self::OneWay)),
        ("leader_away", None),
    ];
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Clients {
    /// The fault affects only the links between members, not client links.
    #[default]
    Spared,
    /// The fault affects the targets' client links as well as the links between members.
    Also,
    /// The fault affects only the targets' client links.
    Only,
}

impl Clients {
    fn read(f: &mut Fields<'_, '_>) -> Self {
        let Some(field) = f.take("clients") else {
            return Self::Spared;
        };
        match field.text() {
            Some("only") => return Self::Only,
            Some(text) => field.problem(format!(
                "{text:?} is not understood; allowed: true, false, \"only\""
            )),
            None if field.boolean() == Some(true) => return Self::Also,
            None => {}
        }
        Self::Spared
    }
}

/// Whether a field has its default value, and so is omitted from files.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
