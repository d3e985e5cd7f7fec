//! A client that is pinned to one member and sends one unary request at a time.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use checker::history::{ErrorOrigin, Outcome, Request, Response};
use client::caller::{Caller, RecordAs, Retry};
use client::recorder::{Recorder, RecorderGone};
use client::rpc::{Endpoint, RenewalStream, Session};
use scenarios::plan::{ClientPlan, TrafficPlan};
use tokio::task::JoinSet;

use super::Shared;
use super::draw::Draw;
use super::watcher::{WatchClient, WatchOptions, watch};

/// Initial and maximum backoff after a request with an unknown outcome.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(200));

/// A request with a shorter timeout would seldom be sent.
const PATIENCE_MIN: Duration = Duration::from_millis(1);

pub type ClientEnd = Result<(), RecorderGone>;

pub struct Client {
    plan: ClientPlan,
    request_timeout: Duration,
    watch_time: Duration,
    watches_max: usize,
    draw: Draw,
    caller: Caller,
    renewals: RenewalStream,
    /// Whether the client keeps sending every kind of request while its member is unavailable.
    pub(super) is_persistent: bool,
    /// A moving average of the time that requests take.
    latency: Duration,
    shared: Shared,
}

/// What a client sends next. Each write with an unknown outcome makes the check more expensive, so only one client of an
/// unavailable member goes on writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Any,
    /// A read has failed, which does not show whether writes would.
    Write,
    /// Reads follow until one gets a response.
    Read,
}

impl Next {
    fn after_failure(was_write: bool, is_persistent: bool) -> Self {
        match (is_persistent, was_write) {
            (false, _) => Self::Read,
            (true, false) => Self::Write,
            (true, true) => Self::Any,
        }
    }
}

impl Client {
    pub fn new(
        plan: &ClientPlan,
        traffic: &TrafficPlan,
        endpoint: &Endpoint,
        recorder: Recorder,
        shared: Shared,
    ) -> anyhow::Result<Self> {
        let seed = plan.seed.parse()?;
        let user = plan.user.as_deref();
        let (session, has_certificate) = Session::of(endpoint, user.unwrap_or_default())?;
        let mut caller = Caller::new(session, recorder, &plan.member, user);
        caller.is_user_implied = has_certificate;
        let weights = plan
            .own_weights(&traffic.profile)
            .context("a client has no operation to send")?;
        let mut draw = Draw::new(
            (seed, plan.id),
            &traffic.profile,
            traffic.value_bytes,
            &shared,
        );
        draw.set_weights(&weights);
        draw.login = caller.pending_login();
        Ok(Self {
            plan: plan.clone(),
            request_timeout: Duration::from_millis(traffic.request_timeout_ms),
            watch_time: Duration::from_millis(traffic.profile.watch_ms),
            watches_max: traffic.profile.watches_max as usize,
            draw,
            caller,
            renewals: RenewalStream::default(),
            is_persistent: false,
            latency: Duration::ZERO,
            shared,
        })
    }

