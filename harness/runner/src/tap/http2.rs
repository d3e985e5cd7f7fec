//! Reads one direction of an HTTP/2 connection: frames and their headers, as far as gRPC needs them.
//!
//! Sources: RFC 9113 (frames) and gRPC's `doc/PROTOCOL-HTTP2.md` (messages).

use std::io::Read as _;

use flate2::read::GzDecoder;
use prost::bytes::{Buf as _, Bytes, BytesMut};

use super::calls::Payload;
use super::hpack::{Fields, HeaderDecoder};

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER: usize = 9;
const MESSAGE_HEADER: usize = 5;
const HEADER_BLOCK_MAX: usize = 16 << 20;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const PUSH_PROMISE: u8 = 5;
const CONTINUATION: u8 = 9;

const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

#[derive(Debug, PartialEq)]
pub(super) enum StreamEvent {
    Headers { fields: Fields, ends: bool },
    Data { bytes: Bytes, ends: bool },
    Reset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ParseError {
    /// The connection is not plain HTTP/2. It may be HTTP/1.1 or TLS.
    Other,
    Damaged,
}

pub(super) struct FrameReader {
    buffer: BytesMut,
    headers: HeaderDecoder,
    /// The part of the client connection preface that is still expected.
    preface: &'static [u8],
    /// A header block awaiting a CONTINUATION frame: stream ID, END_STREAM flag and the bytes so far.
    block: Option<(u32, bool, Vec<u8>)>,
}

impl FrameReader {
    pub(super) fn of_client() -> Self {
        Self {
            preface: PREFACE,
            ..Self::of_member()
        }
    }

    pub(super) fn of_member() -> Self {
        Self {
            buffer: BytesMut::new(),
            headers: HeaderDecoder::new(),
            preface: &[],
            block: None,
        }
    }

    /// Consumes the next bytes and returns the events that are now complete, with their stream IDs.
    pub(super) fn read(&mut self, bytes: &[u8]) -> Result<Vec<(u32, StreamEvent)>, ParseError> {
        self.buffer.extend_from_slice(bytes);
        let common = self.preface.len().min(self.buffer.len());
        if self.buffer[..common] != self.preface[..common] {
            return Err(ParseError::Other);
        }
        self.preface = &self.preface[common..];
        self.buffer.advance(common);
        let mut decoded = Vec::new();
        while let Some(header) = self.buffer.first_chunk::<FRAME_HEADER>() {
            let &[a, b, c, kind, flags, ref stream @ ..] = header;
            let length = u32::from_be_bytes([0, a, b, c]) as usize;
            let stream = u32::from_be_bytes(*stream) & !(1 << 31);
            if self.buffer.len() < FRAME_HEADER + length {
                break;
            }
            self.buffer.advance(FRAME_HEADER);
            let payload = self.buffer.split_to(length).freeze();
            let frame = self.frame(kind, flags, stream, payload)?;
            decoded.extend(frame.map(|decoded| (stream, decoded)));
        }
        Ok(decoded)
    }

    fn frame(
        &mut self,
        kind: u8,
        flags: u8,
        stream: u32,
        payload: Bytes,
    ) -> Result<Option<StreamEvent>, ParseError> {
        let ends = flags & END_STREAM != 0;
        Ok(match kind {
            DATA => Some(StreamEvent::Data {
                bytes: unpadded(payload, flags)?,
                ends,
            }),
            HEADERS => {
                let skip = if flags & PRIORITY == 0 { 0 } else { 5 };
                let payload = unpadded(payload, flags)?;
                let block = payload.get(skip..).ok_or(ParseError::Damaged)?;
                self.headers(stream, ends, block.to_vec(), flags)?
            }
            CONTINUATION => {
                let (of, ends, mut block) = self.block.take().ok_or(ParseError::Damaged)?;
                block.extend_from_slice(&payload);
                self.headers(of, ends, block, flags)?
            }
            RST_STREAM => Some(StreamEvent::Reset),
            // etcd never uses server push, and skipping this frame would lose HPACK state.
            PUSH_PROMISE => return Err(ParseError::Damaged),
            _ => None,
        })
    }

