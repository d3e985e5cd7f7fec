//! Decodes the HTTP/2 header blocks of gRPC calls. Source: RFC 7541.
//!
//! `loona_hpack` builds its Huffman table again for every string, which takes longer than recording the request. The
//! strings are therefore decoded here first, with one table per connection, and the crate sees only plain strings.

use std::sync::Arc;

use loona_hpack::Decoder;
use loona_hpack::encoder::encode_integer_into;
use loona_hpack::huffman::HuffmanDecoder;

/// The largest dynamic table, in bytes. The peer may allow any size.
const TABLE_BYTES_MAX: usize = 1 << 20;

const IS_HUFFMAN: u8 = 0x80;

/// The maximum number of cached blocks, and the maximum size of each in bytes.
const CACHED_BLOCKS_MAX: usize = 8;
const CACHED_BYTES_MAX: usize = 256;

/// The headers that identify a call, its user and its final status.
const TRACKED_HEADERS: [&[u8]; 7] = [
    b":path",
    b"token",
    b"authorization",
    b"hasleader",
    b"grpc-timeout",
    b"grpc-status",
    b"grpc-message",
];

/// The names and values of the headers in [`TRACKED_HEADERS`].
pub(super) type Fields = Arc<[(String, String)]>;

/// The decoder for one direction of a connection.
pub(super) struct HeaderDecoder {
    fields: Decoder<'static>,
    /// Built when the first Huffman-coded string arrives.
    huffman: Option<HuffmanDecoder>,
    /// Blocks that were decoded since the dynamic table last changed. Most calls repeat one of them.
    cache: Vec<(Vec<u8>, Fields)>,
}

impl HeaderDecoder {
    pub(super) fn new() -> Self {
        let mut fields = Decoder::new();
        fields.set_max_allowed_table_size(TABLE_BYTES_MAX);
        Self {
            fields,
            huffman: None,
            cache: Vec::new(),
        }
    }

    /// Returns the tracked fields of the connection's next header block, or `None` if the block is malformed.
    pub(super) fn decode(&mut self, block: Vec<u8>) -> Option<Fields> {
        if let Some((_, fields)) = self.cache.iter().find(|(cached, _)| *cached == block) {
            return Some(fields.clone());
        }
        let (plain, changes_table) = self.with_plain_strings(&block)?;
        let mut fields = Vec::new();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let decoded = self.fields.decode_with_cb(&plain, |name, value| {
            if TRACKED_HEADERS.contains(&&*name) {
                fields.push((text(&name), text(&value)));
            }
        });
        decoded.ok()?;
        let fields = Fields::from(fields);
        if changes_table || self.cache.len() == CACHED_BLOCKS_MAX {
            self.cache.clear();
        }
        if !changes_table && block.len() <= CACHED_BYTES_MAX {
            self.cache.push((block, fields.clone()));
        }
        Some(fields)
    }

    /// Copies a header block, and replaces each Huffman-coded string with its plain form. Also returns whether the
    /// block changes the dynamic table.
    fn with_plain_strings(&mut self, mut block: &[u8]) -> Option<(Vec<u8>, bool)> {
        let mut plain = Vec::with_capacity(2 * block.len());
        let mut changes_table = false;
        while let Some(first) = block.first() {
            // Section 6: an indexed field, a literal that is added to the table, a table size, or another literal.
            let (prefix_bits, is_literal, is_table_change) = match first.leading_zeros() {
                0 => (7, false, false),
                1 => (6, true, true),
                2 => (5, false, true),
                _ => (4, true, false),
            };
            changes_table |= is_table_change;
            let (index, rest) = split_integer(block, prefix_bits)?;
            plain.extend_from_slice(&block[..block.len() - rest.len()]);
            block = rest;
            if is_literal && index == 0 {
                block = self.copy_string(block, &mut plain)?;
            }
            if is_literal {
                block = self.copy_string(block, &mut plain)?;
            }
        }
        Some((plain, changes_table))
    }

