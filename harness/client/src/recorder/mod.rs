//! Records a run's history, faults and observations through one bounded FIFO queue and one writer thread.
//!
//! An invocation is queued before its request is sent, so every prefix of the file is a valid history. The same holds
//! for the harness's own requests: the writer tracks those in flight, and lists them in the [marks](Mark)
//! (checkpoints) that it periodically writes to the history and the observations. A killed run is therefore checked
//! up to its last mark. The queue bounds memory use: a slow disk slows the clients, and a disk error aborts the run.

mod files;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use anyhow::anyhow;
use checker::history::{
    Asked, ErrorOrigin, FaultPhase, FaultRecord, Invoke, ObservationRecord, Outcome, Page, Purpose,
    RangeResponse, Record, Request, Response, Return, WatchDelivery, WatchResponse,
};
use checker::history::{Effect, EffectKind, StepResult};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{debug, trace};

pub use files::RotatedFiles;

use self::files::StreamFiles;
use crate::clock::RunClock;
use crate::secrets::Secrets;
use crate::stray_keys::StrayKeys;

/// The files that a recorder writes.
pub const RECORD_FILES: [&str; 3] = ["history.jsonl.gz", "faults.jsonl", "observations.jsonl"];

const QUEUE_RECORDS_MAX: usize = 16_384;

enum QueueEntry {
    History(Record),
    Fault(FaultRecord),
    Observation(ObservationRecord),
    /// A harness request that is about to be sent. Its record is written when the response arrives.
    RequestStarted(Asked),
    /// Moves the files to a directory, and starts new ones.
    Rotate(PathBuf, oneshot::Sender<RotatedFiles>),
    Flush(oneshot::Sender<()>),
}

impl QueueEntry {
    /// Writes this queued record to the debug log. Records have no passwords or tokens, so the log has none either.
    fn log(&self) {
        fn json(record: &impl serde::Serialize) -> String {
            serde_json::to_string(record).unwrap_or_default()
        }
        match self {
            Self::History(record) => trace!("{}", json(record)),
            Self::Fault(FaultRecord::Fault {
                step,
                action,
                targets,
                phase,
                detail,
                ..
            }) => debug!(?phase, ?targets, detail, "step {} ({action})", step + 1),
            Self::Observation(ObservationRecord::Phase { phase, .. }) => {
                debug!(?phase, "starting a phase");
            }
            Self::Observation(ObservationRecord::Process(process)) => {
                let (member, pid, planned) = (&process.member, process.pid, process.planned);
                debug!(member, pid, event = ?process.event, planned, "a process started or exited");
            }
            Self::Observation(ObservationRecord::Note { text, .. }) => debug!(text, "note"),
            Self::Observation(record) => trace!("{}", json(record)),
            Self::Fault(record) => trace!("{}", json(record)),
            Self::RequestStarted(_) | Self::Rotate(..) | Self::Flush(_) => {}
        }
    }
}

/// A hook that is called with each record of the clients' history, before the record is written and before the request
/// or response is passed on.
pub trait HistoryObserver: Send + Sync {
    /// Inspects a record. If the hook withholds a response from the client, it must replace the outcome in `record`.
    fn observe(&self, record: &mut Record);
}

type Translator = Box<dyn Fn(&mut Outcome) + Send + Sync>;

#[derive(Clone)]
pub struct Recorder {
    /// The lines waiting to be written, each with a timestamp taken just before it was queued.
    queue: mpsc::Sender<(u64, QueueEntry)>,
    clock: RunClock,
    operations: Arc<AtomicU64>,
    observations: Arc<AtomicU64>,
    segment_bytes: Arc<AtomicU64>,
    failure: watch::Sender<Option<String>>,
    abandoned: Arc<AtomicBool>,
    omits_own_requests: Arc<AtomicBool>,
    secrets: Arc<OnceLock<Arc<Secrets>>>,
    observer: Arc<OnceLock<Arc<dyn HistoryObserver>>>,
    translator: Arc<OnceLock<Translator>>,
    stray_keys: Arc<OnceLock<StrayKeys>>,
}

/// A handle on the writer thread. [`Writer::finish`] writes the footers that mark the files as complete.
pub struct Writer {
    thread: std::thread::JoinHandle<anyhow::Result<()>>,
}

/// The recorder has stopped, for example after a disk error. The run cannot continue.
#[derive(Debug, thiserror::Error)]
#[error("the run can no longer be recorded: {0}")]
pub struct RecorderGone(String);

