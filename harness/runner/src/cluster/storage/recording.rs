//! Records the file operations of members' processes, for crash states.
//!
//! Each process has its own recording, which starts from a copy of the data directory that the process found.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Context as _;
use failpoints::disk::copy_dir;
use failpoints::process::{Handle, Temporary};
use failpoints::recording::Options;
use failpoints::symbol::Symbols;
use failpoints::trace::Tracers;
use tempfile::TempDir;

use super::Storage;
use crate::cluster::free_bytes;
use crate::cluster::instruments::tracing::symbols;
use crate::cluster::member::Member;
use crate::system::capacity::MEMBER_BYTES;

/// The size at which the recording of one process ends.
const PROCESS_BYTES_MAX: u64 = 64 << 20;

/// Once the recordings are larger than this, no further process is recorded.
const RUN_BYTES_MAX: u64 = 512 << 20;

#[derive(Clone, Default)]
pub(crate) struct RecordedProcess {
    pub(crate) member: String,
    dir: PathBuf,
    /// The symbols of a Go binary, and its load bias in the process.
    pub(crate) symbols: Option<(Arc<Symbols>, u64)>,
    binary: PathBuf,
}

impl RecordedProcess {
    /// The copy of the data directory at the start of the process.
    pub(crate) fn start(&self) -> PathBuf {
        self.dir.join("start")
    }

    pub(crate) fn operations(&self) -> PathBuf {
        self.dir.join("operations")
    }
}

pub(crate) struct Recordings {
    scratch: Temporary<TempDir>,
    processes: Mutex<Vec<RecordedProcess>>,
    /// When and why the recordings stopped being usable.
    end: Mutex<Option<(u64, String)>>,
    /// Why a process could not be recorded.
    failure: Mutex<Option<anyhow::Error>>,
}

impl Recordings {
    pub(in crate::cluster) fn new() -> anyhow::Result<Self> {
        let scratch = Temporary::create(|| {
            tempfile::Builder::new()
                .prefix("gauntlet-states-")
                .tempdir()
        });
        let scratch =
            scratch.context("cannot create a temporary directory for crash states: set TMPDIR")?;
        Ok(Self {
            scratch,
            processes: Mutex::default(),
            end: Mutex::default(),
            failure: Mutex::default(),
        })
    }

    /// A new directory that is deleted when it is dropped, or else with the recordings.
    pub(crate) fn scratch(&self) -> std::io::Result<TempDir> {
        tempfile::tempdir_in(self.scratch.path())
    }

    /// The number of restarted members for which the temporary directory has space.
    pub(crate) fn room_for_members(&self) -> usize {
        (free_bytes(self.scratch.path()).unwrap_or(0) / MEMBER_BYTES) as usize
    }

    /// Fails if a process ran without being recorded.
    pub(crate) fn take_failure(&self) -> anyhow::Result<()> {
        let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        failure.take().map_or(Ok(()), Err)
    }

    /// The members' processes, in the order of their starts.
    pub(crate) fn processes(&self) -> Vec<RecordedProcess> {
        self.processes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(crate) fn end(&self) -> Option<(u64, String)> {
        self.end
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Copies the data directory with which a process is about to start.
    pub(in crate::cluster) async fn prepare(
        &self,
        member: &str,
        binary: &Path,
        data: &Path,
    ) -> anyhow::Result<RecordedProcess> {
        let (member, binary, dir) = (member.to_owned(), binary.to_owned(), self.scratch()?.keep());
        let process = RecordedProcess {
            member,
            dir,
            symbols: None,
            binary,
        };
        let (from, to) = (data.to_owned(), process.start());
        tokio::task::spawn_blocking(move || copy_dir(&from, &to))
            .await?
            .with_context(|| format!("cannot copy {}", data.display()))?;
        Ok(process)
    }
}

impl Storage {
    pub(crate) fn recordings(&self) -> Option<&Recordings> {
        self.recordings.as_ref()
    }

    /// Makes later operations unusable for crash states.
    pub(crate) fn end_recording(&self, why: String) {
        if let Some(recordings) = self.recordings() {
            let mut end = recordings
                .end
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            end.get_or_insert((self.recorder.clock().now(), why));
        }
    }

    /// Prepares the recording of a member's next process, if it is to be recorded.
    pub(in crate::cluster) async fn prepare_recording(
        &self,
        name: &str,
        member: &Member,
    ) -> Option<RecordedProcess> {
        let recordings = self
            .recordings()
            .filter(|recordings| recordings.end().is_none())?;
        let data = member.data_dir();
        if crate::cluster::sparse::allocated_bytes(recordings.scratch.path()) > RUN_BYTES_MAX {
            self.end_recording(format!(
                "the recordings reached {} MiB",
                RUN_BYTES_MAX >> 20
            ));
            return None;
        }
        match recordings
            .prepare(name, &member.program.binary, &data)
            .await
        {
            Ok(recording) => Some(recording),
            Err(error) => {
                *recordings
                    .failure
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner) = Some(error);
                None
            }
        }
    }

    pub(in crate::cluster) async fn record_member(
        &self,
        recording: RecordedProcess,
        data: &Path,
        process: &Handle,
        tracers: &Tracers,
    ) -> anyhow::Result<()> {
        let holds = self
            .options
            .plan
            .brief_holds
            .then(failpoints::recording::monotonic_ns);
        let recording = self
            .record(recording, data, process, tracers, holds)
            .await?;
        let recordings = self.recordings().context("nothing is recorded")?;
        recordings
            .processes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(recording);
        Ok(())
    }

    /// Starts to record a process that has not run yet.
    pub(in crate::cluster) async fn record(
        &self,
        mut recording: RecordedProcess,
        data: &Path,
        process: &Handle,
        tracers: &Tracers,
        holds: Option<u64>,
    ) -> anyhow::Result<RecordedProcess> {
        let symbols = symbols(&recording.binary).await.ok();
        recording.symbols = symbols
            .and_then(|symbols| Some((symbols.clone(), symbols.bias_in(process.pid()).ok()?)));
        let mut options = Options::new(data.to_owned(), recording.operations(), PROCESS_BYTES_MAX);
        options.holds = holds;
        let recorded = tracers.of(process).await?.record(options).await;
        recorded.with_context(|| {
            format!("cannot record the file operations of {}", recording.member)
        })?;
        Ok(recording)
    }
}
