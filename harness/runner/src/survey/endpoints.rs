//! Observes a member's listeners, its HTTP endpoints and the gRPC gateway.

use std::time::Instant;

use client::calls::Call;
use client::connect::HttpClient;
use client::rpc::{Endpoint, Session};
use futures_util::future::{join_all, try_join_all};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::exchange::is_load_error;
use super::facts::{Observation, Values};
use super::metrics::Scrape;
use super::normalise::Normaliser;
use super::requests::RequestRow;
use super::{CONNECTION_FAILED, NO_RESPONSE, POLL, RESPONSE_LIMIT, SETTLE_LIMIT, Survey};
use crate::cluster::{Listener, TlsIdentity};

/// An HTTP method, path and body.
type PageRequest = (&'static str, &'static str, &'static str);

const CLIENT_PAGES: &[PageRequest] = &[
    ("GET", "/version", ""),
    ("POST", "/version", ""),
    ("OPTIONS", "/version", ""),
    ("GET", "/health", ""),
    ("POST", "/health", ""),
    ("GET", "/health?serializable=true", ""),
    ("GET", "/health?exclude=NOSPACE", ""),
    ("GET", "/livez", ""),
    ("GET", "/livez?verbose", ""),
    ("GET", "/livez/serializable_read", ""),
    ("GET", "/readyz", ""),
    ("GET", "/readyz?verbose", ""),
    ("GET", "/readyz?verbose&exclude=linearizable_read", ""),
    ("GET", "/readyz/data_corruption", ""),
    ("GET", "/readyz/non_learner", ""),
    ("HEAD", "/debug/pprof/", ""),
    ("GET", "/v2/keys", ""),
    ("GET", "/v3/kv/range", ""),
    // The key is `survey/l`.
    ("POST", "/v3/kv/range", r#"{"key":"c3VydmV5L2w="}"#),
    (
        "POST",
        "/v3/kv/range",
        r#"{"key":"c3VydmV5L2w=","count_only":true,"unknown":1}"#,
    ),
    ("POST", "/v3/kv/range", "{"),
    ("POST", "/v3beta/kv/range", "{}"),
    ("POST", "/v3/kv/txn", "{}"),
    ("POST", "/v3/lease/timetolive", r#"{"ID":109}"#),
    ("POST", "/v3/cluster/member/list", "{}"),
    ("POST", "/v3/maintenance/status", "{}"),
    ("POST", "/v3/auth/status", "{}"),
    ("POST", "/v3/election/leader", r#"{"name":"bm9uZQ=="}"#),
];

const PEER_PAGES: &[PageRequest] = &[
    ("GET", "/version", ""),
    ("GET", "/members", ""),
    ("GET", "/members/hashkv", "{}"),
    ("GET", "/downgrade/enabled", ""),
    ("GET", "/leases", ""),
    ("GET", "/raft", ""),
];

/// The requests that are sent through every listener. They need no quorum.
const LISTENER_PAGE: PageRequest = ("GET", "/livez", "");
const LISTENER_READ: RequestRow = RequestRow::read(
    Call::Range,
    "with serializable",
    r#"{"key":"survey/none","serializable":true}"#,
);

const VARIABLE_HEADERS: [&str; 3] = ["content-length", "date", "transfer-encoding"];

impl Survey<'_> {
    /// The body of a page, if the member serves it.
    pub(super) async fn get(&self, path: &str) -> Option<String> {
        let response = timeout(RESPONSE_LIMIT, self.http.send("GET", path, ""))
            .await
            .ok()?
            .ok()?;
        response.status().is_success().then(|| response.into_body())
    }

    /// Scrapes the metrics once the member has finished the work of earlier requests.
    pub(super) async fn scrape(&self) -> Option<Scrape> {
        let (start, mut pause) = (Instant::now(), POLL);
        loop {
            let scrape = Scrape::parse(&self.get("/metrics").await?, &self.names);
            if scrape.is_idle() || start.elapsed() + pause > SETTLE_LIMIT / 3 {
                return Some(scrape);
            }
            sleep(pause).await;
            pause *= 2;
        }
    }

    pub(super) async fn observe_pages(&self) -> anyhow::Result<Vec<Observation>> {
        let cluster = self.admin.cluster();
        // A member in a network namespace has no peer port on loopback.
        let peer = self
            .peer_url
            .split_once("://")
            .filter(|(_, address)| address.starts_with("127."));
        let mut clients = vec![(self.http.clone(), CLIENT_PAGES, "over HTTP")];
        if let Some((_, address)) = peer {
            let endpoint = Endpoint {
                address: address.to_owned(),
                ..cluster.roster().endpoint(self.member).await?
            };
            let (_, endpoint) = cluster.roster().tls_identities(&endpoint).swap_remove(0);
            clients.push((HttpClient::new(&endpoint)?, PEER_PAGES, "on its peer port"));
        }
        let mut requests = Vec::new();
        for (http, pages, how) in &clients {
            requests.extend(pages.iter().map(|page| self.observe_page(http, *page, how)));
        }
        if !self.has_quorum {
            return Ok(join_all(requests)
                .await
                .into_iter()
                .flatten()
                .flatten()
                .collect());
        }
        let mut observed = Vec::new();
        for request in requests {
            observed.extend(request.await.into_iter().flatten());
        }
        Ok(observed)
    }

    /// Sends a request through every listener, with every TLS identity.
    pub(super) async fn observe_listeners(&self) -> anyhow::Result<Vec<Observation>> {
        let cluster = self.admin.cluster();
        let listeners = cluster.roster().listeners(self.member).await?;
        let mut requests = Vec::new();
        for listener in &listeners {
            for (identity, endpoint) in cluster.roster().tls_identities(&listener.endpoint) {
                requests.push(self.observe_listener(listener, identity, endpoint));
            }
        }
        Ok(try_join_all(requests)
            .await?
            .into_iter()
            .flatten()
            .collect())
    }

    async fn observe_listener(
        &self,
        listener: &Listener,
        identity: TlsIdentity,
        endpoint: Endpoint,
    ) -> anyhow::Result<Vec<Observation>> {
        let certificate = match identity {
            TlsIdentity::Valid => " with a valid certificate",
            TlsIdentity::Revoked => " with a revoked certificate",
            TlsIdentity::None if endpoint.tls.is_some() => " without a certificate",
            TlsIdentity::None => "",
        };
        let how = format!("through its {} listener{certificate}", listener.label);
        let read = async {
            if !listener.serves_grpc {
                return Ok(Vec::new());
            }
            self.observe_read(Session::new(&endpoint)?, LISTENER_READ, &how)
                .await
        };
        let http = HttpClient::new(&endpoint)?;
        let (read, page) = tokio::join!(read, self.observe_page(&http, LISTENER_PAGE, &how));
        Ok(read?
            .into_iter()
            .chain(page.into_iter().flatten())
            .collect())
    }

    /// Observes the status with the body, and the headers. `None` if the member responds with a timeout.
    async fn observe_page(
        &self,
        http: &HttpClient,
        (method, target, body): PageRequest,
        how: &str,
    ) -> Option<Vec<Observation>> {
        let id = format!("endpoint:{}", target.split('?').next()?);
        let request = format!("{method} {target} {body}");
        let outcome = |value| {
            self.observation(
                &format!("{how}, for {}", request.trim_end()),
                [(id.clone(), value)].into(),
            )
        };
        let response = match self.unless_blocked(http.send(method, target, body)).await {
            None => return Some(vec![outcome(NO_RESPONSE.into())]),
            Some(Err(_)) => return Some(vec![outcome(CONNECTION_FAILED.into())]),
            Some(Ok(response)) if is_load_error(response.body()) => return None,
            Some(Ok(response)) => response,
        };
        let status = response.status().as_u16();
        let mut headers = Values::new();
        for (name, value) in response.headers() {
            if !VARIABLE_HEADERS.contains(&name.as_str()) {
                headers.insert(
                    format!("{id}:{name}"),
                    self.names.replace(value.to_str().unwrap_or_default()),
                );
            }
        }
        Some(vec![
            outcome(format!("{status} {}", self.normalise_body(response.body()))),
            self.observation(
                &format!("{how}, in the {status} response to {}", request.trim_end()),
                headers,
            ),
        ])
    }

    fn normalise_body(&self, body: &str) -> String {
        if let Ok(mut json) = serde_json::from_str::<Value>(body) {
            // The only body that is a list is that of `/members`.
            Normaliser {
                names: &self.names,
                call: None,
                revision: self.revision,
            }
            .apply("members", &mut json);
            return json.to_string();
        }
        // Health checks are listed in random order.
        let mut lines = Vec::from_iter(body.lines().filter(|line| !line.is_empty()));
        lines.sort_unstable();
        self.names.replace(&lines.join("; "))
    }
}
