//! Prepares a stored plan for a rerun. Executes nothing except etcd releases unless the user allows it.
//!
//! The user must also allow each environment variable, flag or URL in the plan that could name a file or an address.
//! For the same reason, the commands that `gauntlet check` suggests have a placeholder instead of a stored binary's
//! path.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crate::hunter::session::HuntRunner;
use checker::history::words::printable;
use checker::verdict::{Exit, Verdict};
use reports::{allow_flags, quoted, rerun_flags};
use runner::campaign::planting::{accepts_planting_flag, replant};
use runner::campaign::{PreparedRun, create_output_dir, pin_swaps, resolve};
use runner::crash::{Focus, KEPT_STATE};
use runner::run::Outcome;
use runner::run::progress::Progress;
use runner::sequence::Sequence;
use runner::subject::{Subject, fit_flags};
use runner::system::console::errln;
use runner::system::usage::usage;
use scenarios::plan::{Plan, StoreKind, StorePin};

use crate::triage::original::{KeptState, Original, Selector};
use crate::triage::replay;

/// How often `gauntlet reproduce` runs a plan without `--runs`.
pub const ATTEMPTS_DEFAULT: u64 = 5;

/// The plan to rerun, and what it may execute.
pub struct Rerun<'a> {
    /// A job's output, a run directory, an archive of either, a `plan.toml` or a `report.html`.
    pub path: &'a Path,
    /// The store to use instead of the plan's. Naming it is consent to run it, whatever its checksum.
    pub store: Option<&'a String>,
    /// Whether the store's binary may differ from the one that the plan is pinned to.
    pub anyway: bool,
    /// The commands, paths, variables and flags that the user allows the plan to use.
    pub allowed: &'a [String],
    /// The parent directory for run directories.
    pub out: &'a Path,
}

/// A stored run that is ready to be repeated.
pub struct Repetition {
    ready: PreparedRun,
    /// The generated requests that replace the plan's traffic, if any.
    replay: Option<(HuntRunner, Sequence)>,
    /// The crash state that the next attempt restarts. Later attempts derive their own.
    kept_state: Mutex<Option<KeptState>>,
    /// The crash states at which the other attempts aim.
    focus: Option<Focus>,
}

impl Repetition {
    /// For measuring a rate. A kept state fails every time, which says nothing about a new run.
    pub fn without_kept_state(self) -> Self {
        Self {
            kept_state: Mutex::default(),
            ..self
        }
    }

    pub fn plants_bug(&self) -> bool {
        self.ready.plan.planted.is_some()
    }

    /// Prints why and returns `None` if the store or the machine lacks something that the plan needs.
    pub fn if_runnable(self) -> Option<Self> {
        if self.ready.missing.is_empty() {
            return Some(self);
        }
        errln!(
            "gauntlet: the plan cannot be run here: {}",
            self.ready.missing.join("; ")
        );
        None
    }

    pub fn run(&self, progress: &Progress) -> anyhow::Result<Outcome> {
        match &self.replay {
            Some((runner, requests)) => replay::outcome(requests, runner, self.ready.plan.seed),
            None => {
                let kept = self
                    .kept_state
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .take();
                let focus = kept
                    .as_ref()
                    .map(|dir| Focus::Kept(dir.path().join(KEPT_STATE)));
                let mut ready = self.ready.clone();
                ready.options.controls.focus = focus.or_else(|| self.focus.clone());
                ready.run(progress)
            }
        }
    }
}

