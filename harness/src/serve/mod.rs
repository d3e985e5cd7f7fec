//! An HTTP server on loopback for browsing a directory of runs.
//!
//! To prevent DNS rebinding attacks, the `Host` header must name loopback. Reports may be untrusted, so they are
//! served with a content security policy that forbids all network access. Another local user sees only the files
//! that the file system would let that user read.

mod commands;
mod segments;
mod shelf;
mod visitor;

use std::convert::Infallible;
use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, LOCATION, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use reports::PAGE_BYTES_MAX;
use reports::browse::{self, Search};
use runner::judging::sealed::{SUMMARIES, run_of};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

pub(crate) use self::shelf::RunIndex;
use self::visitor::Visitor;

/// Maximum number of concurrent connections. Further connections wait.
const CONNECTIONS_MAX: usize = 32;
/// Time limit of a connection, which carries one request.
const CONNECTION_LIMIT: Duration = Duration::from_secs(30);
const HEAD_MAX: usize = 1 << 14;
/// Bytes of a file that one response buffers at a time.
const CHUNK: u64 = 1 << 16;

/// The files that are served from a run directory: path suffix and content type.
const FILES: [(&str, &str); 4] = [
    ("/report.html", "text/html; charset=utf-8"),
    ("/index.html", "text/html; charset=utf-8"),
    ("/log", "text/plain; charset=utf-8"),
    ("/stacks", "text/plain; charset=utf-8"),
];

/// The files that are extracted from an archive: those that are served, and those that the index reads.
pub(crate) const ARCHIVE_FILES: [&str; 12] = [
    SUMMARIES,
    "report.html",
    "index.html",
    "log",
    "stacks",
    "plan.toml",
    "verdict.json",
    "story.json",
    "faults.jsonl",
    "results.json",
    "find.json",
    search::hunter::progress::FILE,
];

/// The content security policy for files: a report's inline script may draw its figure, but not use the network. Its
/// links may open another site in a new tab, or leave the frame of a comparison.
const FILE_POLICY: &str = "sandbox allow-scripts allow-popups allow-popups-to-escape-sandbox \
     allow-top-navigation-by-user-activation; default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'";

const NO_RUN: &str = "This run does not exist, or its directory was deleted.";

type HttpResponse = Response<UnsyncBoxBody<Bytes, io::Error>>;

/// Serves requests until the process exits.
pub(crate) async fn serve(shelf: RunIndex, listener: TcpListener) -> Infallible {
    let shelf = Arc::new(shelf);
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let permit = slots.clone().acquire_owned().await;
        let Ok((stream, _)) = listener.accept().await else {
            // For example, out of file descriptors. Wait for other connections to close.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let shelf = shelf.clone();
        tokio::spawn(async move {
            connection(stream, &shelf).await;
            drop(permit);
        });
    }
}

async fn connection(stream: TcpStream, shelf: &Arc<RunIndex>) {
    let (Ok(client), Ok(server)) = (stream.peer_addr(), stream.local_addr()) else {
        return;
    };
    let service = service_fn(|request: Request<Incoming>| {
        let shelf = shelf.clone();
        async move {
            let (head, _) = request.into_parts();
            let host = head
                .headers
                .get(HOST)
                .and_then(|host| host.to_str().ok())
                .unwrap_or_default()
                .to_owned();
            let handler = move || match Visitor::of(client, server) {
                Visitor::Owner => reply(&shelf, &head.method, &host, &head.uri),
                other => reply(&shelf.for_visitor(other), &head.method, &host, &head.uri),
            };
            tokio::task::spawn_blocking(handler).await
        }
    });
    let served = http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(HEAD_MAX)
        .serve_connection(TokioIo::new(stream), service);
    // Errors from a client that disconnects or stays silent are ignored.
    let _ = tokio::time::timeout(CONNECTION_LIMIT, served).await;
}

fn reply(shelf: &RunIndex, method: &Method, host: &str, uri: &Uri) -> HttpResponse {
    if !is_loopback(host) {
        let why = "This server responds only to requests for localhost or 127.0.0.1.";
        return page(StatusCode::MISDIRECTED_REQUEST, browse::refusal(why, None));
    }
    if ![Method::GET, Method::HEAD].contains(method) {
        let why = "This server is read-only.";
        return page(StatusCode::METHOD_NOT_ALLOWED, browse::refusal(why, None));
    }
    let path = percent_decode_str(uri.path()).decode_utf8_lossy();
    if path != "/" {
        return match shelf.page_in(path.trim_matches('/')) {
            Some(name) => redirect(&format!("/{}/{name}", uri.path().trim_matches('/'))),
            None => file(shelf, &path),
        };
    }
    if let Some(address) = shelf.front_page {
        return redirect(address);
    }
    let (mut search, mut dirs) = (Search::default(), Vec::new());
    let mut wants_pair = false;
    for (name, value) in fields(uri.query().unwrap_or_default()) {
        match name {
            "q" => search.text = value,
            "page" => search.page = value.parse().unwrap_or(0),
            "run" => dirs.push(value),
            "pair" => wants_pair = true,
            _ => {}
        }
    }
    let html = match dirs.as_slice() {
        [] if !wants_pair => Some(shelf.list(&search)),
        [dir] if !wants_pair => match shelf.run_page(dir) {
            Some(shelf::RunPage::Page(page)) => Some(page),
            Some(shelf::RunPage::Report(address)) => return redirect(&address),
            None => None,
        },
        [first, second] => shelf.pair([first, second]),
        _ => {
            search.rejected_pick = Some(dirs);
            return page(StatusCode::BAD_REQUEST, shelf.list(&search));
        }
    };
    match html {
        Some(html) => page(StatusCode::OK, html),
        None => not_found(shelf, dirs.first().map_or("", String::as_str), NO_RUN),
    }
}

