//! Plays a sequence on a fresh cluster, and says what it showed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Instant;

use anyhow::Context as _;
use checker::known::Symptom;
use scenarios::plan::{AuthPlan, Plan, Planted, StoreKind};
use scenarios::{Overrides, Scenario};

pub(crate) use super::client::Tally;
use super::find::REQUESTS;
use super::playing::{Look, Playing};
use super::sequence::{Fault, Line, Sequence, Setup, Twin};
use super::sign::Seen;
use super::state::SHORT_TTL;
use super::twin::Answers;
use crate::admin::Admin;
use crate::judging::{self, EVIDENCE, Evidence};
use crate::launcher::launcher;
use crate::progress::Progress;
use crate::run::{Driven, Interrupted, RunOptions, record};
use crate::run_dir;
use crate::subject::{self, Subject};

/// The plan of a session, but for its cluster.
const PLAN: &str = r#"
name = "hunt"
title = "hunt"
[cluster]
members = 1
heartbeat = "50 ms"
election = "500 ms"
snapshot_count = 10000
[traffic]
clients = 1
"#;

/// What a sequence is played by.
#[derive(Clone)]
pub(crate) struct Player {
    pub(crate) subject: Subject,
    /// Further stores, by what sequences call them.
    pub(crate) others: BTreeMap<String, Subject>,
    /// Where run directories go.
    pub(crate) out: PathBuf,
    /// The bug that is put into every member.
    pub(crate) planted: Option<Planted>,
}

/// What playing a sequence came to.
pub(crate) struct Played {
    pub(crate) dir: PathBuf,
    pub(crate) seen: Vec<Seen>,
    pub(crate) tally: Tally,
    /// The lines that were sent before it was over, in this order.
    pub(crate) sent: Sequence,
    /// A member ended by itself, and did so again when it was started.
    pub(crate) ends_again: bool,
    /// All that members hold could be compared in the end, or all answers with the twin's.
    pub(crate) compared: bool,
    answers: Answers,
    evidence: Evidence,
}

impl Played {
    fn judge(&mut self) -> anyhow::Result<()> {
        if !self.evidence.is_empty() {
            std::fs::write(self.dir.join(EVIDENCE), serde_json::to_vec(&self.evidence)?)?;
        }
        self.seen = Seen::of_run(&self.dir, &judging::judgement(&self.dir)?)?;
        Ok(std::fs::write(self.dir.join(REQUESTS), self.sent.text())?)
    }

    /// Whether it shows a known bug that the other does not.
    fn is_alone_with_a_bug(&self, other: &Self) -> bool {
        let is_own = |own: &Seen| other.seen.iter().all(|one| one.known != own.known);
        self.seen.iter().any(is_own)
    }

    /// Whether it shows more than wrong answers by known bugs.
    fn is_find(&self) -> bool {
        self.seen
            .iter()
            .any(|one| one.known.is_none() || one.sign.is_crash())
    }
}

impl Player {
    pub(crate) fn new(subject: Subject, out: PathBuf) -> Self {
        Self {
            subject,
            others: BTreeMap::new(),
            out,
            planted: None,
        }
    }

    /// The same on another store, as it is.
    pub(crate) fn on(&self, subject: Subject) -> Self {
        Self {
            subject,
            planted: None,
            ..self.clone()
        }
    }

    /// Plays a sequence. Its run directory stays.
    pub(crate) fn play(&self, sequence: &Sequence, seed: u64) -> anyhow::Result<Played> {
        match &sequence.setup.twin {
            Some(twin) => self.play_twice(sequence, twin, seed),
            None => self.play_once(sequence, seed, Look::State),
        }
    }

    /// Whether a sequence reproduces this symptom; `quickly` omits the final restart and comparison. Fails if the
    /// machine cannot run a cluster at all.
    pub(crate) fn shows(
        &self,
        sequence: &Sequence,
        sign: &Symptom,
        quickly: bool,
    ) -> anyhow::Result<bool> {
        let out = tempfile::tempdir_in(&self.out)?;
        let player = Self {
            out: out.path().into(),
            ..self.clone()
        };
        let play = |sequence: &Sequence| {
            let played = if quickly && sequence.setup.twin.is_none() {
                player.play_once(sequence, 1, Look::Records)
            } else {
                player.play(sequence, 1)
            };
            Ok(played?.seen.iter().any(|seen| seen.sign.is_same(sign)))
        };
        reproduces(sequence, play)
    }

