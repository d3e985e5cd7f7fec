//! Collects what members' logs, files and responses prove about their data.

use checker::history::{How, ObservationRecord};

use super::Storage;
use super::damage::Recovery;

impl Storage {
    /// Notes that the member has served a request, which proves that it has used its disk and its peer links.
    pub(crate) async fn mark_served(&self, name: &str) -> anyhow::Result<()> {
        self.host.record_skipped_fsync(name).await?;
        let process = {
            let mut members = self.roster.lock().await;
            let Some(member) = members.get_mut(name) else {
                return Ok(());
            };
            member.mark_served();
            // A learner serves only from its own state, which proves nothing about its files.
            if member.learner {
                return Ok(());
            }
            member.storage.alterations.note_served();
            member
                .running
                .as_ref()
                .map(|running| running.injected.clone())
        };
        if let Some(process) = &process {
            process.forget(How::StartedAfterRemoval);
        }
        self.damages
            .recover(name, Recovery::Served, process.as_deref())
            .await
    }

    /// Records the fatal lines and the effects that were logged since the last call, and the defects of restarted members.
    pub(crate) async fn record_evidence(&self) -> anyhow::Result<()> {
        self.finish_file_checks().await?;
        for name in self.roster.names_where(|_| true).await {
            let mut effects = Vec::new();
            let lines = self.host.take_fatal_lines(&name, &mut effects).await?;
            // The WAL can explain a failed start, also that of a crash state.
            if !lines.is_empty() || self.recordings().is_some() {
                effects.extend(self.effects_in_wal(&name).await?);
            }
            for effect in effects {
                let effect = ObservationRecord::Effect(effect);
                self.recorder.observe(effect).await?;
            }
            if !lines.is_empty() {
                // If a fault explains the lines, the record of the exit says so. Both belong into one segment.
                self.host.runs_on(&name).await?;
            }
            for line in lines {
                let line = ObservationRecord::FatalLog(line);
                self.recorder.observe(line).await?;
            }
        }
        Ok(())
    }
}
