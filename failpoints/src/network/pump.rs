//! Forwards one direction of a connection, applying the faults of its link.

use std::collections::VecDeque;
use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::Link;
use super::effect::Slow;
use super::observe::{Observed, Side};
use super::wire::{LinkRules, LinkState};

/// The size of one socket read, in bytes. Also the most that the proxy buffers during a blackhole before it stops
/// reading.
const BUFFER: usize = 64 * 1024;

/// The maximum bytes in flight on a slow link, per connection and direction.
const MAX_IN_FLIGHT: usize = 4 << 20;

/// The reason for resetting a connection.
#[derive(Debug)]
pub(super) enum ResetReason {
    /// One socket of the connection has failed, and no fault hides that failure from the other end.
    Broken,
    /// A lossy blackhole discarded bytes, so the stream cannot continue without a gap.
    Torn,
}

struct Chunk {
    bytes: Vec<u8>,
    sent: usize,
    due: Instant,
}

/// Copies bytes from one socket to the other.
///
/// A close or reset is treated like data: it reaches the other end only while the link in that direction is open.
pub(super) struct Pump<'a> {
    from: ReadHalf<'a>,
    to: WriteHalf<'a>,
    link: &'a Link,
    wire: &'a LinkState,
    back: &'a LinkState,
    changes: watch::Receiver<LinkRules>,
    /// Chunks waiting to be sent, oldest first.
    queue: VecDeque<Chunk>,
    queued: usize,
    last_due: Instant,
    /// The delay and bandwidth limit that currently apply to the link. `number` counts the chunks delayed so far.
    slow: Slow,
    number: u64,
    ended: bool,
    torn: bool,
}

impl<'a> Pump<'a> {
    pub(super) fn new(
        (from, to): (ReadHalf<'a>, WriteHalf<'a>),
        link: &'a Link,
        wire: &'a LinkState,
        back: &'a LinkState,
    ) -> Self {
        Self {
            from,
            to,
            link,
            wire,
            back,
            changes: wire.rules.subscribe(),
            queue: VecDeque::new(),
            queued: 0,
            last_due: Instant::now(),
            slow: Slow::default(),
            number: 0,
            ended: false,
            torn: false,
        }
    }

    /// Runs until this direction closes; the opposite direction may continue. The observer, if any, sees each chunk
    /// before it is forwarded. It does not see responses that a blackhole withholds, since the client may never get them.
    pub(super) async fn run(mut self, observed: Option<Observed>) -> Result<(), ResetReason> {
        let mut buffer = vec![0; BUFFER];
        let report_close = || {
            if let Some((conversation, side)) = &observed {
                conversation.closed(*side);
            }
        };
        let observes_responses = matches!(observed, Some((_, Side::Member)));
        loop {
            let rules = *self.changes.borrow_and_update();
            if rules.loses() {
                self.lose();
            } else if rules.passes() && self.torn {
                return Err(ResetReason::Torn);
            } else if rules.passes() && self.ended && self.queue.is_empty() {
                return match self.to.shutdown().await {
                    Ok(()) => Ok(()),
                    Err(_) => self.receiver_is_gone().await,
                };
            }
            let due = self.due(&rules);
            let now = due.is_some_and(|due| due <= Instant::now());
            let is_held = !rules.passes() && !rules.loses();
            let read_limit = if observes_responses && is_held {
                0
            } else {
                self.read_limit(&rules)
            };
            tokio::select! {
                biased;
                _ = self.changes.changed() => {}
                writable = self.to.writable(), if now => {
                    if writable.and_then(|()| self.send()).is_err() {
                        return self.receiver_is_gone().await;
                    }
                }
                () = sleep_until(due.unwrap_or(self.last_due)), if due.is_some() && !now => {}
                read = self.from.read(&mut buffer[..read_limit]), if read_limit > 0 => match read {
                    Ok(0) => {
                        report_close();
                        self.end();
                    }
                    Ok(read) if observes_responses && rules.loses() => {
                        self.wire.lost.add(read);
                        self.torn = true;
                    }
                    Ok(read) => {
                        if let Some((conversation, side)) = &observed {
                            conversation.observe(*side, &buffer[..read]).await;
                        }
                        if self.take(&buffer[..read]).is_err() {
                            return self.receiver_is_gone().await;
                        }
                    }
                    Err(_) => {
                        report_close();
                        self.wire.passing().await;
                        return Err(ResetReason::Broken);
                    }
                },
            }
        }
    }

