//! What the run's own records say about crash states: which changes were acknowledged, and what the store held.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use checker::history::{MaintenanceRequest, ObservationRecord, Request, Response};
use checker::linearizable::{self, OrderStep, Outcome};
use checker::model::Store;
use checker::run::{About, Class, Op, Recorded, Run};
use scenarios::plan::Plan;
use serde::{Deserialize, Serialize};

use super::acknowledged::{self, Acknowledged};
use super::served::Served;
use super::voters::Voters;
use crate::judging::sealed;
use crate::judging::search::{self, SearchTimer};

/// The keys of a store other than etcd are compared only in a run with at most this many operations.
const MODELLED_MAX: usize = 50_000;

/// No further segment of a long run is read once the history has this many records.
const RECORDS_MAX: usize = 400_000;

pub(super) struct History {
    recorded: Recorded,
    /// In the order of their responses.
    pub acknowledged: Vec<Acknowledged>,
    pub voters: Voters,
    /// When each member first responded after the cluster's first change. From then on, it has data to lose.
    pub serving_since: BTreeMap<String, u64>,
    /// When each step began.
    pub steps: Vec<u64>,
    /// When the last segment that was read ends, if the run has more.
    pub end: Option<u64>,
}

/// What a restarted member is compared with, besides the cluster's log.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Expectations {
    /// For a store other than etcd: its keys at each revision, if the checker's model describes them. `u64::MAX` stands
    /// for the end of the run.
    pub by_revision: BTreeMap<u64, Served>,
    /// The revisions at which the history also allows other keys.
    pub ambiguous: BTreeSet<u64>,
    pub cluster_id: Option<u64>,
    /// Whether a client raised a CORRUPT alarm, under which members reject reads.
    pub has_corrupt_alarm: bool,
    /// How long a member may run alone before it changes its state by itself.
    pub alone_max: Option<Duration>,
}

/// Joins the first segments of a run. Also returns when they end, if the run has more.
fn read_segments(dir: &Path) -> anyhow::Result<(Recorded, Option<u64>)> {
    let segments = sealed::kept(dir);
    ensure!(
        segments.first().is_none_or(|(number, _)| *number == 1)
            && segments.windows(2).all(|pair| pair[0].0 + 1 == pair[1].0),
        "the run's first segments were deleted: shorten the run, or raise GAUNTLET_SEGMENT_BUDGET"
    );
    let mut all = Recorded::default();
    let mut end = None;
    for dir in segments.iter().map(|(_, dir)| dir.as_path()).chain([dir]) {
        if all.history.list.len() > RECORDS_MAX {
            break;
        }
        let segment = Recorded::read(dir)?;
        all.history.list.extend(segment.history.list);
        all.faults.list.extend(segment.faults.list);
        for record in segment.observations.list {
            match record {
                ObservationRecord::Boundary(boundary) => end = Some(boundary.at),
                ObservationRecord::Continued { .. } => end = None,
                record => all.observations.list.push(record),
            }
        }
    }
    all.add_implied_requests();
    // The recordings end before the cluster is replaced.
    let oldest = all.split_discarded().into_iter().next();
    Ok((oldest.unwrap_or(all), end))
}

impl History {
    /// A history without requests.
    pub(super) fn new(members: u32) -> Self {
        Self {
            recorded: Recorded::default(),
            acknowledged: Vec::new(),
            voters: Voters::initial(members),
            serving_since: BTreeMap::new(),
            steps: Vec::new(),
            end: None,
        }
    }

