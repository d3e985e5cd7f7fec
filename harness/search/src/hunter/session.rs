//! A session: runs one request sequence on a fresh cluster, and returns its findings.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Instant;

use anyhow::Context as _;
use checker::known::Failure;
use checker::verdict::{Exit, Verdict};
use failpoints::process::Temporary;
use runner::cluster::launcher::launcher;
use runner::judging;
use runner::judging::TWIN;
use runner::run::progress::Progress;
use runner::run::{
    Controls, Driven, Interrupted, Outcome, RunOptions, StoreFailed, record, run_dir,
};
use runner::subject;
use runner::subject::Subject;
use runner::system::usage::usage;
use runner::workload::admin::Admin;
use scenarios::plan::{Plan, PlanOrigin, Planted, StoreKind};
use scenarios::stores::Feature;
use scenarios::{Overrides, Scenario};

use crate::hunter::find::{REQUESTS, Reproducer};
use crate::hunter::sign::Sighting;
use runner::judging::expiry::SHORT_TTL;
use runner::judging::twin::{Responses, TwinRecord, TwinResponse};
pub(crate) use runner::run::requests::Tally;
use runner::run::requests::support::{PREFIX, Support};
use runner::run::requests::{CheckMode, SessionEnd, send_sequence};
use runner::sequence::{CERTIFICATE_FLAGS, Fault, Line, Sequence, Setup, Twin};

/// The base scenario of every session. Its cluster settings are overridden.
const PLAN: &str = r#"
name = "hunt"
title = "Requests drawn from the API's description"
[cluster]
members = 1
heartbeat = "50 ms"
election = "500 ms"
snapshot_count = 10000
[traffic]
clients = 1
"#;

#[derive(Clone)]
pub struct HuntRunner {
    pub subject: Subject,
    /// The stores that sequences may refer to, by `--store` value.
    pub others: BTreeMap<String, Subject>,
    pub out: PathBuf,
    pub planted: Option<Planted>,
    pub(crate) controls: Controls,
}

/// One run of a hunt: its outcome, and what a hunt needs besides.
pub struct Session {
    pub outcome: Outcome,
    /// The scenario, or the lines that were sent before the session ended, in sending order.
    pub(crate) by: Reproducer,
    /// The distinct violations, including those that are intended behaviour of etcd.
    pub seen: Vec<Sighting>,
    /// Empty unless a sequence was sent. Its lines are in `by`.
    pub(crate) end: SessionEnd,
    /// The `--store` value of the sequence's second store, if this is that store's run.
    pub(crate) other_store: Option<String>,
}

impl Session {
    pub(crate) fn new(by: Reproducer, outcome: Outcome) -> Self {
        Self {
            outcome,
            by,
            seen: Vec::new(),
            end: SessionEnd::default(),
            other_store: None,
        }
    }

    /// A session in `dir` that has no verdict.
    pub(crate) fn unjudged(by: Reproducer, dir: PathBuf) -> Self {
        let outcome = Outcome {
            exit: Exit::Inconclusive.code(),
            dir: Some(dir),
            ..Outcome::default()
        };
        Self::new(by, outcome)
    }

    /// Fails for a scenario that was skipped.
    pub fn dir(&self) -> anyhow::Result<&Path> {
        self.outcome
            .dir
            .as_deref()
            .context("the session has no run directory")
    }

    /// The violations that are not intended behaviour of etcd.
    pub(crate) fn findings(&self) -> impl Iterator<Item = &Sighting> {
        self.seen.iter().filter(|seen| seen.by_design.is_none())
    }

    /// Whether the session tested anything. A sequence did not if nearly all its requests were rejected.
    pub(crate) fn has_tested(&self) -> bool {
        let count =
            |which: usize| -> u64 { self.end.tally.values().map(|counts| counts[which]).sum() };
        let has_run = match self.by {
            Reproducer::Requests(_) => 10 * count(0) > count(1),
            Reproducer::Scenario(_) => self.outcome.is_decided(),
        };
        has_run || !self.seen.is_empty()
    }

