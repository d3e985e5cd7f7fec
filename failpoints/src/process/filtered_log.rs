//! Copies a process's output to its log through a filter, so that unfiltered text never reaches the disk.

use std::fs::File;
use std::io::{self, ErrorKind, PipeReader, PipeWriter, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

/// Returns the text to log for one or more whole lines.
pub type LogFilter = fn(&str) -> String;

/// A longer line is filtered in parts. This is also the most that a pipe holds.
const LINE_BYTES_MAX: usize = 1 << 20;

pub(super) struct FilteredLog {
    pipe: PipeReader,
    file: File,
    filter: LogFilter,
    /// The start of a line whose end has not been read yet. The lock also keeps the lines in order.
    partial: Mutex<Vec<u8>>,
}

impl FilteredLog {
    /// Starts a thread that copies until every copy of the returned writer is closed.
    pub(super) fn start(file: File, filter: LogFilter) -> io::Result<(Arc<Self>, PipeWriter)> {
        let (pipe, writer) = io::pipe()?;
        fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        let log = Arc::new(Self {
            pipe,
            file,
            filter,
            partial: Mutex::default(),
        });
        let copier = Arc::clone(&log);
        thread::Builder::new().name("log".into()).spawn(move || {
            while copier.copy_lines() {
                let readable = PollFd::new(copier.pipe.as_fd(), PollFlags::POLLIN);
                // After an error, such as EINTR, the next read decides.
                let _ = poll(&mut [readable], PollTimeout::NONE);
            }
            copier.flush();
        })?;
        Ok((log, writer))
    }

    /// Logs all output so far, including a last line without a line break.
    pub(super) fn flush(&self) {
        self.copy_lines();
        let mut partial = self.partial.lock().unwrap_or_else(PoisonError::into_inner);
        self.write(&std::mem::take(&mut *partial));
    }

    /// Logs the whole lines that the pipe holds. Returns whether more can follow.
    fn copy_lines(&self) -> bool {
        let mut partial = self.partial.lock().unwrap_or_else(PoisonError::into_inner);
        let mut limited = (&self.pipe).take(LINE_BYTES_MAX as u64);
        let is_open = match limited.read_to_end(&mut partial) {
            Ok(_) => limited.limit() == 0,
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        };
        let end = match partial.iter().rposition(|byte| *byte == b'\n') {
            Some(line_break) => line_break + 1,
            None if partial.len() >= LINE_BYTES_MAX => partial.len(),
            None => 0,
        };
        self.write(&partial[..end]);
        partial.drain(..end);
        is_open
    }

    fn write(&self, lines: &[u8]) {
        let filtered = (self.filter)(&String::from_utf8_lossy(lines));
        // A full disk must not block the process, which would lose these lines without a filter too.
        let _ = (&self.file).write_all(filtered.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_arrives_in_parts_is_filtered_whole() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let filter = |text: &str| text.replace("secret", "***");
        let (log, mut writer) = FilteredLog::start(file.reopen().unwrap(), filter).unwrap();
        writer.write_all(b"a\nsec").unwrap();
        log.copy_lines();
        writer.write_all(b"ret\nlast secret").unwrap();
        log.flush();
        let logged = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(logged, "a\n***\nlast ***");
    }
}