impl Rerun<'_> {
    /// Resolves the store of a run's plan. If the plan cannot run on this machine, prints why and returns `None`.
    pub fn prepare_plan(&self, original: &Original) -> anyhow::Result<Option<PreparedRun>> {
        if original.plan.is_hunt() {
            return Err(needs_replay(
                original,
                "has generated requests, which are not in its plan.toml",
            ));
        }
        let repetition = self.repetition(original)?.if_runnable();
        Ok(repetition.map(|repetition| repetition.ready))
    }

    /// Loads the run, as [`Original::load`] does.
    pub fn load(&self, run: Option<&str>) -> anyhow::Result<Option<Original>> {
        let store = self.store.map(String::as_str);
        Original::load(self.path, Selector { run, store })
    }

    /// Prepares to repeat the run on the build that it failed on. `None` if that is the build under test, is not on this
    /// machine, or needs the user's consent.
    pub fn on_original_build(
        &self,
        original: &Original,
        tested: &Repetition,
    ) -> Option<Repetition> {
        let pin = original.plan.tested_store();
        let is_missing = pin.spec.starts_with("etcd@") && !is_installed(&pin.version);
        if is_missing || tested.ready.plan.tested_store().sha256 == pin.sha256 {
            return None;
        }
        let rerun = Rerun {
            store: None,
            anyway: false,
            ..*self
        };
        let repetition = rerun
            .repetition(original)
            .ok()
            .filter(|repetition| repetition.ready.missing.is_empty())?;
        Some(repetition.without_kept_state())
    }

    /// Checks what the run would execute, and resolves its stores.
    pub fn repetition(&self, original: &Original) -> anyhow::Result<Repetition> {
        self.repetition_with(original, original.plan.for_rerun()?)
    }

    /// Like [`repetition`](Self::repetition), with an edited copy of the original's plan.
    pub(crate) fn repetition_with(
        &self,
        original: &Original,
        mut plan: Plan,
    ) -> anyhow::Result<Repetition> {
        crate::triage::stored_test::reject(original)?;
        let requests = original.requests.as_ref();
        if original.plan.is_hunt() && requests.is_none() {
            return Err(needs_replay(original, "lacks the run's generated requests"));
        }
        if requests.is_some_and(|requests| requests.setup.other_store().is_some()) {
            return Err(needs_replay(original, "needs two stores"));
        }
        if let Some(requests) = requests {
            plan.cluster.flags.clone_from(&requests.setup.flags);
        }
        let (ready, subject) = self.bind(plan, &requests.map_or(Vec::new(), remote_urls))?;
        let replay = requests.map(|requests| {
            let mut runner = HuntRunner::new(subject, ready.options.out.clone());
            runner.planted.clone_from(&ready.plan.planted);
            (runner, requests.clone())
        });
        // Another binary would not have left this state.
        let is_same_binary = ready.plan.store.sha256 == original.plan.store.sha256
            || self.store.is_none() && !self.anyway;
        let kept_state = Mutex::new(original.kept_state.clone().filter(|_| is_same_binary));
        Ok(Repetition {
            ready,
            replay,
            kept_state,
            focus: Focus::of_target(&original.target),
        })
    }

    /// Pins a plan to the stores on this machine. `urls` need consent in addition to the plan.
    fn bind(&self, mut plan: Plan, urls: &[String]) -> anyhow::Result<(PreparedRun, Subject)> {
        let tested = plan.tested_store().clone();
        let pinned = plan.store.clone();
        if let Some(store) = self.store {
            plan.replace_tested_store(store);
        }
        let is_replaced = self.store.is_some() && plan.under_test.is_none();
        let without = if is_replaced {
            &[][..]
        } else {
            &pinned.without
        };
        self.check_consent(&plan, urls)?;
        let subject = resolve(&plan.store.spec, without)?;
        let (mut pin, program) = (subject.pin.clone(), subject.program.clone());
        let pinned_swaps = plan.swaps.clone();
        let (swaps, _) = pin_swaps(&mut plan, None)?;
        if !self.anyway {
            if is_replaced {
                note_other_binary(&tested, &pin);
            } else {
                compare(Some(&pinned), &pin)?;
            }
            for swap in &plan.swaps {
                if self.store == Some(&swap.spec) {
                    note_other_binary(&tested, swap);
                } else {
                    compare(
                        pinned_swaps.iter().find(|pinned| pinned.spec == swap.spec),
                        swap,
                    )?;
                }
            }
        }
        let is_other_store = pin.kind != pinned.kind || pin.version != pinned.version;
        if pin.version.is_empty() {
            // A command store does not report its version, but the plan may state it.
            pin.version = pinned.version;
        }
        if !is_replaced {
            (pin.conforms, pin.errors) = (pinned.conforms, pinned.errors);
        }
        if pin.sha256 != pinned.sha256 {
            plan.widen_delays_to_files();
        }
        plan.store = pin;
        let planting_error = if is_other_store && !accepts_planting_flag(&plan, &program) {
            replant(&mut plan).err()
        } else {
            None
        };
        let programs = std::iter::once(&program).chain(swaps.values());
        let missing_flags = fit_flags(&mut plan, programs, |_| true).into_iter();
        let mut ready = PreparedRun::new(plan, program, swaps, &create_output_dir(self.out)?)?;
        ready.missing.extend(planting_error);
        ready.missing.extend(missing_flags.map(|flag| flag.message));
        ready.options.typed = false;
        Ok((ready, subject))
    }

    /// Rejects a plan that executes anything but etcd releases, unless the user explicitly allowed it. Plans may be
    /// untrusted.
    fn check_consent(&self, plan: &Plan, urls: &[String]) -> anyhow::Result<()> {
        let given = |text: &&str| {
            let mut given = self.allowed.iter().chain(self.store);
            given.any(|given| given == text)
        };
        let mut texts = plan.needs_consent();
        texts.extend(urls.iter().map(String::as_str));
        texts.retain(|text| !given(text));
        if texts.is_empty() {
            return Ok(());
        }
        let lines: String = texts
            .iter()
            .map(|text| format!("\n  {}", printable(text)))
            .collect();
        let own_store = if texts.contains(&plan.tested_store().spec.as_str()) {
            " Pass --store to use your own build."
        } else {
            ""
        };
        Err(usage(format!(
            "the plan would run or load the following, which is not an etcd release:{lines}\nNothing was run.{own_store} If you trust each, add{}",
            allow_flags(&texts)
        )))
    }
}

