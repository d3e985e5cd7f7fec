//! Finds the etcd functions that traffic executes, and generates scenarios that briefly pause a thread in each.
//!
//! Each function is paused at its entry or its return: first under full traffic, and then without traffic, while the
//! member is defragmented and compacted. Functions that run only at a member's start are not paused.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use anyhow::Context as _;
use checker::history::FaultAction;
use checker::run::Recorded;
use failpoints::symbol::Symbols;
use failpoints::trace::{Act, Arm, Edge, Event, Point, Tracer};
use runner::cluster::launcher::launcher;
use runner::judging;
use runner::run::progress::Progress;
use runner::run::{phases, unless_store_fails};
use runner::workload::admin::Admin;
use runner::workload::setup::wait_for_members;
use scenarios::plan::{Plan, StoreKind};
use scenarios::{Overrides, Scenario};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::broadcast::error::RecvError;

use crate::hunter::find::Reproducer;
use crate::hunter::session::{HuntRunner, Session};
use crate::hunter::sign::Sighting;
use crate::hunter::worker::FIXED_SEED;

/// The number of function entries and returns at which one run pauses a thread.
const AT_ONCE: usize = 4;
/// The number of steps that separate a generated scenario's two phases: pausing threads under traffic, and pausing them
/// with clients stopped.
const BETWEEN: usize = 5;
/// The number of breakpoint addresses per request to the tracer.
const ARMED_AT_ONCE: usize = 1_000;

/// Name fragments of functions that are not worth pausing: protobuf code, clients, start-up, logging and flags.
const IGNORED: &[&str] = &[
    "pb.", "/client/", "/proxy/", "etcdmain", "embed.", ".init", ".String", "zap", "flags.",
    "cobra",
];

/// Packages whose functions run in several goroutines at once. They are tried first, because all pauses within the Raft
/// loop, or within one bbolt transaction, have much the same effect.
const SHARED: [&str; 6] = [
    "/mvcc.",
    "/v3rpc.",
    "/lease.",
    "/backend.",
    "/auth.",
    "/etcdserver.",
];

/// The kind of traffic to run while a thread is paused in a function: the cheapest kind that executes the function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum TrafficKind {
    Keys,
    Users,
    Peers,
}

/// The entry or the return of a function, at which a thread can be paused.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HoldSite {
    pub(crate) function: String,
    edge: String,
    load: TrafficKind,
}

/// The entries and returns of the etcd functions that traffic reaches, found with a one-shot breakpoint on each function.
/// If the store crashes or does not start, the inner error is that session.
pub(crate) fn reached(runner: &HuntRunner) -> anyhow::Result<Result<Vec<HoldSite>, Session>> {
    let mut places = Vec::new();
    if runner.subject.pin.kind != StoreKind::Etcd {
        return Ok(Ok(places));
    }
    let symbols = Symbols::open(&runner.subject.program.binary)?;
    let own = |name: &&str| {
        name.starts_with("go.etcd.io/") && !IGNORED.iter().any(|fragment| name.contains(fragment))
    };
    let mut names: BTreeSet<&str> = symbols.names().filter(own).collect();
    for load in [TrafficKind::Keys, TrafficKind::Users, TrafficKind::Peers] {
        let scenario = Scenario::parse("places", &hold_scenario(load, "places", &[]))?;
        let mut plan = scenarios::plan(&scenario, FIXED_SEED.into(), &Overrides::default())?;
        plan.store = runner.subject.pin.clone();
        plan.cluster
            .flags
            .extend_from_slice(&runner.subject.etcd_args);
        runner.subject.without.fit(&mut plan);
        let run = runner.record(&plan, async |admin| {
            let trace = Box::pin(trace_reached(admin, &plan, &symbols, &names));
            unless_store_fails(admin, &plan, trace).await
        })?;
        let mut seen = Sighting::of_run(&run.dir, &judging::judgement(&run.dir)?)?;
        // Tracing ends the run early and slows it down. The sweep judges the same traffic in full.
        seen.retain(|seen| {
            seen.by_design.is_none() && (seen.failure.is_crash() || run.result.is_err())
        });
        let Some(reached) = run.result.ok().filter(|_| seen.is_empty()) else {
            return Ok(Err(Session {
                seen,
                ..Session::unjudged(Reproducer::Scenario(scenario.text), run.dir)
            }));
        };
        std::fs::remove_dir_all(run.dir)?;
        for function in symbols.functions() {
            if !reached.contains(function.name) || !names.remove(function.name) {
                continue;
            }
            // A function that never returns, or ends in a tail call, has no return to hold.
            let returns = symbols.addresses(function, Edge::Return).is_ok();
            let edges = std::iter::once("entry").chain(returns.then_some("return"));
            places.extend(edges.map(|edge| HoldSite {
                function: function.name.into(),
                edge: edge.into(),
                load,
            }));
        }
    }
    places.sort_by_cached_key(|place| {
        let package = SHARED.iter().position(|name| place.function.contains(name));
        package.unwrap_or(SHARED.len())
    });
    Ok(Ok(places))
}

