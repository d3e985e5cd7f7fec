//! Downloads etcd's official release archives from a server with GitHub's URL layout.
//!
//! A download is tried three times if a request times out, the connection drops or the server is busy.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use checker::history::archive::{Codec, EntryKind, FREE_BYTES, read_tar};
use reqwest::StatusCode;
use reqwest::blocking::ClientBuilder;
use ring::digest::{Context, SHA256};
use semver::Version;

use crate::cache::Staging;
use crate::error::{IoContext, SourceError};
use crate::http;
use crate::probe::hex;
use crate::{BASE_URL_VARIABLE, InstallError};

/// How long the system's resolver waits for a response before it asks again, or asks the next server: resolv.conf(5).
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit for a lookup, and for connecting. It outlasts two lost queries.
const CONNECT_TIMEOUT: Duration = RESOLVER_TIMEOUT.saturating_mul(3);
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(600);
const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3)];
const MAX_ARCHIVE_BYTES: u64 = 512 * 1024 * 1024;
const MAX_CHECKSUMS_BYTES: u64 = 1024 * 1024;

/// Servers that this process failed to reach, with the error. Cached because each attempt takes seconds.
static UNREACHABLE: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

pub(crate) fn unreachable_reason(base_url: &str) -> Option<String> {
    let unreachable_reason = UNREACHABLE.lock().unwrap_or_else(PoisonError::into_inner);
    unreachable_reason.get(base_url).cloned()
}

/// A URL for messages and files. In an invalid URL, the password cannot be identified.
pub(crate) fn display_url(url: &str) -> String {
    match http::parse_url(url) {
        Ok(_) => http::without_credentials(url),
        Err(_) => format!("${BASE_URL_VARIABLE}"),
    }
}

/// Checks that the release server works, by requesting a file that is known to exist.
pub(crate) fn probe(base_url: &str) -> Result<String, String> {
    let url = format!("{}/v3.5.0/SHA256SUMS", base_url.trim_end_matches('/'));
    match get(&url, MAX_CHECKSUMS_BYTES) {
        Ok(_) => Ok(format!("{} responds", display_url(base_url))),
        Err(failure) => Err(failure.describe(&url).to_string()),
    }
}

pub(crate) fn fetch(
    version: &Version,
    base_url: &str,
    staging: &Staging,
    progress: &mut dyn FnMut(&str),
) -> Result<String, SourceError> {
    let Some(arch) = architecture() else {
        return Err(SourceError::Next(format!(
            "etcd publishes no Linux archive for {}",
            std::env::consts::ARCH
        )));
    };
    let name = format!("etcd-v{version}-linux-{arch}.tar.gz");
    let base = format!("{}/v{version}", base_url.trim_end_matches('/'));
    let sums_url = format!("{base}/SHA256SUMS");
    let url = format!("{base}/{name}");

    let sums = checksums(&sums_url, base_url, progress)?;
    let sums_url = display_url(&sums_url);
    let expected = listed_sum(&sums, &name)
        .ok_or_else(|| SourceError::Next(format!("{sums_url} does not list {name}")))?;

    progress(&format!(
        "etcd {version}: downloading {}",
        display_url(&url)
    ));
    let archive = staging.scratch().join(&name);
    let actual = with_retries(progress, || download(&url, &archive))?;
    let url = display_url(&url);
    if actual != expected {
        return Err(SourceError::Fatal(InstallError::ChecksumMismatch {
            url,
            sums_url,
            expected,
            actual,
        }));
    }
    unpack(&archive, &staging.tree())?;
    Ok(format!("release archive {url} (sha256 {actual})"))
}

fn architecture() -> Option<&'static str> {
    match std::env::consts::ARCH {
        "x86_64" => Some("amd64"),
        "aarch64" => Some("arm64"),
        _ => None,
    }
}

