//! Prepares a stored plan for a rerun. Executes nothing except etcd releases unless the user allows it.

use std::path::{Path, PathBuf};

use checker::history::words::printable;
use checker::history::{Folder, read_text, text_of};
use checker::known::Failure;
use checker::verdict::{Judgement, Verdict};
use reports::quoted;
use runner::campaign::{Outcome, PreparedRun, create_output_dir, pin_swaps, resolve};
use runner::run::archive::Archive;
use runner::run::judging;
use runner::subject::{Subject, fit_flags};
use runner::system::console::errln;
use runner::system::usage::usage;
use scenarios::plan::{Plan, StoreKind, StorePin};

use crate::replay::is_sequence;

/// The plan to rerun, and what it may execute.
pub struct Rerun<'a> {
    /// A run directory, an archive of one, a `plan.toml` or a `report.html`.
    pub path: &'a Path,
    /// The store to use instead of the plan's.
    pub store: Option<&'a String>,
    /// Whether the store's binary may differ from the one that the plan is pinned to.
    pub anyway: bool,
    /// The commands, paths, variables and flags that the user allows the plan to use.
    pub allowed: &'a [String],
    /// The parent directory for run directories.
    pub out: &'a Path,
}

impl Rerun<'_> {
    /// Reads the plan, resolves its store, and returns them with the original outcome. If the plan cannot run on this
    /// machine, prints why and returns `None`.
    pub fn prepare(&self) -> anyhow::Result<Option<(PreparedRun, Outcome)>> {
        let (mut plan, outcome) = read(self.path)?;
        if plan.is_hunt() {
            return Err(usage(format!(
                "{} was written by gauntlet hunt, so its plan.toml does not contain the requests: pass its requests.jsonl to gauntlet hunt --replay",
                self.path.display()
            )));
        }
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
        self.check_consent(&plan)?;
        let Subject {
            mut pin, program, ..
        } = resolve(&plan.store.spec, without)?;
        let pinned_swaps = plan.swaps.clone();
        let (swaps, _) = pin_swaps(&mut plan, None)?;
        if !self.anyway {
            compare(Some(&pinned), &pin)?;
            for swap in &plan.swaps {
                let pinned = pinned_swaps.iter().find(|pinned| pinned.spec == swap.spec);
                compare(pinned, swap)?;
            }
        }
        if pin.version.is_empty() {
            // A command store does not report its version, but the plan may state it.
            pin.version = pinned.version;
        }
        plan.store = pin;
        let programs = std::iter::once(&program).chain(swaps.values());
        let missing_flags = fit_flags(&mut plan, programs, |_| true).into_iter();
        let mut ready = PreparedRun::new(plan, program, swaps, &create_output_dir(self.out)?)?;
        ready.missing.extend(missing_flags.map(|flag| flag.message));
        ready.options.typed = false;
        if !ready.missing.is_empty() {
            let missing = ready.missing.join("; ");
            errln!("gauntlet: the plan cannot be run here: {missing}");
            return Ok(None);
        }
        Ok(Some((ready, outcome)))
    }

    /// Rejects a plan that executes anything but etcd releases, unless the user explicitly allowed it. Plans may be
    /// untrusted.
    fn check_consent(&self, plan: &Plan) -> anyhow::Result<()> {
        let given = |text: &&str| {
            let mut given = self.allowed.iter().chain(self.store);
            given.any(|given| given == text)
        };
        let mut texts = plan.needs_consent();
        texts.retain(|text| !given(text));
        if texts.is_empty() {
            return Ok(());
        }
        let lines: String = texts
            .iter()
            .map(|text| format!("\n  {}", printable(text)))
            .collect();
        Err(usage(format!(
            "the plan would run or load the following, which is not an etcd release:{lines}\nNothing was run. If you trust each, add{}",
            allow_flags(&texts)
        )))
    }
}

/// The command line that reruns a plan. It includes flags that allow everything the plan executes, so use it only for a
/// plan that the user has already allowed.
pub fn reproduce_command(dir: &Path, plan: &Plan) -> String {
    let dir = dir.display().to_string();
    format!(
        "gauntlet reproduce {}{}",
        quoted(&dir),
        allow_flags(&plan.needs_consent())
    )
}

