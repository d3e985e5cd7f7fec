//! Cuts a run's truncated record files (the history and the observations) to a common end time.
//!
//! The files can be truncated at different times. A write missing from one would then show up in the other as a
//! revision that no request created, so both are cut at a time up to which both are complete.

use std::collections::BTreeMap;

use super::Recorded;
use crate::history::{ErrorOrigin, ObservationRecord, Outcome, Record};

impl Recorded {
    /// The records up to the time at which the first stream is truncated; `None` if both are complete.
    pub(crate) fn whole_part(&self) -> Option<Self> {
        self.covered().map(|end| self.until(end))
    }

    /// The last time up to which the history and the observations are both complete; `None` if neither is truncated.
    fn covered(&self) -> Option<u64> {
        let history = (!self.history.is_whole())
            .then(|| self.history.list.iter().rev().find_map(time).unwrap_or(0));
        let observations = (!self.observations.is_whole()).then(|| {
            let mark = self.observations.mark.as_ref();
            mark.map_or_else(|| self.covered_without_marks(), |mark| mark.at)
        });
        history.into_iter().chain(observations).min()
    }

    /// The time up to which a truncated `observations.jsonl` is complete, for files without checkpoints (before format
    /// 1.2). Requests are numbered as they are sent, so this is the send time of the last request before the first
    /// missing ID.
    fn covered_without_marks(&self) -> u64 {
        let asked = self
            .observations
            .list
            .iter()
            .filter_map(|record| match record {
                ObservationRecord::Asked(asked) => Some((asked.id, asked.at)),
                _ => None,
            });
        let sent: BTreeMap<u64, u64> = asked.collect();
        let in_turn = sent
            .iter()
            .zip(0..)
            .take_while(|((id, _), turn)| *id == turn);
        in_turn.last().map_or(0, |((_, at), _)| *at)
    }

    /// The records as of `end`. Requests that had not returned by then have an unknown outcome.
    pub(crate) fn until(&self, end: u64) -> Self {
        let mut cut = self.clone();
        let history = &mut cut.history.list;
        history.retain(|record| time(record).is_none_or(|at| at <= end));
        let mark = self.observations.mark.clone();
        let mut in_flight = mark.map_or_else(Vec::new, |mark| mark.in_flight);
        let observations = &mut cut.observations.list;
        for record in observations.iter_mut() {
            if let ObservationRecord::Asked(asked) = record {
                in_flight.retain(|other| other.id != asked.id);
                if asked.until > end {
                    asked.outcome = no_response();
                }
            }
        }
        observations.extend(in_flight.into_iter().map(ObservationRecord::Asked));
        cut
    }
}

pub(crate) fn time(record: &Record) -> Option<u64> {
    match record {
        Record::Invoke(invoke) => Some(invoke.at),
        Record::Return(end) => Some(end.at),
        Record::Watch(delivery) => Some(delivery.at),
        Record::Header(_) | Record::Footer(_) => None,
    }
}

fn no_response() -> Outcome {
    Outcome::Error {
        code: 4,
        message: "the response arrived after the end of the other records".to_owned(),
        origin: ErrorOrigin::Deadline,
    }
}
