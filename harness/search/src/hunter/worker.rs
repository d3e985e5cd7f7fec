//! Runs one session of a hunt: a generated request sequence, or a scenario.
//!
//! A quarter of the sequences have a twin. Half of the sessions avoid the request that triggers a shrunk finding, and
//! nearly all do if it crashes a member at once. On etcd, a third of the composed plans kill a member in a function that
//! changes its files.
//!
//! Two minor releases may respond differently by design. If they do, the requests are repeated on a mixed cluster, and
//! only a violation there is a finding. It is matched against the known bugs of the release that the faulty member
//! runs. Releases that are further apart are neither mixed nor compared, since no upgrade runs them together.

use std::collections::BTreeMap;
use std::path::Path;

use checker::verdict::Exit;
use runner::campaign::{Cell, create_output_dir, planting, resolve};
use runner::judging;
use runner::run::StoreFailed;
use runner::system::console::errln;
use scenarios::plan::StoreKind;
use scenarios::stores::Feature;
use scenarios::stream::Stream;
use scenarios::{Scenario, bugs};

use crate::hunter::avoid::RequestShape;
use crate::hunter::draw;
use crate::hunter::find::Reproducer;
use crate::hunter::schedule::HuntOptions;
use crate::hunter::session::{HuntRunner, Session};
use crate::hunter::sign::Sighting;
use runner::judging::twin;
use runner::run::requests::avoid::{is_among, is_unattributable};
use runner::run::requests::support::Support;
use runner::sequence::{Fault, Line, Sequence, Setup, Twin};

const REQUESTS: usize = 400;

/// The seed of the plan of a generated sequence, or of a search for functions.
pub(crate) const FIXED_SEED: u32 = 1;

pub(crate) fn run_session(
    runner: &HuntRunner,
    by: &Reproducer,
    seed: u32,
) -> anyhow::Result<Session> {
    match by {
        Reproducer::Requests(sequence) => runner.play(sequence, seed.into()).or_else(|error| {
            let StoreFailed { why, dir, .. } = error.downcast()?;
            errln!("gauntlet: a session failed: {why}");
            Ok(Session::unjudged(by.clone(), dir))
        }),
        Reproducer::Scenario(text) => {
            let scenario = Scenario::parse("scenario.toml", text)?;
            let mut cell = Cell::new(&scenario, &runner.subject, seed.into(), &runner.out);
            cell.bug = runner
                .planted
                .as_ref()
                .map(|planted| planted.issue.as_str());
            let outcome = cell.run()?;
            if let Some(why) = outcome
                .why
                .as_ref()
                .filter(|_| outcome.exit() != Exit::NothingRan)
            {
                anyhow::bail!("{why}");
            }
            let seen = match outcome.dir.as_ref().filter(|_| !outcome.broken.is_empty()) {
                Some(dir) => Sighting::of_run(dir, &judging::read_verdict(dir)?)?,
                None => Vec::new(),
            };
            Ok(Session {
                seen,
                ..Session::new(by.clone(), outcome)
            })
        }
    }
}

/// A request that triggers a finding, and the percentage of sessions that avoid it.
pub type Avoided = (RequestShape, u64);

/// Composes a scenario at random. Applies each variation that the store supports with a probability of 1 in 8.
pub(crate) fn compose_scenario(runner: &HuntRunner, seed: u64) -> anyhow::Result<Reproducer> {
    let mut stream = Stream::new(seed, "hunt/variations");
    let mut text = scenarios::compose(seed);
    if runner.subject.pin.kind == StoreKind::Etcd && stream.below(3) == 0 {
        text = scenarios::with_function_kill(&text, seed);
    }
    let composed = Scenario::parse("scenario.toml", &text)?;
    let supported = runner::subject::variations(&[&runner.subject]);
    let sampled = Vec::from_iter(supported.iter().filter(|_| stream.below(8) == 0));
    let varied = scenarios::variation::apply(&composed, &sampled);
    Ok(Reproducer::Scenario(
        varied.map_or(composed.text, |(scenario, _)| scenario.text),
    ))
}

/// One of the generated workloads or, as often, a composed scenario whose crash states are restarted.
pub(crate) fn states_scenario(seed: u64) -> Reproducer {
    let workloads = Vec::from_iter(
        scenarios::library()
            .iter()
            .filter(|scenario| scenarios::workloads::is_workload(scenario)),
    );
    let workload =
        workloads.get(Stream::new(seed, "hunt/states").below(2 * workloads.len() as u64) as usize);
    let composed = || {
        let name = format!("composed-{seed}");
        scenarios::compose_with(&name, seed, scenarios::CRASH_STATES, |row| row.probability)
            .scenario
            .text
    };
    Reproducer::Scenario(workload.map_or_else(composed, |workload| workload.text.clone()))
}

