//! Wraps every page with its style, its script and a content security policy.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use checker::history::words::printable;
use maud::{DOCTYPE, Markup, PreEscaped, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest as _, Sha256};

pub(crate) struct Document<'a> {
    pub(crate) title: &'a str,
    /// The gauntlet build that wrote the page.
    pub(crate) build: &'a str,
    pub(crate) style: &'a str,
    pub(crate) script: &'a str,
    /// Whether `gauntlet serve` serves the page, which may then send requests to that server.
    pub(crate) served: bool,
}

impl Document<'_> {
    pub(crate) fn around(&self, body: &Markup) -> String {
        let document = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta http-equiv="Content-Security-Policy" content=(self.policy());
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    meta name="generator" content=(self.build);
                    title { (self.title) }
                    style { (PreEscaped(self.style)) }
                }
                body {
                    (body)
                    @if !self.script.is_empty() { script { (PreEscaped(self.script)) } }
                }
            }
        };
        document.into_string()
    }

    /// The content security policy: allows only this style and script, and requests to the page's own server.
    fn policy(&self) -> String {
        let hash = |text: &str| STANDARD.encode(Sha256::digest(text.as_bytes()));
        let more = if self.served {
            "form-action 'self'; connect-src 'self'; frame-src 'self'"
        } else {
            "form-action 'none'"
        };
        format!(
            "default-src 'none'; style-src 'sha256-{}'; script-src 'sha256-{}'; base-uri 'none'; {more}",
            hash(self.style),
            hash(self.script),
        )
    }
}

/// Renders a command with a copy button. Lines break only before a flag.
pub(crate) fn command(command: &str) -> Markup {
    let command = printable(command);
    let mut parts = command.split(" --");
    html! {
        div.again {
            code {
                (parts.next().unwrap_or_default())
                @for flag in parts { " " span { "--" (flag) } }
            }
            button.copy type="button" hidden { "Copy" }
        }
    }
}

pub(crate) fn url_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// The relative URL of the report in `dir`. Directory names are encoded, since scenario names may contain anything.
pub(crate) fn report(dir: &str) -> String {
    let names: Vec<_> = dir.split('/').map(url_encode).collect();
    format!("./{}/report.html", names.join("/"))
}

/// The absolute path at which `gauntlet serve` has the page of the job in `dir`.
pub(crate) fn job_page(dir: &str) -> String {
    let names = dir.split('/').filter(|name| !name.is_empty());
    let dir: String = names.map(|name| url_encode(name) + "/").collect();
    format!("/{dir}index.html")
}
