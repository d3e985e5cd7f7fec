//! Tests all signatures at once. A violation matches its own bug and no other, and only if the records have its cause.

use std::collections::BTreeSet;

use checker::history::{Meanwhile, MemberInfo, ObservationRecord, Record, Request};
use checker::known::{MemberRelease, Signature};
use checker::run::{About, Recorded, Records, Run};
use checker::verdict::{Finding, Guarantee, Kind};
use scenarios::bugs::{self, Bug};
use serde::Serialize;
use serde::de::DeserializeOwned;
use testkit::{Extent, sweep};

use super::causes::Script;
use super::{runs, unpack};

/// Pairs in which a violation of the first bug also matches the second, because its records have both causes. The first cause
/// includes the second, such as a kill under load, or one request has both.
const OVERLAPS: &[(&str, &str)] = &[
    ("14370", "13766"),
    ("14571", "13883"),
    ("14685", "13766"),
    ("17780", "13766"),
    ("18667", "13766"),
    ("19179", "18089"),
    ("20793", "19557"),
    ("CVE-2026-33343", "CVE-2026-44283"),
    ("CVE-2026-44283", "CVE-2026-33343"),
    ("PR 13676", "13766"),
    ("PR 20896", "PR 20055"),
    ("force-new-cluster-loses", "13766"),
    ("force-new-cluster-loses", "14370"),
];

/// The preconditions that any member can meet.
const OF_ANY_MEMBER: &str = "added-learner changed-release compacted compacted-delete compacted-past compacted-rewrite \
    corrupt-cluster corrupted-value denied-on-stream emptied endless-ttl first-events forced-after-write in-transaction \
    interrupted-compaction lagging-leader large-write last-events leader-changed negative-lease negative-stream once-empty out-of-space \
    promoted-and-removed promoted-in-upgrade rejected-update renewed-at-deadline repeated-read-index requested-progress restored \
    shifted-leader-clock own-requests";

/// The preconditions that describe the finding or the cluster, and not an earlier event.
const TIMELESS: &str = "endless-ttl in-transaction lagging-leader negative-stream own-requests repeated-read-index requested-progress";

fn share_a_release(one: &Bug, other: &Bug) -> bool {
    let contains_a_start = |one: &Bug, other: &Bug| {
        let mut ranges = other.releases.ranges().iter();
        ranges.any(|range| one.releases.affects(&range.from))
    };
    contains_a_start(one, other) || contains_a_start(other, one)
}

fn matches(bug: &Bug, run: &Run<'_>, guarantee: Guarantee, finding: &Finding) -> bool {
    bug.shows.iter().any(|signature| {
        (!signature.what.is_empty() || bug.breaks.contains(&guarantee))
            && signature.matches(run, guarantee, finding)
    })
}

/// Adds a pair for each other bug of one of `own`'s releases that the violation matches.
fn add_overlaps(
    overlaps: &mut BTreeSet<(&'static str, &'static str)>,
    own: &'static Bug,
    is_matched: impl Fn(&Bug) -> bool,
) {
    let others = bugs::record()
        .iter()
        .filter(|other| *other != own && share_a_release(own, other) && is_matched(other));
    overlaps.extend(others.map(|other| (own.id.as_str(), other.id.as_str())));
}

