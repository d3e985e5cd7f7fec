//! Finds the areas of the API in which a store responds exactly as etcd does.
//!
//! Short runs are recorded, and checked with and without each area's rules. The store conforms in an area if a run
//! exercised it, and its rules add no finding.
//!
//! `headers`, `status`, `leases`, `watches` and `errors` are tested during a leader change, a kill and a restart, and
//! `status` also with maintenance calls. `alarms` is tested with a NOSPACE alarm, `accounts` with changes of users and
//! roles, and `members` with the addition, promotion and removal of a learner.
//!
//! An area that does not conform is printed with the reason, and does not change the exit code.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use checker::run::ApiArea;
use checker::verdict::{Guarantee, Kind};
use runner::campaign::{Cell, PreparedRun, runtime};
use runner::judging::judgement_assuming;
use runner::run::Reporting;
use runner::run::progress::Progress;
use runner::subject::Subject;
use runner::system::console::causes;
use runner::system::signals;
use scenarios::Scenario;
use scenarios::stores::Feature;
use serde::Serialize;

use crate::doctor::table::{Conformance, Table, single_line};

/// Whether runs judge the details of the store's responses in one area.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct AreaRow {
    pub area: ApiArea,
    pub conforms: bool,
    /// Why the store is not declared to conform. Empty if it is.
    pub detail: String,
}

impl AreaRow {
    fn new(area: ApiArea, obstacle: Option<String>) -> Self {
        Self {
            area,
            conforms: obstacle.is_none(),
            detail: single_line(&obstacle.unwrap_or_default()),
        }
    }

    pub(crate) fn name(&self) -> String {
        format!("{:?}", self.area).to_lowercase()
    }

    pub(crate) fn describe(&self) -> String {
        if self.conforms {
            "judged as for etcd".to_owned()
        } else {
            format!("not judged: {}", self.detail)
        }
    }
}

/// A short run that exercises some areas. Steps are inline TOML tables, and `tables` are added to [`SETTINGS`].
struct Trial {
    areas: &'static [ApiArea],
    tables: &'static str,
    steps: &'static [&'static str],
    /// Further steps, each of which is omitted if the store cannot perform it.
    optional_steps: &'static [&'static str],
}

const SETTINGS: &str = r#"
name = "doctor"
title = "Probes of the details of responses"
[cluster]
members = 3
heartbeat = "50 ms"
election = "500 ms"
snapshot_count = 10000
flags = ["--strict-reconfig-check=false"]
[traffic]
time = "1 s"
clients = 3
rate = 200
lease_ttl = "1 s"
"#;

/// Traffic profiles, of which a trial uses the first that the store supports.
const PROFILES: [&str; 2] = ["default", "kubernetes"];

const TRIALS: [Trial; 4] = [
    Trial {
        areas: &[
            ApiArea::Headers,
            ApiArea::Status,
            ApiArea::Leases,
            ApiArea::Errors,
            ApiArea::Watches,
        ],
        tables: "",
        steps: &["{ do = 'sleep', after = '2 s' }"],
        optional_steps: &[
            "{ do = 'request', target = 'all', send = ['hash_kv'] }",
            "{ do = 'snapshot', target = 'm1' }",
            "{ do = 'defragment', target = 'm1' }",
            "{ do = 'move_leader', target = 'follower' }",
            "{ do = 'kill', target = 'm1' }, { do = 'restart', target = 'm1' }",
        ],
    },
    Trial {
        areas: &[ApiArea::Alarms],
        tables: "",
        steps: &[
            "{ do = 'alarm_raise', target = 'm1', after = '200 ms' }",
            "{ do = 'request', target = 'all', send = ['alarm_list', 'status'], after = '100 ms' }",
            "{ do = 'alarm_clear', target = 'm1' }",
            "{ do = 'request', target = 'all', send = ['alarm_list', 'status'] }",
        ],
        optional_steps: &[],
    },
    Trial {
        areas: &[ApiArea::Accounts],
        tables: "prefixes = ['a/', 'b/']\n[auth.users]\nalice = ['a/']",
        steps: &["{ do = 'accounts', count = 2 }"],
        optional_steps: &[],
    },
    Trial {
        areas: &[ApiArea::Members],
        tables: "",
        steps: &[
            "{ do = 'member_add', learner = true, as = 'new' }",
            "{ do = 'wait_caught_up', target = 'new', timeout = '10 s' }",
            "{ do = 'member_promote', target = 'new' }",
            "{ do = 'member_update', target = 'm1' }",
            "{ do = 'member_remove', target = 'new' }",
        ],
        optional_steps: &[],
    },
];

impl Trial {
    fn scenario(&self, profile: &str, steps: &[&str]) -> Result<Scenario, scenarios::Error> {
        let (steps, tables) = (steps.join(", "), self.tables);
        Scenario::parse(
            "doctor",
            &format!("step = [{steps}]{SETTINGS}profile = '{profile}'\n{tables}"),
        )
    }

