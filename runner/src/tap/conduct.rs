//! Detects unsafe client behaviour, such as retrying a write that may have taken effect, if the requests prove it.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Bound;

use checker::history::words::{Detail, request as in_words};
use checker::history::{
    Bytes, Outcome, PutRequest, Request, Response, TxnOp, WatchRequest, WatchResponse,
};
use checker::model::bounds;
use checker::run::{Class, class_of};

/// Limits, in order: remembered indeterminate writes and broken watches; tracked keys; reported observations.
const MAX_REMEMBERED: usize = 1_000;
const MAX_KEYS: usize = 100_000;
const TRACKED_MAX: usize = 100;

/// Counts request outcomes and collects observations about client behaviour.
#[derive(Clone, Debug, Default)]
pub struct Conduct {
    pub answered: u64,
    /// Requests that got no response, and requests that were rejected: the count, and descriptions of the first few.
    pub unanswered: (u64, Vec<String>),
    pub refused: (u64, Vec<String>),
    /// One sentence per observation.
    observations: Vec<String>,
    /// Requests in flight. A read is stored with the last acknowledged revision of its key.
    pending: HashMap<u64, (Request, i64)>,
    /// The revision of the last acknowledged write of each key.
    written: BTreeMap<Bytes, i64>,
    /// Writes with an unknown outcome.
    indeterminate: VecDeque<(u64, Request)>,
    /// Keys whose last read was stale, with a description of that read.
    stale: HashMap<Bytes, String>,
    /// The newest revision that each open watch has delivered.
    delivered: HashMap<u64, i64>,
    broken: VecDeque<BrokenWatch>,
    /// Watches that missed events. An entry is dropped if the client then reads the watched range.
    missed: VecDeque<(Range, String)>,
}

type Range = (Bytes, Bytes);

/// A watch that ended with an error.
#[derive(Clone, Debug)]
struct BrokenWatch {
    id: u64,
    range: Range,
    /// The newest revision it delivered or, if it delivered nothing, the revision at its start.
    seen: i64,
}

impl Conduct {
    pub fn observations(&self) -> Vec<String> {
        let missed = self.missed.iter().map(|(_, what)| what);
        let all = self.observations.iter().chain(missed);
        all.take(TRACKED_MAX).cloned().collect()
    }

    pub(super) fn on_request(&mut self, id: u64, request: Request) {
        let mut before = 0;
        match &request {
            Request::Watch(watch) => {
                self.on_watch(id, watch);
                let began = match watch.start_revision {
                    0 => self.written.values().copied().max().unwrap_or(0),
                    from => from - 1,
                };
                self.delivered.insert(id, began);
            }
            Request::Range(range) => {
                before = self.written.get(&range.key).copied().unwrap_or(0);
                let all = (range.key.clone(), range.range_end.clone());
                self.broken.retain(|broken| !covers(&all, &broken.range));
                self.missed.retain(|(missed, _)| !covers(&all, missed));
            }
            write if is_unconditional(write) => self.writes(id, write),
            _ => {}
        }
        self.pending.insert(id, (request, before));
    }

    fn on_watch(&mut self, id: u64, watch: &WatchRequest) {
        let range = (watch.first_key(), watch.range_end.clone());
        let Some(place) = self.broken.iter().position(|broken| broken.range == range) else {
            return;
        };
        let Some(BrokenWatch {
            id: before, seen, ..
        }) = self.broken.remove(place)
        else {
            return;
        };
        let from = match watch.start_revision {
            0 => i64::MAX,
            from => from,
        };
        let keys = bounds(&range.0, &range.1).map(|keys| self.written.range(keys));
        let missed = keys.into_iter().flatten();
        if let Some((key, revision)) = missed
            .into_iter()
            .find(|(_, at)| seen < **at && **at < from)
        {
            let from = match watch.start_revision {
                0 => "now".to_owned(),
                from => format!("revision {from}"),
            };
            let what = format!(
                "A watch of {} broke (operation {before}) and was restarted from {from} (operation {id}): it missed the write of {key} at revision {revision}.",
                watch.key
            );
            remember(&mut self.missed, (range, what));
        }
    }

    fn writes(&mut self, id: u64, write: &Request) {
        let again = self
            .indeterminate
            .iter()
            .find(|(_, before)| before == write).map(|(before, _)| {
            format!(
                "{} was sent again (operation {id}), though the first attempt got no response and may have taken effect (operation {before}).",
                in_words(write, Detail::SHORT)
            )
        });
        let stale = puts(write)
            .find_map(|put| self.stale.remove(&put.key))
            .map(|how| {
                let write = in_words(write, Detail::SHORT);
                format!("{write} had no condition (operation {id}), though {how}.")
            });
        self.observe(again);
        self.observe(stale);
    }

