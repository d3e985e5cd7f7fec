//! Judges a run directory, and writes its verdict, witness and report.

mod dialect;
mod known_bugs;

use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use checker::history::{Folder, read_text, text_of};
use checker::linearizable;
use checker::run::{About, Recorded, Run};
use checker::verdict::{Finding, Guarantee, Judgement, Verdict};
use failpoints::disk::Effect;
use failpoints::trace::Act;
use reports::inspection::{self, Inspection};
use reports::{Report, Story};
use scenarios::bugs;
use scenarios::plan::{Action, Plan};
use scenarios::stores::{Feature, lacks};

use crate::output::{self, OutputKind};
use crate::{BUILD, excerpt, inspect};

/// Judges the records of a run directory. Writes nothing.
/// Fails when a stream is malformed, or written by a newer build.
pub fn judge(dir: &Path) -> anyhow::Result<(Judgement, Story)> {
    judge_in(dir, Folder::Dir(dir))
}

/// As [`judge`], without the story.
pub(crate) fn judgement(dir: &Path) -> anyhow::Result<Judgement> {
    let (plan, recorded) = read(dir, Folder::Dir(dir))?;
    recorded.judgeable()?;
    let mut run = Run::of(&recorded, about(&plan));
    Ok(judge_run(&plan, &mut run, seen_in(Folder::Dir(dir))?))
}

/// As [`judge`], for a run whose files are in a folder. `dir` is what it is called.
pub fn judge_in(dir: &Path, folder: Folder<'_>) -> anyhow::Result<(Judgement, Story)> {
    let (plan, recorded) = read(dir, folder)?;
    recorded.judgeable()?;
    let mut run = Run::of(&recorded, about(&plan));
    let judgement = judge_run(&plan, &mut run, seen_in(folder)?);
    let dir_shown = dir.display().to_string();
    let story = story_of(
        dir,
        &Report {
            plan: &plan,
            run: &run,
            judgement: &judgement,
            dir: &dir_shown,
        },
    );
    Ok((judgement, story))
}

/// Counts the faults of a run that met client requests.
pub(crate) fn fault_exposure(dir: &Path) -> anyhow::Result<reports::FaultExposure> {
    let (plan, recorded) = read(dir, Folder::Dir(dir))?;
    Ok(reports::FaultExposure::of(&Run::of(
        &recorded,
        about(&plan),
    )))
}

/// How long an order is looked for of the requests of a hunt's session.
const HUNT_STEPS_MAX: u64 = 300_000;

/// What is broken by evidence that is not in the records: `gauntlet hunt` compares more than these have.
pub(crate) type Evidence = Vec<(Guarantee, Finding)>;

/// The file that has it.
pub(crate) const EVIDENCE: &str = "evidence.json";

fn seen_in(folder: Folder<'_>) -> anyhow::Result<Evidence> {
    match folder.open(EVIDENCE) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        file => {
            let text = file.and_then(text_of).context(EVIDENCE)?;
            serde_json::from_str(&text).context(EVIDENCE)
        }
    }
}

fn judge_run(plan: &Plan, run: &mut Run<'_>, seen: Evidence) -> Judgement {
    run.about.releases = known_bugs::member_releases(plan, run);
    let seen = crate::hunt::expiry::without_expiry_effects(run, seen);
    let usual = linearizable::Options::default();
    let linearizable = linearizable::Options {
        // Sequences are short. What takes longer is a store that is so wrong that other checks say so, too.
        steps_max: match plan.is_hunt() {
            true => HUNT_STEPS_MAX,
            false => usual.steps_max,
        },
        ..usual
    };
    let options = checker::judge::Options {
        linearizable,
        seen,
        tests: plan.tests.clone(),
        build: BUILD.to_owned(),
        planted: plan.planted.iter().map(bugs::describe).collect(),
        bugs: known_bugs::of_plan(plan),
        ..Default::default()
    };
    checker::judge::judge(run, &options)
}

/// Reads `plan.toml`.
/// Fails when it is missing, no plan, or none that can be run.
pub fn read_plan(dir: &Path) -> anyhow::Result<Plan> {
    plan_in(dir, Folder::Dir(dir))
}

