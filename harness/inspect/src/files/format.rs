//! Recognises files by their first bytes and their names.

use std::io::{self, Read};
use std::path::Path;

use checker::history::archive::{HEAD_BYTES, Packing, peek};

const BOLT_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
const PACKED_EXTENSIONS: [&str; 7] = ["gz", "tar", "tgz", "txz", "xz", "zip", "zst"];

pub(super) const SQLITE: &str =
    "this is a SQLite datastore, as used by single-server k3s, not an etcd database";
pub(super) const UNRECOGNISED: &str =
    "it is named like a backup, but is not an etcd database or an archive";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Bolt,
    /// A file that is named like a backup, but is empty or starts with zeros.
    BlankBackup,
    /// A file that is named like a backup, but whose content is in no known format.
    UnrecognisedBackup,
    Packed(Packing),
    Sqlite,
    Other,
}

pub(super) fn unsupported(name: &str) -> String {
    format!(
        "it is in {name} format, which gauntlet does not read; unpack it first, or pipe its content into `gauntlet inspect -`"
    )
}

pub(super) fn read_head(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    Ok(peek(input, HEAD_BYTES)?.0)
}

impl Format {
    pub(super) fn of(path: &Path, head: &[u8]) -> Self {
        // zstd may copy a database's magic number to the offset that it has in a database.
        if let Some(packing) = Packing::detect(head) {
            Self::Packed(packing)
        } else if head.get(16..20) == Some(&BOLT_MAGIC) {
            Self::Bolt
        } else if head.starts_with(b"SQLite format") {
            Self::Sqlite
        } else {
            Self::by_name(path, head.iter().all(|byte| *byte == 0))
        }
    }

    fn by_name(path: &Path, is_blank: bool) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let (stem, extension) = name.rsplit_once('.').unwrap_or((&name, ""));
        let is_packed = PACKED_EXTENSIONS.contains(&extension);
        let plain = if is_packed || extension == "part" {
            stem
        } else {
            &name
        };
        // k3s and RKE2 give their backups no extension.
        let is_backup = (plain.ends_with(".db") && plain != "Thumbs.db")
            || ["etcd-snapshot-", "on-demand-"]
                .iter()
                .any(|prefix| plain.starts_with(prefix));
        if is_backup && is_blank {
            Self::BlankBackup
        } else if is_backup || (is_packed && is_blank) {
            Self::UnrecognisedBackup
        } else {
            Self::Other
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compressed_database_with_its_magic_number_in_place_is_compressed() {
        let head = [&[0x28, 0xb5, 0x2f, 0xfd][..], &[0; 12], &BOLT_MAGIC].concat();
        assert!(matches!(
            Format::of(Path::new("backup"), &head),
            Format::Packed(_)
        ));
    }
}
