//! `gauntlet serve`.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use runner::campaign::runtime;
use runner::run::archive;
use runner::system::console::outln;
use runner::system::usage::usage;
use tokio::net::TcpListener;

use crate::cli::conclusion::Conclusion;
use crate::serve::{ARCHIVE_FILES, RunIndex, serve};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet serve                       every run below runs/
  gauntlet serve artifact.zip          the runs of a CI job
  gauntlet serve nights --port 8080    results that were collected from pipelines

The page lists and searches runs and suites, shows how often each scenario violated a guarantee, compares two \
runs side by side, and follows a run in progress. The server listens on loopback only.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Directory or archive to search recursively for run directories.
    #[arg(value_name = "DIR", default_value = "runs")]
    dir: PathBuf,
    /// Port to listen on [default: a free port].
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    let (dir, port) = (args.dir.display(), args.port);
    let extracted = if args.dir.is_file() {
        archive::extract(&args.dir, &ARCHIVE_FILES)?
    } else {
        None
    };
    let root = extracted
        .as_ref()
        .map_or(args.dir.as_path(), |dir| dir.path());
    if !root.is_dir() {
        return Err(usage(format!(
            "{dir} is not a directory or an archive: pass one that contains runs, or create a run with gauntlet run steady"
        )));
    }
    if args.dir.join("plan.toml").exists()
        && !args.dir.join(runner::run::segments::SEGMENTS_DIR).exists()
    {
        return Err(usage(format!(
            "{dir} is one run: open its report.html, or pass its parent directory"
        )));
    }
    let shelf = RunIndex::new(root, dir.to_string())?;
    runtime()?.block_on(async {
        let bound = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
        let listener = bound.map_err(|error| match error.kind() {
            ErrorKind::AddrInUse => usage(format!(
                "port {port} is taken: choose another, or omit --port"
            )),
            ErrorKind::PermissionDenied => {
                usage(format!("port {port} needs root: choose one above 1023"))
            }
            _ => error.into(),
        })?;
        let address = listener.local_addr()?;
        outln!("{dir} is at http://{address}/ until Ctrl-C");
        match serve(shelf, listener).await {}
    })
}
