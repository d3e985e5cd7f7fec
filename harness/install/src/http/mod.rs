//! The HTTP client of downloads and uploads. It chooses proxies and CAs as curl does, and its errors contain no URL.

mod proxy;
mod url;

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use ureq::config::ConfigBuilder;
use ureq::http::{Response, request};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::typestate::AgentScope;
use ureq::{Agent, AsSendBody, Body};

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
    let roots = match std::env::var_os("CURL_CA_BUNDLE") {
        Some(bundle) if !bundle.is_empty() && url.scheme == "https" => {
            roots_with(Path::new(&bundle))?
        }
        _ => RootCerts::PlatformVerifier,
    };
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(crypto_provider())
        .root_certs(roots);
    let config = config
        .proxy(proxy::for_url(url)?)
        .max_redirects(0)
        .http_status_as_error(false)
        .tls_config(tls.build());
    if let Some(authorization) = &url.authorization {
        request = request.header("authorization", authorization);
    }
    let request = request.uri(url.text()).body(body)?;
    Agent::from(config.build())
        .run(request)
        .map_err(|error| match error {
            ureq::Error::BadUri(_) => ureq::Error::BadUri("the URL is invalid".into()),
            error => error,
        })
}

#[doc(hidden)]
#[expect(
    deprecated,
    reason = "`ring` has no post-quantum key exchange, but builds much faster than aws-lc"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// The certificates in `bundle` and those of the machine. Debian's curl trusts both as well.
fn roots_with(bundle: &Path) -> io::Result<RootCerts> {
    let own = rustls_native_certs::load_certs_from_paths(Some(bundle), None).certs;
    if own.is_empty() {
        return Err(io::Error::other(format!(
            "no PEM certificate can be read from {}; correct or unset CURL_CA_BUNDLE",
            bundle.display()
        )));
    }
    let machine = rustls_native_certs::load_native_certs().certs;
    let all = own.iter().chain(&machine);
    Ok(all.map(|der| Certificate::from_der(der).to_owned()).into())
}

/// The target of a redirect.
pub fn location(response: &Response<Body>) -> Option<&str> {
    std::str::from_utf8(response.headers().get("location")?.as_bytes()).ok()
}

/// An error of [`send`], with what to do about it.
pub fn describe(error: &ureq::Error, url: &Url) -> String {
    let text = error.to_string();
    let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
    let advice = if has(&["CURL_CA_BUNDLE"]) {
        return text;
    } else if matches!(error, ureq::Error::StatusCode(401)) {
        "put the user and password into the URL, and percent-encode their punctuation"
    } else if matches!(error, ureq::Error::InvalidProxyUrl) {
        "write http_proxy, https_proxy or all_proxy as http://USER:PASSWORD@HOST:PORT or with socks5h://, \
         and percent-encode spaces and punctuation in the login"
    } else if has(&["UnknownIssuer"]) {
        "to trust a private CA, set SSL_CERT_FILE to its certificate"
    } else if has(&["No CA certificates"]) {
        "check SSL_CERT_FILE, or install the package ca-certificates"
    } else if has(&["expired", "not valid yet"]) {
        "check this machine's clock, or renew the server's certificate"
    } else if has(&["CaUsedAsEndEntity"]) {
        "a server's certificate must not be marked as a CA, even if it is self-signed: reissue it with \
         `-addext basicConstraints=CA:FALSE`"
    } else if has(&[
        "invalid peer certificate",
        "HandshakeFailure",
        "ProtocolVersion",
    ]) {
        "the server needs TLS 1.2 or later, and a certificate with its name in subjectAltName and an RSA key of at \
         least 2048 bits, or a P-256, P-384 or Ed25519 key"
    } else if let Some(proxy) = proxy::address_for(url) {
        return format!(
            "{text}; the proxy {proxy} applies, so check http_proxy, https_proxy, all_proxy and no_proxy"
        );
    } else {
        return text;
    };
    format!("{text}; {advice}")
}
