//! Writes the tracer's messages in order and without blocking, so that a full pipe never keeps a thread stopped.

use std::collections::VecDeque;
use std::io::{ErrorKind, Write};

use nix::fcntl::{FcntlArg, OFlag, fcntl};

use crate::helper::Message;
use crate::trace::Event;
use crate::trace::wire::Notice;

/// The maximum number of queued events. Further ones are dropped and counted.
const MAX_QUEUED_EVENTS: usize = 4096;

pub(super) struct MessageWriter {
    pipe: std::io::Stdout,
    lines: VecDeque<Vec<u8>>,
    written: usize,
    events: usize,
    lost: u64,
}

impl MessageWriter {
    pub(super) fn new() -> nix::Result<Self> {
        let pipe = std::io::stdout();
        let flags = OFlag::from_bits_truncate(fcntl(&pipe, FcntlArg::F_GETFL)?);
        fcntl(&pipe, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;
        Ok(Self {
            pipe,
            lines: VecDeque::new(),
            written: 0,
            events: 0,
            lost: 0,
        })
    }

    pub(super) fn event(&mut self, event: Event) {
        if self.events >= MAX_QUEUED_EVENTS {
            self.lost += 1;
            return;
        }
        self.events += 1;
        self.send(&Message::Event(Notice::Event(event)));
    }

    pub(super) fn send(&mut self, notice: &Message<Notice>) {
        // Plain data: it always serializes.
        let mut line = serde_json::to_vec(notice).unwrap_or_default();
        line.push(b'\n');
        self.lines.push_back(line);
        self.flush();
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.lines.is_empty()
    }

    pub(super) fn flush(&mut self) {
        let mut raw = RawOut(&self.pipe);
        while let Some(line) = self.lines.front() {
            match raw.write(&line[self.written..]) {
                Ok(n) => self.written += n,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                // The reader has exited, so standard input is about to close too.
                Err(_) => self.written = line.len(),
            }
            if self.written == line.len() {
                self.lines.pop_front();
                self.written = 0;
            }
        }
        self.events = 0;
        if self.lost > 0 {
            let count = std::mem::take(&mut self.lost);
            self.event(Event::Lost { count });
        }
    }
}

/// Bypasses the standard library's line buffer, which loses data that it could not write.
struct RawOut<'a>(&'a std::io::Stdout);

impl Write for RawOut<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        Ok(nix::unistd::write(self.0, bytes)?)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