    /// Appends the plain form of the string at the start of `bytes`, and returns the remaining bytes.
    fn copy_string<'a>(&mut self, bytes: &'a [u8], plain: &mut Vec<u8>) -> Option<&'a [u8]> {
        let (length, rest) = split_integer(bytes, 7)?;
        let (mut string, rest) = rest.split_at_checked(length)?;
        let decoded;
        if bytes[0] & IS_HUFFMAN != 0 {
            let huffman = self.huffman.get_or_insert_with(HuffmanDecoder::new);
            decoded = huffman.decode(string).ok()?;
            string = &decoded;
        }
        encode_integer_into(string.len(), 7, 0, plain).ok()?;
        plain.extend_from_slice(string);
        Some(rest)
    }
}

/// Splits off an integer that starts in the low `prefix_bits` of the first byte (section 5.1).
fn split_integer(bytes: &[u8], prefix_bits: u8) -> Option<(usize, &[u8])> {
    let mask = (1_u8 << prefix_bits) - 1;
    let (first, rest) = bytes.split_first()?;
    let mut value = usize::from(first & mask);
    if first & mask < mask {
        return Some((value, rest));
    }
    for (index, byte) in rest.iter().enumerate().take(4) {
        value += usize::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Some((value, &rest[index + 1..]));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    fn fields(pairs: &[(&str, &str)]) -> Option<Fields> {
        let owned = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
        Some(pairs.iter().map(owned).collect())
    }

    #[test]
    fn a_repeated_block_follows_changes_of_the_table() {
        let mut decoder = HeaderDecoder::new();
        let mut decode = |block: &[u8]| decoder.decode(block.to_vec());
        // Index 62 is the newest entry of the dynamic table.
        let (add_a, add_b, newest, empty_table) = (b"\x44\x02/a", b"\x44\x02/b", b"\xbe", b"\x20");
        for (add, path) in [(add_a, "/a"), (add_b, "/b"), (add_a, "/a")] {
            for block in [&add[..], newest, newest] {
                assert_eq!(decode(block), fields(&[(":path", path)]));
            }
        }
        assert!(decode(&[&empty_table[..], b"\x82"].concat()).is_some());
        assert_eq!(decode(newest), None);
    }

    #[test]
    fn valid_and_damaged_blocks_are_decoded_as_by_the_crate_alone() {
        let block = [
            // A table size, an indexed field, and a literal of each kind. The Huffman code of "0" is five zero bits.
            &b"\x3f\xe1\x1f\x84\x44\x85\0\0\0\0\0\x00\x81\x07\x01a\x10\x05token\xff\x17"[..],
            &[0; 150],
            // The literal that was added to the table.
            b"\xbe",
        ]
        .concat();
        let expected = [
            (":path", "/"),
            (":path", "00000000"),
            ("token", &*"0".repeat(240)),
            (":path", "00000000"),
        ];
        assert_eq!(
            HeaderDecoder::new().decode(block.clone()),
            fields(&expected)
        );

        let mut random = ChaCha8Rng::seed_from_u64(1);
        for _ in 0..200 {
            let mut damaged = block.clone();
            damaged[random.random_range(0..25)] = random.random();
            if random.random_bool(0.3) {
                damaged.truncate(random.random_range(0..25));
            }
            let mut alone = Decoder::new();
            alone.set_max_allowed_table_size(TABLE_BYTES_MAX);
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let expected = alone.decode(&damaged).ok().map(|all| {
                all.iter()
                    .filter(|(name, _)| TRACKED_HEADERS.contains(&&name[..]))
                    .map(|(name, value)| (text(name), text(value)))
                    .collect::<Fields>()
            });
            let decoded = HeaderDecoder::new().decode(damaged.clone());
            assert_eq!(decoded, expected, "{damaged:?}");
        }
    }
}
