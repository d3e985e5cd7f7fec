//! Writes the issue page of a plan's failure. It offers a script that needs only etcd, bash and curl, if that has failed too.

mod actions;
mod recipe;
mod script;
mod shell;
mod steps;
mod title;
mod trial;

use std::fmt::Write as _;
use std::path::Path;
use std::time::Instant;

use checker::history::words::{count, printable};
use checker::known::Failure;
use checker::run::{About, Recorded, Run};
use checker::verdict::{Finding, Guarantee, Judgement};
use reports::focus;
use runner::campaign::odds::HitCount;
use runner::crash::KEPT_STATE;
use runner::judging;
use runner::system::output::{if_readable, write_own};
use scenarios::plan::{Action, Plan, StoreKind, StorePin};

pub use self::actions::name_action;
use self::script::{HEAD_STARTS, Script, Sought, omissions};
pub use self::trial::ScriptRuns;
use crate::hunter::find::{HuntFinding, ReproductionRate};
pub use crate::hunter::markdown::code;
use crate::hunter::markdown::text_block;
use crate::hunter::page::{GUARANTEES, RUN_WITH_CURL, Sections, command_section, render};
use crate::hunter::sign::Sighting;
use crate::hunter::symptom;

/// The names of the page and the script in a run directory.
pub const PAGE: &str = "README.md";
pub const SCRIPT: &str = "reproduce.sh";

/// The most omitted steps that a page describes.
const OMISSIONS_MAX: usize = 20;

/// The most lines that explain one finding.
const DETAILS_MAX: usize = 8;

/// The script for a plan that violated these guarantees. The error says why the plan cannot have one.
pub fn script_of(plan: &Plan, violated: &[Guarantee]) -> Result<String, &'static str> {
    Script::of(plan, &Sought::any_of(violated), HEAD_STARTS[0]).map(|script| script.text)
}

/// Names a store for readers on other machines. A binary's path would tell them nothing.
pub(crate) fn describe_store(store: &StorePin) -> String {
    match store.kind {
        StoreKind::Etcd if !store.spec.starts_with("etcd@") => {
            let digest: String = store.sha256.chars().take(12).collect();
            printable(&format!(
                "a build of etcd {} with SHA-256 {digest}",
                store.version
            ))
        }
        _ => store.spec.clone(),
    }
}

/// A failed run, and the script that reproduces it.
pub struct Issue<'a> {
    plan: &'a Plan,
    /// The run directory.
    dir: &'a Path,
    finding: HuntFinding,
    sought: Sought,
    /// The part of the page about the run's bad crash state.
    kept_state: String,
    script: Result<(String, ScriptRuns), &'static str>,
}

/// The part of a hunt's page that describes the plan of the run in `dir`. Empty if generated requests replace the plan.
pub(crate) fn plan_section(finding: &HuntFinding, dir: &Path) -> anyhow::Result<String> {
    match if_readable(judging::read_plan(dir))? {
        Some(plan) if !plan.is_hunt() => {
            let state = kept_state_section(&plan, finding, dir)?;
            Ok(format!("{}\n\n{state}", recipe::describe_plan(&plan)))
        }
        _ => Ok(String::new()),
    }
}

/// Empty unless the run has kept a crash state with the finding's failure.
fn kept_state_section(plan: &Plan, finding: &HuntFinding, dir: &Path) -> anyhow::Result<String> {
    if !finding.failure.is_crash_state() || !dir.join(KEPT_STATE).exists() {
        return Ok(String::new());
    }
    let judgement = judging::judgement(dir)?;
    let mut failures = Failure::each(&judgement);
    let Some((_, own)) = failures
        .find(|(failure, _)| symptom::stored_part(failure).is_same_finding(&finding.failure))
    else {
        return Ok(String::new());
    };
    let focused = focus::on(&judgement, own);
    Ok(describe_kept_state(plan, &Recorded::read(dir)?, &focused))
}

/// Empty unless the run has kept a crash state with the failure of this verdict's headline.
fn describe_kept_state(plan: &Plan, recorded: &Recorded, judgement: &Judgement) -> String {
    let run = Run::of(recorded, About::default());
    let window = run
        .crash_states()
        .and_then(|record| focus::kept_window(judgement, record));
    match window.and_then(|window| reports::kept_state_commands(plan, window)) {
        Some((commands, expected)) => format!(
            "The run's `{KEPT_STATE}` has the data directory that the crash would leave. Run this beside it. {expected}\n\n```sh\n{commands}\n```\n\n"
        ),
        None => String::new(),
    }
}

