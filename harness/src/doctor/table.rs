//! The table of how a store conforms to etcd's API, and the missing features that are derived from it.
//!
//! A difference is declared under `without` if a feature describes it. Two kinds are not, so that runs still report
//! them:
//!
//! * Wrong data. A store that accepts a request must return and write the right values. The exceptions are wrong
//!   results for ranges that are open-ended or span key prefixes, ignored watch filters, and maintenance calls that do
//!   nothing.
//! * What Kubernetes needs. Declaring `compact` as missing would let the `kubernetes` scenario pass without compacting,
//!   so that feature is withheld. `watch` is declared, because the scenario is then skipped and cannot pass.
//!
//! With `--json`, `doctor` prints `store`, `command`, `without`, `withheld`, `errors`, `areas` and `rows`. An area has
//! `area`, `conforms` and `detail`. A row has `name`, `about`, `needed_by_kubernetes`, `result`, `detail`, the
//! `request` that differed, and all `requests`.

use std::collections::BTreeSet;
use std::fmt;

use checker::run::ApiArea;
use checker::verdict::Exit;
use runner::dialect::wording::{Wordings, matches};
use scenarios::stores::Feature;
use serde::{Serialize, Serializer};

use crate::doctor::areas::AreaRow;
use crate::doctor::prober::Request;
use crate::doctor::probes::{Declaration, Probe};
use crate::doctor::target::Target;
use crate::doctor::wording;
use crate::doctor::wording::Rewording;

/// The maximum length of the description of a difference, in characters. A description may quote the store's response.
const DETAIL_MAX: usize = 400;

/// How a capability of the store compares with etcd's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Conformance {
    Same,
    Rejected,
    Different,
    /// A response or event did not arrive, although the store serves other requests.
    NoResponse,
    /// A member exited during the probe.
    Crashed,
    /// A member stopped serving during the probe.
    Hung,
    Inconclusive,
}

impl Conformance {
    fn label(self) -> &'static str {
        match self {
            Self::Same => "same",
            Self::Rejected => "rejected",
            Self::Different => "different",
            Self::NoResponse => "no response",
            Self::Crashed => "CRASHED",
            Self::Hung => "HUNG",
            Self::Inconclusive => "inconclusive",
        }
    }

    fn is_difference(self) -> bool {
        !matches!(self, Self::Same | Self::Inconclusive)
    }
}

/// The result of one probe.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    pub name: &'static str,
    pub about: &'static str,
    pub needed_by_kubernetes: bool,
    pub result: Conformance,
    /// How the store differs from etcd. Empty if it does not.
    pub detail: String,
    /// The request that shows the difference.
    pub request: Option<Request>,
    /// All requests that the probe sent, if the store differs from etcd.
    pub requests: Vec<Request>,
    #[serde(skip)]
    declaration: Declaration,
    /// Whether the store's response differs from etcd's only by omitting something.
    #[serde(skip)]
    pub(crate) is_incomplete: bool,
    #[serde(skip)]
    rewordings: Vec<Rewording>,
    /// The message with which the store rejected a valid request.
    #[serde(skip)]
    pub(crate) rejection: Option<String>,
    /// Whether the store differs from etcd only in the messages or codes of its errors.
    #[serde(skip)]
    is_only_reworded: bool,
}

impl Row {
    pub(crate) fn new(probe: &Probe, result: Conformance, detail: &str) -> Self {
        Self {
            name: probe.name,
            about: probe.about,
            needed_by_kubernetes: probe.needed_by_kubernetes,
            result,
            detail: single_line(detail),
            request: None,
            requests: Vec::new(),
            declaration: probe.declaration,
            is_incomplete: false,
            rejection: None,
            rewordings: Vec::new(),
            is_only_reworded: false,
        }
    }

    pub(crate) fn with_requests(self, request: Option<Request>, requests: Vec<Request>) -> Self {
        Self {
            request,
            requests,
            ..self
        }
    }