    pub(crate) fn remove(mut self) -> std::io::Result<()> {
        self.outcome.remove()
    }

    /// Judges the run of a sequence.
    fn judge(&mut self, plan: &Plan) -> anyhow::Result<()> {
        let dir = self.dir()?.to_owned();
        let judgement = judging::judgement(&dir)?;
        self.seen = Sighting::of_run(&dir, &judgement)?;
        self.outcome = if self.findings().next().is_some() {
            Outcome::of_judgement(plan, &judgement)
        } else {
            Outcome::of(plan)
        };
        if let Reproducer::Requests(sent) = &self.by {
            self.outcome.ops = sent.lines.len().saturating_sub(self.end.skipped) as u64;
        }
        self.outcome.dir = Some(dir);
        self.update_verdict();
        Ok(())
    }

    /// Unlike the checker's verdict, that of a sequence omits intended behaviour of etcd, and a pass needs the comparison.
    fn update_verdict(&mut self) {
        let (verdict, exit) = if self.findings().any(|seen| seen.known.is_none()) {
            (Verdict::Violated, Exit::Violated)
        } else if self.findings().next().is_some() {
            (Verdict::Violated, Exit::Known)
        } else if self.end.compared || !self.seen.is_empty() {
            (Verdict::Holds, Exit::Holds)
        } else {
            (Verdict::Inconclusive, Exit::Inconclusive)
        };
        self.outcome.verdict = Some(verdict);
        self.outcome.exit = exit.code();
    }

    /// Whether this run hit a known bug that the `other` run did not, or has a new finding while `other` has none.
    fn has_bug_absent_from(&self, other: &Self) -> bool {
        let is_own = |own: &Sighting| other.seen.iter().all(|seen| seen.known != own.known);
        self.seen.iter().any(is_own)
    }

    /// Whether the run has a new finding or a crash, as opposed to only wrong responses from known bugs.
    fn is_new_or_crash(&self) -> bool {
        self.seen
            .iter()
            .any(|seen| seen.known.is_none() || seen.failure.is_crash())
    }
}

impl HuntRunner {
    pub fn new(subject: Subject, out: PathBuf) -> Self {
        Self {
            subject,
            others: BTreeMap::new(),
            out,
            planted: None,
            controls: Controls::default(),
        }
    }

    /// A copy of this runner for another store, without a planted bug.
    pub(crate) fn on(&self, subject: Subject) -> Self {
        Self {
            subject,
            planted: None,
            ..self.clone()
        }
    }

    /// Appends the job's flags, so that they override the sequence's own and are stored with it.
    pub(crate) fn add_etcd_args(&self, setup: &mut Setup) {
        let etcd_args = &self.subject.etcd_args;
        setup.flags.retain(|flag| !etcd_args.contains(flag));
        setup.flags.extend_from_slice(etcd_args);
    }

    /// The part of the API that all stores of this sequence support.
    pub(crate) fn support(&self, setup: &Setup) -> Support {
        let other = setup.other_store().and_then(|store| self.others.get(store));
        Support::of(
            other
                .into_iter()
                .chain([&self.subject])
                .map(|subject| &subject.without),
        )
    }

    /// Runs a sequence, and keeps its run directory. A crash or hang at startup is a finding; any other failure to start
    /// is [`StoreFailed`].
    pub fn play(&self, sequence: &Sequence, seed: u64) -> anyhow::Result<Session> {
        match &sequence.setup.twin {
            Some(twin) => self.play_twice(sequence, twin, seed),
            None => self.play_once(sequence, seed, CheckMode::State),
        }
    }

    /// Whether a sequence reproduces this failure; `quickly` omits the final restart and comparison. Fails if the
    /// machine cannot run a cluster at all.
    pub fn shows(
        &self,
        sequence: &Sequence,
        failure: &Failure,
        quickly: bool,
    ) -> anyhow::Result<bool> {
        let out = Temporary::create(|| tempfile::tempdir_in(&self.out))?;
        let runner = Self {
            out: out.path().into(),
            ..self.clone()
        };
        let play = |sequence: &Sequence| {
            let played = if quickly && sequence.setup.twin.is_none() {
                runner.play_once(sequence, 1, CheckMode::Records)
            } else {
                runner.play(sequence, 1)
            };
            Ok(played?
                .seen
                .iter()
                .any(|seen| seen.failure.is_same_finding(failure)))
        };
        reproduces(sequence, play)
    }

