//! Installs the programs under test, and runs gauntlet as on a plain or a hostile machine.
//!
//! A machine is plain, has no root, has a small tmpfs as `TMPDIR`, or has two busy threads for a run's first 10 s. The
//! first two kinds are healthy.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::BINARY_VARIABLE;

const NOBODY: u32 = 65534;

const BUSY_THREADS: usize = 2;
const BUSY_TIME_MAX: Duration = Duration::from_secs(10);

/// Sizes of a small `TMPDIR`, in MiB. etcd preallocates WAL files of 61 MiB, so each runs out at another point.
const SMALL_SIZES: [u64; 4] = [2, 30, 100, 160];

/// Ends a run that hangs.
const TIME_LIMIT: &str = "5m";

/// A temporary directory that every user can read.
pub(super) fn public_dir(name: &str) -> TempDir {
    let dir = TempDir::with_prefix(format!("pairs-{name}-")).unwrap();
    std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o755)).unwrap();
    dir
}

fn stdout_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Copies of gauntlet and of etcd's releases. The originals may be in a home directory that only root can enter.
pub(crate) struct Installation(TempDir);

impl Installation {
    pub(crate) fn new(releases: &BTreeSet<&str>) -> Self {
        let gauntlet =
            &std::env::var(BINARY_VARIABLE).unwrap_or(env!("CARGO_BIN_EXE_gauntlet").into());
        let installation = Self(public_dir("programs"));
        std::fs::copy(gauntlet, installation.gauntlet()).unwrap();
        std::fs::create_dir_all(installation.releases()).unwrap();
        for release in releases {
            stdout_of(Command::new(gauntlet).args(["etcd", "install", release]));
            let etcd = stdout_of(Command::new(gauntlet).args(["etcd", "path", release]));
            let dir = Path::new(etcd.trim_end()).parent().unwrap();
            stdout_of(
                Command::new("cp")
                    .arg("-a")
                    .arg(dir)
                    .arg(installation.releases()),
            );
        }
        stdout_of(
            Command::new("cc")
                .args([
                    "-std=c23",
                    "-shared",
                    "-fPIC",
                    "tests/real/pairs/sync.c",
                    "-o",
                ])
                .arg(installation.sync_library())
                .current_dir(env!("CARGO_MANIFEST_DIR")),
        );
        stdout_of(
            Command::new("chmod")
                .args(["-R", "a+rX"])
                .arg(installation.0.path()),
        );
        installation
    }

    pub(crate) fn gauntlet(&self) -> PathBuf {
        self.0.path().join("gauntlet")
    }

    pub(super) fn sync_library(&self) -> PathBuf {
        self.0.path().join("sync.so")
    }

    pub(crate) fn etcd(&self, release: &str) -> PathBuf {
        self.releases().join(release).join("etcd")
    }

    pub(crate) fn cache(&self) -> PathBuf {
        self.0.path().join("cache")
    }

    fn releases(&self) -> PathBuf {
        self.cache().join("gauntlet/etcd")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Machine {
    Plain,
    NoRoot,
    /// `TMPDIR` is a small tmpfs, in a private mount namespace.
    LittleSpace,
    Busy,
}

impl Machine {
    pub(super) const ALL: [Self; 4] = [Self::Plain, Self::NoRoot, Self::LittleSpace, Self::Busy];

    /// Whether the machine gives a run no reason to be inconclusive.
    pub(super) fn is_healthy(self) -> bool {
        matches!(self, Self::Plain | Self::NoRoot)
    }

    /// A command that runs gauntlet in `dir`. Pass it to [`Self::output`].
    pub(super) fn command(self, installation: &Installation, dir: &Path, seed: u64) -> Command {
        let mut command = Command::new("timeout");
        command.args(["--foreground", "--kill-after=10s", TIME_LIMIT]);
        match self {
            Self::Plain | Self::Busy => {}
            Self::NoRoot => {
                std::os::unix::fs::chown(dir, Some(NOBODY), Some(NOBODY)).unwrap();
                command.uid(NOBODY).gid(NOBODY).env("HOME", dir);
            }
            Self::LittleSpace => {
                let size = SMALL_SIZES[seed as usize % SMALL_SIZES.len()];
                let script = format!(
                    r#"mkdir tmp && mount -t tmpfs -o size={size}m tmpfs tmp && exec "$@""#
                );
                command
                    .args(["unshare", "--mount", "sh", "-c", &script, "sh"])
                    .env("TMPDIR", dir.join("tmp"));
            }
        }
        command
            .arg(installation.gauntlet())
            .env("XDG_CACHE_HOME", installation.cache())
            .current_dir(dir);
        command
    }

    pub(super) fn output(self, command: &mut Command) -> Output {
        let start = Instant::now();
        let output = OnceLock::new();
        std::thread::scope(|scope| {
            if self == Self::Busy {
                for _ in 0..BUSY_THREADS {
                    scope.spawn(|| {
                        while output.get().is_none() && start.elapsed() < BUSY_TIME_MAX {
                            std::hint::spin_loop();
                        }
                    });
                }
            }
            output.set(command.output().unwrap()).unwrap();
        });
        output.into_inner().unwrap()
    }
}