    /// Adds the errors that differ from etcd's, and shows the first unless the probe failed. The probes for Kubernetes
    /// decide themselves which wording is a difference.
    pub(crate) fn with_rewordings(mut self, rewordings: Vec<(Request, Rewording)>) -> Self {
        if let Some((request, error)) = rewordings.first()
            && self.result == Conformance::Same
            && !self.needed_by_kubernetes
        {
            self.detail = single_line(&error.describe());
            self.request = Some(request.clone());
            (self.result, self.is_only_reworded) = (Conformance::Different, true);
        }
        self.rewordings = rewordings.into_iter().map(|(_, error)| error).collect();
        self
    }

    /// Whether the probe's result keeps the store from being declared to conform in the area.
    pub(crate) fn rules_out(&self, area: ApiArea) -> bool {
        matches!(self.declaration, Declaration::Deviates(assumed) if assumed == area)
            && self.result != Conformance::Same
            && !self.is_only_reworded
    }

    /// Records that the store stopped serving during the probe.
    pub(crate) fn set_breakdown(&mut self, result: Conformance, detail: &str) {
        self.result = result;
        self.is_only_reworded = false;
        self.detail = single_line(detail);
        self.request = self
            .request
            .take()
            .or_else(|| self.requests.last().cloned());
    }

    fn was_rejected_with(&self, pattern: &str) -> bool {
        self.rejection
            .as_ref()
            .is_some_and(|message| matches(pattern, message))
    }

    fn missing_feature(&self) -> Option<Feature> {
        match self.declaration {
            _ if !self.result.is_difference() || self.is_only_reworded => None,
            Declaration::LacksUnlessWrong(_)
                if self.result == Conformance::Different && !self.is_incomplete =>
            {
                None
            }
            Declaration::Lacks(feature) | Declaration::LacksUnlessWrong(feature) => Some(feature),
            Declaration::Nothing | Declaration::Withholds(_) | Declaration::Deviates(_) => None,
        }
    }

    fn withheld_features(&self) -> &'static [Feature] {
        match self.declaration {
            Declaration::Withholds(features) if self.result != Conformance::Same => features,
            _ => &[],
        }
    }
}

pub(crate) fn single_line(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    words.join(" ").chars().take(DETAIL_MAX).collect()
}

/// The results of all probes of a store.
#[derive(Debug, Serialize)]
pub(crate) struct Table {
    pub build: &'static str,
    /// The store's name and version.
    pub store: String,
    /// The command that starts a member, if it was derived from the program's help.
    pub command: Option<String>,
    pub rows: Vec<Row>,
    /// The features to declare as missing.
    #[serde(serialize_with = "serialize_names")]
    pub without: BTreeSet<Feature>,
    /// Missing features that are not declared, because that would hide a difference that matters to Kubernetes.
    #[serde(serialize_with = "serialize_names")]
    pub withheld: BTreeSet<Feature>,
    /// The store's own error messages, each with etcd's.
    pub errors: Wordings,
    pub areas: Vec<AreaRow>,
}

fn serialize_names<S: Serializer>(
    features: &BTreeSet<Feature>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(features.iter().map(|feature| feature.name()))
}

/// Splits the features that the store lacks into those that its `cmd-file:` store file declares as missing, and those
/// that it does not declare because that would hide a difference that matters to Kubernetes.
fn declare(rows: &[Row], known: BTreeSet<Feature>) -> (BTreeSet<Feature>, BTreeSet<Feature>) {
    let mut missing = known;
    missing.extend(rows.iter().filter_map(Row::missing_feature));
    let is_declared = |feature: &Feature| {
        !rows
            .iter()
            .any(|row| row.withheld_features().contains(feature))
    };
    let (mut without, withheld): (BTreeSet<_>, BTreeSet<_>) =
        missing.into_iter().partition(is_declared);
    // Together, these two declare a store that has only LeaseGrant. `lease` alone would omit Kubernetes' leases.
    if without.contains(&Feature::Lease) {
        without.insert(Feature::AtomicExpiry);
    }
    (without, withheld)
}

