//! Writes the keys and grants the leases that exist before traffic starts.

use std::ops::Range;
use std::time::Instant;

use checker::history::{
    Bytes, Modelled, ObservationRecord, Outcome, Preload, Purpose, PutRequest, Request, Response,
    TxnOp, TxnRequest,
};
use checker::run::{error_text, is_last_word};
use futures_util::future::try_join_all;
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};

use crate::system::usage::usage;
use crate::workload::admin::Admin;
use crate::workload::setup::{FIRST_MEMBER, OnProgress, in_time};

/// The prefix of the keys of preloaded leases.
pub(super) const LEASED_PREFIX: &str = "leased/";

/// The bytes that a preloaded key takes beyond its padding, in a message or in the database.
pub(crate) const ENTRY_OVERHEAD: u32 = 75;

/// etcd's defaults for `--max-txn-ops` and `--max-request-bytes`. Batches are no larger if the flags allow more.
const TXN_OPS_MAX: u32 = 128;
const REQUEST_BYTES_MAX: u32 = 1_536 << 10;

const REQUESTS_AT_ONCE: u32 = 64;

/// A large preload has this much in flight, so that heartbeats do not queue behind it for long.
const BYTES_AT_ONCE: u32 = 3 << 20;

const FIRST_LEASE: i64 = 0x0070_7265_0000_0000;

/// Longer than any run, so that the leases need no renewal or revocation.
const LEASE_TTL_S: i64 = 365 * 24 * 3_600;

const BAR_WIDTH: usize = 20;

/// A large preload that has been written. The default has no keys.
#[derive(Debug, Default)]
pub(crate) struct Preloaded {
    pub layout: Preload,
    /// The revision of the last acknowledged write.
    pub revision: i64,
}

/// A small preload has one revision per key, on which scenarios rely.
pub(crate) fn layout(plan: &Plan) -> Preload {
    let traffic = &plan.traffic;
    let padding = traffic.preload_bytes.unwrap_or(traffic.value_bytes);
    Preload {
        keys: traffic.preload_keys,
        padding,
        batch: if traffic.has_large_preload() {
            puts_per_request(plan, padding)
        } else {
            1
        },
        ..Preload::default()
    }
}

fn puts_per_request(plan: &Plan, padding: u32) -> u32 {
    if lacks(plan, Feature::Txn) {
        return 1;
    }
    let limit = |flag, usual: u32| {
        plan.cluster
            .flag_sets()
            .filter_map(|flags| flags.number(flag))
            .fold(usual, u32::min)
    };
    let bytes = limit("max-request-bytes", REQUEST_BYTES_MAX) / 3 * 2;
    let fitting = bytes / padding.saturating_add(ENTRY_OVERHEAD);
    fitting.min(limit("max-txn-ops", TXN_OPS_MAX)).max(1)
}

/// The IDs of the preloaded leases. A store without etcd's leases gets none.
fn lease_ids(plan: &Plan) -> Range<i64> {
    if lacks(plan, Feature::Lease) || lacks(plan, Feature::AtomicExpiry) {
        return 0..0;
    }
    FIRST_LEASE..FIRST_LEASE + i64::from(plan.traffic.preload_leases)
}

pub(crate) async fn write(
    admin: &Admin,
    plan: &Plan,
    on_progress: OnProgress<'_>,
) -> anyhow::Result<()> {
    let mut loader = Loader {
        admin,
        on_progress,
        voters: admin.cluster().roster().voters().await,
        layout: layout(plan),
        is_large: plan.traffic.has_large_preload(),
        revision: 0,
    };
    if loader.is_large {
        let record = ObservationRecord::Preload(loader.layout.clone());
        admin.recorder().observe(record).await?;
        admin
            .cluster()
            .storage()
            .note_data_bytes(loader.layout.bytes());
    }
    loader.write_keys().await?;
    loader.write_leases(plan).await?;
    if loader.is_large {
        let Loader {
            layout, revision, ..
        } = loader;
        admin.set_preloaded(Preloaded { layout, revision });
    }
    Ok(())
}

enum Write {
    /// The batch of preloaded keys that starts with this number.
    Batch(u32),
    Other(Request),
}

struct Loader<'a> {
    admin: &'a Admin,
    on_progress: OnProgress<'a>,
    voters: Vec<String>,
    layout: Preload,
    is_large: bool,
    revision: i64,
}