    /// Called when the receiving socket has failed. Waits until no fault blocks the reverse direction, then returns the
    /// error that resets the sender's connection.
    async fn receiver_is_gone(&self) -> Result<(), ResetReason> {
        self.back.passing().await;
        Err(ResetReason::Broken)
    }

    /// The time at which the next chunk may be sent; `None` if the queue is empty or the link is blocked.
    fn due(&self, rules: &LinkRules) -> Option<Instant> {
        let front = self.queue.front().filter(|_| rules.passes())?;
        Some(if rules.slow.is_slow() {
            front.due
        } else {
            // The slowdown was healed, so queued chunks are due immediately.
            Instant::now()
        })
    }

    /// The maximum number of bytes to read now; 0 pauses reading.
    fn read_limit(&self, rules: &LinkRules) -> usize {
        if self.ended {
            0
        } else if rules.loses() {
            BUFFER
        } else if !rules.passes() || !rules.slow.is_slow() {
            if self.queue.is_empty() { BUFFER } else { 0 }
        } else {
            let slow = rules.slow;
            let Some(rate) = slow.bytes_per_second else {
                return if self.queued < MAX_IN_FLIGHT {
                    BUFFER
                } else {
                    0
                };
            };
            // Buffer slightly more than the bandwidth-delay product. Read 20 ms of data at a time, so that connections
            // share the link evenly.
            let seconds = (slow.delay_us + slow.jitter_us) as f64 / 1e6 + 0.1;
            let in_flight = (rate as f64 * seconds) as usize;
            if self.queued < in_flight.clamp(1, MAX_IN_FLIGHT) {
                usize::try_from(rate / 50).map_or(BUFFER, |chunk| chunk.clamp(64, BUFFER))
            } else {
                0
            }
        }
    }

    fn end(&mut self) {
        self.ended = true;
        if self.changes.borrow().loses() {
            self.torn = true;
        }
    }

    fn lose(&mut self) {
        self.torn |= self.ended || !self.queue.is_empty();
        self.wire.lost.add(std::mem::take(&mut self.queued));
        self.queue.clear();
    }

    /// Sends as many of `bytes` as the link's faults allow now, and queues the rest.
    fn take(&mut self, bytes: &[u8]) -> io::Result<()> {
        let rules = self.wire.rules.borrow();
        if rules.loses() {
            self.wire.lost.add(bytes.len());
            self.torn = true;
            return Ok(());
        }
        let mut sent = 0;
        let mut due = Instant::now();
        if !rules.passes() {
            self.wire.held.add(bytes.len());
        } else if rules.slow.is_slow() {
            if self.slow != rules.slow {
                (self.slow, self.number) = (rules.slow, 0);
            }
            due += rules.slow.wait(self.link, self.number);
            self.number += 1;
            if let Some(rate) = rules.slow.bytes_per_second {
                due += self.wire.reserve(bytes.len(), rate);
            }
            self.wire.slowed.add(bytes.len());
        } else if self.queue.is_empty() {
            sent = match self.to.try_write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
                written => written?,
            };
            self.wire.bytes.add(sent);
        }
        drop(rules);
        if sent < bytes.len() {
            self.last_due = self.last_due.max(due);
            self.queued += bytes.len() - sent;
            self.queue.push_back(Chunk {
                bytes: bytes[sent..].to_vec(),
                sent: 0,
                due: self.last_due,
            });
        }
        Ok(())
    }

    /// Sends the queued chunks that are due, until the socket would block.
    fn send(&mut self) -> io::Result<()> {
        let rules = self.wire.rules.borrow();
        let now = Instant::now();
        while let Some(chunk) = self.queue.front_mut() {
            if !rules.passes() || (rules.slow.is_slow() && chunk.due > now) {
                break;
            }
            match self.to.try_write(&chunk.bytes[chunk.sent..]) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
                Ok(sent) => {
                    self.wire.bytes.add(sent);
                    self.queued -= sent;
                    chunk.sent += sent;
                }
            }
            if chunk.sent == chunk.bytes.len() {
                self.queue.pop_front();
            }
        }
        Ok(())
    }
}
