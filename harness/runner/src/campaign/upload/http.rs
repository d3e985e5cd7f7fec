//! Stores a file by HTTP PUT. The URL may be signed, so no message includes it.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use install::http;
use reqwest::Url;
use reqwest::blocking::Client;
use reqwest::header::LOCATION;
use reqwest::redirect::Policy;

const REDIRECTS_MAX: usize = 10;

/// Succeeds only if a PUT of the whole file gets a 2xx response.
pub(super) fn put(url: &Url, file: &Path, timeout: Duration) -> anyhow::Result<()> {
    // The client cannot send a file twice, and after a 303 it would take a successful GET for the upload.
    let client = http::client(Client::builder().redirect(Policy::none()), url)?;
    let began = Instant::now();
    let mut url = url.clone();
    for _ in 0..=REDIRECTS_MAX {
        // Azure requires this header. There is no Content-Type, since some of S3's signatures cover it.
        let response = client
            .put(url.clone())
            .header("x-ms-blob-type", "BlockBlob")
            .body(File::open(file)?)
            .timeout(timeout.saturating_sub(began.elapsed()))
            .send()
            .map_err(|error| anyhow!(http::describe(error)))?;
        let status = response.status();
        match (status.as_u16(), response.headers().get(LOCATION)) {
            (200..300, _) => return Ok(()),
            (307 | 308, Some(location)) => {
                let target = url.join(&String::from_utf8_lossy(location.as_bytes()))?;
                // Credentials follow a redirect only to the same server.
                if target.origin() == url.origin() {
                    url.set_path(target.path());
                    url.set_query(target.query());
                } else {
                    url = target;
                }
            }
            _ => bail!("the server responded with {status}; nothing was stored"),
        }
    }
    bail!("the server redirected more than {REDIRECTS_MAX} times; nothing was stored")
}
