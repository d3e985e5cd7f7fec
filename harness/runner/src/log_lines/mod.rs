//! The format of a member's log, for the cluster that writes it and for the judge that reads it.

mod line;
pub(crate) mod time;

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Seek as _, SeekFrom};
use std::path::Path;

pub(crate) use checker::history::is_fatal_line as is_fatal;
use nix::errno::Errno;
use nix::unistd::{Whence, lseek};

pub use self::line::Line;
pub(crate) use self::line::take_field;

/// Opens a log at the offset `from` or, if that part was discarded, at the oldest remaining line.
pub(crate) fn open_log(log: &Path, from: u64) -> io::Result<File> {
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    let data = match lseek(&file, from.cast_signed(), Whence::SeekData) {
        // The rest of the file is a hole.
        Err(Errno::ENXIO) => from.max(length),
        data => data.map_or(from, i64::cast_unsigned),
    };
    file.seek(SeekFrom::Start(data))?;
    let (mut reader, mut start) = (BufReader::new(&file), data);
    while let zeros @ 1.. = reader
        .fill_buf()?
        .iter()
        .take_while(|byte| **byte == 0)
        .count()
    {
        reader.consume(zeros);
        start += zeros as u64;
    }
    file.seek(SeekFrom::Start(start))?;
    Ok(file)
}

/// Estimates the local time zone's offset, rounded to 15 minutes, from a timestamp `local` logged just after `start`.
pub(crate) fn zone_of(local: u64, start: u64) -> i64 {
    const QUARTER_NS: i64 = 900_000_000_000;
    let ahead = i64::try_from(i128::from(local) - i128::from(start)).unwrap_or(0);
    (ahead + QUARTER_NS / 2).div_euclid(QUARTER_NS) * QUARTER_NS
}
