//! A client for gofail's HTTP endpoint.
//!
//! Source: gofail's `runtime/http.go`. Names are not escaped in paths.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{GofailError, Terms};

/// Timeout for a request. Even a loaded process responds in milliseconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum response size, in bytes. etcd has about 60 failpoints.
const MAX_RESPONSE_BYTES: u64 = 1 << 20;

/// The endpoint of one process that was built with gofail and started with [`endpoint`](super::endpoint).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gofail {
    address: SocketAddr,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub name: String,
    /// The failpoint's terms; `None` if it is disabled.
    pub terms: Option<String>,
}

struct HttpResponse {
    status: u16,
    body: String,
}

impl Gofail {
    pub fn new(address: SocketAddr) -> Self {
        Self { address }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub async fn list(&self) -> Result<Vec<Listed>, GofailError> {
        let response = self.request("GET", "", "").await?;
        if response.status != 200 {
            return Err(self.status_error(response));
        }
        let lines = response.body.lines().filter(|line| !line.is_empty());
        let listed = lines.map(|line| {
            let (name, terms) = line.split_once('=').unwrap_or((line, ""));
            Listed {
                name: name.to_owned(),
                terms: (!terms.is_empty()).then(|| terms.to_owned()),
            }
        });
        Ok(listed.collect())
    }

    /// Returns a failpoint's terms; `None` if it is disabled.
    pub async fn get(&self, name: &str) -> Result<Option<String>, GofailError> {
        let response = self.request("GET", name, "").await?;
        match response.status {
            200 => Ok(Some(response.body.trim_end().to_owned())),
            _ if is_disabled(&response) => Ok(None),
            _ => Err(self.point_error(name, response).await),
        }
    }

    pub async fn set(&self, name: &str, terms: &Terms) -> Result<(), GofailError> {
        let response = self.request("PUT", name, &terms.to_string()).await?;
        match response.status {
            200..300 => Ok(()),
            _ => Err(self.point_error(name, response).await),
        }
    }

    /// Disables a failpoint and returns whether it was enabled. Does not wake a thread that is sleeping in it.
    pub async fn clear(&self, name: &str) -> Result<bool, GofailError> {
        let response = self.request("DELETE", name, "").await?;
        match response.status {
            200..300 => Ok(true),
            _ if is_disabled(&response) => Ok(false),
            _ => Err(self.point_error(name, response).await),
        }
    }

    /// The number of times that a failpoint has triggered since it was enabled; `None` if it is disabled.
    /// gofail before 0.2 has no counters and reports that the failpoint does not exist.
    pub async fn count(&self, name: &str) -> Result<Option<u64>, GofailError> {
        let response = self.request("GET", &format!("{name}/count"), "").await?;
        match (response.status, response.body.trim().parse()) {
            (200, Ok(count)) => Ok(Some(count)),
            _ if is_disabled(&response) => Ok(None),
            _ => Err(self.point_error(name, response).await),
        }
    }

    async fn point_error(&self, name: &str, response: HttpResponse) -> GofailError {
        if !response.body.contains("does not exist") {
            return self.status_error(response);
        }
        let all = self.list().await.unwrap_or_default();
        let mut near: Vec<_> = all
            .into_iter()
            .map(|point| {
                (
                    strsim::normalized_levenshtein(&point.name, name),
                    point.name,
                )
            })
            .collect();
        near.sort_by(|(a, a_name), (b, b_name)| b.total_cmp(a).then(a_name.cmp(b_name)));
        GofailError::NoSuchPoint {
            address: self.address,
            name: name.to_owned(),
            nearest: near.into_iter().take(5).map(|(_, name)| name).collect(),
        }
    }

    fn status_error(&self, response: HttpResponse) -> GofailError {
        GofailError::Refused {
            address: self.address,
            status: response.status,
            answer_text: response.body.trim().chars().take(500).collect(),
        }
    }

    /// Sends one request on a new connection. Uses HTTP/1.0, so that the body is not chunked and ends with the
    /// connection.
    async fn request(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<HttpResponse, GofailError> {
        super::check_name(path)?;
        let request = format!(
            "{method} /{path} HTTP/1.0\r\nHost: {}\r\nContent-Length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        );
        let exchange = async {
            let mut stream = TcpStream::connect(self.address).await?;
            stream.write_all(request.as_bytes()).await?;
            let mut response = Vec::new();
            let read = stream
                .take(MAX_RESPONSE_BYTES)
                .read_to_end(&mut response)
                .await;
            // A process that a failpoint has just killed may send its response and then reset the connection.
            match read {
                Err(error) if response.is_empty() => Err(error),
                _ => Ok(response),
            }
        };
        let unreachable = |reason| GofailError::Unreachable {
            address: self.address,
            reason,
        };
        let response = timeout(REQUEST_TIMEOUT, exchange)
            .await
            .unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut)))
            .map_err(unreachable)?;
        parse(&response)
            .ok_or_else(|| unreachable(io::Error::other("the response is not complete HTTP")))
    }
}

/// Checks the body, because gofail reports a disabled failpoint with three different status codes.
fn is_disabled(response: &HttpResponse) -> bool {
    response.body.contains("failpoint is disabled")
}

fn parse(response: &[u8]) -> Option<HttpResponse> {
    let text = std::str::from_utf8(response).ok()?;
    let (head, body) = text.split_once("\r\n\r\n")?;
    let mut lines = head.split("\r\n");
    let first = lines.next()?.strip_prefix("HTTP/1.")?;
    let status = first.split(' ').nth(1)?.parse().ok()?;
    let length = lines.find_map(|line| {
        let (name, value) = line.split_once(':')?;
        let same = name.eq_ignore_ascii_case("content-length");
        same.then(|| value.trim().parse::<usize>().ok())?
    });
    let body = match length {
        Some(length) => body.get(..length)?,
        None => body,
    };
    Some(HttpResponse {
        status,
        body: body.to_owned(),
    })
}