impl Recorder {
    /// Creates the history, faults and observations files in `dir` with their headers, and starts the writer thread.
    /// Fails if a file cannot be created.
    pub fn create(dir: &Path, clock: RunClock, build: &str) -> anyhow::Result<(Self, Writer)> {
        Self::start(StreamFiles::create(dir, clock, build)?, clock)
    }

    fn start(files: StreamFiles, clock: RunClock) -> anyhow::Result<(Self, Writer)> {
        let (queue, mut lines) = mpsc::channel(QUEUE_RECORDS_MAX);
        let failure = watch::Sender::new(None);
        let failed = failure.clone();
        let abandoned = Arc::new(AtomicBool::new(false));
        let segment_bytes = files.bytes.clone();
        let no_footers = abandoned.clone();
        let thread = std::thread::Builder::new()
            .name("recorder".into())
            .spawn(move || {
                let result = files.drain(&mut lines, clock, &no_footers);
                if let Err(error) = &result {
                    failed.send_replace(Some(format!("{error:#}")));
                }
                result
            })?;
        let recorder = Self {
            queue,
            clock,
            operations: Arc::default(),
            observations: Arc::default(),
            segment_bytes,
            failure,
            abandoned,
            omits_own_requests: Arc::default(),
            secrets: Arc::default(),
            observer: Arc::default(),
            translator: Arc::default(),
            stray_keys: Arc::default(),
        };
        Ok((recorder, Writer { thread }))
    }

    pub fn clock(&self) -> RunClock {
        self.clock
    }

    /// Makes the writer omit the files' footers, which shows that the run was aborted and that its records are
    /// incomplete. The writer then stops as soon as the queue is empty.
    pub fn abandon(&self) {
        self.abandoned.store(true, Ordering::SeqCst);
        // Wakes the writer thread, which is awake already if the queue is full.
        let wake = QueueEntry::Flush(oneshot::channel().0);
        let _ = self.queue.try_send((self.clock.now(), wake));
    }

    /// Redacts secrets from the harness's own requests and responses from now on.
    pub fn hide(&self, secrets: Arc<Secrets>) {
        let _ = self.secrets.set(secrets);
    }

    /// Installs a hook that is called with each client request and response before it is recorded. Only the first call
    /// has an effect.
    pub fn set_observer(&self, observer: Arc<dyn HistoryObserver>) {
        let _ = self.observer.set(observer);
    }

    /// Installs a function that rewrites the outcomes that [`Self::operation`] and [`Self::ask`] return, so that their
    /// callers recognise another store's errors. The records keep the original. Only the first call has an effect.
    pub fn set_translator(&self, translate: impl Fn(&mut Outcome) + Send + Sync + 'static) {
        let _ = self.translator.set(Box::new(translate));
    }

    fn translate(&self, mut outcome: Outcome) -> Outcome {
        if let Some(translate) = self.translator.get() {
            translate(&mut outcome);
        }
        outcome
    }

    /// Tracks the keys that are written outside these prefixes from now on. Only the first call has an effect.
    pub fn track_keys_outside(&self, prefixes: Vec<String>) {
        let _ = self.stray_keys.set(StrayKeys::outside(prefixes));
    }

    pub fn stray_keys(&self) -> Option<&StrayKeys> {
        self.stray_keys.get()
    }

    pub fn operations(&self) -> u64 {
        self.operations.load(Ordering::Relaxed)
    }

    /// The uncompressed size of the records since the last [`Self::rotate`].
    pub fn segment_bytes(&self) -> u64 {
        self.segment_bytes.load(Ordering::Relaxed)
    }

    /// Moves the record files into `dir`, and goes on in new ones. A request of the harness that is in flight is
    /// recorded in the new files.
    pub async fn rotate(&self, dir: PathBuf) -> Result<RotatedFiles, RecorderGone> {
        let (done, rotated) = oneshot::channel();
        self.queue(QueueEntry::Rotate(dir, done)).await?;
        match rotated.await {
            Ok(files) => Ok(files),
            Err(_) => Err(RecorderGone(self.failed().await)),
        }
    }

    /// Waits until all earlier records can be read from the files.
    pub async fn flush(&self) -> Result<(), RecorderGone> {
        let (done, flushed) = oneshot::channel();
        self.queue(QueueEntry::Flush(done)).await?;
        match flushed.await {
            Ok(()) => Ok(()),
            Err(_) => Err(RecorderGone(self.failed().await)),
        }
    }

    /// Aborts the run because the harness itself failed. Later records would say nothing about the store.
    pub fn fail(&self, why: String) {
        self.failure.send_replace(Some(why));
    }

