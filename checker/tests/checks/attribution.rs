//! The attribution of violations to known bugs.

use checker::judge::{Options, judge};
use checker::known::{Frequency, KnownBug, MemberRelease, Signature};
use checker::run::{About, Recorded, Records, Run};
use checker::verdict::Guarantee::{Converges, Durable, Linearizable, Watch};
use checker::verdict::{Exit, Finding, Guarantee, Judgement, Kind};
use serde_json::json;
use testkit::cluster::Sim;

fn proof(what: &str, options: &[&str], more: u64) -> Finding {
    let mut finding = Finding::new(what, Vec::new());
    finding.more = more;
    finding.kind = Some(Kind {
        what: what.into(),
        request: "range".into(),
        options: options.iter().map(ToString::to_string).collect(),
        field: "lease".into(),
    });
    finding
}

fn known() -> Finding {
    proof("content", &["limit", "keys_only"], 11)
}

fn other() -> Finding {
    proof("content", &["limit"], 0)
}

type Seen = Vec<(Guarantee, Finding)>;

fn attribute(recorded: &Recorded, about: About, seen: Seen, bugs: &[KnownBug]) -> Judgement {
    let options = Options {
        seen,
        bugs: bugs.to_vec(),
        ..Options::default()
    };
    judge(&mut Run::of(recorded, about), &options)
}

fn sound_run() -> Recorded {
    let mut sim = Sim::new();
    sim.put("m1", "k", "v");
    sim.finish()
}

fn violations(judgement: &Judgement, guarantee: Guarantee) -> Vec<&Finding> {
    let checks = judgement
        .checks
        .iter()
        .filter(|check| check.guarantee == guarantee);
    checks
        .flat_map(|check| &check.findings)
        .filter(|finding| finding.kind.is_some())
        .collect()
}

fn bug(name: &str, here: Frequency, breaks: &[Guarantee]) -> KnownBug {
    KnownBug {
        name: name.into(),
        title: "no lease".into(),
        state: "open".into(),
        breaks: breaks.to_vec(),
        shows: Vec::new(),
        here,
        marks: Vec::new(),
        own_build: None,
    }
}

fn by_kind() -> KnownBug {
    KnownBug {
        shows: vec![Signature {
            what: vec!["content".into()],
            request: "range".into(),
            options: vec!["keys_only".into()],
            field: "lease".into(),
            ..Signature::default()
        }],
        ..bug("etcd #1", Frequency::Always, &[Linearizable, Durable])
    }
}

/// Returns the summary, the exit code and the judgement of a sound run with these violations.
fn describe(seen: Seen, bugs: &[KnownBug]) -> (String, Exit, Judgement) {
    let judgement = attribute(&sound_run(), About::default(), seen, bugs);
    (
        judgement.summary.clone(),
        Exit::of(judgement.exit),
        judgement,
    )
}

#[test]
fn a_known_bug_is_named_and_hides_nothing() {
    let bugs = [by_kind()];
    let (text, exit, _) = describe(vec![(Linearizable, known())], &bugs);
    assert_eq!(
        text,
        "violated by 1 known bug: no lease (etcd #1, open). All else holds."
    );
    assert_eq!(exit, Exit::Known);
    // The run has no watch, although its scenario must test them.
    let options = Options {
        seen: vec![(Linearizable, known())],
        bugs: bugs.to_vec(),
        tests: vec![Watch],
        ..Options::default()
    };
    let judgement = judge(&mut Run::of(&sound_run(), About::default()), &options);
    assert!(
        judgement
            .summary
            .ends_with("(etcd #1, open). Inconclusive: watch."),
        "{}",
        judgement.summary
    );
    assert_eq!(Exit::of(judgement.exit), Exit::Inconclusive);

    // A new violation is listed first and named.
    let both = vec![
        (Linearizable, known()),
        (Durable, known()),
        (Durable, other()),
    ];
    let (text, exit, checks) = describe(both, &bugs);
    assert!(text.ends_with("; new violations of: durable."), "{text}");
    assert_eq!(exit, Exit::Violated);
    assert_eq!(*violations(&checks, Durable)[0], other());
    assert_eq!(checks.guarantee, Some(Durable));
}

