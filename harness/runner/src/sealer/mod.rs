//! Splits a long run into segments, and checks each while the next is recorded.
//!
//! At a boundary, faults are healed and clients pause. The members must serve requests and enforce permissions, and
//! their keys and hashes are compared at one revision. Watches, leases and logins continue. If checking falls behind,
//! the clients wait. The runs of `gauntlet test` and a hunt's request sequences are never split.
//!
//! A very long round gets a boundary between two steps, if the cluster has a quorum. Faults then stay active, so only
//! the members that respond are compared. Different hashes are accepted if the keys are equal, because a fault may have
//! delayed a compaction.
//!
//! # What a long run discards
//!
//! * Revisions before the last sealed segment are compacted, unless the clients compact or the cluster was already
//!   running.
//! * The clients' leases from before the last two segments are revoked, except for the oldest 200. Each election
//!   restarts all TTLs, so they might never expire.
//! * Members' logs, and the files of removed members, are kept for two sealed segments. A running member's log is kept
//!   whole if a step searches it. If gauntlet is killed, the discarded part of a log reads as NUL bytes.
//! * `commands.log` is limited to 4 MiB.
//!
//! `segments.jsonl` keeps growing. So does the number of network namespaces, which outlive removed members.

mod policy;
mod progress;
mod worker;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use checker::history::{Boundary, ObservationRecord, OwnRevisions, Phase, Purpose, Request};
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};
use tokio::sync::Mutex;
use tracing::debug;

use self::policy::OpenSegment;
pub(crate) use self::policy::{Moment, Policy};
pub(crate) use self::progress::LongRun;
use self::worker::Worker;
pub use self::worker::check_sealed;
use crate::judging::sealed as files;
use crate::system::output::write_own;
use crate::workload::admin::Admin;
use crate::workload::sampler::{self, LogSearch};
use crate::workload::traffic::Shared;
use crate::workload::wind_down;

/// After a boundary has failed among faults, the next attempt waits this many times as long as that one took.
const RETRY_FACTOR: u32 = 4;

/// A compaction among the steps could spoil a scenario, so it waits this long for a healed boundary.
const UNCOMPACTED_MAX: Duration = Duration::from_secs(300);

/// Ends the segments of one run.
pub(crate) struct Sealer {
    admin: Admin,
    clients: Shared,
    logs: LogSearch,
    dir: PathBuf,
    policy: Policy,
    worker: Worker,
    state: Mutex<State>,
}

struct State {
    sealed: u32,
    opened: Instant,
    compacted: Instant,
    boundary_time: Option<Duration>,
    not_before: Instant,
    /// The revision of the previous boundary.
    revision: Option<i64>,
}

impl Sealer {
    pub(crate) fn new(
        admin: &Admin,
        clients: &Shared,
        logs: LogSearch,
        progress: Arc<LongRun>,
    ) -> anyhow::Result<Self> {
        let dir = admin.cluster().options().dir.clone();
        let policy = Policy::from_environment()?;
        Ok(Self {
            admin: admin.clone(),
            clients: clients.clone(),
            logs,
            worker: Worker::start(dir.clone(), policy.budget, progress)?,
            dir,
            policy,
            state: Mutex::new(State {
                sealed: 0,
                opened: Instant::now(),
                compacted: Instant::now(),
                boundary_time: None,
                not_before: Instant::now(),
                revision: None,
            }),
        })
    }

    /// Whether the open segment should end now.
    pub(crate) async fn is_due(&self, moment: Moment) -> bool {
        let state = self.state.lock().await;
        let open = OpenSegment {
            bytes: self.admin.recorder().segment_bytes(),
            age: state.opened.elapsed(),
            boundary_time: state.boundary_time,
        };
        let may_try = moment == Moment::Calm || Instant::now() >= state.not_before;
        may_try && self.policy.is_due(open, moment)
    }

