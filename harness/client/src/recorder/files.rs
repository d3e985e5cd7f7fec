//! The writer thread: appends queued records to the three files, with marks in between and footers at the end.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use checker::history::{
    Asked, FaultRecord, Footer, Header, Mark, ObservationRecord, Record, Request, SCHEMA_MAJOR,
    SCHEMA_MINOR, Stream, StreamRecord, WatchResponse,
};
use flate2::Compression;
use flate2::write::GzEncoder;
use tokio::sync::mpsc;

use super::{QueueEntry, RECORD_FILES};
use crate::clock::RunClock;

/// The interval between checkpoints in the history. If a run is killed, at most this much time is lost from its
/// history.
pub(super) const MARK_EVERY_NS: u64 = 100_000_000;

/// Interval at which the writer polls the queue. The queue is large enough for the records of one interval.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The record files of a segment, before their footers are written.
pub struct RotatedFiles {
    files: Box<StreamFiles>,
    clock: RunClock,
}

impl RotatedFiles {
    /// The time of the rotation.
    pub fn end(&self) -> u64 {
        self.files.marked_at
    }

    /// Appends the last observations, and completes the files.
    pub fn seal(mut self, last: &[ObservationRecord]) -> anyhow::Result<()> {
        for record in last {
            self.files.observations.write(record)?;
        }
        self.files.write_footers(self.clock)
    }
}

pub(super) struct StreamFiles {
    /// The header that all record files share, except for the stream name in it.
    header: Header,
    pub(super) history: LineWriter,
    faults: LineWriter,
    observations: LineWriter,
    /// Harness requests that have no response yet.
    in_flight: BTreeMap<u64, Asked>,
    marked_at: u64,
    dir: PathBuf,
    /// The number of earlier segments.
    sealed: u32,
    /// The size of the records in these files.
    pub(super) bytes: Arc<AtomicU64>,
}

impl StreamFiles {
    pub(super) fn create(dir: &Path, clock: RunClock, build: &str) -> anyhow::Result<Self> {
        let header = Header {
            stream: Stream::History,
            major: SCHEMA_MAJOR,
            minor: SCHEMA_MINOR,
            build: build.to_owned(),
            clock: clock.pair(),

            mark: None,
        };
        Self::with_header(dir, header, Arc::default())
    }

    fn with_header(dir: &Path, header: Header, bytes: Arc<AtomicU64>) -> anyhow::Result<Self> {
        let [history, faults, observations] = RECORD_FILES.map(|name| dir.join(name));
        bytes.store(0, Ordering::Relaxed);
        let mut files = Self {
            header,
            history: LineWriter::compressed(history)?,
            faults: LineWriter::create(faults)?,
            observations: LineWriter::create(observations)?,
            dir: dir.to_owned(),
            sealed: 0,
            bytes,
            in_flight: BTreeMap::new(),
            marked_at: 0,
        };
        let header = |stream| files.header(stream, None);
        let of_faults = FaultRecord::Header(header(Stream::Faults));
        let of_observations = ObservationRecord::Header(header(Stream::Observations));
        files.history.write(&Record::Header(files.header.clone()))?;
        files.faults.write(&of_faults)?;
        files.observations.write(&of_observations)?;
        files.history.flush()?;
        files.flush()?;
        Ok(files)
    }

    fn header(&self, stream: Stream, mark: Option<Mark>) -> Header {
        Header {
            stream,
            mark,
            ..self.header.clone()
        }
    }

    pub(super) fn drain(
        mut self,
        lines: &mut mpsc::Receiver<(u64, QueueEntry)>,
        clock: RunClock,
        abandoned: &AtomicBool,
    ) -> anyhow::Result<()> {
        while let Some(first) = lines.blocking_recv() {
            self.write(first, clock)?;
            while let Ok(more) = lines.try_recv() {
                self.write(more, clock)?;
            }
            self.flush()?;
            if abandoned.load(Ordering::SeqCst) {
                // A task that was left behind may never drop its handle.
                lines.close();
            }
            // Waking this thread for every record would cost the clients more than the writing does.
            std::thread::sleep(POLL_INTERVAL);
        }
        if abandoned.load(Ordering::SeqCst) {
            return self.mark(clock.now());
        }
        // A write whose sender was canceled may still take effect.
        let abandoned = std::mem::take(&mut self.in_flight).into_values();
        for asked in abandoned.filter(|asked| asked.request.writes()) {
            self.observations.write(&ObservationRecord::Asked(asked))?;
        }
        self.write_footers(clock)
    }

    fn rotate(&mut self, dir: &Path, clock: RunClock) -> anyhow::Result<RotatedFiles> {
        for name in RECORD_FILES {
            std::fs::rename(self.dir.join(name), dir.join(name))
                .with_context(|| format!("cannot move {name} to {}", dir.display()))?;
        }
        let header = Header {
            clock: clock.pair(),

            ..self.header.clone()
        };
        let sealed = self.sealed + 1;
        let mut next = Self {
            sealed,
            ..Self::with_header(&self.dir, header, self.bytes.clone())?
        };
        next.observations
            .write(&ObservationRecord::Continued { sealed })?;
        next.flush()?;
        let files = Box::new(std::mem::replace(self, next));
        Ok(RotatedFiles { files, clock })
    }

