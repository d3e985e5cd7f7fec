//! A watcher opens one watch after another on its own channel, alongside the clients.
//!
//! With a user, the watcher and each of its readers have their own token. A stream keeps the token with which it was
//! opened, as in etcd's client, so a new login takes effect with the next stream.
//!
//! A staggered watch may therefore be rejected because that token has expired. After a rejection, the watcher logs in
//! again. Half of the watches set `prev_kv`. One in ten filters out puts, and one in ten deletes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use checker::history::{Bytes, Outcome, RangeRequest, Request, Response, WatchRequest};
use client::caller::{Caller, Retry};
use client::recorder::{Recorder, RecorderGone};
use client::rpc::{Endpoint, Session};
use futures_util::future::try_join_all;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha20Rng;
use scenarios::plan::{Profile, TrafficPlan, WatchOf, WatchStart, WatcherPlan};

use super::kubernetes::TURNS;
use super::watcher::{WatchClient, WatchOptions, watch};
use super::{ClientEnd, Shared};

/// Delay after a watch that failed or that the store closed.
const PAUSE: Duration = Duration::from_millis(50);

/// How many failed watches are opened again per second on one member. Each attempt on a member that is down is recorded.
const RETRIES_PER_SECOND: u64 = 500;

const LIST_MAX: i64 = 10_000;

pub struct Watcher {
    plan: WatcherPlan,
    profile: Profile,
    rng: ChaCha20Rng,
    client: UnaryClient,
    /// The request with which to resume watching, if this watcher imitates a Kubernetes watch cache.
    next: Option<WatchRequest>,
    opened: tokio::sync::watch::Sender<bool>,
    /// The further delay after a watch that failed.
    backoff: Duration,
    /// Whether some watches filter their events.
    pub(crate) uses_filters: bool,
}

#[derive(Clone)]
struct UnaryClient {
    id: u32,
    limit: Duration,
    caller: Caller,
    shared: Shared,
}

impl UnaryClient {
    /// Logs in if the client lacks a token. Returns whether it can send requests, as it also can while auth is off.
    async fn ensure_login(&mut self) -> Result<bool, RecorderGone> {
        let restores = self.shared.restores.load(Ordering::Relaxed);
        self.caller.note_restores(restores);
        let Some(login) = self.caller.pending_login() else {
            return Ok(true);
        };
        Ok(match self.send(login).await? {
            Some(Outcome::Ok { .. }) => true,
            Some(Outcome::Error { message, .. }) => {
                message.ends_with("authentication is not enabled")
            }
            None => false,
        })
    }

    async fn ask(&mut self, request: Request) -> Result<Option<Response>, RecorderGone> {
        if !self.ensure_login().await? {
            return Ok(None);
        }
        Ok(match self.send(request).await? {
            Some(Outcome::Ok { response }) => Some(response),
            _ => None,
        })
    }

    /// Sends and records a request, unless traffic ends first.
    async fn send(&mut self, request: Request) -> Result<Option<Outcome>, RecorderGone> {
        let Some(sending) = self.shared.admit().await else {
            return Ok(None);
        };
        let outcome = self
            .caller
            .call(self.id, &request, self.limit, Retry::Never)
            .await?;
        self.shared.count(&request, &outcome);
        drop(sending);
        self.shared.counters.count(outcome.response().is_some());
        Ok(Some(outcome))
    }

    async fn pause(&self) {
        self.pause_from(tokio::time::Instant::now()).await;
    }

    async fn pause_from(&self, start: tokio::time::Instant) {
        tokio::select! {
            () = tokio::time::sleep_until(start + PAUSE) => {}
            () = self.shared.wait_stopped() => {}
        }
    }
}

impl Watcher {
    pub fn new(
        plan: &WatcherPlan,
        traffic: &TrafficPlan,
        endpoint: &Endpoint,
        recorder: Recorder,
        shared: Shared,
    ) -> anyhow::Result<Self> {
        let (session, has_certificate) = match plan.slow_ms {
            0 => Session::of(endpoint, plan.user.as_deref().unwrap_or_default())?,
            _ => (Session::with_small_window(endpoint)?, false),
        };
        let mut caller = Caller::new(session, recorder, &plan.member, plan.user.as_deref());
        caller.is_user_implied = has_certificate;
        let neighbours = traffic
            .watchers
            .iter()
            .filter(|other| other.member == plan.member);
        let watches: u64 = neighbours.map(|other| u64::from(other.together)).sum();
        Ok(Self {
            backoff: Duration::from_secs(watches / RETRIES_PER_SECOND),
            plan: plan.clone(),
            profile: traffic.profile.clone(),
            rng: ChaCha20Rng::seed_from_u64(plan.seed.parse()?),
            client: UnaryClient {
                id: plan.id,
                limit: Duration::from_millis(traffic.request_timeout_ms),
                caller,
                shared,
            },
            next: None,
            opened: tokio::sync::watch::Sender::new(false),
            uses_filters: true,
        })
    }

    /// Runs the watches and the accompanying readers until traffic ends.
    pub async fn run(self) -> ClientEnd {
        let readers = self.plan.ids().skip(1);
        let readers = try_join_all(readers.map(|id| self.reader(id)));
        tokio::try_join!(readers, self.watch()).map(|_| ())
    }

