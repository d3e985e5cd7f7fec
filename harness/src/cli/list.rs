//! `gauntlet list`.

use std::path::Path;
use std::sync::LazyLock;

use clap::Args as ClapArgs;
use reports::wrap_words;
use runner::campaign::{Cell, resolve};
use runner::subject::EMBEDDED;
use runner::system::console::outln;
use runner::system::usage::usage;
use scenarios::Scenario;
use scenarios::bugs::{self, Bug, Severity};
use scenarios::combination::{Combination, nemeses, workloads};
use serde_json::{Value, json};

use super::combination::{CombinationArgs, crashes_at_stages};
use crate::cli::conclusion::Conclusion;

#[derive(Debug, ClapArgs)]
#[command(
    mut_arg("nemesis", |arg| arg.help("Print the scenario file of these nemeses, such as pause,defrag")
        .conflicts_with_all(["name", "bugs", "nemeses", "schema"])),
    mut_arg("workload", |arg| arg.help("The workload of that file [default: kv]").requires("nemesis"))
)]
pub(super) struct Args {
    /// Print this scenario's file, which can be saved and edited; or describe the known bug with this ID.
    name: Option<String>,
    #[command(flatten)]
    combination: CombinationArgs,
    /// Print the file of a combination as a run with this seed has it: with the seed's choices, and adapted to --store.
    /// Like that run, this installs the releases that it needs.
    #[arg(long, conflicts_with_all = ["bugs", "nemeses", "schema"])]
    seed: Option<u64>,
    /// The store of that run.
    #[arg(long, requires = "seed", default_value = EMBEDDED)]
    store: String,
    /// List only the nemeses and workloads.
    #[arg(long, conflicts_with_all = ["name", "bugs", "schema"])]
    nemeses: bool,
    /// List the known bugs, most severe first, with the affected releases, the scenarios that reproduce them, and whether
    /// `run --bug` can plant them.
    #[arg(long)]
    bugs: bool,
    /// Print the JSON Schema of a kind of file, for completion and descriptions in editors.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["name", "bugs"])]
    schema: Option<SchemaKind>,
    /// Print one JSON object per scenario, bug, nemesis or workload.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum SchemaKind {
    Scenario,
    Store,
    Known,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    if let Some(kind) = args.schema {
        let schema = match kind {
            SchemaKind::Scenario => scenarios::schema::SCENARIO,
            SchemaKind::Store => scenarios::schema::STORE,
            SchemaKind::Known => scenarios::schema::KNOWN,
        };
        schema.lines().for_each(|line| outln!("{line}"));
        return Ok(Conclusion::DONE);
    }
    if let Some(bug) = named_bug(args)? {
        if args.json {
            outln!("{}", bug_json(bug));
        } else {
            describe_bug(bug);
        }
        return Ok(Conclusion::DONE);
    }
    let combinations = args.combination.overlapping();
    if combinations.len() > 1 {
        return Err(usage(
            "a scenario file has one workload; pass one to --workload",
        ));
    }
    let name = args.name.as_ref().or(combinations.first());
    let mut named = name.map(|name| super::scenario(name)).transpose()?;
    if let Some(seed) = args.seed {
        let scenario = named
            .as_mut()
            .filter(|scenario| scenario.combination().is_some());
        let scenario =
            scenario.ok_or_else(|| usage("--seed needs a combination: pass --nemesis"))?;
        scenario.text = text_of_run(scenario, seed, &args.store)?;
    }
    match named {
        Some(scenario) if args.json => {
            let mut object = scenario_json(&scenario);
            object["text"] = scenario.text.into();
            outln!("{object}");
        }
        Some(scenario) => scenario.text.lines().for_each(|line| outln!("{line}")),
        None if args.nemeses => list_nemeses_and_workloads(args.json),
        None if args.bugs && args.json => bugs::record()
            .iter()
            .for_each(|bug| outln!("{}", bug_json(bug))),
        None if args.bugs => list_bugs(),
        None if args.json => built_in().for_each(|scenario| outln!("{}", scenario_json(scenario))),
        None => {
            list_scenarios();
            outln!();
            list_nemeses_and_workloads(false);
        }
    }
    Ok(Conclusion::DONE)
}

/// The scenario file from which a run of a combination gets its plan.
fn text_of_run(combination: &Scenario, seed: u64, store: &str) -> anyhow::Result<String> {
    let subject = resolve(store, &[])?;
    let run = Cell::new(combination, &subject, seed, Path::new(".")).prepare()?;
    let why = run.missing.join("; ");
    run.composed
        .ok_or_else(|| usage(format!("{store} cannot run {}: {why}", combination.name)))
}

/// Without `--bugs`, a scenario takes precedence over a bug of the same name.
fn named_bug(args: &Args) -> anyhow::Result<Option<&'static Bug>> {
    let Some(name) = &args.name else {
        return Ok(None);
    };
    let id = name.trim_start_matches('#');
    match super::hints::find_bug(name) {
        None if args.bugs => {
            let ids: Vec<_> = bugs::record().iter().map(|bug| bug.id.as_str()).collect();
            Err(usage(format!(
                "`gauntlet list --bugs` has no bug {name:?}{}",
                scenarios::nearest(id, &ids)
            )))
        }
        Some(_) if !args.bugs && scenarios::find(name).is_ok() => Ok(None),
        bug => Ok(bug),
    }
}

