//! The first screen: what was different about the faulty member.

use checker::history::{
    FaultPhase, FaultRecord, ObservationRecord, Outcome, ProcessEventKind, Request, Response,
};
use checker::run::{About, Run};
use checker::verdict::{FindingKind, Guarantee, Kind};
use reports::{
    DatabaseEvidence, LogEntry, LogEvent, LogLevel, MemberFiles, Relevance, Report, Story,
    WrongWrite,
};

use crate::synthetic::{self, BACK, KILL, MS, Made};

fn entry(member: &str, ms_before_restart: u64, level: LogLevel, message: &str) -> LogEntry {
    LogEntry {
        at: BACK - ms_before_restart * MS,
        member: member.into(),
        level,
        caller: Some("lease/lessor.go:7".into()),
        message: message.into(),
        ..LogEntry::default()
    }
}

/// The summary and the page of a run with these logs.
fn report(made: &Made, logs: Vec<LogEntry>) -> (Story, String) {
    report_with(made, logs, &DatabaseEvidence::default())
}

fn report_with(
    made: &Made,
    mut logs: Vec<LogEntry>,
    databases: &DatabaseEvidence,
) -> (Story, String) {
    logs.sort_by_key(|entry| entry.at);
    let run = Run::of(&made.recorded, About::default());
    let report = Report {
        plan: &made.plan,
        run: &run,
        judgement: &made.judgement,
        dir: &made.dir,
    };
    let files = MemberFiles {
        logs,
        ..MemberFiles::default()
    };
    let story = Story::with_files(&report, &files, databases);
    let page = crate::synthetic::page(&report, &story, &Default::default());
    (story, page)
}

#[test]
fn noise_does_not_bury_what_only_the_faulty_member_logged() {
    let noise = (1..100).map(|n| {
        entry(
            "m2",
            1,
            LogLevel::Warn,
            &format!("{} rafthttp", "x".repeat(n)),
        )
    });
    let mut logs = Vec::from_iter(noise);
    logs.extend([
        entry("m1", 9, LogLevel::Warn, "slow disk: 12 ms"),
        entry("m2", 2, LogLevel::Warn, "slow disk: 345 ms"),
        entry("m2", 900, LogLevel::Error, "<img> lease is gone"),
        LogEntry {
            event: Some(LogEvent::SnapshotInstalled),
            ..entry("m2", 950, LogLevel::Info, "applied snapshot")
        },
    ]);
    let (story, page) = report(&synthetic::defrag_crash(), logs);
    let terminal = reports::detailed_text(&story, "", "").text(false);
    let (_, context) = page.split_once("id=\"context-head\"").unwrap();
    let (visible, _) = context.split_once("<details").unwrap();
    for text in [visible, &terminal] {
        for expected in ["lease is gone", "lease/lessor.go:7"] {
            assert!(text.contains(expected), "{expected}: {terminal}");
        }
        assert!(!text.contains("slow disk") && !text.contains("rafthttp"));
    }
    assert!(visible.contains("applied snapshot"));
    assert!(visible.contains("logged by only m2") && !page.contains("<img"));
}

#[test]
fn an_alarm_is_shown_with_the_reason_that_another_member_logged() {
    let alarm = |member| LogEntry {
        event: Some(LogEvent::Alarm),
        ..entry(member, 10, LogLevel::Warn, "alarm raised")
    };
    let reason = entry("m3", 20, LogLevel::Warn, "exceeded backend quota");
    let (story, _) = report(
        &synthetic::defrag_crash(),
        vec![reason, alarm("m1"), alarm("m2")],
    );
    let events = story.context.unwrap().events.into_iter();
    let severe = events.filter(|event| event.relevance == Relevance::Severe);
    assert_eq!(
        Vec::from_iter(severe.map(|event| event.logged_by)),
        ["m1 and m2", "only m3"]
    );
}

/// The terminal's summary of a run with these logs, on one line.
fn terminal(made: &Made, logs: Vec<LogEntry>) -> String {
    let (story, _) = report(made, logs);
    let text = reports::detailed_text(&story, "", "").text(false);
    Vec::from_iter(text.split_whitespace()).join(" ")
}

#[test]
fn a_restart_has_the_consistent_index_that_the_same_process_logged() {
    let restored = |member, at, index| LogEntry {
        at,
        fields: format!("index={index}"),
        ..entry(member, 0, LogLevel::Info, "restore consistentIndex")
    };
    let made = synthetic::defrag_crash();
    let mut logs = vec![restored("m2", MS, 0), restored("m1", BACK, 7)];
    assert!(
        !report(&made, logs.clone())
            .1
            .contains("with consistent index")
    );
    logs.push(restored("m2", BACK + MS, 498));
    let (_, page) = report(&made, logs);
    assert!(page.contains("was started again, with consistent index 498"));
}

