//! Sends a member the requests of operational tools: Prometheus, `etcdctl` and Kubernetes probes.

use anyhow::bail;
use checker::history::MaintenanceRequest::{Hash, HashKv};
use checker::history::{ErrorOrigin, Outcome, Purpose, Request};
use checker::run::error_text;
use client::connect::HttpClient;
use scenarios::plan::StoreKind;

use crate::cluster::ExitWatch;
use crate::workload::admin::Admin;

const PAGES: [&str; 4] = ["/metrics", "/health", "/readyz", "/version"];

pub(in crate::nemesis) async fn inspect(
    admin: &Admin,
    store: StoreKind,
    member: &str,
) -> anyhow::Result<String> {
    // The newest revision, the first (which may be compacted), and a future revision.
    let hashes = [0, 1, i64::MAX].map(|revision| HashKv { revision });
    let process = admin.cluster().host().watch_exit(member).await;
    let mut hash = String::new();
    for request in hashes.into_iter().chain([Hash]) {
        let request = Request::Maintenance(request);
        let asked = admin.ask(Purpose::Nemesis, 0, member, request);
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
    // The embedded store serves only gRPC.
    if store == StoreKind::Embedded {
        return Ok(hash);
    }
    let http = HttpClient::new(&admin.cluster().roster().http_endpoint(member).await?)?;
    let served = served_pages(&http).await;
    if !served.is_empty() {
        Ok(format!("{hash}; pages: {}", served.join(" ")))
    } else if store == StoreKind::Command {
        // The pages are not part of the v3 API, so another store need not have them.
        Ok(format!("{hash}; it serves none of etcd's HTTP pages"))
    } else if has_exited(process).await {
        Ok(format!("{member} exited while it was inspected"))
    } else {
        bail!(
            "{member} was not inspected: its client port serves none of {}",
            PAGES.join(" ")
        )
    }
}

/// Whether the member was down already, or exits soon.
pub(in crate::nemesis) async fn has_exited(process: Option<ExitWatch>) -> bool {
    match process {
        Some(process) => process.has_exited().await,
        None => true,
    }
}

fn is_server_error(outcome: &Outcome) -> bool {
    let server = ErrorOrigin::Server;
    matches!(outcome, Outcome::Error { origin, .. } if *origin == server)
}

async fn served_pages(http: &HttpClient) -> Vec<&'static str> {
    let mut served = Vec::new();
    for page in PAGES {
        // The probes return 503 during an alarm.
        if http
            .get(page)
            .await
            .is_some_and(|response| matches!(response.status, 200 | 503))
        {
            served.push(page);
        }
    }
    served
}