/// Sets one-shot breakpoints on the functions, and runs the plan's steps up to the one that kills the member.
async fn trace_reached(
    admin: &Admin,
    plan: &Plan,
    symbols: &Symbols,
    names: &BTreeSet<&str>,
) -> anyhow::Result<BTreeSet<String>> {
    wait_for_members(admin).await?;
    let process = admin
        .cluster()
        .host()
        .process("m1")
        .await
        .context("m1 has exited")?;
    let tracer = Tracer::start(&launcher(), process.pid()).await?;
    let mut events = tracer.events();
    let bias = symbols.bias_in(process.pid())?;
    let functions = symbols.functions().filter(|f| names.contains(f.name));
    let entries = functions.filter_map(|function| {
        let addresses = symbols.addresses(function, Edge::Entry).ok()?;
        Some((addresses.first()? + bias, function.name))
    });
    let entries: BTreeMap<u64, &str> = entries.collect();
    let addresses: Vec<u64> = entries.keys().copied().collect();
    for some in addresses.chunks(ARMED_AT_ONCE) {
        let point = Point::Code {
            addresses: some.to_vec(),
            entry: true,
        };
        let arm = Arm {
            once: true,
            ..Arm::new("reached", point, Act::Report)
        };
        tracer.arm(arm).await?;
    }
    let mut reached = BTreeSet::new();
    let progress = Progress::new("", true);
    let mut run = std::pin::pin!(phases(plan, admin, None, &progress));
    loop {
        let event = tokio::select! {
            event = events.recv() => event,
            end = &mut run => return end.map(|_| reached),
        };
        match event {
            Ok(Event::Reached { address, .. }) => {
                reached.extend(entries.get(&address).map(|name| (*name).to_owned()));
            }
            Ok(Event::Ended { .. } | Event::TracerEnded) | Err(RecvError::Closed) => break,
            // Functions whose events were dropped are left out of the sweep.
            Ok(_) | Err(RecvError::Lagged(_)) => {}
        }
    }
    Ok(reached)
}

