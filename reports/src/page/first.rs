//! The top of the report: the violation, its fix, the command that reproduces it, and the proof.

use checker::history::words::{count, printable, verb};
use checker::verdict::{Guarantee, Verdict};
use maud::{Markup, html};
use scenarios::plan::{Act, Action, Plan, StoreKind};

use super::{context, describe, member};
use crate::recorded::Recorded;
use crate::story::{Proof, RaftStates, Request, Story};
use crate::witness::write_story;
use crate::{Text, clip, clock, document};

/// A headline with more characters than this uses a smaller font.
const LONG: usize = 80;
/// The limits on a new issue's title and body, in characters. GitHub rejects long URLs.
const TITLE_MAX: usize = 200;
const BODY_MAX: usize = 2_000;

pub(super) fn section(recorded: &Recorded<'_>, story: &Story) -> Markup {
    let beside = story.proof.as_ref().is_some_and(is_narrow);
    html! {
        div.top.small {
            p { (describe_run(recorded, story)) }
            nav aria-label="Sections" { a href="#figure-head" { "Timeline" } a href="#checks-head" { "Checks" } }
        }
        h1.long[story.sentence.chars().count() > LONG] {
            (headline(story))
            @if !story.fix.is_empty() { " " small { (describe(story, &story.fix)) } }
        }
        div.first.beside[beside] {
            div {
                @if story.verdict == Verdict::Holds {
                    p.lede { (workload(story)) " " (describe(story, &story.about)) }
                } @else if !story.about.is_empty() { p.lede { (describe(story, &story.about)) } }
                @if let Some(raft) = &story.raft {
                    p.lede { (describe(story, &raft.quorum)) }
                    div.scroll.raft {
                        table {
                            tr { @for heading in RaftStates::HEADINGS { th { (heading) } } }
                            @for row in raft.rows() { tr { @for cell in row { td { (clip(&cell)) } } } }
                        }
                    }
                }
                @if !recorded.report.judgement.complete {
                    p.lede { "The recording ends early, so this is not the whole run." }
                }
                (again(recorded, story))
            }
            @if let Some(proof) = &story.proof { (proof_table(proof, story)) }
        }
        (context::section(story))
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
        "{} {} and {} in {}.",
        clock::grouped(story.requests),
        verb(story.requests as usize, "request", "requests"),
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
    let on = match members {
        _ if recorded.run.shares_cluster() => format!("a running cluster of {}", story.store),
        1 => format!("one member of {}", story.store),
        _ => format!("a test cluster of {number} members of {}", story.store),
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

fn rerun_command(recorded: &Recorded<'_>, story: &Story) -> String {
    let from_report = || crate::commands::reproduce_from("report.html", recorded.report.plan);
    story.command.clone().unwrap_or_else(from_report)
}

/// Renders the command that reruns the scenario, with notes on what to expect.
fn again(recorded: &Recorded<'_>, story: &Story) -> Markup {
    let needs_consent = recorded.report.plan.needs_consent();
    let windows = recorded.run.crash_states().map(|record| &record.windows);
    let has_kept_state = windows.into_iter().flatten().any(|window| window.is_kept);
    html! {
        (document::command(&rerun_command(recorded, story)))
        p.small {
            @if story.command.is_none() && !needs_consent.is_empty() {
                "The plan names " code { (clip(&needs_consent.join(" "))) }
                ", which gauntlet runs only with your consent. "
            }
            "Runs it again in about " (clock::about(story.took))
            @if recorded.run.crash_states().is_some() { ", and then restarts the crash states" } ". "
            @if story.verdict == Verdict::Violated && !has_kept_state {
                "Timing differs between runs, so a single run may not reproduce it. "
            }
            // A single known bug is already described in the paragraph above.
            @if let known @ [_, _, ..] = recorded.report.judgement.known.as_slice() {
                @for known in known {
                    (printable(&known.issue)) ": " (printable(&known.title))
                    @if !known.state.is_empty() { " (" (known.state) ")" }
                    @if !known.by.is_empty() { ", identified by " (printable(&known.by)) } ". "
                }
            }
            @if has_diverged_member(recorded, story) {
                "An upgrade does not repair data: a member that has already diverged must be removed, and added "
                "again with an empty directory. "
            }
            @if let Some(address) = new_issue(recorded, story) { a href=(address) { "Report it to etcd" } }
        }
    }
}

/// Whether a known bug of the release has left exactly one member diverged.
fn has_diverged_member(recorded: &Recorded<'_>, story: &Story) -> bool {
    let (plan, judgement) = (recorded.report.plan, recorded.report.judgement);
    let differ = judgement
        .broken()
        .any(|guarantee| guarantee == Guarantee::Converges);
    let of_release = plan.planted.is_none() && !judgement.known.is_empty();
    differ && of_release && story.odd.len() == 1
}

/// The URL of a prefilled issue, if the violation may be a new bug of etcd.
fn new_issue(recorded: &Recorded<'_>, story: &Story) -> Option<String> {
    let plan = recorded.report.plan;
    let is_new = recorded.report.judgement.broken().next().is_some() && story.bugs.is_empty();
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
    let mut summary = Text::of(story, 100);
    write_story(&mut summary, story);
    format!(
        "### How to reproduce it\n\n{}.\n\n    {}\n\n### What happened\n\n    {}",
        describe_run(recorded, story),
        printable(&rerun_command(recorded, story)),
        summary.text(false).replace('\n', "\n    ")
    )
}

/// The maximum width, in characters, at which the table of requests that prove the violation fits beside the summary.
const NARROW: usize = 46;

fn is_narrow(proof: &Proof) -> bool {
    let longest = |column: &Vec<&Request>| {
        let texts = column.iter().map(|request| request.text.chars().count());
        texts.max().unwrap_or(0) + 4
    };
    proof.columns().iter().map(longest).sum::<usize>() <= NARROW
}

fn proof_table(proof: &Proof, story: &Story) -> Markup {
    let columns = proof.columns();
    html! {
        div.proof.wide[!is_narrow(proof)] {
            p { (describe(story, &proof.lead)) }
            @if !proof.question.is_empty() { p.small { (describe(story, &proof.question)) } }
            table {
                thead { tr {
                    th { span.sr { "Member" } }
                    @for time in times(&columns) { th { (time) } }
                } }
                tbody {
                    @for name in proof.members() {
                        tr {
                            th scope="row" { (member(story, name)) }
                            @for column in &columns {
                                td { @for request in column.iter().filter(|request| request.member == name) { (cell(request)) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Formats the time of each column in the table of proving requests, with enough digits to distinguish the columns.
fn times(columns: &[Vec<&Request>]) -> Vec<String> {
    let times: Vec<u64> = columns.iter().map(|column| column[0].from).collect();
    let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
    let least = gaps.min().unwrap_or(u64::MAX);
    let moments = times.iter().map(|at| clock::moment_to(*at, least));
    moments.collect()
}

/// Renders a request and its response, linked to its bar in the figure.
fn cell(request: &Request) -> Markup {
    let at = clock::moment(request.from);
    html! {
        span.message.odd[request.odd] data-at=(at) {
            @match request.operation {
                Some(id) => button type="button" data-request=(id) title="Show it in the figure" { (printable(&request.text)) },
                None => (printable(&request.text)),
            }
            @if request.odd { span.sr { " (wrong)" } }
        }
    }
}
