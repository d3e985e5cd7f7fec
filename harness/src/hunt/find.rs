//! A finding of a hunt, and its reproducer.

use std::collections::BTreeSet;

use checker::known::Symptom;
use scenarios::plan::StorePin;
use serde::{Deserialize, Serialize};

use super::sequence::Sequence;
use super::sign::Sighting;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Reproducer {
    Requests(Sequence),
    /// The text of a scenario file.
    Scenario(String),
}

pub(crate) const REQUESTS: &str = "requests.jsonl";
pub(super) const SCENARIO: &str = "scenario.toml";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ReproductionRate {
    pub(crate) store: String,
    pub(crate) shown: u64,
    pub(crate) runs: u64,
}

/// The content of `find.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct HuntFinding {
    /// The name of the finding's directory.
    pub(crate) name: String,
    pub(crate) sign: Symptom,
    /// Other symptoms with the same cause.
    #[serde(default)]
    pub(crate) also: BTreeSet<Symptom>,
    pub(crate) title: String,
    pub(crate) explanation: Vec<String>,
    /// The known bug that the finding is attributed to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) known: Option<String>,
    /// Whether the member crashes again on every restart.
    pub(crate) ends_again: bool,
    /// The number of sessions in which it was seen.
    pub(crate) times: u64,
    pub(crate) tried: Vec<ReproductionRate>,
    /// The store on which it was seen, as a `--store` value.
    #[serde(default)]
    pub(crate) store: String,
    #[serde(default)]
    pub(crate) version: String,
    /// The releases of the members that produced it; empty unless the cluster was mixed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) releases: Vec<String>,
    #[serde(default)]
    pub(crate) seed: u32,
    /// Whether it still has to be shrunk and rerun.
    #[serde(default)]
    pub(crate) pending: bool,
}

impl HuntFinding {
    pub(crate) fn of(seen: &Sighting, store: &StorePin, seed: u32) -> Self {
        let mut finding = Self {
            times: 1,
            store: store.spec.clone(),
            version: store.version.clone(),
            seed,
            pending: true,
            ..Self::default()
        };
        finding.update_from(seen, false);
        finding
    }

    /// Updates the description from a rerun, whose shrunk sequence gives more precise evidence.
    pub(crate) fn update_from(&mut self, seen: &Sighting, ends_again: bool) {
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

    /// The severity, lowest number first: a crash loop, a crash, wrong data or responses, a hang.
    fn rank(&self) -> u8 {
        match () {
            () if self.sign.is_crash() => u8::from(!self.ends_again),
            () if self.sign.is_hang() => 3,
            () => 2,
        }
    }

    /// Orders findings: new before known, reproduced before not reproduced, then by severity.
    pub(crate) fn sort_key(&self) -> (bool, bool, u8) {
        (self.known.is_some(), !self.is_confirmed(), self.rank())
    }

    /// A short description of the impact.
    pub(crate) fn cost(&self) -> &'static str {
        match self.rank() {
            0 => "members crash, again at each start",
            1 => "a member crashes",
            3 => "requests hang",
            _ => "wrong data or responses",
        }
    }

    /// Whether it was reproduced.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.tried.first().is_some_and(|tried| tried.shown > 0)
    }
}
