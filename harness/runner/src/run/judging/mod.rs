//! Checks a run directory, and writes its verdict, witness and report.

mod conformance;
pub mod expiry;
mod known_bugs;
mod member_files;
mod segment;
mod story;
mod test_record;

use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use api::flags::Flags;
use checker::history::{Folder, read_text};
use checker::linearizable;
use checker::run::{About, ApiArea, Recorded, Run};
use checker::verdict::{Finding, Guarantee, Judgement};
use failpoints::disk::Effect;
use failpoints::trace::Act;
use measure::Measurements;
use reports::test_result::{self, TestResult};
use reports::{Report, Story};
use scenarios::bugs;
use scenarios::plan::{Action, Plan};
use scenarios::stores::{Feature, lacks};
use tracing::debug;

pub(crate) use self::segment::judge_sealed;
use self::segment::{Sealed, Segment};
pub(crate) use self::test_record::VALUES_NOTE;
pub use self::test_record::{TEST_RECORD, TEST_SCENARIO, read_test_record, write_test_record};
use crate::BUILD;
use crate::run::{measurements, run_dir};
use crate::system::output;
use crate::system::output::OutputKind;
use crate::workload::free_space::quota;

/// Checks the records of a run directory without writing anything. Fails if a stream is malformed or was written by a
/// newer build.
pub fn judge(dir: &Path) -> anyhow::Result<(Judgement, Story)> {
    judge_in(dir, Folder::Dir(dir))
}

/// Like [`judge`], but returns only the verdicts, without the report's summary. Sealed segments of a long run are not
/// checked again.
pub fn judgement(dir: &Path) -> anyhow::Result<Judgement> {
    let folder = Folder::Dir(dir);
    with_run(dir, folder, Sealed::Stored, |segment, run| {
        let mut judgement = judge_run(segment, run, seen_in(folder)?);
        test_record::conclude((dir, folder), &segment.plan, run, &mut judgement)?;
        Ok(judgement)
    })
}

/// Checks a run as if its store were declared to conform in exactly these areas.
pub fn judgement_assuming(dir: &Path, areas: &[ApiArea]) -> anyhow::Result<Judgement> {
    with_run(dir, Folder::Dir(dir), Sealed::Stored, |segment, run| {
        run.conformance.areas = areas.to_vec();
        Ok(judge_run(segment, run, Evidence::new()))
    })
}

/// Like [`judge`], but reads the files from `folder`, which may be an archive. `dir` is the name to display.
pub fn judge_in(dir: &Path, folder: Folder<'_>) -> anyhow::Result<(Judgement, Story)> {
    with_run(dir, folder, Sealed::Rechecked, |segment, run| {
        judge_with_story(dir, folder, segment, run)
    })
}

/// Like [`judge_in`], and also computes the run's measurements.
pub fn judge_and_measure(
    dir: &Path,
    folder: Folder<'_>,
) -> anyhow::Result<(Judgement, Measurements)> {
    with_run(dir, folder, Sealed::Rechecked, |segment, run| {
        let mut judgement = judge_run(segment, run, seen_in(folder)?);
        test_record::conclude((dir, folder), &segment.plan, run, &mut judgement)?;
        Ok((judgement, segment.measure(run)))
    })
}

/// Computes a run's measurements from its records.
pub(super) fn measure(dir: &Path) -> anyhow::Result<Measurements> {
    with_run(dir, Folder::Dir(dir), Sealed::Stored, |segment, run| {
        Ok(segment.measure(run))
    })
}

/// Reads a run directory, and passes its decisive segment with the paired records to `evaluate`.
fn with_run<T>(
    dir: &Path,
    folder: Folder<'_>,
    sealed: Sealed,
    evaluate: impl FnOnce(&Segment, &mut Run<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    debug!(dir = %dir.display(), "reading a run");
    let segment = Segment::decisive(dir, folder, sealed)?;
    segment.recorded.judgeable()?;
    debug!(
        records = segment.recorded.history.list.len(),
        "checking the history"
    );
    evaluate(&segment, &mut segment.pair())
}

fn judge_with_story(
    dir: &Path,
    folder: Folder<'_>,
    segment: &Segment,
    run: &mut Run<'_>,
) -> anyhow::Result<(Judgement, Story)> {
    let mut judgement = judge_run(segment, run, seen_in(folder)?);
    let test = test_record::conclude((dir, folder), &segment.plan, run, &mut judgement)?;
    let report = Report {
        plan: &segment.plan,
        run,
        judgement: &judgement,
        dir: &dir.display().to_string(),
    };
    // The members' logs can take longer to read than the history, and add nothing to the summary of a pass.
    let mut story = if judgement.verdict == checker::verdict::Verdict::Holds && test.is_none() {
        Story::of(&report)
    } else {
        story::read(dir, &report, test.as_ref()).0
    };
    story.add_segments(&report, &story::sealed_segments(folder)?);
    if let Some(test) = test {
        story.lead_with(test);
    }
    Ok((judgement, story))
}

/// The step limit of the linearizability search for a hunt session.
const HUNT_STEPS_MAX: u64 = 300_000;

/// Violations that `gauntlet hunt` found through its own comparisons, and that the checker cannot derive from the
/// records.
pub type Evidence = Vec<(Guarantee, Finding)>;

pub const EVIDENCE: &str = "evidence.json";

fn seen_in(folder: Folder<'_>) -> anyhow::Result<Evidence> {
    match folder.read_text(EVIDENCE) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        text => serde_json::from_str(&text.context(EVIDENCE)?).context(EVIDENCE),
    }
}

