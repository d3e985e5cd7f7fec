//! Shrinks a finding, and measures how often it reproduces and on which releases.

use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use checker::known::{Failure, Target};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use reports::focus;
use runner::cluster::launcher::launcher;
use runner::judging;
use runner::subject;
use runner::system::signals;
use scenarios::bugs::NEWEST;

use crate::hunter::avoid::FEW;
use crate::hunter::find::{Reproducer, ReproductionRate};
use crate::hunter::finds::StoredFinding;
use crate::hunter::session::{HuntRunner, Session};
use crate::hunter::shrink::shrink_reliably;
use crate::hunter::symptom;
use crate::hunter::worker::run_session;
use runner::sequence::Sequence;

/// Time limits for shrinking one finding. A known bug gets less time: shrinking only has to identify the request that
/// later sessions should avoid.
const SHRINK_LIMIT: Duration = Duration::from_secs(150);
const SHRINK_KNOWN_LIMIT: Duration = Duration::from_secs(60);
/// The time limit for measuring the reproduction rate: a slow scenario would occupy a job for many minutes.
const TRY_LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(100);
/// How often a shrunk finding is rerun: `TRIES` for a new finding on its original store, `FEW_TRIES` in all other
/// cases.
const TRIES: u64 = 5;
const FEW_TRIES: u64 = 2;

/// Shrinks a finding and reruns the result, until the deadline `by`. The finding stays pending if time runs out. Returns
/// the directory of a run that reproduced it.
pub(crate) fn finish(
    runner: &HuntRunner,
    entry: &mut StoredFinding,
    by: Instant,
) -> anyhow::Result<Option<PathBuf>> {
    let now = Instant::now();
    let limit = if entry.finding.known.is_some() {
        SHRINK_KNOWN_LIMIT
    } else {
        SHRINK_LIMIT
    };
    // Reserve a fifth of the time for rerunning the result.
    let time = by.saturating_duration_since(now) * 4 / 5;
    let until = now + time.min(limit);
    let whole = entry.repro.clone();
    if let Reproducer::Requests(sequence) = &mut entry.repro {
        *sequence = smallest(runner, sequence, &entry.finding.failure, until)?;
        // Every attempt had the job's flags, even if shrinking removed them.
        runner.add_etcd_args(&mut sequence.setup);
        // The page's script must send what the session sent.
        runner.support(&sequence.setup).fit_sequence(sequence);
    }
    entry.finding.pending = time < limit && Instant::now() >= until;
    let Some(run) = measure_rate(runner, entry, by)? else {
        // The shrunk version did not reproduce, so keep the original reproducer and its run.
        entry.repro = whole;
        return Ok(None);
    };
    let StoredFinding { finding, repro } = entry;
    make_headline(&run, &finding.failure)?;
    match &*repro {
        // Name the request only in a short sequence: in a long one, the trigger is unknown.
        Reproducer::Requests(sequence)
            if finding.failure.is_crash() && sequence.lines.len() <= FEW =>
        {
            if let Some(line) = sequence.last_request() {
                finding.title = format!(
                    "A request to {} crashes a member: {}",
                    line.action, finding.failure.says
                );
            }
        }
        Reproducer::Scenario(_) if finding.known.is_none() => {
            // The page could cut off the command at the end, and the shrunk plan's own page has it.
            let output = shrunk(runner, &run, until)?;
            let lines = output
                .lines()
                .take_while(|line| !line.contains("gauntlet reproduce"));
            finding.explanation.extend(lines.map(str::to_owned));
        }
        _ => {}
    }
    let needs_two =
        matches!(repro, Reproducer::Requests(sequence) if sequence.setup.other_store().is_some());
    // For a known bug, the known-bug list already has the affected releases.
    if finding.known.is_none() && !needs_two {
        for other in others(runner).take_while(|_| Instant::now() < by) {
            let mut tried = ReproductionRate {
                store: other.subject.pin.spec.clone(),
                shown: 0,
                runs: 0,
            };
            for _ in 0..FEW_TRIES {
                // Another release may lack a function or a flag.
                let Ok(shown) = run_session(&other, repro, finding.seed) else {
                    break;
                };
                let is_seen = shown
                    .findings()
                    .any(|seen| seen.failure.is_same_across_releases(&finding.failure));
                // Another crash ends a session before all its requests are sent.
                let has_crashed = shown.findings().any(|seen| seen.failure.is_crash());
                tried.runs += u64::from(is_seen || shown.has_tested() && !has_crashed);
                tried.shown += u64::from(is_seen);
                shown.remove()?;
            }
            finding.tried.extend((tried.runs > 0).then_some(tried));
        }
    }
    Ok(Some(run))
}