impl Loader<'_> {
    async fn write_keys(&mut self) -> anyhow::Result<()> {
        let Preload {
            keys,
            padding,
            batch,
            ..
        } = self.layout;
        let at_once = if self.is_large {
            let fitting = BYTES_AT_ONCE / batch / padding.saturating_add(ENTRY_OVERHEAD);
            fitting.clamp(1, REQUESTS_AT_ONCE)
        } else {
            REQUESTS_AT_ONCE
        };
        let batches = Vec::from_iter((0..keys).step_by(batch as usize).map(Write::Batch));
        self.send_all("keys", &batches, at_once).await.map(drop)
    }

    async fn write_leases(&mut self, plan: &Plan) -> anyhow::Result<()> {
        let grant = |id| {
            Write::Other(Request::LeaseGrant {
                id,
                ttl: LEASE_TTL_S,
            })
        };
        let grants = Vec::from_iter(lease_ids(plan).map(grant));
        let granted = self.send_all("leases", &grants, REQUESTS_AT_ONCE).await?;
        let ids = lease_ids(plan).zip(granted);
        let ids = Vec::from_iter(ids.filter_map(|(id, is_granted)| is_granted.then_some(id)));
        let batch = puts_per_request(plan, 0);
        let puts = Vec::from_iter(ids.chunks(batch as usize).map(attach_keys));
        let at_once = REQUESTS_AT_ONCE.div_ceil(batch);
        self.send_all("leased keys", &puts, at_once).await.map(drop)
    }

    /// Spreads the writes over the voters, and returns which were acknowledged. A write without a response is not
    /// retried: it stays in the records with an unknown outcome.
    async fn send_all(
        &mut self,
        what: &str,
        writes: &[Write],
        at_once: u32,
    ) -> anyhow::Result<Vec<bool>> {
        let mut acknowledged = Vec::new();
        let mut last_progress = Instant::now();
        for some in writes.chunks(at_once as usize) {
            (self.on_progress)(&progress_bar(what, acknowledged.len(), writes.len()));
            let mut sent = Vec::new();
            for (write, member) in some.iter().zip(self.voters.iter().cycle()) {
                sent.push(self.send(member, write));
            }
            let revisions = in_time(FIRST_MEMBER, last_progress, try_join_all(sent)).await?;
            if let Some(revision) = revisions.iter().flatten().max() {
                self.revision = self.revision.max(*revision);
                last_progress = Instant::now();
            }
            acknowledged.extend(revisions.iter().map(Option::is_some));
        }
        Ok(acknowledged)
    }

    /// Returns the response's revision, if there is one. Fails if the store rejects a part of a large preload.
    async fn send(&self, member: &str, write: &Write) -> anyhow::Result<Option<i64>> {
        let (admin, layout) = (self.admin, &self.layout);
        let request = match write {
            Write::Batch(first) => batch(layout, layout.batch_from(*first), Modelled::Exact),
            Write::Other(request) => request.clone(),
        };
        let outcome = match write {
            Write::Batch(first) if self.is_large => {
                let recorded = batch(layout, *first..first + 1, Modelled::Representative);
                admin.write_batch(member, &request, recorded).await?
            }
            _ => {
                admin
                    .ask(Purpose::Setup, 0, member, request.clone())
                    .await?
            }
        };
        if let Outcome::Error { code, message, .. } = &outcome {
            let error = error_text(&outcome);
            let is_rejected =
                is_last_word(&request, &outcome) || api::errors::is_no_space(*code, message);
            if self.is_large && is_rejected {
                return Err(usage(format!(
                    "{member} rejected the preload: {error}; reduce traffic.preload, or set the store's limits in cluster.flags"
                )));
            }
            admin.recorder().note(format!("preload: {error}")).await?;
        }
        let header = outcome.response().and_then(Response::header);
        Ok(header.map(|header| header.revision))
    }
}

fn batch(layout: &Preload, numbers: Range<u32>, modelled: Modelled) -> Request {
    layout.write(numbers.map(|number| (number, layout.value(number, modelled))))
}

/// Writes one key for each lease.
fn attach_keys(leases: &[i64]) -> Write {
    let put = |lease: &i64| PutRequest {
        key: Bytes::from(format!("{LEASED_PREFIX}{:06}", lease - FIRST_LEASE)),
        value: Bytes::from(format!("l{}", lease - FIRST_LEASE)),
        lease: *lease,
        ..PutRequest::default()
    };
    Write::Other(match leases {
        [lease] => Request::Put(put(lease)),
        _ => Request::Txn(TxnRequest {
            success: leases.iter().map(put).map(TxnOp::Put).collect(),
            ..TxnRequest::default()
        }),
    })
}

fn progress_bar(what: &str, done: usize, all: usize) -> String {
    let bar = "#".repeat(BAR_WIDTH * done / all);
    format!(
        "preloading {what} [{bar:-<BAR_WIDTH$}] {}%",
        100 * done / all
    )
}
