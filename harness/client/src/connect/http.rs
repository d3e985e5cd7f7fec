//! Requests a member's HTTP pages, such as `/metrics` and `/version`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt as _, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tracing::debug;

use super::dial::Dialer;
use crate::rpc::Endpoint;

/// How long a member of a run may take to respond.
const RUN_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_PAGE_BYTES: usize = 10 << 20;

type Connection = SendRequest<String>;

/// A complete response, with any status code.
#[derive(Debug)]
pub struct HttpResponse {
    pub status: u16,
    pub body: String,
}

/// An HTTP/1.1 client for one member. It uses no proxy and follows no redirect. Clones share connections, which stay
/// open until the last clone is dropped.
#[derive(Clone)]
pub struct HttpClient {
    dialer: Dialer,
    limit: Duration,
    idle: Arc<Mutex<Vec<Connection>>>,
}

impl HttpClient {
    /// A client for a member of a run, with a time limit of 2 s. It presents root's certificate if members require one.
    pub fn new(endpoint: &Endpoint) -> anyhow::Result<Self> {
        Self::of(endpoint, "root")
    }

    /// Like [`new`](Self::new), but presents `user`'s certificate.
    pub fn of(endpoint: &Endpoint, user: &str) -> anyhow::Result<Self> {
        Ok(Self::with_dialer(
            Dialer::for_run(endpoint, user)?,
            RUN_TIMEOUT,
        ))
    }

    pub(super) fn with_dialer(dialer: Dialer, limit: Duration) -> Self {
        Self {
            dialer,
            limit,
            idle: Arc::default(),
        }
    }

    /// Returns `None` if there is no complete response within the time limit. The future is boxed, so that it is compiled
    /// only once.
    pub fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Option<HttpResponse>> {
        Box::pin(async move {
            let response = timeout(self.limit, self.send("GET", path, "")).await;
            let response = response.unwrap_or_else(|elapsed| Err(elapsed.into()));
            let member = self.dialer.authority();
            response
                .inspect_err(|error| debug!(member, "GET {path} failed: {error:#}"))
                .ok()
                .map(|response| HttpResponse {
                    status: response.status().as_u16(),
                    body: response.into_body(),
                })
        })
    }

    /// Sends a request that is safe to repeat. The caller limits the time.
    pub async fn send(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> anyhow::Result<hyper::Response<String>> {
        let request = self.request(method, path).body(body.to_owned())?;
        let idle = self.idle.lock().await.pop();
        // An idle connection fails if the member has restarted.
        if let Some(connection) = idle
            && let Ok(response) = self.exchange(connection, request.clone()).await
        {
            return Ok(response);
        }
        self.exchange(self.connect().await?, request).await
    }

    /// Sends a POST request at most once, with no header but `headers` and `Host`. The caller limits the time.
    pub async fn post(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: String,
    ) -> anyhow::Result<hyper::Response<String>> {
        let mut request = self.request("POST", path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(body)?;
        let idle = self.idle.lock().await.pop();
        let connection = match idle.filter(|connection| !connection.is_closed()) {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        self.exchange(connection, request).await
    }

    fn request(&self, method: &str, path: &str) -> hyper::http::request::Builder {
        hyper::Request::builder()
            .method(method)
            .uri(path)
            .header("host", self.dialer.authority())
    }

    async fn connect(&self) -> anyhow::Result<Connection> {
        let stream = TokioIo::new(self.dialer.dial("http/1.1").await?);
        let (connection, driver) = handshake(stream).await?;
        // The task exits when the connection and its response are dropped.
        tokio::spawn(driver);
        Ok(connection)
    }

    async fn exchange(
        &self,
        mut connection: Connection,
        request: hyper::Request<String>,
    ) -> anyhow::Result<hyper::Response<String>> {
        connection.ready().await?;
        let (head, body) = connection.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_PAGE_BYTES).collect();
        let body = body.await.map_err(|error| anyhow!(error))?.to_bytes();
        self.idle.lock().await.push(connection);
        Ok(hyper::Response::from_parts(
            head,
            String::from_utf8_lossy(&body).into_owned(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_connection_is_reused_until_the_member_closes_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        // Responds to two requests on each connection, with the connection's number.
        std::thread::spawn(move || {
            for (number, stream) in listener.incoming().take(2).enumerate() {
                let mut stream = &stream.unwrap();
                let lines = BufReader::new(stream).lines().map_while(Result::ok);
                for _ in lines.filter(String::is_empty).take(2) {
                    write!(
                        stream,
                        "HTTP/1.1 503 X\r\nContent-Length: 1\r\n\r\n{number}"
                    )
                    .unwrap();
                }
            }
        });
        let dialer = Dialer::for_run(&Endpoint { address, tls: None }, "").unwrap();
        let http = HttpClient::with_dialer(dialer, Duration::from_secs(60));
        for number in ["0", "0", "1"] {
            let response = http.get("/health").await.unwrap();
            assert_eq!((response.status, response.body.as_str()), (503, number));
        }
    }
}
