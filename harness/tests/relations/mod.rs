//! An impossible edit that is a new violation in a clean recorded run stays one beside a harmless known bug, on an
//! unlisted release, on a binary passed by path, and with any segment boundary.
//!
//! `relations/everything.tar.gz` has the plan and the records of `gauntlet run relations/everything.toml --seed 1
//! --store etcd@3.7.4`. `GAUNTLET_THOROUGH=1` tries more edits and more runs, and `PROPTEST_RNG_SEED` others.

mod bugs;
mod edits;
mod records;
mod segments;

use std::path::Path;

use checker::history::EventKind;
use checker::verdict::{Exit, Finding, FindingKind, Guarantee, Judgement, Verdict};
use testkit::{Extent, Rng, sweep};

use self::edits::Edit;
use self::records::Records;
use self::segments::Cutter;

const EVERYTHING: &str = "relations/everything";
const FIELDS: &str = "fields/run";

/// The number of random edits of a run.
fn cases(quick: u32) -> u32 {
    if testkit::is_thorough() {
        20 * quick
    } else {
        quick
    }
}

fn seeded() -> Rng {
    Rng(std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap()))
}

fn judge(run: &Records) -> Judgement {
    run.judge(tempfile::tempdir().unwrap().path())
}

/// The guarantees with a violation that no known bug explains.
fn new_violations(judgement: &Judgement) -> Vec<Guarantee> {
    let has_failed = matches!(Exit::of(judgement.exit), Exit::Violated | Exit::Liveness);
    let checks = judgement.checks.iter().filter(|check| {
        let mut findings = check.findings.iter();
        has_failed && findings.any(|finding| finding.kind.is_some() && is_new(finding))
    });
    checks.map(|check| check.guarantee).collect()
}

fn is_new(finding: &Finding) -> bool {
    finding.issue.is_none()
}

/// Asserts that `judge_variant` reports each edit that causes a finding in the clean run that `must_be_new`. In the run
/// `everything`, each guarantee's check must also report the edit that is aimed at it.
fn assert_reported(
    clean: &Records,
    random: Vec<Edit>,
    must_be_new: impl Fn(&Finding) -> bool,
    mut judge_variant: impl FnMut(&Edit, &Path) -> Judgement,
) {
    let mut edits = Vec::from_iter(random.into_iter().map(|edit| (None, edit)));
    if clean.name.starts_with(EVERYTHING) {
        let aimed = edits::for_each_guarantee(clean);
        assert!(aimed.iter().map(|(aim, _)| *aim).eq(Guarantee::ALL));
        edits.extend(aimed.into_iter().map(|(aim, edit)| (Some(aim), edit)));
    }
    let (mut reported, mut missed) = (0, Vec::new());
    for (aim, edit) in &edits {
        let dir = tempfile::tempdir().unwrap();
        let judgement = judge_variant(edit, dir.path());
        let violated = new_violations(&judgement);
        // On a newer build, an edit that breaks only an observed rule is changed behaviour.
        let is_noticed = !violated.is_empty() || judgement.changes().next().is_some();
        if aim.map_or(is_noticed, |aim| violated.contains(&aim)) {
            reported += 1;
            continue;
        }
        let expected = judge(&edit.apply(clean));
        let mut findings = expected.checks.iter().flat_map(|check| &check.findings);
        let first = findings.find(|finding| finding.kind.is_some() && must_be_new(finding));
        if aim.is_some() || first.is_some() {
            let (first, kept) = (first.map(|finding| &finding.title), dir.keep());
            missed.push(format!(
                "{}\n  clean: {first:?}\n  {}\n  the test's files are kept in {}",
                edit.name,
                judgement.summary,
                kept.display()
            ));
        }
    }
    assert!(missed.is_empty(), "{}:\n{}", clean.name, missed.join("\n"));
    assert!(3 * reported > edits.len(), "{}: {reported}", clean.name);
}

/// Asserts that the bug alone is known, and hides no edit, whether of the responses that show it or of others.
/// `is_the_bug` selects the findings that the bug itself can cause.
fn assert_hides_nothing(
    bug: &str,
    pair: [Records; 2],
    count: u32,
    is_the_bug: impl Fn(&Finding) -> bool,
) {
    let (affected, mut rng) = (bugs::affected_lines(&pair), seeded());
    let [clean, buggy] = &pair;
    let [without, with] = [clean, buggy].map(judge);
    assert_ne!(without.verdict, Verdict::Violated, "{}", without.summary);
    let known = Vec::from_iter(with.known.iter().map(|known| &known.issue));
    assert!(known == [bug] && with.new == 0, "{:#?}", with);
    let mut random = edits::random(buggy, |line| affected[line], cases(count), &mut rng);
    let deletes = edits::skipped_deletes(buggy, |line| affected[line]);
    random.extend(deletes.into_iter().take(cases(count) as usize));
    random.extend(edits::random(buggy, |_| true, cases(count) / 3, &mut rng));
    let must_be_new = |finding: &Finding| {
        finding.issue.as_ref().is_none_or(|issue| issue == bug) && !is_the_bug(finding)
    };
    assert_reported(clean, random, must_be_new, |edit, dir| {
        edit.apply(buggy).judge(dir)
    });
}

fn omitted_leases_hide_nothing(extent: Extent) {
    let pairs = [
        (bugs::omit_leases(&Records::load(EVERYTHING)), 12),
        (bugs::omit_leases(&Records::load(FIELDS)), 24),
        (
            bugs::restore_leases(&Records::load("recorded/3.7.4/steady")),
            3,
        ),
    ];
    for (pair, count) in extent.cases(pairs, 3) {
        assert_hides_nothing("etcd #22209", pair, count, |_| false);
    }
}
sweep!(omitted_leases_hide_nothing);

