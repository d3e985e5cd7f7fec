//! `gauntlet hunt`.

mod print;
mod replay;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use checker::verdict::Exit;
use clap::Args as ClapArgs;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use runner::campaign::shard::Shard;
use runner::campaign::upload::Uploader;
use runner::campaign::withheld::PrivateDirs;
use runner::campaign::{Jobs, create_output_dir};
use runner::run::{Interrupted, run_dir};
use runner::system::console::{causes, errln, outln};
use runner::system::output::OutputKind;
use runner::system::usage::usage;
use runner::system::{output, signals};
use search::hunter::find::HuntFinding;
use search::hunter::finds::{FindingStore, by_cause};
use search::hunter::progress::Progress;
use search::hunter::schedule::{By, Hunt, HuntOptions, PLACES};
use search::hunter::shards;
use search::hunter::shards::ShardRecord;
use search::hunter::worker::runners;

use self::print::Log;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet hunt --store etcd@3.7.5 --for 8h
  gauntlet hunt --store bin/etcd --store etcd@3.7.5 --for 30m
  gauntlet hunt --replay hunt/finds/NAME/requests.jsonl --store etcd@3.6.17

Each distinct finding gets a directory under hunt/finds, with a README.md that can be filed as an issue. Run \
the same command again to resume a stopped hunt.

Exit codes: 0 no findings, 1 a new finding, 2 stopped before its time was up, 4 nothing was tested, 5 only \
known bugs (0 with --allow-known).";

pub(super) const STATE_FILES: [(&str, OutputKind); 2] = [
    (search::hunter::progress::FILE, OutputKind::HuntProgress),
    (PLACES, OutputKind::HuntPlaces),
];

/// How long to wait for another hunt to release the directory's lock.
const CLAIM_LIMIT: Duration = Duration::from_secs(3);
const CLAIM_POLL: Duration = Duration::from_millis(20);

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// The store, as for `gauntlet run`; required except with --list. Pass two to also compare their responses and test mixed clusters.
    #[arg(long, required_unless_present = "list")]
    store: Vec<String>,
    #[command(flatten)]
    etcd: super::run::EtcdArgs,
    /// How long to hunt, for example 30m or 8h.
    #[arg(long = "for", value_name = "TIME", value_parser = super::run::duration, default_value = "10m")]
    time: Duration,
    /// Directory for findings and the hunt's state.
    #[arg(long, default_value = "hunt")]
    out: PathBuf,
    /// Seed of the first session [default: random, and printed].
    #[arg(long)]
    seed: Option<u64>,
    /// Number of parallel sessions, or auto for as many as the CPUs can sustain.
    #[arg(long, default_value = "auto")]
    jobs: Jobs,
    /// Search strategies: requests (random requests), places (pause etcd at each function), plans (random faults).
    #[arg(long, value_delimiter = ',', default_value = "requests,places,plans", value_parser = strategy())]
    by: Vec<By>,
    /// Treat this known bug as unknown, to test whether the hunt finds it again.
    #[arg(long, value_name = "ID")]
    forget: Vec<String>,
    /// Plant this known bug in the store, as for `gauntlet run`.
    #[arg(long, value_name = "ID")]
    bug: Option<String>,
    /// Run one part of the hunt, for example 2/4 on the second of four machines. auto/4 reads the CI job's index.
    #[arg(long, value_name = "I/N")]
    shard: Option<Shard>,
    #[command(flatten)]
    upload: super::upload::Args,
    /// Instead of hunting, replay a requests.jsonl once and report the result.
    #[arg(long, value_name = "FILE")]
    replay: Option<PathBuf>,
    /// Instead of hunting, list the findings in --out, one per cause. They may come from several machines.
    #[arg(long, conflicts_with_all = ["store", "replay"])]
    list: bool,
    /// Exit with 0 instead of 5 if all findings are known bugs.
    #[arg(long)]
    allow_known: bool,
    /// Also shrink and repeat findings that are known bugs. By default, that time goes to the search.
    #[arg(long)]
    shrink_known: bool,
    #[command(flatten)]
    known: super::KnownBugs,
}

impl Args {
    fn options(&self) -> HuntOptions {
        HuntOptions {
            stores: self.store.clone(),
            etcd_args: self.etcd.etcd_args.clone(),
            time: self.time,
            out: self.out.clone(),
            private: None,
            seed: self.seed,
            jobs: self.jobs,
            by: self.by.clone(),
            forget: self.forget.clone(),
            bug: self.bug.clone(),
            shard: self.shard,
            shrink_known: self.shrink_known,
        }
    }
}

