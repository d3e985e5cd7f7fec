//! A finding of a hunt, and its reproducer.

use std::collections::BTreeSet;

use checker::known::Failure;
use checker::verdict::Guarantee;
use scenarios::plan::StorePin;
use serde::{Deserialize, Serialize};

use crate::hunter::markdown::escape_controls;
use crate::hunter::sign::Sighting;
use crate::hunter::symptom;
use runner::sequence::Sequence;

#[derive(Clone, Debug, PartialEq)]
pub enum Reproducer {
    Requests(Sequence),
    /// The text of a scenario file.
    Scenario(String),
}

pub(crate) use runner::sequence::REQUESTS;
pub(crate) const SCENARIO: &str = "scenario.toml";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReproductionRate {
    pub store: String,
    pub shown: u64,
    pub runs: u64,
}

/// The content of `find.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HuntFinding {
    pub name: String,
    #[serde(rename = "sign", with = "symptom")]
    pub(crate) failure: Failure,
    /// Other failures with the same cause.
    #[serde(
        default,
        serialize_with = "symptom::serialize_set",
        deserialize_with = "symptom::deserialize_set"
    )]
    pub(crate) also: BTreeSet<Failure>,
    pub title: String,
    pub explanation: Vec<String>,
    /// The known bug that the finding is attributed to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known: Option<String>,
    /// For a new finding with the symptom of known bugs: a phrase such as `resembles #22340`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resemblance: Option<String>,
    /// Whether the member crashes again on every restart.
    pub(crate) ends_again: bool,
    /// The number of sessions in which the finding was seen.
    pub times: u64,
    pub tried: Vec<ReproductionRate>,
    /// The store on which the finding was seen, as a `--store` value.
    #[serde(default)]
    pub store: String,
    #[serde(default)]
    pub version: String,
    /// The releases of the members that produced the finding; empty unless the cluster was mixed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<String>,
    #[serde(default)]
    pub seed: u32,
    /// Whether the finding still has to be shrunk and rerun.
    #[serde(default)]
    pub pending: bool,
}

impl HuntFinding {
    pub fn of(seen: &Sighting, store: &StorePin, seed: u32) -> Self {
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
        self.failure.clone_from(&seen.failure);
        self.title = escape_controls(&seen.title);
        self.explanation.clone_from(&seen.explanation);
        self.known.clone_from(&seen.known);
        self.resemblance.clone_from(&seen.resemblance);
        self.releases.clone_from(&seen.releases);
        self.ends_again |= ends_again;
    }

    pub fn shows(&self, failure: &Failure) -> bool {
        self.failure.is_same_finding(failure)
            || self.also.iter().any(|other| other.is_same_finding(failure))
    }

    /// The severity, lowest number first: a crash loop, a crash, wrong data or responses, a hang.
    fn rank(&self) -> u8 {
        match () {
            () if self.failure.is_crash() => u8::from(!self.ends_again),
            () if self.failure.is_hang() => 3,
            () => 2,
        }
    }

    /// Orders findings: new before known, reproduced before not reproduced, then by severity.
    pub fn sort_key(&self) -> (bool, bool, u8) {
        (self.known.is_some(), !self.is_confirmed(), self.rank())
    }

    /// The store that produced the finding: its `--store` value or, in a mixed cluster, the faulty members' releases.
    pub fn culprit(&self) -> String {
        if self.releases.is_empty() {
            self.store.clone()
        } else {
            format!("{} in a mixed cluster", self.releases.join(" and "))
        }
    }

    pub fn cost(&self) -> &'static str {
        match self.rank() {
            0 => "members crash, and crash again on every restart",
            1 => "a member crashes",
            3 => "requests hang",
            _ => match self.failure.guarantee {
                Some(Guarantee::Recovers) => "a member may not recover correctly from a crash",
                Some(Guarantee::Limits) => "an expectation or a limit is not met",
                None => "a step fails",
                Some(_) => "wrong data or responses",
            },
        }
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.tried.first().is_some_and(|tried| tried.shown > 0)
    }
}
