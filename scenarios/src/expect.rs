//! The verdicts that a plan expects, by store and release.

use std::sync::LazyLock;

use checker::verdict::{Guarantee, Judgement, Verdict};
use semver::{Prerelease, Version, VersionReq};

use crate::names::suggest;
use crate::plan::{Expectation, ExpectedVerdict, Plan, PlantedBy};
use crate::stores::pin::StoreKind;

/// The store that an expectation applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    Etcd(Version),
    /// The embedded store, with the ID of its planted bug, if any.
    Embedded(Option<String>),
}

/// The first of the plan's expected verdicts that applies to this store.
///
/// A pre-release also matches as its final release (`3.6.0-rc.1` as `3.6.0`), since it would otherwise meet hardly
/// any requirement. The embedded store is expected to hold unless a bug is planted in it.
pub fn expectation<'e>(rows: &'e [Expectation], subject: &Subject) -> Option<&'e Expectation> {
    static NO_BUG: LazyLock<Expectation> = LazyLock::new(|| Expectation {
        versions: String::new(),
        bug: Vec::new(),
        verdict: ExpectedVerdict::Holds,
        guarantees: Vec::new(),
        because: "no bug is planted in the embedded store".into(),
    });
    match subject {
        Subject::Etcd(version) => of_version(rows, version),
        Subject::Embedded(None) => Some(&NO_BUG),
        Subject::Embedded(Some(bug)) => rows.iter().find(|row| row.bug.contains(bug)),
    }
}

fn of_version<'e>(rows: &'e [Expectation], version: &Version) -> Option<&'e Expectation> {
    let release = Version {
        pre: Prerelease::EMPTY,
        ..version.clone()
    };
    let meets = |row: &Expectation, version| {
        row.bug.is_empty()
            && VersionReq::parse(&row.versions).is_ok_and(|versions| versions.matches(version))
    };
    rows.iter()
        .find(|row| meets(row, version) || meets(row, &release))
}

/// How a run's verdict compares with the expected verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// The run holds as expected, or its violations match the release's known bugs.
    AsExpected,
    /// There is a new violation, or an expected bug did not reproduce.
    NotAsExpected,
    /// There is an expectation, but the run was inconclusive.
    Undecided,
    /// Nothing is expected of this store.
    Unstated,
}

impl Expectation {
    fn compare(&self, judgement: &Judgement) -> Comparison {
        let broken = || {
            let checks = judgement.checks.iter();
            let broken = checks.filter(|check| check.verdict == Verdict::Violated);
            broken.map(|check| check.guarantee.name())
        };
        let names = |name: &str| self.guarantees.iter().any(|guarantee| guarantee == name);
        let explained = judgement.new == 0 && !judgement.known.is_empty();
        let met = match (self.verdict, judgement.verdict) {
            // A liveness failure is inconclusive, unless it is the symptom of an expected known bug.
            (ExpectedVerdict::Violated, Verdict::Inconclusive)
                if explained && broken().any(names) =>
            {
                true
            }
            (_, Verdict::Inconclusive | Verdict::NotRun) => return Comparison::Undecided,
            (expected, Verdict::Holds) => expected == ExpectedVerdict::Holds,
            (ExpectedVerdict::Holds, Verdict::Violated) => explained,
            (ExpectedVerdict::Violated, Verdict::Violated) => {
                broken().any(names) && (explained || broken().all(names))
            }
        };
        if met {
            Comparison::AsExpected
        } else {
            Comparison::NotAsExpected
        }
    }
}

impl Plan {
    /// Compares the verdict of a run of this plan with the expected verdict.
    pub fn compare(&self, judgement: &Judgement) -> Comparison {
        let expected = self.expected();
        expected.map_or(Comparison::Unstated, |row| row.compare(judgement))
    }

    /// The plan's store, in the form used to look up expected verdicts. `None` for a custom command, which has none.
    pub fn subject(&self) -> Option<Subject> {
        match self.store.kind {
            StoreKind::Etcd => {
                let version = self.store.version.trim_start_matches('v');
                Version::parse(version).ok().map(Subject::Etcd)
            }
            StoreKind::Embedded => {
                let planted = self
                    .planted
                    .as_ref()
                    .filter(|p| matches!(p.by, PlantedBy::Flag { .. }));
                Some(Subject::Embedded(planted.map(|p| p.issue.clone())))
            }
            StoreKind::Command => None,
        }
    }

    /// The expected verdict for the store that this plan is pinned to, if there is one.
    pub fn expected(&self) -> Option<&Expectation> {
        let subject = self.subject()?;
        if let Subject::Etcd(_) = subject {
            let releases = self.releases();
            let rows = || {
                releases
                    .iter()
                    .filter_map(|release| self.expectation(release))
            };
            let broken = rows().find(|row| row.verdict == ExpectedVerdict::Violated);
            return broken.or_else(|| rows().next());
        }
        expectation(&self.expect, &subject)
    }

    /// The expected verdict for this release of etcd, if there is one.
    pub fn expectation(&self, version: &Version) -> Option<&Expectation> {
        of_version(&self.expect, version)
    }
}

pub(crate) fn flaws(row: &Expectation) -> Vec<String> {
    let versions = if row.bug.is_empty() {
        VersionReq::parse(&row.versions)
            .err()
            .map(|error| format!("versions {:?}: {error}", row.versions))
    } else if row.versions.is_empty() {
        None
    } else {
        Some("set either \"versions\" or \"bug\", not both".into())
    };
    let names = row.guarantees.iter().filter_map(|name| guarantee(name));
    versions
        .into_iter()
        .chain(names)
        .chain(verdict_and_guarantees(row))
        .collect()
}