/// Makes a run's report open on this symptom if the run has others too, so that `reproduce` and `shrink` look for it.
fn make_headline(run: &Path, wanted: &Failure) -> anyhow::Result<()> {
    let judgement = judging::judgement(run)?;
    let failures = Failure::of(&judgement);
    let is_wanted = |failure: &Failure| symptom::stored_part(failure).is_same_finding(wanted);
    let own = focus::headline_target(&judgement, None);
    match failures.iter().find(|failure| is_wanted(failure)).cloned() {
        Some(headline) if !own.wanted.iter().any(is_wanted) => {
            let target = Target {
                wanted: failures,
                ..Target::default()
            };
            judging::write_target(run, &target.narrow_to(&headline))
        }
        _ => Ok(()),
    }
}

/// Shrinks a sequence as far as it still reproduces the symptom. Returns it unchanged if it does not reproduce at all.
fn smallest(
    runner: &HuntRunner,
    sequence: &Sequence,
    wanted: &Failure,
    until: Instant,
) -> anyhow::Result<Sequence> {
    // Most findings do not need the restart at the end of a session, which doubles its cost.
    for quickly in [true, false, false] {
        let shows = |sequence: &Sequence| runner.shows(sequence, wanted, quickly);
        if Instant::now() < until && shows(sequence)? {
            return shrink_reliably(sequence, until, shows);
        }
    }
    Ok(sequence.clone())
}

/// Measures the reproduction rate. Returns the directory of a run that reproduced the finding.
fn measure_rate(
    runner: &HuntRunner,
    entry: &mut StoredFinding,
    by: Instant,
) -> anyhow::Result<Option<PathBuf>> {
    let by = by.min(Instant::now() + TRY_LIMIT);
    let StoredFinding { finding, repro } = entry;
    let mut tried = ReproductionRate {
        store: finding.store.clone(),
        shown: 0,
        runs: 0,
    };
    let mut last: Option<Session> = None;
    while tried.runs
        < if finding.known.is_some() {
            FEW_TRIES
        } else {
            TRIES
        }
        && Instant::now() < by
    {
        let shown = run_session(runner, repro, finding.seed)?;
        tried.runs += 1;
        let Some(seen) = shown
            .findings()
            .find(|seen| seen.failure.is_same_finding(&finding.failure))
        else {
            shown.remove()?;
            continue;
        };
        tried.shown += 1;
        finding.update_from(seen, shown.end.ends_again);
        // Other symptoms of a long sequence may have a different cause.
        if matches!(repro, Reproducer::Requests(sequence) if sequence.lines.len() <= FEW) {
            let alike = shown.findings().filter(|seen| seen.known == finding.known);
            finding.also.extend(alike.map(|seen| seen.failure.clone()));
        }
        last.replace(shown).map_or(Ok(()), Session::remove)?;
    }
    finding.tried = vec![tried];
    Ok(last.and_then(|shown| shown.outcome.dir))
}

/// Runners for trying a finding on other etcd branches: one for the newest release of each branch, if it is installed.
fn others(runner: &HuntRunner) -> impl Iterator<Item = HuntRunner> {
    NEWEST.iter().filter_map(move |version| {
        let spec = format!("etcd@{version}");
        install::path(version, &install::Options::from_env().ok()?).ok()?;
        let subject =
            (spec != runner.subject.pin.spec).then(|| subject::resolve(&spec, &[], &mut |_| {}));
        let subject = subject?.ok()?.with_etcd_args(&runner.subject.etcd_args);
        Some(runner.on(subject.ok()?))
    })
}

/// Runs `gauntlet shrink` on a run and returns its output. At the deadline, SIGTERM stops it gracefully.
fn shrunk(runner: &HuntRunner, run: &Path, until: Instant) -> anyhow::Result<String> {
    let output = tempfile::tempfile()?;
    let time = until.saturating_duration_since(Instant::now());
    let mut shrinking = Command::new(launcher())
        .arg("shrink")
        .arg(run)
        .args(["--store", &runner.subject.pin.spec])
        .args(["--for", &format!("{}s", time.as_secs())])
        .args(["--jobs", "2", "--out"])
        .arg(runner.out.with_file_name("shrunk"))
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(Stdio::null())
        .spawn()?;
    while shrinking.try_wait()?.is_none() && Instant::now() < until && signals::received().is_none()
    {
        std::thread::sleep(POLL);
    }
    if shrinking.try_wait()?.is_none() {
        // The child limits the time that it takes to stop.
        let _deferred = signals::defer_exit(Duration::MAX);
        kill(Pid::from_raw(shrinking.id().cast_signed()), Signal::SIGTERM)?;
        shrinking.wait()?;
    }
    let mut text = String::new();
    (&output).seek(SeekFrom::Start(0))?;
    (&output).read_to_string(&mut text)?;
    Ok(text)
}