#[test]
fn a_dropped_tombstone_hides_nothing() {
    let run = Records::load("recorded/3.5.1/watch-tombstone").with_watch_protocol();
    let requests = edits::requests(&run.parse());
    let is_compacted = |revision: i64| {
        let mut compactions = requests.iter().filter(|request| request["op"] == "compact");
        compactions.any(|request| request["revision"] == revision)
    };
    // Any watch that has not caught up can lose the delete at a compaction's revision.
    let is_the_bug = |finding: &Finding| {
        finding.facts.missing == Some(EventKind::Delete) && is_compacted(finding.revisions[0])
    };
    for scenario in ["watch-tombstone", "mine"] {
        let run = run.with_plan(|plan| plan.scenario = scenario.into());
        assert_hides_nothing(
            "etcd #18089",
            bugs::start_after_tombstones(&run),
            9,
            is_the_bug,
        );
    }
}

#[test]
#[ignore = "slow"]
fn early_progress_hides_nothing() {
    let run = Records::load("recorded/3.6.17/watch-progress").with_version("3.5.7");
    // The bug puts a notification before or after its place, and the watch may end before the events that it overtook.
    let is_the_bug = |finding: &Finding| {
        matches!(
            finding.finding_kind(),
            Some(FindingKind::Bookmarkable | FindingKind::LateProgress)
        )
    };
    assert_hides_nothing("etcd #15220", bugs::advance_progress(&run), 6, is_the_bug);
}

#[test]
fn a_first_event_without_its_previous_value_hides_nothing() {
    let pair = bugs::omit_first_previous(&Records::load(EVERYTHING));
    assert_hides_nothing("first-event-without-previous", pair, 12, |_| false);
}

/// Asserts that a variant of the store holds where the recorded one does, and reports the same edits.
fn assert_turns_off_no_rule(name: &str, count: u32, vary: impl FnOnce(&Records) -> Records) {
    let clean = Records::load(name);
    let variant = vary(&clean);
    let [old, new] = [&clean, &variant].map(judge);
    assert_eq!(new.exit, old.exit, "{}: {}", variant.name, new.summary);
    for (old, new) in old.checks.iter().zip(&new.checks) {
        assert_eq!(old.coverage, new.coverage, "{}", variant.name);
    }
    let random = edits::random(&clean, |_| true, cases(count), &mut seeded());
    assert_reported(&clean, random, is_new, |edit, dir| {
        edit.apply(&variant).judge(dir)
    });
}

fn an_unlisted_release_has_all_rules(extent: Extent) {
    let releases = [
        (EVERYTHING, "3.8.0-alpha.0"),
        (EVERYTHING, "4.1.0"),
        (FIELDS, "3.7.99-rc.1"),
    ];
    for (name, version) in extent.cases(releases, 3) {
        assert_turns_off_no_rule(name, 8, |run| run.with_version(version));
    }
}
sweep!(an_unlisted_release_has_all_rules);

#[test]
fn a_binary_passed_by_path_has_all_rules() {
    for name in [EVERYTHING, FIELDS] {
        assert_turns_off_no_rule(name, 8, |run| {
            run.with_plan(|plan| {
                plan.store.spec = "./bin/etcd".into();
                plan.enable_assertions();
            })
        });
    }
}

/// Asserts that boundaries change neither the verdict of `variant` nor the edits that are reported.
fn assert_boundaries_change_nothing([clean, variant]: [&Records; 2], count: u32) {
    let (cutter, mut rng, whole) = (Cutter::new(clean), seeded(), judge(variant));
    for _ in 0..cases(count).div_ceil(4) {
        let cuts = cutter.random(clean, rng.index(clean.lines.len()), &mut rng);
        let dir = tempfile::tempdir().unwrap();
        let total = cutter.judge(variant, &cuts, dir.path());
        let is_same = total.exit == whole.exit && total.new == 0;
        assert!(
            is_same,
            "{}: {}\nthe test's files are kept in {}",
            clean.name,
            total.summary,
            dir.keep().display()
        );
    }
    let random = edits::random(variant, |_| true, cases(count), &mut rng);
    assert_reported(clean, random, is_new, |edit, dir| {
        cutter.judge(
            &edit.apply(variant),
            &cutter.random(variant, edit.line, &mut rng),
            dir,
        )
    });
}

fn a_boundary_causes_no_violation_and_hides_none(extent: Extent) {
    let mut runs = vec![
        (EVERYTHING, 16),
        (FIELDS, 20),
        ("recorded/3.5.36/lease-keepalive", 4),
    ];
    if testkit::is_thorough() {
        runs.extend([
            ("recorded/3.5.16/compact-crash", 4),
            ("recorded/3.6.17/partitions", 2),
            ("recorded/3.6.17/watch-progress", 2),
            ("recorded/3.7.4/auth-member-add", 4),
            ("recorded/3.7.4/watch-slow", 4),
            ("recorded/embedded/endurance", 2),
            ("recorded/embedded/learner", 2),
        ]);
    }
    for (name, count) in extent.cases(runs, 3) {
        let run = Records::load(name);
        assert_boundaries_change_nothing([&run, &run], count);
    }
}
sweep!(a_boundary_causes_no_violation_and_hides_none);

#[test]
#[ignore = "slow"]
fn a_boundary_hides_nothing_beside_a_known_bug() {
    let [clean, buggy] = bugs::omit_leases(&Records::load(EVERYTHING));
    assert_boundaries_change_nothing([&clean, &buggy], 8);
}