/// Returns an error message if no guarantee has this name.
fn guarantee(name: &str) -> Option<String> {
    let known = Guarantee::ALL.map(Guarantee::name);
    let unknown = !known.contains(&name);
    unknown.then(|| format!("unknown guarantee {name:?}{}", suggest(name, known)))
}

/// Returns an error message if the verdict and the guarantees are inconsistent.
fn verdict_and_guarantees(row: &Expectation) -> Option<String> {
    match (row.verdict, row.guarantees.is_empty()) {
        (ExpectedVerdict::Violated, true) => {
            Some("\"violated\" needs \"guarantees\": at least one of them must be violated".into())
        }
        (ExpectedVerdict::Holds, false) => {
            Some("\"holds\" cannot be combined with \"guarantees\"".into())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::ExpectedVerdict::{Holds, Violated};
    use crate::plan::{Planted, StorePin};
    use crate::{Overrides, find, plan};

    fn rows() -> Vec<Expectation> {
        let row = |versions: &str, bug: &[&str], verdict| Expectation {
            versions: versions.into(),
            bug: bug.iter().map(ToString::to_string).collect(),
            verdict,
            guarantees: Vec::new(),
            because: String::new(),
        };
        vec![
            row("", &["14685", "prev-kv"], Violated),
            row(">=3.5.0, <3.5.6", &[], Violated),
            row(">=3.4.0", &[], Holds),
        ]
    }

    #[test]
    fn the_first_row_that_matches_wins() {
        let rows = rows();
        let verdict = |text: &str| {
            let version = Version::parse(text).unwrap();
            expectation(&rows, &Subject::Etcd(version)).map(|row| row.verdict)
        };
        assert_eq!(verdict("3.5.0"), Some(Violated));
        assert_eq!(verdict("3.5.5"), Some(Violated));
        assert_eq!(verdict("3.5.6"), Some(Holds));
        assert_eq!(verdict("3.5.6-alpha.0"), Some(Holds));
        assert_eq!(verdict("3.6.0-rc.1"), Some(Holds));
        assert_eq!(verdict("3.5.1+git"), Some(Violated));
        assert_eq!(verdict("3.3.25"), None);
    }

    #[test]
    fn expectation_follows_the_version_for_etcd_and_the_planted_bug_for_the_embedded_store() {
        let mut plan = plan(&find("steady").unwrap(), 1, &Overrides::default()).unwrap();
        plan.expect = rows();
        plan.store = StorePin {
            spec: "embedded".into(),
            version: "3.5.0".into(),
            kind: StoreKind::Embedded,
            ..StorePin::default()
        };
        let verdict = |plan: &Plan| plan.expected().map(|row| row.verdict);
        assert_eq!(verdict(&plan), Some(Holds), "sound, whatever the versions");
        for (bug, expected) in [("prev-kv", Some(Violated)), ("13766", None)] {
            plan.planted = Some(Planted {
                issue: bug.into(),
                title: String::new(),
                by: PlantedBy::Flag {
                    flag: format!("--bug={bug}"),
                },
            });
            assert_eq!(verdict(&plan), expected, "{bug}");
        }
        plan.store.kind = StoreKind::Etcd;
        assert_eq!(verdict(&plan), Some(Violated), "3.5.0 is");
        plan.store.kind = StoreKind::Command;
        assert_eq!(verdict(&plan), None);
    }

    #[test]
    fn violations_explained_by_known_bugs_count_as_expected() {
        use checker::verdict::{CheckReport, Known};
        let judged = |broken: &[Guarantee], new, known: usize| Judgement {
            major: 1,
            minor: 0,
            build: String::new(),
            options: Vec::new(),
            planted: Vec::new(),
            complete: true,
            verdict: if broken.is_empty() {
                Verdict::Holds
            } else {
                Verdict::Violated
            },
            exit: 0,
            summary: String::new(),
            known: vec![
                Known {
                    answers: 1,
                    ..Known::default()
                };
                known
            ],
            new,
            possible: Vec::new(),
            guarantee: None,
            checks: broken
                .iter()
                .map(|guarantee| CheckReport {
                    guarantee: *guarantee,
                    verdict: Verdict::Violated,
                    engine: String::new(),
                    summary: String::new(),
                    rest: None,
                    findings: Vec::new(),
                    findings_omitted: 0,
                    coverage: Default::default(),
                    figures: Vec::new(),
                })
                .collect(),
            operations: Vec::new(),
        };
        let [violated, _, holds] = rows().try_into().unwrap();
        let violated = Expectation {
            guarantees: vec!["durable".into()],
            ..violated
        };
        let (durable, watch) = (Guarantee::Durable, Guarantee::Watch);
        for (row, broken, new, known, wanted) in [
            (&holds, &[][..], 0, 0, Comparison::AsExpected),
            (&holds, &[watch], 0, 1, Comparison::AsExpected),
            (&holds, &[watch], 1, 1, Comparison::NotAsExpected),
            (&holds, &[watch], 1, 0, Comparison::NotAsExpected),
            (&violated, &[], 0, 0, Comparison::NotAsExpected),
            (&violated, &[durable], 1, 0, Comparison::AsExpected),
            (
                &violated,
                &[durable, watch],
                2,
                0,
                Comparison::NotAsExpected,
            ),
            (&violated, &[durable, watch], 0, 2, Comparison::AsExpected),
        ] {
            let comparison = row.compare(&judged(broken, new, known));
            assert_eq!(comparison, wanted, "{row:?} {broken:?} {new} {known}");
        }
    }
}
