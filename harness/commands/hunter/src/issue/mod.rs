//! Writes the issue page of a plan's failure, with a script that needs only etcd, bash and curl.

mod script;
mod shell;
mod steps;
mod trial;

use std::fmt::Write as _;
use std::path::Path;
use std::time::Instant;

use checker::history::words::printable;
use checker::run::{About, Recorded, Run};
use checker::verdict::{Finding, FindingKind, Guarantee, Judgement};
use reports::Story;
use runner::campaign::odds::HitCount;
use runner::crash::KEPT_STATE;
use runner::judging::Symptoms;
use runner::run::run_dir::write_whole;
use scenarios::plan::{Plan, StoreKind, StorePin};

use self::script::{HEAD_STARTS, Script, omissions};
pub use self::trial::ScriptRuns;
use crate::find::{HuntFinding, ReproductionRate};
use crate::page::{GUARANTEES, RUN_WITH_CURL, command_section, render, text_block};
use crate::sign::Sighting;

/// The names of the page and the script in a run directory.
pub const PAGE: &str = "README.md";
pub const SCRIPT: &str = "reproduce.sh";

/// The most omitted steps that a page describes.
const OMISSIONS_MAX: usize = 20;

/// The most lines that explain one finding.
const DETAILS_MAX: usize = 3;

/// The script for a plan that violated these guarantees. The error says why the plan cannot have one.
pub fn script_of(plan: &Plan, violated: &[Guarantee]) -> Result<String, &'static str> {
    Script::of(plan, violated, &[], HEAD_STARTS[0]).map(|script| script.text)
}

/// Names a store for readers on other machines. A binary's path would tell them nothing.
#[doc(hidden)]
pub fn describe_store(store: &StorePin) -> String {
    match store.kind {
        StoreKind::Etcd if !store.spec.starts_with("etcd@") => {
            let digest: String = store.sha256.chars().take(12).collect();
            printable(&format!(
                "a build of etcd {} (SHA-256 {digest}…)",
                store.version
            ))
        }
        _ => store.spec.clone(),
    }
}

/// A failed run, and the script that reproduces it.
pub struct Issue<'a> {
    plan: &'a Plan,
    finding: HuntFinding,
    violated: Vec<Guarantee>,
    /// The kinds of the findings. The script must look for one of them.
    kinds: Vec<FindingKind>,
    script: Result<(String, ScriptRuns), &'static str>,
}

/// The part of a page that starts etcd on the bad crash state in a run directory. Empty for other findings.
pub(crate) fn kept_state_section(finding: &HuntFinding, dir: &Path) -> anyhow::Result<String> {
    if finding.sign.by != Guarantee::Recovers.name() || !dir.join(KEPT_STATE).exists() {
        return Ok(String::new());
    }
    let (plan, recorded) = (runner::run::judging::read_plan(dir)?, Recorded::read(dir)?);
    let windows = Run::of(&recorded, About::default())
        .crash_states()
        .map(|record| record.windows.clone());
    let commands = windows
        .iter()
        .flatten()
        .find_map(|window| reports::kept_state_commands(&plan, window));
    Ok(String::from_iter(commands.map(|(commands, expected)| {
        format!("Attach the run's `{KEPT_STATE}`: it has a data directory that a crash could leave. Run this beside it. {expected}\n\n```sh\n{commands}\n```\n\n")
    })))
}

impl<'a> Issue<'a> {
    pub fn new(plan: &'a Plan, judgement: &Judgement, story: &Story) -> Self {
        let mut finding = HuntFinding {
            store: plan.tested_store().spec.clone(),
            ..HuntFinding::default()
        };
        let sightings = Sighting::all_in(Symptoms::of(judgement));
        if let Some(sighting) = sightings
            .iter()
            .min_by_key(|sighting| sighting.known.is_some())
        {
            finding.update_from(sighting, false);
        }
        finding.title = printable(story.sentence.trim_end_matches('.'));
        let checks = judgement.checks.iter().filter(|check| {
            judgement
                .broken()
                .any(|guarantee| guarantee == check.guarantee)
        });
        let mut summaries = Vec::new();
        for check in checks {
            // A check's summary can be about another of its findings.
            if let Some(first) = check.findings.first() {
                summaries.push(format!("{}: {}", check.guarantee, first.title));
                summaries.extend(
                    first
                        .explanation
                        .iter()
                        .take(DETAILS_MAX)
                        .map(|line| format!("  {line}")),
                );
            }
        }
        let about = story
            .about
            .split_inclusive(". ")
            .map(|sentence| sentence.trim_end().to_owned());
        finding.explanation = about.chain(summaries).collect();
        let violated = Vec::from_iter(judgement.broken());
        let findings = judgement.checks.iter().flat_map(|check| &check.findings);
        let kinds: Vec<_> = findings.filter_map(Finding::finding_kind).collect();
        let script = Script::of(plan, &violated, &kinds, HEAD_STARTS[0]);
        let script = script.map(|script| (script.text, ScriptRuns::default()));
        Self {
            plan,
            finding,
            violated,
            kinds,
            script,
        }
    }