fn plan_in(dir: &Path, folder: Folder<'_>) -> anyhow::Result<Plan> {
    let path = dir.join("plan.toml");
    let text = folder
        .open("plan.toml")
        .and_then(text_of)
        .with_context(|| format!("cannot read {}", path.display()))?;
    Ok(Plan::from_toml(&path.display().to_string(), &text)?)
}

fn read(dir: &Path, folder: Folder<'_>) -> anyhow::Result<(Plan, Recorded)> {
    let (plan, mut recorded) = (plan_in(dir, folder)?, Recorded::read_in(folder)?);
    dialect::translate(&plan, &mut recorded);
    Ok((plan, recorded))
}

fn about(plan: &Plan) -> About {
    About {
        foreign_compactions: compacts_by_itself(plan),
        quota: quota(plan),
        election_seconds: plan.cluster.election_ms.div_ceil(1000),
        no_hashes: lacks(plan, Feature::HashKv),
        steps: plan.steps.len(),
        rounds: plan.rounds.clone(),
        undisturbed: plan.steps.iter().all(|step| step.action.about().quiet),
        flips: flips(plan),
        undelaying: undelaying(plan),
        clients: !plan.traffic.clients.is_empty(),
        partial: lacks(plan, Feature::Details),
        tls: plan.cluster.tls,
        releases: Vec::new(),
    }
}

/// Whether the plan's flags let members compact on their own account, unrecorded.
fn compacts_by_itself(plan: &Plan) -> bool {
    let flags = &plan.cluster.flags;
    flags.iter().any(|flag| flag.contains("auto-compaction"))
}

/// The steps whose armed faults only skip or count calls.
fn undelaying(plan: &Plan) -> Vec<usize> {
    let is_undelaying = |action: &Action| matches!(action, Action::Arm(arm) if matches!(arm.act, Act::Skip { .. } | Act::Report));
    let steps = plan.steps.iter().enumerate();
    let undelaying = steps.filter(|(_, step)| is_undelaying(&step.action));
    undelaying.map(|(index, _)| index).collect()
}

/// The steps that flip bits of what members read.
fn flips(plan: &Plan) -> Vec<usize> {
    let flips = |action: &Action| match action {
        Action::FlipBit { .. } => true,
        Action::DiskFault(fault) => matches!(fault.rule.kind, Effect::BitFlip { .. }),
        _ => false,
    };
    let steps = plan.steps.iter().enumerate();
    let flipping = steps.filter(|(_, step)| flips(&step.action));
    flipping.map(|(index, _)| index).collect()
}

/// The quota that the plan's flags set. 0 stands for the store's own, and less for none.
pub(crate) fn quota(plan: &Plan) -> Option<i64> {
    let flags = plan.cluster.flags.iter().rev();
    let mut given = flags.filter_map(|flag| flag.strip_prefix("--quota-backend-bytes="));
    given.next()?.parse().ok().filter(|quota| *quota > 0)
}

/// Judges, and writes `verdict.json`, `story.json`, `witness.txt` and `report.html`. `typed`: this user has
/// typed all that the plan names, and may be shown it as a command.
/// Fails as [`judge`], and when a file cannot be written.
pub fn judge_and_write(dir: &Path, typed: bool) -> anyhow::Result<(Judgement, Story)> {
    let (plan, recorded) = read(dir, Folder::Dir(dir))?;
    recorded.judgeable()?;
    output::check(&dir.join("verdict.json"), OutputKind::RunVerdict)?;
    output::check_in(dir, &PAGES)?;
    let mut run = Run::of(&recorded, about(&plan));
    let judgement = judge_run(&plan, &mut run, seen_in(Folder::Dir(dir))?);
    write_verdict(dir, &judgement)?;
    let story = write_pages(dir, &plan, &run, &judgement, typed)?;
    Ok((judgement, story))
}

/// Writes `verdict.json`.
fn write_verdict(dir: &Path, judgement: &Judgement) -> anyhow::Result<()> {
    output::write(
        &dir.join("verdict.json"),
        OutputKind::RunVerdict,
        &serde_json::to_vec_pretty(judgement)?,
    )
}

