//! etcd's own release archives, in the layout they have on GitHub.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use flate2::read::GzDecoder;
use semver::Version;
use sha2::{Digest, Sha256};
use ureq::Agent;
use ureq::tls::{RootCerts, TlsConfig};

use super::InstallError;
use super::cache::Staging;
use super::error::{Doing, Failure};
use super::probe::hex;

const CONNECT_WITHIN: Duration = Duration::from_secs(5);
const ANSWER_WITHIN: Duration = Duration::from_secs(20);
const STALLED_AFTER: Duration = Duration::from_secs(30);
const DOWNLOAD_WITHIN: Duration = Duration::from_secs(600);
/// Pauses before a server is asked again.
const ASK_AGAIN_AFTER: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3)];
const LARGEST_ARCHIVE: u64 = 512 * 1024 * 1024;
const LARGEST_LIST: u64 = 1024 * 1024;

/// Servers that this process could not reach, and why. Each costs seconds to try.
static UNREACHED: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// Why a server is not to be tried, if it is not.
pub(super) fn unreached(base_url: &str) -> Option<String> {
    let unreached = UNREACHED.lock().unwrap_or_else(PoisonError::into_inner);
    unreached.get(base_url).cloned()
}

/// Asks for a file that is there.
pub(super) fn probe(base_url: &str) -> Result<String, String> {
    let url = format!("{}/v3.5.0/SHA256SUMS", base_url.trim_end_matches('/'));
    match first(&agent(), &url, base_url) {
        Ok(_) => Ok(format!("{base_url} answers")),
        Err(failure) => Err(failure.to_string()),
    }
}