/// The checker's own words for the first finding of each violated guarantee that does not blame other members than the
/// headline. They would only repeat a crash's message.
fn explain_findings(judgement: &Judgement, headline: Option<&Finding>) -> Vec<String> {
    let faulty = headline.map_or(&[][..], |headline| &headline.odd);
    let is_related = |finding: &&Finding| {
        faulty.is_empty() || finding.odd.iter().all(|member| faulty.contains(member))
    };
    let mut lines = Vec::new();
    for check in &judgement.checks {
        let is_violated = judgement.broken().any(|broken| broken == check.guarantee);
        if let Some(first) = check.findings.iter().find(is_related)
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
    /// `judgement` is the verdict of the run in `dir`, with only the issue's failure: see `focus::only_target`.
    pub fn new(plan: &'a Plan, dir: &'a Path, judgement: &Judgement) -> anyhow::Result<Self> {
        let story = judging::summarize(dir, judgement)?;
        let recorded = Recorded::read(dir)?;
        let headline = focus::chosen(judgement).map(|(_, finding)| finding);
        let mut finding = HuntFinding {
            store: plan.tested_store().spec.clone(),
            ..HuntFinding::default()
        };
        let sightings = Sighting::all_in(judgement, symptom::without_details);
        if let Some(sighting) = sightings
            .iter()
            .min_by_key(|sighting| sighting.known.is_some())
        {
            finding.update_from(sighting, false);
        }
        if judgement.known.iter().any(|bug| bug.only_resembles) {
            finding.resemblance = finding.known.take().map(|bug| format!("resembles {bug}"));
        }
        finding.title = title::title(plan, &recorded.steps(), &story, headline);
        let summary = reports::violation_text(&story);
        finding.explanation = summary.lines().map(str::to_owned).collect();
        finding
            .explanation
            .extend(explain_findings(judgement, headline));
        let findings = judgement.checks.iter().flat_map(|check| &check.findings);
        let innermost = finding.failure.site.split(" < ").next().unwrap_or_default();
        let sought = Sought {
            violated: judgement.broken().collect(),
            kinds: findings.filter_map(Finding::finding_kind).collect(),
            function: innermost
                .split_once('.')
                .map_or("", |(_, name)| name)
                .to_owned(),
        };
        let script = Script::of(plan, &sought, HEAD_STARTS[0]);
        Ok(Self {
            plan,
            dir,
            finding,
            sought,
            kept_state: describe_kept_state(plan, &recorded, judgement),
            script: script.map(|script| (script.text, ScriptRuns::default())),
        })
    }

    /// Runs the script on an etcd binary, at most until the deadline. Tries another timing if it does not reproduce.
    pub(crate) fn try_script(&mut self, etcd: &Path, deadline: Instant) -> anyhow::Result<()> {
        let scripts = HEAD_STARTS
            .into_iter()
            .flat_map(|time| Script::of(self.plan, &self.sought, time));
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
    pub(crate) fn script_runs(&self) -> Result<&ScriptRuns, &'static str> {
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
    /// says in Markdown what the search has learnt, and `command` reruns it from the run's `report.html`.
    pub fn write(&self, rate: HitCount, summary: &str, command: &str) -> anyhow::Result<()> {
        let mut finding = self.finding.clone();
        finding.tried = vec![ReproductionRate {
            store: describe_store(self.plan.tested_store()),
            shown: rate.shown,
            runs: rate.runs,
        }];
        let mut reproduction = format!(
            "{}\n\n{}\nThis plan had the failure in {} of {}. {summary}\n\n{}",
            recipe::describe_plan(self.plan),
            command_section(
                "beside the run's `report.html`, which has the plan",
                command
            ),
            rate.shown,
            count(rate.runs as usize, "run"),
            self.kept_state
        );
        if let Ok((script, runs)) = &self.script
            && runs.has_reproduced()
        {
            reproduction += &self.script_section(script, runs);
            write_own(&self.dir.join(SCRIPT), script.as_bytes())?;
        }
        let mut expected = if self.sought.violated.is_empty() {
            "Every step succeeds.".to_owned()
        } else {
            format!("These guarantees must hold (see {GUARANTEES}):\n")
        };
        for guarantee in &self.sought.violated {
            let _ = write!(expected, "\n* `{guarantee}`: {}.", guarantee.promise());
        }
        let sections = Sections {
            reproduction: format!("{}\n", reproduction.trim_end()),
            expected,
            needs_only_requests: needs_only_requests(self.plan),
        };
        write_own(&self.dir.join(PAGE), render(&finding, &sections).as_bytes())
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
            omissions.push(format!("{more} more steps."));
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
