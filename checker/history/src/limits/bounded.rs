//! Reads a file within its [`Limit`].

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::path::Path;

use super::{Limit, MIB, UNPACKED_MAX};
use crate::{open, plain};

/// No line limit is smaller, so a line within one chunk needs no check.
const CHUNK_BYTES: usize = 1 << 16;

/// Longer content is measured before it is kept, so that rejecting it takes little memory.
const UNMEASURED_MAX: u64 = 16 * MIB;

impl Limit {
    /// Makes reads fail once `input`, or one of its lines, has exceeded the limit.
    pub fn bound<'a>(self, input: impl Read + 'a) -> Box<dyn BufRead + 'a> {
        let bounded = Bounded {
            input,
            limit: self,
            bytes: 0,
            line_bytes: 0,
        };
        Box::new(BufReader::with_capacity(CHUNK_BYTES, bounded))
    }

    /// Opens a file as [`plain`] text. Fails like [`open_lines`](crate::open_lines), or beyond the limit.
    pub(crate) fn open(self, path: &Path) -> io::Result<Box<dyn BufRead>> {
        let file = open(path)?;
        self.check(file.metadata()?.len())?;
        Ok(self.bound(plain(BufReader::with_capacity(CHUNK_BYTES, file))?))
    }

    /// Reads a file as [`plain`] text. Fails like [`open_lines`](crate::open_lines), beyond the limit, or if the text is
    /// not UTF-8.
    pub fn read_text(self, path: &Path) -> io::Result<String> {
        read_measured(|| self.open(path))
    }

    /// Reads an open file as it is stored. Fails beyond the limit, or beyond [`UNPACKED_MAX`].
    pub fn read_stored(self, file: &File) -> io::Result<Vec<u8>> {
        let bytes = self.bytes.min(UNPACKED_MAX);
        let limit = Self { bytes, ..self };
        limit.check(file.metadata()?.len())?;
        let mut content = Vec::new();
        limit.bound(file).read_to_end(&mut content)?;
        Ok(content)
    }

    /// Reads all of an input that cannot be opened twice.
    pub(crate) fn read_once(self, input: impl Read) -> io::Result<String> {
        let mut bytes = Vec::new();
        self.bound(input).read_to_end(&mut bytes)?;
        into_text(bytes)
    }

    /// Reads all of the input that `open` returns.
    pub(crate) fn read_from<R: Read>(self, open: impl Fn() -> io::Result<R>) -> io::Result<String> {
        read_measured(|| Ok(self.bound(open()?)))
    }
}

fn read_measured<R: Read>(open: impl Fn() -> io::Result<R>) -> io::Result<String> {
    let (mut input, mut bytes) = (open()?, Vec::new());
    let start = (&mut input).take(UNMEASURED_MAX).read_to_end(&mut bytes)?;
    let rest = io::copy(&mut input, &mut io::sink())?;
    if rest > 0 {
        bytes = Vec::new();
        bytes.try_reserve_exact(start + rest as usize)?;
        open()?.read_to_end(&mut bytes)?;
    }
    into_text(bytes)
}

fn into_text(bytes: Vec<u8>) -> io::Result<String> {
    String::from_utf8(bytes).map_err(|error| {
        let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        let message = format!("line {line} is not UTF-8: save the file as UTF-8");
        io::Error::new(ErrorKind::InvalidData, message)
    })
}

struct Bounded<R> {
    input: R,
    limit: Limit,
    bytes: u64,
    /// The length of the current line, or of the first that is too long.
    line_bytes: u64,
}

impl<R> Bounded<R> {
    fn measure_lines(&mut self, chunk: &[u8]) {
        // `contains` is much faster than `position` on a long line.
        if !chunk.contains(&b'\n') {
            self.line_bytes += chunk.len() as u64;
            return;
        }
        let mut lengths = chunk.split(|byte| *byte == b'\n').map(<[u8]>::len);
        self.line_bytes += lengths.next().unwrap_or(0) as u64 + 1;
        if self.line_bytes <= self.limit.line_bytes {
            self.line_bytes = lengths.next_back().unwrap_or(0) as u64;
        }
    }
}

impl<R: Read> Read for Bounded<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        // One read late, so that a caller who counts lines can report the line's number first.
        if self.line_bytes > self.limit.line_bytes {
            return Err(self.limit.line_error("a line"));
        }
        let room = into.len().min(CHUNK_BYTES);
        let read = self.input.read(&mut into[..room])?;
        self.bytes += read as u64;
        self.limit.check(self.bytes)?;
        if self.limit.line_bytes < self.limit.bytes {
            self.measure_lines(&into[..read]);
        }
        Ok(read)
    }
}
