//! Renders the page of a run in progress from its files.

use std::collections::BTreeMap;

use checker::history::{FaultRecord, ObservationRecord, Phase, ProcessEventKind, Response};
use checker::run::pair_steps;
use maud::{Markup, html};

use super::navigation::links_back;
use super::{Entry, page};
use crate::document::url_encode;
use crate::page::whole_run;
use crate::{SealedSegments, clip, clock, commands, faults};

const FAULTS_MAX: usize = 12;
const REFRESH_SECONDS: u32 = 1;
/// A member that has not responded for this many nanoseconds is shown as unresponsive.
const UNRESPONSIVE_NS: u64 = 2_000_000_000;

/// A run in progress, as described by the last lines of its files.
#[derive(Clone, Copy, Debug)]
pub struct Going<'a> {
    pub run: &'a Entry,
    /// The run directory, as shown in commands.
    pub dir: &'a str,
    /// The directory of the job that the run belongs to.
    pub job: Option<&'a str>,
    /// The minimum duration of the traffic, in milliseconds.
    pub planned_ms: Option<u64>,
    /// The last records of `faults.jsonl`.
    pub faults: &'a [FaultRecord],
    /// The last records of `observations.jsonl`.
    pub observations: &'a [ObservationRecord],
}

#[derive(Default)]
struct MemberState {
    last_response: u64,
    revision: i64,
    id: u64,
    is_down: bool,
}

/// Renders a run that has no report, with the verdicts and plots of its sealed segments.
pub fn going(going: &Going<'_>, sealed: &SealedSegments) -> String {
    let run = going.run;
    let on = run.place();
    let under_way = run.outcome.is_none();
    let body = html! {
        (links_back(going.job))
        div #now data-live {
            h1 { (on) small { (state(going)) } }
            @if !under_way { p { "The run stopped before it was checked." } (check_command(going.dir)) }
            (members(going))
            (done(going))
            (whole_run::served_section(sealed, run.dir.as_deref().unwrap_or_default()))
        }
    };
    page(&on, under_way.then_some(REFRESH_SECONDS), &body)
}

fn check_command(dir: &str) -> Markup {
    crate::document::command(&format!("gauntlet check {}", commands::quoted(dir)))
}

fn now(going: &Going<'_>) -> u64 {
    let times = going.observations.iter().map(|record| match record {
        ObservationRecord::Header(header) => header.mark.as_ref().map_or(0, |mark| mark.at),
        ObservationRecord::Asked(asked) => asked.until,
        ObservationRecord::Phase { at, .. } => *at,
        _ => 0,
    });
    times.max().unwrap_or(0)
}

fn state(going: &Going<'_>) -> String {
    let mut records = going.observations.iter().rev();
    let phase = records.find_map(|record| match record {
        ObservationRecord::Phase { phase, .. } => Some(*phase),
        _ => None,
    });
    let doing = match phase {
        Some(Phase::Setup) => "setting up",
        Some(Phase::Traffic) => "under traffic",
        Some(Phase::Heal | Phase::Liveness) => "faults healed, checking liveness",
        Some(Phase::Final) => "reading the final state",
        Some(Phase::Stop) => "stopping and checking",
        None => "running",
    };
    let planned = going.planned_ms.map_or_else(String::new, |ms| {
        format!(
            "; its clients run for {} or more",
            clock::about(ms.saturating_mul(1_000_000))
        )
    });
    format!("At {}: {doing}{planned}.", clock::moment(now(going)))
}

fn members(going: &Going<'_>) -> Markup {
    let mut members: BTreeMap<(usize, &str), MemberState> = BTreeMap::new();
    let mut leader = 0;
    for record in going.observations {
        match record {
            ObservationRecord::Process(event) => {
                let member = members
                    .entry((event.member.len(), event.member.as_str()))
                    .or_default();
                member.is_down = event.event != ProcessEventKind::Started;
            }
            ObservationRecord::Asked(asked) => {
                if let Some(Response::Status(status)) = asked.outcome.response() {
                    let member = members
                        .entry((asked.member.len(), asked.member.as_str()))
                        .or_default();
                    member.last_response = asked.until;
                    member.revision = status.header.revision;
                    member.id = status.header.member_id;
                    leader = status.leader;
                }
            }
            _ => {}
        }
    }
    let now = now(going);
    let state = |member: &MemberState| match now.saturating_sub(member.last_response) {
        _ if member.is_down => "down".into(),
        silent if silent > UNRESPONSIVE_NS => format!("no response for {}", clock::about(silent)),
        _ if member.id == leader => "leader".into(),
        _ => String::from("follower"),
    };
    html! {
        @if !members.is_empty() {
            table.members {
                thead { tr { th { "Member" } th { "Revision" } th { "State" } th { span.sr { "Log" } } } }
                tbody {
                    @for ((_, name), member) in &members {
                        tr {
                            th scope="row" { (clip(name)) }
                            td { (clock::grouped(member.revision.unsigned_abs())) }
                            td { (state(member)) }
                            td { a href=(log(going.run, name)) { "Log" } }
                        }
                    }
                }
            }
        }
    }
}

fn log(run: &Entry, member: &str) -> String {
    let names = run.dir.iter().flat_map(|dir| dir.split('/'));
    let names: Vec<_> = names
        .filter(|name| !name.is_empty())
        .chain(["members", member, "log"])
        .map(url_encode)
        .collect();
    format!("/{}", names.join("/"))
}

fn done(going: &Going<'_>) -> Markup {
    let spans = faults::spans(None, &pair_steps(going.faults, &[]), u64::MAX);
    let steps: Vec<_> = spans.iter().filter(|step| step.was_done()).collect();
    html! {
        @if !steps.is_empty() {
            h2 { "Faults" }
            table.done { tbody {
                @for step in steps.iter().rev().take(FAULTS_MAX) {
                    tr {
                        td { (clock::moment(step.from)) }
                        td { (clip(&step.words())) }
                    }
                }
            } }
        }
    }
}
