//! A file that gets its name only when it is complete.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use failpoints::process::Temporary;
use tempfile::{Builder, NamedTempFile};

pub const PREFIX: &str = ".part-";

pub(super) struct StagedFile(Temporary<NamedTempFile>);

impl StagedFile {
    /// Creates the file in the directory of `path`. The umask applies to `mode`.
    pub(super) fn beside(path: &Path, mode: u32) -> io::Result<Self> {
        let mut builder = Builder::new();
        builder
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(mode));
        Temporary::create(|| builder.tempfile_in(parent(path))).map(Self)
    }

    pub(super) fn file(&self) -> &File {
        self.0.as_file()
    }

    /// Gives the file its name. Without `replace`, fails if the name is taken.
    pub(super) fn publish(self, path: &Path, replace: bool) -> io::Result<()> {
        let name = self.0.into_inner().into_temp_path();
        if replace {
            Ok(name.persist(path)?)
        } else {
            Ok(name.persist_noclobber(path)?)
        }
    }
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
        let staged = StagedFile::beside(&path, 0o600).unwrap();
        staged.file().write_all(b"data").unwrap();
        assert!(!path.exists());
        staged.publish(&path, false).unwrap();
        assert_eq!(std::fs::read(path).unwrap(), b"data");
    }
}