    pub(super) fn on_watch_response(&mut self, watch: u64, message: &WatchResponse) {
        let newest = message.events.last().map(|event| event.kv.mod_revision);
        if let (Some(newest), Some(seen)) = (newest, self.delivered.get_mut(&watch)) {
            *seen = newest.max(*seen);
        }
    }

    pub(super) fn on_outcome(&mut self, id: u64, outcome: &Outcome) {
        let Some((request, before)) = self.pending.remove(&id) else {
            return;
        };
        let add = |(count, first): &mut (u64, Vec<String>), why: &str| {
            *count += 1;
            if first.len() < TRACKED_MAX {
                let request = in_words(&request, Detail::SHORT);
                first.push(format!("{request}: {why} (operation {id})"));
            }
        };
        match (class_of(&request, outcome), outcome) {
            (Class::Ok, _) => self.answered += 1,
            (Class::Unknown, _) => add(&mut self.unanswered, "no response"),
            (_, Outcome::Error { message, .. }) => add(&mut self.refused, message),
            (_, Outcome::Ok { .. }) => {}
        }
        let seen = self.delivered.remove(&id);
        match outcome {
            Outcome::Ok { response } => self.on_response(id, &request, response, before),
            Outcome::Error { message, .. } => {
                let late = message.ends_with("requested lease not found") && request.writes();
                self.observe(late.then(|| {
                    let request = in_words(&request, Detail::SHORT);
                    format!(
                        "{request} used a lease that had expired or been revoked (operation {id})."
                    )
                }));
                match request {
                    Request::Watch(watch) => {
                        let range = (watch.first_key(), watch.range_end);
                        let seen = seen.unwrap_or(0);
                        remember(&mut self.broken, BrokenWatch { id, range, seen });
                    }
                    write
                        if is_unconditional(&write)
                            && class_of(&write, outcome) == Class::Unknown =>
                    {
                        remember(&mut self.indeterminate, (id, write));
                    }
                    _ => {}
                }
            }
        }
    }

    /// Tracks the newest revision of each key, and detects stale reads.
    fn on_response(&mut self, id: u64, request: &Request, response: &Response, before: i64) {
        match (request, response) {
            (Request::Range(range), Response::Range(reply)) if range.range_end.is_empty() => {
                let has = reply.kvs.first().map_or(0, |kv| kv.mod_revision);
                let is_behind = range.serializable
                    && range.revision == 0
                    && reply.header.revision < before
                    && has < before;
                if is_behind && self.stale.len() < MAX_REMEMBERED {
                    let how = format!(
                        "{} had been read from a member that was behind (operation {id}): it returned revision {has}, but {before} had been acknowledged",
                        range.key
                    );
                    self.stale.insert(range.key.clone(), how);
                } else {
                    self.stale.remove(&range.key);
                }
            }
            (write, Response::Put(_) | Response::Txn(_)) => {
                let revision = match response {
                    Response::Put(reply) => reply.header.revision,
                    Response::Txn(reply) if is_unconditional(write) => reply.header.revision,
                    _ => return,
                };
                for put in puts(write) {
                    if self.written.len() < MAX_KEYS || self.written.contains_key(&put.key) {
                        let newest = self.written.entry(put.key.clone()).or_default();
                        *newest = revision.max(*newest);
                    }
                }
            }
            _ => {}
        }
    }

    fn observe(&mut self, observation: Option<String>) {
        let room = self.observations.len() < TRACKED_MAX;
        self.observations.extend(observation.filter(|_| room));
    }
}

fn remember<T>(list: &mut VecDeque<T>, new: T) {
    if list.len() == MAX_REMEMBERED {
        list.pop_front();
    }
    list.push_back(new);
}

/// Whether the range `all` contains the range `part`.
fn covers(all: &Range, part: &Range) -> bool {
    let (Some((from, to)), Some((first, last))) =
        (bounds(&all.0, &all.1), bounds(&part.0, &part.1))
    else {
        return false;
    };
    let begins = match (from, first) {
        (Bound::Included(from), Bound::Included(first)) => from <= first,
        _ => false,
    };
    begins
        && match (to, last) {
            (Bound::Unbounded, _) => true,
            (_, Bound::Unbounded) => false,
            (Bound::Included(to) | Bound::Excluded(to), Bound::Excluded(last)) => last <= to,
            (Bound::Included(to), Bound::Included(last)) => last <= to,
            (Bound::Excluded(to), Bound::Included(last)) => last < to,
        }
}

