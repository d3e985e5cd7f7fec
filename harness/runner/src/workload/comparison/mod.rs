//! Reads the members' whole state for a comparison: at a `compare_members` step, after a received snapshot, and before
//! the end of a run changes that state. This module only records; the check `converges` compares the responses.
//!
//! The checker takes a response's index from the Status responses before and after it. So a round consists of Status,
//! requests that add no Raft entry, and Status again. Alarms are taken from Status, since listing them adds an entry.
//! AuthStatus adds one too, so it follows the rounds.

pub(crate) mod snapshots;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::ensure;
use api::release::Release;
use checker::history::words::{and, count};
use checker::history::{
    Bytes, MaintenanceRequest, Outcome, Purpose, RangeRequest, Request, Response, StatusResponse,
};
use futures_util::future::join_all;
use scenarios::plan::StoreKind;
use scenarios::stores::Feature;
use tokio::time::sleep;

use crate::member_state::Part;
use crate::workload::admin::{Admin, Delivery, Sender, ready_read};

/// The timeout of a request, and of the wait for lagging members, unless a step has asked for the comparison.
const SHORT_LIMIT: Duration = Duration::from_secs(2);

/// Only a step hashes a larger database, since a member cannot commit while it computes a hash.
const HASHED_BYTES_MAX: u64 = 32 << 20;

/// How often a round is tried. A request of a client or the expiry of a lease can spoil one.
const ROUNDS_MAX: u32 = 4;

const POLL: Duration = Duration::from_millis(20);

/// How long a member's applied index may stay below its commit index before an entry is added.
const STALE_INDEX_LIMIT: Duration = Duration::from_millis(200);

const FIRST_WITH_AUTH_STATUS: Release = Release::new(3, 5, 0);

/// Performs a `compare_members` step, and returns its description. Fails if a member does not catch up within `limit`.
pub(crate) async fn at_step(
    admin: &Admin,
    targets: &[String],
    limit: Duration,
) -> anyhow::Result<String> {
    let admin = &with_own_tokens(admin);
    let comparison = Comparison::begin(admin, targets, Occasion::Step).await;
    ensure!(
        !comparison.members.is_empty(),
        "no target is running: restart or resume one first"
    );
    let lagging = comparison.wait_until_caught_up(limit).await;
    let round = comparison.read_at_rest().await;
    ensure!(
        lagging.is_empty(),
        "{} did not catch up within {} s",
        and(lagging),
        limit.as_secs_f64()
    );
    let members = count(round.responders, "member");
    Ok(match round.index {
        Some(index) => format!("read {members} at index {index}"),
        None => format!("read {members}, but not at one index, so only in part"),
    })
}

/// Reads all members after the traffic, before the harness clears alarms, revokes leases or disables auth.
pub(crate) async fn at_end(admin: &Admin) {
    let cluster = admin.cluster();
    let members = cluster.roster().names().await;
    if members.len() < 2 || cluster.options().store.kind == StoreKind::Command {
        return;
    }
    let admin = &with_own_tokens(admin);
    let comparison = Comparison::begin(admin, &members, Occasion::End).await;
    if !admin.has_failed_liveness() {
        comparison.wait_until_caught_up(SHORT_LIMIT).await;
    }
    comparison.read_at_rest().await;
}

/// A token that a comparison borrows must not hide from the liveness probes that a member's logins fail.
fn with_own_tokens(admin: &Admin) -> Admin {
    if admin.auth_is_on() {
        admin.apart()
    } else {
        admin.clone()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    Step,
    Snapshot,
    End,
}

struct Comparison<'a> {
    admin: &'a Admin,
    occasion: Occasion,
    /// Recorded as the round of each request.
    number: u32,
    /// The members that can respond from their own state.
    members: Vec<&'a str>,
    /// The members that can also reach a quorum.
    connected: Vec<&'a str>,
    /// The connected members that are not learners.
    voters: Vec<&'a str>,
}

#[derive(Default)]
struct Round<'a> {
    responders: usize,
    /// The index at which the connected members stayed throughout the round.
    index: Option<u64>,
    /// The members that have a hash which can be compared with another member's.
    hashed: BTreeSet<&'a str>,
}

type Statuses<'a> = BTreeMap<&'a str, StatusResponse>;

impl<'a> Comparison<'a> {
    async fn begin(admin: &'a Admin, candidates: &'a [String], occasion: Occasion) -> Self {
        let cluster = admin.cluster();
        let mut serving = cluster.roster().serving().await;
        serving.retain(|voter| !admin.is_stuck(voter));
        let has_quorum = 2 * serving.len() > cluster.roster().voters().await.len();
        let mut comparison = Self {
            admin,
            occasion,
            number: admin.next_comparison(),
            members: Vec::new(),
            connected: Vec::new(),
            voters: Vec::new(),
        };
        for member in candidates {
            let is_connected = has_quorum && !cluster.roster().is_cut_off(member).await;
            // A login needs a quorum.
            let can_respond = (is_connected || !admin.auth_is_on())
                && cluster.roster().is_running(member).await
                && !cluster.roster().is_paused(member).await
                && !admin.is_stuck(member);
            if !can_respond {
                continue;
            }
            comparison.members.push(member);
            if is_connected {
                comparison.connected.push(member);
            }
            if is_connected && serving.contains(member) {
                comparison.voters.push(member);
            }
        }
        comparison
    }