    /// Ends the open segment, whose steps are those of `plan`, and starts to check it. No step may be running. Unless
    /// the cluster is `healed`, it may be unable to serve; the segment then stays open. Returns whether it was sealed.
    ///
    /// Never returns if a segment has ended the run: see [`Self::wait_for_failure`].
    pub(crate) async fn seal(&self, plan: &Plan, healed: bool) -> anyhow::Result<bool> {
        let (admin, gate) = (&self.admin, &self.clients.gate);
        let mut state = self.state.lock().await;
        let was_open = gate.is_open();
        gate.shut().await;
        // Clients and watchers wait here if checking is slower than they are.
        let _watchers = gate.hold_watchers().await;
        self.wait_until_passed(state.sealed).await?;
        let began = Instant::now();
        let gateway = admin.cluster().host().gateway();
        gateway.inspect(|gateway| gateway.set_probing(true));
        let boundary = wind_down::read_boundary(admin, plan, healed).await?;
        gateway.inspect(|gateway| gateway.set_probing(false));
        let revision = boundary.revision;
        let is_sealed = healed || revision.is_some();
        if is_sealed {
            sampler::record_boundary(admin, &self.logs).await?;
            self.rotate(plan, boundary, state.sealed + 1).await?;
            state.sealed += 1;
            state.boundary_time = Some(began.elapsed());
            debug!(number = state.sealed, healed, time = ?began.elapsed(), "sealed a segment");
            self.worker.check(state.sealed);
            if revision.is_none() || admin.has_failed_liveness() {
                self.wait_until_passed(state.sealed).await?;
            }
            wind_down::enter(admin, Phase::Traffic).await?;
            let previous = std::mem::replace(&mut state.revision, revision);
            if let Some(previous) =
                previous.filter(|_| healed || state.compacted.elapsed() > UNCOMPACTED_MAX)
            {
                state.compacted = Instant::now();
                self.compact(plan, previous).await?;
            }
            state.opened = Instant::now();
        } else {
            state.not_before = Instant::now() + began.elapsed() * RETRY_FACTOR;
        }
        if was_open {
            gate.open().await;
        }
        Ok(is_sealed)
    }

    async fn wait_until_passed(&self, number: u32) -> anyhow::Result<()> {
        if self.worker.has_passed(number).await? {
            return Ok(());
        }
        std::future::pending().await
    }

    /// Moves the open segment's files to `segments/<number>`.
    async fn rotate(&self, plan: &Plan, boundary: Boundary, number: u32) -> anyhow::Result<()> {
        let (recorder, sealed) = (self.admin.recorder(), files::path(&self.dir, number));
        self.admin.cluster().storage().record_evidence().await?;
        std::fs::create_dir_all(&sealed)
            .with_context(|| format!("cannot create {}", sealed.display()))?;
        write_own(&sealed.join("plan.toml"), plan.to_toml().as_bytes())?;
        files::share(files::START_COMPRESSED, &self.dir, &sealed)?;
        let rotated = recorder.rotate(sealed).await?;
        files::remove_if_present(&self.dir.join(files::START_COMPRESSED))?;
        let (at, mut last) = (rotated.end(), Vec::new());
        // Only now can the list cover every response in the rotated files.
        if let Some(gateway) = self.admin.cluster().host().gateway()
            && let Some(own) = gateway.take_revisions().await
        {
            last.push(ObservationRecord::OwnRevisions(OwnRevisions { at, ..own }));
        }
        last.push(ObservationRecord::Boundary(Boundary { at, ..boundary }));
        rotated.seal(&last)
    }

    /// Discards the store's history before the segment that was just sealed, unless the traffic has done so. The
    /// database would otherwise grow until it reaches its quota.
    async fn compact(&self, plan: &Plan, revision: i64) -> anyhow::Result<()> {
        let (cluster, (_, compacted)) = (self.admin.cluster(), self.clients.seen.revisions());
        if compacted >= revision || cluster.host().is_shared() || lacks(plan, Feature::Compact) {
            return Ok(());
        }
        let physical = false;
        if let Some(member) = cluster.roster().serving().await.first() {
            let compact = Request::Compact { revision, physical };
            self.admin
                .ask(Purpose::WindDown, 0, member, compact)
                .await?;
        }
        Ok(())
    }

    /// Waits for `event`, and then for the end of a boundary in progress, which must not be abandoned.
    pub(crate) async fn between_boundaries<T>(&self, event: impl Future<Output = T>) -> T {
        let output = event.await;
        drop(self.state.lock().await);
        output
    }

    /// Waits until a sealed segment ends the run. Fails if one cannot be checked.
    pub(crate) async fn wait_for_failure(&self) -> anyhow::Result<()> {
        self.worker.has_passed(u32::MAX).await.map(drop)
    }

    /// Waits until all sealed segments are checked, and returns whether one of them ends the run.
    pub(crate) async fn has_failed(&self) -> anyhow::Result<bool> {
        let sealed = self.state.lock().await.sealed;
        Ok(!self.worker.has_passed(sealed).await?)
    }
}