/// Reads `verdict.json`.
/// Fails when it is missing or malformed.
pub fn read_verdict(dir: &Path) -> anyhow::Result<Judgement> {
    let path = dir.join("verdict.json");
    let text = read_text(&path)
        .with_context(|| format!("cannot read {}: was the run judged?", path.display()))?;
    Judgement::read(text.as_bytes()).with_context(|| format!("{} is malformed", path.display()))
}

/// Writes `story.json`, `witness.txt` and `report.html`.
/// Fails when the directory cannot be read or written.
pub fn write_report(dir: &Path, judgement: &Judgement) -> anyhow::Result<Story> {
    let (plan, recorded) = read(dir, Folder::Dir(dir))?;
    output::check_in(dir, &PAGES)?;
    write_pages(
        dir,
        &plan,
        &Run::of(&recorded, about(&plan)),
        judgement,
        false,
    )
}

/// The story of a run, with the log of the member in the wrong at that time.
fn story_of(dir: &Path, report: &Report<'_>) -> Story {
    let mut story = Story::of(report);
    let started = report.run.recorded.started_unix_ns;
    if let ([odd], Some(since), Some(started)) = (story.odd.as_slice(), story.since, started) {
        story.log = excerpt::around(dir, odd, started, since);
    }
    if let Some(differ) = data_differ(report.judgement)
        && let Some(found) = inspect::of_run(dir, &report.plan.store.version)
    {
        // What a member that does not serve is blamed for is another matter.
        let serve = !is_broken(report.judgement, Guarantee::Live)
            && !is_broken(report.judgement, Guarantee::ProcessStaysUp);
        read_files(&mut story, differ, serve, &found);
    }
    story
}

/// Adds what members' files say. Where their log says who is right, that counts for more than what most answer.
fn read_files(story: &mut Story, differ: bool, serve: bool, found: &Inspection) {
    match found.verdict {
        inspection::Verdict::Differ => {
            let names = found.members.iter().filter(|member| member.wrong.is_some());
            let names: Vec<_> = names.map(|member| member.name.clone()).collect();
            if serve
                && found.replayed > 0
                && !story.odd.is_empty()
                && !names.is_empty()
                && names != story.odd
            {
                story.sentence = found.sentence();
                story.odd = names;
            }
            story.files = found.findings();
            story.files.insert(0, found.sentence());
        }
        inspection::Verdict::Same if differ => {
            let what = "They hold the same: what differed was in the members' memory.";
            story.files = vec![what.into()];
        }
        _ => {}
    }
}

/// Whether members hold different data at the end; none where nothing was broken that files could explain.
fn data_differ(judgement: &Judgement) -> Option<bool> {
    let data = [
        Guarantee::Linearizable,
        Guarantee::Durable,
        Guarantee::Converges,
    ];
    data.into_iter()
        .any(|one| is_broken(judgement, one))
        .then(|| is_broken(judgement, Guarantee::Converges))
}

fn is_broken(judgement: &Judgement, guarantee: Guarantee) -> bool {
    let mut checks = judgement.checks.iter();
    checks.any(|check| check.guarantee == guarantee && check.verdict == Verdict::Violated)
}

/// The files that [`write_pages`] writes.
const PAGES: [(&str, OutputKind); 3] = [
    ("story.json", OutputKind::RunStory),
    ("witness.txt", OutputKind::RunWitness),
    ("report.html", OutputKind::RunReport),
];

fn write_pages(
    dir: &Path,
    plan: &Plan,
    run: &Run<'_>,
    judgement: &Judgement,
    typed: bool,
) -> anyhow::Result<Story> {
    let report = Report {
        plan,
        run,
        judgement,
        dir: &dir.display().to_string(),
    };
    let mut story = story_of(dir, &report);
    if typed {
        story.command = Some(reports::typed(plan));
    }
    let contents = [
        serde_json::to_string_pretty(&story)?,
        reports::witness_text(&report, &story),
        reports::html(&report, &story),
    ];
    for ((name, kind), content) in PAGES.into_iter().zip(contents) {
        output::write(&dir.join(name), kind, content.as_bytes())?;
    }
    Ok(story)
}
