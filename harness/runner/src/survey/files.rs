//! Lists the names and modes of a member's data files.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use walkdir::WalkDir;

use super::facts::Values;

/// The mode of every file and directory below `dir`. A name's index becomes `*`, as in `member/wal/*.wal`. If
/// the files of one pattern have different modes, all are listed.
pub(super) fn list(dir: &Path) -> Values {
    let mut modes = BTreeMap::<_, BTreeSet<_>>::new();
    for entry in WalkDir::new(dir).min_depth(1).into_iter().flatten() {
        // The member may have removed the file meanwhile.
        let Ok(metadata) = entry.path().symlink_metadata() else {
            continue;
        };
        let names = entry.relative_path().iter();
        let names: Vec<_> = names.map(|name| pattern(&name.to_string_lossy())).collect();
        let mode = format!("{:04o}", metadata.permissions().mode() & 0o7777);
        let id = format!("file:{}:mode", names.join("/"));
        modes.entry(id).or_default().insert(mode);
    }
    let join = |(id, modes)| (id, Vec::from_iter(modes).join(", "));
    modes.into_iter().map(join).collect()
}

fn pattern(name: &str) -> String {
    let parts = name.split('.').map(|part| {
        if part.contains(|c: char| c.is_ascii_digit()) {
            "*"
        } else {
            part
        }
    });
    Vec::from_iter(parts).join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbered_files_share_a_name_and_no_mode_hides_another() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("wal")).unwrap();
        for (name, mode) in [
            ("wal/00-0a.wal", 0o700),
            ("wal/01-ff.wal", 0o666),
            ("wal/02-ff.wal", 0o700),
        ] {
            let file = std::fs::File::create(dir.path().join(name)).unwrap();
            file.set_permissions(std::fs::Permissions::from_mode(mode))
                .unwrap();
        }
        let values = list(dir.path());
        assert_eq!(
            (values.len(), values["file:wal/*.wal:mode"].as_str()),
            (2, "0666, 0700")
        );
    }
}
