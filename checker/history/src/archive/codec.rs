//! Decompresses streams, and rejects decompression bombs.

use std::cell::Cell;
use std::io::{self, BufReader, ErrorKind, Read};
use std::rc::Rc;

use flate2::bufread::MultiGzDecoder;
use lzma_rust2::XzReader;

use super::meter::Meter;
use super::{damaged, truncated};
use crate::limits::check_ratio;

/// The memory limit of the xz decoder, in KiB. The zstd decoder has its own, of 128 MiB.
const XZ_MEMORY_KIB: u32 = 256 << 10;

/// A compression format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Codec {
    Gzip,
    Xz,
    Zstd,
}

impl Codec {
    /// Decompresses a stream. Reads fail once the output exceeds both `free_bytes` and 400 times the input.
    pub fn decode<'a>(self, input: impl Read + 'a, free_bytes: u64) -> Box<dyn Read + 'a> {
        // A trait object, so that the decoders are compiled once, in this optimised crate.
        self.decode_adjustable(Box::new(input), Rc::new(Cell::new(free_bytes)))
    }

    /// As [`decode`](Self::decode), for a caller that raises `free_bytes` while it reads.
    pub fn decode_adjustable<'a>(
        self,
        input: Box<dyn Read + 'a>,
        free_bytes: Rc<Cell<u64>>,
    ) -> Box<dyn Read + 'a> {
        let (packed, input) = Meter::attach(input);
        let input = BufReader::new(input);
        let content: Box<dyn Read + 'a> = match self {
            Self::Gzip => Box::new(MultiGzDecoder::new(input)),
            Self::Xz => Box::new(XzReader::new_mem_limit(input, true, XZ_MEMORY_KIB)),
            Self::Zstd => Box::new(
                zstd::Decoder::with_buffer(input).expect("only a dictionary can be invalid"),
            ),
        };
        Box::new(Decoder {
            content,
            packed,
            bytes: 0,
            free_bytes,
            failure: None,
        })
    }
}

struct Decoder<'a> {
    content: Box<dyn Read + 'a>,
    packed: Rc<Meter>,
    bytes: u64,
    free_bytes: Rc<Cell<u64>>,
    /// The first error. It is repeated, since another read from a failed decoder may hang.
    failure: Option<(ErrorKind, String)>,
}

impl Decoder<'_> {
    fn read_within_ratio(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self
            .content
            .read(into)
            .map_err(|error| match error.kind() {
                ErrorKind::Interrupted | ErrorKind::Unsupported => error,
                kind if kind == ErrorKind::UnexpectedEof || self.packed.is_at_end.get() => {
                    truncated()
                }
                _ => damaged(error),
            })?;
        self.bytes += read as u64;
        check_ratio(self.bytes, self.packed.bytes.get(), self.free_bytes.get())?;
        Ok(read)
    }
}

impl Read for Decoder<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if let Some((kind, message)) = &self.failure {
            return Err(io::Error::new(*kind, message.clone()));
        }
        self.read_within_ratio(into).inspect_err(|error| {
            if error.kind() != ErrorKind::Interrupted {
                self.failure = Some((error.kind(), error.to_string()));
            }
        })
    }
}
