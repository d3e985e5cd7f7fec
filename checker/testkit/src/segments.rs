//! Splits a run's records at their boundaries, and judges the segments one after another.

use checker::history::{
    Asked, Boundary, KeyValue, ObservationRecord, Outcome, Purpose, RangeResponse, Record, Request,
    Response, ResponseHeader,
};
use checker::judge::{Options, judge};
use checker::run::{About, Recorded, Records, Run};
use checker::segments::Carryover;
use checker::verdict::Judgement;

use crate::cluster::everything;

/// How long a [`boundary`] takes.
pub const BOUNDARY_NS: u64 = 4;

/// The records of a boundary at which m1 has these keys and leases.
pub fn boundary(
    since: u64,
    header: ResponseHeader,
    kvs: Vec<KeyValue>,
    leases: &[i64],
) -> [ObservationRecord; 3] {
    let asked = |at, request, response| {
        ObservationRecord::Asked(Asked {
            id: at,
            at,
            until: at + 1,
            purpose: Purpose::Boundary,
            round: 0,
            member: "m1".into(),
            user: None,
            request,
            outcome: Outcome::Ok { response },
        })
    };
    let end = Boundary {
        since,
        at: since + BOUNDARY_NS,
        revision: Some(header.revision),
        healed: true,
    };
    let keys = RangeResponse {
        header: header.clone(),
        count: kvs.len() as i64,
        kvs,
        more: false,
    };
    let leases = leases.iter().map(|id| format!("{id:x}")).collect();
    [
        asked(since, everything(false), Response::Range(keys)),
        asked(
            since + 2,
            Request::LeaseList,
            Response::Leases { header, leases },
        ),
        ObservationRecord::Boundary(end),
    ]
}

pub(crate) fn time_of(record: &Record) -> u64 {
    match record {
        Record::Invoke(invoke) => invoke.at,
        Record::Return(end) => end.at,
        Record::Watch(delivery) => delivery.at,
        Record::Header(_) | Record::Footer(_) => 0,
    }
}

fn is_boundary(record: &ObservationRecord) -> bool {
    matches!(record, ObservationRecord::Boundary(_))
}

/// The segments of a run without faults, whose history is in order of time.
pub fn split(whole: &Recorded) -> Vec<Recorded> {
    let mut history = &whole.history.list[..];
    let segments = whole
        .observations
        .list
        .split_inclusive(is_boundary)
        .map(|observations| {
            let end = match observations.last() {
                Some(ObservationRecord::Boundary(boundary)) => boundary.at,
                _ => u64::MAX,
            };
            let (own, later) =
                history.split_at(history.partition_point(|record| time_of(record) <= end));
            history = later;
            Recorded {
                history: Records::whole(own.to_vec()),
                observations: Records::whole(observations.to_vec()),
                ..Recorded::default()
            }
        });
    segments.collect()
}

/// Each segment's own judgement, as long as the previous one leaves a start state. That state passes through JSON.
pub fn judge_segments(whole: &Recorded, about: &About) -> Vec<Judgement> {
    let mut options = Options::default();
    // A search that explodes fails the test quickly.
    options.linearizable.steps_max = 100_000;
    let mut judgements = Vec::new();
    let mut carryover: Option<Carryover> = None;
    for mut segment in split(whole) {
        carryover
            .iter()
            .for_each(|earlier| earlier.prepend_to(&mut segment));
        let mut run = Run::of(&segment, about.clone());
        carryover
            .iter()
            .for_each(|earlier| run.continue_from(earlier));
        let judgement = judge(&mut run, &options);
        let next =
            Carryover::after(&run, &judgement).map(|next| serde_json::to_vec(&next).unwrap());
        judgements.push(judgement);
        let Some(json) = next else { break };
        drop(run);
        carryover = Some(serde_json::from_slice(&json).unwrap());
    }
    judgements
}
