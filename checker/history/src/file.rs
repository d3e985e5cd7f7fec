//! Opens files that may be untrusted.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use super::plain::plain;
use super::reader::LINE_BYTES_MAX;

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
    /// Opens a compressed or uncompressed file as [`plain`] text.
    pub fn open(&self, name: &str) -> io::Result<Box<dyn BufRead + '_>> {
        match self {
            Self::Dir(dir) => open_lines(&in_either_form(dir, name)),
            Self::Files(files) => {
                let packed = files.get(&format!("{name}.gz"));
                let bytes = packed.or_else(|| files.get(name));
                plain(&**bytes.ok_or(ErrorKind::NotFound)?)
            }
        }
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

/// Reads a file as [`plain`] text. Fails like [`open_lines`], or if the text is not UTF-8 or exceeds the size limit for
/// one line of a stream.
pub fn read_text(path: &Path) -> io::Result<String> {
    text_of(open_lines(path)?)
}

/// Reads all of `input`. Fails if it cannot be read, is not UTF-8, or exceeds the limit of [`read_text`].
pub fn text_of(input: impl Read) -> io::Result<String> {
    let refuse = |what: String| Err(io::Error::new(ErrorKind::InvalidData, what));
    let mut bytes = Vec::new();
    let mut limited = input.take(LINE_BYTES_MAX as u64 + 1);
    if limited.read_to_end(&mut bytes)? > LINE_BYTES_MAX {
        return refuse(format!("it is longer than {LINE_BYTES_MAX} bytes"));
    }
    String::from_utf8(bytes).or_else(|error| {
        let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        refuse(format!("line {line} is not UTF-8: save the file as UTF-8"))
    })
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
