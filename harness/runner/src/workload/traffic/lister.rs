//! Lists the preloaded keys in pages during the traffic, as a Kubernetes API server lists a resource type.

use std::time::{Duration, Instant};

use checker::history::{Purpose, RangeRequest, Request, Response};

use super::Shared;
use crate::workload::admin::Admin;
use crate::workload::pages::page_bounds;

/// After a page, a lister pauses for as long as the page took, within these bounds.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// Lists until traffic ends. All pages of a list are read from one member, at the revision of the first. After an error,
/// the remaining pages are read from the next member, at a new revision.
pub(super) async fn list_preload(
    admin: Admin,
    shared: Shared,
    mut turn: usize,
) -> anyhow::Result<()> {
    let bounds = page_bounds(&admin.preloaded().layout);
    let pages = bounds.len().saturating_sub(1);
    let (mut member, mut revision) = (String::new(), 0);
    for page in (0..pages).cycle() {
        let Some(sending) = shared.admit().await else {
            break;
        };
        let serving = admin.cluster().roster().serving().await;
        if page == 0 || revision == 0 || !serving.contains(&member) {
            let next = serving.get(turn % serving.len().max(1));
            (member, revision) = (next.cloned().unwrap_or_default(), 0);
            turn += 1;
        }
        let sent = Instant::now();
        if !member.is_empty() {
            let read = Request::Range(RangeRequest {
                key: bounds[page].clone(),
                range_end: bounds[page + 1].clone(),
                revision,
                ..RangeRequest::default()
            });
            let outcome = admin.ask(Purpose::List, 0, &member, read).await?;
            match outcome.response().and_then(Response::header) {
                Some(header) if revision == 0 => revision = header.revision,
                Some(_) => {}
                None => revision = 0,
            }
        }
        drop(sending);
        tokio::time::sleep(sent.elapsed().clamp(PAUSE.0, PAUSE.1)).await;
    }
    Ok(())
}