fn built_in() -> impl Iterator<Item = &'static Scenario> {
    static CRASHES: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
        let combinations = crashes_at_stages();
        combinations
            .iter()
            .flat_map(Combination::scenario)
            .collect()
    });
    scenarios::library()
        .iter()
        .chain(CRASHES.iter())
        .chain(scenarios::large_scenarios())
        .chain(scenarios::client_scenarios())
}

fn scenario_json(scenario: &Scenario) -> Value {
    let ids = |scenarios_of: fn(&Bug) -> &[String]| {
        let listed = bugs::record()
            .iter()
            .filter(|bug| scenarios_of(bug).contains(&scenario.name));
        Vec::from_iter(listed.map(|bug| &bug.id))
    };
    json!({
        "name": scenario.name,
        "title": scenario.title,
        "issue": scenario.issue,
        "about": scenario.about,
        "reproduces": ids(shown_in),
        "sometimes": ids(|bug| &bug.sometimes),
    })
}

fn bug_json(bug: &Bug) -> Value {
    json!({
        "id": bug.id,
        "title": bug.title,
        "severity": bug.severity.name(),
        "costs": bug.costs,
        "workaround": bug.workaround,
        "releases": affected_releases(bug),
        "scenarios": shown_in(bug),
        "sometimes": bug.sometimes,
    })
}

fn list_scenarios() {
    let width = built_in()
        .map(|scenario| scenario.name.len())
        .max()
        .unwrap_or(0);
    for scenario in built_in() {
        let reproduced: Vec<_> = bugs::record()
            .iter()
            .filter(|bug| shown_in(bug).contains(&scenario.name))
            .map(|bug| bug.id.as_str())
            .collect();
        let ids = match reproduced.as_slice() {
            [] => String::new(),
            ids => format!(" [{}]", ids.join(", ")),
        };
        outln!("{:width$}  {}{ids}", scenario.name, scenario.title);
    }
}

/// The names are indented, so that the lines of `gauntlet list` that begin with a name remain those of scenarios.
fn list_nemeses_and_workloads(as_json: bool) {
    let nemeses = nemeses().iter();
    let nemeses: Vec<_> = nemeses
        .map(|nemesis| (nemesis.name, nemesis.about))
        .collect();
    let workloads = workloads().iter();
    let workloads: Vec<_> = workloads
        .map(|workload| (workload.name.as_str(), workload.about.as_str()))
        .collect();
    for (kind, heading, rows) in [
        ("nemesis", "Nemeses, for --nemesis:", nemeses),
        ("workload", "\nWorkloads, for --workload:", workloads),
    ] {
        if !as_json {
            heading.split('\n').for_each(|line| outln!("{line}"));
        }
        for (name, about) in rows {
            if as_json {
                outln!("{}", json!({"kind": kind, "name": name, "title": about}));
            } else {
                outln!("  {name:14}  {about}");
            }
        }
    }
}

fn list_bugs() {
    for severity in Severity::ALL {
        outln!("{}: {}", severity.name(), severity.about());
        outln!();
        for bug in bugs::record()
            .iter()
            .filter(|bug| bug.severity == *severity)
        {
            describe_bug(bug);
            outln!();
        }
    }
}

fn describe_bug(bug: &Bug) {
    outln!("{bug}");
    indented(&bug.title);
    indented(&bug.costs);
    if let Some(workaround) = &bug.workaround {
        indented(&format!("workaround: {workaround}"));
    }
    indented(&format!("{}{}", affected_releases(bug), shown_by(bug)));
    let switch = bug.id.parse::<store::bugs::Bug>().is_ok();
    let switch = switch.then(|| "in the embedded store".to_owned());
    let put_back = bug.put_back.as_ref().map(|it| format!("in {}", it.into));
    let planted: Vec<_> = switch.into_iter().chain(put_back).collect();
    if !planted.is_empty() {
        indented(&format!("--bug {}: {}", bug.id, planted.join(", and ")));
    }
}

fn indented(text: &str) {
    for line in wrap_words(text, 76) {
        outln!("    {line}");
    }
}

fn affected_releases(bug: &Bug) -> String {
    if bug.releases.ranges().is_empty() {
        "only in the embedded store".into()
    } else {
        bug.releases.to_string()
    }
}

fn shown_by(bug: &Bug) -> String {
    let names = |words: &str, names: &[String]| match names {
        [] => String::new(),
        _ => format!("; {words} {}", names.join(", ")),
    };
    names("reproduced by", shown_in(bug)) + &names("sometimes by", &bug.sometimes)
}

/// The scenarios that reproduce a bug: on etcd, or on the embedded store if no etcd release has it.
pub(super) fn shown_in(bug: &Bug) -> &[String] {
    if bug.releases.ranges().is_empty() {
        bug.switched_on()
    } else {
        &bug.scenarios
    }
}
