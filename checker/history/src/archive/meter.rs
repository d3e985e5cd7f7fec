//! Observes and limits what a decoder reads, while the decoder owns its input.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::rc::Rc;

#[derive(Default)]
pub(super) struct Meter {
    /// The number of bytes read so far.
    pub(super) bytes: Cell<u64>,
    /// The number of bytes after which reads fail.
    pub(super) limit: Cell<Option<u64>>,
    pub(super) is_at_end: Cell<bool>,
}

impl Meter {
    pub(super) fn attach<R>(input: R) -> (Rc<Self>, MeteredReader<R>) {
        let meter = Rc::new(Self::default());
        (meter.clone(), MeteredReader { input, meter })
    }

    pub(super) fn is_over_limit(&self) -> bool {
        self.limit
            .get()
            .is_some_and(|limit| self.bytes.get() > limit)
    }
}

pub(super) struct MeteredReader<R> {
    input: R,
    meter: Rc<Meter>,
}

impl<R: Read> Read for MeteredReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.meter.is_over_limit() {
            return Err(ErrorKind::FileTooLarge.into());
        }
        let read = self.input.read(into)?;
        self.meter.bytes.update(|bytes| bytes + read as u64);
        if !into.is_empty() {
            self.meter.is_at_end.set(read == 0);
        }
        Ok(read)
    }
}

impl<R: Seek> Seek for MeteredReader<R> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.input.seek(position)
    }
}