/// The top-level puts of a write.
fn puts(write: &Request) -> impl Iterator<Item = &PutRequest> {
    let (single, ops) = match write {
        Request::Put(put) => (Some(put), [].as_slice()),
        Request::Txn(txn) => (None, txn.success.as_slice()),
        _ => (None, [].as_slice()),
    };
    let of_txn = ops.iter().filter_map(|op| match op {
        TxnOp::Put(put) => Some(put),
        _ => None,
    });
    single.into_iter().chain(of_txn)
}

/// Whether sending the request twice applies it twice.
fn is_unconditional(request: &Request) -> bool {
    match request {
        Request::Put(_) => true,
        Request::Txn(txn) => txn.compare.is_empty() && request.writes(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use checker::history::{ErrorOrigin, KeyValue, PutResponse, RangeRequest, RangeResponse};

    use super::*;

    fn lost() -> Outcome {
        Outcome::Error {
            code: 14,
            message: "gone".into(),
            origin: ErrorOrigin::Client,
        }
    }

    #[test]
    fn what_may_take_effect_twice_is_observed_once_it_is_sent_again() {
        let put = |value: &str| {
            Request::Put(PutRequest {
                key: "k".into(),
                value: value.into(),
                ..PutRequest::default()
            })
        };
        let mut conduct = Conduct::default();
        conduct.on_request(1, put("a"));
        conduct.on_outcome(1, &lost());
        conduct.on_request(2, put("b"));
        assert!(conduct.observations().is_empty());
        conduct.on_request(3, put("a"));
        let observed = conduct.observations();
        let [observed] = observed.as_slice() else {
            panic!("{conduct:?}");
        };
        assert!(observed.contains("(operation 3)") && observed.contains("(operation 1)"));
        assert_eq!(conduct.unanswered.0, 1);
    }

    fn put(conduct: &mut Conduct, id: u64, revision: i64) {
        let request = PutRequest {
            key: "k".into(),
            value: "v".into(),
            ..PutRequest::default()
        };
        conduct.on_request(id, Request::Put(request));
        let mut reply = PutResponse::default();
        reply.header.revision = revision;
        let response = Response::Put(reply);
        conduct.on_outcome(id, &Outcome::Ok { response });
    }

    fn read(conduct: &mut Conduct, id: u64, serializable: bool, revision: i64) {
        let request = RangeRequest {
            key: "k".into(),
            serializable,
            ..RangeRequest::default()
        };
        conduct.on_request(id, Request::Range(request));
        let mut reply = RangeResponse::default();
        reply.header.revision = revision;
        reply.kvs = vec![KeyValue {
            key: "k".into(),
            mod_revision: revision,
            ..KeyValue::default()
        }];
        let response = Response::Range(reply);
        conduct.on_outcome(id, &Outcome::Ok { response });
    }

    #[test]
    fn a_watch_misses_what_was_written_before_it_goes_on() {
        let watch = |start_revision| {
            Request::Watch(WatchRequest {
                key: "k".into(),
                start_revision,
                ..WatchRequest::default()
            })
        };
        // Columns: the revision it resumes from, whether the client reads the range again, whether events are missed.
        for (from, lists, misses) in [
            (0, false, true),
            (0, true, false),
            (8, false, true),
            (7, false, false),
        ] {
            let mut conduct = Conduct::default();
            put(&mut conduct, 1, 6);
            conduct.on_request(2, watch(0));
            conduct.on_outcome(2, &lost());
            put(&mut conduct, 3, 7);
            conduct.on_request(4, watch(from));
            if lists {
                read(&mut conduct, 5, false, 7);
            }
            let observed = conduct.observations();
            assert_eq!(
                observed.len(),
                usize::from(misses),
                "{from} {lists}: {observed:?}"
            );
        }
    }

    #[test]
    fn a_write_after_a_read_of_old_data_needs_a_condition() {
        // Columns: whether the read is serializable, the member's revision, whether the read is stale.
        for (local, revision, is_old) in [(true, 5, true), (true, 7, false), (false, 7, false)] {
            let mut conduct = Conduct::default();
            put(&mut conduct, 1, 5);
            put(&mut conduct, 2, 7);
            read(&mut conduct, 3, local, revision);
            put(&mut conduct, 4, 8);
            let observed = conduct.observations();
            assert_eq!(observed.len(), usize::from(is_old), "{observed:?}");
        }
    }
}
