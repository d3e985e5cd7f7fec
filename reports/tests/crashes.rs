//! Where a result says that its crashes landed, and which step failed. Times are in milliseconds.

use checker::history::{
    Asked, Cause, ClusterRequest, ErrorOrigin, FaultPhase, FaultRecord, How, MaintenanceRequest,
    ObservationRecord, Outcome, ProcessEvent, ProcessEventKind, Purpose, Request,
};
use checker::run::{About, Recorded, Run};
use reports::{Report, Story};
use scenarios::{Overrides, Scenario};

use crate::synthetic::{self, MS, Made};

const DEFRAGMENT: Request = Request::Maintenance(MaintenanceRequest::Defragment);
const RESET: Option<ErrorOrigin> = Some(ErrorOrigin::Client);

/// A passed run whose records a test writes. Its first step arms the fault "crash".
struct Script {
    made: Made,
    /// Any successful outcome: the content of a response does not matter here.
    success: Outcome,
}

impl Script {
    fn new(place: &str) -> Self {
        let mut made = synthetic::holds();
        let text = format!(
            "name = 's'\ntitle = 'S'\nstep = [{{ do = 'arm', target = 'm2', fault = 'crash', act = 'kill', {place} }},
            {{ do = 'defragment', target = 'm2' }}, {{ do = 'member_add' }}]"
        );
        let scenario = Scenario::parse("s.toml", &text).unwrap();
        made.plan.steps = scenarios::plan(&scenario, 1, &Overrides::default())
            .unwrap()
            .steps;
        let success = Run::of(&made.recorded, About::default())
            .asked()
            .find(|asked| asked.outcome.response().is_some())
            .unwrap()
            .outcome
            .clone();
        made.recorded = Recorded::default();
        Self { made, success }
    }

    fn ask(
        &mut self,
        member: &str,
        request: Request,
        time: std::ops::Range<u64>,
        error: Option<ErrorOrigin>,
    ) {
        let failure = |origin| Outcome::Error {
            code: 14,
            message: "transport error".into(),
            origin,
        };
        self.made
            .recorded
            .observations
            .list
            .push(ObservationRecord::Asked(Asked {
                id: time.start,
                at: time.start * MS,
                until: time.end * MS,
                purpose: Purpose::Nemesis,
                round: 0,
                member: member.into(),
                user: None,
                request,
                outcome: error.map_or(self.success.clone(), failure),
            }));
    }

    fn step(&mut self, step: usize, action: &str, member: &str, at: u64, phase: FaultPhase) {
        self.made.recorded.faults.list.push(FaultRecord::Fault {
            step,
            at: at * MS,
            action: action.into(),
            targets: vec![member.into()],
            phase,
            detail: String::new(),
        });
    }

    /// The exit is recorded 5 ms after its cause.
    fn kill(&mut self, member: &str, at: u64, by: &str) {
        if by == "crash" {
            self.step(0, "hit", member, at + 9, FaultPhase::End);
        }
        self.made
            .recorded
            .observations
            .list
            .push(ObservationRecord::Process(ProcessEvent {
                at: (at + 5) * MS,
                member: member.into(),
                pid: 1,
                event: ProcessEventKind::Signalled { signal: 9 },
                planned: true,
                causes: vec![Cause {
                    at: at * MS,
                    how: How::Killed,
                    by: by.into(),
                }],
                last_lines: Vec::new(),
            }));
    }
}

/// Asserts that the terminal and the report's first screen have a text. Returns the story.
#[track_caller]
fn assert_says(made: &Made, expected: &str) -> Story {
    let run = Run::of(&made.recorded, About::default());
    let report = Report {
        plan: &made.plan,
        run: &run,
        judgement: &made.judgement,
        dir: &made.dir,
    };
    let story = Story::of(&report);
    let terminal = reports::terminal_text(&story, "", "").text(false);
    let words: Vec<_> = terminal.split_whitespace().collect();
    assert!(words.join(" ").contains(expected), "{expected}: {terminal}");
    let page = crate::synthetic::page(&report, &story, &Default::default());
    assert!(
        page.split("id=\"figure-head\"")
            .next()
            .unwrap()
            .contains(expected),
        "{expected}"
    );
    story
}

