//! Reads a stream line by line, from a complete file or one that a crash truncated.

use std::io::{BufRead, ErrorKind, Read as _};

use thiserror::Error;

use super::limits::RECORDS;
use super::{FaultRecord, Footer, Header, ObservationRecord, Record, SCHEMA_MAJOR, Stream};

/// Why a stream could not be read to its footer.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ReadError {
    #[error("cannot read {what}: {message}")]
    Io {
        what: &'static str,
        kind: ErrorKind,
        message: String,
    },
    /// The file is truncated; the records read so far are valid.
    #[error("{why}")]
    Early { why: &'static str },
    /// A line is not a valid record. A truncated last line in a file without a footer is not reported this way.
    #[error("{what} line {line}, column {column}: {message}")]
    Malformed {
        what: &'static str,
        /// The line number, counted from 1.
        line: usize,
        /// The column, counted from 1.
        column: usize,
        message: String,
    },
    /// The file was written by a newer build, with another major version.
    #[error(
        "{what} has format version {found}.x, this build reads up to {SCHEMA_MAJOR}.x: use a newer build of gauntlet"
    )]
    FutureVersion { what: &'static str, found: u32 },
    /// The file does not start with the header that its kind of record file requires.
    #[error("{what} line 1: expected a {what} header, found {found}")]
    NoHeader { what: &'static str, found: String },
}

impl ReadError {
    pub fn io(what: &'static str, cause: &std::io::Error) -> Self {
        Self::Io {
            what,
            kind: cause.kind(),
            message: cause.to_string(),
        }
    }

    /// Whether, despite this error, the records read so far are a valid, possibly empty, prefix of the run.
    pub fn leaves_a_prefix(&self) -> bool {
        match self {
            Self::Early { .. } => true,
            Self::Io { kind, .. } => *kind == ErrorKind::NotFound,
            _ => false,
        }
    }
}

pub trait StreamRecord: Sized {
    const STREAM: Stream;
    const NAME: &'static str;
    /// Parses a record from a line. It is not generic, so that other crates do not compile the parser again.
    fn read(line: &[u8]) -> serde_json::Result<Self>;
    /// Serializes the record without a line ending. Not generic, like `read`.
    fn write(&self) -> serde_json::Result<Vec<u8>>;
    fn as_header(&self) -> Option<&Header>;
    fn as_footer(&self) -> Option<&Footer>;
}

/// Validates a line's UTF-8 at once, which is faster than doing so for each of its strings.
fn as_text(line: &[u8]) -> serde_json::Result<&str> {
    std::str::from_utf8(line).map_err(|error| {
        // The parser's own error has a column, and says whether the line is only truncated.
        let located = serde_json::from_slice::<serde_json::Value>(line).err();
        located.unwrap_or_else(|| serde::de::Error::custom(error))
    })
}

macro_rules! stream_record {
    ($record:ident, $stream:expr, $name:literal) => {
        impl StreamRecord for $record {
            const STREAM: Stream = $stream;
            const NAME: &'static str = $name;
            fn read(line: &[u8]) -> serde_json::Result<Self> {
                serde_json::from_str(as_text(line)?)
            }
            fn write(&self) -> serde_json::Result<Vec<u8>> {
                serde_json::to_vec(self)
            }
            fn as_header(&self) -> Option<&Header> {
                match self {
                    Self::Header(header) => Some(header),
                    _ => None,
                }
            }
            fn as_footer(&self) -> Option<&Footer> {
                match self {
                    Self::Footer(footer) => Some(footer),
                    _ => None,
                }
            }
        }
    };
}
stream_record!(Record, Stream::History, "history.jsonl");
stream_record!(FaultRecord, Stream::Faults, "faults.jsonl");
stream_record!(
    ObservationRecord,
    Stream::Observations,
    "observations.jsonl"
);

/// An iterator over a stream's records, without the header, checkpoints and footer.
///
/// ```
/// use history::{Reader, Record};
/// let text = concat!(
///     r#"{"type":"header","stream":"history","major":1,"minor":0,"build":"doc","clock":{"at":0,"wall_unix_ns":0}}"#, "\n",
///     r#"{"type":"invoke","id":0,"at":5,"client":1,"member":"m1","request":{"op":"put","key":"a","value":"1"}}"#, "\n",
/// );
/// let mut reader = Reader::<_, Record>::new(text.as_bytes()).unwrap();
/// assert_eq!(reader.by_ref().count(), 1);
/// assert!(!reader.is_complete(), "no footer: a prefix");
/// ```
pub struct Reader<R, T> {
    input: R,
    line: usize,
    buffer: Vec<u8>,
    header: Header,
    complete: bool,
    cut_short: bool,
    done: bool,
    record: std::marker::PhantomData<T>,
}

impl<R: BufRead, T: StreamRecord> Reader<R, T> {
    /// Reads the header. Fails if the first line is missing, is not a header of this stream, or has a newer major
    /// version.
    pub fn new(input: R) -> Result<Self, ReadError> {
        let mut reader = Self {
            input,
            line: 0,
            buffer: Vec::new(),
            header: Header {
                stream: T::STREAM,
                major: SCHEMA_MAJOR,
                minor: 0,
                build: String::new(),
                clock: super::ClockPair {
                    at: 0,
                    wall_unix_ns: 0,
                },
                mark: None,
            },
            complete: false,
            cut_short: false,
            done: false,
            record: std::marker::PhantomData,
        };
        let no_header = |found: String| ReadError::NoHeader {
            what: T::NAME,
            found,
        };
        reader.fill()?;
        if reader.buffer.trim_ascii().is_empty() && !reader.is_blank_to_the_end()? {
            return Err(no_header("a blank line".into()));
        }
        let value: serde_json::Value = serde_json::from_slice(&reader.buffer).map_err(|error| {
            if reader.buffer.ends_with(b"\n") {
                no_header(format!("no JSON ({error})"))
            } else {
                ReadError::Early {
                    why: "it ends within its first line",
                }
            }
        })?;
        let found = value.get("major").and_then(serde_json::Value::as_u64);
        if let Some(found) = found.and_then(|major| u32::try_from(major).ok())
            && found > SCHEMA_MAJOR
        {
            return Err(ReadError::FutureVersion {
                what: T::NAME,
                found,
            });
        }
        let first = T::read(&reader.buffer).map_err(|error| no_header(error.to_string()))?;
        match first.as_header() {
            Some(header) if header.stream == T::STREAM => reader.header = header.clone(),
            Some(header) => return Err(no_header(format!("a header of {:?}", header.stream))),
            None => return Err(no_header("another record".into())),
        }
        Ok(reader)
    }

    /// The file's header, with its `mark` set to the last checkpoint that was read.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The 1-based number of the last line that was read.
    pub fn line(&self) -> u64 {
        self.line as u64
    }

    /// Whether the footer was reached, which means that the run ended normally.
    pub fn is_complete(&self) -> bool {
        self.complete
    }

    /// Whether the file ends within a line.
    pub fn is_cut_short(&self) -> bool {
        self.cut_short
    }

    fn fill(&mut self) -> Result<bool, ReadError> {
        self.buffer.clear();
        let mut limited = self.input.by_ref().take(RECORDS.line_bytes + 1);
        let read = limited
            .read_until(b'\n', &mut self.buffer)
            .map_err(|error| ReadError::io(T::NAME, &error))?;
        self.line += 1;
        if read as u64 > RECORDS.line_bytes {
            let error = RECORDS.line_error(&format!("line {}", self.line));
            return Err(ReadError::io(T::NAME, &error));
        }
        Ok(read > 0)
    }

    /// Skips blank lines, and returns whether that reached the end of the file.
    fn is_blank_to_the_end(&mut self) -> Result<bool, ReadError> {
        while self.fill()? {
            if !self.buffer.trim_ascii().is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn step(&mut self) -> Result<Option<T>, ReadError> {
        while self.fill()? {
            let record = match T::read(&self.buffer) {
                Ok(record) => record,
                Err(_) if !self.buffer.ends_with(b"\n") => {
                    self.cut_short = true;
                    break;
                }
                Err(error) => {
                    let malformed = self.malformed(error.column(), error.to_string());
                    let is_blank = self.buffer.trim_ascii().is_empty();
                    // A truncated last line to which an editor has added line ends.
                    let is_truncated = T::read(self.buffer.trim_ascii_end())
                        .is_err_and(|error| error.is_eof() && !is_blank);
                    if !(is_blank || is_truncated) || !self.is_blank_to_the_end()? {
                        return Err(malformed);
                    }
                    self.cut_short = is_truncated;
                    break;
                }
            };
            if let Some(again) = record.as_header() {
                let Some(mark) = &again.mark else {
                    let message = "a second header: the following lines belong to another run";
                    return Err(self.malformed(1, message.to_owned()));
                };
                self.counted(mark.records)?;
                self.header = again.clone();
            } else if let Some(footer) = record.as_footer() {
                self.counted(footer.records)?;
                self.complete = true;
                if !self.is_blank_to_the_end()? {
                    let message = "unexpected content after the footer";
                    return Err(self.malformed(1, message.to_owned()));
                }
                break;
            } else {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    /// Checks that no lines were lost or added, by comparing the line count in a checkpoint or footer with the number
    /// of lines read.
    fn counted(&self, records: u64) -> Result<(), ReadError> {
        let written = records.saturating_add(2);
        if written == self.line as u64 {
            return Ok(());
        }
        let since = self.header.mark.as_ref().map_or(1, |mark| mark.records + 2);
        let message = format!(
            "lines are missing or were added between line {since} and this one, which was written as line {written}; check an undamaged copy"
        );
        Err(self.malformed(1, message))
    }

    fn malformed(&self, column: usize, message: String) -> ReadError {
        ReadError::Malformed {
            what: T::NAME,
            line: self.line,
            column,
            message,
        }
    }
}

impl<R: BufRead, T: StreamRecord> Iterator for Reader<R, T> {
    type Item = Result<T, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let step = self.step();
        self.done = !matches!(step, Ok(Some(_)));
        step.transpose()
    }
}

/// Reads a whole stream; the flag says whether it ended with its footer.
pub fn read_all<R: BufRead, T: StreamRecord>(input: R) -> Result<(Vec<T>, bool), ReadError> {
    let mut reader = Reader::<R, T>::new(input)?;
    let records = reader.by_ref().collect::<Result<Vec<_>, _>>()?;
    Ok((records, reader.is_complete()))
}
