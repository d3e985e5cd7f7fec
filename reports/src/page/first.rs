//! The first screen of the report: the headline, the picture that proves it, and the command that reproduces it.

use checker::history::words::{and, count, printable, verb};
use checker::verdict::Verdict;
use maud::{Markup, html};
use scenarios::plan::{Act, Action, Plan, StoreKind};

use super::{context, crash_states, describe, proof};
use crate::recorded::Recorded;
use crate::story::{RaftStates, Story, own_doing};
use crate::terminal::violation_text;
use crate::text::fit_list;
use crate::{clip, clock, document};

/// A headline with more characters than this uses a smaller font.
const LONG: usize = 55;
/// The number of characters that fit into a line of small text.
const LINE: usize = 140;
/// The limits on a new issue's title and body, in characters. GitHub rejects long URLs.
const TITLE_MAX: usize = 200;
const BODY_MAX: usize = 2_000;

/// A line that says what was checked, and the headline.
pub(super) fn header(subject: &str, story: &Story) -> Markup {
    html! {
        div.top.small {
            p { (subject) }
            nav aria-label="Sections" { a href="#viewer" { "Timeline" } a href="#checks-head" { "Checks" } }
        }
        h1.long[story.sentence.chars().count() > LONG] {
            (headline(story))
        }
        (guarantees(story))
        @if !story.fix.is_empty() { p.fix { (describe(story, &story.fix)) } }
    }
}

/// The line below the headline, with a link to each violated check.
fn guarantees(story: &Story) -> Markup {
    let guarantees = &story.guarantees;
    html! {
        @if !guarantees.violated.is_empty() {
            p.guarantees.odd {
                "Violated: "
                @for (index, name) in guarantees.violated.iter().enumerate() {
                    @if index > 0 { ", " }
                    a href={ "#check-" (name) } { (name) } (guarantees.extent(name))
                }
                "."
            }
        } @else if guarantees.operations.is_some() {
            p.guarantees { (guarantees.line()) }
        }
    }
}

pub(super) fn section(recorded: &Recorded<'_>, story: &Story) -> Markup {
    html! {
        (header(&describe_run(recorded, story), story))
        div.first {
            @if story.verdict == Verdict::Holds {
                p.lede { (workload(story)) " " (describe(story, &story.about)) }
            } @else if !story.about.is_empty() { p.lede { (describe(story, &story.about)) } }
            div.evidence { (evidence(recorded, story)) }
            div.rerun { (again(recorded, story)) }
            @if story.verdict == Verdict::Holds {
                @if let Some(line) = story.faults_line() { p.small { "Faults: " (clip(&line)) "." } }
            }
            (steps(story))
            @if !story.stale.is_empty() {
                p.small { "Stale anchors: " (clip(&story.stale.join("; "))) "." }
            }
            @if let Some(change) = story.changed.first() {
                p.small { a href="#changed" { "Changed behaviour" } ": " (clip(&change.example)) "." }
            }
            @if story.verdict == Verdict::Holds && !story.not_covered.is_empty() {
                p.small { a href="#not-covered" { "Not covered" } ": " (clip(&fit_list(&story.not_covered, LINE))) "." }
            }
            @if !recorded.report.judgement.complete {
                p.small { "The recording ends early, so this is not the whole run." }
            }
        }
    }
}

/// Says how the cluster reacted, and which step failed. If the plots of a long run precede the overview, its crashes are listed here too.
pub(super) fn steps(story: &Story) -> Markup {
    let crashes = story.crash_lines();
    html! {
        @if story.segments.is_some() && !super::is_overview_first(story) && !crashes.is_empty() { p.small { (clip(&crashes.join(". "))) "." } }
        @if !story.guarantees.violated.is_empty() {
            @if let Some(line) = story.faults_line() { p.small { (story.faults_label()) " at that time: " (clip(&line)) "." } }
        }
        @if let Some(line) = story.observed_line() { p.small { "How the cluster reacted: " (clip(&line)) "." } }
        @if let Some(line) = story.failed_step_line() { p.small { "The plan's " (clip(&line)) "." } }
    }
}

/// The picture that proves the headline. It is empty for a pass.
fn evidence(recorded: &Recorded<'_>, story: &Story) -> Markup {
    if let Some(strip) = crash_states::picture(recorded, story) {
        return html! { (strip) (proof::pictures(recorded, story)) };
    }
    html! {
        (proof::pictures(recorded, story))
        @if story.proof.is_none() { (context::preceding_events(story)) }
        @if let Some(raft) = story.telling_raft_states() {
            div.scroll.raft tabindex="0" role="group" aria-label="Raft state" {
                p { (describe(story, &raft.quorum)) }
                table {
                    tr { @for heading in RaftStates::HEADINGS { th { (heading) } } }
                    @for row in raft.rows() { tr { @for cell in row { td { (clip(&cell)) } } } }
                }
            }
        }
    }
}

