//! `gauntlet serve`.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use tokio::net::TcpListener;

use super::{runtime, usage};
use crate::conclusion::Conclusion;
use crate::console::outln;
use crate::serve::{RunIndex, serve};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet serve                       every run below runs/
  gauntlet serve nights --port 8080    results that were collected from pipelines

The page lists runs and suites, finds them by words, says how often each scenario violated a guarantee,
and shows two runs side by side, or one while it goes on. It is served on loopback alone.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// A directory with run directories, at any place in it.
    #[arg(value_name = "DIR", default_value = "runs")]
    dir: PathBuf,
    /// The port; without it, a free one.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    let (dir, port) = (args.dir.display(), args.port);
    if !args.dir.is_dir() {
        return Err(usage(format!(
            "{dir} is no directory: name one that has runs, or make a run with gauntlet run steady"
        )));
    }
    if args.dir.join("plan.toml").exists() {
        return Err(usage(format!(
            "{dir} is one run: open its report.html, or name the directory that it lies in"
        )));
    }
    let shelf = RunIndex::new(&args.dir)?;
    runtime()?.block_on(async {
        let bound = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
        let listener = bound.map_err(|error| match error.kind() {
            ErrorKind::AddrInUse => usage(format!(
                "port {port} is taken: give another, or leave --port away"
            )),
            ErrorKind::PermissionDenied => {
                usage(format!("port {port} needs root: give one above 1023"))
            }
            _ => error.into(),
        })?;
        let address = listener.local_addr()?;
        outln!("{dir} is at http://{address}/ until Ctrl-C");
        match serve(shelf, listener).await {}
    })
}
