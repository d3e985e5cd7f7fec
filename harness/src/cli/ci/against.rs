//! `gauntlet ci --against`: compares two builds.

use std::path::Path;
use std::time::Instant;

use checker::history::words::{count, printable};
use checker::verdict::Exit;
use reports::suite::comparison::{DifferenceKind, Results};
use reports::suite::{PartKind, Problem, Suite, UnknownPart, describe_denials};
use runner::campaign::exit_code::{exit_of, store_error};
use runner::campaign::suite::{ProgressDisplay, store as store_summary};
use runner::campaign::upload::Uploader;
use runner::campaign::{Cell, random_seed, resolve};
use runner::run::capabilities::Capability;
use runner::sequence::Sequence;
use runner::subject::{self, Subject};
use runner::system::console::{causes, errln};
use runner::system::signals;
use runner::system::usage::usage;
use scenarios::plan::StoreKind;
use scenarios::stores::flags::FEATURE_GATES;
use scenarios::variation::Variation;
use scenarios::workloads::is_workload;
use scenarios::{Scenario, smoke};
use search::compare::{AcceptedDifferences, Options, Progress};
use search::triage::replay;

use super::publish::JobFiles;
use super::{Args, SuiteName, millis};
use crate::cli::conclusion::Conclusion;

/// The maximum number of violations that are announced before the summary.
const NOTICES_MAX: usize = 2;

/// Compares the `--store` build with the `base` build. `suite` provides the result fields that do not depend on either.
pub(super) fn main(
    args: &Args,
    base: &str,
    mut suite: Suite,
    out: &Path,
    files: &mut JobFiles<'_>,
    mut uploader: Uploader,
) -> anyhow::Result<Conclusion> {
    let [new] = &args.store[..] else {
        return Err(usage(
            "--against compares one build with another; pass --store once",
        ));
    };
    let accepted = args.known.known.as_deref().map(AcceptedDifferences::read);
    let accepted = accepted.transpose()?.unwrap_or_default();
    let inputs = args.scenarios.iter().cloned();
    let (paths, names): (Vec<_>, Vec<_>) = inputs.partition(|name| replay::is_sequence(name));
    let sequences = paths.iter().map(|file| read_sequence(file));
    let mut sequences = sequences.collect::<anyhow::Result<Vec<_>>>()?;
    let (mut required, mut optional) = (crate::cli::scenarios(&names)?, Vec::new());
    // A crash of the new build is a regression only if the base build starts.
    let builds = match resolve(new, &[]) {
        Err(error) if exit_of(&error) == Exit::Violated => {
            return resolve_base(base).and(Err(error));
        }
        new => with_etcd_args(new?, resolve_base(base)?, &args.etcd.etcd_args)?,
    };
    if args.scenarios.is_empty() {
        required = args.suite.scenarios_for(&builds[..1]);
        required.extend(args.suite.combinations(&args.combination)?);
        optional = SuiteName::Full.scenarios();
        optional.extend(
            scenarios::library()
                .iter()
                .filter(|it| is_workload(it))
                .cloned(),
        );
        optional.retain(|scenario| required.iter().all(|other| other.name != scenario.name));
    }
    // Every shard may need any scenario to reach the change.
    let (mut required, of_other_shards) = split_by_shard(required, args);
    optional.extend(of_other_shards);
    // A comparison sends generated requests to one member of each build, and compares the responses.
    optional.retain(|scenario| !scenario.generates_requests);
    let seed = args.seed.unwrap_or_else(random_seed);
    let covering: Vec<_> = required
        .extract_if(.., |scenario| scenario.generates_requests)
        .collect();
    if let Some(scenario) = covering.first() {
        sequences.extend(search::compare::covering_sequence(
            scenario, &builds, seed, out,
        )?);
    }
    suite.stores = builds.iter().map(store_summary).collect();
    suite.stores[0].unknown = builds[0].unknown_parts();
    let flips = |flags: &[String], part: &UnknownPart| {
        let gate = format!("{FEATURE_GATES}{}=", part.name);
        flags.iter().any(|flag| flag.starts_with(&gate))
    };
    let new_gates = subject::new_gates(&builds[0], &builds[1]);
    // A gate that the base has too is a variation, which gets only the time that is left after the required scenarios.
    let will_test = |part: &UnknownPart| {
        part.kind == PartKind::Gate
            && !builds[0].fixes_gate(&part.name)
            && (args.time.is_some() || flips(&new_gates, part))
    };
    for line in suite.stores[0].announce_unknown(will_test) {
        errln!("{}", printable(&line));
    }
    let private = args.private_dirs()?;
    let options = Options {
        private: private.as_ref(),
        required: &required,
        runs: args
            .runs
            .unwrap_or_else(|| args.time.map_or(args.suite.runs(), |_| 1)),
        optional: &optional,
        sequences: &sequences,
        generates_requests: args.scenarios.is_empty(),
        // Installing a release does not count against the time.
        start: Instant::now(),
        time: args.time,
        seed,
        jobs: args.jobs,
        shard: args.shard,
        strict: args.strict,
        bug: args.bug.as_deref(),
        accepted: &accepted,
        out,
        // A command can name a file in a downloaded directory, but not in an archive.
        shown_out: args
            .artifact
            .as_ref()
            .filter(|name| name.extension().is_none())
            .unwrap_or(&args.out),
    };
    let denials = find_denials(&builds, &options);
    let denials = || {
        denials
            .iter()
            .map(|(what, denial)| (*what, denial.as_str()))
    };
    if let Some(reduction) = describe_denials(denials()) {
        errln!("{}.", printable(&reduction));
    }
    let _held = signals::held();
    let save = |comparison, problems| {
        let suite = Suite {
            problems,
            ..suite.clone()
        };
        files.save_comparison(Results { suite, comparison });
    };
    let (mut comparison, problems) =
        search::compare::compare(builds, &options, progress_printer(&args.out), save)?;
    suite.problems = problems;
    if args.allow_reduced {
        comparison
            .coverage
            .warnings
            .extend(describe_denials(denials()));
    } else {
        suite.problems.splice(..0, Problem::of_denials(denials()));
    }
    for part in &mut suite.stores[0].unknown {
        let variation = Variation::of_gate(&part.name, true).name;
        part.tested = comparison.coverage.variations.contains(&variation)
            || flips(&comparison.coverage.new_gates, part);
    }
    suite.took_ms = millis(files.start.elapsed());
    let mut results = Results { suite, comparison };
    // A job that was cancelled may be killed during the uploads.
    files.save_comparison(results.clone());
    for difference in &results.comparison.differences {
        let dirs = difference.new_dir.iter().chain(&difference.base_dir);
        for dir in dirs.map(|dir| out.join(dir)) {
            let is_wanted = difference.is_regression() || difference.failed_run().is_some();
            if is_wanted && !uploader.has(&dir) {
                uploader.send(&dir, &difference.scenario);
            }
        }
    }
    if let Some(private) = &private
        && private.kept().read_dir()?.next().is_some()
    {
        uploader.send(private.kept(), "withheld");
    }
    if let Err(error) = uploader.finish() {
        let problem = Problem::new(Exit::HarnessFault, "upload", &causes(&error));
        results.suite.problems.push(problem);
    }
    files.publish_comparison(results)
}