    fn play_twice(&self, sequence: &Sequence, twin: &Twin, seed: u64) -> anyhow::Result<Session> {
        let began = Instant::now();
        let mut first = self.play_once(sequence, seed, CheckMode::Responses)?;
        if first.is_new_or_crash() {
            if let Reproducer::Requests(sent) = &mut first.by {
                sent.setup.twin = None;
            }
            return Ok(first);
        }
        let other = match twin {
            Twin::Store(store) => {
                Some(self.on(self.others.get(store).context("no such store")?.clone()))
            }
            _ => None,
        };
        let (lines, numbers) = twin.of(sequence, &first.end.responses);
        let second =
            other
                .as_ref()
                .unwrap_or(self)
                .play_once(&lines, seed, CheckMode::Responses)?;
        // If only the twin triggers a known bug, that bug explains the difference.
        if second.is_new_or_crash() || other.is_none() && second.has_bug_absent_from(&first) {
            first.remove()?;
            let other_store = other.map(|other| other.subject.pin.spec);
            return Ok(Session {
                other_store,
                ..second
            });
        }
        std::fs::remove_dir_all(second.dir()?)?;
        run_dir::point(&self.out, "latest", first.dir()?);
        add(&mut first.end.tally, &second.end.tally);
        // Do not also report a difference if either store has its own finding, or only the first run hit a known bug.
        if other.is_some() && !(first.seen.is_empty() && second.seen.is_empty())
            || first.has_bug_absent_from(&second)
        {
            return Ok(first);
        }
        // On a very slow machine, even the long leases of a twin can have expired.
        if began.elapsed().as_secs() >= SHORT_TTL.cast_unsigned() {
            return Ok(first);
        }
        let responses = second.end.responses.into_iter();
        let mut responses: Responses = responses
            .filter_map(|(at, response)| Some((numbers[at]?, response)))
            .collect();
        let support = self.support(&sequence.setup);
        for (at, response) in first.end.responses.iter_mut().chain(&mut responses) {
            if let (Some(call), TwinResponse::Accepted(body)) =
                (sequence.lines[*at].call(), response)
            {
                support.remove_declared_differences(call, body);
            }
        }
        first.end.compared = first.end.responses.len() == sequence.lines.len()
            && responses.len() == numbers.iter().flatten().count()
            && sequence
                .lines
                .iter()
                .all(runner::judging::twin::is_repeatable);
        first.update_verdict();
        let record = TwinRecord::new(
            twin.clone(),
            sequence.lines.clone(),
            std::mem::take(&mut first.end.responses),
            responses,
        );
        if let Some((number, _)) = record.difference() {
            let dir = first.dir()?.to_owned();
            if first.seen.is_empty()
                && let Reproducer::Requests(sent) = &mut first.by
            {
                sent.lines.truncate(number + 1);
                std::fs::write(dir.join(REQUESTS), sent.text())?;
            }
            std::fs::write(dir.join(TWIN), serde_json::to_vec(&record)?)?;
            first.judge(&self.plan(sequence, seed)?)?;
        }
        Ok(first)
    }

