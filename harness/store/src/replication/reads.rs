//! Linearizable reads: matches read index responses with waiting requests (etcd's
//! `linearizableReadLoop`, server/etcdserver/v3_server.go).
//!
//! One round is in flight at a time, and reads that arrive during it wait for the next. A round without a
//! response is retried every 500 ms under a new ID, together with any new reads (etcd 3.5.28). A response
//! only completes the reads that were already waiting when its request was sent.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::Error;

/// The interval between retries of a read index request.
const RETRY: Duration = Duration::from_millis(500);
const MAX_WAITERS: usize = 65_536;

pub(super) type Reply = oneshot::Sender<Result<u64, Error>>;

struct Waiter {
    deadline: Instant,
    reply: Reply,
}

/// An in-flight read index request. Its response completes the first `covers` reads in the queue.
struct Attempt {
    context: Vec<u8>,
    covers: usize,
}

pub(super) struct Reads {
    member: u64,
    next: u64,
    timeout: Duration,
    reuse: bool,
    retry: Duration,
    waiters: VecDeque<Waiter>,
    attempts: VecDeque<Attempt>,
    sent: Instant,
}

impl Reads {
    /// Creates the queue of linearizable reads. `reuse` enables the planted bug #20418, in which a retried read index
    /// request keeps its ID.
    pub(super) fn new(member: u64, timeout: Duration, reuse: bool) -> Self {
        Self {
            member,
            // Seeded from the clock, so that IDs are not reused after a restart.
            next: std::time::SystemTime::now()
                .duration_since(std::time::UNIX_EPOCH)
                .map_or(0, |since| since.as_nanos() as u64),
            timeout,
            reuse,
            // Planted #20418: retry sooner, so that more responses arrive after a retry. The correct
            // code waits for the full interval.
            retry: if reuse { RETRY / 5 } else { RETRY },
            waiters: VecDeque::new(),
            attempts: VecDeque::new(),
            sent: Instant::now(),
        }
    }

    pub(super) fn enqueue(&mut self, reply: Reply, now: Instant) {
        if self.waiters.len() >= MAX_WAITERS {
            // The receiver may have been dropped.
            let _ = reply.send(Err(Error::TooManyRequests));
            return;
        }
        self.waiters.push_back(Waiter {
            deadline: now + self.timeout,
            reply,
        });
    }

    /// Returns the context of the read index request to send now, if one is due.
    pub(super) fn next_request(&mut self, now: Instant) -> Option<Vec<u8>> {
        let under_way = !self.attempts.is_empty();
        if self.waiters.is_empty() || under_way && !self.overdue(now) {
            return None;
        }
        if under_way {
            crate::warning!("waiting for ReadIndex response took too long, retrying");
        }
        self.sent = now;
        let covers = self.waiters.len();
        // Planted #20418: a retry reuses the first attempt's ID, so the first response also completes
        // reads that arrived later. The correct code uses a new ID.
        if self.reuse
            && let Some(first) = self.attempts.front_mut()
        {
            first.covers = covers;
            return Some(first.context.clone());
        }
        self.next += 1;
        let mut context = self.member.to_be_bytes().to_vec();
        context.extend(self.next.to_be_bytes());
        self.attempts.push_back(Attempt {
            context: context.clone(),
            covers,
        });
        Some(context)
    }