/// Judges a run up to the end of this segment.
fn judge_run(segment: &Segment, run: &mut Run<'_>, seen: Evidence) -> Judgement {
    let own = judge_segment(segment, run, seen);
    checker::segments::conclude(run, own)
}

fn judge_segment(segment: &Segment, run: &mut Run<'_>, seen: Evidence) -> Judgement {
    let plan = &segment.plan;
    run.about.releases = known_bugs::member_releases(plan, run);
    let seen = expiry::without_expiry_effects(run, seen);
    let usual = linearizable::Options::default();
    let steps_max = if plan.is_hunt() {
        // Hunt sequences are short. A longer search means a store so broken that other checks report it too.
        HUNT_STEPS_MAX
    } else if test_record::is_test(plan, run.recorded) {
        harm::search_steps_max(run)
    } else {
        usual.steps_max
    };
    let linearizable = linearizable::Options { steps_max, ..usual };
    let options = checker::judge::Options {
        linearizable,
        seen,
        limits: measurements::check_limits(plan, run, &segment.earlier_totals()),
        tests: plan.tests.clone(),
        build: BUILD.to_owned(),
        planted: plan.planted.iter().map(bugs::describe).collect(),
        bugs: known_bugs::of_plan(plan),
        ..Default::default()
    };
    let mut judgement = checker::judge::judge(run, &options);
    count_digested(run, &mut judgement);
    judgement
}

/// Adds the preloaded keys that the checks of the members' content judged through their representatives.
fn count_digested(run: &Run<'_>, judgement: &mut Judgement) {
    let digested = run.preload().map_or(0, |preload| preload.digested as usize);
    for check in &mut judgement.checks {
        if matches!(check.guarantee, Guarantee::Durable | Guarantee::Converges)
            && !check.coverage.judged.is_empty()
        {
            check.coverage.add_judged(digested, "digested key-value");
        }
    }
}

/// Reads `plan.toml`. Fails if it is missing, malformed or cannot be run.
pub fn read_plan(dir: &Path) -> anyhow::Result<Plan> {
    plan_in(dir, Folder::Dir(dir))
}

fn plan_in(dir: &Path, folder: Folder<'_>) -> anyhow::Result<Plan> {
    let path = dir.join("plan.toml");
    let text = folder
        .read_text("plan.toml")
        .with_context(|| format!("cannot read {}", path.display()))?;
    Ok(Plan::from_toml(&path.display().to_string(), &text)?)
}

fn about(plan: &Plan, recorded: &Recorded) -> About {
    let planned = About {
        foreign_compactions: compacts_by_itself(plan) || plan.store.endpoints().is_some(),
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
        differences: dialect::differences(plan),
        tls: plan.cluster.tls,
        releases: Vec::new(),
    };
    test_record::fit_to_command(planned, plan, recorded)
}

/// Whether the plan enables auto-compaction, which the history does not record.
fn compacts_by_itself(plan: &Plan) -> bool {
    Flags::parse(&plan.cluster.flags).compacts_automatically()
}

/// The indexes of the steps whose breakpoints only skip or count calls, and so cannot delay a member.
fn undelaying(plan: &Plan) -> Vec<usize> {
    let is_undelaying = |action: &Action| matches!(action, Action::Arm(arm) if matches!(arm.act, Act::Skip { .. } | Act::Report));
    let steps = plan.steps.iter().enumerate();
    let undelaying = steps.filter(|(_, step)| is_undelaying(&step.action));
    undelaying.map(|(index, _)| index).collect()
}

fn flips(plan: &Plan) -> Vec<usize> {
    let flips = |action: &Action| match action {
        Action::FlipBit { .. } | Action::CorruptValue { .. } => true,
        Action::DiskFault(fault) => matches!(fault.rule.kind, Effect::BitFlip { .. }),
        _ => false,
    };
    let steps = plan.steps.iter().enumerate();
    let flipping = steps.filter(|(_, step)| flips(&step.action));
    flipping.map(|(index, _)| index).collect()
}

/// Checks a run, and writes `verdict.json`, `measurements.json`, `story.json`, `witness.txt` and `report.html`. If `typed`, the plan came
/// from this user's own input, so the report may show a command to rerun it. Fails like [`judge`], or if a file
/// cannot be written.
pub fn judge_and_write(dir: &Path, typed: bool) -> anyhow::Result<(Judgement, Story)> {
    write_results(dir, typed, Sealed::Rechecked)
}

