//! Cuts truncated streams to a common end time.
//!
//! Each stream is the prefix of its own records, and the ends need not match. What is missing from
//! one shows in the other: a revision that nobody seems to have made. So both are cut at a time up
//! to which both are known to be whole.

use std::collections::BTreeMap;

use super::Recorded;
use crate::history::{ErrorOrigin, ObservationRecord, Outcome, Record};

impl Recorded {
    /// What is known whole: the records up to the time at which one of the streams ends early. None where
    /// both are whole.
    pub(crate) fn whole_part(&self) -> Option<Self> {
        self.covered().map(|end| self.until(end))
    }

    /// The last time up to which nothing is missing from history and observations; none where both
    /// are whole.
    fn covered(&self) -> Option<u64> {
        let history = (!self.history.is_whole())
            .then(|| self.history.list.iter().rev().find_map(time).unwrap_or(0));
        let observations = (!self.observations.is_whole()).then(|| {
            let mark = self.observations.mark.as_ref();
            mark.map_or_else(|| self.all_asked(), |mark| mark.at)
        });
        history.into_iter().chain(observations).min()
    }

    /// The same of observations without marks, as they were before minor version 2. A request is in them
    /// once it is answered, and has its number from when it was sent: the first one that is missing was
    /// sent after the one before it.
    fn all_asked(&self) -> u64 {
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

    /// The records as they were at a time. What was not answered by then may have taken effect.
    fn until(&self, end: u64) -> Self {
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
                    asked.outcome = no_answer();
                }
            }
        }
        observations.extend(in_flight.into_iter().map(ObservationRecord::Asked));
        cut
    }
}

fn time(record: &Record) -> Option<u64> {
    match record {
        Record::Invoke(invoke) => Some(invoke.at),
        Record::Return(end) => Some(end.at),
        Record::Watch(delivery) => Some(delivery.at),
        Record::Header(_) | Record::Footer(_) => None,
    }
}

fn no_answer() -> Outcome {
    Outcome::Error {
        code: 4,
        message: "answered after the end of the other records".to_owned(),
        origin: ErrorOrigin::Deadline,
    }
}