fn strategy() -> impl TypedValueParser<Value = By> {
    PossibleValuesParser::new(By::ALL.map(By::name)).try_map(|name| {
        By::ALL
            .into_iter()
            .find(|by| by.name() == name)
            .ok_or("unknown strategy")
    })
}

/// Applies `--allow-known`.
fn allowing_known(exit: Exit, allow_known: bool) -> Exit {
    if allow_known && exit == Exit::Known {
        Exit::Holds
    } else {
        exit
    }
}

/// What a hunt does with the findings that known bugs explain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KnownFindings {
    /// They are kept, and fail the hunt.
    Fail,
    /// They are kept, and the hunt passes.
    Allow,
    /// They are named and then deleted, and the hunt passes. A job's artifact may be public, and some of these findings
    /// have the requests of undisclosed bugs.
    Discard,
}

pub(super) struct Summary {
    pub(super) conclusion: Conclusion,
    /// The findings that no known bug explains.
    pub(super) new: Vec<HuntFinding>,
    /// A sentence for each finding of which reruns could not decide whether it is the known bug that it resembles.
    pub(super) open: Vec<String>,
    /// A summary of the time spent and the requests and runs made.
    pub(super) covered: String,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    args.known.read_without(&args.forget)?;
    match &args.replay {
        Some(file) => replay::main(args, file),
        None if args.list => list(args),
        None => hunt_and_upload(args),
    }
}

fn hunt_and_upload(args: &Args) -> anyhow::Result<Conclusion> {
    let mut uploader = Uploader::new(&args.upload.options(), args.shard)?;
    let known = if args.allow_known {
        KnownFindings::Allow
    } else {
        KnownFindings::Fail
    };
    let summary = hunt(&args.options(), known, &mut uploader, &mut |_| {});
    let Err(error) = uploader.finish() else {
        return Ok(summary?.conclusion);
    };
    errln!("gauntlet: {}", causes(&error));
    let exit = summary?.conclusion.exit().merge(Exit::HarnessFault);
    Ok(Conclusion::failure(exit))
}

/// Runs a hunt. The caller finishes the uploads. `on_findings` gets the new findings whenever their number changes.
pub(super) fn hunt(
    options: &HuntOptions,
    known: KnownFindings,
    uploader: &mut Uploader,
    on_findings: &mut dyn FnMut(Vec<HuntFinding>),
) -> anyhow::Result<Summary> {
    let out = create_output_dir(&options.out)?;
    let _claim = claim(&options.out)?;
    output::check_in(&options.out, &STATE_FILES)?;
    let sessions = options
        .private
        .as_ref()
        .map_or(out.as_path(), PrivateDirs::scratch)
        .join("hunt-sessions");
    // Remove sessions left by a hunt that was killed.
    run_dir::remove_scratch(&sessions);
    let runners = runners(options, &sessions)?;
    let _held = signals::held();
    let mut hunt = Hunt::open(options, &runners, &out, uploader)?;
    errln!("gauntlet: {}", hunt.progress.begins());
    let mut log = Log::new();
    let mut reported = 0;
    let mut result = hunt.run(|hunt| {
        let new = hunt.own().filter(|entry| entry.finding.known.is_none());
        let number = new.clone().count();
        if number != reported {
            reported = number;
            on_findings(by_cause(new));
        }
        log.now(&hunt.progress, hunt.own());
    });
    log.end();

    let mut open = Vec::new();
    if known != KnownFindings::Fail && result.is_ok() {
        result = hunt.resolve_resemblances().map(|found| open = found);
    }

    // Report the findings regardless of how the hunt ended.
    let finds = by_cause(hunt.own());
    if known == KnownFindings::Discard {
        result = result.and(hunt.discard_known());
    }
    hunt.upload_remaining();
    let mut exit = allowing_known(exit_of(&finds), known != KnownFindings::Fail);
    if !open.is_empty() {
        exit = exit.merge(Exit::Inconclusive);
    }
    // A sweep can complete before the time is up.
    let is_complete = result.is_ok() && !hunt.has_given_up();
    if is_complete {
        hunt.progress.finish()?;
    }
    let (spent, requested) = hunt.progress.times();
    let time = Coverage::time(spent, if is_complete { spent } else { requested });
    let tested = Coverage::some(hunt.progress.tested, "session(s)");
    let mut conclusion = Conclusion::new(exit, tested).and(time);
    print::result(
        &finds,
        conclusion.exit(),
        &options.out,
        options.stores.len(),
        known,
    );
    for sentence in &open {
        outln!("{}", reports::rows::labelled("Open", sentence));
    }
    let earlier = hunt.earlier().count();
    if earlier > 0 {
        outln!("  Findings of earlier hunts that this one did not see: {earlier}");
    }
    print::coverage(&hunt.progress);
    match result {
        Ok(()) if is_complete => {}
        Ok(()) => outln!(
            "Gave up: too many test sessions in a row failed, or had nearly all their requests rejected."
        ),
        Err(error) => match error.downcast_ref() {
            Some(Interrupted { signal, .. }) => {
                let stopped = hunt.progress.time_used();
                outln!("{signal}: stopped after {stopped}. Run the same command to resume.");
                if matches!(conclusion.exit(), Exit::NothingRan | Exit::Inconclusive) {
                    conclusion = Conclusion::failure(Exit::Inconclusive);
                }
            }
            None if exit == Exit::Violated => errln!("gauntlet: {}", causes(&error)),
            None => return Err(error),
        },
    }
    run_dir::remove_scratch(&sessions);
    let covered = hunt.progress.summary();
    if let Some(shard) = options.shard {
        let complete = is_complete && hunt.progress.tested > 0;
        let record = ShardRecord::new(shard, &runners, complete, covered.clone());
        let dir = record.write(&out.join("finds"))?;
        uploader.send(&dir, &format!("shard-{}-of-{}", shard.part, shard.parts));
    }
    let new = finds.into_iter().filter(|finding| finding.known.is_none());
    Ok(Summary {
        conclusion: conclusion.already_stated(),
        new: new.collect(),
        open,
        covered,
    })
}

