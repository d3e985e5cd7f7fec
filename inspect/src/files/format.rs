//! Recognises files by their first bytes, and decompresses streams.

use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use checker::history::is_tar;
use flate2::bufread::MultiGzDecoder;
use lzma_rust2::XzReader;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// The number of bytes that identify a file. This is the size of a tar header.
const HEAD_BYTES: u64 = 512;
const XZ_MEMORY_KIB: u32 = 256 << 10;
const BOLT_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
const PACKED_EXTENSIONS: [&str; 7] = ["gz", "tar", "tgz", "txz", "xz", "zip", "zst"];

pub(super) const SQLITE: &str =
    "this is a SQLite datastore, as used by single-server k3s, not an etcd database";
pub(super) const UNRECOGNISED: &str =
    "it is named like a backup, but is not an etcd database or an archive";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Bolt,
    /// A file that is named like a backup, but is empty or starts with zeros.
    BlankBackup,
    /// A file that is named like a backup, but whose content is in no known format.
    UnrecognisedBackup,
    Packed(Packing),
    Unsupported(&'static str),
    Sqlite,
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Packing {
    Gzip,
    Xz,
    Zstd,
    Tar,
    Zip,
}

pub(super) fn unsupported(name: &str) -> String {
    format!(
        "it is in {name} format, which gauntlet does not read; unpack it first, or pipe its content into `gauntlet inspect -`"
    )
}

pub(super) fn read_head(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    input.take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(head)
}

impl Format {
    pub(super) fn of(path: &Path, head: &[u8]) -> Self {
        match head {
            _ if head.get(16..20) == Some(&BOLT_MAGIC) => Self::Bolt,
            _ if is_tar(head) => Self::Packed(Packing::Tar),
            [0x1f, 0x8b, ..] => Self::Packed(Packing::Gzip),
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Self::Packed(Packing::Xz),
            // pzstd starts with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                Self::Packed(Packing::Zstd)
            }
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => Self::Packed(Packing::Zip),
            [b'B', b'Z', b'h', b'1'..=b'9', ..] => Self::Unsupported("bzip2"),
            [0x04, 0x22, 0x4d, 0x18, ..] => Self::Unsupported("lz4"),
            [b'7', b'z', 0xbc, 0xaf, ..] => Self::Unsupported("7z"),
            [b'R', b'a', b'r', b'!', ..] => Self::Unsupported("rar"),
            _ if head.starts_with(b"age-encryption.org") => Self::Unsupported("encrypted age"),
            _ if head.starts_with(b"Salted__") => Self::Unsupported("encrypted OpenSSL"),
            _ if head.starts_with(b"SQLite format") => Self::Sqlite,
            _ => Self::by_name(path, head.iter().all(|byte| *byte == 0)),
        }
    }

    fn by_name(path: &Path, is_blank: bool) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let (stem, extension) = name.rsplit_once('.').unwrap_or((&name, ""));
        let is_packed = PACKED_EXTENSIONS.contains(&extension);
        let plain = if is_packed || extension == "part" {
            stem
        } else {
            &name
        };
        // k3s and RKE2 give their backups no extension.
        let is_backup = (plain.ends_with(".db") && plain != "Thumbs.db")
            || ["etcd-snapshot-", "on-demand-"]
                .iter()
                .any(|prefix| plain.starts_with(prefix));
        if is_backup && is_blank {
            Self::BlankBackup
        } else if is_backup || (is_packed && is_blank) {
            Self::UnrecognisedBackup
        } else {
            Self::Other
        }
    }
}

pub(super) fn gzip(input: impl Read) -> impl Read {
    MultiGzDecoder::new(BufReader::new(input))
}

pub(super) fn xz(input: impl Read) -> impl Read {
    XzReader::new_mem_limit(BufReader::new(input), true, XZ_MEMORY_KIB)
}

pub(super) fn zstd(input: impl Read) -> impl Read {
    ZstdReader {
        input: BufReader::new(input),
        decoder: FrameDecoder::new(),
        is_in_frame: false,
    }
}

/// Decompresses a zstd stream. Unlike ruzstd's own reader, it reads all frames and verifies their checksums.
struct ZstdReader<R> {
    input: R,
    decoder: FrameDecoder,
    is_in_frame: bool,
}

impl<R: BufRead> ZstdReader<R> {
    fn start_frame(&mut self) -> io::Result<()> {
        match self.decoder.init(&mut self.input) {
            Ok(()) => self.is_in_frame = true,
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => {
                io::copy(&mut (&mut self.input).take(length.into()), &mut io::sink())?;
            }
            Err(error) => return Err(io::Error::other(error)),
        }
        Ok(())
    }
}

impl<R: BufRead> Read for ZstdReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.is_in_frame {
                if self.input.fill_buf()?.is_empty() {
                    return Ok(0);
                }
                self.start_frame()?;
            } else if self.decoder.can_collect() > 0 {
                return self.decoder.read(into);
            } else if !self.decoder.is_finished() {
                let one_block = BlockDecodingStrategy::UptoBlocks(1);
                let decoded = self.decoder.decode_blocks(&mut self.input, one_block);
                decoded.map_err(io::Error::other)?;
            } else {
                self.is_in_frame = false;
                let stored = self.decoder.get_checksum_from_data();
                if stored.is_some() && stored != self.decoder.get_calculated_checksum() {
                    return Err(io::Error::other("the zstd checksum is wrong"));
                }
            }
        }
    }
}
