//! Normalises text files: decompressed, in UTF-8, without a byte order mark.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};

use encoding_rs_io::DecodeReaderBytesBuilder;

use crate::archive::{Codec, FREE_BYTES, Packing, peek};

/// The number of bytes that identify an encoding or a compression format.
const MAGIC_BYTES: u64 = 6;

/// Returns an input as UTF-8 text, decompressing gzip, xz and zstd. A truncated stream is read as far as possible: see
/// [`truncated_at`]. Fails if the input cannot be read or has an unsupported format, which the error names.
pub fn plain<'a>(input: impl BufRead + 'a) -> io::Result<Box<dyn BufRead + 'a>> {
    let (start, input) = peek(input, MAGIC_BYTES)?;
    let Some(Packing::Compressed(codec)) = Packing::detect(&start) else {
        return in_utf8(&start, input);
    };
    let (start, input) = peek(unpack(codec, input), MAGIC_BYTES)?;
    in_utf8(&start, input)
}

/// The line at which a compressed stream ends prematurely. `None` if the stream is complete or the input is not
/// compressed. Fails if the stream is damaged.
pub fn truncated_at(input: impl BufRead) -> io::Result<Option<u64>> {
    let (start, input) = peek(input, MAGIC_BYTES)?;
    let Some(Packing::Compressed(codec)) = Packing::detect(&start) else {
        return Ok(None);
    };
    let mut content = unpack(codec, input);
    let mut line = 1;
    while let bytes @ [_, ..] = content.fill_buf()? {
        let length = bytes.len();
        line += bytes.iter().filter(|byte| **byte == b'\n').count() as u64;
        content.consume(length);
    }
    Ok(content.get_ref().is_truncated.then_some(line))
}

fn unpack<'a>(codec: Codec, input: impl Read + 'a) -> BufReader<Unpacked<'a>> {
    let content = Unpacked {
        content: codec.decode(input, FREE_BYTES),
        is_finished: false,
        is_truncated: false,
    };
    BufReader::with_capacity(1 << 16, content)
}

/// Describes a file whose first bytes show that it is not text.
fn binary_format(start: &[u8]) -> Option<String> {
    match Packing::detect(start) {
        Some(Packing::Unsupported(name)) => Some(format!("in {name} format")),
        Some(Packing::Zip) => Some("a zip archive".into()),
        _ => None,
    }
}

fn in_utf8<'a>(start: &[u8], input: impl BufRead + 'a) -> io::Result<Box<dyn BufRead + 'a>> {
    if let Some(kind) = binary_format(start) {
        let what = format!("it is {kind}: unpack it first, or save it as text");
        return Err(io::Error::new(ErrorKind::InvalidData, what));
    }
    let content = DecodeReaderBytesBuilder::new()
        .utf8_passthru(true)
        .strip_bom(true)
        .build(input);
    Ok(Box::new(BufReader::with_capacity(1 << 16, content)))
}

/// A decompressing reader that tolerates truncation, as after a crash of the writer. It ends after its first error.
struct Unpacked<'a> {
    content: Box<dyn Read + 'a>,
    is_finished: bool,
    is_truncated: bool,
}

impl Read for Unpacked<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.is_finished {
            return Ok(0);
        }
        self.content.read(into).or_else(|error| {
            self.is_finished = error.kind() != ErrorKind::Interrupted;
            self.is_truncated = error.kind() == ErrorKind::UnexpectedEof;
            if self.is_truncated { Ok(0) } else { Err(error) }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn read(bytes: &[u8]) -> io::Result<String> {
        let mut text = String::new();
        plain(bytes)?.read_to_string(&mut text)?;
        Ok(text)
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut writer = GzEncoder::new(Vec::new(), Compression::best());
        writer.write_all(bytes).unwrap();
        writer.finish().unwrap()
    }

    fn utf16(text: &str, of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(of).collect()
    }

    #[test]
    fn text_is_decoded_from_utf8_utf16_and_gzip() {
        let texts = ["", "a", "{}", "name = \"é🦀\"\n"].map(str::to_owned);
        for text in texts {
            let marked = format!("\u{feff}{text}");
            assert_eq!(read(text.as_bytes()).unwrap(), text);
            assert_eq!(read(marked.as_bytes()).unwrap(), text);
            assert_eq!(read(&gzip(marked.as_bytes())).unwrap(), text);
            for of in [u16::to_le_bytes, u16::to_be_bytes] {
                assert_eq!(read(&utf16(&marked, of)).unwrap(), text);
            }
        }
    }

    #[test]
    fn unsupported_compression_formats_are_named() {
        for (start, name) in [(&b"\x04\x22\x4d\x18...."[..], "lz4"), (b"BZh91AY", "bzip2")] {
            for bytes in [start, &gzip(start)] {
                let error = read(bytes).unwrap_err().to_string();
                assert!(error.contains(name) && error.contains("unpack"), "{error}");
            }
        }
    }

    #[test]
    fn decompression_bomb_is_rejected() {
        let much = gzip(&vec![b'\n'; 64 << 20]);
        let read = |times: usize| {
            let all = much.repeat(times);
            io::copy(&mut plain(&all[..]).unwrap(), &mut io::sink())
        };
        assert_eq!(read(2).unwrap(), 128 << 20);
        let error = read(5).unwrap_err().to_string();
        assert!(error.contains("256 MiB and 400 times"), "{error}");
    }

    /// Two lines, compressed by xz.
    const XZ: [u8; 88] = [
        0xfd, 0x37, 0x7a, 0x58, 0x5a, 0x00, 0x00, 0x01, 0x69, 0x22, 0xde, 0x36, 0x02, 0x00, 0x21,
        0x01, 0x1c, 0x00, 0x00, 0x00, 0x10, 0xcf, 0x58, 0xcc, 0xe0, 0x00, 0x21, 0x00, 0x1d, 0x5d,
        0x00, 0x18, 0x02, 0x43, 0xb7, 0x1d, 0x15, 0xcf, 0x3b, 0x77, 0x58, 0xe2, 0xc7, 0xe2, 0xb7,
        0x9b, 0xa7, 0x73, 0xf1, 0xb8, 0xe9, 0xc2, 0xe4, 0x56, 0xf7, 0x38, 0x5d, 0x44, 0x00, 0x00,
        0x00, 0x00, 0x00, 0x00, 0x93, 0xe5, 0x72, 0x5f, 0x00, 0x01, 0x35, 0x22, 0x79, 0x36, 0xd7,
        0x57, 0x90, 0x42, 0x99, 0x0d, 0x01, 0x00, 0x00, 0x00, 0x00, 0x01, 0x59, 0x5a,
    ];

    #[test]
    fn damaged_or_truncated_compressed_input_gives_bounded_output() {
        let text = "0\t:invoke\t:write\t1\n0\t:ok\t:write\t1\n";
        assert_eq!(read(&XZ).unwrap(), text);
        for packed in [XZ.to_vec(), gzip(text.as_bytes())] {
            for end in 6..packed.len() {
                let found = read(&packed[..end]).unwrap_or_default();
                assert!(text.starts_with(&found), "{end}: {found:?}");
            }
            for bit in 0..8 * packed.len() {
                let mut damaged = packed.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                let found = read(&damaged).unwrap_or_default();
                assert!(found.len() <= 2 * packed.len(), "{bit}: {found:?}");
            }
        }
    }
}
