//! Tests on synthetic runs. All times are in milliseconds, and traffic lasts from 0 to 10,000.

mod limits;
mod segments;
mod values;

use crate::history::{
    Bytes, ErrorOrigin, FaultPhase, FaultRecord, Invoke, ObservationRecord, Outcome, Phase,
    PutRequest, PutResponse, Record, Request, ResourceSample, Response, ResponseHeader, Return,
};
use crate::run::{About, Recorded, Run};

const MS: u64 = 1_000_000;

struct Script(Recorded);

fn put() -> Request {
    Request::Put(PutRequest {
        key: Bytes::from("k"),
        ..PutRequest::default()
    })
}

fn acknowledged(raft_term: u64) -> Outcome {
    let header = ResponseHeader {
        raft_term,
        ..ResponseHeader::default()
    };
    let response = Response::Put(PutResponse {
        header,
        ..PutResponse::default()
    });
    Outcome::Ok { response }
}

fn error(code: i32, message: &str, origin: ErrorOrigin) -> Outcome {
    Outcome::Error {
        code,
        message: message.into(),
        origin,
    }
}

fn timeout() -> Outcome {
    error(4, "no response", ErrorOrigin::Deadline)
}

impl Script {
    fn new() -> Self {
        let mut script = Self(Recorded::default());
        for (at, phase) in [(0, Phase::Traffic), (10_000 * MS, Phase::Heal)] {
            script.observe(ObservationRecord::Phase { at, phase });
        }
        script
    }

    fn observe(&mut self, record: ObservationRecord) {
        self.0.observations.list.push(record);
    }

    /// Adds a client request, and returns its ID.
    fn request(
        &mut self,
        member: &str,
        times: [u64; 2],
        request: Request,
        outcome: Outcome,
    ) -> u64 {
        let history = &mut self.0.history.list;
        let id = history.len() as u64;
        history.push(Record::Invoke(Invoke {
            id,
            at: times[0] * MS,
            client: id as u32,
            member: member.into(),
            user: None,
            request,
        }));
        let at = times[1] * MS;
        history.push(Record::Return(Return { id, at, outcome }));
        id
    }

    fn write(&mut self, member: &str, times: [u64; 2]) {
        self.request(member, times, put(), acknowledged(2));
    }

    fn step(&mut self, action: &str, target: &str, times: [u64; 2]) {
        let step = self.0.faults.list.len() / 2;
        for (at, phase) in times.into_iter().zip([FaultPhase::Begin, FaultPhase::End]) {
            self.0.faults.list.push(FaultRecord::Fault {
                step,
                at: at * MS,
                action: action.into(),
                targets: vec![target.into()],
                phase,
                detail: String::new(),
            });
        }
    }

    fn goroutines(&mut self, member: &str, at_rest: bool, count: Option<f64>) {
        let metrics = count.map(|count| ("go_goroutines".to_owned(), count));
        self.observe(ObservationRecord::Resources(ResourceSample {
            member: member.into(),
            at_rest,
            metrics: metrics.into_iter().collect(),
            ..ResourceSample::default()
        }));
    }

    fn run(&self) -> Run<'_> {
        Run::of(&self.0, About::default())
    }

    /// The value of the measurement with this label.
    fn value(&self, label: &str) -> Option<f64> {
        let mut list = crate::measure::measure(&self.run(), &crate::measure::Totals::default())
            .list
            .into_iter();
        let found = list.find(|measurement| measurement.label() == label);
        found.map(|measurement| measurement.value)
    }
}