    /// Runs the script on an etcd binary, at most until the deadline. Tries another timing if it does not reproduce.
    pub fn try_script(&mut self, etcd: &Path, deadline: Instant) -> anyhow::Result<()> {
        let scripts = HEAD_STARTS
            .into_iter()
            .flat_map(|time| Script::of(self.plan, &self.violated, &self.kinds, time));
        let mut scripts = Vec::from_iter(scripts);
        scripts.dedup_by(|a, b| a.text == b.text);
        for (index, script) in scripts.into_iter().enumerate() {
            let runs = ScriptRuns::measure(&script, etcd, deadline)?;
            let has_reproduced = runs.reproduced > 0;
            if has_reproduced {
                self.script = Ok((script.into_proven_text(), runs));
                break;
            }
            if index == 0 {
                self.script = Ok((script.text, runs));
            }
        }
        Ok(())
    }

    /// The results of the script, or why there is no script.
    pub fn script_runs(&self) -> Result<&ScriptRuns, &'static str> {
        self.script
            .as_ref()
            .map(|(_, runs)| runs)
            .map_err(|why| *why)
    }

    /// Describes each part of the plan that a script cannot perform.
    pub fn omissions(&self) -> Vec<String> {
        omissions(self.plan)
    }

    /// Writes the page and the script. `rate` is the plan's reproduction rate, `summary` describes the plan in
    /// Markdown, and `command` reruns it from the run's `report.html`.
    pub fn write(
        &self,
        dir: &Path,
        rate: HitCount,
        summary: &str,
        command: &str,
    ) -> anyhow::Result<()> {
        let mut finding = self.finding.clone();
        finding.tried = vec![ReproductionRate {
            store: describe_store(self.plan.tested_store()),
            shown: rate.shown,
            runs: rate.runs,
        }];
        let kept_state = kept_state_section(&finding, dir)?;
        let reproduction = format!(
            "{summary}\n\n{}{}",
            if kept_state.is_empty() {
                self.script_section()
            } else {
                kept_state
            },
            command_section(
                "beside the run's `report.html`, which has the plan",
                command
            )
        );
        let mut expected = format!("These guarantees hold (see {GUARANTEES}):\n");
        for guarantee in &self.violated {
            let _ = write!(expected, "\n* `{guarantee}`: {}.", guarantee.promise());
        }
        write_whole(
            &dir.join(PAGE),
            render(&finding, &reproduction, &expected).as_bytes(),
        )?;
        if let Ok((script, _)) = &self.script {
            write_whole(&dir.join(SCRIPT), script.as_bytes())?;
        }
        Ok(())
    }

    fn script_section(&self) -> String {
        let mut text = String::new();
        let mut omissions = self.omissions();
        if omissions.len() > OMISSIONS_MAX {
            let more = omissions.split_off(OMISSIONS_MAX).len();
            omissions.push(format!("{more} more steps; see `plan.toml`."));
        }
        if !omissions.is_empty() {
            let _ = write!(
                text,
                "**A bash script cannot perform these parts of the plan:**\n\n* {}\n\n",
                omissions.join("\n* ")
            );
        }
        let _ = match &self.script {
            Err(why) => write!(text, "There is no standalone script, because {why}.\n\n"),
            Ok((script, runs)) => write!(
                text,
                "{RUN_WITH_CURL} The script {runs}.\n\n<details><summary>{SCRIPT}</summary>\n\n```sh\n{script}```\n\n</details>\n\n"
            ),
        };
        if let Ok(runs) = self.script_runs()
            && !runs.output.is_empty()
        {
            let _ = write!(text, "It printed:\n\n{}\n\n", text_block(&runs.output));
        }
        text
    }
}
