//! The HTTP client of downloads and uploads. Its errors contain no URL, since a URL may have a password or a signature.

use std::error::Error;
use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::sync::Arc;

use hyper_util::client::proxy::matcher::Matcher;
use reqwest::blocking::{Client, ClientBuilder};
use reqwest::{StatusCode, Url};
use rustls::crypto::{CryptoProvider, ring};
use rustls::{ClientConfig, RootCertStore};

/// Parses the URL of a server.
pub fn parse_url(text: &str) -> Result<Url, &'static str> {
    const INVALID: &str = "not a valid URL; check its host and port, and percent-encode spaces and a password's punctuation";
    let (scheme, rest) = text.split_once("://").unwrap_or_default();
    if !matches!(&*scheme.to_ascii_lowercase(), "http" | "https") {
        return Err("the URL must begin with https:// or http://");
    }
    // Whitespace ends a URL for `without_credentials`, which would then leave a password in a message.
    // The parser would skip an empty host, and take the path's first segment for it.
    if text.contains(char::is_whitespace) || rest.starts_with(['/', '\\']) {
        return Err(INVALID);
    }
    Url::parse(text).map_err(|_| INVALID)
}

/// Builds a client for `url` that uses the environment's proxy. Fails if the proxy's variable is invalid.
pub fn client(builder: ClientBuilder, url: &Url) -> io::Result<Client> {
    if let Some(name) = invalid_proxy_variable(url, |name| std::env::var_os(name)) {
        return Err(io::Error::other(format!(
            "{name} is not a valid URL of an HTTP or SOCKS proxy; check its scheme, and percent-encode spaces and a \
             password's punctuation, or unset it"
        )));
    }
    build(builder, url)
}

/// Builds a client for `url` that ignores the environment's proxy.
pub fn direct_client(builder: ClientBuilder, url: &Url) -> io::Result<Client> {
    build(builder.no_proxy(), url)
}

/// `reqwest` would skip an invalid variable and connect directly, which may break the user's policy.
/// `no_proxy` is not consulted, since a redirect may lead to any host.
fn invalid_proxy_variable(
    url: &Url,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Option<&'static str> {
    let first_set = |names: [&'static str; 2]| {
        let first = names
            .into_iter()
            .find_map(|name| Some((name, variable(name)?)));
        first.filter(|(_, value)| !value.is_empty())
    };
    // This is the parser that reads the variables. `reqwest::Proxy::all` accepts more, such as a space in a password.
    let is_valid = |value: &str| Matcher::builder().all(value).build_strict().is_ok();
    // A redirect may also lead from HTTP to HTTPS.
    let http = (url.scheme() == "http").then_some(["HTTP_PROXY", "http_proxy"]);
    http.into_iter()
        .chain([["HTTPS_PROXY", "https_proxy"]])
        .filter_map(|names| first_set(names).or_else(|| first_set(["ALL_PROXY", "all_proxy"])))
        .find(|(_, value)| !value.to_str().is_some_and(is_valid))
        .map(|(name, _)| name)
}

/// The client trusts the machine's CAs and those of `CURL_CA_BUNDLE`, and never leaves HTTPS.
fn build(builder: ClientBuilder, url: &Url) -> io::Result<Client> {
    let is_https = url.scheme() == "https";
    let mut roots = RootCertStore::empty();
    if let Some(bundle) = std::env::var_os("CURL_CA_BUNDLE").filter(|path| !path.is_empty()) {
        let bundle = Path::new(&bundle);
        let own = rustls_native_certs::load_certs_from_paths(Some(bundle), None);
        roots.add_parsable_certificates(own.certs);
        if is_https && roots.is_empty() {
            return Err(io::Error::other(format!(
                "no PEM certificate can be read from {}; correct or unset CURL_CA_BUNDLE",
                bundle.display()
            )));
        }
    }
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let tls = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    builder
        .tls_backend_preconfigured(tls)
        .https_only(is_https)
        .referer(false)
        .user_agent("gauntlet")
        .build()
        .map_err(io::Error::other)
}

