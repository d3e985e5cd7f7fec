//! Keeps generated requests that may harm other people's clusters out of a job's output, which may be published.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use checker::history::words::{and, printable};
use checker::verdict::{Exit, Guarantee};
use failpoints::process::Temporary;
use reports::Story;
use tempfile::TempDir;
use walkdir::WalkDir;

use super::PreparedRun;
use crate::judging;
use crate::run::progress::Progress;
use crate::run::{Outcome, Reporting};

/// Two directories outside a job's output, which only the user can read.
#[derive(Debug)]
pub struct PrivateDirs {
    scratch: Temporary<TempDir>,
    kept: PathBuf,
}

impl PrivateDirs {
    pub fn create() -> anyhow::Result<Self> {
        let create = |prefix| {
            let mut builder = tempfile::Builder::new();
            builder
                .prefix(prefix)
                .permissions(Permissions::from_mode(0o700))
                .tempdir()
        };
        let both = || -> io::Result<Self> {
            Ok(Self {
                scratch: Temporary::create(|| create("gauntlet-requests-"))?,
                kept: create("gauntlet-withheld-")?.keep(),
            })
        };
        both().context("cannot create a private directory: set TMPDIR to a writable directory")
    }

    /// The directory for runs that are in progress. It is deleted with this value.
    pub fn scratch(&self) -> &Path {
        self.scratch.path()
    }

    /// The directory for withheld findings. It stays unless it is empty.
    pub fn kept(&self) -> &Path {
        &self.kept
    }
}

impl Drop for PrivateDirs {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.kept);
    }
}

/// Says why the requests in `dir` are not in a job's output, and how to get them.
pub fn explain(dir: &Path) -> String {
    format!(
        "The requests are withheld, since they may harm other people's clusters. They are in {} on the job's machine, and are sent to \
         --upload. With --private-out, they are in the job's output.",
        printable(&dir.to_string_lossy())
    )
}

/// Whether a run with these violated guarantees crashed or hung a member.
pub fn has_lost_member(broken: impl IntoIterator<Item = Guarantee>) -> bool {
    let mut broken = broken.into_iter();
    broken.any(|guarantee| matches!(guarantee, Guarantee::ProcessStaysUp | Guarantee::Live))
}

impl PreparedRun {
    /// Makes a job's run of generated requests in the private directory. Unless it passes, moves it to the job's output
    /// or, if its requests may crash or enter a cluster, to the withheld runs.
    pub(super) fn execute_privately(mut self, private: &PrivateDirs) -> anyhow::Result<Outcome> {
        let out = std::mem::replace(&mut self.options.out, private.scratch().to_owned());
        let mut outcome = self.execute(&Progress::new("", true), Reporting::UnlessPassed)?;
        if outcome.exit() == Exit::Holds {
            return Ok(outcome);
        }
        let Some(dir) = outcome.dir.clone() else {
            return Ok(outcome);
        };
        // Some known bugs are undisclosed.
        let is_harmful = has_lost_member(outcome.broken.iter().copied())
            || outcome.broken.contains(&Guarantee::Permitted)
            || !outcome.known.is_empty();
        let root = if is_harmful { private.kept() } else { &out };
        let moved = root.join(dir.strip_prefix(private.scratch())?);
        move_dir(&dir, &moved)?;
        // The report and its commands name the directory.
        let (_, mut story) = judging::judge_and_write(&moved, self.options.typed)?;
        if is_harmful {
            story = without_requests(story, &outcome.broken, &moved);
            outcome.sentence.clone_from(&story.sentence);
        }
        outcome.story = Some(story);
        outcome.dir = Some(moved);
        Ok(outcome)
    }
}

/// The part of a story that quotes no request and no log line.
fn without_requests(story: Story, broken: &[Guarantee], dir: &Path) -> Story {
    let names = broken.iter().map(|guarantee| format!("`{guarantee}`"));
    Story {
        verdict: story.verdict,
        exit: story.exit,
        scenario: story.scenario,
        store: story.store,
        sentence: format!(
            "Generated requests violated {}. {}",
            and(names),
            explain(dir)
        ),
        bugs: story.bugs,
        command: story.command,
        ..Story::default()
    }
}

/// Moves a directory, also to another file system.
pub fn move_dir(from: &Path, to: &Path) -> io::Result<()> {
    if let Some(parent) = to.parent() {
        fs::create_dir_all(parent)?;
    }
    link_all(from, to)?;
    fs::remove_dir_all(from)
}

/// Copies a directory, using hard links if possible: several findings can share one run.
pub fn link_all(from: &Path, to: &Path) -> io::Result<()> {
    for entry in WalkDir::new(from) {
        let entry = entry?;
        let from = entry.path();
        let to = to.join(entry.relative_path());
        if entry.file_type().is_dir() {
            fs::create_dir(to)?;
        } else {
            fs::hard_link(from, &to).or_else(|_| fs::copy(from, &to).map(drop))?;
        }
    }
    Ok(())
}
