//! Reads archives and compressed streams that may be untrusted, in bounded memory.
//!
//! The [kind](ErrorKind) of an error says what is wrong with the input:
//!
//! | kind | the input |
//! | --- | --- |
//! | `UnexpectedEof` | is truncated |
//! | `InvalidData` | is damaged |
//! | `Unsupported` | exceeds a limit, or uses a feature that is not read |

mod codec;
mod entries;
mod meter;
#[cfg(test)]
mod tests;

use std::io::{self, Chain, Cursor, ErrorKind, Read};

pub use self::codec::Codec;
pub use self::entries::{Entry, EntryKind, read_tar, read_zip};
pub use crate::limits::FREE_BYTES;

/// The number of bytes that identify any format. This is the size of a tar header.
pub const HEAD_BYTES: u64 = 512;

/// The magic numbers and names of formats that are recognised but not read.
const UNSUPPORTED: [(&[u8], &str); 7] = [
    (b"\x04\x22\x4d\x18", "lz4"),
    (b"\x1f\x9d", "compress"),
    (b"LZIP", "lzip"),
    (b"7z\xbc\xaf", "7z"),
    (b"Rar!", "rar"),
    (b"age-encryption.org", "encrypted age"),
    (b"Salted__", "encrypted OpenSSL"),
];

/// The outermost format of an archive or a compressed file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packing {
    Compressed(Codec),
    Tar,
    Zip,
    /// A format that is not read, with its name.
    Unsupported(&'static str),
}

impl Packing {
    /// Recognises a format by the first bytes of a file.
    pub fn detect(head: &[u8]) -> Option<Self> {
        Some(match head {
            _ if is_tar(head) => Self::Tar,
            [0x1f, 0x8b, ..] => Self::Compressed(Codec::Gzip),
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Self::Compressed(Codec::Xz),
            // pzstd starts with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                Self::Compressed(Codec::Zstd)
            }
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => Self::Zip,
            [b'B', b'Z', b'h', b'1'..=b'9', ..] => Self::Unsupported("bzip2"),
            _ => {
                let mut formats = UNSUPPORTED.iter();
                Self::Unsupported(formats.find(|(magic, _)| head.starts_with(magic))?.1)
            }
        })
    }
}

/// Whether these first bytes of a file are a tar header.
pub fn is_tar(start: &[u8]) -> bool {
    start.get(257..262) == Some(b"ustar")
}

/// An input whose first bytes were read and put back.
pub type Peeked<R> = Chain<Cursor<Vec<u8>>, R>;

/// Returns the first `length` bytes of an input (fewer if it is shorter), and the whole input.
pub fn peek<R: Read>(mut input: R, length: u64) -> io::Result<(Vec<u8>, Peeked<R>)> {
    let mut head = Vec::new();
    input.by_ref().take(length).read_to_end(&mut head)?;
    Ok((head.clone(), Cursor::new(head).chain(input)))
}

fn truncated() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "it is truncated")
}

fn damaged(detail: impl std::fmt::Display) -> io::Error {
    let message = format!("it cannot be unpacked because it is damaged or truncated: {detail}");
    io::Error::new(ErrorKind::InvalidData, message)
}

fn unsupported(reason: &str) -> io::Error {
    crate::limits::exceeded(format!("{reason}; if you trust it, unpack it first"))
}