fn a_violation_matches_only_its_bug_and_only_with_its_cause(extent: Extent) {
    let mut overlaps = BTreeSet::new();
    let mut problems = Vec::new();
    for bug in bugs::record() {
        for signature in &bug.shows {
            let found = check_scripted(bug, signature, &mut overlaps);
            problems.extend(found.map(|problem| format!("{bug} {problem}: {signature:?}")));
        }
    }
    let mut recorded_bugs = BTreeSet::new();
    for archive in extent.cases(runs(), 12) {
        let dir = tempfile::tempdir().expect("a directory");
        unpack(&archive, dir.path());
        for (bug, problem) in check_recorded(dir.path(), &mut overlaps) {
            recorded_bugs.insert(&bug.id);
            let name = archive.display();
            problems.extend(problem.map(|problem| format!("{name}: {bug} {problem}")));
        }
    }
    let mut listed = BTreeSet::from_iter(OVERLAPS.iter().copied());
    if !extent.is_full() {
        listed.retain(|pair| overlaps.contains(pair));
    }
    for pair in overlaps.symmetric_difference(&listed) {
        problems.push(format!(
            "overlap, or listed as one: {} and {}",
            pair.0, pair.1
        ));
    }
    assert!(problems.is_empty(), "{problems:#?}");
    assert!(
        recorded_bugs.len() as u64 >= extent.count(25, 25),
        "{recorded_bugs:?}"
    );
}
sweep!(a_violation_matches_only_its_bug_and_only_with_its_cause);

#[test]
fn a_kill_explains_nothing_if_a_backup_replaced_the_files_that_it_left() {
    let symptom = Finding {
        kind: Some(Kind {
            what: "inversion".into(),
            ..Kind::default()
        }),
        ..Finding::default()
    };
    for (causes, expected) in [
        (["restored", "killed-in-compaction"], true),
        (["killed-in-compaction", "restored"], false),
    ] {
        let (recorded, about, finding) = Script::of(&causes.map(String::from), &symptom).finish();
        let run = in_current_format(&recorded, about);
        let bug = bugs::find("17780").expect("a bug");
        let is_matched = matches(bug, &run, Guarantee::Linearizable, &finding);
        assert_eq!(is_matched, expected, "{causes:?}");
    }
}

/// Each row has a precondition, events that meet it, and similar events that another mistake would leave.
#[test]
fn a_similar_history_does_not_meet_a_precondition() {
    let stall = "deposed-in-stall";
    let race = "read-during-permission-change";
    for (precondition, meeting, similar) in [
        (stall, "deposed-in-stall", "m3-leads partitioned successor"),
        (stall, "deposed-in-stall", "m3-leads successor"),
        (
            stall,
            "deposed-in-stall wait m3-follows",
            "deposed-in-stall m3-follows wait",
        ),
        (
            stall,
            "deposed-in-stall m3-follows wait wait timed-out-revocations",
            "deposed-in-stall m3-follows timed-out-revocations wait wait",
        ),
        (
            "installing-snapshot",
            "received-snapshot applied_snapshot",
            "received-snapshot applied_snapshot closed_old_database",
        ),
        (
            "installing-snapshot",
            "received-snapshot closed_old_database",
            "received-snapshot killed restart",
        ),
        (
            "unnoticed-replacement",
            "unnoticed-replacement",
            "unnoticed-replacement killed restart",
        ),
        (
            "unnoticed-replacement",
            "unnoticed-replacement",
            "m1-leads reused-address",
        ),
        ("leader-changed", "m3-leads killed", "m1-leads killed"),
        (race, race, "read-after-permission-change"),
        (
            race,
            race,
            "read-during-permission-change received-snapshot",
        ),
        (
            race,
            "read-during-permission-change accepted-delete",
            "read-during-permission-change accepted-delete denied-put",
        ),
        (
            "snapshot-since-login",
            "snapshot-since-login",
            "received-snapshot login",
        ),
        ("first-events", "first-events", "late-event"),
        ("many-watches", "many-watches", "many-closed-watches"),
    ] {
        let signature = Signature {
            after: vec![precondition.into()],
            says: "any".into(),
            ..Signature::default()
        };
        let symptom = Finding {
            kind: Some(Kind::default()),
            says: "any".into(),
            ..Finding::default()
        };
        let is_met = |events: &str| {
            let events: Vec<_> = events.split(' ').map(String::from).collect();
            let (recorded, about, finding) = Script::of(&events, &symptom).finish();
            let run = in_current_format(&recorded, about);
            signature.matches(&run, Guarantee::Lease, &finding)
        };
        assert!(is_met(meeting), "{meeting}");
        assert!(!is_met(similar), "{similar}");
    }
}

