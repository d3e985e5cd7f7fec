//! Parses client URLs in the forms that etcdctl accepts.

use anyhow::Context as _;
use tonic::transport::Uri;

/// The suffix of the schemes of endpoints whose certificate is not verified.
const UNVERIFIED: &str = "+insecure";

/// How a connection is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Plaintext,
    Tls,
    /// TLS that accepts any certificate, as with `--insecure-skip-tls-verify`.
    UnverifiedTls,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Socket {
    /// `HOST:PORT`, or `HOST` for the scheme's default port.
    Tcp(String),
    /// The socket's path.
    Unix(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClientUrl {
    pub(super) socket: Socket,
    pub(super) transport: Transport,
}

/// Splits lists of endpoints at commas, and at whitespace that is not in a socket's path.
pub(super) fn split(lists: &[String]) -> impl Iterator<Item = &str> {
    let items = lists.iter().flat_map(|list| list.split(',')).map(str::trim);
    let endpoints = items.flat_map(|item| {
        let is_path = split_unix(&item.replacen(UNVERIFIED, "", 1)).is_some();
        item.split(move |c: char| c.is_whitespace() && !is_path)
    });
    endpoints.filter(|endpoint| !endpoint.is_empty())
}

impl ClientUrl {
    /// Parses an endpoint of etcdctl. `http` never uses TLS, `https` and `unixs` always do, and the other forms use the
    /// `requested` transport.
    pub(super) fn parse(endpoint: &str, requested: Transport) -> anyhow::Result<Self> {
        let parsed = match split_unix(endpoint) {
            Some((_, "")) => None,
            Some((scheme, path)) => Some((scheme.to_owned(), Socket::Unix(path.to_owned()))),
            None => parse_tcp(endpoint),
        };
        let (scheme, socket) = parsed.with_context(|| {
            // A URL can contain a password.
            let shown = endpoint.rsplit('@').next().unwrap_or_default();
            format!(
                "--endpoints: {shown:?} is not a client URL; pass HOST:PORT, https://HOST:PORT or unix://PATH, and any login in --user"
            )
        })?;
        let transport = match (scheme.as_str(), requested) {
            ("http", _) => Transport::Plaintext,
            ("https" | "unixs", Transport::Plaintext) => Transport::Tls,
            _ => requested,
        };
        Ok(Self { socket, transport })
    }

    /// The URL, with a scheme that also says whether the certificate is verified.
    pub(super) fn encode(&self) -> String {
        match self.transport {
            Transport::UnverifiedTls => self.url().replacen(':', &format!("{UNVERIFIED}:"), 1),
            Transport::Plaintext | Transport::Tls => self.url(),
        }
    }

    /// Like [`parse`](Self::parse), but also accepts the result of [`encode`](Self::encode).
    pub(super) fn decode(endpoint: &str, requested: Transport) -> anyhow::Result<Self> {
        if let Some((scheme, rest)) = endpoint.split_once(':')
            && let Some(scheme) = scheme.strip_suffix(UNVERIFIED)
        {
            return Self::parse(&format!("{scheme}:{rest}"), Transport::UnverifiedTls);
        }
        Self::parse(endpoint, requested)
    }

    pub(super) fn is_tls(&self) -> bool {
        self.transport != Transport::Plaintext
    }

    /// The URL as etcdctl accepts it.
    pub(super) fn url(&self) -> String {
        let suffix = if self.is_tls() { "s" } else { "" };
        match &self.socket {
            Socket::Tcp(address) => format!("http{suffix}://{address}"),
            Socket::Unix(path) => format!("unix{suffix}://{path}"),
        }
    }

    /// The endpoint's name in messages.
    pub(super) fn address(&self) -> String {
        match &self.socket {
            Socket::Tcp(address) => address.clone(),
            Socket::Unix(_) => self.url(),
        }
    }

    /// The authority of HTTP requests.
    pub(super) fn authority(&self) -> &str {
        match &self.socket {
            Socket::Tcp(address) => address,
            Socket::Unix(_) => "localhost",
        }
    }

    /// The name that the member's certificate must have. For a socket, this is its file name without a `:PORT`.
    pub(super) fn host(&self) -> &str {
        let (Socket::Tcp(location) | Socket::Unix(location)) = &self.socket;
        let name = location.rsplit('/').next().unwrap_or_default();
        let with_port = name.rsplit_once(':').filter(|_| !name.ends_with(']'));
        let host = with_port.map_or(name, |(host, _)| host);
        host.trim_matches(['[', ']'])
    }
}

/// Splits a socket's URL into its scheme and path.
fn split_unix(endpoint: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = endpoint.split_once(':')?;
    matches!(scheme, "unix" | "unixs").then(|| (scheme, rest.strip_prefix("//").unwrap_or(rest)))
}

/// Returns the scheme, which may be empty, and the address.
fn parse_tcp(endpoint: &str) -> Option<(String, Socket)> {
    let uri: Uri = endpoint.trim_end_matches('/').parse().ok()?;
    let scheme = match uri.scheme_str() {
        // A bare word is more likely a mistake than a host.
        None => uri.port().map(|_| "")?,
        Some(scheme @ ("http" | "https")) => scheme,
        Some(_) => return None,
    };
    let address = uri.authority()?.as_str();
    let is_plain = matches!(uri.path(), "" | "/") && !address.contains('@');
    let has_valid_port = uri.port().is_some() || Some(address) == uri.host();
    let default_host = if address.starts_with(':') {
        "localhost"
    } else {
        ""
    };
    let socket = Socket::Tcp(format!("{default_host}{address}"));
    (is_plain && has_valid_port).then(|| (scheme.to_owned(), socket))
}

#[cfg(test)]
mod tests {
    use super::Transport::{Plaintext, Tls, UnverifiedTls};
    use super::*;

    #[test]
    fn endpoints_are_read_as_etcdctl_reads_them() {
        for (endpoint, requested, url, host) in [
            ("10.0.0.1:1", Plaintext, "http://10.0.0.1:1", "10.0.0.1"),
            ("10.0.0.1:1", Tls, "https://10.0.0.1:1", "10.0.0.1"),
            (":1", Plaintext, "http://localhost:1", "localhost"),
            ("http://node:1/", UnverifiedTls, "http://node:1", "node"),
            ("https://[::1]:1", Plaintext, "https://[::1]:1", "::1"),
            ("https://[::1]", UnverifiedTls, "https://[::1]", "::1"),
            (
                "unix:///run/a.sock",
                Plaintext,
                "unix:///run/a.sock",
                "a.sock",
            ),
            ("unix:/run/a", Tls, "unixs:///run/a", "a"),
            ("unix:a", UnverifiedTls, "unixs://a", "a"),
            ("unixs://../node:0", Plaintext, "unixs://../node:0", "node"),
            (
                "unixs:a+insecure:1",
                Tls,
                "unixs://a+insecure:1",
                "a+insecure",
            ),
        ] {
            let parsed = ClientUrl::parse(endpoint, requested).unwrap();
            assert_eq!((parsed.url().as_str(), parsed.host()), (url, host));
            assert_eq!(
                ClientUrl::decode(&parsed.encode(), Plaintext).unwrap(),
                parsed
            );
        }
        for endpoint in [
            "node",
            "unix://",
            "https+insecure://node:2379",
            "unixs+insecure://node:2379",
            "http://node:2379/health",
            "http://node:99999",
            "http://root:hunter2@node:2379",
        ] {
            let error = ClientUrl::parse(endpoint, Tls).unwrap_err().to_string();
            assert!(error.contains("not a client URL") && !error.contains("hunter2"));
        }
    }

    #[test]
    fn only_a_path_may_contain_spaces() {
        let lists = ["a:1 b:2, unix:my etcd,,unixs+insecure://c d".to_owned()];
        let expected = ["a:1", "b:2", "unix:my etcd", "unixs+insecure://c d"];
        assert_eq!(Vec::from_iter(split(&lists)), expected);
    }
}