    pub(crate) fn play_once(
        &self,
        sequence: &Sequence,
        seed: u64,
        mode: CheckMode,
    ) -> anyhow::Result<Session> {
        let sequence = &mut sequence.clone();
        self.add_etcd_args(&mut sequence.setup);
        let plan = self.plan(sequence, seed)?;
        let support = self.support(&sequence.setup);
        let progress = Progress::new("", true);
        let mut ended = SessionEnd::default();
        let phases = async |admin: &Admin| {
            ended = send_sequence(&plan, admin, &progress, sequence, mode, support).await?;
            Ok(ended.store_failure.take().map_or(Ok(()), Err))
        };
        let driven = self.record(&plan, phases)?;
        let dir = driven.dir.clone();
        let failure = match driven.or_store_failed(&self.options()) {
            Ok(_) => None,
            Err(error) if error.is::<StoreFailed>() => Some(error),
            Err(error) => return Err(error),
        };
        let sent = Sequence {
            lines: std::mem::take(&mut ended.sent),
            setup: sequence.setup.clone(),
        };
        let mut played = Session {
            end: ended,
            ..Session::unjudged(Reproducer::Requests(sent), dir)
        };
        played.judge(&plan)?;
        match failure {
            Some(error) if played.seen.is_empty() => Err(error),
            _ => Ok(played),
        }
    }

    fn options(&self) -> RunOptions {
        RunOptions {
            program: self.subject.program.clone(),
            swaps: self
                .others
                .iter()
                .map(|(spec, other)| (spec.clone(), other.program.clone()))
                .collect(),
            launcher: launcher(),
            out: self.out.clone(),
            keep_data: false,
            typed: false,
            private: false,
            first_port: None,
            allows_stale: false,
            controls: self.controls.clone(),
        }
    }

    pub fn record<T>(
        &self,
        plan: &Plan,
        phases: impl AsyncFnOnce(&Admin) -> anyhow::Result<T>,
    ) -> anyhow::Result<Driven<T>> {
        let options = self.options();
        // Sessions already run in parallel. A second thread per session would only add a wake-up to every request.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(record(plan, &options, &Progress::new("", true), phases))
    }

    pub fn plan(&self, sequence: &Sequence, seed: u64) -> anyhow::Result<Plan> {
        static SCENARIO: LazyLock<Scenario> = LazyLock::new(|| {
            Scenario::parse("hunt", PLAN).unwrap_or_else(|error| unreachable!("{error}"))
        });
        let mut plan = scenarios::plan(&SCENARIO, seed, &Overrides::default())?;
        plan.origin = PlanOrigin::Hunt;
        plan.store = self.subject.pin.clone();
        let mixed = sequence
            .setup
            .mixed
            .iter()
            .filter_map(|store| self.others.get(store));
        plan.swaps = mixed.clone().map(|other| other.pin.clone()).collect();
        if let Some(other) = sequence.setup.other_store() {
            plan.typed = vec![plan.scenario.clone(), "--store".into(), other.into()];
        }
        plan.cluster.members = sequence.setup.members;
        if self.support(&sequence.setup).is_confined() {
            plan.traffic.profile.prefixes = vec![PREFIX.into()];
        }
        // Use short timeouts: a single member cannot lose leadership, and larger clusters elect a new leader sooner.
        (plan.cluster.heartbeat_ms, plan.cluster.election_ms) = match sequence.setup.members {
            1 => (10, 100),
            _ => (20, 200),
        };
        plan.cluster.flags.clone_from(&sequence.setup.flags);
        if sequence.setup.certificates {
            if self
                .support(&sequence.setup)
                .lacks(Feature::CertificateUsers)
            {
                return Err(usage(
                    "these requests need certificate-users, which the store lacks; name another with --store",
                ));
            }
            plan.cluster.tls = true;
            plan.cluster
                .flags
                .extend(CERTIFICATE_FLAGS.map(str::to_owned));
        }
        let mut faults = sequence.lines.iter().map(Line::fault);
        plan.cluster.peer_proxies = faults.any(|fault| fault == Some(Fault::Cut));
        if let Some(count) = sequence.setup.snapshot_count {
            plan.cluster.snapshot_count = count;
        }
        // Only responses are judged, not what survives a crash of the machine.
        let no_fsync = "--unsafe-no-fsync";
        if self.accepts(no_fsync) {
            plan.cluster.flags.push(no_fsync.into());
        }
        if plan.store.kind == StoreKind::Embedded {
            // The embedded store rejects unknown flags.
            plan.cluster
                .flags
                .retain(|flag| subject::embedded_takes(flag));
        }
        // Members' heaps are small, and collecting garbage less often saves a seventh of a session's CPU time.
        plan.cluster.env = vec!["GOGC=400".into()];
        plan.planted.clone_from(&self.planted);
        let subjects = std::iter::once(&self.subject).chain(mixed);
        let programs = subjects.map(|subject| &subject.program);
        // A member that rejects a flag of a replayed sequence reports that when it starts.
        subject::fit_flags(&mut plan, programs.clone(), |_| false);
        subject::enable_assertions(&mut plan, programs);
        Ok(plan)
    }