    /// Waits until the writer or another part of the harness fails, and returns the reason.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.subscribe();
        let reason = failure
            .wait_for(Option::is_some)
            .await
            .map(|reason| reason.clone());
        match reason {
            Ok(reason) => reason.unwrap_or_default(),
            Err(_) => std::future::pending().await,
        }
    }

    /// Queues a line for the writer thread. Fails once the run has been aborted, even if the queue is still open.
    async fn queue(&self, mut line: QueueEntry) -> Result<(), RecorderGone> {
        let failure = || self.failure.borrow().clone();
        if let Some(reason) = failure() {
            return Err(RecorderGone(reason));
        }
        if let (QueueEntry::History(record), Some(observer)) = (&mut line, self.observer.get()) {
            observer.observe(record);
        }
        if let Some(keys) = self.stray_keys()
            && let QueueEntry::History(Record::Invoke(Invoke { request, .. }))
            | QueueEntry::RequestStarted(Asked { request, .. }) = &line
        {
            keys.note(request);
        }
        line.log();
        let sent = self.queue.send((self.clock.now(), line)).await;
        sent.map_err(|_| {
            RecorderGone(failure().unwrap_or_else(|| "the recorder has stopped".into()))
        })
    }

    /// Records an invocation, runs `call`, and records its outcome. If the recorder has stopped, fails without
    /// sending the request.
    pub async fn operation<F>(
        &self,
        client: u32,
        member: &str,
        user: Option<&str>,
        request: Request,
        call: F,
    ) -> Result<Outcome, RecorderGone>
    where
        F: AsyncFnOnce(&Request) -> Outcome,
    {
        let id = self.invoke(client, member, user, request.clone()).await?;
        let outcome = call(&request).await;
        self.returned(id, outcome.clone()).await?;
        Ok(self.translate(outcome))
    }

    /// Records an invocation and returns its operation ID.
    pub async fn invoke(
        &self,
        client: u32,
        member: &str,
        user: Option<&str>,
        request: Request,
    ) -> Result<u64, RecorderGone> {
        let id = self.operations.fetch_add(1, Ordering::Relaxed);
        let record = Record::Invoke(Invoke {
            id,
            at: self.clock.now(),
            client,
            member: member.to_owned(),
            user: user.map(str::to_owned),
            request,
        });
        self.queue(QueueEntry::History(record)).await?;
        Ok(id)
    }

    pub async fn returned(&self, id: u64, outcome: Outcome) -> Result<(), RecorderGone> {
        let at = self.clock.now();
        self.queue(QueueEntry::History(Record::Return(Return {
            id,
            at,
            outcome,
        })))
        .await
    }

    pub async fn delivered(&self, id: u64, response: WatchResponse) -> Result<(), RecorderGone> {
        let at = self.clock.now();
        self.queue(QueueEntry::History(Record::Watch(WatchDelivery {
            id,
            at,
            response,
        })))
        .await
    }

    /// Records a phase of a fault step of the plan.
    pub async fn fault(
        &self,
        step: usize,
        action: &str,
        targets: &[String],
        phase: FaultPhase,
        detail: impl Into<String>,
    ) -> Result<(), RecorderGone> {
        let record = FaultRecord::Fault {
            step,
            at: self.clock.now(),
            action: action.to_owned(),
            targets: targets.to_vec(),
            phase,
            detail: detail.into(),
        };
        self.queue(QueueEntry::Fault(record)).await
    }

    /// Records the end of a step, or a hit, both as data and in words.
    pub async fn end_step(
        &self,
        step: usize,
        action: &str,
        targets: &[String],
        result: StepResult,
        detail: impl Into<String>,
    ) -> Result<(), RecorderGone> {
        let at = self.clock.now();
        let record = FaultRecord::Fault {
            step,
            at,
            action: action.to_owned(),
            targets: targets.to_vec(),
            phase: result.outcome.phase(),
            detail: detail.into(),
        };
        self.queue(QueueEntry::Fault(record)).await?;
        let member = targets.first().map_or("", String::as_str);
        let effect = Effect::new(at, member, EffectKind::EndedStep { step, result });
        self.observe(ObservationRecord::Effect(effect)).await
    }

    /// Records an observation that is not a request.
    pub async fn observe(&self, record: ObservationRecord) -> Result<(), RecorderGone> {
        self.queue(QueueEntry::Observation(record)).await
    }

    pub async fn note(&self, text: impl Into<String>) -> Result<(), RecorderGone> {
        self.observe(ObservationRecord::Note {
            at: self.clock.now(),
            text: text.into(),
        })
        .await
    }

    /// Records that the run leaves out a part of its plan, which the result then lists as not covered.
    pub async fn note_left_out(&self, what: &str, why: &str) -> Result<(), RecorderGone> {
        let part = format!("{what} ({why})");
        let effect = Effect::new(self.clock.now(), "", EffectKind::LeftOut { part });
        self.observe(ObservationRecord::Effect(effect)).await
    }

    /// Stops recording the harness's own requests. After a write that the history cannot represent, no recorded request
    /// would explain their responses.
    pub fn omit_own_requests(&self) {
        self.omits_own_requests.store(true, Ordering::Relaxed);
    }

    /// Returns the ID for one of the harness's own requests, to which other records can refer.
    pub fn reserve_id(&self) -> u64 {
        self.observations.fetch_add(1, Ordering::Relaxed)
    }

    /// Records a part of the response to one of the harness's own requests, while that request is in flight.
    pub async fn record_page(&self, mut page: Page) -> Result<(), RecorderGone> {
        if let Some(secrets) = self.secrets.get() {
            let kvs = std::mem::take(&mut page.kvs);
            let mut response = Response::Range(RangeResponse {
                kvs,
                ..RangeResponse::default()
            });
            secrets.hide_response(&mut response);
            if let Response::Range(hidden) = response {
                page.kvs = hidden.kvs;
            }
        }
        self.observe(ObservationRecord::Page(page)).await
    }

    /// Sends one of the harness's own requests through `call`, and records it with its response.
    pub(crate) async fn ask<F>(
        &self,
        id: u64,
        (purpose, round): (Purpose, u32),
        member: &str,
        user: Option<&str>,
        request: Request,
        call: F,
    ) -> Result<Outcome, RecorderGone>
    where
        F: AsyncFnOnce(&Request) -> Outcome,
    {
        if self.omits_own_requests.load(Ordering::Relaxed) {
            return Ok(self.translate(call(&request).await));
        }
        let at = self.clock.now();
        let mut redacted = request.clone();
        if let Some(secrets) = self.secrets.get() {
            // No harness request depends on the order of values.
            let _ = secrets.hide(&mut redacted);
        }
        let mut asked = Asked {
            id,
            at,
            until: at,
            purpose,
            round,
            member: member.to_owned(),
            user: user.map(str::to_owned),
            request: redacted,
            outcome: Outcome::Error {
                code: 4,
                message: "not answered when this was written".to_owned(),
                origin: ErrorOrigin::Deadline,
            },
        };
        self.queue(QueueEntry::RequestStarted(asked.clone()))
            .await?;
        let outcome = call(&request).await;
        asked.until = self.clock.now();
        asked.outcome = outcome.clone();
        if let (Some(secrets), Outcome::Ok { response }) = (self.secrets.get(), &mut asked.outcome)
        {
            secrets.hide_response(response);
        }
        self.observe(ObservationRecord::Asked(asked)).await?;
        Ok(self.translate(outcome))
    }
}