impl Table {
    pub(crate) fn new(target: &Target, mut rows: Vec<Row>) -> Self {
        for row in rows
            .iter_mut()
            .filter(|row| row.result == Conformance::Same)
        {
            row.requests.clear();
        }
        rows.sort_by_key(|row| !row.needed_by_kubernetes);
        let (without, withheld) = declare(&rows, target.known_missing());
        let mut errors =
            wording::declare(&Vec::from_iter(rows.iter().flat_map(|row| &row.rewordings)));
        // A message that also rejects a valid request does not stand for one error of etcd.
        errors.retain(|pattern, _| !rows.iter().any(|row| row.was_rejected_with(pattern)));
        errors.extend(target.subject().pin.errors.clone());
        Self {
            build: runner::BUILD,
            store: target.display_name(),
            command: target.derived_command().map(str::to_owned),
            rows,
            without,
            withheld,
            errors,
            areas: Vec::new(),
        }
    }

    /// The differences that break Kubernetes' contract, and the probes that crashed or hung the store.
    pub(crate) fn failures(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(|row| {
            row.needed_by_kubernetes && row.result.is_difference()
                || matches!(row.result, Conformance::Crashed | Conformance::Hung)
        })
    }

    /// The number of probes with a result other than inconclusive.
    pub(crate) fn decided(&self) -> usize {
        let rows = self.rows.iter();
        rows.filter(|row| row.result != Conformance::Inconclusive)
            .count()
    }

    pub(crate) fn exit(&self) -> Exit {
        if self.failures().next().is_some() {
            Exit::Violated
        } else {
            Exit::Holds
        }
    }

