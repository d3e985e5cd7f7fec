//! Tests all signatures at once. A violation matches its bug only if the records meet the preconditions.

use std::collections::BTreeSet;

use checker::history::{MemberInfo, ObservationRecord};
use checker::known::{MemberRelease, Signature};
use checker::run::{About, Recorded, Records, Run};
use checker::verdict::{Finding, Guarantee, Kind};
use scenarios::bugs::{self, Bug};
use serde::Serialize;
use serde::de::DeserializeOwned;
use testkit::{Extent, sweep};

use super::causes::Script;
use super::{runs, unpack};

/// The preconditions that any member can meet.
const OF_ANY_MEMBER: &str = "added-learner changed-accounts changed-release compacted compacted-delete compacted-past \
    compacted-rewrite corrupt-cluster corrupted-value endless-ttl first-events last-events negative-lease negative-stream \
    out-of-space own-requests renewed-at-deadline repeated-read-index restored tls";

/// The preconditions that describe the finding or the cluster, and not an earlier event.
const TIMELESS: &str = "endless-ttl negative-stream own-requests tls";

fn matches(bug: &Bug, run: &Run<'_>, guarantee: Guarantee, finding: &Finding) -> bool {
    bug.shows.iter().any(|signature| {
        (!signature.what.is_empty() || bug.breaks.contains(&guarantee))
            && signature.matches(run, guarantee, finding)
    })
}

fn a_violation_matches_its_bug_only_with_its_preconditions(extent: Extent) {
    let mut problems = Vec::new();
    for bug in bugs::record() {
        for signature in &bug.shows {
            let found = check_scripted(bug, signature);
            problems.extend(found.map(|problem| format!("{bug} {problem}: {signature:?}")));
        }
    }
    let mut recorded_bugs = BTreeSet::new();
    for archive in extent.cases(runs(), 12) {
        let dir = tempfile::tempdir().expect("a directory");
        unpack(&archive, dir.path());
        for (bug, problem) in check_recorded(dir.path()) {
            recorded_bugs.insert(&bug.id);
            let name = archive.display();
            problems.extend(problem.map(|problem| format!("{name}: {bug} {problem}")));
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
    assert!(
        recorded_bugs.len() as u64 >= extent.count(25, 25),
        "{recorded_bugs:?}"
    );
}
sweep!(a_violation_matches_its_bug_only_with_its_preconditions);

#[test]
fn an_event_that_was_written_after_a_watch_began_is_not_among_its_first() {
    let signature = Signature {
        after: vec!["first-events".into()],
        says: "any".into(),
        ..Signature::default()
    };
    let symptom = Finding {
        kind: Some(Kind::default()),
        says: "any".into(),
        ..Finding::default()
    };
    for (events, is_met) in [("first-events", true), ("late-event", false)] {
        let (recorded, about, finding) = Script::of(&[events.into()], &symptom).finish();
        let run = in_current_format(&recorded, about);
        assert_eq!(signature.matches(&run, Guarantee::Watch, &finding), is_met);
    }
}

/// Checks a signature on the smallest records that have its causes. Returns what is wrong.
fn check_scripted(bug: &'static Bug, signature: &Signature) -> Option<&'static str> {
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
    for index in 0..causes.len() {
        let rest = [&causes[..index], &causes[index + 1..]].concat();
        // The records of a rejected read end with a kill.
        let is_implied =
            causes[index] == "killed" && rest.iter().any(|cause| cause == "refused-read-in-txn");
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
fn check_recorded(dir: &std::path::Path) -> Vec<(&'static Bug, Option<String>)> {
    let judgement = runner::judging::judgement(dir).expect("a run");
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
                if is_matched(&in_current_format(&edited, about(&edited))) {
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
        "defragmented" => remove(&mut run, r#""call":"defragment""#),
        "compacted" | "compacted-rewrite" | "compacted-delete" | "compacted-past" => {
            remove(&mut run, r#""op":"compact""#);
        }
        "changed-accounts" => remove(&mut run, r#""op":"auth""#),
        "changed-release" => remove(&mut run, r#""type":"membership""#),
        "refused-read-in-txn" => remove(&mut run, r#""origin":"server""#),
        "removed" => remove(&mut run, r#""call":"remove""#),
        "ended-term" => {
            let one_term =
                |text: &str| Some(text.replace(r#""raft_term":""#, r#""raft_term":"7","was":""#));
            edit(&mut run.history, one_term);
            edit(&mut run.observations, one_term);
        }
        "joined" => remove(&mut run, r#""kind":"started""#),
        "endless-ttl" => remove(&mut run, r#""ttl":9223372036"#),
        "killed" => {
            remove(&mut run, r#""signal":9"#);
            remove(&mut run, r#""kind":"exited""#);
            remove(&mut run, r#""type":"crash_states""#);
        }
        "forced-new-cluster" | "received-snapshot" => remove(&mut run, r#""type":"effect""#),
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
