//! Flips a build's feature gates in the repeated runs of a scenario.
//!
//! A scenario's first run has the build's defaults, and its second has [all flips](Subject::gate_flips) at once. So two
//! runs test both values of any number of gates. The flips are `--etcd-arg` flags, which plans and commands keep.
//!
//! A build may refuse to start with a gate, for example without another flag. That is not a violation, so such a gate
//! gets a run of its own or is left out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api::flags::Flags;
use checker::history::action_traits::Role;
use checker::history::words::and;
use checker::verdict::Exit;
use failpoints::process::Temporary;
use scenarios::Scenario;
use scenarios::plan::{Action, ExpectedVerdict, Place, Plan};
use scenarios::stores::flags;

use crate::campaign::{Cell, PreparedRun, runtime};
use crate::run::progress::Progress;
use crate::run::{Interrupted, Outcome, has_panicked, record};
use crate::subject::{Subject, gate_flags, gate_name};
use crate::workload::admin::Admin;
use crate::workload::setup::wait_for_members;

/// The scenarios that a suite repeats for the sake of a build's gates, since a gate selects the kind of defragmentation.
const ALWAYS_FLIPPED: [&str; 3] = ["defrag-crash", "defrag-snapshot", "defrag-window"];

/// The quickest cluster that shows whether a build starts.
const ONE_MEMBER: &str = r#"
name = "gates"
title = "A member starts"
cluster = { members = 1, heartbeat = "10 ms", election = "100 ms" }
"#;

/// The flips of one store, in sets with which it starts. There is one set unless some gates exclude each other.
pub(super) struct Flips {
    sets: Vec<Vec<String>>,
    /// Whether the store may differ from the releases that gauntlet knows.
    is_new: bool,
}

impl Flips {
    pub(super) fn of(subject: &Subject, out: &Path) -> anyhow::Result<Self> {
        let scenario = Scenario::parse("gates", ONE_MEMBER)?;
        let cell = Cell::new(&scenario, subject, 1, out);
        let mut flips = subject.gate_flips();
        if !flips.is_empty() {
            flips = applicable(&cell, &cell.prepare()?.plan, &flips);
        }
        let has_unknown = subject.unknown_gates().next().is_some();
        let sets = startable_sets(&flips, |set| Ok(!has_unknown || starts(&cell, set)?))?;
        Ok(Self {
            sets: sets.unwrap_or_default(),
            is_new: has_unknown || subject.pin.is_own_build(),
        })
    }

    /// The fewest runs that a default job makes of this scenario.
    pub(super) fn runs_needed(&self, scenario: &str) -> u64 {
        if self.is_new && ALWAYS_FLIPPED.contains(&scenario) {
            1 + self.sets.len() as u64
        } else {
            1
        }
    }

    /// The flips in a scenario's run with this number. The defaults and the sets take turns.
    ///
    /// The turns shift after every second round, because a scenario's stages alternate with the run's number too.
    pub(super) fn of_run(&self, number: u64) -> &[String] {
        let turns = 1 + self.sets.len() as u64;
        let turn = (number + number / (2 * turns)) % turns;
        match turn.checked_sub(1) {
            Some(set) => &self.sets[set as usize],
            None => &[],
        }
    }

    /// Whether one of so many runs of a scenario flips this gate.
    pub(super) fn has_gate(&self, gate: &str, runs: u64) -> bool {
        let sets = self.sets.iter().take(runs.saturating_sub(1) as usize);
        sets.flatten().any(|flip| gate_name(flip) == gate)
    }
}

/// Runs a cell with those of the flips that suit its plan, and then leaves exactly these in `flips` and in the cell's flags.
pub(super) fn run_flipped(
    cell: &mut Cell<'_>,
    flips: &mut Vec<String>,
    run: impl Fn(PreparedRun) -> anyhow::Result<Outcome>,
) -> anyhow::Result<Outcome> {
    let wanted = std::mem::take(flips);
    let plain = cell.clone();
    let ready = plain.prepare()?;
    *flips = applicable(&plain, &ready.plan, &wanted);
    if flips.is_empty() || !ready.missing.is_empty() {
        flips.clear();
        return run(ready);
    }
    *cell = with_flips(&plain, flips);
    let mut outcome = run(cell.prepare()?)?;
    if matches!(outcome.exit(), Exit::Holds | Exit::Known) {
        return Ok(outcome);
    }
    let Some(sets) = startable_sets(flips, |set| starts(&plain, set))? else {
        return Ok(outcome);
    };
    let startable = sets.into_iter().next().unwrap_or_default();
    flips.retain(|flip| !startable.contains(flip));
    let left_out = std::mem::replace(flips, startable);
    if left_out.is_empty() {
        return Ok(outcome);
    }
    outcome.remove()?;
    *cell = with_flips(&plain, flips);
    let mut ready = cell.prepare()?;
    let left_out = and(left_out.iter().map(String::as_str));
    ready
        .plan
        .note_left_out(format!("{left_out} (members do not start with that)"));
    run(ready)
}