pub(super) fn fetch(
    version: &Version,
    base_url: &str,
    staging: &Staging,
    progress: &mut dyn FnMut(&str),
) -> Result<String, Failure> {
    let Some(arch) = architecture() else {
        return Err(Failure::Next(format!(
            "etcd publishes no Linux archive for {}",
            std::env::consts::ARCH
        )));
    };
    let name = format!("etcd-v{version}-linux-{arch}.tar.gz");
    let base = format!("{}/v{version}", base_url.trim_end_matches('/'));
    let sums_url = format!("{base}/SHA256SUMS");
    let url = format!("{base}/{name}");
    let agent = agent();

    let sums = patiently(progress, || {
        let mut sums = String::new();
        first(&agent, &sums_url, base_url)?
            .read_to_string(&mut sums)
            .map_err(|error| broken_off(&sums_url, &error))?;
        Ok(sums)
    })?;
    let expected = listed_sum(&sums, &name)
        .ok_or_else(|| Failure::Next(format!("{sums_url} does not list {name}")))?;

    progress(&format!("etcd {version}: downloading {url}"));
    let archive = staging.scratch().join(&name);
    let actual = patiently(progress, || download(&agent, &url, &archive))?;
    if actual != expected {
        return Err(Failure::Fatal(InstallError::ChecksumMismatch {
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

fn agent() -> Agent {
    Agent::config_builder()
        .timeout_resolve(Some(CONNECT_WITHIN))
        .timeout_connect(Some(CONNECT_WITHIN))
        .timeout_recv_response(Some(ANSWER_WITHIN))
        .timeout_per_read(Some(STALLED_AFTER))
        .timeout_global(Some(DOWNLOAD_WITHIN))
        .tls_config(
            TlsConfig::builder()
                .root_certs(RootCerts::PlatformVerifier)
                .build(),
        )
        .build()
        .new_agent()
}

/// Asks again, after a while, where a server is busy or a download breaks off.
fn patiently<T>(
    progress: &mut dyn FnMut(&str),
    mut ask: impl FnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    for pause in ASK_AGAIN_AFTER {
        match ask() {
            Err(Failure::Passing(reason)) => progress(&format!("{reason}; asking again")),
            settled => return settled,
        }
        std::thread::sleep(pause);
    }
    ask()
}

/// The first request to a server: remembers if that cannot be reached.
fn first(agent: &Agent, url: &str, base_url: &str) -> Result<impl Read + use<>, Failure> {
    get(agent, url, LARGEST_LIST).map_err(|error| {
        let failure = describe(url, &error);
        if !matches!(error, ureq::Error::StatusCode(_)) {
            let mut unreached = UNREACHED.lock().unwrap_or_else(PoisonError::into_inner);
            unreached.insert(base_url.to_owned(), failure.to_string());
        }
        failure
    })
}

fn get(agent: &Agent, url: &str, limit: u64) -> Result<impl Read + use<>, ureq::Error> {
    let response = agent.get(url).call()?;
    Ok(response
        .into_body()
        .into_with_config()
        .limit(limit)
        .reader())
}

fn describe(url: &str, error: &ureq::Error) -> Failure {
    let what = format!("could not get {url}: {error}");
    match error {
        ureq::Error::StatusCode(404) => Failure::Absent(format!(
            "there is no {url} (HTTP 404): is the version right?"
        )),
        ureq::Error::StatusCode(408 | 429 | 500..) => Failure::Passing(what),
        _ => Failure::Next(what),
    }
}

/// Writes what `url` serves to `into` and returns its SHA-256.
fn download(agent: &Agent, url: &str, into: &Path) -> Result<String, Failure> {
    let body = get(agent, url, LARGEST_ARCHIVE).map_err(|error| describe(url, &error))?;
    let mut digest = Sha256::new();
    copy(
        body,
        into,
        |error| broken_off(url, &error),
        |part| {
            digest.update(part);
        },
    )?;
    Ok(hex(&digest.finalize()))
}

/// Copies into a file. That this cannot be written, on a full disk for example, is no fault of what is read.
pub(super) fn copy(
    mut from: impl Read,
    into: &Path,
    unreadable: impl Fn(io::Error) -> Failure,
    mut seen: impl FnMut(&[u8]),
) -> Result<(), Failure> {
    let mut file = File::create(into).doing("create", into)?;
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let read = from.read(&mut buffer).map_err(&unreadable)?;
        if read == 0 {
            return Ok(());
        }
        seen(&buffer[..read]);
        file.write_all(&buffer[..read]).doing("write", into)?;
    }
}

fn broken_off(url: &str, error: &io::Error) -> Failure {
    Failure::Passing(format!("the download of {url} broke off: {error}"))
}

fn listed_sum(sums: &str, name: &str) -> Option<String> {
    sums.lines().find_map(|line| {
        let (sum, listed) = line.split_once(char::is_whitespace)?;
        (listed.trim_start().trim_start_matches('*') == name).then(|| sum.to_ascii_lowercase())
    })
}

fn unpack(archive: &Path, tree: &Path) -> Result<(), Failure> {
    let unreadable = |error: io::Error| {
        Failure::Next(format!(
            "{} is not a readable archive: {error}",
            archive.display()
        ))
    };
    let file = File::open(archive).doing("open", archive)?;
    let mut entries = tar::Archive::new(GzDecoder::new(BufReader::new(file)));
    for entry in entries.entries().map_err(unreadable)? {
        let mut entry = entry.map_err(unreadable)?;
        let path = entry.path().map_err(unreadable)?.into_owned();
        let Some(name @ ("etcd" | "etcdctl" | "etcdutl")) =
            path.file_name().and_then(|name| name.to_str())
        else {
            continue;
        };
        if entry.header().entry_type().is_file() && path.components().count() == 2 {
            copy(&mut entry, &tree.join(name), unreadable, |_| {})?;
        }
    }
    if fs::exists(tree.join("etcd")).unwrap_or(false) {
        Ok(())
    } else {
        Err(Failure::Next(format!(
            "{} holds no etcd",
            archive.display()
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_no_fault_of_the_archive() {
        let unreadable = |error: io::Error| -> Failure { panic!("{error}") };
        let full = copy(&b"etcd"[..], Path::new("/dev/full"), unreadable, |_| {});
        let error = full.unwrap_err();
        assert!(matches!(error, Failure::Fatal(_)), "{error}");
        assert!(
            error.to_string().contains("could not write /dev/full"),
            "{error}"
        );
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