/// Pairs of a required part of the comparison and something that the machine denies to it.
fn find_denials<'a>(builds: &[Subject; 2], options: &Options<'a>) -> Vec<(&'a str, String)> {
    let mut denials = Vec::new();
    for scenario in options.required {
        // The comparison itself reports a scenario that cannot be planned.
        if let Ok(run) = Cell::new(scenario, &builds[0], options.seed, options.out).prepare() {
            let name = scenario.name.as_str();
            denials.extend(run.denials().into_iter().map(|denial| (name, denial)));
        }
    }
    // Without breakpoints, nothing shows whether the changed code ran.
    let is_traceable = |build: &Subject| build.pin.kind == StoreKind::Etcd && !build.pin.is_wrapper;
    if denials.is_empty() && builds.iter().all(is_traceable) {
        let denial = Capability::Symbols.denial(&runner::cluster::launcher::launcher());
        denials.extend(denial.map(|denial| ("the search for the changed code", denial)));
    }
    denials
}

/// Passes the flags to both builds, except those that only the new build has.
fn with_etcd_args(new: Subject, base: Subject, flags: &[String]) -> anyhow::Result<[Subject; 2]> {
    let new = new.with_etcd_args(flags)?;
    let (base, lacking) = base.with_accepted_etcd_args(flags);
    for flag in lacking {
        errln!("Only the new build gets {flag}, since the base lacks it.");
    }
    Ok([new, base])
}

fn resolve_base(spec: &str) -> anyhow::Result<Subject> {
    subject::resolve(spec, &[], &mut |line| errln!("{line}")).map_err(|error| {
        if error.is_usage() {
            usage(format!("--against: {error}"))
        } else if error.is_crash() {
            store_error(
                Exit::Inconclusive,
                format!("nothing was compared: the base build {error}"),
            )
        } else {
            error.into()
        }
    })
}

fn read_sequence(file: &str) -> anyhow::Result<Sequence> {
    let sequence = replay::read(Path::new(file))?;
    let setup = &sequence.setup;
    if (setup.members, setup.clients) != (1, 1) || setup.other_store().is_some() {
        return Err(usage(format!(
            "{file}:1: --against needs a request file whose first line specifies one member, one client and no second store"
        )));
    }
    Ok(sequence)
}

/// The scenarios that `--shard` assigns to this machine, and the others.
fn split_by_shard(mut scenarios: Vec<Scenario>, args: &Args) -> (Vec<Scenario>, Vec<Scenario>) {
    scenarios
        .sort_by_cached_key(|scenario| (smoke::is_added(&scenario.name), scenario.name.clone()));
    let mut is_own = (0..).map(|index| args.shard.is_none_or(|shard| shard.has(index)));
    scenarios
        .into_iter()
        .partition(|_| is_own.next() == Some(true))
}

/// Shows progress. A violation is announced at once, so that its report can be read during the retests. Another is
/// announced only if the base build turns out to have that one too.
fn progress_printer(out: &Path) -> impl FnMut(Progress<'_>) {
    let mut display = ProgressDisplay::default();
    let mut announced: Option<String> = None;
    let mut notices = 0;
    move |progress| {
        let is_gone = |id: &mut String| progress.differences.iter().all(|found| found.id != *id);
        if announced.take_if(is_gone).is_some() {
            display.notice("  Base has that violation too.");
        }
        if announced.is_none()
            && notices < NOTICES_MAX
            && let Some((found, dir)) = progress
                .differences
                .iter()
                .filter(|found| found.kind == DifferenceKind::Violation && !found.new_only)
                .find_map(|found| Some((found, found.failed_run()?)))
        {
            announced = Some(found.id.clone());
            notices += 1;
            let report = out.join(dir).join("report.html");
            display.notice(&format!("! Retesting a violation: {}", report.display()));
        }
        let runs = count(progress.runs as usize, "run");
        display.update(format!(
            "{runs} done; latest scenario: {}",
            printable(progress.scenario)
        ));
    }
}
