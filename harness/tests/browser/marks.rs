//! The times and marks of a report, compared with the run's records.

use checker::history::words::moment;
use checker::history::{FaultAction, ProcessEventKind};
use checker::run::{About, Op, Recorded, Run, error_text};
use serde_json::json;

use super::explorer::Explorer;
use super::{KILLED_IN_ADDITION, judged};

fn records(run: &str) -> Recorded {
    let dir = tempfile::tempdir().unwrap();
    judged(run, dir.path());
    Recorded::read(dir.path()).unwrap()
}

/// The requests of m5's clients that it denied.
fn denied<'a>(run: &'a Run<'a>) -> Vec<&'a Op<'a>> {
    let is_denied = |op: &&Op<'_>| {
        op.member == "m5"
            && op
                .outcome
                .is_some_and(|outcome| error_text(outcome).contains("denied"))
    };
    run.traffic().iter().filter(is_denied).collect()
}

#[test]
#[ignore = "needs Chromium"]
fn a_member_that_is_killed_during_its_addition_has_only_begun_to_join() {
    let recorded = records(KILLED_IN_ADDITION);
    let run = Run::of(&recorded, About::default());
    let mut steps = run.steps().iter();
    let addition = steps
        .rfind(|step| step.kind() == Some(FaultAction::MemberAdd))
        .unwrap();
    let events: Vec<_> = run
        .processes()
        .filter(|event| event.member == "m5")
        .collect();
    let [_, kill, restart, ..] = events[..] else {
        panic!("{events:?}");
    };
    assert!(kill.event != ProcessEventKind::Started && kill.at < addition.last_at());

    let mut page = Explorer::of_recorded(KILLED_IN_ADDITION);
    let screen = page.text(".top, .first, #overview ol");
    for part in [
        format!(
            "m5 began to join the cluster at {}",
            moment(addition.first_at())
        ),
        format!(
            "was killed at {}, during the addition of m5",
            moment(kill.at)
        ),
        format!("restarted at {}", moment(restart.at)),
        "three members of etcd 3.5.5 (m4 and m5 were added)".to_owned(),
    ] {
        assert_eq!(screen.matches(&part).count(), 1, "{part}: {screen}");
    }
    assert!(!screen.contains("m5 joined"), "{screen}");
    assert_eq!(screen.matches("m5 began to join").count(), 1, "{screen}");

    page.follow("#show=fault&member=m5&text=%22member+add%22");
    assert!(
        page.text("#rows .line")
            .contains("member add m5 interrupted")
    );
}

#[test]
#[ignore = "needs Chromium"]
fn every_wrong_rejection_is_marked_and_the_first_is_on_the_first_screen() {
    let recorded = records(KILLED_IN_ADDITION);
    let run = Run::of(&recorded, About::default());
    let denied = denied(&run);
    let first = denied.iter().min_by_key(|op| op.ret).unwrap();

    let mut page = Explorer::of_recorded(KILLED_IN_ADDITION);
    assert_eq!(
        page.text("#overview li button"),
        format!(
            "m5 began to reject requests wrongly at {}.",
            moment(first.ret.unwrap())
        )
    );
    page.click("#overview li button");
    assert_eq!(
        page.text("#details h3"),
        format!("wrongOperation {}", first.id.number())
    );

    assert!(denied.len() > 5);
    for op in denied {
        page.0.run(&format!(
            "new Promise((done) => {{ addEventListener('hashchange', done); location.hash = 'row=request-{}'; }})",
            op.id.number()
        ));
        assert_eq!(
            page.text("#rows .failure[aria-selected=true] em"),
            "wrong",
            "{}",
            op.id
        );
    }
    // Every member denies this probe, as it must.
    page.follow("#show=harness&member=m5&text=%22auth:+denied%22");
    assert!(!page.texts("#rows .line").is_empty());
    assert_eq!(page.texts("#rows .failure"), [""; 0]);
}

#[test]
#[ignore = "needs Chromium"]
fn each_box_of_a_proof_opens_its_request() {
    let mut page = Explorer::of_recorded(KILLED_IN_ADDITION);
    let members = page.texts(".proof .message b");
    assert!(members.len() >= 5);
    for (index, member) in members.iter().enumerate() {
        page.0.run(&format!(
            "document.querySelectorAll('.proof .message')[{index}].querySelector('button').click()"
        ));
        assert!(page.text("#details h3 + p").contains(member), "{index}");
    }
    page.click("div.proof .message.odd");
    assert!(page.text("#details h3").starts_with("wrongObservation"));
}

/// The members that have an orange entry in the visible lines of a history.
const MARKED_MEMBERS: &str = "[...new Set([...document.querySelectorAll('#rows mark')].map((mark) => {
    const cell = mark.parentElement;
    return document.querySelectorAll('#columns span')[[...cell.parentElement.children].indexOf(cell)].textContent;
}))]";

#[test]
#[ignore = "needs Chromium"]
fn a_history_opens_on_its_first_disagreement_and_marks_only_the_faulty_member() {
    const FIRST_IN_SIGHT: &str = "(() => {
        const [line, list] = ['#rows .disputed', '#rows'].map((selector) => document.querySelector(selector).getBoundingClientRect());
        return line.top >= list.top && line.bottom <= list.bottom;
    })()";
    // The first member applies writes twice, and so gives them other revisions. The others skip writes.
    for run in [
        "3.5.1/defrag-crash",
        KILLED_IN_ADDITION,
        "embedded/apply-crash-13766",
    ] {
        let mut page = Explorer::of_recorded(run);
        let faulty = page.texts("h1 .odd").remove(0);
        page.follow("#show=finding&text=converges+content");
        page.click("#rows .line > :first-child");
        page.click(".returned .kv.differs button, .expected .kv.differs button");
        assert_eq!(page.0.run(FIRST_IN_SIGHT), true, "{run}");
        let first = page.texts("#rows .disputed b").remove(0);
        let status = format!("first on revision {}.", first.trim_end_matches(" ≠"));
        assert!(page.text("#status").contains(&status), "{run}");
        assert_eq!(
            page.0
                .run("document.querySelector('#rows .disputed').matches(':has(mark)')"),
            true,
            "{run}"
        );
        assert_eq!(page.0.run(MARKED_MEMBERS), json!([faulty]), "{run}");
    }

    let mut page = Explorer::of_recorded("3.6.17/defrag-crash");
    page.follow("#history=k/1");
    assert!(!page.texts("#rows .line").is_empty() && !page.text("#status").contains('≠'));
}