/// The reason of an inconclusive run can quote a command or a field in backticks.
fn headline(story: &Story) -> Markup {
    let parts = Vec::from_iter(story.sentence.split('`'));
    if story.verdict != Verdict::Inconclusive || parts.len().is_multiple_of(2) {
        return describe(story, &story.sentence);
    }
    html! {
        @for (index, part) in parts.into_iter().enumerate() {
            @if index.is_multiple_of(2) { (describe(story, part)) } @else { code { (printable(part)) } }
        }
    }
}

fn workload(story: &Story) -> String {
    format!(
        "{} in {}.",
        count(story.faults as usize, "fault"),
        clock::run_length(story.took)
    )
}

/// Describes the scenario, cluster and start time in one line.
fn describe_run(recorded: &Recorded<'_>, story: &Story) -> String {
    let members = recorded.report.plan.cluster.members;
    let number = match members {
        2 => "two".into(),
        3 => "three".into(),
        5 => "five".into(),
        _ => members.to_string(),
    };
    let added = describe_added_members(recorded);
    let on = match members {
        _ if recorded.run.shares_cluster() => format!("a running cluster of {}", story.store),
        1 => format!("one member of {}{added}", story.store),
        _ => format!(
            "a test cluster of {number} members of {}{added}",
            story.store
        ),
    };
    let started = recorded.run.recorded.started_unix_ns;
    let when = started.map(|at| format!(", {}", clock::utc(at)));
    let text = format!(
        "gauntlet ran {} on {on}{}",
        story.scenario,
        when.unwrap_or_default()
    );
    printable(&text)
}

/// Names, in brackets, the members with which the cluster did not start. Empty if there are none.
fn describe_added_members(recorded: &Recorded<'_>) -> String {
    const NAMED_MAX: usize = 3;
    let initial = recorded.report.plan.cluster.members;
    let is_added = |name: &&str| {
        let number = name
            .strip_prefix('m')
            .and_then(|number| number.parse().ok());
        number > Some(initial) && recorded.known.contains_key(name)
    };
    let added: Vec<_> = recorded.members.iter().copied().filter(is_added).collect();
    match added.len() {
        0 => String::new(),
        few @ ..=NAMED_MAX => format!(" ({} {} added)", and(added), verb(few, "was", "were")),
        many => format!(" ({many} more were added)"),
    }
}

fn rerun_command(recorded: &Recorded<'_>, story: &Story) -> String {
    let from_report = || crate::commands::reproduce_from("report.html", recorded.report.plan);
    story.command.clone().unwrap_or_else(from_report)
}

/// Renders the command that reruns the scenario, with notes on what to expect.
fn again(recorded: &Recorded<'_>, story: &Story) -> Markup {
    let needs_consent = recorded.report.plan.needs_consent();
    html! {
        (document::command(&rerun_command(recorded, story)))
        p.small {
            @if story.command.is_none() && !needs_consent.is_empty() {
                "The plan names " code { (clip(&needs_consent.join(" "))) }
                ", which gauntlet runs only with your consent. "
            }
            @if crate::restarts_kept_state(recorded.report) {
                "Restarts the member from the kept crash state. "
            } @else {
                "Takes about " (clock::about(story.took))
                @if recorded.run.crash_states().is_some() { " plus the crash states" }
                @if story.verdict == Verdict::Violated { ", and may need several tries" } ". "
            }
            @if let Some(address) = new_issue(recorded, story) { a href=(address) { "Report it to etcd" } }
        }
    }
}

/// The URL of a prefilled issue, if the violation may be a new bug of etcd.
fn new_issue(recorded: &Recorded<'_>, story: &Story) -> Option<String> {
    let plan = recorded.report.plan;
    let is_new = story.bugs.is_empty() && !own_doing::unexplained(&recorded.report).is_empty();
    (plan.store.kind == StoreKind::Etcd && is_new && !alters_code(plan)).then(|| {
        let encode =
            |text: &str, max| document::url_encode(&String::from_iter(text.chars().take(max)));
        let title = format!("{}: {}", story.store, story.sentence.trim_end_matches('.'));
        format!(
            "https://github.com/etcd-io/etcd/issues/new?title={}&body={}",
            encode(&title, TITLE_MAX),
            encode(&issue_body(recorded, story), BODY_MAX)
        )
    })
}

/// Whether the plan plants a bug or skips a call, so that the store does not run as it was written.
fn alters_code(plan: &Plan) -> bool {
    let skips =
        |action: &Action| matches!(action, Action::Arm(arm) if matches!(arm.act, Act::Skip { .. }));
    plan.planted.is_some() || plan.steps.iter().any(|step| skips(&step.action))
}

/// The command and the terminal's summary, as Markdown. Indentation keeps a store's text from becoming markup.
fn issue_body(recorded: &Recorded<'_>, story: &Story) -> String {
    format!(
        "### How to reproduce it\n\n{}.\n\n    {}\n\n### What happened\n\n    {}",
        describe_run(recorded, story),
        printable(&rerun_command(recorded, story)),
        violation_text(story).replace('\n', "\n    ")
    )
}
