//! Finds a file or directory that etcd cannot open because of its owner and mode, as after a defragmentation or a restore with `sudo`.
//!
//! etcd creates the directory `member`, so its owner is taken to be etcd's user. If that is root, the owner of a data directory with
//! etcd's own mode is. A copy either keeps all owners or has only one, so it raises no alarm. etcd may also run as root, which opens
//! any file, so the start is never predicted to fail.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use datadir::wal_files;
use reports::inspection::Answer;

use crate::member::InspectedMember;

const ROOT: u32 = 0;
/// The mode with which etcd creates a data directory.
const DATA_DIR_MODE: u32 = 0o700;

#[derive(Clone, Copy, Debug)]
struct Permissions {
    user: u32,
    group: u32,
    mode: u32,
    is_dir: bool,
}

impl Permissions {
    fn of(path: &Path) -> Option<Self> {
        let metadata = path.metadata().ok()?;
        Some(Self {
            user: metadata.uid(),
            group: metadata.gid(),
            mode: metadata.mode() & 0o777,
            is_dir: metadata.is_dir(),
        })
    }

    /// Whether the owner of `dir` can read and write this file, or list, enter and change this directory.
    fn admit_owner_of(self, dir: Self) -> bool {
        let access = if self.is_dir { 0o7 } else { 0o6 };
        let needed = if self.user == dir.user {
            access << 6
        } else if self.group == dir.group {
            access << 3
        } else {
            access
        };
        dir.user == ROOT || self.mode & needed == needed
    }
}

pub(crate) fn check(member: &mut InspectedMember) {
    // Unpacked files have neither their owners nor their modes.
    if member.is_unpacked || !member.is_data_dir() {
        return;
    }
    let Some(layout) = &member.layout else { return };
    let Some(member_dir) = &layout.member_dir else {
        return;
    };
    let Some(own) = Permissions::of(member_dir) else {
        return;
    };
    let (dir, dir_name) = match member_dir.parent().and_then(Permissions::of) {
        Some(data_dir) if own.user == ROOT && data_dir.mode == DATA_DIR_MODE => {
            (data_dir, "the data directory")
        }
        _ => (own, "the directory `member`"),
    };
    let wals = member
        .wal_dir
        .iter()
        .flat_map(|dir| wal_files(dir).unwrap_or_default());
    // etcd may not need the earlier WAL files.
    let last_wal = wals.last().map(|file| file.path);
    let mut files: Vec<(PathBuf, Permissions)> = [member_dir.clone(), member_dir.join("snap")]
        .into_iter()
        .chain(member.wal_dir.clone())
        .chain([layout.database.clone()])
        .chain(last_wal)
        .filter_map(|path| Permissions::of(&path).map(|permissions| (path, permissions)))
        .collect();
    // A copy of `member` is often put into a directory of root, so only one that cannot even be listed counts.
    files.extend(member_dir.parent().and_then(|path| {
        let data_dir = Permissions::of(path)?;
        let writable = Permissions {
            mode: data_dir.mode | 0o222,
            ..data_dir
        };
        (!writable.admit_owner_of(dir)).then(|| (path.to_owned(), data_dir))
    }));
    let Some((path, file)) = find_inaccessible(dir, &files) else {
        return;
    };
    member.locked_out_user = Some(dir.user);
    member.starts(Answer::Unknown).doubt(format_args!(
        "{} is owned by user {} with mode {:04o}, so user {}, who owns {dir_name}, cannot open it. Unless etcd runs as root, it exits with \"permission denied\"",
        path.display(), file.user, file.mode, dir.user
    ));
}

fn find_inaccessible(
    dir: Permissions,
    files: &[(PathBuf, Permissions)],
) -> Option<&(PathBuf, Permissions)> {
    let is_read_only_copy = files
        .iter()
        .all(|(_, file)| file.user == dir.user && (file.is_dir || file.mode & 0o600 == 0o400));
    if is_read_only_copy {
        return None;
    }
    files.iter().find(|(_, file)| !file.admit_owner_of(dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_must_let_the_owner_create_files() {
        let dir = |user, mode| Permissions {
            user,
            group: user,
            mode,
            is_dir: true,
        };
        for (snap, is_admitted) in [
            (dir(7, 0o700), true),
            (dir(ROOT, 0o755), false),
            (dir(ROOT, 0o777), true),
        ] {
            assert_eq!(snap.admit_owner_of(dir(7, 0o700)), is_admitted, "{snap:?}");
        }
    }

    #[test]
    fn only_a_file_that_excludes_the_owner_of_the_directory_is_reported() {
        let of = |user, group, mode| Permissions {
            user,
            group,
            mode,
            is_dir: false,
        };
        let own = of(7, 7, 0o600);
        for (user, database, wal, expected) in [
            (7, own, own, None),
            (7, of(ROOT, ROOT, 0o600), own, Some("db")),
            (7, of(ROOT, ROOT, 0o664), own, Some("db")),
            (7, own, of(8, 7, 0o640), Some("wal")),
            (7, of(7, 7, 0o400), own, Some("db")),
            (7, of(ROOT, 7, 0o660), own, None),
            (7, of(ROOT, ROOT, 0o666), own, None),
            (7, of(7, 7, 0o400), of(7, 7, 0o444), None),
            (ROOT, own, own, None),
        ] {
            let files = [("db".into(), database), ("wal".into(), wal)];
            let found = find_inaccessible(of(user, user, 0o700), &files);
            assert_eq!(
                found.and_then(|(path, _)| path.to_str()),
                expected,
                "{files:?}"
            );
        }
    }
}