    /// Sentences that sum up the table.
    pub(crate) fn summary(&self) -> Vec<String> {
        let names = |is_listed: &dyn Fn(&Row) -> bool| {
            let rows = self.rows.iter().filter(|row| is_listed(row));
            Vec::from_iter(rows.map(|row| row.name)).join(", ")
        };
        let features = |set: &BTreeSet<Feature>| {
            Vec::from_iter(set.iter().map(|feature| feature.name())).join(", ")
        };
        let same = self
            .rows
            .iter()
            .filter(|row| row.result == Conformance::Same)
            .count();
        let mut lines = vec![format!(
            "{same} of {} capabilities are the same as etcd's.",
            self.rows.len()
        )];
        if names(&|row| row.needed_by_kubernetes && row.result != Conformance::Same).is_empty() {
            lines.push("They include all that Kubernetes needs.".to_owned());
        }
        let lists = [
            (
                "Kubernetes needs these, and they differ",
                names(&|row| row.needed_by_kubernetes && row.result.is_difference()),
            ),
            (
                "These crashed or hung the store",
                names(&|row| matches!(row.result, Conformance::Crashed | Conformance::Hung)),
            ),
            (
                "These could not be probed",
                names(&|row| row.result == Conformance::Inconclusive),
            ),
            (
                "Only the messages or codes of errors differ, so runs still test these",
                names(&|row| row.is_only_reworded),
            ),
            (
                "No declaration covers these differences, so runs may report them",
                names(&|row| {
                    !row.needed_by_kubernetes
                        && row.result.is_difference()
                        && row.missing_feature().is_none()
                        && !row.is_only_reworded
                        && !matches!(row.declaration, Declaration::Deviates(_))
                }),
            ),
            (
                "Missing, but not declared, because `kubernetes` would then omit requests that fail",
                features(&self.withheld),
            ),
        ];
        let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
        lines.extend(lists.map(|(heading, list)| format!("{heading}: {list}.")));
        lines
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Store: {}", self.store)?;
        if let Some(command) = &self.command {
            writeln!(f, "Command, derived from its help: {command}")?;
        }
        writeln!(
            f,
            "\n{:<20} {:<12} {:<10} DESCRIPTION",
            "CAPABILITY", "RESULT", "KUBERNETES"
        )?;
        for row in &self.rows {
            let needed = if row.needed_by_kubernetes {
                "needed"
            } else {
                "-"
            };
            writeln!(
                f,
                "{:<20} {:<12} {needed:<10} {}",
                row.name,
                row.result.label(),
                row.about
            )?;
            if let Some(request) = &row.request {
                // The probe of request limits has thousands of characters. The JSON has all of them.
                let request = request.to_string();
                let more = if request.chars().count() > 200 {
                    "…"
                } else {
                    ""
                };
                writeln!(f, "    > {request:.200}{more}")?;
            }
            if !row.detail.is_empty() {
                writeln!(f, "    < {}", row.detail)?;
            }
            if let Some(feature) = row
                .missing_feature()
                .filter(|feature| self.without.contains(feature))
            {
                writeln!(f, "    declared as missing: {feature}")?;
            }
        }
        writeln!(f, "\n{:<20} DETAILS OF RESPONSES", "AREA")?;
        for row in &self.areas {
            writeln!(f, "{:<20} {}", row.name(), row.describe())?;
        }
        write!(f, "\n{}", self.summary().join("\n"))?;
        if !self.without.is_empty() {
            let names = Vec::from_iter(self.without.iter().map(|feature| feature.name()));
            write!(
                f,
                "\nMissing features, including those that only etcd's own flags could enable: {}",
                names.join(",")
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Conformance::*;
    use super::*;
    use crate::doctor::probes::PROBES;

    /// The declared and the withheld features of a store that differs in these probes.
    fn declared(differences: &[(&str, Conformance)], known: &[Feature]) -> [Vec<&'static str>; 2] {
        let rows = PROBES.iter().map(|probe| {
            let difference = differences.iter().find(|(name, _)| *name == probe.name);
            Row::new(probe, difference.map_or(Same, |(_, result)| *result), "")
        });
        let (without, withheld) = declare(&Vec::from_iter(rows), known.iter().copied().collect());
        [without, withheld].map(|set| set.iter().map(|feature| feature.name()).collect())
    }

    #[test]
    fn optional_differences_are_declared_but_wrong_results_are_not() {
        let differences = [
            ("txn-prev-kv", Rejected),
            ("put-options", Different),
            ("serializable", Different),
            ("other-revisions", Different),
            ("txn-operations", Different),
            ("snapshot", Rejected),
            ("sort", Inconclusive),
        ];
        let [without, withheld] = declared(&differences, &[]);
        assert_eq!(
            without,
            ["snapshot", "consecutive-revisions", "txn-prev-kv"]
        );
        assert!(withheld.is_empty());
    }

    #[test]
    fn a_store_with_only_lease_grant_keeps_the_leases_of_kubernetes() {
        let [without, _] = declared(&[("lease-revoke", Rejected)], &[]);
        assert_eq!(without, ["lease", "atomic-expiry"]);
    }

    #[test]
    fn no_declaration_hides_a_difference_that_matters_to_kubernetes() {
        let differences = [
            ("lease-expiry", NoResponse),
            ("lease-revoke", Rejected),
            ("compact", Rejected),
        ];
        let [without, withheld] = declared(&differences, &[Feature::Compact]);
        assert_eq!((without, withheld), (vec![], vec!["lease", "compact"]));
        // Without watches, `kubernetes` is skipped. It does not pass.
        for probe in PROBES.iter().filter(|probe| probe.needed_by_kubernetes) {
            let [without, _] = declared(&[(probe.name, Rejected)], &[]);
            assert!(without.is_empty() || without == ["watch"], "{}", probe.name);
        }
    }

    #[test]
    fn text_from_the_store_stays_on_one_line() {
        assert_eq!(
            single_line("panic:\n\t\u{1b}[31mnil\0map"),
            "panic: [31mnil map"
        );
    }

    #[test]
    fn a_reworded_error_switches_nothing_off() {
        let error = Rewording {
            code: tonic::Code::NotFound,
            message: "no such key".into(),
            etcd_message: "etcdserver: key not found",
        };
        let request = Request {
            call: client::calls::Call::Put,
            body: Default::default(),
        };
        let rows = |result| {
            let rows = PROBES.iter().map(|probe| Row::new(probe, result, ""));
            Vec::from_iter(
                rows.map(|row| row.with_rewordings(vec![(request.clone(), error.clone())])),
            )
        };
        let switches_off =
            |row: &Row| row.missing_feature().is_some() || row.rules_out(ApiArea::Errors);
        assert!(
            rows(Same)
                .iter()
                .any(|row| row.detail.contains("no such key"))
        );
        assert!(!rows(Same).iter().any(switches_off));
        assert!(rows(Rejected).iter().any(switches_off));
    }
}
