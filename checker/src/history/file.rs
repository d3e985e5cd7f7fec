//! Opens files that may be untrusted.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use super::plain::plain;
use super::reader::LINE_BYTES_MAX;

/// Opens a file.
/// Fails as [`File::open`], and of kind [`InvalidInput`](ErrorKind::InvalidInput) for what is no file: a pipe
/// may be waited for without end, and a device has none.
pub fn open(path: &Path) -> io::Result<File> {
    if fs::metadata(path)?.is_file() {
        return File::open(path);
    }
    let what = "it is no regular file";
    Err(io::Error::new(ErrorKind::InvalidInput, what))
}

/// Opens a file as [`plain`] text.
/// Fails as [`open`] and [`plain`].
pub fn open_lines(path: &Path) -> io::Result<Box<dyn BufRead>> {
    plain(BufReader::with_capacity(1 << 16, open(path)?))
}

/// Where the files of a run are.
#[derive(Clone, Copy, Debug)]
pub enum Folder<'a> {
    Dir(&'a Path),
    /// In memory, by name, as they were in an archive.
    Files(&'a BTreeMap<String, Vec<u8>>),
}

impl Folder<'_> {
    /// Opens a file as [`plain`] text, be it compressed or not.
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

/// The file of this name in a directory: compressed, as they are written, or plain, as they were.
pub fn in_either_form(dir: &Path, name: &str) -> PathBuf {
    let compressed = dir.join(format!("{name}.gz"));
    match compressed.exists() {
        true => compressed,
        false => dir.join(name),
    }
}

/// Reads a file as [`plain`] text, if it is not longer than a line of a stream may be.
/// Fails as [`open_lines`]; when it is longer, or not UTF-8.
pub fn read_text(path: &Path) -> io::Result<String> {
    text_of(open_lines(path)?)
}

/// Reads text to its end, within the same limit.
/// Fails when it is longer, not UTF-8, or cannot be read.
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
    fn every_prefix_is_read_to_what_was_flushed() {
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