    fn has(&self, feature: Feature) -> bool {
        let without = &self.admin.cluster().options().store.without;
        without.iter().all(|name| name != feature.name())
    }

    /// Returns `None` if the request fails. The checker lists what was not compared.
    async fn ask(&self, member: &str, request: Request) -> Option<Response> {
        let _poll = self.admin.cluster().host().begin_poll(member).await?;
        let sender = Sender {
            purpose: Purpose::Comparison,
            round: self.number,
            member,
            user: self.admin.auth_is_on().then_some("root"),
        };
        for is_retry in [false, true] {
            let mut delivery = Delivery {
                limit: (self.occasion != Occasion::Step).then_some(SHORT_LIMIT),
                ..Delivery::default()
            };
            let outcome = self.admin.deliver(sender, request.clone(), &mut delivery);
            if let Outcome::Ok { response } = Box::pin(outcome).await.ok()? {
                return Some(response);
            }
            // A member with a wrong auth revision retries a login forever, but accepts another member's token.
            let can_retry = !is_retry
                && delivery.has_failed_login
                && Box::pin(self.admin.borrow_token(member)).await.ok()?;
            if !can_retry {
                break;
            }
        }
        None
    }

    /// Sends a request to several members at once, and returns the responses.
    async fn ask_each(&self, members: &[&'a str], request: Request) -> Vec<(&'a str, Response)> {
        let mut requests = Vec::new();
        for member in members {
            requests.push(self.ask(member, request.clone()));
        }
        let responses = members.iter().zip(join_all(requests).await);
        responses
            .filter_map(|(member, response)| Some((*member, response?)))
            .collect()
    }

    async fn read_statuses(&self, members: &[&'a str]) -> Statuses<'a> {
        let request = Request::Maintenance(MaintenanceRequest::Status);
        let mut statuses = Statuses::new();
        for (member, response) in self.ask_each(members, request).await {
            if let Response::Status(status) = response {
                statuses.insert(member, *status);
            }
        }
        statuses
    }

    /// Waits until the connected members have applied what any of them had committed. Returns the running members that
    /// have not.
    async fn wait_until_caught_up(&self, limit: Duration) -> Vec<&'a str> {
        let began = Instant::now();
        let mut last_entry = began;
        let mut goal = None;
        loop {
            let statuses = self.read_statuses(&self.connected).await;
            goal = goal.or(statuses.values().map(|status| status.raft_index).max());
            let has_caught_up = |status: &StatusResponse| Some(status.raft_applied_index) >= goal;
            let mut lagging = Vec::new();
            for member in &self.connected {
                if !statuses.get(member).is_some_and(has_caught_up)
                    && self
                        .admin
                        .cluster()
                        .host()
                        .begin_poll(member)
                        .await
                        .is_some()
                {
                    lagging.push(*member);
                }
            }
            if lagging.is_empty() || began.elapsed() > limit {
                return lagging;
            }
            // After a snapshot, etcd reports its old applied index until the next entry.
            let may_be_stale = statuses
                .values()
                .any(|status| !has_caught_up(status) && Some(status.raft_index) >= goal);
            if may_be_stale && last_entry.elapsed() > STALE_INDEX_LIMIT {
                self.add_entry(&statuses).await;
                last_entry = Instant::now();
            }
            sleep(POLL).await;
        }
    }

    /// Adds a Raft entry that changes nothing, through the voter that has applied the most.
    async fn add_entry(&self, statuses: &Statuses<'a>) {
        let applied = |voter: &&&str| Some(statuses.get(**voter)?.raft_applied_index);
        if let Some(voter) = self.voters.iter().max_by_key(applied)
            && self.has(Feature::Alarm)
        {
            self.ask(voter, Part::Alarms.request()).await;
        }
    }

    /// Reads the whole state, if possible while no entry is added. Returns the last round.
    async fn read_at_rest(&self) -> Round<'a> {
        // This shows the checker that restarted members have replayed their WALs.
        self.ask_each(&self.voters, ready_read()).await;
        let mut round = self.read_round().await;
        for attempt in 1..ROUNDS_MAX {
            if round.index.is_some() || self.connected.is_empty() {
                break;
            }
            sleep(POLL * attempt).await;
            round = self.read_round().await;
        }
        self.read_auth().await;
        round
    }

    async fn read_round(&self) -> Round<'a> {
        let before = self.read_statuses(&self.members).await;
        let responders: Vec<_> = before.keys().copied().collect();
        let mut voters = responders.clone();
        voters.retain(|member| !before[member].learner);
        let hashed = self.read_hashes(&voters).await;
        // Lists are comparable only at one index.
        let index = self.common_index(&before);
        if index.is_some() {
            self.read_statuses(&responders).await;
            if self.has(Feature::Lease) && self.has(Feature::LeaseList) {
                self.ask_each(&voters, Part::Leases.request()).await;
            }
            if self.has(Feature::Membership) {
                self.ask_each(&voters, Part::Members.request()).await;
            }
        }
        let after = self.read_statuses(&responders).await;
        Round {
            responders: responders.len(),
            index: index.filter(|_| self.common_index(&after) == index),
            hashed,
        }
    }