/// Checks a signature on the smallest records that have its causes. Returns what is wrong.
fn check_scripted(
    bug: &'static Bug,
    signature: &Signature,
    overlaps: &mut BTreeSet<(&'static str, &'static str)>,
) -> Option<&'static str> {
    let kind = Kind {
        what: signature.what.first().map_or("lost", |what| what).into(),
        request: signature.request.clone(),
        options: signature.options.clone(),
        field: signature.field.clone(),
    };
    let guarantee = if kind.what == "exit" {
        Guarantee::ProcessStaysUp
    } else {
        bug.breaks[0]
    };
    let mut symptom = Finding {
        kind: Some(kind),
        says: signature.says.clone(),
        ..Finding::default()
    };
    symptom.facts.site.clone_from(&signature.site);
    symptom.facts.missing = signature.missing.first().copied();

    let is_matched = |causes: &[String], change: fn(&mut Finding)| {
        let (recorded, about, mut finding) = Script::of(causes, &symptom).finish();
        change(&mut finding);
        signature.matches(&in_current_format(&recorded, about), guarantee, &finding)
    };
    let causes = signature.after.as_slice();
    let are_all_in = |names: &str| {
        let is_listed = |cause: &String| names.split(' ').any(|name| name == cause);
        causes.iter().all(is_listed)
    };
    if causes.iter().any(|cause| cause == "unknown-cause") {
        return is_matched(causes, |_| {}).then_some("matches without a cause");
    }
    if !is_matched(causes, |_| {}) {
        return Some("does not match with its causes");
    }
    let (recorded, about, finding) = Script::of(causes, &symptom).finish();
    let run = in_current_format(&recorded, about);
    add_overlaps(overlaps, bug, |other| {
        matches(other, &run, guarantee, &finding)
    });
    for index in 0..causes.len() {
        // The cause after this one contains a kill too.
        let is_implied = index == 0 && causes.len() > 1 && causes[0] == "killed";
        let rest = [&causes[..index], &causes[index + 1..]].concat();
        if !is_implied && is_matched(&rest, |_| {}) {
            return Some("matches without one of its causes");
        }
    }
    let blame_another = |finding: &mut Finding| {
        finding.odd = vec!["m2".into()];
        finding.members = vec!["m2".into()];
    };
    if !are_all_in(OF_ANY_MEMBER) && is_matched(causes, blame_another) {
        return Some("matches on another member");
    }
    if !are_all_in(TIMELESS) && is_matched(causes, |finding| finding.at = Some(1)) {
        return Some("matches before its cause");
    }
    None
}

/// Checks each violation of a recorded run that matches a signature of its bug. Returns the bug, and what is wrong.
fn check_recorded(
    dir: &std::path::Path,
    overlaps: &mut BTreeSet<(&'static str, &'static str)>,
) -> Vec<(&'static Bug, Option<String>)> {
    let judgement = harness::judging::judgement(dir).expect("a run");
    let recorded = Recorded::read(dir).expect("a run");
    let run = Run::of(&recorded, about(&recorded));
    let mut results = Vec::new();
    for known in &judgement.known {
        let mut listed = bugs::record().iter();
        let bug = listed.find(|bug| bug.name() == known.issue).expect("a bug");
        let own: Vec<_> = judgement
            .checks
            .iter()
            .flat_map(|check| check.findings.iter().map(|found| (check.guarantee, found)))
            .filter(|(guarantee, finding)| matches(bug, &run, *guarantee, finding))
            .collect();
        if own.is_empty() {
            continue;
        }
        add_overlaps(overlaps, bug, |other| {
            let mut own = own.iter();
            own.any(|(guarantee, finding)| matches(other, &run, *guarantee, finding))
        });
        results.push((bug, None));
        for signature in &bug.shows {
            for cause in &signature.after {
                let is_matched = |run: &Run<'_>| {
                    let mut own = own.iter();
                    own.any(|(guarantee, finding)| signature.matches(run, *guarantee, finding))
                };
                if !is_matched(&run) {
                    continue;
                }
                let edited = without(&recorded, cause);
                if is_matched(&in_current_format(&edited, about(&recorded))) {
                    results.push((bug, Some(format!("matches without {cause}"))));
                }
            }
        }
    }
    results
}