    /// Whether every etcd binary in the hunt accepts this flag.
    pub(crate) fn accepts(&self, flag: &str) -> bool {
        let mut subjects = std::iter::once(&self.subject).chain(self.others.values());
        subjects.all(|subject| subject.accepts(flag))
    }
}

/// Calls `play` until it returns whether a finding reproduced. If the sequence cannot be run in two attempts, although
/// a default cluster of the same size works, it counts as not reproducing: shrinking may have left a combination of
/// flags that etcd rejects.
fn reproduces(
    sequence: &Sequence,
    mut play: impl FnMut(&Sequence) -> anyhow::Result<bool>,
) -> anyhow::Result<bool> {
    let control = Sequence {
        setup: Setup::of(sequence.setup.members, 1),
        lines: Vec::new(),
    };
    for _ in 0..2 {
        match play(sequence) {
            Err(error) if !error.is::<Interrupted>() => play(&control)?,
            result => return result,
        };
    }
    Ok(false)
}

pub(crate) fn add(sum: &mut Tally, tally: &Tally) {
    for (call, counts) in tally {
        let sums = sum.entry(call.clone()).or_default();
        sums.iter_mut()
            .zip(counts)
            .for_each(|(sum, count)| *sum += count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result if the sequence and the control, which has no lines, fail so many times before they work.
    fn after_failures(mut of_sequence: u32, mut of_control: u32) -> Option<bool> {
        let sequence = Sequence {
            setup: Setup::of(3, 1),
            lines: vec![Line::of_fault(Fault::Wait, 1)],
        };
        let result = reproduces(&sequence, |played| {
            let is_control = played.lines.is_empty();
            let failures = if is_control {
                &mut of_control
            } else {
                &mut of_sequence
            };
            if *failures > 0 {
                *failures -= 1;
                anyhow::bail!("no member started");
            }
            Ok(!is_control)
        });
        result.ok()
    }

    #[test]
    fn intended_behaviour_is_not_a_violation_and_a_pass_needs_the_comparison() {
        let sighting = |known: Option<&str>, by_design| Sighting {
            failure: Failure::default(),
            title: String::new(),
            explanation: Vec::new(),
            known: known.map(Into::into),
            resemblance: None,
            by_design,
            releases: Vec::new(),
        };
        let new = sighting(None, None);
        let known = sighting(Some("etcd #1"), None);
        let intended = sighting(None, Some("documented"));
        for (seen, compared, exit) in [
            (vec![], false, Exit::Inconclusive),
            (vec![], true, Exit::Holds),
            (vec![intended.clone()], false, Exit::Holds),
            (vec![intended, known.clone()], true, Exit::Known),
            (vec![known, new], true, Exit::Violated),
        ] {
            let sent = Sequence {
                setup: Setup::of(1, 1),
                lines: Vec::new(),
            };
            let mut session = Session::new(Reproducer::Requests(sent), Outcome::default());
            session.seen = seen;
            session.end.compared = compared;
            session.update_verdict();
            assert_eq!(session.outcome.exit(), exit);
            // No request was accepted.
            assert_eq!(session.has_tested(), !session.seen.is_empty());
        }
    }

    #[test]
    fn a_failed_try_is_repeated_and_a_failing_machine_is_an_error() {
        assert_eq!(after_failures(0, 9), Some(true));
        assert_eq!(after_failures(1, 0), Some(true));
        assert_eq!(after_failures(9, 0), Some(false));
        assert_eq!(after_failures(9, 9), None);
    }
}
