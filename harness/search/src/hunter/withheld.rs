//! Decides which findings stay out of a job's output, which may be published, and describes them without their requests.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use checker::history::words::printable;
use checker::verdict::Guarantee;
use failpoints::process::Temporary;
use runner::judging;
use tempfile::TempDir;

use crate::hunter::find::{HuntFinding, Reproducer};
use crate::hunter::finds::{StoredFinding, link_all};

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
        "The requests are withheld, since they may crash other people's clusters. They are in {} on the job's machine, and are sent to \
         --upload. With --private-out, they are in the job's output.",
        printable(&dir.to_string_lossy())
    )
}

/// The directory for the withheld findings of one hunt.
pub(crate) struct WithheldFindings {
    pub(crate) dir: PathBuf,
    pub(crate) first_seed: u64,
}

impl WithheldFindings {
    /// The page that stands in for a finding.
    pub(crate) fn page(&self, finding: &HuntFinding) -> String {
        format!(
            "# A finding whose requests are withheld\n\n    {}\n\nEffect: {}.\n\n{} To search for them on your own machine:\n\n\
             ```sh\ngauntlet hunt --store BUILD --seed {} --allow-known\n```\n",
            printable(&finding.title),
            finding.cost(),
            explain(&self.dir.join(&finding.name)),
            self.first_seed
        )
    }
}

/// Moves a directory, also to another file system.
pub(crate) fn move_dir(from: &Path, to: &Path) -> io::Result<()> {
    if let Some(parent) = to.parent() {
        fs::create_dir_all(parent)?;
    }
    link_all(from, to)?;
    fs::remove_dir_all(from)
}

/// Whether a finding is of a known bug, some of which are undisclosed, or has requests that crash or hang a member.
pub(crate) fn must_withhold(entry: &StoredFinding, run: &Path) -> bool {
    let finding = &entry.finding;
    if finding.known.is_some() {
        return true;
    }
    if matches!(entry.repro, Reproducer::Scenario(_)) {
        return false;
    }
    let mut failures = finding.also.iter().chain([&finding.failure]);
    if failures.any(|failure| failure.is_crash() || failure.is_hang()) {
        return true;
    }
    // The session of a wrong response can have gone on to a crash.
    run.exists()
        && judging::judgement(run).map_or(true, |judgement| {
            let mut broken = judgement.broken();
            broken.any(|guarantee| matches!(guarantee, Guarantee::ProcessStaysUp | Guarantee::Live))
        })
}