    fn overdue(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.sent) >= self.retry
    }

    pub(super) fn complete(&mut self, context: &[u8], index: u64, now: Instant) {
        let Some(at) = self.attempts.iter().position(|a| a.context == context) else {
            crate::warning!(
                "ignored out-of-date read index response; local node read indexes queueing up and waiting to be in sync with leader"
            );
            return;
        };
        let mut covers = self.attempts[at].covers;
        // Planted #20418: the same bug, for a retry that is due but not yet sent.
        if self.reuse && self.overdue(now) {
            covers = self.waiters.len();
        }
        self.attempts.drain(..=at);
        for attempt in &mut self.attempts {
            attempt.covers -= covers;
        }
        for waiter in self.waiters.drain(..covers) {
            let _ = waiter.reply.send(Ok(index));
        }
    }

    /// Fails the reads that wait for the in-flight read index request, because the leader changed.
    pub(super) fn leader_changed(&mut self) {
        // Planted #20418: the round continues and accepts a response from the old leader. The correct
        // code fails the round.
        if self.reuse {
            return;
        }
        let covers = self.attempts.back().map_or(0, |last| last.covers);
        self.attempts.clear();
        for waiter in self.waiters.drain(..covers) {
            let _ = waiter.reply.send(Err(Error::LeaderChanged));
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        while self.waiters.front().is_some_and(|w| w.deadline <= now) {
            if let Some(waiter) = self.waiters.pop_front() {
                let _ = waiter.reply.send(Err(Error::Timeout));
            }
            for attempt in &mut self.attempts {
                attempt.covers = attempt.covers.saturating_sub(1);
            }
        }
        if self.waiters.is_empty() {
            self.attempts.clear();
        }
    }

    /// The time at which [`Reads::next_request`] may next return a request.
    pub(super) fn due(&self) -> Option<Instant> {
        (!self.waiters.is_empty()).then(|| self.sent + self.retry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type ReadResult = oneshot::Receiver<Result<u64, Error>>;

    fn reads(reuse: bool) -> Reads {
        Reads::new(1, Duration::from_secs(7), reuse)
    }

    fn enqueue(reads: &mut Reads, now: Instant) -> ReadResult {
        let (reply, result) = oneshot::channel();
        reads.enqueue(reply, now);
        result
    }

    /// Simulates a paused member: queues a read, queues another 2 s later, retries the read index request, and then
    /// delivers the first request's late response. Returns the second read's result and the retry's context.
    fn pause(reads: &mut Reads) -> (Option<Result<u64, Error>>, Vec<u8>) {
        let now = Instant::now();
        let mut first = enqueue(reads, now);
        let request = reads.next_request(now).unwrap();
        assert_eq!(reads.next_request(now), None, "one round at a time");
        let later = now + Duration::from_secs(2);
        let mut second = enqueue(reads, later);
        let again = reads.next_request(later).unwrap();
        reads.complete(&request, 5, later);
        assert_eq!(first.try_recv(), Ok(Ok(5)));
        let got = second.try_recv().ok();
        reads.complete(&again, 9, later);
        (got.or_else(|| second.try_recv().ok()), again)
    }

    #[test]
    fn read_index_response_serves_only_reads_queued_before_its_request() {
        assert_eq!(pause(&mut reads(false)).0, Some(Ok(9)));
    }

    #[test]
    fn planted_20418_serves_a_read_from_an_earlier_read_index_response() {
        assert_eq!(pause(&mut reads(true)).0, Some(Ok(5)));
    }

    #[test]
    fn leader_change_fails_the_round_and_late_responses_are_ignored() {
        let now = Instant::now();
        let mut reads = reads(false);
        let mut first = enqueue(&mut reads, now);
        let request = reads.next_request(now).unwrap();
        let mut second = enqueue(&mut reads, now);
        reads.leader_changed();
        assert_eq!(first.try_recv(), Ok(Err(Error::LeaderChanged)));
        reads.complete(&request, 5, now);
        assert!(second.try_recv().is_err());
        let request = reads.next_request(now).unwrap();
        reads.complete(&request, 9, now);
        assert_eq!(second.try_recv(), Ok(Ok(9)));
    }

    #[test]
    fn a_read_that_waits_too_long_times_out() {
        let now = Instant::now();
        let mut reads = reads(false);
        let mut first = enqueue(&mut reads, now);
        reads.next_request(now).unwrap();
        reads.expire(now + Duration::from_secs(7));
        assert_eq!(first.try_recv(), Ok(Err(Error::Timeout)));
        assert_eq!(reads.due(), None);
    }
}
