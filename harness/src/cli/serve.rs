//! `gauntlet serve`.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use checker::history::words::printable;
use failpoints::process::Temporary;
use runner::campaign::runtime;
use runner::run::archive;
use runner::system::console::outln;
use runner::system::usage::usage;
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::robustness::{self, Results};
use crate::cli::conclusion::Conclusion;
use crate::serve::{ARCHIVE_FILES, RunIndex, serve};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet serve                       every run below runs/
  gauntlet serve artifact.zip          the runs of a CI job
  gauntlet serve results.zip           a job of etcd's robustness tests
  gauntlet serve nights --port 8080    results that were collected from pipelines

The page lists and searches runs and suites, shows how often each scenario violated a guarantee, compares two \
runs side by side, and follows a run in progress. The server listens on loopback only.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Directory or archive to search recursively for run directories, or else for reports of etcd's robustness tests.
    #[arg(value_name = "DIR", default_value = "runs")]
    dir: PathBuf,
    /// Port to listen on [default: a free port].
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    let (dir, port) = (args.dir.display(), args.port);
    archive::suggest_directory(&args.dir)?;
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
        && !args
            .dir
            .join(runner::judging::sealed::SEGMENTS_DIR)
            .exists()
    {
        return Err(usage(format!(
            "{dir} is one run: open its report.html, or pass its parent directory"
        )));
    }
    let mut shelf = RunIndex::new(root, dir.to_string())?;
    let site = if shelf.is_empty() {
        render_robustness_reports(&args.dir)?
    } else {
        None
    };
    if let Some(site) = &site {
        shelf = RunIndex::new(site.path(), dir.to_string())?;
        shelf.front_page = Some("/index.html");
    }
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

/// Checks the reports of etcd's robustness tests, and returns a directory with their pages. `None` if there are none.
fn render_robustness_reports(path: &Path) -> anyhow::Result<Option<Temporary<TempDir>>> {
    let results = if path.is_file() {
        Results::in_archive(path, Path::new(""))
            .map_err(|error| usage(printable(&format!("{}: {error:#}", path.display()))))?
    } else {
        // A directory that cannot be searched whole may still get runs later.
        Results::in_dir(path).unwrap_or(None)
    };
    let Some(results) = results else {
        return Ok(None);
    };
    let site = Temporary::create(tempfile::tempdir)?;
    robustness::write_site(&results, site.path())?;
    Ok(Some(site))
}