/// Describes an outcome, as in `violated (linearizable, durable)`.
pub fn verdict_with_guarantees(outcome: &Outcome) -> String {
    let names: Vec<_> = outcome.broken.iter().map(|g| g.name()).collect();
    if names.is_empty() {
        outcome.verdict_name().to_owned()
    } else {
        format!("{} ({})", outcome.verdict_name(), names.join(", "))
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

fn allow_flags(texts: &[&str]) -> String {
    let flag = |text: &&str| format!(" --allow-command {}", printable(&quoted(text)));
    texts.iter().map(flag).collect()
}

/// Rejects a store that differs from the one that the plan is pinned to. Releases are compared by version only, because
/// machines install them from different sources and build the embedded store themselves.
fn compare(pinned: Option<&StorePin>, found: &StorePin) -> anyhow::Result<()> {
    let describe =
        |pin: &StorePin| format!("{} ({}, sha256 {})", pin.spec, pin.version, pin.sha256);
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
            "gauntlet: this binary of {} has a different sha256 from the original run's; continuing, because the version is the same",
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

/// Reads a plan and its outcome from a run directory, an archive of one, a `plan.toml`, or a report that embeds the plan.
/// If there is no stored verdict, the outcome matches any violation.
fn read(path: &Path) -> anyhow::Result<(Plan, Outcome)> {
    let any_violation = |plan: &Plan| Outcome {
        verdict: Some(Verdict::Violated),
        ..Outcome::of(plan)
    };
    if path.is_dir() {
        let dir = run_directory(path)?;
        let today = || judging::judge(&dir).map(|(judgement, _)| judgement);
        let mut judgement = judging::read_verdict(&dir).or_else(|_| today())?;
        // A violation that was new at the time may be a known bug now, and a rerun would report it as known.
        if judgement.new > 0
            && let Ok(today) = today()
            && today.verdict == judgement.verdict
        {
            judgement = today;
        }
        let plan = judging::read_plan(&dir)?;
        let outcome = Outcome::of_judgement(&plan, &judgement);
        return Ok((plan, outcome));
    }
    let name = path.display().to_string();
    if is_sequence(&name) {
        return Err(usage(format!(
            "{name} is a file of requests, not a plan; run it with gauntlet hunt --replay"
        )));
    }
    let archive = Archive::read(path, &["plan.toml", "verdict.json"])
        .map_err(|error| usage(format!("{name}: {error:#}")))?;
    if let Some(Archive { files, .. }) = archive {
        let plan = Folder::Files(&files).open("plan.toml").and_then(text_of);
        let plan = plan.map_err(|error| {
            usage(format!(
                "{name} contains no plan.toml: {error}; pass an archive of a run directory"
            ))
        })?;
        let plan = Plan::from_toml(&format!("{name}: plan.toml"), &plan)?;
        let Some(bytes) = files.get("verdict.json") else {
            let outcome = any_violation(&plan);
            return Ok((plan, outcome));
        };
        let judgement = Judgement::read(bytes);
        let malformed = |error| usage(format!("{name}: verdict.json is malformed: {error:#}"));
        let outcome = Outcome::of_judgement(&plan, &judgement.map_err(malformed)?);
        return Ok((plan, outcome));
    }
    let text = read_text(path).map_err(|error| usage(format!("cannot read {name}: {error}")))?;
    let plan = reports::plan_in(&text);
    if plan.is_none() && (text.trim_start().starts_with('<') || !text.contains('=')) {
        return Err(usage(format!(
            "{name} contains no plan: pass a report.html that gauntlet wrote, its run directory, or the plan.toml there"
        )));
    }
    let plan = Plan::from_toml(&name, plan.as_deref().unwrap_or(&text))?;
    let outcome = match reports::verdict_in(&text) {
        None => any_violation(&plan),
        Some((verdict, broken)) => Outcome {
            verdict: Some(verdict),
            broken,
            shown: reports::shown_in(&text),
            ..Outcome::of(&plan)
        },
    };
    Ok((plan, outcome))
}

/// Whether a rerun has the original run's verdict and one of its failures. If the original had failures that no known
/// bug explains, only those count. If only the original's violated guarantees are known, violating any of them counts.
pub fn is_reproduced(before: &Outcome, now: &Outcome) -> bool {
    let new = before.shown.iter().any(Failure::is_new);
    let mut wanted = before.shown.iter().filter(|f| f.is_new() || !new);
    let found = |failure: &Failure| now.shown.iter().any(|other| failure.is(other));
    now.verdict == before.verdict
        && if before.shown.is_empty() {
            let mut broken = before.broken.iter();
            before.broken.is_empty() || broken.any(|guarantee| now.broken.contains(guarantee))
        } else {
            wanted.any(found)
        }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write as _};

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use scenarios::{Overrides, find, plan};

    use super::*;

    fn text() -> String {
        plan(&find("steady").unwrap(), 1, &Overrides::default())
            .unwrap()
            .to_toml()
    }

    fn given(name: &str, content: &[u8]) -> anyhow::Result<(Plan, Outcome)> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(name);
        std::fs::write(&path, content).unwrap();
        read(&path)
    }

    fn tar_of(files: &[(&str, &str)]) -> Vec<u8> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        for (name, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o644);
            archive
                .append_data(&mut header, name, content.as_bytes())
                .unwrap();
        }
        archive.into_inner().unwrap().finish().unwrap()
    }

    #[test]
    fn a_plan_is_found_wherever_it_is_stored() {
        let text = text();
        let long = format!("{}/plan.toml", "runs/".repeat(40));
        for name in ["plan.toml", "runs/steady/1/plan.toml", &long] {
            let archive = tar_of(&[("a/history.jsonl.gz", "x"), (name, &text)]);
            let (plan, outcome) = given("run.tar.gz", &archive).unwrap();
            assert_eq!(plan.to_toml(), text);
            assert_eq!(outcome.verdict, Some(Verdict::Violated), "any violation");
            assert_eq!(outcome.broken, []);
        }
        let mut zip = zip::ZipWriter::new(io::Cursor::new(Vec::new()));
        zip.start_file("run/plan.toml", zip::write::SimpleFileOptions::default())
            .unwrap();
        zip.write_all(text.as_bytes()).unwrap();
        let zip = zip.finish().unwrap().into_inner();
        assert_eq!(given("x", &zip).unwrap().0.to_toml(), text);
        let alone = given("mine.toml", text.as_bytes()).unwrap();
        assert_eq!(alone.0.to_toml(), text);
    }

    #[test]
    fn a_source_without_a_plan_is_reported() {
        let text = text();
        let refused = |content: &[u8], says: &str| {
            let error = format!("{:#}", given("given", content).unwrap_err());
            assert!(error.contains(says), "{error}");
        };
        refused(
            &tar_of(&[("a/plan.toml", &text), ("b/plan.toml", &text)]),
            "more than one run",
        );
        refused(&tar_of(&[("a/log", "x")]), "no plan.toml");
        refused(b"<!DOCTYPE html><p>hello", "contains no plan");
        refused(b"PK\x03\x04 and no more", "given: ");
        let cut = tar_of(&[("a/plan.toml", &text)]);
        refused(&cut[..cut.len() / 2], "given: ");
    }
}
