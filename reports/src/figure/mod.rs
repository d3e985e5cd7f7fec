//! The data of the timeline figure: requests, members' revisions, leaders and faults. Times are in microseconds
//! since the start of the run.
//!
//! It is embedded in the page as gzipped JSON columns. A run of any length fits: requests near a finding are kept
//! individually, while more distant requests ([`bars`]) and curve points are merged.

mod bars;
mod curves;

use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use checker::history::{FaultAction, Phase, ProcessEventKind, Request, Response};
use checker::run::{Class, OperationId};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Serialize;

use crate::Story;
use crate::faults::FaultState;
use crate::recorded::Recorded;
use bars::Bars;
use curves::Curve;

#[derive(Debug, Serialize)]
pub(crate) struct Figure {
    pub(crate) requests: usize,
    /// The number of requests that are shown individually, rather than merged into one bar.
    pub(crate) whole: usize,
    members: Vec<String>,
    odd: Vec<usize>,
    since: Option<u64>,
    /// The time range that the timeline shows initially. `near` is the range around the violation.
    view: [u64; 2],
    near: Option<[u64; 2]>,
    /// The client ID and member index of each lane.
    clients: Vec<(u32, usize)>,
    bars: Bars,
    curves: Vec<Curve>,
    leaders: Vec<(usize, u64, u64)>,
    away: Vec<Outage>,
    events: Vec<Event>,
    compactions: Vec<(u64, i64)>,
}

/// A period in which a member was down, paused or partitioned.
#[derive(Debug, Serialize)]
struct Outage {
    members: Vec<usize>,
    from: u64,
    until: u64,
    why: &'static str,
}

#[derive(Debug, Serialize)]
struct Event {
    at: u64,
    what: String,
}

/// The maximum length of each of the timeline's lists of events, compactions and outages. A plan causes dozens; this
/// guards against a runaway loop.
const EVENTS_MAX: usize = 5_000;

/// Builds the figure. `named` holds the IDs of the requests that findings cite.
pub(crate) fn of(recorded: &Recorded<'_>, story: &Story, named: &[u64]) -> Figure {
    let place = |name: &String| recorded.members.iter().position(|member| member == name);
    let interest = interest(recorded, story, named);
    let (clients, bars) = bars::of(recorded, named, &interest);
    let view = view(recorded, story);
    Figure {
        requests: recorded.run.traffic().len(),
        whole: bars.whole,
        members: recorded.members.iter().map(ToString::to_string).collect(),
        odd: story.odd.iter().filter_map(place).collect(),
        since: story.since.map(us),
        view,
        near: near(story, view),
        clients,
        bars,
        curves: curves::of(recorded, &interest),
        leaders: leaders(recorded),
        away: away(recorded),
        events: events(recorded),
        compactions: compactions(recorded),
    }
}

impl Figure {
    pub(crate) fn has_near(&self) -> bool {
        self.near.is_some()
    }

    pub(crate) fn packed(&self) -> String {
        let mut packer = GzEncoder::new(Vec::new(), Compression::new(5));
        let written = serde_json::to_writer(std::io::BufWriter::new(&mut packer), self);
        written.expect("serializing to memory cannot fail");
        packer.flush().expect("writing to memory cannot fail");
        STANDARD.encode(packer.finish().expect("writing to memory cannot fail"))
    }
}

fn us(ns: u64) -> u64 {
    ns / 1_000
}

/// The times around which the figure keeps full detail: those that findings cite or, if none, the starts of faults.
fn interest(recorded: &Recorded<'_>, story: &Story, named: &[u64]) -> Vec<u64> {
    let ops = named
        .iter()
        .filter_map(|id| recorded.run.op(OperationId::History(*id)));
    let mut moments: Vec<u64> = ops
        .flat_map(|op| [Some(op.call), op.ret])
        .flatten()
        .chain(story.since)
        .collect();
    if moments.is_empty() {
        moments = recorded.faults.iter().map(|fault| fault.from).collect();
    }
    if moments.is_empty() {
        moments.push(recorded.end);
    }
    moments.sort_unstable();
    moments.dedup();
    moments
}

