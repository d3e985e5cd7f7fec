//! Stores a file by HTTP PUT. The URL may be signed, so no message includes it.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use install::http::{self, REDIRECTS_MAX, Url};
use ureq::Agent;
use ureq::http::Request;

/// Succeeds only if a PUT of the whole file gets a 2xx response.
pub(super) fn put(url: &Url, file: &Path, timeout: Duration) -> anyhow::Result<()> {
    let (began, mut url) = (Instant::now(), url.clone());
    for _ in 0..=REDIRECTS_MAX {
        let config =
            Agent::config_builder().timeout_global(Some(timeout.saturating_sub(began.elapsed())));
        // Azure requires this header. There is no Content-Type, since some of S3's signatures cover it.
        let request = Request::builder()
            .method("PUT")
            .header("x-ms-blob-type", "BlockBlob");
        let response = http::send(config, request, &url, File::open(file)?)
            .map_err(|error| anyhow!(http::describe(&error, &url)))?;
        let status = response.status();
        match (status.as_u16(), http::location(&response)) {
            (200..300, _) => return Ok(()),
            // The other redirects allow the client to repeat the request as a GET.
            (307 | 308, Some(location)) => {
                url = url.redirect(location).map_err(anyhow::Error::msg)?
            }
            _ => bail!("the server responded with {status}; nothing was stored"),
        }
    }
    bail!("the server redirected more than {REDIRECTS_MAX} times; nothing was stored")
}