/// Generates a scenario that pauses a thread at each of these locations, in two phases, to provoke races.
///
/// In the first phase, client requests race with the paused thread. In the second, only defragmentation does: clients
/// are stopped, because a write would wait for that thread while holding the database lock. Finally the member is
/// killed and restarted, to check what it had persisted.
fn hold_scenario(load: TrafficKind, name: &str, places: &[HoldSite]) -> String {
    let (members, traffic, own) = match load {
        TrafficKind::Keys => (
            1,
            "[[traffic.watchers]]\neach = 4\nlives = \"50..250 ms\"\nprogress = \"20..100 ms\"\n",
            "do = \"lease_churn\"\ncount = 5\nprefix = \"l/\"",
        ),
        TrafficKind::Users => (
            1,
            "profile = \"auth\"\n\n[auth.users]\nalice = [\"k/\"]\n",
            "do = \"accounts\"",
        ),
        TrafficKind::Peers => (3, "", "do = \"move_leader\"\ntarget = \"follower\""),
    };
    let to_all = |action: &str| format!("do = \"{action}\"");
    let to_m1 = |action: &str, after: &str| {
        format!("do = \"{action}\"\ntarget = \"m1\"\nafter = \"{after} ms\"")
    };
    let holds = |name: &str, after: &str, millis: u32| {
        let hold = |(number, HoldSite { function, edge, .. }): (usize, &HoldSite)| {
            let [function, edge] = [function, edge].map(|text| Value::from(text.as_str()));
            format!(
                "{}\nfault = \"{name} {number}\"\nsymbol = {function}\nedge = {edge}\nact = \"hold\"\n\
                 for = \"{millis} ms\"\noptional = true",
                to_m1("arm", after)
            )
        };
        Vec::from_iter(places.iter().enumerate().map(hold))
    };
    let mut steps = holds("busy", "20", 80);
    steps.push(own.into());
    steps.extend(["defragment", "snapshot", "inspect"].map(|work| to_m1(work, "30..100")));
    steps.push(to_all("clients_pause"));
    assert_eq!(steps.len(), places.len() + BETWEEN);
    steps.extend(holds("quiet", "0", 200));
    // etcd's background loops run every 100 ms, and holding one function delays the hold of the next.
    steps.extend([(); 3].map(|()| to_m1("defragment", "100")));
    steps.extend([to_all("compact"), to_all("clients_resume")]);
    steps.extend([to_m1("kill", "0..200"), to_m1("restart", "0")]);
    let mut text = format!(
        "name = \"{name}\"\ntitle = \"Functions are held for a moment, one after the other\"\n\n[cluster]\n\
         members = {members}\nheartbeat = \"50 ms\"\nelection = \"500 ms\"\nsnapshot_count = 200\n\
         env = [\"GOMAXPROCS=8\", \"GOGC=off\"]\n\n[traffic]\ntime = \"1200 ms\"\nclients = 4\n{traffic}"
    );
    for step in steps {
        let _ = write!(text, "\n[[step]]\n{step}\n");
    }
    text
}

/// Splits the locations to pause at into batches, one for each run.
pub(crate) fn parts(places: &[HoldSite]) -> impl Iterator<Item = &[HoldSite]> {
    let loads = places.chunk_by(|site, other| site.load == other.load);
    loads.flat_map(|places| places.chunks(AT_ONCE))
}

pub(crate) fn scenario(part: &[HoldSite], number: usize) -> String {
    hold_scenario(part[0].load, &format!("places-{number}"), part)
}

/// The number of locations in a batch at which a thread was actually paused. A run may not execute them all.
pub(crate) fn held_in(run: &Path, part: &[HoldSite]) -> anyhow::Result<usize> {
    let recorded = Recorded::read(run)?;
    let hit = recorded
        .steps()
        .into_iter()
        .filter(|step| step.kind() == Some(FaultAction::Hit))
        .map(|step| step.index % (part.len() + BETWEEN));
    Ok(hit.collect::<BTreeSet<_>>().len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_of_a_sweep_is_a_valid_scenario() {
        let loads = [TrafficKind::Keys; 5]
            .into_iter()
            .chain([TrafficKind::Users, TrafficKind::Peers]);
        let function = "go.etcd.io/etcd/mvcc.(*store).Put";
        let places: Vec<_> = loads
            .map(|load| HoldSite {
                function: function.into(),
                edge: "return".into(),
                load,
            })
            .collect();
        assert_eq!(Vec::from_iter(parts(&places).map(<[_]>::len)), [4, 1, 1, 1]);
        for text in parts(&places).map(|part| scenario(part, 0)) {
            if let Err(error) = Scenario::parse("places.toml", &text) {
                panic!("{error}\n{text}");
            }
        }
    }
}
