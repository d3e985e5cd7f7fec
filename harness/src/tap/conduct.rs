//! Detects client behaviour that etcd's responses do not justify, where the requests prove it.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Bound;

use checker::history::words::{Detail, request as in_words};
use checker::history::{
    Bytes, Outcome, PutRequest, Request, Response, TxnOp, WatchRequest, WatchResponse,
};
use checker::model::bounds;
use checker::run::{Class, class_of};

/// Unanswered writes and broken watches that are remembered, keys whose writes are, and observations that are kept.
const REMEMBERED: usize = 1_000;
const KEYS: usize = 100_000;
const TRACKED_MAX: usize = 100;

/// Outcomes of requests, and what is worth a look.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conduct {
    pub(crate) answered: u64,
    /// Requests without an answer, and those that were refused: the first of each in words.
    pub(crate) unanswered: (u64, Vec<String>),
    pub(crate) refused: (u64, Vec<String>),
    /// In sentences.
    observations: Vec<String>,
    /// Requests under way, with what had been acknowledged of the key that is read.
    pending: HashMap<u64, (Request, i64)>,
    /// The revision of the last acknowledged write of each key.
    written: BTreeMap<Bytes, i64>,
    /// Writes that may have taken effect.
    unsure: VecDeque<(u64, Request)>,
    /// Keys that were read from a member that was behind, and how that was.
    stale: HashMap<Bytes, String>,
    /// The newest revision that each open watch has delivered.
    delivered: HashMap<u64, i64>,
    broken: VecDeque<Broken>,
    /// Watches that have missed events, unless their keys are listed now.
    missed: VecDeque<(Range, String)>,
}

type Range = (Bytes, Bytes);

/// A watch that broke.
#[derive(Clone, Debug)]
struct Broken {
    id: u64,
    range: Range,
    /// The newest revision that it has delivered, or that there was as it began.
    seen: i64,
}

impl Conduct {
    pub(crate) fn observations(&self) -> Vec<String> {
        let missed = self.missed.iter().map(|(_, what)| what);
        let all = self.observations.iter().chain(missed);
        all.take(TRACKED_MAX).cloned().collect()
    }

