//! The Raft messages of etcd's peer protocol, and how they travel over HTTP.
//!
//! Sources: `raftpb/raft.proto`, and `http.go`, `stream.go` and `msg_codec.go` in etcd's `rafthttp`.

use api::pb::storagepb::Entry;
use prost::Message as _;

pub(super) const PROPOSAL: i32 = 2;
pub(super) const APPEND: i32 = 3;
pub(super) const APPEND_RESPONSE: i32 = 4;
pub(super) const VOTE: i32 = 5;
pub(super) const VOTE_RESPONSE: i32 = 6;
pub(super) const HEARTBEAT: i32 = 8;
pub(super) const HEARTBEAT_RESPONSE: i32 = 9;
pub(super) const READ_INDEX: i32 = 15;
pub(super) const READ_INDEX_RESPONSE: i32 = 16;

/// The entry type of a membership change, and the types of such changes.
pub(super) const CHANGE: i32 = 1;
pub(super) const ADD_VOTER: i32 = 0;
pub(super) const REMOVE: i32 = 1;
pub(super) const ADD_LEARNER: i32 = 3;

/// A stream with a longer message has another format.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Message {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub to: u64,
    #[prost(uint64, tag = "3")]
    pub from: u64,
    #[prost(uint64, tag = "4")]
    pub term: u64,
    #[prost(uint64, tag = "5")]
    pub log_term: u64,
    #[prost(uint64, tag = "6")]
    pub index: u64,
    #[prost(message, repeated, tag = "7")]
    pub entries: Vec<Entry>,
    #[prost(uint64, tag = "8")]
    pub commit: u64,
    #[prost(bool, tag = "10")]
    pub reject: bool,
    #[prost(uint64, tag = "11")]
    pub reject_hint: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Change {
    #[prost(int32, tag = "2")]
    pub kind: i32,
    #[prost(uint64, tag = "3")]
    pub member: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub context: Vec<u8>,
}

