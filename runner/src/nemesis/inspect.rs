//! Sends a member the requests of operational tools: Prometheus, `etcdctl` and Kubernetes probes.

use std::time::Duration;

use anyhow::bail;
use checker::history::MaintenanceRequest::{Hash, HashKv};
use checker::history::{ErrorOrigin, Outcome, Purpose, Request};
use checker::run::error_text;

use super::Nemesis;
use crate::cluster::ExitWatch;

const PAGES: [&str; 4] = ["/metrics", "/health", "/readyz", "/version"];
const HTTP_TIMEOUT: Duration = Duration::from_secs(2);

impl Nemesis {
    pub async fn inspect(&self, member: &str) -> anyhow::Result<String> {
        // The newest revision, the first (which may be compacted), and a future revision.
        let hashes = [0, 1, i64::MAX].map(|revision| HashKv { revision });
        let process = self.admin.cluster().watch_exit(member).await;
        let mut hash = String::new();
        for request in hashes.into_iter().chain([Hash]) {
            let request = Request::Maintenance(request);
            let asked = self.admin.ask(Purpose::Nemesis, 0, member, request);
            hash = match asked.await? {
                Outcome::Ok { .. } => format!("{member} responded"),
                // Tools query any member, so an error from the server also counts as a response.
                refused if is_server_error(&refused) => {
                    format!("{member} refused: {}", error_text(&refused))
                }
                _ if has_exited(process.clone()).await => {
                    return Ok(format!("{member} exited while it was inspected"));
                }
                lost => bail!("{member} was not inspected: {}", error_text(&lost)),
            };
        }
        let endpoint = self.admin.cluster().endpoint(member).await?;
        if endpoint.tls.is_some() {
            return Ok(hash);
        }
        let served = tokio::task::spawn_blocking(move || {
            let served = PAGES.iter().filter(|page| is_served(&endpoint.url(), page));
            served.copied().collect::<Vec<_>>().join(" ")
        });
        Ok(format!("{hash}; pages: {}", served.await?))
    }
}

/// Whether the member was down already, or exits soon.
async fn has_exited(process: Option<ExitWatch>) -> bool {
    match process {
        Some(process) => process.has_exited().await,
        None => true,
    }
}

fn is_server_error(outcome: &Outcome) -> bool {
    let server = ErrorOrigin::Server;
    matches!(outcome, Outcome::Error { origin, .. } if *origin == server)
}

fn is_served(url: &str, page: &str) -> bool {
    let asked = ureq::get(format!("{url}{page}"))
        .config()
        .timeout_global(Some(HTTP_TIMEOUT))
        .build()
        .call();
    asked.is_ok_and(|mut response| response.body_mut().read_to_string().is_ok())
}