impl Writer {
    /// Waits until every handle is dropped, or the recording is [abandoned](Recorder::abandon), and everything is on disk.
    pub fn finish(self) -> anyhow::Result<()> {
        self.thread
            .join()
            .map_err(|_| anyhow!("the recorder panicked"))?
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::BufWriter;
    use std::time::Duration;

    use checker::history::{Bytes, PutRequest, RangeRequest, Reader, open_lines};
    use checker::run::Recorded;

    use super::files::MARK_EVERY_NS;
    use super::*;

    async fn record(abandon: bool) -> (Vec<Record>, bool) {
        let dir = tempfile::tempdir().unwrap();
        let (recorder, writer) = Recorder::create(dir.path(), RunClock::start(), "test").unwrap();
        let get = Request::Range(RangeRequest {
            key: Bytes::from("a"),
            ..Default::default()
        });
        let answer = async |_: &Request| Outcome::Ok {
            response: Response::Range(checker::history::RangeResponse::default()),
        };
        recorder
            .operation(1, "m1", None, get.clone(), answer)
            .await
            .unwrap();
        recorder.invoke(2, "m2", Some("alice"), get).await.unwrap();
        if abandon {
            recorder.abandon();
        }
        drop(recorder);
        writer.finish().unwrap();
        let file = open_lines(&dir.path().join("history.jsonl.gz")).unwrap();
        let mut reader = Reader::<_, Record>::new(file).unwrap();
        let records = reader.by_ref().collect::<Result<Vec<_>, _>>().unwrap();
        (records, reader.is_complete())
    }

    #[tokio::test]
    async fn invocation_is_recorded_before_its_return_and_the_footer_last() {
        let (records, complete) = record(false).await;
        assert!(complete);
        let ids: Vec<_> = records
            .iter()
            .map(|record| match record {
                Record::Invoke(invoke) => ("invoke", invoke.id),
                Record::Return(done) => ("return", done.id),
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(ids, [("invoke", 0), ("return", 0), ("invoke", 1)]);
    }

    #[tokio::test]
    async fn an_abandoned_run_has_no_footer() {
        let (records, complete) = record(true).await;
        assert_eq!(records.len(), 3);
        assert!(!complete, "it must be judged as a prefix");
    }

    #[tokio::test]
    async fn an_abandoned_run_ends_although_a_handle_is_left() {
        let dir = tempfile::tempdir().unwrap();
        let (recorder, writer) = Recorder::create(dir.path(), RunClock::start(), "test").unwrap();
        recorder.note("in time").await.unwrap();
        recorder.flush().await.unwrap();
        recorder.abandon();
        writer.finish().unwrap();
        assert!(recorder.note("too late").await.is_err());
        let observations = Recorded::read(dir.path()).unwrap().observations;
        assert_eq!(observations.list.len(), 1);
    }

    #[tokio::test]
    async fn marks_record_in_flight_requests_and_the_line_count() {
        let dir = tempfile::tempdir().unwrap();
        let clock = RunClock::start();
        let (recorder, writer) = Recorder::create(dir.path(), clock, "test").unwrap();
        let ask = async |answer: Duration, limit: Duration| {
            let put = Request::Put(PutRequest::default());
            let id = recorder.reserve_id();
            let asked = recorder.ask(id, (Purpose::Nemesis, 0), "m1", None, put, async |_| {
                tokio::time::sleep(answer).await;
                Outcome::Ok {
                    response: Response::Put(checker::history::PutResponse::default()),
                }
            });
            tokio::time::timeout(limit, asked).await.is_ok()
        };
        assert!(ask(Duration::ZERO, Duration::MAX).await);
        let two_marks = Duration::from_nanos(2 * MARK_EVERY_NS);
        assert!(!ask(Duration::MAX, two_marks).await);
        recorder.note("a mark is due").await.unwrap();
        recorder.abandon();
        drop(recorder);
        writer.finish().unwrap();

        let path = dir.path().join("observations.jsonl");
        let text = std::fs::read_to_string(&path).unwrap();
        let marks = text.matches(r#""mark""#).count() as u64;
        let due = clock.now() / MARK_EVERY_NS;
        assert!((2..=due + 1).contains(&marks), "{text}");
        let observations = Recorded::read(dir.path()).unwrap().observations;
        assert_eq!(observations.list.len(), 2);
        let in_flight = observations.mark.unwrap().in_flight;
        assert_eq!(
            in_flight.iter().map(|asked| asked.id).collect::<Vec<_>>(),
            [1]
        );

        let mut lines = Vec::from_iter(text.lines());
        let is_header = |line: &&str| line.starts_with(r#"{"type":"header""#);
        let gone = lines.iter().position(|line| !is_header(line)).unwrap();
        lines.remove(gone);
        let next_mark = gone + lines[gone..].iter().position(is_header).unwrap() + 1;
        std::fs::write(&path, lines.join("\n") + "\n").unwrap();
        let damaged = Recorded::read(dir.path()).unwrap().judgeable();
        let error = damaged.unwrap_err().to_string();
        let place = format!("observations.jsonl line {next_mark}, ");
        assert!(error.starts_with(&place), "{error}");
    }

    #[tokio::test]
    async fn a_full_disk_ends_the_recording_and_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let clock = RunClock::start();
        let mut files = StreamFiles::create(dir.path(), clock, "test").unwrap();
        let full = File::options().write(true).open("/dev/full").unwrap();
        files.history.file = Box::new(BufWriter::new(full));
        let (recorder, writer) = Recorder::start(files, clock).unwrap();
        let request = Request::Range(RangeRequest::default());
        // The second record triggers a mark, which flushes to disk.
        for _ in 0..2 {
            let invoked = recorder.invoke(1, "m1", None, request.clone());
            invoked.await.unwrap();
            tokio::time::sleep(Duration::from_nanos(MARK_EVERY_NS)).await;
        }
        let reason = recorder.failed().await;
        assert!(
            reason.contains("history.jsonl.gz: No space left"),
            "{reason}"
        );
        let gone = recorder.invoke(1, "m1", None, request).await.unwrap_err();
        assert!(gone.to_string().contains(&reason), "{gone}");
        assert!(writer.finish().is_err());
    }
}