impl Cell<'_> {
    /// The flags among these, each for one gate, that can be added to the cell's plan. Empty if it cannot run.
    pub fn applicable_gate_flags(&self, flags: &[String]) -> Vec<String> {
        let flips: Vec<_> = flags
            .iter()
            .filter_map(|flag| flag.strip_prefix(flags::FEATURE_GATES))
            .map(str::to_owned)
            .collect();
        match self.prepare() {
            Ok(ready) if ready.missing.is_empty() => {
                gate_flags(&applicable(self, &ready.plan, &flips)).collect()
            }
            _ => Vec::new(),
        }
    }
}

fn with_flips<'a>(cell: &Cell<'a>, flips: &[String]) -> Cell<'a> {
    let mut cell = cell.clone();
    cell.overrides.etcd_args.extend(gate_flags(flips));
    cell
}

/// The flips that can be added to a cell's plan.
fn applicable(cell: &Cell<'_>, plan: &Plan, flips: &[String]) -> Vec<String> {
    if !allows_flips(cell, plan) {
        return Vec::new();
    }
    let Some(release) = plan.store.release() else {
        return Vec::new();
    };
    let spelled = plan.cluster.all_flags();
    let spelled: Vec<_> = spelled.map(|flag| flags::called(flag, &release)).collect();
    let stated = Flags::parse(&spelled);
    let free = flips
        .iter()
        .filter(|flip| !stated.sets_gate(gate_name(flip)));
    free.cloned().collect()
}

fn allows_flips(cell: &Cell<'_>, plan: &Plan) -> bool {
    // A wrapper may set gates itself, and the other release of an upgrade may lack them.
    if plan.may_have_other_flags() || !plan.swaps.is_empty() {
        return false;
    }
    // Turning a feature off may avoid its known bug.
    if plan.planted.is_none()
        && let Some(expected) = plan.expected()
        && expected.verdict == ExpectedVerdict::Violated
    {
        return false;
    }
    let is_users = !cell.scenario.is_built_in();
    if !is_users && ALWAYS_FLIPPED.contains(&plan.scenario.as_str()) {
        return true;
    }
    // Limits and expectations were written for the defaults, and so were a user's faults in etcd's code.
    let needs_defaults = |action: &Action| match action {
        Action::Arm(arm) => is_users && !matches!(arm.at, Some(Place::Syscall { .. })),
        Action::Gofail { .. } => is_users,
        Action::Request(request) => {
            request.rejected.is_some()
                || request.no_success_ms.is_some()
                || request.call.iter().any(|call| !call.response.is_empty())
        }
        _ => action.traits().role == Role::Expectation,
    };
    plan.limits.is_empty() && !plan.steps.iter().any(|step| needs_defaults(&step.action))
}

/// Whether the members of a cell's cluster accept these flips. A panic is not a refusal, so the runs get to report it.
fn starts(cell: &Cell<'_>, flips: &[String]) -> anyhow::Result<bool> {
    let out = Temporary::create(|| tempfile::tempdir_in(cell.out))?;
    let PreparedRun {
        mut plan,
        mut options,
        ..
    } = with_flips(cell, flips).prepare()?;
    options.out = out.path().into();
    plan.steps.clear();
    plan.rounds.clear();
    plan.more_rounds = None;
    plan.cluster.crash_states = 0;
    let serve = async |admin: &Admin| wait_for_members(admin).await;
    let progress = Progress::new("", true);
    match runtime()?.block_on(Box::pin(record(&plan, &options, &progress, serve))) {
        Err(error) if error.is::<Interrupted>() => Err(error),
        result => Ok(result.is_ok() || has_panicked(out.path())),
    }
}

