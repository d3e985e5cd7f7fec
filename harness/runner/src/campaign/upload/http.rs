//! Stores a file by HTTP PUT. The URL may be signed, so no message includes it.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use ureq::Agent;
use ureq::http::Uri;
use ureq::tls::{RootCerts, TlsConfig};

const MAX_REDIRECTS: usize = 5;

#[derive(Clone)]
pub(super) struct Url {
    scheme: String,
    authority: String,
    path: String,
    query: String,
}

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let (scheme, _) = text.split_once("://").unwrap_or_default();
        let scheme = scheme.to_ascii_lowercase();
        if scheme != "http" && scheme != "https" {
            return Err(
                "the URL must begin with https:// or http://; for other storage use --upload-command",
            );
        }
        const INVALID: &str = "not a valid URL; check its host and port, and percent-encode spaces";
        let uri: Uri = text.parse().map_err(|_| INVALID)?;
        let authority = uri.authority().ok_or(INVALID)?;
        let has_port = !authority.as_str().ends_with(authority.host());
        if authority.host().is_empty() || has_port && authority.port().is_none() {
            return Err(INVALID);
        }
        Ok(Self {
            scheme,
            authority: authority.to_string(),
            path: uri.path().to_owned(),
            query: uri
                .query()
                .map_or(String::new(), |query| format!("?{query}")),
        })
    }

    /// Whether the URL is a prefix to which object names are appended, rather than the URL of one object.
    pub(super) fn is_prefix(&self) -> bool {
        self.path.ends_with('/')
    }

    pub(super) fn child(&self, name: &str) -> Self {
        Self {
            path: format!("{}{name}", self.path),
            ..self.clone()
        }
    }

    fn redirect(&self, location: &str) -> anyhow::Result<Self> {
        let Self {
            scheme,
            authority,
            path,
            ..
        } = self;
        let first_segment = location.split(['/', '?']).next().unwrap_or_default();
        let target = if first_segment.contains(':') {
            location.to_owned()
        } else if location.starts_with("//") {
            format!("{scheme}:{location}")
        } else if location.starts_with('/') {
            format!("{scheme}://{authority}{location}")
        } else if location.starts_with('?') {
            format!("{scheme}://{authority}{path}{location}")
        } else {
            let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
            format!("{scheme}://{authority}{parent}/{location}")
        };
        let target =
            Self::parse(&target).map_err(|_| anyhow!("the server redirected to an invalid URL"))?;
        if scheme == "https" && target.scheme == "http" {
            bail!("the server redirected from https to http");
        }
        Ok(target)
    }

    fn text(&self) -> String {
        let (scheme, authority) = (&self.scheme, &self.authority);
        format!("{scheme}://{authority}{}{}", self.path, self.query)
    }
}

/// Succeeds only if a PUT of the whole file gets a 2xx response.
pub(super) fn put(url: &Url, file: &Path, timeout: Duration) -> anyhow::Result<()> {
    let (began, mut url) = (Instant::now(), url.clone());
    for _ in 0..=MAX_REDIRECTS {
        let tls = TlsConfig::builder().root_certs(RootCerts::PlatformVerifier);
        let agent: Agent = Agent::config_builder()
            .timeout_global(Some(timeout.saturating_sub(began.elapsed())))
            .max_redirects(0)
            .http_status_as_error(false)
            .tls_config(tls.build())
            .build()
            .into();
        // Azure requires this header. There is no Content-Type, since some of S3's signatures cover it.
        let request = agent.put(url.text()).header("x-ms-blob-type", "BlockBlob");
        let response = request.send(File::open(file)?).map_err(without_url)?;
        let status = response.status();
        let location = response.headers().get("location");
        match (status.as_u16(), location.and_then(|to| to.to_str().ok())) {
            (200..300, _) => return Ok(()),
            // The other redirects allow the client to repeat the request as a GET.
            (307 | 308, Some(location)) => url = url.redirect(location)?,
            _ => bail!("the server responded with {status}; nothing was stored"),
        }
    }
    bail!("the server redirected more than {MAX_REDIRECTS} times; nothing was stored")
}

fn without_url(error: ureq::Error) -> anyhow::Error {
    match error {
        ureq::Error::BadUri(_) | ureq::Error::RequireHttpsOnly(_) => anyhow!("the URL is invalid"),
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_are_resolved_against_the_request() {
        let url = Url::parse("https://store.test/a/b?sig=1").unwrap();
        for (location, target) in [
            ("https://other.test/c", "https://other.test/c"),
            ("//other.test/c?x", "https://other.test/c?x"),
            ("/c?to=http://x", "https://store.test/c?to=http://x"),
            ("c", "https://store.test/a/c"),
            ("?sig=2", "https://store.test/a/b?sig=2"),
        ] {
            assert_eq!(url.redirect(location).unwrap().text(), target);
        }
        assert!(url.redirect("http://store.test/a/b").is_err());
        assert!(url.redirect("file:///c").is_err());
    }
}
