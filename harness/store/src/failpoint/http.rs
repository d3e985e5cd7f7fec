//! gofail's HTTP endpoint (gofail's `runtime/http.go`).

use std::convert::Infallible;
use std::net::{SocketAddr, TcpListener};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;

use super::{FailpointError, NAMES, clear, parse_list, set, status};

/// The time limit for a connection, which carries a single request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a failpoint's `panic` action waits for in-flight HTTP responses before it crashes the process.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
const BODY_LIMIT: usize = 1 << 16;

/// The number of connections that have received a request and not yet sent the response.
static IN_FLIGHT: AtomicUsize = AtomicUsize::new(0);

struct InFlightGuard;

impl InFlightGuard {
    fn new() -> Self {
        IN_FLIGHT.fetch_add(1, Ordering::SeqCst);
        Self
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        IN_FLIGHT.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Waits for in-flight HTTP responses, so that a failpoint's panic does not cut off the response to the request that
/// enabled the failpoint.
pub(super) fn flush_responses() {
    let until = Instant::now() + FLUSH_TIMEOUT;
    while IN_FLIGHT.load(Ordering::SeqCst) > 0 && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Serves gofail's endpoint on a dedicated thread, so that it responds even while all other threads sleep in
/// failpoints.
pub(super) fn start(listener: TcpListener) -> std::io::Result<SocketAddr> {
    let address = listener.local_addr()?;
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    std::thread::Builder::new()
        .name("failpoints".to_owned())
        .spawn(move || runtime.block_on(accept(listener)))?;
    Ok(address)
}

async fn accept(listener: TcpListener) {
    let listener = match tokio::net::TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => crate::fatal!("cannot serve failpoints", "error": error.to_string()),
    };
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(connection(stream))),
            Err(error) => {
                crate::warning!("failpoints: cannot accept", "error": error.to_string());
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn connection(stream: tokio::net::TcpStream) {
    let guard = OnceLock::new();
    let service = service_fn(|request: Request<Incoming>| {
        guard.get_or_init(InFlightGuard::new);
        async { Ok::<_, Infallible>(handle(request).await) }
    });
    let served = http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    // Clients that disconnect or stay silent are ignored.
    let _ = tokio::time::timeout(CONNECTION_TIMEOUT, served).await;
}

fn respond(code: StatusCode, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(text.into()));
    *response.status_mut() = code;
    response
}

fn error_response(code: StatusCode, why: String) -> Response<Full<Bytes>> {
    respond(code, why + "\n")
}

async fn handle(request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (head, body) = request.into_parts();
    let key = head.uri.path().trim_start_matches('/');
    match head.method {
        Method::GET => get(key),
        Method::PUT => match Limited::new(body, BODY_LIMIT).collect().await {
            Ok(body) => put(key, &String::from_utf8_lossy(&body.to_bytes())),
            Err(_) => error_response(StatusCode::BAD_REQUEST, "failed ReadAll in PUT".to_owned()),
        },
        Method::DELETE => match clear(key) {
            Ok(()) => respond(StatusCode::NO_CONTENT, String::new()),
            Err(why) => error_response(
                StatusCode::BAD_REQUEST,
                format!("failed to delete failpoint {why}"),
            ),
        },
        _ => {
            let why = "Method not allowed".to_owned();
            error_response(StatusCode::METHOD_NOT_ALLOWED, why)
        }
    }
}

fn get(key: &str) -> Response<Full<Bytes>> {
    if key.is_empty() {
        return respond(StatusCode::OK, list());
    }
    let failed = |code, why| error_response(code, format!("failed to GET: {why}"));
    match key.strip_suffix("/count") {
        Some(name) => match status(name) {
            Ok((_, hits)) => respond(StatusCode::OK, hits.to_string()),
            Err(why @ FailpointError::NoSuchName) => failed(StatusCode::NOT_FOUND, why),
            Err(why) => failed(StatusCode::INTERNAL_SERVER_ERROR, why),
        },
        None => match status(key) {
            Ok((text, _)) => respond(StatusCode::OK, text + "\n"),
            Err(why) => failed(StatusCode::NOT_FOUND, why),
        },
    }
}

fn list() -> String {
    let mut names = NAMES.to_vec();
    names.sort_unstable();
    let lines = names.into_iter().map(|name| {
        let text = status(name).map_or_else(|_| String::new(), |(text, _)| text);
        format!("{name}={text}\n")
    });
    lines.collect()
}

fn put(key: &str, body: &str) -> Response<Full<Bytes>> {
    let all = if key.eq_ignore_ascii_case("failpoints") {
        match parse_list(body) {
            Ok(all) => all,
            Err(why) => return error_response(StatusCode::BAD_REQUEST, why.to_string()),
        }
    } else {
        vec![(key, body)]
    };
    for (name, terms) in all {
        if let Err(why) = set(name, terms) {
            let why = format!("fail to set failpoint: {why}");
            return error_response(StatusCode::BAD_REQUEST, why);
        }
    }
    respond(StatusCode::NO_CONTENT, String::new())
}
