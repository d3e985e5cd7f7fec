//! Reads archives in memory, without extracting anything to disk.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Cursor, Read, Seek as _, SeekFrom};
use std::path::Path;

use anyhow::Context as _;
use checker::history::{is_tar, open, plain, truncated_at};
use tar::EntryType;
use zip::ZipArchive;
use zip::result::ZipError;

/// Maximum bytes extracted from an archive, and maximum length of an entry's name.
const EXTRACTED_MAX: u64 = 1 << 30;
const NAME_MAX: u64 = 1 << 16;
const HEADER: u64 = 512;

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
    /// be compressed with gzip or xz. Returns `None` if the file is not an archive. Fails with [`TruncatedArchive`]
    /// if its end is missing.
    pub fn read(path: &Path, names: &[&str]) -> anyhow::Result<Option<Self>> {
        let mut found = Self::default();
        let mut file = open(path)?;
        let mut start = Vec::new();
        (&file).take(4).read_to_end(&mut start)?;
        file.seek(SeekFrom::Start(0))?;
        if start == b"PK\x03\x04" {
            let mut archive = match ZipArchive::new(BufReader::new(file)) {
                // The end of central directory record is the last part of the file.
                Err(ZipError::InvalidArchive(why)) if why.contains("EOCD") => {
                    return Err(TruncatedArchive.into());
                }
                archive => archive?,
            };
            // A single file may have any name.
            let names = if archive.len() == 1 { &[] } else { names };
            for index in 0..archive.len() {
                let entry = archive.by_index(index)?;
                let name = entry.name()?.into_owned();
                let size = entry.size();
                found.take(&name, size, entry, names)?;
            }
            return Ok(Some(found));
        }
        let mut content = plain(BufReader::new(file))?;
        let mut header = Vec::new();
        content.by_ref().take(HEADER).read_to_end(&mut header)?;
        if !is_tar(&header) {
            return Ok(None);
        }
        let mut content = Cursor::new(header).chain(content);
        let taken = found.take_tar(&mut content, names);
        // A tar archive ends with two blocks of zeros, and reading stops after the first.
        if content.fill_buf()?.is_empty() {
            return Err(TruncatedArchive.into());
        }
        taken?;
        if truncated_at(BufReader::new(open(path)?))?.is_some() {
            return Err(TruncatedArchive.into());
        }
        Ok(Some(found))
    }

    /// Reads entries in raw mode, because the tar crate would load a name of any length into memory.
    fn take_tar(&mut self, content: impl BufRead, names: &[&str]) -> anyhow::Result<()> {
        let mut archive = tar::Archive::new(content);
        let mut long = None;
        for entry in archive.entries()?.raw(true) {
            let mut entry = entry.context("it is damaged or truncated")?;
            let mut name = Vec::new();
            match entry.header().entry_type() {
                EntryType::GNULongName => {
                    entry.take(NAME_MAX).read_to_end(&mut name)?;
                    name.retain(|byte| *byte != 0);
                    long = Some(name);
                }
                EntryType::XHeader => {
                    entry.take(NAME_MAX).read_to_end(&mut name)?;
                    let mut fields = tar::PaxExtensions::new(&name).flatten();
                    let path = fields.find(|field| field.key_bytes() == b"path");
                    long = path.map(|path| path.value_bytes().to_vec());
                }
                _ => {
                    let name = long
                        .take()
                        .unwrap_or_else(|| entry.path_bytes().into_owned());
                    let size = entry.size();
                    self.take(&String::from_utf8_lossy(&name), size, &mut entry, names)?;
                }
            }
        }
        Ok(())
    }

    /// Keeps a file if `names` contains it or is empty. Fails if matching files are in more than one directory.
    fn take(
        &mut self,
        name: &str,
        size: u64,
        content: impl Read,
        names: &[&str],
    ) -> anyhow::Result<()> {
        let (dir, file) = name.rsplit_once('/').unwrap_or(("", name));
        if !names.is_empty() && !names.contains(&file.strip_suffix(".gz").unwrap_or(file)) {
            return Ok(());
        }
        let known = self.dir.get_or_insert_with(|| dir.to_owned());
        anyhow::ensure!(
            known == dir,
            "it contains more than one run: unpack it and pass the directory of one run"
        );
        anyhow::ensure!(
            size <= EXTRACTED_MAX - self.bytes,
            "its records exceed {} MiB: unpack it and pass the directory",
            EXTRACTED_MAX >> 20
        );
        let mut bytes = Vec::with_capacity(usize::try_from(size)?);
        content.take(size).read_to_end(&mut bytes)?;
        anyhow::ensure!(
            size == bytes.len() as u64,
            "it is truncated: the end of {name} is missing"
        );
        self.bytes += size;
        self.files.insert(file.to_owned(), bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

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