    /// The index that the connected members have all committed and applied, if it is the same. Without a quorum, all
    /// members count.
    fn common_index(&self, statuses: &Statuses<'a>) -> Option<u64> {
        let mut indexes = statuses
            .iter()
            .filter(|(member, _)| self.connected.is_empty() || self.connected.contains(member))
            .flat_map(|(_, status)| [status.raft_index, status.raft_applied_index]);
        let first = indexes.next()?;
        indexes.all(|index| index == first).then_some(first)
    }

    /// Hashes each member at its own revision, and at the lower ones of the others. Returns the members whose hash can
    /// be compared.
    async fn read_hashes(&self, voters: &[&'a str]) -> BTreeSet<&'a str> {
        let is_large = self.admin.cluster().storage().data_bytes() > HASHED_BYTES_MAX;
        if !self.has(Feature::HashKv) || is_large && self.occasion != Occasion::Step {
            return BTreeSet::new();
        }
        let mut hashes = self.ask_for_hashes(voters, 0).await;
        let current: Vec<_> = hashes
            .iter()
            .map(|hash| (hash.member, hash.revision))
            .collect();
        let revisions: BTreeSet<_> = current.iter().map(|(_, revision)| *revision).collect();
        for revision in revisions {
            let ahead = current.iter().filter(|(_, own)| *own > revision);
            let ahead: Vec<_> = ahead.map(|(member, _)| *member).collect();
            hashes.extend(self.ask_for_hashes(&ahead, revision).await);
        }
        let mut groups: BTreeMap<(i64, i64), Vec<MemberHash<'a>>> = BTreeMap::new();
        for hash in hashes {
            let range = (hash.compacted, hash.revision);
            groups.entry(range).or_default().push(hash);
        }
        let mut hashed = BTreeSet::new();
        for ((compacted, revision), group) in groups {
            let members: Vec<_> = group.iter().map(|hash| hash.member).collect();
            let are_equal = group.iter().all(|other| other.hash == group[0].hash);
            if members.len() > 1
                && (are_equal || compacted <= 0 || self.has_keys(&members, revision).await)
            {
                hashed.extend(members);
            }
        }
        hashed
    }

    /// Revision 0 is each member's current one.
    async fn ask_for_hashes(&self, members: &[&'a str], revision: i64) -> Vec<MemberHash<'a>> {
        let request = Request::Maintenance(MaintenanceRequest::HashKv { revision });
        let mut hashes = Vec::new();
        for (member, response) in self.ask_each(members, request).await {
            if let Response::HashKv(response) = response {
                let current = response.header.revision;
                hashes.push(MemberHash {
                    member,
                    revision: if revision == 0 { current } else { revision },
                    compacted: response.compact_revision,
                    hash: response.hash,
                });
            }
        }
        hashes
    }

    /// Whether a member has any key at a revision. If none has, an unfinished compaction can explain different hashes.
    async fn has_keys(&self, members: &[&'a str], revision: i64) -> bool {
        // The records have only some keys of a large preload, so the checker would take the count for wrong.
        if self.admin.has_large_preload() {
            return false;
        }
        let request = Request::Range(RangeRequest {
            key: Bytes::from([0]),
            range_end: Bytes::from([0]),
            revision,
            serializable: true,
            count_only: true,
            ..RangeRequest::default()
        });
        let responses = self.ask_each(members, request).await;
        responses
            .iter()
            .any(|(_, response)| matches!(response, Response::Range(range) if range.count > 0))
    }

    /// Sends AuthStatus to one voter after another. If they differ, a second pass shows whether one is behind or the
    /// accounts have changed meanwhile.
    async fn read_auth(&self) {
        let uses_auth = self.admin.cluster().options().auth || self.admin.auth_is_on();
        if !self.has_auth_status() || !uses_auth && self.occasion != Occasion::Step {
            return;
        }
        for _ in 0..2 {
            let mut states = BTreeSet::new();
            for voter in &self.voters {
                if let Some(Response::Accounts {
                    listed,
                    auth_revision,
                    ..
                }) = self.ask(voter, Part::AuthStatus.request()).await
                {
                    states.insert((auth_revision, listed));
                }
            }
            if states.len() < 2 {
                return;
            }
        }
    }

    /// etcd 3.4 panics at the entry of an AuthStatus, so no member may run it, now or later.
    fn has_auth_status(&self) -> bool {
        let options = self.admin.cluster().options();
        let swaps = options.swaps.values().map(|program| &program.version);
        let mut releases = swaps
            .chain([&options.store.version, &options.store.wrapped_etcd])
            .filter_map(|version| Release::parse(version));
        self.has(Feature::Auth) && releases.all(|release| release >= FIRST_WITH_AUTH_STATUS)
    }
}

struct MemberHash<'a> {
    member: &'a str,
    revision: i64,
    compacted: i64,
    hash: u32,
}
