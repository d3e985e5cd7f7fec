//! Lets the user's test command request faults over HTTP while it runs.
//!
//! [`VARIABLE`] holds `http://127.0.0.1:PORT/SECRET`. A `POST` to `…/ACTION` or `…/ACTION/TARGET`, with the action's
//! other fields in the query or as a form, responds with a [`FaultReceipt`] in JSON once the fault has taken effect.
//!
//! `lose_response` responds once it is waiting for the next write, and `blackhole_member` once traffic is being
//! dropped, so that the test can send requests meanwhile. An invalid action, secret or method gets the status 400, 403
//! or 405.

mod server;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
pub(crate) use runner::nemesis::FaultReceipt;
use runner::system::usage::usage;

pub(crate) use self::server::ControlServer;

/// The environment variable with the control URL.
pub(crate) const VARIABLE: &str = "GAUNTLET_CONTROL";

/// The timeout of a request for a fault. It is longer than any action takes, since each has time limits of its own.
const REQUEST_LIMIT: Duration = Duration::from_secs(3 * 3_600);

/// Requests a fault at a control URL. The inner error says why a valid action had no effect.
pub(crate) fn request_fault(
    url: &str,
    action: &str,
    fields: &[(String, String)],
) -> anyhow::Result<Result<FaultReceipt, String>> {
    if !is_control_url(url) {
        return Err(usage(format!(
            "{VARIABLE} is not of the form http://127.0.0.1:PORT/SECRET: pass on the value that `gauntlet test` sets"
        )));
    }
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let query = fields
        .iter()
        .map(|(name, value)| format!("{}={}", encode(name), encode(value)));
    let url = format!(
        "{url}/{}?{}",
        encode(action),
        Vec::from_iter(query).join("&")
    );
    let builder = reqwest::blocking::Client::builder()
        .redirect(reqwest::redirect::Policy::none())
        .timeout(REQUEST_LIMIT);
    let url = reqwest::Url::parse(&url)?;
    let response = install::http::direct_client(builder, &url)?
        .post(url)
        .send();
    let response = response.map_err(|error| {
        let error = install::http::describe(error);
        usage(format!(
            "cannot reach `gauntlet test` at the URL in {VARIABLE}: {error}; faults can be requested only while it is running"
        ))
    })?;
    let status = response.status();
    let body = response.text()?;
    if status.is_success() {
        return Ok(Ok(serde_json::from_str(&body).context("invalid response")?));
    }
    let error: serde_json::Value = serde_json::from_str(&body).context("invalid response")?;
    let error = error["error"].as_str().unwrap_or(&body).to_owned();
    if status == server::NO_EFFECT {
        Ok(Err(error))
    } else {
        Err(usage(error))
    }
}

fn is_control_url(url: &str) -> bool {
    let parts = url
        .strip_prefix("http://")
        .and_then(|rest| rest.split_once('/'));
    parts.is_some_and(|(address, secret)| {
        address
            .parse::<SocketAddr>()
            .is_ok_and(|address| address.ip().is_loopback())
            && !secret.is_empty()
            && secret
                .chars()
                .all(|character| character.is_ascii_hexdigit())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_urls_with_a_secret_are_accepted() {
        assert!(is_control_url("http://127.0.0.1:4000/00ff"));
        for url in [
            "",
            "http://127.0.0.1:4000/",
            "http://192.0.2.1:4000/00ff",
            "http://127.0.0.1:1@a/00ff",
        ] {
            assert!(!is_control_url(url), "{url}");
        }
    }
}