#[test]
fn an_alarm_is_shown_if_only_some_members_report_it() {
    let with_alarm_on = |members: &[&str]| {
        let mut made = synthetic::defrag_crash();
        for record in &mut made.recorded.observations.list {
            if let ObservationRecord::Asked(asked) = record
                && members.contains(&asked.member.as_str())
                && let Outcome::Ok {
                    response: Response::Status(status),
                } = &mut asked.outcome
            {
                status.errors = vec!["memberID:5 alarm:NOSPACE ".into()];
            }
        }
        terminal(&made, Vec::new())
    };
    let text = with_alarm_on(&["m2"]);
    assert!(
        text.contains("m2 reported the alarm NOSPACE in Status, unlike m1 and m3"),
        "{text}"
    );
    assert!(!with_alarm_on(&["m1", "m2", "m3"]).contains("NOSPACE"));
}

#[test]
fn a_purged_wal_file_is_named_if_its_member_crashed() {
    let purged = LogEntry {
        event: Some(LogEvent::WalPurged),
        fields: "path=/runs/m2/data/member/wal/0-0.wal".into(),
        ..entry("m2", 2_000, LogLevel::Info, "purged")
    };
    let mut made = synthetic::defrag_crash();
    assert!(!terminal(&made, vec![purged.clone()]).contains("purged"));
    for record in &mut made.recorded.observations.list {
        if let ObservationRecord::Process(event) = record
            && event.event != ProcessEventKind::Started
        {
            (event.event, event.planned) = (ProcessEventKind::Exited { code: 1 }, false);
        }
    }
    let text = terminal(&made, vec![purged]);
    assert!(
        text.contains("\"purged\" path=…/member/wal/0-0.wal"),
        "{text}"
    );
}

#[test]
fn a_held_system_call_is_shown_with_its_file() {
    let mut made = synthetic::defrag_crash();
    let arm = serde_json::json!({
        "do": "arm", "fault": "f", "target": {"member": "m2"}, "hit": 1, "times": 1, "optional": false,
        "at": {"in": "syscall", "call": ["write"], "edge": "entry"}, "act": {"do": "hold", "for_ms": 9},
    });
    made.plan.steps[0].action = serde_json::from_value(arm).unwrap();
    let mut with_later_pause = made.recorded.faults.list.clone();
    made.recorded
        .faults
        .list
        .retain(|record| !matches!(record, FaultRecord::Fault { step: 3.., .. }));
    let hit = FaultRecord::Fault {
        step: 0,
        at: KILL - MS,
        action: "hit".into(),
        targets: vec!["m2".into()],
        phase: FaultPhase::End,
        detail: "f: hit 1, thread 7, /runs/m2/data/member/wal/0-0.wal".into(),
    };
    made.recorded.faults.list.push(hit.clone());
    let text = terminal(&made, Vec::new());
    assert!(text.contains("m2 was held in write on 0-0.wal"), "{text}");

    // An earlier fault does not stand in for the last one.
    with_later_pause.push(hit);
    made.recorded.faults.list = with_later_pause;
    assert!(!terminal(&made, Vec::new()).contains("0-0.wal"));
}

#[test]
fn the_databases_decide_headline_proof_and_context_together() {
    let mut made = synthetic::defrag_crash();
    let mut checks = made.judgement.checks.iter_mut();
    let converges = checks
        .find(|check| check.guarantee == Guarantee::Converges)
        .unwrap();
    converges.findings[0].kind = Some(Kind::new(FindingKind::Revision));
    converges.findings[0].odd = vec!["m2".into()];
    converges.findings[0].members = vec!["m2".into()];
    let run = Run::of(&made.recorded, About::default());
    let (write, key, revision) = run
        .traffic()
        .iter()
        .find_map(|op| match op.request {
            Request::Put(put) if op.member != "m3" => Some((op, put.key.clone(), op.revision()?)),
            _ => None,
        })
        .unwrap();
    for (wrong, lead) in [
        (
            WrongWrite::Repeated {
                key,
                revision,
                again: 900,
            },
            "m3 applied it twice.",
        ),
        (WrongWrite::Missing { revision }, "m3 does not have it."),
    ] {
        // The majority blames m2.
        let databases = DatabaseEvidence {
            faulty: vec!["m1".into(), "m3".into()],
            write: Some(("m3".into(), wrong)),
        };
        let (story, _) = report_with(&made, Vec::new(), &databases);
        assert_eq!(story.sentence, "m1 and m3 have different data from m2.");
        assert!(!story.about.contains("m2"), "{}", story.about);
        assert_eq!(
            story.context.unwrap().heading,
            "What was different about m1 and m3"
        );
        let proof = story.proof.unwrap();
        assert!(proof.lead.ends_with(lead), "{}", proof.lead);
        assert_eq!(proof.requests[0].operation, Some(write.id.number()));
        assert!(proof.requests[1].odd && proof.requests[1].member == "m3");
    }

    let databases = DatabaseEvidence {
        faulty: vec!["m1".into(), "m2".into(), "m3".into()],
        write: None,
    };
    assert_eq!(
        report_with(&made, Vec::new(), &databases).0.sentence,
        "m1, m2 and m3 have different data."
    );
}