    /// Runs until traffic stops, then waits for the request in flight.
    pub async fn run(mut self) -> ClientEnd {
        let _running = self.shared.running_clients.subscribe();
        let mut watches = JoinSet::new();
        let mut pace = (self.plan.rate > 0).then(|| {
            let mut pace = tokio::time::interval(Duration::from_secs(1) / self.plan.rate);
            pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            pace
        });
        let mut backoff = BACKOFF.0;
        let mut next = Next::Any;
        loop {
            if let Some(pace) = &mut pace {
                pace.tick().await;
            }
            if self.shared.stopped() {
                break;
            }
            while watches.try_join_next().is_some() {}
            let restores = self.shared.restores.load(Ordering::Relaxed);
            self.caller.note_restores(restores);
            if let Some(login) = self.caller.pending_login()
                && self.call(login).await?.response().is_none()
            {
                self.pause(&mut backoff).await;
                continue;
            }
            let request = match next {
                Next::Any => self.draw.next().await,
                Next::Write => self.draw.probe_write().await,
                Next::Read => self.draw.probe(),
            };
            if let Request::Watch(request) = request {
                if watches.len() < self.watches_max {
                    let shared = self.shared.clone();
                    let who = WatchClient {
                        client: self.plan.id,
                        caller: self.caller.clone(),
                        opened: None,
                        drains: false,
                    };
                    let options = WatchOptions {
                        lives: Some(self.watch_time),
                        progress: None,
                        slow: None,
                        stagger: None,
                        needs_leader: false,
                    };
                    watches.spawn(async move {
                        watch(shared, who, vec![request], options).await.map(|_| ())
                    });
                }
                continue;
            }
            if let Request::LeaseGrant { id, .. } = &request {
                self.shared.track_lease(*id);
            }
            let Some(sending) = self.shared.admit().await else {
                break;
            };
            let is_write = request.writes();
            let gives_up = self.draw.patience.is_some();
            let outcome = self.call(request).await?;
            drop(sending);
            if is_unavailable(&outcome) && !gives_up {
                next = Next::after_failure(is_write, self.is_persistent);
                self.pause(&mut backoff).await;
            } else {
                (next, backoff) = (Next::Any, BACKOFF.0);
            }
        }
        while let Some(end) = watches.join_next().await {
            if let Ok(end) = end {
                end?;
            }
        }
        Ok(())
    }

    async fn pause(&self, backoff: &mut Duration) {
        tokio::select! {
            () = tokio::time::sleep(*backoff) => {}
            () = self.shared.wait_stopped() => {}
        }
        *backoff = (*backoff * 2).min(BACKOFF.1);
    }

    async fn call(&mut self, request: Request) -> Result<Outcome, RecorderGone> {
        let mut renewals = std::mem::take(&mut self.renewals);
        let limit = match self.draw.patience.take() {
            Some(patience) => self
                .latency
                .mul_f64(patience)
                .max(PATIENCE_MIN)
                .min(self.request_timeout),
            None => self.request_timeout,
        };
        let start = Instant::now();
        self.shared.cues.note_sent(&request);
        let client = self.plan.id;
        let outcome = if let Request::LeaseKeepAlive { id } = request {
            let renew =
                async |session: &mut Session, _: &Request| renewals.renew(session, id, limit).await;
            self.caller
                .call_with(RecordAs::Client(client), request.clone(), renew)
                .await?
        } else {
            self.caller
                .call(client, &request, limit, Retry::Never)
                .await?
        };
        if self.draw.renews_next() {
            self.renewals = renewals;
        }
        self.shared.counters.count(outcome.response().is_some());
        if let Some(response) = outcome.response() {
            self.latency = (3 * self.latency + start.elapsed()) / 4;
            self.shared.writes.add(&request, response);
            self.shared.cues.note_done(&request, response);
        }
        if let Some(header) = outcome.response().and_then(|response| response.header()) {
            self.shared.seen.saw(header.revision);
            if let Request::Compact { revision, .. } = &request {
                self.shared.seen.compacted(*revision);
            }
        }
        if let (Request::LeaseGrant { id: 0, .. }, Some(Response::LeaseGrant { id, .. })) =
            (&request, outcome.response())
        {
            self.shared.track_lease(*id);
        }
        self.shared.count(&request, &outcome);
        self.draw.learn(&request, &outcome);
        Ok(outcome)
    }
}

/// Whether the member seems unavailable.
fn is_unavailable(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Ok { .. } => false,
        Outcome::Error {
            origin: ErrorOrigin::Server,
            message,
            ..
        } => api::errors::messages::is_unavailable(message),
        Outcome::Error { .. } => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_persistent_client_writes_to_an_unavailable_member() {
        let after = |is_persistent| {
            [false, true].map(|was_write| Next::after_failure(was_write, is_persistent))
        };
        assert_eq!(after(false), [Next::Read, Next::Read]);
        assert_eq!(after(true), [Next::Write, Next::Any]);
    }
}
