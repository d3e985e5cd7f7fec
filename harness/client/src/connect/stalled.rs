//! Opens connections that stop sending, as those of a crashed or disconnected client do.

use tokio::io::AsyncWriteExt as _;

use super::dial::{Dialer, Stream};
use crate::rpc::Endpoint;

/// The first bytes of a TLS record with a ClientHello of 512 bytes.
const HALF_CLIENT_HELLO: &[u8] = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03";
const HALF_HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2";
const HALF_REQUEST: &[u8] = b"GET /version HTTP/1.1\r\nHost: localhost\r\n";

/// When a connection stops sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StallPoint {
    BeforeFirstByte,
    /// In the TLS handshake or, without TLS, in the preface of HTTP/2.
    InHandshake,
    /// In the headers of an HTTP request.
    InRequest,
}

/// A connection that the client keeps open until it is dropped.
pub struct StalledConnection {
    _stream: Box<dyn Stream>,
}

impl StalledConnection {
    /// Connects to a member of a run. The caller limits the time.
    pub async fn open(endpoint: &Endpoint, point: StallPoint) -> anyhow::Result<Self> {
        let (tls, bytes) = match (point, &endpoint.tls) {
            (StallPoint::BeforeFirstByte, _) => (None, &[][..]),
            (StallPoint::InHandshake, Some(_)) => (None, HALF_CLIENT_HELLO),
            (StallPoint::InHandshake, None) => (None, HALF_HTTP2_PREFACE),
            (StallPoint::InRequest, tls) => (tls.clone(), HALF_REQUEST),
        };
        let address = endpoint.address.clone();
        let dialer = Dialer::for_run(&Endpoint { address, tls }, "root")?;
        let (mut stream, bytes) = match dialer.dial("http/1.1").await {
            // A listener that serves only gRPC may reject HTTP/1.1 in the handshake.
            Err(_) if point == StallPoint::InRequest => {
                (dialer.dial("h2").await?, HALF_HTTP2_PREFACE)
            }
            stream => (stream?, bytes),
        };
        stream.write_all(bytes).await?;
        stream.flush().await?;
        Ok(Self { _stream: stream })
    }
}