#[test]
fn a_damaged_member_that_sides_with_the_majority_is_blamed_only_if_the_replay_confirms_it() {
    let mut made = synthetic::defrag_crash();
    let mut checks = made.judgement.checks.iter_mut();
    let converges = checks
        .find(|check| check.guarantee == Guarantee::Converges)
        .unwrap();
    converges.findings[0].kind = Some(Kind::new(FindingKind::Revision));
    converges.findings[0].odd = vec!["m2".into()];
    converges.findings[0].members = vec!["m2".into()];
    let checks = made.judgement.checks.iter_mut();
    for finding in checks.flat_map(|check| &mut check.findings) {
        finding.issue = Some("etcd #14685".into());
    }
    for member in ["m2", "m3"] {
        let defect = serde_json::json!({"bug": "etcd #14685", "member": member, "since": KILL});
        let option = (format!("defect.{member}"), defect.to_string());
        made.judgement.options.push(option);
    }
    let run = Run::of(&made.recorded, About::default());
    let revision = run.traffic().iter().find_map(|op| match op.request {
        Request::Put(_) if op.member != "m3" => op.revision(),
        _ => None,
    });
    let revision = revision.unwrap();
    for (faulty, blamed, proved) in [
        (&[][..], &["m2"][..], "m2"),
        (&["m2"], &["m2"], "m2"),
        (&["m2", "m3"], &["m2", "m3"], "m3"),
    ] {
        let databases = DatabaseEvidence {
            faulty: faulty.iter().map(ToString::to_string).collect(),
            write: Some(("m3".into(), WrongWrite::Missing { revision })),
        };
        let (story, _) = report_with(&made, Vec::new(), &databases);
        assert_eq!(story.odd, blamed);
        let requests = story.proof.unwrap().requests;
        let wrong = requests.iter().find(|request| request.odd).unwrap();
        assert_eq!(wrong.member, proved);
    }
}

#[test]
fn a_run_that_passes_has_no_context() {
    let (story, _) = report(
        &synthetic::holds(),
        vec![entry("m2", 1, LogLevel::Error, "x")],
    );
    assert_eq!(story.context, None);
}

#[test]
fn a_shrunk_plan_asks_for_no_consent() {
    let mut made = synthetic::defrag_crash();
    made.plan.shrunk = true;
    assert!(!made.html().contains("The plan names"));
}

#[test]
fn a_failure_after_a_skipped_function_is_not_offered_to_etcd() {
    let mut made = synthetic::defrag_crash();
    assert!(made.html().contains("&amp;body="));
    let arm = serde_json::json!({
        "do": "arm", "fault": "f", "target": {"member": "m2"}, "point": "p", "hit": 1, "times": 1,
        "act": {"do": "skip", "returns": "nothing"}, "optional": false,
    });
    made.plan.steps[0].action = serde_json::from_value(arm).unwrap();
    assert!(!made.html().contains("Report it to etcd"));
}

#[test]
fn a_failure_of_only_the_scenarios_limits_is_not_offered_to_etcd() {
    use checker::verdict::{Guarantee, Verdict};

    let mut made = synthetic::defrag_crash();
    let checks = &mut made.judgement.checks;
    checks.retain(|check| check.verdict == Verdict::Violated);
    checks.truncate(1);
    checks[0].guarantee = Guarantee::Limits;
    assert!(!made.html().contains("Report it to etcd"));
}

#[test]
fn data_lost_without_fsync_is_blamed_on_the_flag_and_not_offered_to_etcd() {
    use checker::history::{Effect, EffectKind, ObservationRecord};

    let mut made = synthetic::defrag_crash();
    let lost = EffectKind::LostPower {
        names: None,
        data: None,
    };
    for effect in [EffectKind::SkipsFsync, lost] {
        let record = ObservationRecord::Effect(Effect::new(0, "m2", effect));
        made.recorded.observations.list.insert(0, record);
    }
    let html = made.html();
    assert!(html.contains("Expected with --unsafe-no-fsync: m2 lost power"));
    assert!(!html.contains("Report it to etcd") && !html.contains("Matches no known bug"));
}