/// Whether a `Host` header names loopback. The port is ignored, since it may be forwarded.
fn is_loopback(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    ["127.0.0.1", "localhost", "[::1]"].contains(&name)
}

/// Parses a query string into names and values.
fn fields(query: &str) -> impl Iterator<Item = (&str, String)> {
    query.split('&').filter_map(|field| {
        let (name, value) = field.split_once('=')?;
        let value = value.replace('+', " ");
        Some((name, percent_decode_str(&value).decode_utf8_lossy().into()))
    })
}

fn file(shelf: &RunIndex, path: &str) -> HttpResponse {
    let kind = FILES.into_iter().find(|(end, _)| path.ends_with(end));
    let opened = kind.and_then(|(_, kind)| Some((kind, shelf.open(path.trim_start_matches('/'))?)));
    let Some((kind, file)) = opened else {
        return segment_report(shelf, path);
    };
    let is_small = |about: std::fs::Metadata| about.len() <= PAGE_BYTES_MAX as u64;
    if kind.starts_with("text/html") && file.metadata().is_ok_and(is_small) {
        return match io::read_to_string(file.take(PAGE_BYTES_MAX as u64)) {
            Ok(page) => stored_page(shelf, path, &page),
            Err(_) => not_found(shelf, path, "This page cannot be read."),
        };
    }
    let chunks = stream::try_unfold(file, |file| async {
        let read = move || {
            let mut chunk = Vec::new();
            (&file).take(CHUNK).read_to_end(&mut chunk)?;
            io::Result::Ok((chunk, file))
        };
        let (chunk, file) = tokio::task::spawn_blocking(read).await??;
        let more = !chunk.is_empty();
        io::Result::Ok(more.then(|| (Frame::data(Bytes::from(chunk)), file)))
    });
    let body = StreamBody::new(chunks).boxed_unsync();
    respond(StatusCode::OK, kind, body, FILE_POLICY)
}

/// Renders the report of a sealed segment, which a run does not write.
fn segment_report(shelf: &RunIndex, path: &str) -> HttpResponse {
    let dir = path.trim_start_matches('/').strip_suffix("/report.html");
    let Some(dir) = dir.filter(|dir| run_of(dir.as_ref()).is_some()) else {
        let why = if dir.is_some() {
            NO_RUN
        } else {
            "There is no such page."
        };
        return not_found(shelf, path, why);
    };
    match shelf.segment_report(dir) {
        Some(report) => stored_page(shelf, path, &report),
        None => not_found(
            shelf,
            path,
            "This segment is not checked yet, or its records are missing. If it is in an archive, unpack that first.",
        ),
    }
}

fn stored_page(shelf: &RunIndex, path: &str, page: &str) -> HttpResponse {
    let path = path.trim_start_matches('/');
    let page = commands::relocate(page, &shelf.place, path);
    let page = browse::with_navigation(&page, shelf.job_of(path));
    html(StatusCode::OK, page, FILE_POLICY)
}

fn page(code: StatusCode, page: String) -> HttpResponse {
    // The page sets the rest of its policy itself.
    html(code, page, "frame-ancestors 'none'")
}

fn html(code: StatusCode, page: String, policy: &'static str) -> HttpResponse {
    let body = Full::<Bytes>::from(page).map_err(|never| match never {});
    respond(
        code,
        "text/html; charset=utf-8",
        body.boxed_unsync(),
        policy,
    )
}

fn not_found(shelf: &RunIndex, path: &str, why: &str) -> HttpResponse {
    let job = shelf.job_of(path.trim_start_matches('/'));
    page(StatusCode::NOT_FOUND, browse::refusal(why, job))
}

fn redirect(address: &str) -> HttpResponse {
    let mut reply = page(StatusCode::SEE_OTHER, String::new());
    if let Ok(address) = address.parse() {
        reply.headers_mut().insert(LOCATION, address);
    }
    reply
}

fn respond(
    code: StatusCode,
    kind: &'static str,
    body: UnsyncBoxBody<Bytes, io::Error>,
    policy: &'static str,
) -> HttpResponse {
    let mut reply = Response::new(body);
    *reply.status_mut() = code;
    for (name, value) in [
        (CONTENT_TYPE, kind),
        (CONTENT_SECURITY_POLICY, policy),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        (CACHE_CONTROL, "no-store"),
    ] {
        let value = hyper::header::HeaderValue::from_static(value);
        reply.headers_mut().insert(name, value);
    }
    reply
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_host_headers_are_accepted() {
        for host in [
            "127.0.0.1:80",
            "localhost",
            "localhost:4000",
            "[::1]:80",
            "[::1]",
        ] {
            assert!(is_loopback(host), "{host}");
        }
        for host in [
            "",
            "evil.example",
            "localhost.evil.example:80",
            "127.0.0.1.evil.example",
            "evil.example:127.0.0.1",
            "10.0.0.1",
        ] {
            assert!(!is_loopback(host), "{host}");
        }
    }

    #[test]
    fn query_string_is_form_decoded() {
        let read: Vec<_> = fields("q=%22a+b%22+%C3%A9&run=a%2Fb&x").collect();
        assert_eq!(
            read,
            [("q", "\"a b\" é".to_owned()), ("run", "a/b".to_owned())]
        );
    }
}
