//! The arguments that `reproduce`, `shrink` and `bisect` share.

use std::path::PathBuf;

use clap::Args;
use runner::system::usage::usage;
use search::triage::original::Original;
use search::triage::rerun::Rerun;

/// The plan to rerun, and what it may execute.
#[derive(Debug, Args)]
pub(super) struct RerunArgs {
    /// The run to repeat: a job's output directory, a run directory, an archive of either (.zip, .tar, .tar.gz, .tar.xz,
    /// .tar.zst), a plan.toml, or a report.html.
    #[arg(value_name = "RUN")]
    path: PathBuf,
    /// Use this store, whatever its checksum or version, instead of the one that the plan is pinned to.
    #[arg(long)]
    store: Option<String>,
    /// Continue even if the store's binary differs from the one that the plan is pinned to.
    #[arg(long)]
    anyway: bool,
    #[command(flatten)]
    stored: StoredRunArgs,
    /// Parent directory for run directories.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
}

/// Which run of an artifact to repeat, and what it may execute besides the store.
#[derive(Debug, Args)]
pub(super) struct StoredRunArgs {
    /// Which of several failed runs to repeat: a scenario or a run directory [default: the latest new failure].
    #[arg(long, value_name = "NAME")]
    pub(super) run: Option<String>,
    /// Allow the plan to use this exact command, path, variable or flag (etcd releases are always allowed). Repeatable.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub(super) allow_command: Vec<String>,
}

impl RerunArgs {
    pub(super) fn load(&self) -> anyhow::Result<Option<Original>> {
        if !self.path.exists()
            && let Some(hint) = super::hints::for_stored_run(&self.path.to_string_lossy())
        {
            return Err(usage(hint));
        }
        self.rerun().load(self.stored.run.as_deref())
    }

    pub(super) fn rerun(&self) -> Rerun<'_> {
        Rerun {
            path: &self.path,
            store: self.store.as_ref(),
            anyway: self.anyway,
            allowed: &self.stored.allow_command,
            out: &self.out,
        }
    }
}
