//! Completes a run's summary with the evidence in its members' files.

use std::path::Path;

use checker::history::Folder;
use checker::verdict::{Guarantee, Judgement, Verdict};
use reports::inspection::{self, Answer, Inspection, Wrong};
use reports::test_result::TestResult;
use reports::{DatabaseEvidence, MemberFiles, Report, SealedSegments, Story};
use scenarios::plan::StoreKind;

use super::{member_files, wrong_writes};
use crate::judging::sealed::{kept, read_summaries, run_of};

/// Builds the summary of the run in `dir`, and reads the parts of the members' files that its report shows.
pub(super) fn read(
    dir: &Path,
    report: &Report<'_>,
    test: Option<&TestResult>,
) -> (Story, MemberFiles) {
    let mut story = Story::of(report);
    let findings = report
        .judgement
        .checks
        .iter()
        .flat_map(|check| &check.findings);
    let of_clients = test.iter().flat_map(|test| &test.run.findings);
    let times = findings
        .filter_map(|finding| finding.at)
        .chain(story.since)
        .chain(of_clients.map(|finding| finding.from));
    let mut files = member_files::read(run_of(dir).unwrap_or(dir), report, times.collect());
    let bytes = report.run.data_bytes(u64::MAX);
    let mut stored_state = Vec::new();
    let mut databases = DatabaseEvidence::default();
    if bytes > INSPECTED_BYTES_MAX && may_be_explained_by_data(report.judgement) {
        story.files = vec![format!(
            "The members' files were not inspected, since a database has {} MiB: run gauntlet inspect on members/*/data.",
            bytes >> 20
        )];
    } else if let Some(found) = inspect_data(dir, report, &story) {
        // The files of a member that is unavailable may be outdated, so they identify no member.
        if !violates(report.judgement, &AVAILABILITY) {
            databases = wrong_writes::of_etcd(dir, &found);
        }
        story.files = diagnosis(report.judgement, &found);
        files.raft_entries = member_files::raft_entries(dir, report.run, &found);
        stored_state = found.compare_state();
    } else if bytes <= INSPECTED_BYTES_MAX && violates(report.judgement, &OTHER_STATE) {
        let found = inspect_members(dir, report, &story);
        stored_state.extend(found.iter().flat_map(Inspection::compare_state));
    }
    if report.plan.store.kind == StoreKind::Embedded
        && violates(report.judgement, &[Guarantee::Converges])
    {
        databases = wrong_writes::of_embedded(dir, &story.odd, INSPECTED_BYTES_MAX);
    }
    // If etcd stopped serving because it detected a divergence, its Raft state explains nothing.
    let checks = report.judgement.checks.iter();
    let mut outages = checks
        .filter(|check| check.guarantee == Guarantee::Live)
        .flat_map(|check| &check.findings);
    if violates(report.judgement, &[Guarantee::Live])
        && outages.any(|outage| {
            outage.kind.is_some()
                && outage.finding_kind() != Some(checker::verdict::FindingKind::NeverSucceeds)
                && !outage.facts.follows_violation
        })
    {
        story.raft = super::raft_states::read(run_of(dir).unwrap_or(dir), report.run);
    }
    if report.judgement.broken().next().is_some() {
        story = Story {
            files: story.files,
            raft: story.raft,
            ..Story::with_files(report, &files, &databases)
        };
    }
    if let Some(context) = &mut story.context {
        context.stored_state = stored_state;
    }
    (story, files)
}

/// The sealed segments of the run in `folder`, or of the run that it is a segment of.
pub(super) fn sealed_segments(folder: Folder<'_>) -> anyhow::Result<SealedSegments> {
    let (folder, kept) = match folder {
        Folder::Dir(dir) => (Folder::Dir(run_of(dir).unwrap_or(dir)), kept(dir)),
        Folder::Files(_) => (folder, Vec::new()),
    };
    Ok(SealedSegments {
        summaries: read_summaries(folder)?,
        kept: kept.into_iter().map(|(number, _)| number).collect(),
    })
}

/// An inspection replays the WAL in memory, so a report includes one only up to this size of a database.
const INSPECTED_BYTES_MAX: u64 = 128 << 20;

const AVAILABILITY: [Guarantee; 2] = [Guarantee::Live, Guarantee::ProcessStaysUp];
const CONSISTENCY: [Guarantee; 3] = [
    Guarantee::Linearizable,
    Guarantee::Durable,
    Guarantee::Converges,
];
/// The guarantees about the auth state and the alarms.
const OTHER_STATE: [Guarantee; 2] = [Guarantee::AuthConsistent, Guarantee::Quota];

fn may_be_explained_by_data(judgement: &Judgement) -> bool {
    violates(judgement, &CONSISTENCY) || violates(judgement, &AVAILABILITY)
}

/// Inspects the data directories of the final and the faulty members. Those of removed members are outdated by design.
fn inspect_members(dir: &Path, report: &Report<'_>, story: &Story) -> Option<Inspection> {
    let checks = report.judgement.checks.iter();
    let diverged = checks
        .filter(|check| check.guarantee == Guarantee::Converges)
        .flat_map(|check| &check.findings)
        .filter(|finding| finding.kind.is_some())
        .flat_map(|finding| &finding.members);
    let named: Vec<_> = story.odd.iter().chain(diverged).collect();
    let removed = report.run.roster().removed.into_keys();
    let excluded = Vec::from_iter(removed.filter(|name| named.iter().all(|other| other != name)));
    // After a swap, the members need not run the plan's first release.
    let plan = report.plan;
    let release = if plan.swaps.is_empty() {
        plan.store.version.as_str()
    } else {
        ""
    };
    inspect::of_run(dir, release, &excluded)
}

/// Inspects the members' data directories, if they could explain a violation.
fn inspect_data(dir: &Path, report: &Report<'_>, story: &Story) -> Option<Inspection> {
    if !may_be_explained_by_data(report.judgement) {
        return None;
    }
    let mut found = inspect_members(dir, report, story)?;
    // If the start of a divergence was compacted, the first remaining difference is only a consequence.
    if found
        .members
        .iter()
        .any(|member| matches!(member.wrong, Some(Wrong::Behind { .. })))
    {
        found.since = None;
    }
    Some(found)
}

/// Describes what the inspection found, starting with its verdict.
fn diagnosis(judgement: &Judgement, found: &Inspection) -> Vec<String> {
    match found.verdict {
        inspection::Verdict::Differ | inspection::Verdict::Damaged => {}
        inspection::Verdict::Same if violates(judgement, &[Guarantee::Converges]) => {
            return vec!["The members' files hold the same keys and values.".into()];
        }
        _ => return Vec::new(),
    }
    let mut sentences = [vec![found.sentence()], found.findings()].concat();
    for member in &found.members {
        if matches!(member.wrong, Some(Wrong::Again { .. })) {
            sentences.push(format!(
                "At the end of the run, {}'s consistent index is {}, and its WAL ends at entry {}.",
                member.name, member.noted, member.last_entry
            ));
        }
    }
    if found
        .members
        .iter()
        .all(|member| member.answers.right_data == Answer::Yes)
    {
        sentences.push("Every member's files hold the right data.".into());
    }
    sentences
}

fn violates(judgement: &Judgement, guarantees: &[Guarantee]) -> bool {
    let mut checks = judgement.checks.iter();
    checks.any(|check| guarantees.contains(&check.guarantee) && check.verdict == Verdict::Violated)
}