/// Generates and runs a sequence; if `plain`, on one member without flags or faults. Also returns the store's index.
pub(crate) fn requests(
    runners: &[HuntRunner],
    seed: u64,
    plain: bool,
    avoid: &[Avoided],
) -> anyhow::Result<(usize, Session)> {
    let mut stream = Stream::new(seed, "hunt/session");
    let at = stream.below(runners.len() as u64) as usize;
    let runner = &runners[at];
    let other = &runners[(at + 1) % runners.len()];
    let spec = other.subject.pin.spec.as_str();
    let second = (runners.len() > 1 && stream.below(2) == 0).then_some(spec);
    let stores = std::iter::once(runner).chain(second.map(|_| other));
    let support = Support::of(stores.map(|runner| &runner.subject.without));
    let lacks = |feature| support.lacks(feature);
    // A rolling upgrade passes through clusters of a release and the next.
    let ahead = minors_ahead(runner, other);
    let mixed = second.filter(|_| matches!(ahead, Some(0 | 1)));
    let mut setup = match stream.below(4) {
        _ if plain => Setup::of(1, 1),
        0 => draw::twins(seed, second.filter(|_| ahead.is_none() || mixed.is_some())),
        1 if mixed.is_some() => draw::twins(seed, second),
        _ => draw::setup(seed, mixed),
    };
    setup.flags.retain(|flag| runner.accepts(flag));
    if !runner.subject.program.arguments.takes_etcd_flags() {
        setup.flags.clear();
    }
    if setup
        .twin
        .as_ref()
        .is_some_and(|twin| !support.has_twin(twin))
    {
        setup.twin = Some(Twin::Restarted);
    }
    if lacks(Feature::Clusters) {
        setup.members = 1;
    }
    runner.add_etcd_args(&mut setup);
    let avoid: Vec<_> = avoid
        .iter()
        .filter(|(_, share)| stream.below(100) < *share)
        .collect();
    // Nearly every session would trigger these bugs, and other findings would be attributed to them.
    let avoids_masking_bugs = stream.below(20) != 0;
    let masking: Vec<_> = std::iter::once(runner)
        .chain(setup.other_store().map(|_| other))
        .flat_map(|runner| bugs::of_store(&runner.subject.pin))
        .filter_map(|(bug, _)| bug.hunt_avoids)
        .collect();
    let is_masking = if avoids_masking_bugs {
        is_among
    } else {
        is_unattributable
    };
    let unwanted = |line: &Line| match line.fault() {
        Some(_) if plain => true,
        Some(Fault::Join) => [Feature::Clusters, Feature::Membership, Feature::Learner]
            .into_iter()
            .any(lacks),
        Some(Fault::Cut) => lacks(Feature::PeerProxies),
        Some(_) => false,
        None => {
            let shape = RequestShape::of(line);
            avoid.iter().any(|(trigger, _)| trigger.is_in(&shape))
                || masking.iter().any(|avoided| is_masking(line, *avoided))
        }
    };
    let sequence = draw::sequence(&support, seed, setup, REQUESTS, unwanted);
    let shown = run_session(runner, &Reproducer::Requests(sequence), FIXED_SEED)?;
    // Minor releases may respond differently by design. It is a bug only if members of a mixed cluster diverge.
    if let Reproducer::Requests(sent) = &shown.by
        && ahead == Some(1)
        && shown
            .findings()
            .any(|seen| seen.failure.kind[0].starts_with(twin::STORES_DIFFER))
    {
        let mut sequence = sent.clone();
        sequence.setup = Setup {
            mixed: Some(spec.into()),
            ..Setup::of(3, 1)
        };
        let member = 1 + stream.below(2) as u32;
        sequence
            .lines
            .iter_mut()
            .for_each(|line| line.member = member);
        shown.remove()?;
        return Ok((
            at,
            run_session(runner, &Reproducer::Requests(sequence), FIXED_SEED)?,
        ));
    }
    Ok((at, shown))
}

/// By how many minor releases the `other` store is newer, if both stores are etcd.
fn minors_ahead(runner: &HuntRunner, other: &HuntRunner) -> Option<i64> {
    let minor = |runner: &HuntRunner| Some(runner.subject.pin.release()?.minor.cast_signed());
    Some(minor(other)? - minor(runner)?)
}

/// Returns one runner for each store, with run directories in `out`.
pub fn runners(options: &HuntOptions, out: &Path) -> anyhow::Result<Vec<HuntRunner>> {
    let subjects = options
        .stores
        .iter()
        .map(|spec| resolve(spec, &[])?.with_etcd_args(&options.etcd_args))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let others = BTreeMap::from_iter(
        subjects
            .iter()
            .map(|subject| (subject.pin.spec.clone(), subject.clone())),
    );
    let runner = |subject| {
        let mut runner = HuntRunner::new(subject, create_output_dir(out)?);
        runner.others = others.clone();
        if let Some(bug) = &options.bug {
            let mut plan = runner.plan(
                &Sequence {
                    setup: Setup::of(1, 1),
                    lines: Vec::new(),
                },
                1,
            )?;
            planting::plant(&mut plan, bug)?;
            runner.planted = plan.planted;
        }
        Ok(runner)
    };
    subjects.into_iter().map(runner).collect()
}
