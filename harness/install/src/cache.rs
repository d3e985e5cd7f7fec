//! Caches installed versions; each is added atomically.
//!
//! ```text
//! <cache>/3.5.1/etcd              the binary
//!               etcdctl           if the source provides it
//!               etcdutl           likewise
//!               install.json      written last: without it the version is not installed
//! <cache>/.lock-3.5.1             held by the process that is installing 3.5.1
//! <cache>/.staging-3.5.1-x7Bq9e/  that process's partial installation
//! ```

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{io, thread};

use failpoints::process::Temporary;
use semver::Version;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::error::IoContext;
use crate::{InstallError, Installed, Source, probe};

const SCHEMA: u32 = 1;
const MANIFEST: &str = "install.json";
const STAGING: &str = ".staging-";
const LOCK: &str = ".lock-";
/// How long to wait for another process's installation: longer than the timeouts of all sources combined.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, Serialize, Deserialize)]
struct Manifest {
    schema: u32,
    version: Version,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    from: Option<Source>,
    source: String,
    sha256: String,
    installed_at: u64,
}

pub(crate) struct Cache<'a> {
    root: &'a Path,
}

pub(crate) struct InstallLock {
    _held: File,
}

pub(crate) struct Staging {
    dir: Temporary<TempDir>,
}

impl<'a> Cache<'a> {
    pub(crate) fn new(root: &'a Path) -> Self {
        Self { root }
    }

    /// Looks up a version in the cache without reading the binary. Returns `None` if it is missing or incomplete.
    pub(crate) fn find(&self, version: &Version) -> Option<Installed> {
        let dir = self.root.join(version.to_string());
        let manifest: Manifest =
            serde_json::from_slice(&fs::read(dir.join(MANIFEST)).ok()?).ok()?;
        let binary = dir.join("etcd");
        let complete =
            manifest.schema == SCHEMA && manifest.version == *version && probe::executable(&binary);
        complete.then(|| Installed {
            version: manifest.version,
            etcdctl: probe::etcdctl_beside(&binary),
            binary,
            sha256: manifest.sha256,
            from: manifest.from,
            // Earlier releases stored a mirror's password.
            source: crate::http::without_credentials(&manifest.source),
            installed_at: manifest.installed_at,
        })
    }

    /// Like [`find`](Self::find), but also verifies the binary's checksum.
    pub(crate) fn find_intact(
        &self,
        version: &Version,
        progress: &mut dyn FnMut(&str),
    ) -> Result<Option<Installed>, InstallError> {
        let Some(found) = self.find(version) else {
            return Ok(None);
        };
        if probe::sha256_of(&found.binary)? == found.sha256 {
            return Ok(Some(found));
        }
        progress(&format!(
            "etcd {version}: {} has changed since it was installed; installing it again",
            found.binary.display()
        ));
        Ok(None)
    }

    pub(crate) fn installed(&self) -> Result<Vec<Installed>, InstallError> {
        let mut found: Vec<Installed> = self
            .names()?
            .iter()
            .filter_map(|name| self.find(&Version::parse(name).ok()?))
            .collect();
        found.sort_by(|a, b| a.version.cmp(&b.version));
        Ok(found)
    }

    /// Removes the leftovers of interrupted installations. Installations in progress hold their lock and are skipped.
    /// Anything that cannot be removed now is left for the next sweep.
    pub(crate) fn sweep(&self) -> Result<(), InstallError> {
        for name in self.names()? {
            let Some(version) = staged_version(&name) else {
                continue;
            };
            if let Some(lock) = self.try_lock(&version)? {
                self.sweep_version(&lock, &version)?;
            }
        }
        Ok(())
    }

    pub(crate) fn sweep_version(
        &self,
        _: &InstallLock,
        version: &Version,
    ) -> Result<(), InstallError> {
        for name in self.names()? {
            if staged_version(&name).as_ref() == Some(version) {
                let _ = fs::remove_dir_all(self.root.join(name));
            }
        }
        Ok(())
    }