    pub(super) fn read(dir: &Path, plan: &Plan) -> anyhow::Result<Self> {
        let mut history = Self::new(plan.cluster.members);
        (history.recorded, history.end) = read_segments(dir)?;
        let run = Run::of(&history.recorded, About::default());
        history.acknowledged = acknowledged::list(&run, plan);
        history.voters.follow(&run, &history.acknowledged);
        let first_change = history
            .acknowledged
            .first()
            .map_or(u64::MAX, |change| change.at);
        for op in run
            .ops
            .iter()
            .filter(|op| op.revision() > Some(1) && op.latest() >= first_change)
        {
            let since = history
                .serving_since
                .entry(op.member.to_owned())
                .or_insert(u64::MAX);
            *since = op.latest().min(*since);
        }
        history
            .steps
            .extend(run.steps().iter().filter_map(|step| step.began));
        drop(run);
        Ok(history)
    }

    pub(super) fn expectations(&self, is_etcd: bool) -> Expectations {
        let mut expectations = Expectations::default();
        if is_etcd {
            // An only voter elects itself at its first tick, after 5 s.
            let may_elect_itself = self.voters.may_have_one_voter(0..=u64::MAX);
            expectations.alone_max = may_elect_itself.then_some(Duration::from_secs(4));
            return expectations;
        }
        let run = Run::of(&self.recorded, About::default());
        let ttls = run.ops.iter().filter_map(|op| match op.request {
            Request::LeaseGrant { ttl, .. } => {
                Some(Duration::from_secs((*ttl).max(1).cast_unsigned()))
            }
            _ => None,
        });
        expectations.alone_max = ttls.min();
        let first_write = run
            .ops
            .iter()
            .filter(|op| op.request.writes())
            .min_by_key(|op| op.latest());
        expectations.cluster_id =
            first_write.and_then(|op| Some(op.response()?.header()?.cluster_id));
        expectations.has_corrupt_alarm = run.ops.iter().any(|op| {
            matches!(
                op.request,
                Request::Maintenance(MaintenanceRequest::AlarmRaise { corrupt: true, .. })
            )
        });
        expectations.add_keys(&run);
        expectations
    }
}

impl Expectations {
    /// Replays the checker's order of the history. Adds nothing if the records lack keys or have no such order.
    fn add_keys(&mut self, run: &Run<'_>) {
        if run.preload().is_some() || run.has_external_clients() || run.ops.len() > MODELLED_MAX {
            return;
        }
        let Recorded {
            history,
            observations,
            ..
        } = run.recorded;
        let timer = SearchTimer::start(search::TIMEOUT);
        let options = linearizable::Options {
            stop: Some(&timer.stop),
            ..Default::default()
        };
        let outcome = linearizable::check(&history.list, &observations.list, &options);
        let Outcome::Holds { order } = outcome else {
            return;
        };
        let mut store = Store::new();
        let served =
            |store: &Store| Served::of_digest(store.revision(), store.key_values().map(|kv| &**kv));
        self.by_revision.insert(1, served(&store));
        // The order may place expiries and writes with unknown outcomes in several ways that no client could tell apart.
        let mut follows_guess = false;
        for step in order {
            let op = match step {
                OrderStep::Operation(id) => run.op(id),
                OrderStep::Expiry { lease } => {
                    let _ = store.revoke(lease);
                    None
                }
            };
            if let Some(op) = op {
                // A rejected request changes nothing.
                let _ = match op.response() {
                    // The store may have chosen the ID.
                    Some(Response::LeaseGrant { id, .. }) => store.grant(*id).map(drop),
                    _ => store.apply_unanswered(op.request),
                };
            }
            store.forget_changes();
            let revision = store.revision().cast_unsigned();
            self.by_revision.entry(revision).or_insert_with(|| {
                follows_guess |= op.is_some_and(|op| op.class != Class::Ok);
                if follows_guess || op.is_none() {
                    self.ambiguous.insert(revision);
                }
                served(&store)
            });
        }
        self.by_revision.insert(u64::MAX, served(&store));
        let may_write_later = |op: &Op<'_>| op.class == Class::Unknown && op.request.writes();
        if run.ops.iter().any(may_write_later) || store.leases_with_keys().next().is_some() {
            self.ambiguous.insert(u64::MAX);
        }
    }
}
