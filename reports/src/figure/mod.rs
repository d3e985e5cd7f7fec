//! The data of the timeline and the explorer: members' revisions, leaders, outages and the [`Table`] of records. It is
//! embedded in the page as gzipped JSON. Times are in microseconds since the start of the run.

mod curves;
mod leaders;
mod overview;

use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use checker::history::{FaultAction, Phase, ProcessEventKind};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Serialize;

use crate::explorer::{Explorer, Omitted, Table};
use crate::recorded::Recorded;
use crate::story::faulty;
use crate::{MemberFiles, Story};
use curves::Curve;
use leaders::Leadership;
pub(crate) use overview::EventKind;
use overview::{Caption, Overview};

/// The size that the embedded data may have. With the rest of the page, that is 5 MB.
const PACKED_BYTES_MAX: usize = 4_600_000;
/// The explorer's limits are halved until the data fits, down to this fraction.
const DIVISOR_MAX: usize = 64;
/// The maximum number of outages. A plan causes dozens; this guards against a runaway loop.
const OUTAGES_MAX: usize = 5_000;

#[derive(Debug, Serialize)]
struct Figure<'a> {
    members: &'a [&'a str],
    faulty: Vec<Faulty>,
    /// The time of the violation.
    moment: Option<u64>,
    /// The time of the fault that led to the violation.
    trigger: Option<u64>,
    /// The number of the finding on which the timeline opens.
    opening: Option<u64>,
    /// The text before the number in a client's name.
    prefix: &'static str,
    start: u64,
    end: u64,
    /// The time between consecutive events, if the history has only their order.
    tick: Option<u64>,
    /// Whether the history is not etcd's, and so has no members, revisions or leases.
    generic: bool,
    curves: Vec<Curve>,
    leaders: Vec<Leadership<'a>>,
    away: Vec<Outage>,
    overview: Overview<'a>,
    table: Table<'a>,
}

/// A period in which a member is known to have been faulty.
#[derive(Debug, Serialize)]
struct Faulty {
    member: String,
    from: u64,
    until: u64,
}

/// A period in which a member was down, paused or partitioned.
#[derive(Debug, Serialize)]
struct Outage {
    members: Vec<usize>,
    from: u64,
    until: u64,
    why: &'static str,
}

pub(crate) struct Packed {
    /// The compressed data, in base64.
    pub(crate) data: String,
    pub(crate) omitted: Omitted,
    /// The sentences about the overview's numbered events.
    pub(crate) captions: Vec<Caption>,
}

pub(crate) fn pack(recorded: &Recorded<'_>, story: &Story, files: &MemberFiles) -> Packed {
    let explorer = Explorer::new(recorded, story, files);
    let mut figure = Figure {
        members: &recorded.members,
        faulty: faulty::periods(recorded, story)
            .into_iter()
            .map(|period| Faulty {
                member: period.member,
                from: us(period.from),
                until: us(period.until),
            })
            .collect(),
        moment: explorer.moment.map(us),
        trigger: story
            .guarantees
            .trigger
            .as_ref()
            .map(|trigger| us(trigger.at)),
        opening: explorer.opening,
        prefix: recorded.client_prefix(),
        start: us(recorded.start),
        end: us(recorded.end),
        tick: (!recorded.has_times).then_some(us(crate::imported::EVENT_NS)),
        generic: !recorded.operations().is_empty(),
        curves: curves::of(recorded, &explorer.interest),
        leaders: leaders::of(recorded, &files.logs),
        away: away(recorded),
        overview: Overview::of(recorded, story, &explorer.wrong_responses()),
        table: Table::default(),
    };
    let mut divisor = 1;
    loop {
        let (table, omitted) = explorer.table(divisor);
        figure.table = table;
        let data = compress(&figure);
        if data.len() <= PACKED_BYTES_MAX || divisor == DIVISOR_MAX {
            return Packed {
                data,
                omitted,
                captions: figure.overview.captions(),
            };
        }
        divisor *= 2;
    }
}

fn compress(figure: &Figure<'_>) -> String {
    let json = serde_json::to_vec(figure).expect("serializing to memory cannot fail");
    let mut packer = GzEncoder::new(Vec::new(), Compression::new(3));
    packer
        .write_all(&json)
        .expect("writing to memory cannot fail");
    STANDARD.encode(packer.finish().expect("writing to memory cannot fail"))
}

pub(crate) fn us(ns: u64) -> u64 {
    ns / 1_000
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
        let why = match fault.kind() {
            Some(FaultAction::Pause) if fault.is_in_effect() => "paused",
            Some(FaultAction::Cut) if fault.is_in_effect() => "cut off",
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
    away.take(OUTAGES_MAX).collect()
}