#[test]
fn a_known_crash_does_not_explain_all_of_a_run_that_ended_early() {
    let crash = KnownBug {
        shows: by_kind().shows,
        ..bug("etcd #1", Frequency::Unknown, &[Guarantee::ProcessStaysUp])
    };
    // The plan has two steps.
    let both = [("sleep", "end"), ("sleep", "end")];
    let then_skipped = |action| [&both[..], &[(action, "skipped")]].concat();
    for (records, expected) in [
        (both.to_vec(), Exit::Known),
        (vec![("sleep", "failed"), ("sleep", "end")], Exit::Known),
        (vec![("sleep", "failed")], Exit::Inconclusive),
        (then_skipped("run"), Exit::Inconclusive),
        (then_skipped("traffic"), Exit::Inconclusive),
        (then_skipped("heal"), Exit::Inconclusive),
        (then_skipped("failed_start"), Exit::Inconclusive),
    ] {
        let mut recorded = sound_run();
        for (step, (action, phase)) in records.iter().enumerate() {
            let record = json!({"type": "fault", "step": step, "at": 1, "action": action, "targets": [], "phase": phase});
            recorded
                .faults
                .list
                .push(serde_json::from_value(record).unwrap());
        }
        let about = About {
            steps: 2,
            ..About::default()
        };
        let seen = vec![(Guarantee::ProcessStaysUp, known())];
        let judgement = attribute(&recorded, about, seen, std::slice::from_ref(&crash));
        assert_eq!(
            (Exit::of(judgement.exit), judgement.new),
            (expected, 0),
            "{records:?}"
        );
    }
}

fn kill_of_m1(at: u64) -> Recorded {
    let step = json!([{"type": "fault", "step": 0, "at": at, "action": "kill", "targets": ["m1"], "phase": "begin"}]);
    Recorded {
        faults: Records::whole(serde_json::from_value(step).unwrap()),
        ..Recorded::default()
    }
}

/// The test bug to which a finding that follows a kill is attributed. Bug #1 matches by the finding's kind; bug #2
/// matches by the kill and one of the kinds in `what`.
fn issue_after_a_kill(what: &[&str], finding: Finding) -> Option<String> {
    let trace = KnownBug {
        shows: vec![Signature {
            what: what.iter().map(ToString::to_string).collect(),
            after: vec!["kill".into()],
            ..Signature::default()
        }],
        ..bug("etcd #2", Frequency::Unknown, &[Linearizable])
    };
    let exact = KnownBug {
        here: Frequency::Unknown,
        ..by_kind()
    };
    let judgement = attribute(
        &kill_of_m1(5),
        About::default(),
        vec![(Linearizable, finding)],
        &[trace, exact],
    );
    violations(&judgement, Linearizable)[0].issue.clone()
}

#[test]
fn a_signature_with_a_field_beats_one_with_a_precondition() {
    let issue = issue_after_a_kill(&["content"], known());
    assert_eq!(issue.as_deref(), Some("etcd #1"));
}

#[test]
fn a_signature_for_any_kind_ranks_last() {
    for (finding, issue) in [(known(), "etcd #1"), (other(), "etcd #2")] {
        assert_eq!(issue_after_a_kill(&[], finding).as_deref(), Some(issue));
    }
}

#[test]
fn known_bug_of_the_scenario_explains_only_the_guarantees_that_it_violates() {
    let diverged = || vec![(Linearizable, other()), (Converges, other())];
    let always = bug("etcd #2", Frequency::Always, &[Linearizable, Converges]);
    let (text, exit, checks) = describe(diverged(), std::slice::from_ref(&always));
    assert_eq!(
        text,
        "violated, as etcd #2 does: no lease (open). All else holds."
    );
    assert_eq!(exit, Exit::Known);
    let issue = violations(&checks, Linearizable)[0].issue.as_deref();
    assert_eq!(issue, Some("etcd #2"));

    let more = [diverged(), vec![(Watch, other())]].concat();
    let (text, exit, _) = describe(more, &[always]);
    assert!(text.ends_with("; new violations of: watch."), "{text}");
    assert_eq!(exit, Exit::Violated);
}

#[test]
fn bugs_of_one_scenario_are_told_apart_by_their_marks() {
    let bug = |name, marks: &[&str]| KnownBug {
        marks: marks.iter().map(ToString::to_string).collect(),
        ..bug(name, Frequency::Always, &[Watch])
    };
    let watch = || vec![(Watch, proof("filtered", &[], 0))];
    let marked = [bug("etcd #4", &["filtered"]), bug("etcd #5", &["ordered"])];
    let (text, ..) = describe(watch(), &marked);
    assert!(text.starts_with("violated, as etcd #4 does: "), "{text}");
    let alike = [bug("etcd #4", &[]), bug("etcd #5", &[])];
    let (.., judgement) = describe(watch(), &alike);
    assert!(judgement.known[0].ambiguous);
    let (text, ..) = describe(watch(), &marked[1..]);
    assert!(text.starts_with("violated (watch: "), "{text}");
}

