//! Opens files that may be untrusted.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use super::limits;
use super::plain::plain;

/// Opens a regular file. Fails like [`File::open`], and with [`InvalidInput`](ErrorKind::InvalidInput) for anything
/// else: a pipe can block forever, and a device can be endless.
pub fn open(path: &Path) -> io::Result<File> {
    if fs::metadata(path)?.is_file() {
        return File::open(path);
    }
    let what = "it is not a regular file";
    Err(io::Error::new(ErrorKind::InvalidInput, what))
}

/// Opens a file as [`plain`] text. Fails like [`open`] and [`plain`].
pub fn open_lines(path: &Path) -> io::Result<Box<dyn BufRead>> {
    plain(BufReader::with_capacity(1 << 16, open(path)?))
}

/// The location of a run's files.
#[derive(Clone, Copy, Debug)]
pub enum Folder<'a> {
    Dir(&'a Path),
    /// The files of an archive, in memory, by name.
    Files(&'a BTreeMap<String, Vec<u8>>),
}

impl Folder<'_> {
    /// Opens a compressed or uncompressed file as [`plain`] text, within the [limit](limits::of) for its name.
    pub fn open(&self, name: &str) -> io::Result<Box<dyn BufRead + '_>> {
        match (self, limits::of(name)) {
            (Self::Dir(dir), Some(limit)) => limit.open(&in_either_form(dir, name)),
            (Self::Dir(dir), None) => open_lines(&in_either_form(dir, name)),
            (Self::Files(files), limit) => {
                let packed = files.get(&format!("{name}.gz"));
                let bytes = packed.or_else(|| files.get(name));
                let text = plain(&**bytes.ok_or(ErrorKind::NotFound)?)?;
                Ok(match limit {
                    Some(limit) => limit.bound(text),
                    None => text,
                })
            }
        }
    }

    /// Reads all of a file. Fails like [`read_text`].
    pub fn read_text(&self, name: &str) -> io::Result<String> {
        let limit = limits::of(name).unwrap_or(limits::OTHER);
        limit.read_from(|| self.open(name))
    }
}

/// The path of a file in a directory: `NAME.gz` if it exists, otherwise the uncompressed name that older versions
/// wrote.
pub fn in_either_form(dir: &Path, name: &str) -> PathBuf {
    let compressed = dir.join(format!("{name}.gz"));
    if compressed.exists() {
        compressed
    } else {
        dir.join(name)
    }
}

/// Reads a file as [`plain`] text. Fails like [`open_lines`], or if the text is not UTF-8 or exceeds the
/// [limit](limits::of) for its name. Other names have a limit of 64 MiB.
pub fn read_text(path: &Path) -> io::Result<String> {
    let limit = limits::of(&path.to_string_lossy());
    limit.unwrap_or(limits::OTHER).read_text(path)
}

/// Reads all of `input`. Fails if it cannot be read, is not UTF-8, or exceeds 64 MiB.
pub fn text_of(input: impl Read) -> io::Result<String> {
    limits::OTHER.read_once(input)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    #[test]
    fn truncated_gzip_is_read_up_to_the_last_flush() {
        let dir = std::env::temp_dir().join(format!("gauntlet-lines-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let mut writer = GzEncoder::new(Vec::new(), Compression::fast());
        writer.write_all(b"first\n").unwrap();
        writer.flush().unwrap();
        let flushed = writer.get_ref().len();
        writer.write_all(b"second\n").unwrap();
        let whole = writer.finish().unwrap();
        let path = dir.join("history.jsonl.gz");
        let text = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            let mut text = String::new();
            open_lines(&path).unwrap().read_to_string(&mut text)?;
            io::Result::Ok(text)
        };
        assert_eq!(text(&whole).unwrap(), "first\nsecond\n");
        assert_eq!(text(&[&whole[..], &whole[..]].concat()).unwrap().len(), 26);
        for end in 0..whole.len() {
            let read = text(&whole[..end]).unwrap();
            assert!("first\nsecond\n".starts_with(&read) || end < 2, "{read}");
            assert!(
                end < flushed || read.starts_with("first\n"),
                "{end}: {read}"
            );
        }
        let mut spoilt = whole.clone();
        spoilt[flushed + 3] ^= 0xff;
        assert!(text(&spoilt).is_err());
        fs::remove_dir_all(&dir).unwrap();
    }
}
