//! Chooses the proxy that the environment names, with the rules of curl(1), ENVIRONMENT.

use hyper_util::client::proxy::matcher::Matcher;
use ureq::http::Uri;
use ureq::{Error, Proxy, ProxyProtocol};

use super::Url;
use super::url::encode_credentials;

/// The proxy that applies to a URL.
pub(super) fn for_url(url: &Url) -> Result<Option<Proxy>, Error> {
    choose(url, |name| std::env::var(name).ok())
}

/// The host and port of the proxy that applies to a URL.
pub(super) fn address_for(url: &Url) -> Option<String> {
    let proxy = for_url(url).ok()??;
    Some(format!("{}:{}", proxy.host(), proxy.port()))
}

/// Fails if the variable that applies is invalid. A direct connection might break the user's policy.
fn choose(url: &Url, variable: impl Fn(&str) -> Option<String>) -> Result<Option<Proxy>, Error> {
    let first_of = |names: &[&str]| {
        names
            .iter()
            .filter_map(|name| variable(name))
            .find(|value| !value.is_empty())
    };
    // `HTTP_PROXY` is ignored, since a CGI server sets it from a request's header.
    let of_scheme: &[&str] = if url.scheme == "http" {
        &["http_proxy"]
    } else {
        &["https_proxy", "HTTPS_PROXY"]
    };
    let Some(proxy) = first_of(of_scheme).or_else(|| first_of(&["all_proxy", "ALL_PROXY"])) else {
        return Ok(None);
    };
    let exceptions = first_of(&["no_proxy", "NO_PROXY"]).unwrap_or_default();
    let exceptions = exceptions.to_ascii_lowercase();
    let entries: Vec<_> = exceptions
        .split([',', ' '])
        .map(|entry| entry.trim_end_matches('.'))
        .filter(|entry| !entry.is_empty())
        .collect();
    let target = url.text().to_ascii_lowercase();
    let target: Uri = target.parse().map_err(ureq::http::Error::from)?;
    // Only the matcher's exceptions are used: it ignores an invalid proxy, and applies `*` only to names.
    let matcher = Matcher::builder()
        .all("proxy")
        .no(entries.join(","))
        .build_lossy();
    if exceptions == "*" || matcher.intercept(&target).is_none() {
        return Ok(None);
    }
    parse(&proxy).map(Some)
}

/// The default port is 1080, except for an HTTPS proxy.
fn parse(text: &str) -> Result<Proxy, Error> {
    let proxy = Proxy::new(&encode_credentials(text))?;
    match proxy.uri().authority() {
        Some(authority)
            if authority.port().is_none() && proxy.protocol() == ProxyProtocol::Http =>
        {
            Proxy::new(&format!("http://{authority}:1080"))
        }
        _ => Ok(proxy),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_has_the_port_and_login_that_it_has_for_curl() {
        for (text, port, login) in [
            ("gate.test", 1080, None),
            ("https://gate.test", 443, None),
            ("http://gate.test:80/", 80, None),
            (
                r"http://CORP\me:a^b@gate.test/",
                1080,
                Some((r"CORP\me", "a^b")),
            ),
            (
                "me@corp:p%40ss:[ü]@gate.test:3128",
                3128,
                Some(("me@corp", "p@ss:[ü]")),
            ),
        ] {
            let proxy = parse(text).unwrap();
            assert_eq!((proxy.host(), proxy.port()), ("gate.test", port), "{text}");
            assert_eq!(proxy.username().zip(proxy.password()), login, "{text}");
        }
    }

    #[test]
    fn variables_mean_what_they_mean_to_curl() {
        for (url, variables, expected) in [
            ("http://m.corp.test", "https_proxy=a;HTTP_PROXY=b", "direct"),
            ("http://m.corp.test", "http_proxy=a:3128;all_proxy=b", "a"),
            (
                "https://m.corp.test",
                "https_proxy=a;HTTPS_PROXY=b;all_proxy=socks5://c",
                "a",
            ),
            (
                "https://m.corp.test",
                "https_proxy=;ALL_PROXY=socks5h://c",
                "c",
            ),
            (
                "https://m.corp.test",
                "https_proxy=a;no_proxy=other, corp.test",
                "direct",
            ),
            (
                "https://mcorp.test",
                "https_proxy=a;no_proxy=corp.test",
                "a",
            ),
            (
                "https://127.0.0.2",
                "https_proxy=a;NO_PROXY=127.0.0.0/8",
                "direct",
            ),
            (
                "https://corp.test",
                "https_proxy=a;no_proxy=other corp.test.",
                "direct",
            ),
            ("https://127.0.0.2", "https_proxy=a;no_proxy=*", "direct"),
            (
                "https://M.corp.test",
                "https_proxy=a;no_proxy=.Corp.test",
                "direct",
            ),
            ("https://m.corp.test", "https_proxy=ftp://a", "invalid"),
        ] {
            let variable = |name: &str| {
                variables
                    .split(';')
                    .find_map(|entry| Some(entry.strip_prefix(name)?[1..].to_owned()))
            };
            let chosen = choose(&Url::parse(url).unwrap(), variable);
            let host = chosen.as_ref().map_or("invalid", |proxy| {
                proxy.as_ref().map_or("direct", Proxy::host)
            });
            assert_eq!(host, expected, "{url} {variables}");
        }
    }
}
