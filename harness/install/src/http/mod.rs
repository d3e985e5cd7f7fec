//! The HTTP client of downloads and uploads. It chooses proxies as curl does, and its errors contain no URL.

mod proxy;
mod url;

use ureq::config::ConfigBuilder;
use ureq::http::{Response, request};
use ureq::tls::{RootCerts, TlsConfig};
use ureq::typestate::AgentScope;
use ureq::{AsSendBody, Body};

pub use self::url::Url;
pub(crate) use self::url::without_credentials;

pub const REDIRECTS_MAX: usize = 10;

/// Sends one request. The caller follows redirects, since each URL may need another proxy. No status is an error.
pub fn send(
    config: ConfigBuilder<AgentScope>,
    mut request: request::Builder,
    url: &Url,
    body: impl AsSendBody,
) -> Result<Response<Body>, ureq::Error> {
    let config = config
        .max_redirects(0)
        .http_status_as_error(false)
        .tls_config(
            TlsConfig::builder()
                .root_certs(RootCerts::PlatformVerifier)
                .build(),
        );
    if let Some(authorization) = &url.authorization {
        request = request.header("authorization", authorization);
    }
    let (agent, request) = proxy::route(config, request, url)?;
    agent.run(request.body(body)?).map_err(|error| match error {
        ureq::Error::BadUri(_) => ureq::Error::BadUri("the URL is invalid".into()),
        error => error,
    })
}

/// The target of a redirect.
pub fn location(response: &Response<Body>) -> Option<&str> {
    response.headers().get("location")?.to_str().ok()
}

/// An error of [`send`], with what to do about it.
pub fn describe(error: &ureq::Error, url: &Url) -> String {
    let text = error.to_string();
    if text.contains("UnknownIssuer") {
        format!("{text}; to trust a private CA, set SSL_CERT_FILE to its certificate")
    } else if text.contains("No CA certificates") {
        format!("{text}; check SSL_CERT_FILE, or install the package ca-certificates")
    } else if proxy::is_configured_for(url) {
        format!("{text}; a proxy applies, so check http_proxy, https_proxy, all_proxy and no_proxy")
    } else {
        text
    }
}