#[expect(
    deprecated,
    reason = "`ring` has no post-quantum key exchange, but builds much faster than aws-lc"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// An error and its causes. `io::Error::source` would skip the error that it wraps.
pub(crate) fn causes(error: &reqwest::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &dyn Error), |&error| {
        match error.downcast_ref::<io::Error>() {
            Some(wrapper) => Some(wrapper.get_ref()?),
            None => error.source(),
        }
    })
}

/// Why a request failed, and what to do about it.
pub fn describe(error: reqwest::Error) -> String {
    let error = error.without_url();
    if error.is_redirect() || error.is_builder() {
        return "the server redirected too often, from https to http, or to an invalid URL"
            .to_owned();
    }
    let cause = causes(&error).last().unwrap_or(&error);
    let advice = if error.status() == Some(StatusCode::UNAUTHORIZED) {
        "put the user and password into the URL, and percent-encode their punctuation"
    } else if cause.is::<rustls::Error>() {
        "the server needs a current certificate with its name in subjectAltName and basicConstraints=CA:FALSE; \
         to trust a private CA, set SSL_CERT_FILE to its certificate"
    } else if error.proxy_url().is_some() {
        "a proxy applies, so check http_proxy, https_proxy, all_proxy and no_proxy"
    } else {
        return cause.to_string();
    };
    format!("{cause}; {advice}")
}

/// Removes the user and password from each URL in a text. The user may be a token.
pub(crate) fn without_credentials(text: &str) -> String {
    let mut parts = text.split("://");
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let url = part.split(char::is_whitespace).next().unwrap_or_default();
        // A password may have a slash that is not encoded, but `/@` begins a directory, as on a Go proxy.
        let at = url
            .rmatch_indices('@')
            .map(|(at, _)| at)
            .find(|at| !url[..*at].ends_with('/'));
        result += "://";
        result += &part[at.map_or(0, |at| at + 1)..];
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_removed_from_text() {
        for credentials in ["", "token@", "me:secret@", "me:s@cr/et@"] {
            let text = format!(
                "https://{credentials}a.test/@v/list,http://{credentials}b.test has no etcd@3"
            );
            assert_eq!(
                without_credentials(&text),
                "https://a.test/@v/list,http://b.test has no etcd@3"
            );
        }
    }

    #[test]
    fn an_invalid_proxy_variable_is_named_if_it_would_apply() {
        for (scheme, variables, expected) in [
            ("https", "https_proxy=me:a b@gate:1", Some("https_proxy")),
            ("https", "HTTPS_PROXY=ftp://gate", Some("HTTPS_PROXY")),
            ("https", "https_proxy=;all_proxy=a b", Some("all_proxy")),
            ("http", "http_proxy=a b", Some("http_proxy")),
            ("http", "https_proxy=a b", Some("https_proxy")),
            ("https", "http_proxy=a b", None),
            ("https", "HTTPS_PROXY=gate:1;https_proxy=a b", None),
            ("https", "https_proxy=gate:1;all_proxy=socks://gate", None),
            (
                "http",
                "http_proxy=;all_proxy=socks5h://me:a%20b@gate",
                None,
            ),
        ] {
            let url = parse_url(&format!("{scheme}://a.test")).unwrap();
            let variable = |name: &str| {
                let mut settings = variables.split(';');
                let value = settings.find_map(|text| text.strip_prefix(name)?.strip_prefix('='));
                value.map(OsString::from)
            };
            let found = invalid_proxy_variable(&url, variable);
            assert_eq!(found, expected, "{scheme}: {variables}");
        }
    }

    #[test]
    fn a_url_whose_password_could_not_be_removed_is_invalid() {
        assert!(parse_url("https://me:p^ss@a.test/").is_ok());
        for text in [
            "https://me:p ss@a.test/",
            "https://me:p/ss@a.test/",
            "a.test",
        ] {
            assert!(parse_url(text).is_err(), "{text}");
        }
    }
}
