//! Parses URLs, and keeps their credentials apart from what is shown.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{
    AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode,
};
use ureq::http::Uri;

#[derive(Clone)]
pub struct Url {
    pub(super) scheme: String,
    /// The host and port.
    pub(super) authority: String,
    pub(super) path: String,
    pub(super) query: String,
    /// The user and password, as the value of an `Authorization` header.
    pub(super) authorization: Option<String>,
}

impl Url {
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (scheme, _) = text.split_once("://").unwrap_or_default();
        let scheme = scheme.to_ascii_lowercase();
        if scheme != "http" && scheme != "https" {
            return Err("the URL must begin with https:// or http://");
        }
        const INVALID: &str = "not a valid URL; check its host and port, and percent-encode spaces and a password's punctuation";
        let uri: Uri = encode_credentials(text).parse().map_err(|_| INVALID)?;
        let authority = uri.authority().ok_or(INVALID)?;
        let has_port = !authority.as_str().ends_with(authority.host());
        if authority.host().is_empty() || has_port && authority.port().is_none() {
            return Err(INVALID);
        }
        let (credentials, address) = authority
            .as_str()
            .rsplit_once('@')
            .unwrap_or(("", authority.as_str()));
        Ok(Self {
            scheme,
            authority: address.to_owned(),
            authorization: (!credentials.is_empty()).then(|| basic_authorization(credentials)),
            path: remove_dot_segments(uri.path()),
            query: uri
                .query()
                .map_or(String::new(), |query| format!("?{query}")),
        })
    }

    /// Whether the URL is a prefix to which object names are appended, rather than the URL of one object.
    pub fn is_prefix(&self) -> bool {
        self.path.ends_with('/')
    }

    pub fn child(&self, name: &str) -> Self {
        Self {
            path: format!("{}{name}", self.path),
            ..self.clone()
        }
    }

    /// Credentials follow a redirect only to the same server.
    pub fn redirect(&self, location: &str) -> Result<Self, &'static str> {
        let Self {
            scheme,
            authority,
            path,
            ..
        } = self;
        const UNSAFE: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');
        let location = utf8_percent_encode(location, UNSAFE).to_string();
        let first_segment = location.split(['/', '?']).next().unwrap_or_default();
        let target = if first_segment.contains(':') {
            location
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
        let mut target =
            Self::parse(&target).map_err(|_| "the server redirected to an invalid URL")?;
        if scheme == "https" && target.scheme == "http" {
            return Err("the server redirected from https to http");
        }
        if (&target.scheme, &target.authority) == (scheme, authority)
            && target.authorization.is_none()
        {
            target.authorization.clone_from(&self.authorization);
        }
        Ok(target)
    }

    /// The URL without its credentials.
    pub(super) fn text(&self) -> String {
        format!(
            "{}://{}{}{}",
            self.scheme, self.authority, self.path, self.query
        )
    }
}

/// Percent-encodes the user and password of a URL, whose scheme is optional. What is already encoded stays as it is.
pub(super) fn encode_credentials(url: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'%');
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + 3));
    // Whitespace ends a URL for `without_credentials`, so it must stay invalid in a password.
    let mut parts = rest.split(|next: char| "/?#".contains(next) || next.is_whitespace());
    let Some((credentials, _)) = parts
        .next()
        .and_then(|authority| authority.rsplit_once('@'))
    else {
        return url.to_owned();
    };
    let encoded: Vec<_> = credentials
        .splitn(2, ':')
        .map(|part| utf8_percent_encode(part, RESERVED).to_string())
        .collect();
    format!(
        "{scheme}{}{}",
        encoded.join(":"),
        &rest[credentials.len()..]
    )
}

/// Resolves `.` and `..` in an absolute path: RFC 3986, section 5.2.4.
fn remove_dot_segments(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => {
                kept.pop();
            }
            name => kept.push(name),
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        kept.push("");
    }
    format!("/{}", kept.join("/"))
}

fn basic_authorization(credentials: &str) -> String {
    let mut decoded: Vec<u8> = percent_decode_str(credentials).collect();
    if !credentials.contains(':') {
        decoded.push(b':');
    }
    format!("Basic {}", STANDARD.encode(decoded))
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
    fn credentials_are_decoded_and_stay_with_their_server() {
        let url = Url::parse("https://me:p%40ss@a.test/").unwrap();
        let authorization = |location| url.redirect(location).unwrap().authorization;
        assert_eq!(
            authorization("https://a.test/b").unwrap(),
            "Basic bWU6cEBzcw=="
        );
        assert_eq!(authorization("https://b.test/"), None);
        let unencoded = Url::parse("https://me:p^ss@a.test/").unwrap();
        assert_eq!(unencoded.authorization.unwrap(), "Basic bWU6cF5zcw==");
    }

    #[test]
    fn redirects_are_resolved_against_the_request() {
        let url = Url::parse("https://store.test/a/b?sig=1").unwrap();
        for (location, target) in [
            ("https://other.test/c", "https://other.test/c"),
            ("//other.test/c?x", "https://other.test/c?x"),
            ("/c?to=http://x", "https://store.test/c?to=http://x"),
            ("c", "https://store.test/a/c"),
            ("../c/./d?x=../", "https://store.test/c/d?x=../"),
            ("/../c//d/..", "https://store.test/c//"),
            ("c d/ü%2F#part", "https://store.test/a/c%20d/%C3%BC%2F"),
            ("?sig=2", "https://store.test/a/b?sig=2"),
        ] {
            assert_eq!(url.redirect(location).unwrap().text(), target);
        }
        assert!(url.redirect("http://store.test/a/b").is_err());
        assert!(url.redirect("file:///c").is_err());
    }
}
