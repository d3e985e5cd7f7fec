//! Reads a run's files from an archive into memory, without extracting anything to disk.

use std::collections::BTreeMap;
use std::io::{self, BufReader, ErrorKind, Read as _};
use std::path::Path;

use checker::history::archive::{
    Entry, EntryKind, FREE_BYTES, HEAD_BYTES, Packing, peek, read_tar, read_zip,
};
use checker::history::{is_tar, open, open_lines};

/// Maximum bytes extracted from an archive.
const EXTRACTED_MAX: u64 = 1 << 30;

/// The error for a truncated archive, from which files may be missing.
#[derive(Debug)]
pub struct TruncatedArchive;

impl std::fmt::Display for TruncatedArchive {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("it is truncated: copy it again, or unpack what is left and pass that")
    }
}

impl std::error::Error for TruncatedArchive {}

#[derive(Debug, Default)]
pub struct Archive {
    dir: Option<String>,
    pub files: BTreeMap<String, Vec<u8>>,
    bytes: u64,
}

impl Archive {
    /// Reads the files with these names, with or without a `.gz` suffix, from a zip or tar archive. A tar archive may
    /// be compressed with gzip, xz or zstd. Returns `None` if the file is not an archive. Fails with [`TruncatedArchive`]
    /// if its end is missing.
    pub fn read(path: &Path, names: &[&str]) -> anyhow::Result<Option<Self>> {
        let mut found = Self::default();
        let take = &mut |entry: Entry<'_>| found.take(entry, names);
        // This rejects unsupported formats by name.
        let contains_tar = || io::Result::Ok(is_tar(&peek(open_lines(path)?, HEAD_BYTES)?.0));
        let file = open(path)?;
        let (head, mut input) = peek(BufReader::new(&file), HEAD_BYTES)?;
        let result = match Packing::detect(&head) {
            Some(Packing::Zip) => read_zip(&file, take),
            Some(Packing::Tar) => read_tar(&mut input, take),
            _ if !contains_tar()? => return Ok(None),
            Some(Packing::Compressed(codec)) => {
                read_tar(&mut codec.decode(input, FREE_BYTES), take)
            }
            _ => return Ok(None),
        };
        match result {
            Ok(()) => Ok(Some(found)),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(TruncatedArchive.into()),
            Err(error) => Err(error.into()),
        }
    }

    /// Keeps a file if `names` contains it or is empty. The only file of a zip archive may have any name. Fails if
    /// matching files are in more than one directory.
    fn take(&mut self, entry: Entry<'_>, names: &[&str]) -> io::Result<()> {
        let reject = |reason: &str| Err(io::Error::other(reason));
        let name = entry.name.to_string_lossy();
        let (dir, file) = name.rsplit_once('/').unwrap_or(("", &name));
        let is_named =
            names.is_empty() || names.contains(&file.strip_suffix(".gz").unwrap_or(file));
        if !(is_named || entry.is_only) || entry.kind == EntryKind::Directory {
            return Ok(());
        }
        if self.dir.get_or_insert_with(|| dir.to_owned()) != dir {
            return reject(
                "it contains more than one run: unpack it and pass the directory of one run",
            );
        }
        if entry.kind == EntryKind::Link {
            return reject(&format!(
                "{file} is a link: unpack it and pass the directory"
            ));
        }
        if entry.size > EXTRACTED_MAX - self.bytes {
            let limit = EXTRACTED_MAX >> 20;
            return reject(&format!(
                "its records exceed {limit} MiB: unpack it and pass the directory"
            ));
        }
        let mut bytes = Vec::with_capacity(entry.size as usize);
        // Only a read beyond the end verifies a zip entry's checksum.
        if entry.content.take(entry.size + 1).read_to_end(&mut bytes)? as u64 != entry.size {
            return reject(&format!("it is damaged: {name} has the wrong size"));
        }
        self.bytes += entry.size;
        self.files.insert(file.to_owned(), bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Write as _};

    use super::*;

    const TEXT: &[u8] = b"name = \"x\"\n";

    #[test]
    fn damaged_or_truncated_archive_gives_bounded_output() {
        let path = std::env::temp_dir().join(format!("gauntlet-archive-{}", std::process::id()));
        let read = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            Archive::read(&path, &["plan.toml"])
        };
        let mut tar = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(TEXT.len() as u64);
        tar.append_data(&mut header, "run/plan.toml", TEXT).unwrap();
        let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
        let options = zip::write::SimpleFileOptions::default();
        zip.start_file("run/plan.toml", options).unwrap();
        zip.write_all(TEXT).unwrap();
        let zip = zip.finish().unwrap().into_inner();
        for whole in [tar.into_inner().unwrap(), zip] {
            let found = read(&whole).unwrap().unwrap();
            assert_eq!(found.files["plan.toml"], TEXT);
            for end in 0..whole.len() {
                if let Ok(Some(found)) = read(&whole[..end]) {
                    assert!(found.files.values().all(|text| text == TEXT), "{end}");
                }
            }
            for byte in 0..whole.len() {
                let mut damaged = whole.clone();
                damaged[byte] ^= 1 << (byte % 8);
                if let Ok(Some(found)) = read(&damaged) {
                    assert!(found.bytes <= whole.len() as u64, "{byte}");
                }
            }
        }
        std::fs::remove_file(&path).unwrap();
    }
}
