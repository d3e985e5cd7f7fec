//! Reads one direction of an HTTP/1.1 connection. Source: RFC 9112, section 6 (message body length).

use httparse::{EMPTY_HEADER, Header, Status};
use prost::bytes::{Buf as _, Bytes, BytesMut};

use crate::tap::connection::Unparsed;

/// The maximum size of a message's header section or of a single line, in bytes. Go's server has the same limit.
const HEAD_BYTES_MAX: usize = 1 << 20;
const HEADERS_MAX: usize = 128;

/// A part of a message. `Head` is a [`RequestHead`] or a response's status code.
#[derive(Debug, PartialEq)]
pub(super) enum HttpEvent<Head> {
    Head(Head),
    Body(Bytes),
    End,
}

#[derive(Debug, PartialEq)]
pub(super) struct RequestHead {
    pub method: String,
    pub target: String,
    pub token: Option<String>,
    pub has_leader: Option<String>,
    pub is_websocket: bool,
}

#[derive(Default)]
pub(super) struct HttpReader {
    buffer: BytesMut,
    expected: Expected,
}

/// The part of an HTTP message that the parser expects next.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Expected {
    #[default]
    Head,
    /// This many more bytes of the body.
    Body(u64),
    ChunkSize,
    /// This many more bytes of a chunk, and then a line break.
    Chunk(u64),
    Trailers,
}

impl HttpReader {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next part of a request, or `None` if more bytes are needed.
    pub(super) fn next_of_request(&mut self) -> Result<Option<HttpEvent<RequestHead>>, Unparsed> {
        if self.expected != Expected::Head {
            return self.next_of_body();
        }
        let mut headers = [EMPTY_HEADER; HEADERS_MAX];
        let mut request = httparse::Request::new(&mut headers);
        let Status::Complete(length) = request
            .parse(&self.buffer)
            .map_err(|_| Unparsed::Malformed)?
        else {
            return self.wait_for_more();
        };
        let value = |name| header(request.headers, name).map(str::to_owned);
        let head = RequestHead {
            method: request.method.unwrap_or_default().to_owned(),
            target: request.path.unwrap_or_default().to_owned(),
            token: value("grpc-metadata-token").or_else(|| value("authorization")),
            has_leader: value("grpc-metadata-hasleader"),
            is_websocket: header(request.headers, "upgrade")
                .is_some_and(|to| to.eq_ignore_ascii_case("websocket")),
        };
        self.expected = body_framing(request.headers)?.unwrap_or(Expected::Body(0));
        self.buffer.advance(length);
        Ok(Some(HttpEvent::Head(head)))
    }

    /// Returns the next part of a response, or `None` if more bytes are needed.
    pub(super) fn next_of_response(
        &mut self,
        is_to_head_request: bool,
    ) -> Result<Option<HttpEvent<u16>>, Unparsed> {
        if self.expected != Expected::Head {
            return self.next_of_body();
        }
        let mut headers = [EMPTY_HEADER; HEADERS_MAX];
        let mut response = httparse::Response::new(&mut headers);
        let Status::Complete(length) = response
            .parse(&self.buffer)
            .map_err(|_| Unparsed::Malformed)?
        else {
            return self.wait_for_more();
        };
        let status = response.code.unwrap_or_default();
        self.expected = if is_to_head_request || matches!(status, ..200 | 204 | 304) {
            Expected::Body(0)
        } else {
            // Without framing, the body lasts until the connection closes.
            body_framing(response.headers)?.unwrap_or(Expected::Body(u64::MAX))
        };
        self.buffer.advance(length);
        Ok(Some(HttpEvent::Head(status)))
    }

    fn next_of_body<Head>(&mut self) -> Result<Option<HttpEvent<Head>>, Unparsed> {
        loop {
            match self.expected {
                Expected::Head | Expected::Body(0) => {
                    self.expected = Expected::Head;
                    return Ok(Some(HttpEvent::End));
                }
                Expected::Body(left) => return Ok(self.take_body(left, Expected::Body)),
                Expected::Chunk(left @ 1..) => return Ok(self.take_body(left, Expected::Chunk)),
                Expected::ChunkSize => {
                    let parsed = httparse::parse_chunk_size(&self.buffer)
                        .map_err(|_| Unparsed::Malformed)?;
                    let Status::Complete((length, size)) = parsed else {
                        return self.wait_for_more();
                    };
                    self.buffer.advance(length);
                    self.expected = if size == 0 {
                        Expected::Trailers
                    } else {
                        Expected::Chunk(size)
                    };
                }
                Expected::Chunk(0) | Expected::Trailers => {
                    let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') else {
                        return self.wait_for_more();
                    };
                    let line = self.buffer.split_to(end + 1);
                    if self.expected != Expected::Trailers {
                        self.expected = Expected::ChunkSize;
                    } else if line.trim_ascii().is_empty() {
                        self.expected = Expected::Body(0);
                    }
                }
            }
        }
    }

    fn take_body<Head>(&mut self, left: u64, rest: fn(u64) -> Expected) -> Option<HttpEvent<Head>> {
        let length = self
            .buffer
            .len()
            .min(usize::try_from(left).unwrap_or(usize::MAX));
        self.expected = rest(left - length as u64);
        (length > 0).then(|| HttpEvent::Body(self.buffer.split_to(length).freeze()))
    }

    fn wait_for_more<T>(&self) -> Result<Option<T>, Unparsed> {
        if self.buffer.len() > HEAD_BYTES_MAX {
            return Err(Unparsed::Malformed);
        }
        Ok(None)
    }
}

fn header<'a>(headers: &[Header<'a>], name: &str) -> Option<&'a str> {
    let header = headers
        .iter()
        .find(|header| header.name.eq_ignore_ascii_case(name))?;
    Some(std::str::from_utf8(header.value).ok()?.trim())
}

/// How the headers delimit the body: by length or in chunks. `None` if they do not say.
fn body_framing(headers: &[Header<'_>]) -> Result<Option<Expected>, Unparsed> {
    if header(headers, "transfer-encoding")
        .is_some_and(|coding| coding.eq_ignore_ascii_case("chunked"))
    {
        return Ok(Some(Expected::ChunkSize));
    }
    let length = header(headers, "content-length")
        .map(str::parse)
        .transpose();
    Ok(length.map_err(|_| Unparsed::Malformed)?.map(Expected::Body))
}