    fn play_twice(&self, sequence: &Sequence, twin: &Twin, seed: u64) -> anyhow::Result<Played> {
        let began = Instant::now();
        let mut first = self.play_once(sequence, seed, Look::Answers)?;
        if first.is_find() {
            first.sent.setup.twin = None;
            return Ok(first);
        }
        let other = match twin {
            Twin::Store(store) => {
                Some(self.on(self.others.get(store).context("no such store")?.clone()))
            }
            _ => None,
        };
        let (lines, numbers) = twin.of(sequence, &first.answers);
        let second = other
            .as_ref()
            .unwrap_or(self)
            .play_once(&lines, seed, Look::Answers)?;
        // A known bug that only the twin triggers is the difference.
        if other.is_none() && (second.is_find() || second.is_alone_with_a_bug(&first)) {
            std::fs::remove_dir_all(&first.dir)?;
            return Ok(second);
        }
        std::fs::remove_dir_all(&second.dir)?;
        run_dir::point(&self.out, "latest", &first.dir);
        add(&mut first.tally, &second.tally);
        // A wrong answer of one store is a find of that store, and no difference besides; nor is a known bug that only
        // the first has met.
        if other.is_some() && !(first.seen.is_empty() && second.seen.is_empty())
            || first.is_alone_with_a_bug(&second)
        {
            return Ok(first);
        }
        // On a very slow machine, even the long leases of a twin can have expired.
        if began.elapsed().as_secs() >= SHORT_TTL.cast_unsigned() {
            return Ok(first);
        }
        let answers = second.answers.into_iter();
        let answers: Answers = answers
            .filter_map(|(at, answer)| Some((numbers[at]?, answer)))
            .collect();
        first.compared = first.answers.len() == sequence.lines.len()
            && answers.len() == numbers.iter().flatten().count()
            && sequence.lines.iter().all(super::twin::is_repeatable);
        if let Some((number, found)) = twin.difference(&sequence.lines, &first.answers, &answers) {
            if first.seen.is_empty() {
                first.sent.lines.truncate(number + 1);
            }
            first.evidence.push(found);
            first.judge()?;
        }
        Ok(first)
    }

    fn play_once(&self, sequence: &Sequence, seed: u64, look: Look) -> anyhow::Result<Played> {
        let plan = self.plan(sequence, seed)?;
        let phases =
            async |admin: &Admin| Playing::new(admin, sequence, look)?.play(sequence).await;
        let Driven {
            dir, result: ended, ..
        } = self.record(&plan, phases)?;
        let lines = ended.sent.iter().map(|at| sequence.lines[*at].clone());
        let mut played = Played {
            dir,
            seen: Vec::new(),
            sent: Sequence {
                lines: lines.collect(),
                setup: sequence.setup.clone(),
            },
            tally: ended.tally,
            ends_again: ended.ends_again,
            compared: ended.compared,
            answers: ended.answers,
            evidence: ended.evidence,
        };
        played.sent.drop_absent();
        played.judge()?;
        Ok(played)
    }

    pub(super) fn record<T>(
        &self,
        plan: &Plan,
        phases: impl AsyncFnOnce(&Admin) -> anyhow::Result<T>,
    ) -> anyhow::Result<Driven<T>> {
        let options = RunOptions {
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
        };
        // Sessions go on side by side: a second thread for each would only be woken for every request.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(record(plan, &options, &Progress::new("", true), phases))
    }

    pub(crate) fn plan(&self, sequence: &Sequence, seed: u64) -> anyhow::Result<Plan> {
        static SCENARIO: LazyLock<Scenario> = LazyLock::new(|| {
            Scenario::parse("hunt", PLAN).unwrap_or_else(|error| unreachable!("{error}"))
        });
        let mut plan = scenarios::plan(&SCENARIO, seed, &Overrides::default())?;
        plan.title = Plan::HUNT_TITLE.into();
        plan.store = self.subject.pin.clone();
        let mixed = sequence
            .setup
            .mixed
            .iter()
            .filter_map(|store| self.others.get(store));
        plan.swaps = mixed.map(|other| other.pin.clone()).collect();
        plan.cluster.members = sequence.setup.members;
        // Nobody can depose a lone member, and others elect another leader the sooner.
        (plan.cluster.heartbeat_ms, plan.cluster.election_ms) = match sequence.setup.members {
            1 => (10, 100),
            _ => (20, 200),
        };
        plan.cluster.flags.clone_from(&sequence.setup.flags);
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
            // It rejects flags that it does not have.
            plan.cluster
                .flags
                .retain(|flag| subject::embedded_takes(flag));
        }
        // Their heaps are small, and collecting them less often saves a seventh of a session's processor time.
        plan.cluster.env = vec!["GOGC=400".into()];
        // Members hash passwords quickly then.
        plan.auth = Some(AuthPlan { users: Vec::new() });
        plan.planted.clone_from(&self.planted);
        let mixed = sequence.setup.mixed.iter();
        let mixed = mixed.filter_map(|store| self.others.get(store));
        let subjects = std::iter::once(&self.subject).chain(mixed);
        let programs = subjects.map(|subject| &subject.program);
        // A member that rejects a flag of a replayed sequence reports that when it starts.
        subject::fit_flags(&mut plan, programs.clone(), |_| false);
        subject::enable_assertions(&mut plan, programs);
        Ok(plan)
    }

    /// Whether no binary of etcd in the hunt rejects this flag.
    pub(crate) fn accepts(&self, flag: &str) -> bool {
        let mut subjects = std::iter::once(&self.subject).chain(self.others.values());
        subjects.all(|subject| subject.accepts(flag))
    }
}

/// Calls `play` until it gives a result. A sequence that fails twice while a plain cluster of its size works cannot be
/// played, and so does not reproduce: etcd rejects some subsets of a valid set of flags.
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

pub(super) fn add(sum: &mut Tally, tally: &Tally) {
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
    fn a_failed_try_is_repeated_and_a_failing_machine_is_an_error() {
        assert_eq!(after_failures(0, 9), Some(true));
        assert_eq!(after_failures(1, 0), Some(true));
        assert_eq!(after_failures(9, 0), Some(false));
        assert_eq!(after_failures(9, 9), None);
    }
}
