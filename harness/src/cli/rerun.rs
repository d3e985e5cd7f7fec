//! The arguments that `reproduce` and `shrink` share.

use std::path::PathBuf;

use clap::Args;
use triage::rerun::Rerun;

/// The plan to rerun, and what it may execute.
#[derive(Debug, Args)]
pub(super) struct RerunArgs {
    /// The run to repeat: a run directory, an archive of one (.zip, .tar, .tar.gz, .tar.xz, .tar.zst), a plan.toml, or a report.html.
    #[arg(value_name = "RUN")]
    path: PathBuf,
    /// Use this store instead of the one that the plan is pinned to.
    #[arg(long)]
    store: Option<String>,
    /// Continue even if the store's binary differs from the one that the plan is pinned to.
    #[arg(long)]
    anyway: bool,
    /// Allow the plan to use this exact command, path, variable or flag (etcd releases are always allowed). Repeatable.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    allow_command: Vec<String>,
    /// Parent directory for run directories.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
}

impl RerunArgs {
    pub(super) fn rerun(&self) -> Rerun<'_> {
        Rerun {
            path: &self.path,
            store: self.store.as_ref(),
            anyway: self.anyway,
            allowed: &self.allow_command,
            out: &self.out,
        }
    }
}