#[test]
fn rarely_reproducing_bug_is_a_hint_and_does_not_make_a_violation_known() {
    let rare = bug("etcd #3", Frequency::Sometimes, &[Durable]);
    let lost = vec![(Durable, other())];
    let (text, exit, _) = describe(lost, &[rare]);
    assert!(text.ends_with("); etcd #3 can cause this"), "{text}");
    assert_eq!(exit, Exit::Violated);
}

#[test]
fn consequences_of_a_known_crash_are_known_but_another_crash_is_new() {
    use Guarantee::{Live, ProcessStaysUp};
    let members = ["m1", "m2", "m3"]
        .map(|name| json!({"name": name, "id": "1", "learner": false, "version": ""}));
    let list = json!([{"type": "membership", "at": 0, "members": members}]);
    let recorded = Recorded {
        observations: Records::whole(serde_json::from_value(list).unwrap()),
        ..Recorded::default()
    };
    let found = |what: &str, member: &str, says: &str, at| {
        let mut found = proof(what, &[], 0);
        found.members = vec![member.into()];
        found.odd.clone_from(&found.members);
        (found.says, found.at) = (says.into(), Some(at));
        found
    };
    let crashes = KnownBug {
        shows: vec![Signature {
            what: vec!["exit".into()],
            says: "out of range".into(),
            ..Signature::default()
        }],
        ..bug(
            "etcd #6",
            Frequency::Unknown,
            &[ProcessStaysUp, Live, Durable],
        )
    };
    let ended = found("exit", "m1", "9 is out of range", 50);
    let later = found("exit", "m1", "nil pointer", 70);
    let seen = vec![
        (ProcessStaysUp, ended),
        (ProcessStaysUp, later),
        (Live, found("unserved", "m1", "", 90)),
        (Durable, found("lost", "m2", "", 90)),
        (Durable, found("lost", "m1", "", 20)),
    ];
    let attribution = attribute(&recorded, About::default(), seen, &[crashes]);
    assert_eq!(attribution.new, 3, "{attribution:#?}");
    assert_eq!(
        violations(&attribution, ProcessStaysUp)[0].says,
        "nil pointer",
        "what is new comes first"
    );
    assert_eq!(
        violations(&attribution, Live)[0].issue.as_deref(),
        Some("etcd #6")
    );
    assert_eq!(attribution.known[0].by, "a crash with \"out of range\"");
    assert_eq!(attribution.known[0].answers, 2);
}

/// Describes a run whose processes are given as (member, start time, release). Only release "old" has the bugs.
fn upgrade(processes: &[(&str, u64, &str)]) -> About {
    let process = |(member, since, release): &(&str, u64, &str)| MemberRelease {
        member: (*member).into(),
        since: *since,
        release: (*release).into(),
        bugs: ["etcd #1", "etcd #2"]
            .into_iter()
            .filter(|_| *release == "old")
            .map(|name| (name.into(), "fixed in new".into()))
            .collect(),
    };
    About {
        releases: processes.iter().map(process).collect(),
        ..About::default()
    }
}

fn on_member(member: &str, at: u64, mut finding: Finding) -> Seen {
    (finding.members, finding.odd, finding.at) =
        (vec![member.into()], vec![member.into()], Some(at));
    vec![(Linearizable, finding)]
}

#[test]
fn a_wrong_response_is_matched_against_the_release_of_its_member_at_that_time() {
    let recorded = Recorded::default();
    let about = upgrade(&[
        ("m1", 0, "old"),
        ("m2", 0, "new"),
        ("m1", 100, "new"),
        ("m2", 200, "old"),
    ]);
    for (member, at, release) in [
        ("m1", 50, "old"),
        ("m1", 150, "new"),
        ("m2", 50, "new"),
        ("m2", 250, "old"),
    ] {
        let seen = on_member(member, at, known());
        let attribution = attribute(&recorded, about.clone(), seen, &[by_kind()]);
        assert_eq!(
            violations(&attribution, Linearizable)[0].facts.releases,
            [release]
        );
        assert_eq!(attribution.new == 0, release == "old", "{member} at {at}");
        for known in attribution.known {
            assert_eq!((&*known.release, &*known.state), ("old", "fixed in new"));
        }
    }
}

