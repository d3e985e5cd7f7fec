//! Describes one cause that a hunt has found, and what shows it.

use std::collections::BTreeSet;

use checker::known::Symptom;
use scenarios::plan::StorePin;
use serde::{Deserialize, Serialize};

use super::sequence::Sequence;
use super::sign::Seen;

/// What shows a find.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ShownBy {
    Requests(Sequence),
    /// The text of a scenario file.
    Scenario(String),
}

pub(crate) const REQUESTS: &str = "requests.jsonl";
pub(super) const SCENARIO: &str = "scenario.toml";

/// How often a store shows it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Tried {
    pub(crate) store: String,
    pub(crate) shown: u64,
    pub(crate) runs: u64,
}

/// The content of `find.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Find {
    /// That of its directory.
    pub(crate) name: String,
    pub(crate) sign: Symptom,
    /// Other signs of the same cause.
    #[serde(default)]
    pub(crate) also: BTreeSet<Symptom>,
    pub(crate) title: String,
    pub(crate) explanation: Vec<String>,
    /// The known bug that it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) known: Option<String>,
    /// The member crashes at each start.
    pub(crate) ends_again: bool,
    /// In how many sessions it was seen.
    pub(crate) times: u64,
    pub(crate) tried: Vec<Tried>,
    /// Where it was seen, as `--store` names it.
    #[serde(default)]
    pub(crate) store: String,
    #[serde(default)]
    pub(crate) version: String,
    /// The releases of the members that produced it; empty unless the cluster was mixed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) releases: Vec<String>,
    /// The seed of its scenario's plan.
    #[serde(default)]
    pub(crate) seed: u32,
    /// It has yet to be shrunk and tried again.
    #[serde(default)]
    pub(crate) pending: bool,
}

impl Find {
    pub(crate) fn of(seen: &Seen, store: &StorePin, seed: u32) -> Self {
        let mut find = Self {
            times: 1,
            store: store.spec.clone(),
            version: store.version.clone(),
            seed,
            pending: true,
            ..Self::default()
        };
        find.saw(seen, false);
        find
    }

    /// Takes over what a smaller run showed: of fewer requests more is certain.
    pub(crate) fn saw(&mut self, seen: &Seen, ends_again: bool) {
        self.sign.clone_from(&seen.sign);
        self.title.clone_from(&seen.title);
        self.explanation.clone_from(&seen.explanation);
        self.known.clone_from(&seen.known);
        self.releases.clone_from(&seen.releases);
        self.ends_again |= ends_again;
    }

    pub(crate) fn shows(&self, sign: &Symptom) -> bool {
        self.sign.is_same(sign) || self.also.iter().any(|other| other.is_same(sign))
    }

    /// The worst first: a cluster that is gone, crashes, wrong data or answers, hangs.
    fn rank(&self) -> u8 {
        match () {
            () if self.sign.is_crash() => u8::from(!self.ends_again),
            () if self.sign.is_hang() => 3,
            () => 2,
        }
    }

    /// Its place in a list: what is new comes first, and then the worst.
    pub(crate) fn place(&self) -> (bool, bool, u8) {
        (self.known.is_some(), !self.is_confirmed(), self.rank())
    }

    /// What it costs, in a word or two.
    pub(crate) fn cost(&self) -> &'static str {
        match self.rank() {
            0 => "members crash, again at each start",
            1 => "a member crashes",
            3 => "requests hang",
            _ => "wrong data or answers",
        }
    }

    /// Whether it was reproduced.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.tried.first().is_some_and(|tried| tried.shown > 0)
    }
}