/// Divides flips into sets with which the build starts, and drops those that fit in none. `None` if it does not start
/// without them either.
fn startable_sets(
    flips: &[String],
    starts: impl Fn(&[String]) -> anyhow::Result<bool>,
) -> anyhow::Result<Option<Vec<Vec<String>>>> {
    let mut tried = BTreeMap::new();
    let mut starts = |set: &[String]| {
        let key: BTreeSet<_> = set.iter().cloned().collect();
        if !tried.contains_key(&key) {
            tried.insert(key.clone(), starts(set)?);
        }
        anyhow::Ok(tried[&key])
    };
    let mut rest = flips.to_vec();
    let mut sets = Vec::new();
    while !rest.is_empty() {
        if starts(&rest)? {
            sets.push(rest);
            break;
        }
        if !starts(&[])? {
            return Ok(None);
        }
        let mut set = Vec::new();
        // The second pass adds the gates that need a later one.
        for flip in rest.iter().chain(&rest) {
            if !set.contains(flip) {
                set.push(flip.clone());
                if !starts(&set)? {
                    set.pop();
                }
            }
        }
        if set.is_empty() {
            break;
        }
        rest.retain(|flip| !set.contains(flip));
        sets.push(set);
    }
    Ok(Some(sets))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subject::fixture::own_build;

    fn strings(names: &str) -> Vec<String> {
        names.split_whitespace().map(String::from).collect()
    }

    /// The sets of the flips `a` to `d`, for a build that starts if `rule` holds.
    fn sets_under(rule: impl Fn(&dyn Fn(&str) -> bool) -> bool) -> Option<Vec<String>> {
        let starts = |set: &[String]| Ok(rule(&|name| set.iter().any(|flip| flip == name)));
        let sets = startable_sets(&strings("a b c d"), starts).unwrap()?;
        Some(sets.iter().map(|set| set.concat()).collect())
    }

    #[test]
    fn every_flip_with_which_the_build_can_start_is_in_a_set() {
        assert_eq!(sets_under(|_| true).unwrap(), ["abcd"]);
        assert_eq!(sets_under(|has| !has("b")).unwrap(), ["acd"]);
        assert_eq!(
            sets_under(|has| !(has("a") && has("c"))).unwrap(),
            ["abd", "c"]
        );
        let needs_later = sets_under(|has| !has("b") && (!has("a") || has("d")));
        assert_eq!(needs_later.unwrap(), ["cda"]);
        assert_eq!(sets_under(|_| false), None);
    }

    #[test]
    fn the_needed_runs_have_the_defaults_and_each_set() {
        for sets in [
            vec![],
            vec![strings("a b")],
            vec![strings("a"), strings("b")],
        ] {
            let flips = Flips { sets, is_new: true };
            assert_eq!(flips.runs_needed("steady"), 1);
            let runs = (0..flips.runs_needed("defrag-crash")).map(|number| flips.of_run(number));
            assert_eq!(
                runs.collect::<Vec<_>>(),
                [&[vec![]], &flips.sets[..]].concat()
            );
        }
    }

    #[test]
    fn flips_do_not_alternate_with_the_stages() {
        let flips = Flips {
            sets: vec![strings("a")],
            is_new: true,
        };
        let runs = (0..8).map(|number| (number % 2, flips.of_run(number).len()));
        assert_eq!(runs.collect::<BTreeSet<_>>().len(), 4);
    }

    #[test]
    fn a_gate_is_flipped_only_if_the_scenario_and_the_user_leave_it_open() {
        let dir = tempfile::tempdir().unwrap();
        let mut build = own_build(dir.path(), "--none").unwrap();
        build.pin.is_wrapper = false;
        let flips = strings("LeaseCheckpoint=false NewBeta=false");
        let applied = |scenario: &Scenario, etcd_args: &str| {
            let build = build.clone().with_etcd_args(&strings(etcd_args)).unwrap();
            let cell = Cell::new(scenario, &build, 1, dir.path());
            let mut plan = cell.plan().unwrap();
            plan.store = build.pin.clone();
            applicable(&cell, &plan, &flips)
        };
        let library = scenarios::library().iter();
        let is_repeated = |name: &str| name.starts_with("storm-") || ALWAYS_FLIPPED.contains(&name);
        for scenario in library.filter(|all| is_repeated(&all.name)) {
            assert!(
                applied(scenario, "").contains(&flips[1]),
                "{}",
                scenario.name
            );
        }
        let find = |name| scenarios::find(name).unwrap();
        let steady = find("steady");
        assert_eq!(applied(&steady, "--feature-gates=NewBeta=true"), flips[..1]);
        assert_eq!(
            applied(
                &steady,
                "--enable-pprof --experimental-enable-lease-checkpoint=true"
            ),
            flips[1..]
        );
        assert!(applied(&steady, "--feature-gates=AllBeta=false").is_empty());
        assert!(applied(&find("corrupt-periodic"), "").is_empty());
    }
}