#[test]
fn a_wrong_read_is_not_matched_against_the_release_that_served_the_write() {
    let invoke = |id: u64, member, request| json!({"type": "invoke", "id": id, "at": 10 + id, "client": id, "member": member, "request": request});
    for (writer, reader, is_known) in [("m1", "m2", false), ("m2", "m1", true)] {
        let history = json!([
            invoke(0, writer, json!({"op": "put", "key": "a", "value": "v"})),
            invoke(
                1,
                reader,
                json!({"op": "range", "key": "a", "keys_only": true})
            ),
        ]);
        let recorded = Recorded {
            history: Records::whole(serde_json::from_value(history).unwrap()),
            ..Recorded::default()
        };
        let about = upgrade(&[("m1", 0, "old"), ("m2", 0, "new")]);
        let finding = Finding {
            members: vec!["m1".into(), "m2".into()],
            at: Some(20),
            operations: vec![0, 1],
            ..known()
        };
        let seen = vec![(Linearizable, finding)];
        assert_eq!(
            attribute(&recorded, about.clone(), seen, &[by_kind()]).new == 0,
            is_known
        );
    }
}

fn diverges_after_kill(here: Frequency) -> KnownBug {
    KnownBug {
        shows: vec![Signature {
            what: vec!["inversion".into()],
            after: vec!["kill".into()],
            ..Signature::default()
        }],
        ..bug("etcd #2", here, &[Linearizable, Converges])
    }
}

#[test]
fn damage_survives_an_upgrade_but_a_later_trigger_is_new() {
    for (killed_at, is_known) in [(90, true), (110, false)] {
        let recorded = kill_of_m1(killed_at);
        let about = upgrade(&[("m1", 0, "old"), ("m2", 0, "old"), ("m1", 100, "new")]);
        let seen = on_member("m1", 150, proof("inversion", &[], 0));
        let attribution = attribute(
            &recorded,
            about.clone(),
            seen,
            &[diverges_after_kill(Frequency::Unknown)],
        );
        assert_eq!(attribution.new == 0, is_known, "killed at {killed_at}");
    }
}

#[test]
fn a_match_is_only_a_resemblance_if_the_users_build_had_a_part_in_it() {
    let about = upgrade(&[("m1", 0, "old"), ("m1", 100, "new")]);
    let bugs = [KnownBug {
        own_build: Some("new".into()),
        ..diverges_after_kill(Frequency::Unknown)
    }];
    for (seen_at, only_resembles) in [(95, false), (150, true)] {
        let seen = on_member("m1", seen_at, proof("inversion", &[], 0));
        let judgement = attribute(&kill_of_m1(90), about.clone(), seen, &bugs);
        assert_eq!(judgement.known[0].only_resembles, only_resembles);
    }
}

#[test]
fn attribution_by_scenario_needs_an_affected_release() {
    let recorded = Recorded::default();
    let about = upgrade(&[("m1", 0, "old"), ("m2", 0, "new")]);
    for (member, what, is_known) in [("m1", "inversion", true), ("m2", "inversion", false)] {
        let seen = on_member(member, 50, proof(what, &[], 0));
        let attribution = attribute(
            &recorded,
            about.clone(),
            seen,
            &[diverges_after_kill(Frequency::Always)],
        );
        assert_eq!(attribution.new == 0, is_known, "{what} on {member}");
    }
}

#[test]
fn a_bug_that_only_makes_responses_wrong_causes_only_what_it_declares() {
    let signature = |what: &str, is_consequence: bool| Signature {
        what: vec![what.into()],
        after: Vec::from_iter((!is_consequence).then(|| "kill".into())),
        is_consequence,
        ..Signature::default()
    };
    let on = |member: &str, at: u64, what: &str| {
        let kind = Some(Kind {
            what: what.into(),
            ..Kind::default()
        });
        on_member(
            member,
            at,
            Finding {
                kind,
                ..Finding::default()
            },
        )
        .remove(0)
        .1
    };
    for here in [Frequency::Unknown, Frequency::Always] {
        let shows = vec![signature("unique", false), signature("atomic", true)];
        let bugs = [KnownBug {
            shows,
            ..bug("etcd #7", here, &[Watch])
        }];
        let is_known = |findings: Vec<Finding>| {
            let seen = Vec::from_iter(findings.into_iter().map(|finding| (Watch, finding)));
            attribute(&kill_of_m1(5), About::default(), seen, &bugs).new == 0
        };
        assert!(is_known(vec![
            on("m1", 10, "unique"),
            on("m1", 20, "atomic")
        ]));
        assert!(!is_known(vec![
            on("m1", 10, "unique"),
            on("m1", 20, "reliable")
        ]));
        if here == Frequency::Unknown {
            assert!(!is_known(vec![on("m1", 20, "atomic")]));
            assert!(!is_known(vec![
                on("m1", 10, "unique"),
                on("m2", 20, "atomic")
            ]));
        }
    }
}