/// The command line that reruns a plan. It includes flags that allow everything the plan executes, so use it only for a
/// plan that the user has already allowed.
pub fn reproduce_command(dir: &Path, plan: &Plan) -> String {
    let dir = dir.display().to_string();
    format!("gauntlet reproduce {}{}", quoted(&dir), rerun_flags(plan))
}

/// Describes an outcome, as in `violated (linearizable, durable)`.
pub fn verdict_with_guarantees(outcome: &Outcome) -> String {
    let names: Vec<_> = outcome.broken.iter().map(|g| g.name()).collect();
    if names.is_empty() {
        outcome.verdict_name().to_owned()
    } else {
        format!("violated ({})", names.join(", "))
    }
}

/// Returns the canonical path of a run directory, or a usage error if `dir` is not one.
pub fn run_directory(dir: &Path) -> anyhow::Result<PathBuf> {
    if !dir.is_dir() {
        return Err(usage(format!(
            "{} is not a directory: pass a run directory, for example runs/latest",
            dir.display()
        )));
    }
    if !dir.join("plan.toml").is_file() {
        return Err(usage(format!(
            "{} is not a run directory: it has no plan.toml. Run directories are runs/<scenario>/<time>-<seed>-<pid>, and runs/latest points at the last one",
            dir.display()
        )));
    }
    Ok(std::fs::canonicalize(dir)?)
}

pub(crate) fn is_installed(version: &str) -> bool {
    let known = version.parse().ok().zip(install::Options::from_env().ok());
    known.is_some_and(|(version, options)| install::path(&version, &options).is_ok())
}

fn needs_replay(original: &Original, reason: &str) -> anyhow::Error {
    let name = &original.name;
    usage(format!(
        "{name} {reason}: pass its requests.jsonl to gauntlet hunt --replay"
    ))
}

/// The URLs in a sequence, except placeholders for the run's own ports. A request that adds a member makes the store
/// connect to its URL.
fn remote_urls(sequence: &Sequence) -> Vec<String> {
    const OWN: [&str; 3] = [
        "http://127.0.0.1:$port",
        "http://127.0.0.1:$peer",
        "http://localhost:$port",
    ];
    let is_remote = |text: &&str| {
        let stem = text.trim_end_matches(|char: char| char == '/' || char.is_ascii_digit());
        text.contains("://") && !OWN.contains(&stem)
    };
    let text = sequence.text();
    let urls = BTreeSet::from_iter(text.split('"').filter(is_remote));
    urls.into_iter().map(str::to_owned).collect()
}

fn describe(pin: &StorePin) -> String {
    printable(&format!(
        "{} ({}, sha256 {})",
        pin.spec, pin.version, pin.sha256
    ))
}

fn note_other_binary(pinned: &StorePin, found: &StorePin) {
    if pinned.sha256 != found.sha256 {
        let name = |pin: &StorePin| {
            let store = match pin.kind {
                StoreKind::Embedded => "the embedded store".to_owned(),
                StoreKind::Etcd => format!("etcd {}", pin.version),
                StoreKind::Command => pin.spec.clone(),
            };
            printable(format!("{store} {:.8}", pin.sha256).trim())
        };
        errln!(
            "The binary differs from the original run's: {}, not {}.",
            name(found),
            name(pinned)
        );
    }
}

/// Rejects a store that differs from the one that the plan is pinned to. Releases are compared by version only, because
/// machines install them from different sources and build the embedded store themselves.
fn compare(pinned: Option<&StorePin>, found: &StorePin) -> anyhow::Result<()> {
    let Some(pinned) = pinned else {
        return Err(usage(format!(
            "the plan does not record which binary it ran on: pass --anyway to run it on {}",
            describe(found)
        )));
    };
    if pinned.sha256 == found.sha256 {
        return Ok(());
    }
    let released = found.kind == StoreKind::Embedded || found.spec.starts_with("etcd@");
    if released && (&pinned.spec, &pinned.version) == (&found.spec, &found.version) {
        errln!(
            "This build of {} has another checksum than the original run's.",
            found.describe()
        );
        return Ok(());
    }
    Err(usage(format!(
        "the plan is pinned to {}, but the store here is {}: pass --anyway to use it",
        describe(pinned),
        describe(found)
    )))
}

/// Whether a run violated a guarantee. That includes liveness, although the run's verdict is then inconclusive. A
/// failed command of `gauntlet test` counts too.
pub fn is_failure(outcome: &Outcome) -> bool {
    outcome.verdict == Some(Verdict::Violated)
        || !outcome.broken.is_empty()
        || outcome.exit() == Exit::CommandFailed
}

/// Whether a run has something to reproduce: a violation or a failed step.
pub fn has_failed(outcome: &Outcome) -> bool {
    is_failure(outcome) || !outcome.shown.is_empty()
}