    fn write_footers(&mut self, clock: RunClock) -> anyhow::Result<()> {
        let footer = |of: &LineWriter| Footer {
            clock: clock.pair(),
            records: of.records_after_header(),
        };
        let of_history = Record::Footer(footer(&self.history));
        let of_faults = FaultRecord::Footer(footer(&self.faults));
        let of_observations = ObservationRecord::Footer(footer(&self.observations));
        self.history.write(&of_history)?;
        self.faults.write(&of_faults)?;
        self.observations.write(&of_observations)?;
        self.history.flush()?;
        self.flush()
    }

    fn write(&mut self, (at, line): (u64, QueueEntry), clock: RunClock) -> anyhow::Result<()> {
        match line {
            QueueEntry::History(record) => {
                self.history.write(&record)?;
                self.history.bytes += match &record {
                    Record::Invoke(invoke) => value_bytes(&invoke.request),
                    Record::Watch(message) => event_bytes(&message.response),
                    _ => 0,
                };
            }
            QueueEntry::Fault(record) => self.faults.write(&record)?,
            QueueEntry::Observation(record) => {
                if let ObservationRecord::Asked(asked) = &record {
                    self.in_flight.remove(&asked.id);
                    self.observations.bytes += value_bytes(&asked.request);
                }
                self.observations.write(&record)?;
            }
            QueueEntry::RequestStarted(asked) => {
                self.in_flight.insert(asked.id, asked);
            }
            QueueEntry::Flush(done) => {
                self.mark(at)?;
                let _ = done.send(());
            }
            QueueEntry::Rotate(dir, done) => {
                self.mark(at)?;
                let _ = done.send(self.rotate(&dir, clock)?);
            }
        }
        self.bytes.store(
            self.history.bytes + self.observations.bytes,
            Ordering::Relaxed,
        );
        if at >= self.marked_at + MARK_EVERY_NS {
            self.mark(at)?;
        }
        Ok(())
    }

    /// Writes a checkpoint, which states that everything queued before `at` is either written or listed as in flight.
    /// Requests are queued before they are sent, so no unrecorded request can have taken effect by then.
    fn mark(&mut self, at: u64) -> anyhow::Result<()> {
        self.marked_at = at;
        let mark = |of: &LineWriter, in_flight| {
            let records = of.records_after_header();
            Some(Mark {
                at,
                records,
                in_flight,
            })
        };
        let of_history = mark(&self.history, Vec::new());
        let of_history = self.header(Stream::History, of_history);
        self.history.write(&Record::Header(of_history))?;
        let in_flight = self.in_flight.values().cloned().collect();
        let of_observations = mark(&self.observations, in_flight);
        let of_observations = self.header(Stream::Observations, of_observations);
        let of_observations = ObservationRecord::Header(of_observations);
        self.observations.write(&of_observations)?;
        self.history.flush()?;
        self.flush()
    }

    /// Flushes the uncompressed streams. The history is flushed only at checkpoints, because flushing hurts
    /// compression.
    fn flush(&mut self) -> anyhow::Result<()> {
        self.faults.flush()?;
        self.observations.flush()
    }
}

/// The size of the values that a request writes. The files abbreviate their padding, but a check holds all of it.
fn value_bytes(request: &Request) -> u64 {
    request
        .puts()
        .map(|put| put.value.as_slice().len() as u64)
        .sum()
}

/// Like [`value_bytes`], for a message's events. Most of them share their value with an earlier record.
fn event_bytes(message: &WatchResponse) -> u64 {
    let events = message.events.iter();
    events
        .map(|event| event.kv.value.as_slice().len() as u64 / 4)
        .sum()
}

pub(super) struct LineWriter {
    path: PathBuf,
    pub(super) file: Box<dyn Write + Send>,
    count: u64,
    bytes: u64,
}

impl LineWriter {
    fn create(path: PathBuf) -> anyhow::Result<Self> {
        let file =
            File::create_new(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self {
            path,
            file: Box::new(BufWriter::with_capacity(1 << 16, file)),
            count: 0,
            bytes: 0,
        })
    }

    /// Creates a gzip file. Flushed data stays readable even if the rest is lost.
    fn compressed(path: PathBuf) -> anyhow::Result<Self> {
        let plain = Self::create(path)?;
        let encoder = GzEncoder::new(plain.file, Compression::fast());
        Ok(Self {
            // Each call of the encoder has a fixed cost that exceeds that of compressing one line.
            file: Box::new(BufWriter::with_capacity(1 << 16, encoder)),
            ..plain
        })
    }

    fn records_after_header(&self) -> u64 {
        self.count - 1
    }

    fn write(&mut self, record: &impl StreamRecord) -> anyhow::Result<()> {
        let line = record.write()?;
        self.file
            .write_all(&line)
            .and_then(|()| self.file.write_all(b"\n"))
            .with_context(|| format!("cannot write {}", self.path.display()))?;
        self.count += 1;
        self.bytes += line.len() as u64;
        Ok(())
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        self.file
            .flush()
            .with_context(|| format!("cannot write {}", self.path.display()))
    }
}