/// Retries after a delay if the failure is transient.
fn with_retries<T>(
    progress: &mut dyn FnMut(&str),
    mut attempt: impl FnMut() -> Result<T, SourceError>,
) -> Result<T, SourceError> {
    for pause in RETRY_DELAYS {
        match attempt() {
            Err(SourceError::Transient(reason)) => progress(&format!("{reason}; retrying")),
            settled => return settled,
        }
        std::thread::sleep(pause);
    }
    attempt()
}

/// Downloads the checksums. This is the first request to a server, so it also remembers if no attempt reached it.
fn checksums(
    url: &str,
    base_url: &str,
    progress: &mut dyn FnMut(&str),
) -> Result<String, SourceError> {
    let mut was_reached = false;
    let sums = with_retries(progress, || {
        let body = get(url, MAX_CHECKSUMS_BYTES);
        was_reached |= body
            .as_ref()
            .err()
            .is_none_or(|failure| failure.reached_server);
        io::read_to_string(body.map_err(|failure| failure.describe(url))?)
            .map_err(|error| interrupted(url, &error))
    });
    if !was_reached && let Err(failure) = &sums {
        let mut unreachable_reason = UNREACHABLE.lock().unwrap_or_else(PoisonError::into_inner);
        unreachable_reason.insert(base_url.to_owned(), failure.to_string());
    }
    sums
}

fn get(url: &str, limit: u64) -> Result<impl Read + use<>, FailedRequest> {
    let unsent = |cause: String| FailedRequest {
        cause,
        ..FailedRequest::default()
    };
    let url = http::parse_url(url).map_err(|why| unsent(why.to_owned()))?;
    // The timeout of the inner client covers the whole download, and that of the blocking one each read.
    let builder = ClientBuilder::from(reqwest::Client::builder().timeout(DOWNLOAD_TIMEOUT))
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(READ_TIMEOUT);
    let client = http::client(builder, &url).map_err(|error| unsent(error.to_string()))?;
    let began = Instant::now();
    let response = client
        .get(url)
        .send()
        .and_then(|response| response.error_for_status());
    let response = response.map_err(|error| FailedRequest::new(error, began.elapsed()))?;
    Ok(response.take(limit))
}

#[derive(Default)]
struct FailedRequest {
    cause: String,
    status: Option<StatusCode>,
    reached_server: bool,
    is_transient: bool,
}

impl FailedRequest {
    fn new(error: reqwest::Error, waited: Duration) -> Self {
        let status = error.status();
        let is_dropped = is_dropped(&error);
        let is_transient = match status {
            Some(status) => matches!(status.as_u16(), 408 | 429 | 500..),
            // The resolver, the kernel and proxies report their own timeouts as other errors.
            None => is_dropped || waited >= RESOLVER_TIMEOUT,
        };
        Self {
            cause: http::describe(error),
            status,
            reached_server: status.is_some() || is_dropped,
            is_transient,
        }
    }

    fn describe(&self, url: &str) -> SourceError {
        let url = display_url(url);
        let what = format!("could not get {url}: {}", self.cause);
        if self.status == Some(StatusCode::NOT_FOUND) {
            SourceError::Absent(format!("{url} was not found (HTTP 404): check the version"))
        } else if self.is_transient {
            SourceError::Transient(what)
        } else {
            SourceError::Next(what)
        }
    }
}

/// Whether the server or the proxy accepted the connection, and then closed it without a response.
fn is_dropped(error: &reqwest::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    if !error.is_connect() {
        return error.is_request() && !error.is_timeout();
    }
    http::causes(error)
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| {
            matches!(
                cause.kind(),
                BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
            )
        })
}

/// Downloads `url` to the file `into` and returns its SHA-256.
fn download(url: &str, into: &Path) -> Result<String, SourceError> {
    let body = get(url, MAX_ARCHIVE_BYTES).map_err(|failure| failure.describe(url))?;
    let mut digest = Context::new(&SHA256);
    copy(
        body,
        into,
        |error| interrupted(url, &error),
        |part| {
            digest.update(part);
        },
    )?;
    Ok(hex(digest.finish().as_ref()))
}