#[test]
fn a_summary_has_only_the_warnings_that_bear_on_the_violation() {
    for (message, is_in_summary) in [
        ("raft rejected a configuration change", false),
        ("failed to apply request", true),
    ] {
        let (story, page) = report(
            &synthetic::defrag_crash(),
            vec![entry("m2", 2, LogLevel::Warn, message)],
        );
        let terminal = reports::detailed_text(&story, "", "").text(false);
        assert_eq!(terminal.contains(message), is_in_summary, "{terminal}");
        assert!(page.contains(message));
    }
}

/// The sentences below the headline of a wrong response, after these steps on every member. Each has its start and end.
fn about_wrong_response(steps: &[(&str, u64, u64)]) -> String {
    let mut made = synthetic::defrag_crash();
    made.judgement
        .checks
        .retain(|check| check.guarantee == Guarantee::Linearizable);
    made.recorded
        .observations
        .list
        .retain(|record| !matches!(record, ObservationRecord::Process(_)));
    made.recorded.faults.list.clear();
    for (step, (action, start, end)) in steps.iter().enumerate() {
        for (phase, at) in [(FaultPhase::Begin, start), (FaultPhase::End, end)] {
            made.recorded.faults.list.push(FaultRecord::Fault {
                step,
                at: at * MS,
                action: (*action).into(),
                targets: ["m1", "m2", "m3"].map(String::from).into(),
                phase,
                detail: String::new(),
            });
        }
    }
    report(&made, Vec::new()).0.about
}

#[test]
fn a_defragmentation_is_named_only_if_it_overlaps_the_requests() {
    for (end, is_named) in [(4_100, false), (8_000, true)] {
        let about = about_wrong_response(&[("defragment", 4_000, end)]);
        assert_eq!(about.contains("defragmented"), is_named, "{about}");
    }
}

#[test]
fn a_pause_is_named_with_its_partition_and_its_end() {
    let about = about_wrong_response(&[
        ("cut", 3_000, 3_001),
        ("pause", 4_000, 4_001),
        ("resume", 5_000, 5_001),
    ]);
    assert!(
        about.contains("paused at 4.00 s, while it was cut off, and resumed at 5.00 s."),
        "{about}"
    );
}

/// A run whose only violation is an inversion, in which m2's earlier response has the higher revision.
fn inversion() -> Made {
    let mut made = synthetic::defrag_crash();
    made.judgement.checks.truncate(1);
    let findings = &mut made.judgement.checks[0].findings;
    findings.truncate(1);
    findings[0].kind = Some(Kind::new(FindingKind::Inversion));
    findings[0].issue = Some("etcd #14685".into());
    made
}

#[test]
fn a_response_is_marked_only_if_its_member_had_a_defect_at_that_time() {
    for (until, expected) in [(None, &["m2"][..]), (Some(BACK), &[])] {
        let mut made = inversion();
        assert!(!report(&made, Vec::new()).1.contains("message odd"));
        let defect = serde_json::json!({"bug": "etcd #14685", "member": "m2", "since": KILL + 50 * MS, "until": until});
        made.judgement
            .options
            .push(("defect.m2".into(), defect.to_string()));
        let (story, page) = report(&made, Vec::new());
        let marked = story
            .proof
            .unwrap()
            .requests
            .into_iter()
            .filter(|request| request.odd);
        let marked: Vec<_> = marked.map(|request| request.member).collect();
        assert_eq!(marked, expected);
        assert_eq!(story.odd, expected);
        assert_eq!(page.contains("message odd"), until.is_none());
    }
}

#[test]
fn a_cut_of_several_links_is_named() {
    for links in ["m4→m5, m4→m2", "m2↔m4, m4↔m5"] {
        let mut made = inversion();
        let observations = &mut made.recorded.observations.list;
        observations.retain(|record| !matches!(record, ObservationRecord::Process(_)));
        made.recorded.faults.list = vec![FaultRecord::Fault {
            step: 0,
            at: KILL,
            action: "cut".into(),
            targets: vec!["m4".into()],
            phase: FaultPhase::End,
            detail: links.into(),
        }];
        let about = report(&made, Vec::new()).0.about;
        assert!(about.contains("The link from m4 to m2 was cut"), "{about}");
    }
}
