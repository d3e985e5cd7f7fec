//! Writes the issue page of a plan's failure. It offers a script that needs only etcd, bash and curl, if that has failed too.

mod script;
mod shell;
mod steps;
mod trial;

use std::fmt::Write as _;
use std::path::Path;
use std::time::Instant;

use checker::history::words::{count, printable};
use checker::run::{About, Recorded, Run};
use checker::verdict::{Finding, FindingKind, Guarantee, Judgement};
use reports::Story;
use runner::campaign::odds::HitCount;
use runner::crash::KEPT_STATE;
use runner::judging::Symptoms;
use runner::run::run_dir::write_whole;
use scenarios::plan::{Action, Plan, StoreKind, StorePin};

use self::script::{HEAD_STARTS, Script, omissions};
pub use self::trial::ScriptRuns;
use crate::find::{HuntFinding, ReproductionRate};
#[doc(hidden)]
pub use crate::markdown::code;
use crate::markdown::text_block;
use crate::page::{GUARANTEES, RUN_WITH_CURL, Sections, command_section, render};
use crate::sign::Sighting;

/// The names of the page and the script in a run directory.
pub const PAGE: &str = "README.md";
pub const SCRIPT: &str = "reproduce.sh";

/// The most omitted steps that a page describes.
const OMISSIONS_MAX: usize = 20;

/// The most lines that explain one finding.
const DETAILS_MAX: usize = 8;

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
        format!("The run's `{KEPT_STATE}` has the data directory that the crash would leave. Run this beside it. {expected}\n\n```sh\n{commands}\n```\n\n")
    })))
}

/// The checker's own words for the first finding of each violated guarantee. They would only repeat a crash's message.
fn explain_findings(judgement: &Judgement) -> Vec<String> {
    let mut lines = Vec::new();
    for check in &judgement.checks {
        let is_violated = judgement.broken().any(|broken| broken == check.guarantee);
        if let Some(first) = check.findings.first()
            && is_violated
            && (first.says.is_empty() || first.facts.data_race)
        {
            lines.push(String::new());
            lines.push(format!("{}: {}", check.guarantee, first.title));
            let details = first.explanation.iter().take(DETAILS_MAX);
            lines.extend(details.map(|line| format!("  {line}")));
        }
    }
    lines
}

/// Whether a plan has no faults but requests, and delays, which only widen a race.
fn needs_only_requests(plan: &Plan) -> bool {
    plan.cluster.crash_states == 0
        && plan.steps.iter().all(|step| {
            let traits = step.action.traits();
            !traits.is_fault()
                || traits.is_request()
                || matches!(step.action, Action::DelayThreads(_))
        })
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
        let summary = reports::violation_text(story);
        finding.explanation = summary.lines().map(str::to_owned).collect();
        finding.explanation.extend(explain_findings(judgement));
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
            if runs.has_reproduced() {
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

    /// Writes the page and, if it has reproduced the failure, the script. `rate` is the plan's reproduction rate, `summary`
    /// describes the plan in Markdown, and `command` reruns it from the run's `report.html`.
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
        let mut reproduction = format!(
            "{}\nIts plan failed in {} of {}. {summary}\n\n{}",
            command_section(
                "beside the run's `report.html`, which has the plan",
                command
            ),
            rate.shown,
            count(rate.runs as usize, "run"),
            kept_state_section(&finding, dir)?
        );
        if let Ok((script, runs)) = &self.script
            && runs.has_reproduced()
        {
            reproduction += &self.script_section(script, runs);
            write_whole(&dir.join(SCRIPT), script.as_bytes())?;
        }
        let mut expected = format!("These guarantees must hold (see {GUARANTEES}):\n");
        for guarantee in &self.violated {
            let _ = write!(expected, "\n* `{guarantee}`: {}.", guarantee.promise());
        }
        let sections = Sections {
            reproduction: format!("{}\n", reproduction.trim_end()),
            expected,
            needs_only_requests: needs_only_requests(self.plan),
        };
        write_whole(&dir.join(PAGE), render(&finding, &sections).as_bytes())
    }

    fn script_section(&self, script: &str, runs: &ScriptRuns) -> String {
        let mut text = format!(
            "Without gauntlet: this script {runs}. {RUN_WITH_CURL}\n\n\
             <details><summary>{SCRIPT}</summary>\n\n```sh\n{script}```\n\n</details>\n\n"
        );
        if !runs.output.is_empty() {
            let _ = write!(text, "It printed:\n\n{}\n\n", text_block(&runs.output));
        }
        let mut omissions = self.omissions();
        if omissions.len() > OMISSIONS_MAX {
            let more = omissions.split_off(OMISSIONS_MAX).len();
            omissions.push(format!("{more} more steps; see `plan.toml`."));
        }
        if !omissions.is_empty() {
            let _ = write!(
                text,
                "It omits these parts of the plan:\n\n* {}\n\n",
                omissions.join("\n* ")
            );
        }
        text
    }
}