#[test]
fn a_paused_member_is_not_killed_during_a_request_that_it_never_read() {
    let mut script = Script::new("stage = 'before-copy'");
    script.step(1, "pause", "m2", 50, FaultPhase::End);
    script.ask("m2", DEFRAGMENT, 100..210, RESET);
    script.kill("m2", 200, "kill");
    assert_says(&script.made, "m2 was killed at ");
}

#[test]
fn a_kill_is_during_defragmentation_only_if_it_interrupted_the_request() {
    for (member, time, error, expected) in [
        (
            "m2",
            990..997,
            RESET,
            "during defragmentation, at an unknown stage",
        ),
        ("m2", 990..1003, None, "just after defragmentation"),
        ("m2", 100..200, None, "at 1.00 s"),
        ("m2", 900..990, RESET, "at 1.00 s"),
        ("m2", 996..997, RESET, "at 1.00 s"),
        ("m2", 990..997, Some(ErrorOrigin::NotSent), "at 1.00 s"),
        ("m1", 990..997, RESET, "at 1.00 s"),
    ] {
        let mut script = Script::new("stage = 'after-rename'");
        script.step(1, "defragment", member, time.start, FaultPhase::Begin);
        script.step(1, "defragment", member, time.end, FaultPhase::End);
        script.ask(member, DEFRAGMENT, time, error);
        script.kill("m2", 995, "kill");
        let drawn = &crate::pages::figure(&script.made.html())["overview"]["steps"][0];
        assert_eq!(
            drawn["crash"] == 1_000_000,
            expected.starts_with("during"),
            "{drawn}"
        );
        assert_says(&script.made, &format!("m2 was killed {expected}"));
    }
}

#[test]
fn an_armed_kill_names_its_stage_only_inside_that_operation() {
    for (place, expected) in [
        ("stage = 'after-rename'", "after the rename"),
        ("symbol = 'bbolt.Open'", "in bbolt.Open"),
        ("stage = 'leader-sends'", "in rafthttp."),
    ] {
        let mut script = Script::new(place);
        script.ask("m2", DEFRAGMENT, 900..990, RESET);
        script.kill("m2", 995, "crash");
        assert_says(
            &script.made,
            &format!("m2 was killed during defragmentation, {expected}"),
        );
    }
}

#[test]
fn an_addition_lasts_from_its_request_until_the_new_member_serves() {
    for (at, by, expected) in [
        (995, "kill", "at 1.00 s"),
        (
            1150,
            "crash",
            "during the addition of m4, as it sent a snapshot",
        ),
        (
            1900,
            "kill",
            "during the addition of m4, at an unknown stage",
        ),
        (2100, "kill", "just after the addition of m4"),
        (2995, "kill", "at 3.00 s"),
    ] {
        let mut script = Script::new("stage = 'leader-sends'");
        script.step(2, "member_add", "m4", 900, FaultPhase::Begin);
        let add = ClusterRequest::Add {
            peer_urls: Vec::new(),
            learner: false,
        };
        script.ask("m1", Request::Cluster(add), 1100..1110, None);
        script.step(2, "member_add", "m4", 1200, FaultPhase::End);
        script.ask(
            "m4",
            Request::Maintenance(MaintenanceRequest::Status),
            1990..2000,
            None,
        );
        script.kill("m2", at, by);
        assert_says(&script.made, &format!("m2 was killed {expected}"));
    }
}

#[test]
fn a_few_crashes_have_their_times_and_many_share_a_sentence() {
    for (count, expected) in [
        (
            3,
            "m1 was killed during defragmentation, before the rename (at 1.01 s)",
        ),
        (
            7,
            "m1 and m2 were killed during defragmentation, before the rename (7 times)",
        ),
    ] {
        let mut script = Script::new("stage = 'before-rename'");
        let members = ["m2", "m1"].into_iter().cycle().take(count);
        for (member, at) in members.zip((500..).step_by(500)) {
            script.ask(member, DEFRAGMENT, at - 10..at + 1, RESET);
            script.kill(member, at, "crash");
        }
        script.kill("m3", 4000, "the end of the run");
        let story = assert_says(&script.made, expected);
        assert_eq!(story.guarantees.crashes.len(), count);
    }
}

#[test]
fn a_failed_step_is_named_whatever_the_verdict() {
    for made in [synthetic::holds(), synthetic::defrag_crash()] {
        assert_says(
            &made,
            "step 1 (defragment) failed: Unavailable: connection reset",
        );
    }
}
