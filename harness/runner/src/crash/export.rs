//! Writes crash states to directories, by replaying their recordings again.

use std::path::PathBuf;

use anyhow::Context as _;
use failpoints::disk::{Metadata, Replay};
use failpoints::recording;
use tempfile::TempDir;

use super::timeline::{State, Timeline};
use crate::cluster::{RecordedProcess, Recordings};

/// Each state with the index of its call in the recording.
type Calls = Vec<(State, usize)>;

pub(super) struct Exporter {
    /// For each replay, its processes in order, with their states. The last process has at least one.
    replays: Vec<Vec<(RecordedProcess, Calls)>>,
    model: Metadata,
    scratch: PathBuf,
}

impl Exporter {
    pub(super) fn new(
        timeline: &Timeline,
        recordings: &Recordings,
        mut states: Vec<State>,
    ) -> anyhow::Result<Self> {
        states.sort();
        let mut replays = vec![Vec::new(); timeline.processes.len()];
        for (index, process) in timeline.processes.iter().enumerate().rev() {
            let own = states.split_off(states.partition_point(|state| state.process < index));
            let replay = &mut replays[process.replay];
            if !own.is_empty() || !replay.is_empty() {
                let calls = own
                    .into_iter()
                    .map(|state| (state, timeline.operation(state).call));
                replay.insert(0, (process.recorded.clone(), calls.collect()));
            }
        }
        replays.retain(|replay| !replay.is_empty());
        Ok(Self {
            replays,
            model: timeline.model,
            scratch: recordings.scratch()?.keep(),
        })
    }

    /// Writes each state to `data` in a new directory. Stops if `deliver` returns false.
    pub(super) fn run(self, mut deliver: impl FnMut(State, TempDir) -> bool) -> anyhow::Result<()> {
        for processes in &self.replays {
            let scratch = tempfile::tempdir_in(&self.scratch)?;
            let mut replay = Replay::new(
                &processes[0].0.start(),
                &scratch.path().join("files"),
                self.model,
            )?;
            for (position, (recorded, states)) in processes.iter().enumerate() {
                let mut operations = recording::read(&recorded.operations())?;
                let mut applied = 0;
                for &(state, call) in states {
                    while applied <= call {
                        let operation = operations
                            .next()
                            .context("a recording has become shorter")??;
                        replay.apply(&operation)?;
                        applied += 1;
                    }
                    let dir = tempfile::tempdir_in(&self.scratch)?;
                    replay
                        .export(state.crash, &dir.path().join("data"))
                        .context("cannot write a crash state")?;
                    if !deliver(state, dir) {
                        return Ok(());
                    }
                }
                if let Some((next, _)) = processes.get(position + 1) {
                    for operation in operations {
                        replay.apply(&operation?)?;
                    }
                    replay.resume(&next.start())?;
                }
            }
        }
        Ok(())
    }
}

pub(super) fn export_one(
    timeline: &Timeline,
    recordings: &Recordings,
    state: State,
) -> anyhow::Result<TempDir> {
    let exporter = Exporter::new(timeline, recordings, vec![state])?;
    let mut exported = None;
    tokio::task::block_in_place(|| exporter.run(|_, dir| exported.replace(dir).is_none()))?;
    exported.context("a crash state was not written")
}