    pub(super) fn asks(&mut self, id: u64, request: Request) {
        let mut before = 0;
        match &request {
            Request::Watch(watch) => {
                self.watches(id, watch);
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

    fn watches(&mut self, id: u64, watch: &WatchRequest) {
        let range = (watch.first_key(), watch.range_end.clone());
        let Some(place) = self.broken.iter().position(|one| one.range == range) else {
            return;
        };
        let Some(Broken {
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
                "A watch of {} broke (operation {before}) and began again from {from} (operation {id}): it missed the write of {key} at revision {revision}.",
                watch.key
            );
            remember(&mut self.missed, (range, what));
        }
    }

    fn writes(&mut self, id: u64, write: &Request) {
        let again = self.unsure.iter().find(|(_, before)| before == write);
        let again = again.map(|(before, _)| {
            format!(
                "{} was sent again (operation {id}), though the first had no answer and may have taken effect (operation {before}).",
                in_words(write, Detail::SHORT)
            )
        });
        let stale = puts(write).find_map(|put| self.stale.remove(&put.key));
        let stale = stale.map(|how| {
            let write = in_words(write, Detail::SHORT);
            format!("{write} had no condition (operation {id}), though {how}.")
        });
        self.observe(again);
        self.observe(stale);
    }

    pub(super) fn delivers(&mut self, watch: u64, message: &WatchResponse) {
        let newest = message.events.last().map(|event| event.kv.mod_revision);
        if let (Some(newest), Some(seen)) = (newest, self.delivered.get_mut(&watch)) {
            *seen = newest.max(*seen);
        }
    }

    pub(super) fn gets(&mut self, id: u64, outcome: &Outcome) {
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
            (Class::Unknown, _) => add(&mut self.unanswered, "no answer"),
            (_, Outcome::Error { message, .. }) => add(&mut self.refused, message),
            (_, Outcome::Ok { .. }) => {}
        }
        let seen = self.delivered.remove(&id);
        match outcome {
            Outcome::Ok { response } => self.learns(id, &request, response, before),
            Outcome::Error { message, .. } => {
                let late = message.ends_with("requested lease not found") && request.writes();
                self.observe(late.then(|| {
                    let request = in_words(&request, Detail::SHORT);
                    format!("{request} used a lease after its end (operation {id}).")
                }));
                match request {
                    Request::Watch(watch) => {
                        let range = (watch.first_key(), watch.range_end);
                        let seen = seen.unwrap_or(0);
                        remember(&mut self.broken, Broken { id, range, seen });
                    }
                    write
                        if is_unconditional(&write)
                            && class_of(&write, outcome) == Class::Unknown =>
                    {
                        remember(&mut self.unsure, (id, write));
                    }
                    _ => {}
                }
            }
        }
    }

    /// Notes what is the newest of each key, and which reads did not have it.
    fn learns(&mut self, id: u64, request: &Request, response: &Response, before: i64) {
        match (request, response) {
            (Request::Range(range), Response::Range(answer)) if range.range_end.is_empty() => {
                let has = answer.kvs.first().map_or(0, |kv| kv.mod_revision);
                let is_behind = range.serializable
                    && range.revision == 0
                    && answer.header.revision < before
                    && has < before;
                match is_behind {
                    true if self.stale.len() < REMEMBERED => {
                        let how = format!(
                            "{} had been read from a member that was behind (operation {id}): it answered revision {has}, and {before} had been acknowledged",
                            range.key
                        );
                        self.stale.insert(range.key.clone(), how);
                    }
                    _ => drop(self.stale.remove(&range.key)),
                }
            }
            (write, Response::Put(_) | Response::Txn(_)) => {
                let revision = match response {
                    Response::Put(answer) => answer.header.revision,
                    Response::Txn(answer) if is_unconditional(write) => answer.header.revision,
                    _ => return,
                };
                for put in puts(write) {
                    if self.written.len() < KEYS || self.written.contains_key(&put.key) {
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
    if list.len() == REMEMBERED {
        list.pop_front();
    }
    list.push_back(new);
}

/// Whether one range has all keys of another.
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

/// The puts of a write at its top.
fn puts(write: &Request) -> impl Iterator<Item = &PutRequest> {
    let (one, ops) = match write {
        Request::Put(put) => (Some(put), [].as_slice()),
        Request::Txn(txn) => (None, txn.success.as_slice()),
        _ => (None, [].as_slice()),
    };
    let of_txn = ops.iter().filter_map(|op| match op {
        TxnOp::Put(put) => Some(put),
        _ => None,
    });
    one.into_iter().chain(of_txn)
}

/// Whether it takes effect a second time when it is sent a second time.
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
        conduct.asks(1, put("a"));
        conduct.gets(1, &lost());
        conduct.asks(2, put("b"));
        assert!(conduct.observations().is_empty());
        conduct.asks(3, put("a"));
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
        conduct.asks(id, Request::Put(request));
        let mut answer = PutResponse::default();
        answer.header.revision = revision;
        let response = Response::Put(answer);
        conduct.gets(id, &Outcome::Ok { response });
    }

    fn read(conduct: &mut Conduct, id: u64, serializable: bool, revision: i64) {
        let request = RangeRequest {
            key: "k".into(),
            serializable,
            ..RangeRequest::default()
        };
        conduct.asks(id, Request::Range(request));
        let mut answer = RangeResponse::default();
        answer.header.revision = revision;
        answer.kvs = vec![KeyValue {
            key: "k".into(),
            mod_revision: revision,
            ..KeyValue::default()
        }];
        let response = Response::Range(answer);
        conduct.gets(id, &Outcome::Ok { response });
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
        // From where it goes on, whether its keys are listed then, and whether something was missed.
        for (from, lists, misses) in [
            (0, false, true),
            (0, true, false),
            (8, false, true),
            (7, false, false),
        ] {
            let mut conduct = Conduct::default();
            put(&mut conduct, 1, 6);
            conduct.asks(2, watch(0));
            conduct.gets(2, &lost());
            put(&mut conduct, 3, 7);
            conduct.asks(4, watch(from));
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
        // What is read, from a member at which revision, and whether that is an old one.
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
