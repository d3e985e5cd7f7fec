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
use ring::digest::{Context, SHA256};
use semver::Version;
use ureq::Agent;
use ureq::http::Request;

use crate::cache::Staging;
use crate::error::{IoContext, SourceError};
use crate::http::{self, REDIRECTS_MAX, Url};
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
    match Url::parse(url) {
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
            .is_none_or(FailedRequest::reached_server);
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
    let began = Instant::now();
    follow_redirects(url, limit).map_err(|error| FailedRequest {
        error,
        waited: began.elapsed(),
    })
}

fn follow_redirects(url: &str, limit: u64) -> Result<impl Read + use<>, ureq::Error> {
    let invalid = |why: &str| ureq::Error::BadUri(why.to_owned());
    let mut url = Url::parse(url).map_err(invalid)?;
    for _ in 0..=REDIRECTS_MAX {
        let config = Agent::config_builder()
            .timeout_resolve(Some(CONNECT_TIMEOUT))
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_recv_response(Some(READ_TIMEOUT))
            .timeout_per_read(Some(READ_TIMEOUT))
            .timeout_global(Some(DOWNLOAD_TIMEOUT));
        let response = http::send(config, Request::builder(), &url, ())?;
        match (response.status().as_u16(), http::location(&response)) {
            (200..300, _) => {
                return Ok(response
                    .into_body()
                    .into_with_config()
                    .limit(limit)
                    .reader());
            }
            (300..400, Some(location)) => url = url.redirect(location).map_err(invalid)?,
            (status, _) => return Err(ureq::Error::StatusCode(status)),
        }
    }
    Err(ureq::Error::TooManyRedirects)
}

struct FailedRequest {
    error: ureq::Error,
    waited: Duration,
}

impl FailedRequest {
    fn reached_server(&self) -> bool {
        matches!(self.error, ureq::Error::StatusCode(_)) || self.is_dropped()
    }

    /// Whether the server or the proxy accepted the connection, and then closed it without a response.
    fn is_dropped(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        match &self.error {
            ureq::Error::Io(error) => matches!(
                error.kind(),
                BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
            ),
            ureq::Error::ConnectProxyFailed(reason) => reason.contains("did not respond"),
            _ => false,
        }
    }

    fn is_transient(&self) -> bool {
        match &self.error {
            ureq::Error::StatusCode(status) => matches!(status, 408 | 429 | 500..),
            ureq::Error::ConnectProxyFailed(reason) if reason.contains("responded 5") => true,
            ureq::Error::Timeout(_) => true,
            // The resolver, the kernel and proxies report their own timeouts as other errors.
            _ => self.is_dropped() || self.waited >= RESOLVER_TIMEOUT,
        }
    }

    fn describe(&self, url: &str) -> SourceError {
        let cause =
            Url::parse(url).map_or_else(str::to_owned, |url| http::describe(&self.error, &url));
        let url = display_url(url);
        let what = format!("could not get {url}: {cause}");
        match self.error {
            ureq::Error::StatusCode(404) => {
                SourceError::Absent(format!("{url} was not found (HTTP 404): check the version"))
            }
            _ if self.is_transient() => SourceError::Transient(what),
            _ => SourceError::Next(what),
        }
    }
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
    fn a_request_is_retried_after_any_timeout_but_not_after_a_rejection() {
        use ureq::{Error, Timeout};

        let lookup = || Error::Io(io::Error::other("failed to lookup address information"));
        let proxy = |status| Error::ConnectProxyFailed(format!("proxy server responded {status}"));
        for (error, seconds, is_retried) in [
            (Error::Timeout(Timeout::Resolve), 15, true),
            (Error::Timeout(Timeout::Connect), 15, true),
            (Error::Timeout(Timeout::RecvResponse), 30, true),
            (lookup(), 10, true),
            (lookup(), 0, false),
            (proxy(503), 0, true),
            (proxy(407), 0, false),
            (Error::StatusCode(403), 10, false),
        ] {
            let waited = Duration::from_secs(seconds);
            let failure = FailedRequest { error, waited }.describe("https://mirror.test/");
            let is_transient = matches!(failure, SourceError::Transient(_));
            assert_eq!(is_transient, is_retried, "{failure}");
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
