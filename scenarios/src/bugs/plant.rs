//! Plants known bugs in releases that have their fix.
//!
//! A harness earns trust by catching what is known to be there. A fix is often one call; where a
//! stock binary has that call as a function of its own, it can be skipped at run time, and the bug
//! is back.

use semver::Version;

use super::{Bug, find, named, record};
use crate::error::Error;
use crate::plan::{Expectation, ExpectedVerdict, Plan, Planted, PlantedBy};

/// How planting a bug ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Planting {
    /// It is in the plan.
    Planted,
    /// The release has it as it is, so that nothing was planted.
    AlreadyPresent,
}

/// Puts a bug back into the release of a plan whose store is known, as [`note`] does.
/// Fails with [`Error::Plan`] where there is no such bug, or none for this release.
pub fn plant(plan: &mut Plan, id: &str) -> Result<Planting, Error> {
    let id = id.trim_start_matches('#');
    let refuse = |message: String| Error::Plan(vec![format!("--bug {id}: {message}")]);
    let Some((bug, put_back)) = find(id).and_then(|bug| Some((bug, bug.put_back.as_ref()?))) else {
        let known = record().iter().filter(|bug| bug.put_back.is_some());
        let known: Vec<_> = known.map(|bug| bug.id.as_str()).collect();
        return Err(refuse(format!(
            "no such bug can be planted; allowed: {}",
            known.join(", ")
        )));
    };
    let version = plan.store.version.trim_start_matches('v');
    let version = Version::parse(version)
        .map_err(|error| refuse(format!("the store's version {version:?}: {error}")))?;
    if bug.releases.affects(&version) {
        return Ok(Planting::AlreadyPresent);
    }
    if !put_back.into.affects(&version) {
        let allowed = &put_back.into;
        return Err(refuse(format!(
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

/// Notes in a plan that every member has this bug from its start on. The plan then expects what the bug
/// breaks, or nothing where its scenario does not show it.
pub fn note(plan: &mut Plan, bug: &Bug, by: PlantedBy) {
    let (versions, id) = match by {
        PlantedBy::Flag { .. } => (String::new(), vec![bug.id.clone()]),
        PlantedBy::Skip { .. } => ("*".to_owned(), Vec::new()),
    };
    let scenarios = bug.scenarios_with(&by);
    let row = scenarios.contains(&plan.scenario).then(|| Expectation {
        versions,
        bug: id,
        verdict: ExpectedVerdict::Violated,
        guarantees: bug.breaks.iter().map(|one| one.name().into()).collect(),
        because: format!("{bug} is planted: {}", bug.title),
    });
    plan.expect = row.into_iter().collect();
    plan.planted = Some(Planted {
        issue: bug.id.clone(),
        title: bug.title.clone(),
        by,
    });
}

/// A planted bug in a line, for verdicts and reports.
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
    fn a_planted_plan_expects_what_the_bug_breaks_and_survives_its_file() {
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
    fn a_flag_is_planted_and_plans_from_before_flags_are_read() {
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
    fn what_cannot_be_planted_is_distinguished_from_what_is_there() {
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