    /// Lists all keys repeatedly, to load the connection that the watches use. Starts after the first watch is open, so
    /// that watch caches are filled first. The values are not recorded, because they would make the history far too
    /// large.
    fn reader(&self, id: u32) -> impl Future<Output = ClientEnd> + use<> {
        let (key, range_end) = if self.plan.user.as_ref().is_none_or(|user| user == "root") {
            (Bytes::from([0]), Bytes::from([0]))
        } else {
            // Only root may read all keys.
            let prefixes = &self.profile.prefixes;
            let prefix = Bytes::from(prefixes[id as usize % prefixes.len()].as_str());
            (prefix.clone(), prefix.prefix_end())
        };
        let list = Request::Range(RangeRequest {
            key,
            range_end,
            keys_only: true,
            values_dropped: true,
            ..Default::default()
        });
        let mut client = UnaryClient {
            id,
            ..self.client.clone()
        };
        let mut opened = self.opened.subscribe();
        async move {
            tokio::select! {
                _ = opened.wait_for(|opened| *opened) => {}
                () = client.shared.wait_stopped() => {}
            }
            while !client.shared.stopped() {
                if client.ask(list.clone()).await?.is_none() {
                    client.pause().await;
                }
            }
            Ok(())
        }
    }

    async fn watch(mut self) -> ClientEnd {
        let millis = |ms: u64| (ms > 0).then(|| Duration::from_millis(ms));
        while !self.client.shared.stopped() {
            self.client.shared.gate.admit_watch().await;
            if !self.client.ensure_login().await? {
                self.client.pause().await;
                continue;
            }
            let (start, request) = self.draw();
            let is_cache = start == WatchStart::Listed;
            let request = match self.next.take() {
                _ if !is_cache => Some(request),
                None => self.list(request).await?,
                next => next,
            };
            let Some(request) = request else {
                self.client.pause().await;
                continue;
            };
            let mut together = vec![request.clone()];
            together.extend((1..self.plan.together).map(|_| self.draw().1));
            let options = WatchOptions {
                lives: millis(self.plan.lives_ms),
                progress: millis(self.plan.progress_ms),
                stagger: millis(self.plan.stagger_ms),
                slow: millis(self.plan.slow_ms).zip(millis(self.plan.pause_ms)),
                needs_leader: is_cache,
            };
            let who = WatchClient {
                client: self.plan.id,
                caller: self.client.caller.clone(),
                opened: Some(&self.opened),
                drains: true,
            };
            let began = tokio::time::Instant::now();
            let ended = watch(self.client.shared.clone(), who, together, options).await?;
            if ended.needs_login {
                self.client.caller.session.forget_token();
            }
            self.next = (is_cache && ended.next > 0).then_some(WatchRequest {
                start_revision: ended.next,
                ..request
            });
            let whole = matches!(ended.outcome.response(), Some(Response::WatchEnd { .. }))
                && options.lives.is_some_and(|lives| ended.at - began >= lives);
            if ended.outcome.response().is_none() {
                self.client.pause_from(ended.at + self.backoff).await;
            } else if !whole {
                self.client.pause_from(ended.at).await;
            }
        }
        Ok(())
    }

    /// Lists the keys for a watch cache, and returns the watch that continues from there. `None` if the list failed.
    async fn list(&mut self, watch: WatchRequest) -> Result<Option<WatchRequest>, RecorderGone> {
        let is_turns = watch.key.as_slice() == TURNS.as_bytes();
        let streams = self.client.shared.streams.load(Ordering::Relaxed) && !is_turns;
        let list = Request::Range(RangeRequest {
            key: watch.key.clone(),
            range_end: watch.range_end.clone(),
            limit: if streams || is_turns { 0 } else { LIST_MAX },
            stream: streams,
            ..Default::default()
        });
        let response = self.client.ask(list).await?;
        let header = response.as_ref().and_then(Response::header);
        Ok(header.map(|header| WatchRequest {
            // A watch of the compaction key starts at the list's revision, so that it sees the last compaction again.
            start_revision: header.revision + i64::from(!is_turns),
            prev_kv: !is_turns,
            progress_notify: !is_turns,
            filter_put: false,
            filter_delete: false,
            ..watch
        }))
    }

    fn draw(&mut self) -> (WatchStart, WatchRequest) {
        let of = self.plan.of[self.rng.random_range(0..self.plan.of.len())];
        let start = self.plan.starts[self.rng.random_range(0..self.plan.starts.len())];
        let back = self.rng.random_range(0..i64::from(self.plan.past.max(1)));
        let ahead = self
            .rng
            .random_range(1..=i64::from(self.plan.future.max(1)));
        let prefix = self.rng.random_range(0..self.profile.prefixes.len());
        let number = self.rng.random_range(0..self.profile.keys);
        let prefix = &self.profile.prefixes[prefix];
        let (key, range_end) = match of {
            WatchOf::Key => (Bytes::from(format!("{prefix}{number}")), Bytes::default()),
            WatchOf::Prefix => {
                let key = Bytes::from(prefix.as_str());
                let end = key.prefix_end();
                (key, end)
            }
            WatchOf::All => (Bytes::from([0]), Bytes::from([0])),
            WatchOf::Turns => (Bytes::from(TURNS), Bytes::default()),
        };
        let (newest, compacted) = self.client.shared.seen.revisions();
        let oldest = self.client.shared.seen.preloaded + 1;
        let start_revision = match start {
            WatchStart::Now | WatchStart::Listed => 0,
            WatchStart::Future => newest + ahead,
            WatchStart::Compacted if compacted >= oldest => compacted,
            WatchStart::Past | WatchStart::Compacted => (newest - back).max(oldest),
        };
        let filter = self.rng.random_range(0..10);
        let request = WatchRequest {
            key,
            range_end,
            start_revision,
            prev_kv: self.rng.random_bool(0.5),
            progress_notify: self.rng.random_bool(0.5),
            filter_put: self.uses_filters && filter == 0,
            filter_delete: self.uses_filters && filter == 1,
            fragment: self.rng.random_bool(0.5),
            stream: None,
            require_leader: false,
            watch_id: 0,
        };
        (start, request)
    }
}