    /// Plans as much of the trial as the store supports.
    fn prepare(&self, subject: &Subject, out: &Path) -> anyhow::Result<PreparedRun> {
        let prepare = |profile, steps: &[&str]| {
            let run = Cell::new(&self.scenario(profile, steps)?, subject, 1, out).prepare()?;
            match run.missing.first() {
                Some(reason) => anyhow::bail!("{reason}"),
                None => Ok(run),
            }
        };
        let mut steps = self.steps.to_vec();
        let supported = PROFILES
            .into_iter()
            .find(|profile| prepare(*profile, &steps).is_ok());
        let profile = supported.unwrap_or(PROFILES[0]);
        for step in self.optional_steps {
            steps.push(step);
            if prepare(profile, &steps).is_err() {
                steps.pop();
            }
        }
        prepare(profile, &steps)
    }

    /// Runs the trial, and returns its run directory. Fails unless every step was performed.
    fn record(
        &self,
        subject: &Subject,
        out: &Path,
        progress: &Progress,
    ) -> anyhow::Result<PathBuf> {
        anyhow::ensure!(signals::received().is_none(), "interrupted");
        let run = self.prepare(subject, out)?;
        let running = runner::run::run(&run.plan, &run.options, progress, Reporting::Full);
        let outcome = runtime()?.block_on(running)?;
        anyhow::ensure!(
            outcome.ops > 0 && outcome.faults_failed == 0,
            "the probe's run is incomplete. {}",
            outcome
                .story
                .map(|story| story.sentence)
                .unwrap_or_default()
        );
        outcome.dir.context("the probe's run has no directory")
    }
}

/// The features without which traffic does not exercise an area.
fn needed_features(area: ApiArea) -> &'static [Feature] {
    match area {
        ApiArea::Leases => &[Feature::Lease, Feature::AtomicExpiry],
        ApiArea::Errors => &[Feature::Validation],
        ApiArea::Watches => &[Feature::Watch],
        _ => &[],
    }
}

/// The reason, if the probes of single capabilities already show that an area cannot be declared.
fn find_obstacle(table: &Table, area: ApiArea) -> Option<String> {
    let mut needed = needed_features(area).iter();
    if let Some(feature) =
        needed.find(|feature| table.without.contains(feature) || table.withheld.contains(feature))
    {
        return Some(format!("the store lacks {feature}"));
    }
    let row = table.rows.iter().find(|row| {
        row.rules_out(area) || matches!(row.result, Conformance::Crashed | Conformance::Hung)
    })?;
    Some(format!("the probe {} did not pass", row.name))
}

/// A title for each kind of violation in the runs, if the store is assumed to conform in these areas.
fn violations(
    runs: &[PathBuf],
    areas: &[ApiArea],
) -> anyhow::Result<BTreeMap<(usize, Guarantee, Kind), String>> {
    let mut titles = BTreeMap::new();
    for (index, dir) in runs.iter().enumerate() {
        for check in judgement_assuming(dir, areas)?.checks {
            titles.extend(check.findings.into_iter().filter_map(|finding| {
                Some(((index, check.guarantee, finding.kind?), finding.title))
            }));
        }
    }
    Ok(titles)
}

/// Applies the table's declarations to the store.
fn with_declarations(mut subject: Subject, table: &Table) -> Subject {
    subject.without.add(table.without.iter().copied());
    subject.pin.without = subject.without.names();
    subject.pin.errors.clone_from(&table.errors);
    subject
}

/// Decides for each area whether the store conforms. Runs are recorded in `out`.
pub(crate) fn probe(
    subject: &Subject,
    table: &Table,
    out: &Path,
    progress: &Progress,
) -> anyhow::Result<Vec<AreaRow>> {
    if subject.pin.is_started_directly() {
        return Ok(ApiArea::ALL
            .iter()
            .map(|area| AreaRow::new(*area, None))
            .collect());
    }
    let subject = with_declarations(subject.clone(), table);
    let (mut rows, mut runs) = (Vec::new(), Vec::new());
    for trial in &TRIALS {
        let mut failure = None;
        if trial
            .areas
            .iter()
            .any(|area| find_obstacle(table, *area).is_none())
        {
            match trial.record(&subject, out, progress) {
                Ok(dir) => runs.push(dir),
                Err(error) => failure = Some(causes(&error)),
            }
        }
        rows.extend(trial.areas.iter().map(|area| {
            AreaRow::new(
                *area,
                find_obstacle(table, *area).or_else(|| failure.clone()),
            )
        }));
    }
    apply_rules(&mut rows, &runs)?;
    Ok(rows)
}

/// Marks the areas whose rules add a violation to the runs. Areas accumulate, since a rule may assume several.
fn apply_rules(rows: &mut [AreaRow], runs: &[PathBuf]) -> anyhow::Result<()> {
    let mut areas = Vec::new();
    let baseline = violations(runs, &areas)?;
    for row in rows.iter_mut().filter(|row| row.conforms) {
        areas.push(row.area);
        let mut found = violations(runs, &areas)?.into_iter();
        if let Some((_, title)) = found.find(|(kind, _)| !baseline.contains_key(kind)) {
            *row = AreaRow::new(row.area, Some(title));
            areas.pop();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_area_has_one_valid_trial() {
        for area in ApiArea::ALL {
            let trials = TRIALS.iter().filter(|trial| trial.areas.contains(area));
            assert_eq!(trials.count(), 1, "{area:?}");
            assert_eq!(serde_json::json!(area), AreaRow::new(*area, None).name());
        }
        for trial in &TRIALS {
            let scenario =
                trial.scenario(PROFILES[0], &[trial.steps, trial.optional_steps].concat());
            scenarios::plan(&scenario.unwrap(), 1, &Default::default()).unwrap();
        }
    }
}