/// In this format, an effect without a record did not occur.
fn in_current_format(recorded: &Recorded, about: About) -> Run<'_> {
    let mut run = Run::of(recorded, about);
    run.conformance.format_minor = Some(checker::history::SCHEMA_MINOR);
    run
}

/// A member's release is in the first list that has it.
fn about(recorded: &Recorded) -> About {
    let mut releases = Vec::new();
    for record in &recorded.observations.list {
        if let ObservationRecord::Membership { at, members } = record {
            let release = |member: &MemberInfo| MemberRelease {
                member: member.name.clone(),
                since: *at,
                release: member.version.clone(),
                ..MemberRelease::default()
            };
            releases.extend(members.iter().map(release));
        }
    }
    About {
        releases,
        ..About::default()
    }
}

/// The run without the evidence of a precondition. All its steps stay.
fn without(recorded: &Recorded, cause: &str) -> Recorded {
    let mut run = recorded.clone();
    match cause {
        "defragmented" | "defragmented-behind" => remove(&mut run, r#""call":"defragment""#),
        "promoted-in-upgrade" => remove(&mut run, r#""call":"promote""#),
        "compacted-rewrite"
        | "compacted-delete"
        | "compacted-past"
        | "killed-compacting-delete" => {
            remove(&mut run, r#""op":"compact""#);
        }
        "changed-accounts" | "stopped-after-accounts" => remove(&mut run, r#""op":"auth""#),
        "refused-read-in-txn" => remove(&mut run, r#""origin":"server""#),
        "joined" => remove(&mut run, r#""kind":"started""#),
        "endless-ttl" => remove(&mut run, r#""ttl":9223372036"#),
        "killed" | "killed-alone" | "killed-before-commit" | "killed-under-load" => {
            remove(&mut run, r#""signal":9"#);
            remove(&mut run, r#""kind":"exited""#);
            remove(&mut run, r#""type":"crash_states""#);
        }
        "leader-changed" => {
            run.observations.list.clear();
            edit(&mut run.history, |text| {
                Some(text.replace(r#""raft_term":""#, r#""raft_term":"7","was":""#))
            });
        }
        "lagging-leader" => {
            let on_one = |text: &str| {
                Some(
                    text.replace(r#""m2""#, r#""m1""#)
                        .replace(r#""m3""#, r#""m1""#),
                )
            };
            edit(&mut run.history, on_one);
            edit(&mut run.observations, on_one);
        }
        // The notifications were periodic ones.
        "requested-progress" => {
            for record in &mut run.history.list {
                if let Record::Watch(delivery) = record {
                    delivery.response.meanwhile = Meanwhile {
                        read_from: 1,
                        ..Meanwhile::default()
                    };
                } else if let Record::Invoke(invoke) = record
                    && let Request::Watch(watch) = &mut invoke.request
                {
                    watch.progress_notify = true;
                }
            }
        }
        "forced-after-write" | "received-snapshot" => remove(&mut run, r#""type":"effect""#),
        _ => panic!("say here how to remove {cause} from a recorded run"),
    }
    run
}

/// Removes the requests, responses and observations whose JSON contains `pattern`.
fn remove(run: &mut Recorded, pattern: &str) {
    let keep = |text: &str| (!text.contains(pattern)).then(|| text.to_owned());
    edit(&mut run.history, keep);
    edit(&mut run.observations, keep);
}

fn edit<T: Serialize + DeserializeOwned>(
    records: &mut Records<T>,
    change: impl Fn(&str) -> Option<String>,
) {
    records.list.retain_mut(|record| {
        let old = serde_json::to_string(record).expect("a record");
        let Some(new) = change(&old) else {
            return false;
        };
        if new != old {
            *record = serde_json::from_str(&new).expect("a record");
        }
        true
    });
}