/// Like [`judge_and_write`], for a run that has just ended.
pub(super) fn judge_and_report(dir: &Path, typed: bool) -> anyhow::Result<(Judgement, Story)> {
    write_results(dir, typed, Sealed::Stored)
}

fn write_results(dir: &Path, typed: bool, sealed: Sealed) -> anyhow::Result<(Judgement, Story)> {
    let folder = Folder::Dir(dir);
    with_run(dir, folder, sealed, |segment, run| {
        output::check(&dir.join("verdict.json"), OutputKind::RunVerdict)?;
        output::check_in(dir, &[(measurements::FILE, OutputKind::RunMeasurements)])?;
        output::check_in(dir, &PAGES)?;
        let mut judgement = judge_run(segment, run, seen_in(folder)?);
        let test = test_record::conclude((dir, folder), &segment.plan, run, &mut judgement)?;
        let measured = segment.measure(run);
        measurements::write(dir, &measured)?;
        write_verdict(dir, &judgement)?;
        let story = write_pages(dir, &segment.plan, run, &judgement, &measured, test, typed)?;
        Ok((judgement, story))
    })
}

/// Checks a scenario's run, and writes only `verdict.json` and `measurements.json`. The summary is based on the verdict
/// alone.
pub(super) fn judge_unreported(dir: &Path) -> anyhow::Result<(Judgement, Story)> {
    with_run(dir, Folder::Dir(dir), Sealed::Stored, |segment, run| {
        let judgement = judge_run(segment, run, Evidence::new());
        measurements::write(dir, &segment.measure(run))?;
        write_verdict(dir, &judgement)?;
        let story = Story::by_verdict(&segment.plan, &judgement);
        Ok((judgement, story))
    })
}

fn write_verdict(dir: &Path, judgement: &Judgement) -> anyhow::Result<()> {
    output::write(
        &dir.join("verdict.json"),
        OutputKind::RunVerdict,
        &serde_json::to_vec_pretty(judgement)?,
    )
}

pub fn read_verdict(dir: &Path) -> anyhow::Result<Judgement> {
    let path = dir.join("verdict.json");
    let text = read_text(&path).with_context(|| {
        let advice = if path.exists() {
            ""
        } else {
            ": run gauntlet check --write on the run directory first"
        };
        format!("cannot read {}{advice}", path.display())
    })?;
    Judgement::read(text.as_bytes()).with_context(|| format!("{} is malformed", path.display()))
}

pub fn write_report(dir: &Path, judgement: &Judgement) -> anyhow::Result<Story> {
    let segment = Segment::decisive(dir, Folder::Dir(dir), Sealed::Stored)?;
    output::check_in(dir, &PAGES)?;
    let (plan, run, mut judgement) = (&segment.plan, segment.pair(), judgement.clone());
    let test = test_record::conclude((dir, Folder::Dir(dir)), plan, &run, &mut judgement)?;
    write_pages(
        dir,
        plan,
        &run,
        &judgement,
        &segment.measure(&run),
        test,
        false,
    )
}

/// Renders the report of a stored verdict from the files in `folder` alone, so without the members' logs. `dir` is the
/// name to display.
pub fn render_report(
    dir: &Path,
    folder: Folder<'_>,
    judgement: &Judgement,
) -> anyhow::Result<String> {
    with_run(dir, folder, Sealed::Stored, |segment, run| {
        let report = Report {
            plan: &segment.plan,
            run,
            judgement,
            dir: &dir.display().to_string(),
        };
        let (mut story, sealed) = (Story::of(&report), story::sealed_segments(folder)?);
        story.add_segments(&report, &sealed);
        let files = reports::MemberFiles::default();
        Ok(reports::html_with_segments(
            &report,
            &story,
            &files,
            &segment.measure(run),
            &sealed,
        ))
    })
}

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
    measured: &Measurements,
    test: Option<TestResult>,
    typed: bool,
) -> anyhow::Result<Story> {
    let report = Report {
        plan,
        run,
        judgement,
        dir: &dir.display().to_string(),
    };
    let sealed = story::sealed_segments(Folder::Dir(dir))?;
    let (mut story, files) = story::read(dir, &report, test.as_ref());
    story.add_segments(&report, &sealed);
    if typed {
        story.command = Some(reports::typed(plan));
    }
    if let Some(test) = test {
        story.lead_with(test);
    }
    if let Some(test) = &story.test {
        let junit = test_result::junit(test);
        run_dir::write_whole(&dir.join(test_result::JUNIT_FILE), junit.as_bytes())?;
    }
    let contents = [
        serde_json::to_string_pretty(&story)?,
        reports::witness_text(&report, &story),
        reports::html_with_segments(&report, &story, &files, measured, &sealed),
    ];
    for ((name, kind), content) in PAGES.into_iter().zip(contents) {
        output::write(&dir.join(name), kind, content.as_bytes())?;
    }
    Ok(story)
}

/// Whether the member with this number, counted from 1, runs the second of the two stores in a mixed cluster.
pub fn runs_second_store(number: u32) -> bool {
    number.is_multiple_of(2)
}