    /// Waits for the installation lock of `version`.
    pub(crate) fn lock(
        &self,
        version: &Version,
        progress: &mut dyn FnMut(&str),
    ) -> Result<InstallLock, InstallError> {
        fs::create_dir_all(self.root).io_context("create", self.root)?;
        let started = Instant::now();
        let mut announced = false;
        loop {
            if let Some(lock) = self.try_lock(version)? {
                return Ok(lock);
            }
            if !announced {
                progress(&format!(
                    "etcd {version}: another process is installing it; waiting"
                ));
                announced = true;
            }
            if started.elapsed() > LOCK_TIMEOUT {
                return Err(InstallError::Busy {
                    version: version.clone(),
                    lock: self.lock_path(version),
                    waited_s: LOCK_TIMEOUT.as_secs(),
                });
            }
            thread::sleep(Duration::from_millis(100));
        }
    }

    fn try_lock(&self, version: &Version) -> Result<Option<InstallLock>, InstallError> {
        let path = self.lock_path(version);
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)
            .io_context("open the lock file", &path)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(InstallLock { _held: file })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error).io_context("lock", path),
        }
    }

    pub(crate) fn stage(
        &self,
        _: &InstallLock,
        version: &Version,
    ) -> Result<Staging, InstallError> {
        let prefix = format!("{STAGING}{version}-");
        let dir = Temporary::create(|| TempDir::with_prefix_in(prefix, self.root))
            .io_context("create a directory in", self.root)?;
        Ok(Staging { dir })
    }

    /// Atomically turns the staged files into the installed version.
    pub(crate) fn publish(
        &self,
        staging: Staging,
        version: &Version,
        from: Source,
        source: String,
    ) -> Result<Installed, InstallError> {
        let tree = staging.tree();
        let manifest = Manifest {
            schema: SCHEMA,
            version: version.clone(),
            from: Some(from),
            source,
            sha256: probe::sha256_of(&tree.join("etcd"))?,
            installed_at: SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, |since| since.as_secs()),
        };
        let path = tree.join(MANIFEST);
        let text = serde_json::to_string_pretty(&manifest)
            .map_err(io::Error::from)
            .io_context("write", &path)?;
        fs::write(&path, text + "\n").io_context("write", path)?;
        for name in ["etcd", "etcdctl", "etcdutl", MANIFEST] {
            let file = tree.join(name);
            if file.exists() {
                sync(&file)?;
            }
        }
        sync(&tree)?;
        let home = self.root.join(version.to_string());
        if home.symlink_metadata().is_ok() {
            let aside = staging.dir.path().join("replaced");
            fs::rename(&home, &aside).io_context("move aside", &home)?;
        }
        fs::rename(&tree, &home).io_context("create", &home)?;
        sync(self.root)?;
        self.find(version)
            .ok_or_else(|| io::Error::other("it disappeared right after it was written"))
            .io_context("find", home)
    }

    fn lock_path(&self, version: &Version) -> PathBuf {
        self.root.join(format!("{LOCK}{version}"))
    }

    fn names(&self) -> Result<Vec<String>, InstallError> {
        let entries = match fs::read_dir(self.root) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error).io_context("read", self.root),
        };
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        names
            .collect::<io::Result<_>>()
            .io_context("read", self.root)
    }
}

impl Staging {
    /// The staging directory into which an installation source puts `etcd` and, if available, `etcdctl` and `etcdutl`.
    pub(crate) fn tree(&self) -> PathBuf {
        self.dir.path().join("tree")
    }

    /// The directory for a source's downloads and other temporary files.
    pub(crate) fn scratch(&self) -> PathBuf {
        self.dir.path().join("scratch")
    }

    /// Empties the staging directories (`tree` and `scratch`) before the next installation source is tried.
    pub(crate) fn clear(&self) -> Result<(), InstallError> {
        for dir in [self.tree(), self.scratch()] {
            if dir.exists() {
                fs::remove_dir_all(&dir).io_context("empty", &dir)?;
            }
            fs::create_dir(&dir).io_context("create", &dir)?;
        }
        Ok(())
    }

    pub(crate) fn make_executable(&self) -> Result<(), InstallError> {
        for name in ["etcd", "etcdctl", "etcdutl"] {
            let file = self.tree().join(name);
            if file.exists() {
                fs::set_permissions(&file, Permissions::from_mode(0o755))
                    .io_context("make executable", file)?;
            }
        }
        Ok(())
    }
}

fn staged_version(name: &str) -> Option<Version> {
    let (version, _random) = name.strip_prefix(STAGING)?.rsplit_once('-')?;
    Version::parse(version).ok()
}

fn sync(path: &Path) -> Result<(), InstallError> {
    File::open(path)
        .and_then(|file| file.sync_all())
        .io_context("flush to disk", path)
}