impl Change {
    pub(super) fn promotion(member: u64) -> Self {
        let context = format!(r#"{{"id":{member},"isPromote":true}}"#).into_bytes();
        Self {
            kind: ADD_VOTER,
            member,
            context,
        }
    }

    /// The entry has no index or term yet.
    pub(super) fn to_entry(&self) -> Entry {
        Entry {
            r#type: CHANGE,
            data: self.encode_to_vec(),
            ..Entry::default()
        }
    }

    pub(super) fn of(entry: &Entry) -> Option<Self> {
        (entry.r#type == CHANGE).then(|| Self::decode(entry.data.as_slice()).ok())?
    }
}

/// Splits the first HTTP request off a buffer, if it is complete. Returns its body if it is a Raft message.
pub(super) fn take_request(buffer: &mut Vec<u8>) -> Option<Option<Message>> {
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut request = httparse::Request::new(&mut headers);
    let httparse::Status::Complete(start) = request.parse(buffer).ok()? else {
        return None;
    };
    let length = request
        .headers
        .iter()
        .find(|header| header.name.eq_ignore_ascii_case("content-length"));
    let length = length.and_then(|header| str::from_utf8(header.value).ok()?.parse().ok());
    let end = start.checked_add(length.unwrap_or(0))?;
    let message = Message::decode(buffer.get(start..end)?)
        .ok()
        .filter(|_| request.path == Some("/raft"));
    buffer.drain(..end);
    Some(message)
}

/// Decodes what a member writes to one connection: requests with one message each, or a response that streams them.
#[derive(Default)]
pub(super) struct Connection {
    format: Format,
    http: Vec<u8>,
    /// The content of a response's chunks.
    content: Vec<u8>,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Format {
    #[default]
    Other,
    Requests,
    ResponseHead,
    Chunks,
}

impl Connection {
    /// Takes the data of one write, and returns the messages that it completes.
    pub(super) fn push(&mut self, data: &[u8]) -> Vec<Message> {
        for (start, format) in [
            ("POST /raft ", Format::Requests),
            ("HTTP/1.1 200", Format::ResponseHead),
        ] {
            // Only a chunk's content could also start like this.
            if data.starts_with(start.as_bytes()) && self.format != Format::Chunks {
                *self = Self {
                    format,
                    ..Self::default()
                };
            }
        }
        if self.format == Format::Other {
            return Vec::new();
        }
        self.http.extend_from_slice(data);
        if self.format == Format::Requests {
            let messages = Vec::from_iter(take_request(&mut self.http).flatten());
            if self.http.is_empty() {
                self.format = Format::Other;
            }
            return messages;
        }
        if self.format == Format::ResponseHead {
            let Some(end) = self.http.windows(4).position(|bytes| bytes == b"\r\n\r\n") else {
                return Vec::new();
            };
            let is_stream = String::from_utf8_lossy(&self.http[..end]).contains("chunked");
            self.format = if is_stream {
                Format::Chunks
            } else {
                Format::Other
            };
            self.http.drain(..end + 4);
        }
        self.read_chunks().unwrap_or_else(|| {
            *self = Self::default();
            Vec::new()
        })
    }

    /// Returns `None` if this is not a stream of messages.
    fn read_chunks(&mut self) -> Option<Vec<Message>> {
        while let httparse::Status::Complete((start, size)) =
            httparse::parse_chunk_size(&self.http).ok()?
        {
            let end = start
                + usize::try_from(size)
                    .ok()
                    .filter(|size| (1..MESSAGE_BYTES_MAX).contains(size))?;
            if self.http.len() < end + 2 {
                break;
            }
            self.content
                .extend(self.http.drain(..end + 2).take(end).skip(start));
        }
        let mut messages = Vec::new();
        while let Some(length) = self
            .content
            .first_chunk()
            .map(|bytes| u64::from_be_bytes(*bytes))
        {
            let end = 8 + usize::try_from(length)
                .ok()
                .filter(|length| *length < MESSAGE_BYTES_MAX)?;
            let Some(bytes) = self.content.get(8..end) else {
                break;
            };
            messages.push(Message::decode(bytes).ok()?);
            self.content.drain(..end);
        }
        Some(messages)
    }
}

#[cfg(test)]
mod tests {
    use scenarios::stream::Stream;

    use super::*;

    fn vote(term: u64) -> Message {
        Message {
            kind: VOTE_RESPONSE,
            from: 7,
            term,
            ..Message::default()
        }
    }

    fn stream(messages: &[Message]) -> Vec<u8> {
        let frame = |message: &Message| {
            [
                &(message.encoded_len() as u64).to_be_bytes()[..],
                &message.encode_to_vec(),
            ]
            .concat()
        };
        let content = Vec::from_iter(messages.iter().flat_map(frame));
        let chunk =
            |chunk: &[u8]| [format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat();
        let head =
            b"HTTP/1.1 200 OK\r\nX-Server-Version: 3.5.0\r\nTransfer-Encoding: chunked\r\n\r\n";
        head.iter()
            .copied()
            .chain(content.chunks(11).flat_map(chunk))
            .collect()
    }

    #[test]
    fn messages_are_decoded_however_the_writes_split_them() {
        let messages = [vote(2), vote(300), vote(4)];
        let body = vote(9).encode_to_vec();
        let post = [
            format!(
                "POST /raft HTTP/1.1\r\nContent-Length: {}\r\n\r\n",
                body.len()
            )
            .as_bytes(),
            &body,
        ]
        .concat();
        for (bytes, expected) in [(stream(&messages), &messages[..]), (post, &[vote(9)])] {
            for size in 12..bytes.len() + 1 {
                let mut connection = Connection::default();
                assert_eq!(
                    Vec::from_iter(bytes.chunks(size).flat_map(|write| connection.push(write))),
                    expected
                );
            }
        }
    }

    #[test]
    fn damaged_streams_give_no_more_messages_than_were_sent() {
        let mut random = Stream::new(1, "damage");
        for _ in 0..2_000 {
            let mut bytes = stream(&[vote(2), vote(3)]);
            let at = random.below(bytes.len() as u64) as usize;
            bytes[at] = random.bits() as u8;
            let messages = Connection::default().push(&bytes);
            assert!(messages.iter().filter(|message| message.from == 7).count() <= 2);
        }
    }
}