/// The time range that the timeline shows initially: from the first client request until shortly after the last
/// response or the violation.
fn view(recorded: &Recorded<'_>, story: &Story) -> [u64; 2] {
    let traffic = recorded.run.traffic();
    let from = traffic.iter().map(|op| op.call).min().unwrap_or(0);
    let last = traffic
        .iter()
        .filter_map(|op| op.ret)
        .max()
        .max(story.since)
        .unwrap_or(recorded.end)
        .max(from);
    let until = recorded.end.min(last + (last - from) / 20);
    [us(from), us(until).max(us(from) + 1_000)]
}

/// The time range around a member's divergence.
fn near(story: &Story, [from, until]: [u64; 2]) -> Option<[u64; 2]> {
    let since = us(story.since?).clamp(from, until);
    let margin = ((until - from) / 16).clamp(10_000, 2_000_000);
    Some([
        since.saturating_sub(margin).max(from),
        (since + margin).min(until),
    ])
}

fn away(recorded: &Recorded<'_>) -> Vec<Outage> {
    let stop = recorded.run.phase_at(Phase::Stop).unwrap_or(u64::MAX);
    let place = |name: &String| recorded.members.iter().position(|member| member == name);
    let mut away = Vec::new();
    for (member, name) in recorded.members.iter().enumerate() {
        let events: Vec<_> = recorded
            .run
            .processes()
            .filter(|event| event.member == *name)
            .collect();
        let is_end = |at: &usize| events[*at].event != ProcessEventKind::Started;
        for at in (0..events.len()).filter(is_end) {
            let next = events.get(at + 1).map_or(recorded.end, |next| next.at);
            away.push((vec![member], events[at].at, next, "down"));
        }
    }
    for fault in &recorded.faults {
        let why = match (fault.kind(), fault.state) {
            (Some(FaultAction::Pause), FaultState::Done | FaultState::Open) => "paused",
            (Some(FaultAction::Cut), FaultState::Done | FaultState::Open) => "cut off",
            _ => continue,
        };
        let members = fault.targets.iter().filter_map(place).collect();
        away.push((members, fault.from, fault.until, why));
    }
    let away = away.into_iter().filter(|(_, from, ..)| *from < stop);
    let away = away.map(|(members, from, until, why)| Outage {
        members,
        from: us(from),
        until: us(until),
        why,
    });
    away.take(EVENTS_MAX).collect()
}

/// The leaders over time. Each span runs from the first Status response that names a leader to the first that names
/// another.
fn leaders(recorded: &Recorded<'_>) -> Vec<(usize, u64, u64)> {
    let member = |leader: u64| {
        let known = |name: &&str| {
            recorded
                .known
                .get(name)
                .is_some_and(|info| info.id == leader)
        };
        recorded.members.iter().position(known)
    };
    let seen = recorded.run.asked().filter_map(|asked| {
        let Response::Status(status) = asked.outcome.response()? else {
            return None;
        };
        let leader = member(status.leader)?;
        Some((asked.until, status.header.raft_term, leader))
    });
    let mut seen: Vec<_> = seen.collect();
    seen.sort_unstable();
    let end = recorded.run.phase_at(Phase::Stop).unwrap_or(recorded.end);
    let mut spans: Vec<(usize, u64, u64)> = Vec::new();
    let mut newest_term = 0;
    for (at, term, leader) in seen {
        if term < newest_term || spans.last().is_some_and(|(last, ..)| *last == leader) {
            continue;
        }
        newest_term = term;
        if let Some((.., until)) = spans.last_mut() {
            *until = us(at);
        }
        spans.push((leader, us(at), us(end)));
    }
    spans
}

fn events(recorded: &Recorded<'_>) -> Vec<Event> {
    let done = recorded.faults.iter().filter(|fault| fault.was_done());
    done.take(EVENTS_MAX)
        .map(|fault| Event {
            at: us(fault.from),
            what: fault.words(),
        })
        .collect()
}

fn compactions(recorded: &Recorded<'_>) -> Vec<(u64, i64)> {
    let done = recorded
        .run
        .traffic()
        .iter()
        .filter_map(|op| match op.request {
            Request::Compact { revision, .. } if op.class == Class::Ok => {
                Some((us(op.ret.unwrap_or(op.call)), *revision))
            }
            _ => None,
        });
    done.take(EVENTS_MAX).collect()
}