/// Copies a stream into a file. A write error, such as a full disk, is not blamed on the source.
pub(crate) fn copy(
    mut from: impl Read,
    into: &Path,
    unreadable: impl Fn(io::Error) -> SourceError,
    mut on_chunk: impl FnMut(&[u8]),
) -> Result<(), SourceError> {
    let mut file = File::create(into).io_context("create", into)?;
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let read = from.read(&mut buffer).map_err(&unreadable)?;
        if read == 0 {
            return Ok(());
        }
        on_chunk(&buffer[..read]);
        file.write_all(&buffer[..read]).io_context("write", into)?;
    }
}

fn interrupted(url: &str, error: &io::Error) -> SourceError {
    let url = display_url(url);
    SourceError::Transient(format!("the download of {url} was interrupted: {error}"))
}

fn listed_sum(sums: &str, name: &str) -> Option<String> {
    sums.lines().find_map(|line| {
        let (sum, listed) = line.split_once(char::is_whitespace)?;
        (listed.trim_start().trim_start_matches('*') == name).then(|| sum.to_ascii_lowercase())
    })
}

fn unpack(archive: &Path, tree: &Path) -> Result<(), SourceError> {
    let unreadable = |error: io::Error| {
        SourceError::Next(format!(
            "{} is not a readable archive: {error}",
            archive.display()
        ))
    };
    let file = File::open(archive).io_context("open", archive)?;
    let result = read_tar(&mut Codec::Gzip.decode(file, FREE_BYTES), &mut |entry| {
        let is_top_file = entry.kind == EntryKind::File && entry.name.components().count() == 2;
        match entry.name.file_name().and_then(|name| name.to_str()) {
            Some(name @ ("etcd" | "etcdctl" | "etcdutl")) if is_top_file => {
                copy(entry.content, &tree.join(name), unreadable, |_| {}).map_err(io::Error::other)
            }
            _ => Ok(()),
        }
    });
    result.map_err(|error| error.downcast().unwrap_or_else(unreadable))?;
    if fs::exists(tree.join("etcd")).unwrap_or(false) {
        Ok(())
    } else {
        Err(SourceError::Next(format!(
            "{} does not contain etcd",
            archive.display()
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_is_not_blamed_on_the_archive() {
        let unreadable = |error: io::Error| -> SourceError { panic!("{error}") };
        let full = copy(&b"etcd"[..], Path::new("/dev/full"), unreadable, |_| {});
        let error = full.unwrap_err();
        assert!(matches!(error, SourceError::Fatal(_)), "{error}");
        assert!(
            error.to_string().contains("could not write /dev/full"),
            "{error}"
        );
    }

    #[test]
    fn a_request_is_retried_after_a_long_wait_but_not_after_a_refused_connection() {
        let port = failpoints::ports::lease().unwrap();
        let url = http::parse_url(&format!("http://127.0.0.1:{}", port.port())).unwrap();
        let client = http::direct_client(ClientBuilder::new(), &url).unwrap();
        for (seconds, is_retried) in [(0, false), (10, true)] {
            let error = client.get(url.clone()).send().unwrap_err();
            let failure = FailedRequest::new(error, Duration::from_secs(seconds));
            assert_eq!(failure.is_transient, is_retried, "{}", failure.cause);
            assert!(!failure.reached_server);
        }
    }

    #[test]
    fn sums_are_found_by_exact_name() {
        let sums =
            "AA11  etcd-v3.5.1-linux-amd64.tar.gz.asc\nBB22 *etcd-v3.5.1-linux-amd64.tar.gz\n";
        let found = listed_sum(sums, "etcd-v3.5.1-linux-amd64.tar.gz");
        assert_eq!(found.as_deref(), Some("bb22"));
        assert_eq!(listed_sum(sums, "etcd-v3.5.1-linux-arm64.tar.gz"), None);
    }
}
