//! Requests a member's HTTP endpoints, such as `/metrics` and `/health`.

use std::time::Duration;

use client::rpc::{Endpoint, Tls};
use ureq::Agent;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

const TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    pub(crate) body: String,
}

/// An HTTP/1.1 client for one member. Clones share connections, which stay open until the last clone is dropped.
#[derive(Clone)]
pub(crate) struct HttpClient {
    agent: Agent,
    url: String,
}

impl HttpClient {
    pub(crate) fn new(endpoint: &Endpoint) -> anyhow::Result<Self> {
        let mut config = Agent::config_builder()
            .timeout_global(Some(TIMEOUT))
            .http_status_as_error(false)
            .max_redirects(0)
            // Members are on loopback, whatever proxy the environment names.
            .proxy(None);
        if let Some(tls) = &endpoint.tls {
            config = config.tls_config(tls_config(tls)?);
        }
        Ok(Self {
            agent: config.build().new_agent(),
            url: endpoint.url(),
        })
    }

    /// Returns `None` if there is no complete response within 2 s.
    pub(crate) async fn get(&self, path: &str) -> Option<HttpResponse> {
        let (agent, url) = (self.agent.clone(), format!("{}{path}", self.url));
        let get = move || {
            let mut response = agent.get(url).call().ok()?;
            Some(HttpResponse {
                status: response.status().as_u16(),
                body: response.body_mut().read_to_string().ok()?,
            })
        };
        tokio::task::spawn_blocking(get).await.ok()?
    }
}

/// Trusts the run's CA, and presents root's certificate if members require one.
fn tls_config(tls: &Tls) -> anyhow::Result<TlsConfig> {
    let authority = Certificate::from_pem(tls.ca_pem.as_bytes())?;
    let mut config = TlsConfig::builder().root_certs(RootCerts::new_with_certs(&[authority]));
    if let Some((certificate, key)) = tls.identities.get("root") {
        let certificate = Certificate::from_pem(certificate.as_bytes())?;
        let key = PrivateKey::from_pem(key.as_bytes())?;
        config = config.client_cert(Some(ClientCert::new_with_certs(&[certificate], key)));
    }
    Ok(config.build())
}