/// Locks a hunt's directory. Waits briefly, since a hunt that was just killed holds the lock until its process exits.
fn claim(out: &Path) -> anyhow::Result<File> {
    let began = Instant::now();
    loop {
        let why = match run_dir::claim(out) {
            Ok(claim) => return Ok(claim),
            Err(error) if error.kind() != ErrorKind::WouldBlock => error.to_string(),
            Err(_) if began.elapsed() > CLAIM_LIMIT => "another hunt is using it".into(),
            Err(_) => {
                std::thread::sleep(CLAIM_POLL);
                continue;
            }
        };
        let out = out.display();
        return Err(usage(format!("--out {out}: {why}; pass another directory")));
    }
}

fn exit_of(finds: &[HuntFinding]) -> Exit {
    let exits = finds.iter().map(|finding| match finding.known {
        Some(_) => Exit::Known,
        None => Exit::Violated,
    });
    exits.fold(Exit::Holds, Exit::merge)
}

fn list(args: &Args) -> anyhow::Result<Conclusion> {
    let out = &args.out;
    let finds = FindingStore::open(out.join("finds"))
        .map_err(|error| usage(format!("--out: {}", causes(&error))))?;
    let finds = by_cause(finds.all());
    outln!("Findings in {}, by cause: {}", out.display(), finds.len());
    let last_stores = runner::system::output::if_readable(
        Progress::read(out).context(search::hunter::progress::FILE),
    )?
    .flatten()
    .map_or(0, |progress| progress.stores().len());
    let stores = BTreeSet::from_iter(finds.iter().map(|finding| &finding.store));
    for finding in &finds {
        print::describe(finding, out, stores.len().max(last_stores));
        outln!();
    }
    let exit = allowing_known(exit_of(&finds), args.allow_known);
    let records = shards::read_all(&out.join("finds"))?;
    let mut problems = if records.is_empty() {
        Vec::new()
    } else {
        shards::problems(&records)
    };
    let progress = Progress::read(out).unwrap_or_else(|error| {
        let path = out.join(search::hunter::progress::FILE);
        problems.push(format!(
            "{} cannot be read, so the hunt's coverage is unknown: {error}",
            path.display()
        ));
        None
    });
    let mut coverage = Vec::new();
    if let Some((_, first)) = records.first() {
        coverage.push(Coverage::all_of(
            records.len(),
            first.shard.parts,
            "shard(s)",
        ));
    }
    if let Some(progress) = &progress {
        outln!("The last hunt here ran for {}", progress.summary());
        let (spent, requested) = progress.times();
        // A sweep can complete before the time is up.
        if !progress.is_finished() && spent < requested {
            problems.push(format!("It stopped early, after {}", progress.time_used()));
        }
        coverage.insert(0, Coverage::some(progress.tested, "session(s)"));
    }
    for problem in &problems {
        outln!("{problem}.");
    }
    if !problems.is_empty() {
        return Ok(Conclusion::failure(exit.merge(Exit::Inconclusive)));
    }
    if coverage.is_empty() && !finds.is_empty() {
        coverage.push(Coverage::some(finds.len(), "finding(s)"));
    }
    let mut coverage = coverage.into_iter();
    Ok(match coverage.next() {
        Some(work) => coverage.fold(Conclusion::new(exit, work), Conclusion::and),
        None => Conclusion::DONE,
    })
}
