//! Renders the page of a run in progress from its files.

use std::collections::BTreeMap;

use checker::history::{FaultRecord, ObservationRecord, Phase, ProcessEventKind, Response};
use maud::{Markup, html};

use super::{Entry, page};
use crate::document::in_address;
use crate::{clip, clock, commands, faults};

/// Things done to the cluster that are shown, the newest first.
const DONE_MAX: usize = 12;
/// Seconds until the page looks again.
const AGAIN: u32 = 1;
/// A member that has not answered for so long is shown as silent, in nanoseconds.
const SILENT: u64 = 2_000_000_000;

/// What is known of it: the last lines of its streams.
#[derive(Clone, Copy, Debug)]
pub struct Going<'a> {
    pub run: &'a Entry,
    /// Its directory, as the reader should type it.
    pub dir: &'a str,
    /// How long clients are to run at least, in milliseconds.
    pub planned_ms: Option<u64>,
    /// The end of `faults.jsonl`.
    pub faults: &'a [FaultRecord],
    /// The end of `observations.jsonl`.
    pub observations: &'a [ObservationRecord],
}

/// A member, by the last that is known of it.
#[derive(Default)]
struct Member {
    answered: u64,
    revision: i64,
    id: u64,
    gone: bool,
}

pub fn going(going: &Going<'_>) -> String {
    let run = going.run;
    let on = format!("{} on {}", run.scenario, run.store);
    let under_way = run.outcome.is_none();
    let body = html! {
        p.small { a href="/" { "All runs" } }
        div #now data-live {
            h1 { (on) small { (state(going)) } }
            @if !under_way { p { "Nobody is writing to it any more, and it was not judged." } (judge(going.dir)) }
            (members(going))
            (done(going))
        }
    };
    page(&on, under_way.then_some(AGAIN), &body)
}

fn judge(dir: &str) -> Markup {
    crate::document::command(&format!("gauntlet check {}", commands::quoted(dir)))
}

/// The newest moment that the files know of.
fn now(going: &Going<'_>) -> u64 {
    let times = going.observations.iter().map(|record| match record {
        ObservationRecord::Header(header) => header.mark.as_ref().map_or(0, |mark| mark.at),
        ObservationRecord::Asked(asked) => asked.until,
        ObservationRecord::Phase { at, .. } => *at,
        _ => 0,
    });
    times.max().unwrap_or(0)
}

/// "in its traffic, at 12 s of 30 s".
fn state(going: &Going<'_>) -> String {
    let mut records = going.observations.iter().rev();
    let phase = records.find_map(|record| match record {
        ObservationRecord::Phase { phase, .. } => Some(*phase),
        _ => None,
    });
    let doing = match phase {
        Some(Phase::Setup) => "setting up",
        Some(Phase::Traffic) => "under traffic",
        Some(Phase::Heal | Phase::Liveness) => "healed, and asked whether it serves again",
        Some(Phase::Final) => "asked what it holds",
        Some(Phase::Stop) => "being stopped and judged",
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
    let mut members: BTreeMap<(usize, &str), Member> = BTreeMap::new();
    let mut leader = 0;
    for record in going.observations {
        match record {
            ObservationRecord::Process(event) => {
                let member = members
                    .entry((event.member.len(), event.member.as_str()))
                    .or_default();
                member.gone = event.event != ProcessEventKind::Started;
            }
            ObservationRecord::Asked(asked) => {
                if let Some(Response::Status(status)) = asked.outcome.response() {
                    let member = members
                        .entry((asked.member.len(), asked.member.as_str()))
                        .or_default();
                    member.answered = asked.until;
                    member.revision = status.header.revision;
                    member.id = status.header.member_id;
                    leader = status.leader;
                }
            }
            _ => {}
        }
    }
    let now = now(going);
    let state = |member: &Member| match now.saturating_sub(member.answered) {
        _ if member.gone => "down".into(),
        silent if silent > SILENT => format!("no answer for {}", clock::about(silent)),
        _ if member.id == leader => "leads".into(),
        _ => String::from("follows"),
    };
    html! {
        @if !members.is_empty() {
            table.members {
                thead { tr { th { "Member" } th { "Revision" } th {} th {} } }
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
        .chain(["members", member, "log"])
        .map(in_address)
        .collect();
    format!("/{}", names.join("/"))
}

fn done(going: &Going<'_>) -> Markup {
    let steps = faults::spans(going.faults, u64::MAX);
    let steps: Vec<_> = steps.iter().filter(|step| step.was_done()).collect();
    html! {
        @if !steps.is_empty() {
            h2 { "What was done to it" }
            table.done { tbody {
                @for step in steps.iter().rev().take(DONE_MAX) {
                    tr {
                        td { (clock::moment(step.from)) }
                        td { (clip(&step.words())) }
                    }
                }
            } }
        }
    }
}