    fn headers(
        &mut self,
        stream: u32,
        ends: bool,
        block: Vec<u8>,
        flags: u8,
    ) -> Result<Option<StreamEvent>, ParseError> {
        if block.len() > HEADER_BLOCK_MAX {
            return Err(ParseError::Damaged);
        }
        if flags & END_HEADERS == 0 {
            self.block = Some((stream, ends, block));
            return Ok(None);
        }
        let fields = self.headers.decode(block).ok_or(ParseError::Damaged)?;
        Ok(Some(StreamEvent::Headers { fields, ends }))
    }
}

fn unpadded(mut payload: Bytes, flags: u8) -> Result<Bytes, ParseError> {
    if flags & PADDED != 0 {
        let padding = payload.try_get_u8().map_err(|_| ParseError::Damaged)?;
        let length = payload.len().checked_sub(usize::from(padding));
        payload.truncate(length.ok_or(ParseError::Damaged)?);
    }
    Ok(payload)
}

/// Reassembles gRPC messages, each of which is a compression flag, a length and a payload.
pub(super) struct MessageDecoder {
    buffer: BytesMut,
    bytes_max: usize,
    /// The remaining bytes of a message that is too large.
    skipping: usize,
}

impl MessageDecoder {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            buffer: BytesMut::new(),
            bytes_max,
            skipping: 0,
        }
    }

    /// Consumes the next bytes and returns the messages that are now complete or known to be unreadable.
    pub(super) fn read(&mut self, bytes: &[u8]) -> Vec<Payload> {
        self.buffer.extend_from_slice(bytes);
        let mut messages = Vec::new();
        loop {
            let skipped = self.skipping.min(self.buffer.len());
            self.buffer.advance(skipped);
            self.skipping -= skipped;
            let Some(&[compressed, a, b, c, d]) = self.buffer.first_chunk() else {
                return messages;
            };
            let length = u32::from_be_bytes([a, b, c, d]) as usize;
            if length > self.bytes_max {
                self.skipping = MESSAGE_HEADER + length;
                messages.push(None);
            } else if self.buffer.len() >= MESSAGE_HEADER + length {
                self.buffer.advance(MESSAGE_HEADER);
                let message = self.buffer.split_to(length).freeze();
                messages.push(if compressed == 0 {
                    Some(message)
                } else {
                    decompress(&message, self.bytes_max)
                });
            } else {
                return messages;
            }
        }
    }
}

/// Decompresses a message. Of gRPC's compression algorithms, etcd supports only gzip.
fn decompress(message: &[u8], bytes_max: usize) -> Payload {
    let mut plain = Vec::new();
    let mut decoder = GzDecoder::new(message).take(bytes_max as u64 + 1);
    let length = decoder.read_to_end(&mut plain).ok()?;
    (length <= bytes_max).then(|| plain.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, 3], payload].concat()
    }

    #[test]
    fn frames_are_parsed_however_the_input_is_split() {
        // ":path: /a" as a literal without index, in two frames, then a padded message.
        let block = b"\x04\x02/a";
        let message = [&[2][..], &[0, 0, 0, 0, 1, 9], &[0, 0]].concat();
        let bytes = [
            PREFACE.to_vec(),
            frame(4, 0, &[]),
            frame(HEADERS, 0, &block[..2]),
            frame(CONTINUATION, END_HEADERS, &block[2..]),
            frame(DATA, PADDED | END_STREAM, &message),
            frame(RST_STREAM, 0, &[0, 0, 0, 8]),
        ]
        .concat();
        let expected = vec![
            (
                3,
                StreamEvent::Headers {
                    fields: [(":path".into(), "/a".into())].into(),
                    ends: false,
                },
            ),
            (
                3,
                StreamEvent::Data {
                    bytes: Bytes::from_static(&[0, 0, 0, 0, 1, 9]),
                    ends: true,
                },
            ),
            (3, StreamEvent::Reset),
        ];
        for size in [1, 7, bytes.len()] {
            let mut reader = FrameReader::of_client();
            let decoded = bytes
                .chunks(size)
                .flat_map(|some| reader.read(some).unwrap());
            assert_eq!(
                decoded.collect::<Vec<_>>(),
                expected,
                "{size} bytes at a time"
            );
        }
        assert_eq!(
            FrameReader::of_client().read(b"GET /health"),
            Err(ParseError::Other)
        );
    }

    #[test]
    fn messages_are_reassembled_and_decompressed() {
        let mut messages = MessageDecoder::new(64);
        assert!(messages.read(&[0, 0, 0, 0, 2, 5]).is_empty());
        assert_eq!(
            messages.read(&[6, 0, 0, 0, 0, 0]),
            [Some(vec![5, 6].into()), Some(Bytes::new())]
        );
        let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut packer, b"abc").unwrap();
        let compressed = packer.finish().unwrap();
        let length = u32::try_from(compressed.len()).unwrap().to_be_bytes();
        let bytes = [&[1][..], &length, &compressed].concat();
        assert_eq!(messages.read(&bytes), [Some("abc".into())]);
        // An oversized message and one that is not gzip are skipped, and the next is read.
        assert_eq!(messages.read(&[0, 0, 0, 0, 65, 7]), [None]);
        let rest = [&[7; 64][..], &[1, 0, 0, 0, 1, 7], &[0, 0, 0, 0, 1, 9]].concat();
        assert_eq!(messages.read(&rest), [None, Some(vec![9].into())]);
    }

    /// Arbitrary client input is parsed or rejected, without a panic.
    #[test]
    fn arbitrary_bytes_cause_no_panic() {
        let block = frame(HEADERS, END_HEADERS, b"\x04\x02/a");
        let whole = [
            PREFACE,
            &block,
            &frame(DATA, PADDED, &[1, 0, 0, 0, 0, 0, 0]),
        ]
        .concat();
        let mut seed = 1_u32;
        let mut draw = |below: usize| {
            seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (seed >> 8) as usize % below
        };
        for _ in 0..20_000 {
            let mut bytes = whole.clone();
            for _ in 0..=draw(4) {
                let place = PREFACE.len() + draw(bytes.len() - PREFACE.len());
                bytes[place] = draw(256) as u8;
            }
            for (_, decoded) in FrameReader::of_client().read(&bytes).unwrap_or_default() {
                if let StreamEvent::Data { bytes, .. } = decoded {
                    let _ = MessageDecoder::new(64).read(&bytes);
                }
            }
        }
    }
}
