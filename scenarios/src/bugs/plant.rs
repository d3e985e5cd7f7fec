//! Plants known bugs in releases that have their fix.
//!
//! Detecting a planted bug shows that the harness works. A fix is often a single call. If the release binary has
//! not inlined that function, skipping it at run time reintroduces the bug.

use semver::Version;

use super::{Bug, find, named, record};
use crate::error::Error;
use crate::plan::{Expectation, ExpectedVerdict, Plan, Planted, PlantedBy};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Planting {
    Planted,
    /// The release already has the bug, so nothing was planted.
    AlreadyPresent,
}

/// Makes a plan reintroduce a known bug in its store, which must already be resolved to a binary; see [`note`]. Fails
/// with [`Error::Plan`] if the bug is unknown or cannot be planted in this release.
pub fn plant(plan: &mut Plan, id: &str) -> Result<Planting, Error> {
    let id = id.trim_start_matches('#');
    let reject = |message: String| Error::Plan(vec![format!("--bug {id}: {message}")]);
    let Some((bug, put_back)) = find(id).and_then(|bug| Some((bug, bug.put_back.as_ref()?))) else {
        let plantable = record().iter().filter(|bug| bug.put_back.is_some());
        let hint = crate::suggest(id, plantable.map(|bug| bug.id.as_str()));
        return Err(reject(format!(
            "no such bug can be planted in any release of etcd{hint}"
        )));
    };
    let version = plan.store.version.trim_start_matches('v');
    let version = Version::parse(version)
        .map_err(|error| reject(format!("the store's version {version:?}: {error}")))?;
    if bug.releases.affects(&version) {
        return Ok(Planting::AlreadyPresent);
    }
    if !put_back.into.affects(&version) {
        let allowed = &put_back.into;
        return Err(reject(format!(
            "it cannot be planted in {version}; allowed: {allowed}"
        )));
    }
    let by = PlantedBy::Skip {
        skip: put_back.skip.clone(),
        called_from: put_back.called_from.clone(),
        returns: put_back.returns,
    };
    note(plan, bug, by);
    Ok(Planting::Planted)
}

/// Records in a plan that every member starts with this bug. The plan then expects the bug's violations, or has no
/// expectation if its scenario does not reproduce the bug.
pub fn note(plan: &mut Plan, bug: &Bug, by: PlantedBy) {
    let (versions, id) = match by {
        PlantedBy::Flag { .. } => (String::new(), vec![bug.id.clone()]),
        PlantedBy::Skip { .. } => ("*".to_owned(), Vec::new()),
    };
    let scenarios = bug.scenarios_with(&by);
    let row = bug.lists(scenarios, plan).then(|| Expectation {
        versions,
        bug: id,
        verdict: ExpectedVerdict::Violated,
        guarantees: bug
            .breaks
            .iter()
            .map(|guarantee| guarantee.name().into())
            .collect(),
        because: format!("{bug} is planted: {}", bug.title),
    });
    plan.expect = row.into_iter().collect();
    plan.planted = Some(Planted {
        issue: bug.id.clone(),
        title: bug.title.clone(),
        by,
    });
}

/// Describes a planted bug in one line, for verdicts and reports.
pub fn describe(planted: &Planted) -> String {
    let how = match &planted.by {
        PlantedBy::Flag { flag } => format!("every member is started with {flag}"),
        PlantedBy::Skip {
            skip, called_from, ..
        } => {
            let from = called_from.iter().map(|from| format!(" under {from}"));
            format!(
                "{} is skipped{}",
                skip.join(" or "),
                from.collect::<String>()
            )
        }
    };
    let (bug, title) = (named(&planted.issue), &planted.title);
    format!("{bug}: {title} (planted: {how})")
}
#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Returns;
    use crate::{Overrides, find, plan};

    fn plan_for(scenario: &str, version: &str) -> Plan {
        let scenario = find(scenario).unwrap();
        let mut plan = plan(&scenario, 1, &Overrides::default()).unwrap();
        plan.store.version = version.into();
        plan
    }

    #[test]
    fn planted_plan_expects_a_violation_and_round_trips_through_toml() {
        for (scenario, version, issue) in [
            ("defrag-crash", "3.5.16", "14685"),
            ("auth-member-add", "3.5.16", "#14571"),
            ("auth-member-add", "3.4.23", "14571"),
        ] {
            let mut plan = plan_for(scenario, version);
            assert_eq!(plant(&mut plan, issue).unwrap(), Planting::Planted);
            assert_eq!(plan.expect.len(), 1, "{scenario}");
            assert_eq!(plan.expect[0].verdict, ExpectedVerdict::Violated);
            assert!(
                plan.planted
                    .as_ref()
                    .is_some_and(|p| describe(p).contains("skipped under"))
            );
            let read = Plan::from_toml("plan.toml", &plan.to_toml()).unwrap();
            assert_eq!(read, plan);
        }
    }

    #[test]
    fn planted_flag_round_trips_and_the_older_format_still_loads() {
        let mut plan = plan_for("steady", "3.5.16");
        plan.planted = Some(Planted {
            issue: "prev-kv".into(),
            title: "a put answers late".into(),
            by: PlantedBy::Flag {
                flag: "--bug=prev-kv".into(),
            },
        });
        let text = plan.to_toml();
        assert_eq!(Plan::from_toml("plan.toml", &text).unwrap(), plan);
        assert_eq!(
            describe(plan.planted.as_ref().unwrap()),
            "prev-kv: a put answers late (planted: every member is started with --bug=prev-kv)"
        );
        let line = text.lines().find(|l| l.starts_with("planted")).unwrap();
        let before =
            "planted = { issue = \"1\", title = \"t\", skip = [\"f\"], returns = \"nothing\" }";
        let read = Plan::from_toml("plan.toml", &text.replace(line, before)).unwrap();
        assert_eq!(
            read.planted.unwrap().by,
            PlantedBy::Skip {
                skip: vec!["f".into()],
                called_from: None,
                returns: Returns::Nothing,
            }
        );
    }

    #[test]
    fn already_present_bug_is_distinguished_from_an_unplantable_one() {
        let mut plan = plan_for("defrag-crash", "3.5.1");
        assert_eq!(plant(&mut plan, "14685").unwrap(), Planting::AlreadyPresent);
        assert_eq!(plan.planted, None);
        let error = plant(&mut plan_for("defrag-crash", "3.4.23"), "14685").unwrap_err();
        assert!(
            error.to_string().contains("cannot be planted in 3.4.23"),
            "{error}"
        );
        let error = plant(&mut plan, "1").unwrap_err();
        assert!(
            error.to_string().contains("allowed: 14685, 14571"),
            "{error}"
        );
    }
}
