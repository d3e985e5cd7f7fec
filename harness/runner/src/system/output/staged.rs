//! A file that gets its name only when it is complete.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use failpoints::process::Temporary;
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag};
use tempfile::{Builder, NamedTempFile, TempPath};

pub const PREFIX: &str = ".part-";
const DESCRIPTORS: &str = "/proc/self/fd";

pub(super) struct StagedFile {
    pub(super) file: File,
    /// The temporary name. `None` if the file system supports unnamed files, which leave nothing behind even after
    /// SIGKILL.
    name: Option<Temporary<NamedTempFile>>,
}

impl StagedFile {
    /// Creates the file in the directory of `path`. The umask applies to `mode`.
    pub(super) fn beside(path: &Path, mode: u32) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).mode(mode);
        options.custom_flags(OFlag::O_TMPFILE.bits());
        if Path::new(DESCRIPTORS).is_dir()
            && let Ok(file) = options.open(parent(path))
        {
            return Ok(Self { file, name: None });
        }
        let mut builder = Builder::new();
        builder
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(mode));
        let name = Temporary::create(|| builder.tempfile_in(parent(path)))?;
        let file = name.as_file().try_clone()?;
        let name = Some(name);
        Ok(Self { file, name })
    }

    /// Gives the file its name. Without `replace`, fails if the name is taken.
    pub(super) fn publish(self, path: &Path, replace: bool) -> io::Result<()> {
        let name = match self.name {
            Some(name) => name.into_inner().into_temp_path(),
            None => name_unnamed(&self.file, parent(path))?,
        };
        if replace {
            Ok(name.persist(path)?)
        } else {
            Ok(name.persist_noclobber(path)?)
        }
    }
}

/// Links an unnamed file into `dir` under a temporary name, because `linkat` cannot replace a file.
fn name_unnamed(file: &File, dir: &Path) -> io::Result<TempPath> {
    let source = Path::new(DESCRIPTORS).join(file.as_raw_fd().to_string());
    let follow = AtFlags::AT_SYMLINK_FOLLOW;
    let link = |name: &Path| {
        Ok(nix::unistd::linkat(
            AT_FDCWD, &source, AT_FDCWD, name, follow,
        )?)
    };
    let linked = Builder::new().prefix(PREFIX).make_in(dir, link);
    linked.map(NamedTempFile::into_temp_path)
}

pub(super) fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    /// A process that is killed while it writes therefore leaves no partial result.
    #[test]
    fn a_file_gets_its_name_only_when_it_is_published() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new.db");
        let mut staged = StagedFile::beside(&path, 0o600).unwrap();
        staged.file.write_all(b"data").unwrap();
        assert!(!path.exists());
        staged.publish(&path, false).unwrap();
        assert_eq!(std::fs::read(path).unwrap(), b"data");
    }
}
