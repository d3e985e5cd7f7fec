//! `gauntlet prune`.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use checker::verdict::Verdict;
use clap::Args as ClapArgs;
use runner::judging::read_verdict;
use runner::judging::sealed;
use runner::run::run_dir;
use runner::system::console::outln;
use runner::system::size::parse_size;
use runner::system::usage::usage;

use crate::cli::conclusion::Conclusion;

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet prune --max-size 2GiB
  gauntlet prune --max-size 0 --violated     delete everything

Runs that violated a guarantee, or whose verdict cannot be read, are kept unless --violated is passed, whatever their size. Runs that are still \
in progress, that you renamed, or to which you added files are always kept. Members' data and coverage \
directories belong to the store, and are not searched for added files.";

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// Maximum total size of the run directories, for example 500MiB or 2GiB.
    #[arg(long, value_parser = parse_size)]
    max_size: u64,
    /// Parent directory of the run directories.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    /// Delete runs that violated a guarantee too.
    #[arg(long)]
    violated: bool,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    if !args.out.is_dir() {
        let out = args.out.display();
        return Err(usage(format!("--out {out} is not a directory")));
    }
    let mut runs = Vec::new();
    for scenario in directories(&args.out)? {
        for dir in directories(&scenario)? {
            if run_dir::is_run(&dir) && run_dir::claim(&dir).is_ok() {
                runs.push((runner::cluster::sparse::allocated_bytes(&dir), dir));
            }
        }
    }
    runs.sort_by(|(_, a), (_, b)| a.file_name().cmp(&b.file_name()));
    let mut total: u64 = runs.iter().map(|(bytes, _)| bytes).sum();
    let (mut count, mut freed) = (0, 0);
    for (bytes, dir) in &runs {
        if total <= args.max_size {
            break;
        }
        if !args.violated && may_be_violated(dir) {
            continue;
        }
        if let Some(added) = run_dir::added_file(dir) {
            outln!(
                "a run directory was not deleted, because it contains a file that gauntlet did not write: {}",
                added.display()
            );
            continue;
        }
        std::fs::remove_dir_all(dir).with_context(|| format!("cannot delete {}", dir.display()))?;
        total -= bytes;
        freed += bytes;
        count += 1;
    }
    let (all, freed, left) = (runs.len(), freed >> 20, total >> 20);
    outln!("deleted {count} of {all} runs, the oldest first: {freed} MiB freed, {left} MiB left");
    Ok(Conclusion::DONE)
}

/// Whether a run has a verdict that is a violation or that cannot be read, such as one of a newer release.
fn may_be_violated(dir: &Path) -> bool {
    match read_verdict(dir) {
        Ok(judgement) => {
            judgement.verdict == Verdict::Violated || judgement.broken().next().is_some()
        }
        Err(_) if dir.join("verdict.json").try_exists().unwrap_or(true) => true,
        // An interrupted run has only the verdicts of its sealed segments.
        Err(_) => sealed::kept(dir)
            .iter()
            .any(|(_, segment)| may_be_violated(segment)),
    }
}

/// The subdirectories of `dir`, excluding symbolic links.
fn directories(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            found.push(entry.path());
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_and_added_files_of_segments_keep_a_run() {
        let dir = tempfile::tempdir().unwrap();
        let segment = dir.path().join("segments/000007");
        std::fs::create_dir_all(&segment).unwrap();
        let kept = ["history.jsonl.gz", "verdict.json", "notes.txt"].map(|name| {
            std::fs::write(segment.join(name), "").unwrap();
            (
                may_be_violated(dir.path()),
                run_dir::added_file(dir.path()).is_some(),
            )
        });
        assert_eq!(kept, [(false, false), (true, false), (true, true)]);
    }

    #[test]
    fn a_verdict_that_cannot_be_read_may_be_a_violation() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!may_be_violated(dir.path()));
        std::fs::write(dir.path().join("verdict.json"), r#"{"major":99}"#).unwrap();
        assert!(may_be_violated(dir.path()));
    }
}
