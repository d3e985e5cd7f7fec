//! Finds the protobuf descriptors that Go's generated code embeds in a binary: compressed by gzip until etcd 3.6, and
//! plain since.

use std::io::Read as _;

use flate2::bufread::GzDecoder;
use memchr::memmem;
use prost::Message as _;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use prost_reflect::prost_types::FileDescriptorProto;

/// The start of a gzip stream without a name or a time.
const GZIP_HEADER: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0";

/// The end of a descriptor's first field, `name`, and the key of its second, `package`.
const AFTER_NAME: &[u8] = b".proto\x12";
const NAME_KEY: u8 = 0x0a;

/// The number of the field `syntax`, which ends a descriptor unless `edition` follows it.
const SYNTAX: u32 = 12;

const INFLATED_BYTES_MAX: u64 = 1 << 20;

pub(super) fn embedded_in(binary: &[u8]) -> Vec<FileDescriptorProto> {
    let compressed = memmem::find_iter(binary, GZIP_HEADER).filter_map(|at| inflate(&binary[at..]));
    let plain = memmem::find_iter(binary, AFTER_NAME).filter_map(|at| {
        let start = start_of_name(&binary[..at + AFTER_NAME.len() - 1])?;
        decode_prefix(&binary[start..])
    });
    compressed.chain(plain).collect()
}

fn inflate(bytes: &[u8]) -> Option<FileDescriptorProto> {
    let mut inflated = Vec::new();
    let mut decoder = GzDecoder::new(bytes).take(INFLATED_BYTES_MAX);
    decoder.read_to_end(&mut inflated).ok()?;
    FileDescriptorProto::decode(&inflated[..]).ok()
}

/// The offset of the field `name` with which `bytes` end. Its length must fit in one byte.
fn start_of_name(bytes: &[u8]) -> Option<usize> {
    (1..0x80).find_map(|length: u8| {
        let start = bytes.len().checked_sub(usize::from(length) + 2)?;
        bytes[start..]
            .starts_with(&[NAME_KEY, length])
            .then_some(start)
    })
}

/// Decodes the descriptor with which `bytes` start. Its length is not stored next to it, but its fields are in order.
fn decode_prefix(bytes: &[u8]) -> Option<FileDescriptorProto> {
    let mut rest = bytes;
    let mut previous = 0;
    while previous != SYNTAX {
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        if !(previous..=SYNTAX).contains(&number) {
            return None;
        }
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
        previous = number;
    }
    FileDescriptorProto::decode(&bytes[..bytes.len() - rest.len()]).ok()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use prost_reflect::prost_types::FileDescriptorSet;
    use scenarios::stream::Stream;

    use super::*;

    fn own_files() -> Vec<FileDescriptorProto> {
        FileDescriptorSet::decode(api::pb::DESCRIPTORS)
            .unwrap()
            .file
    }

    /// Random bytes, mixed with the patterns that the scanner looks for.
    fn noise(stream: &mut Stream) -> Vec<u8> {
        let mut bytes = Vec::new();
        for _ in 0..stream.below(30) {
            match stream.below(8) {
                0 => bytes.extend(GZIP_HEADER),
                1 => bytes.extend(AFTER_NAME),
                2 => bytes.extend(b"\x0a\x07a.proto\x12"),
                _ => bytes.extend(stream.bits().to_le_bytes()),
            }
        }
        bytes
    }

    fn binary_with(file: &FileDescriptorProto, stream: &mut Stream) -> Vec<u8> {
        let mut encoded = file.encode_to_vec();
        if stream.chance(0.5) {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
            encoder.write_all(&encoded).unwrap();
            encoded = encoder.finish().unwrap();
        }
        [noise(stream), encoded, noise(stream)].concat()
    }

    #[test]
    fn a_descriptor_is_found_whatever_surrounds_it() {
        let mut stream = Stream::new(1, "descriptors");
        for file in own_files().iter().cycle().take(100) {
            let found = embedded_in(&binary_with(file, &mut stream));
            assert!(found.contains(file), "{}", file.name());
        }
    }

    #[test]
    fn a_damaged_binary_causes_no_panic() {
        let mut stream = Stream::new(1, "damaged descriptors");
        let known = own_files();
        for file in known.iter().cycle().take(500) {
            let mut binary = binary_with(file, &mut stream);
            for _ in 0..stream.between(1, 4) {
                let at = stream.below(binary.len() as u64) as usize;
                binary[at] = stream.bits() as u8;
            }
            if stream.chance(0.3) {
                binary.truncate(stream.below(binary.len() as u64) as usize);
            }
            super::super::api_diff::unknown_parts(&embedded_in(&binary), &known);
        }
    }
}
