//! A client that is pinned to one member and sends one unary request at a time.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use checker::history::{ErrorOrigin, Outcome, Request, Response};
use client::recorder::{Recorder, RecorderGone};
use client::rpc::{Endpoint, RenewalStream, Session};
use scenarios::plan::{ClientPlan, TrafficPlan};
use tokio::task::JoinSet;

use super::Shared;
use super::draw::Draw;
use super::watcher::{WatchClient, WatchOptions, login_request, watch};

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
    session: Session,
    renewals: RenewalStream,
    /// The client authenticates with its TLS certificate and needs no token.
    by_certificate: bool,
    /// Whether the client keeps sending every kind of request while its member is unavailable.
    pub(super) is_persistent: bool,
    /// A moving average of the time that requests take.
    latency: Duration,
    recorder: Recorder,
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
        let user = plan.user.as_deref().unwrap_or_default();
        let (session, by_certificate) = Session::of(endpoint, user)?;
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
        if !by_certificate {
            draw.login = plan.user.as_deref().map(login_request);
        }
        Ok(Self {
            plan: plan.clone(),
            request_timeout: Duration::from_millis(traffic.request_timeout_ms),
            watch_time: Duration::from_millis(traffic.profile.watch_ms),
            watches_max: traffic.profile.watches_max as usize,
            draw,
            session,
            renewals: RenewalStream::default(),
            by_certificate,
            is_persistent: false,
            latency: Duration::ZERO,
            recorder,
            shared,
        })
    }

    /// Runs until traffic stops, then waits for the request in flight.
    pub async fn run(mut self) -> ClientEnd {
        let _running = self.shared.seen.running_clients.subscribe();
        let mut restores_seen = 0;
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
            let restores = self
                .shared
                .seen
                .restores
                .load(std::sync::atomic::Ordering::Relaxed);
            if std::mem::replace(&mut restores_seen, restores) != restores {
                self.session.forget_token();
            }
            let unknown = !self.by_certificate && !self.session.has_token();
            if self.plan.user.is_some() && unknown && !self.log_in().await? {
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
                    let parts = (self.recorder.clone(), self.shared.clone());
                    let (id, member, user) = (
                        self.plan.id,
                        self.plan.member.clone(),
                        self.plan.user.clone(),
                    );
                    let session = self.session.clone();
                    let options = WatchOptions {
                        lives: Some(self.watch_time),
                        progress: None,
                        slow: None,
                        stagger: None,
                        needs_leader: false,
                    };
                    watches.spawn(async move {
                        let who = WatchClient {
                            client: id,
                            member: &member,
                            user: user.as_deref(),
                            session,
                            opened: None,
                            drains: false,
                        };
                        watch(parts, who, vec![request], options).await.map(|_| ())
                    });
                }
                continue;
            }
            if matches!(request, Request::Authenticate { .. }) {
                self.session.forget_token();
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

    async fn log_in(&mut self) -> Result<bool, RecorderGone> {
        let Some(login) = self.draw.login.clone() else {
            return Ok(true);
        };
        let outcome = self.call(login).await?;
        Ok(outcome.response().is_some())
    }

    async fn call(&mut self, request: Request) -> Result<Outcome, RecorderGone> {
        let user = if self.by_certificate || self.session.has_token() {
            self.plan.user.clone()
        } else {
            None
        };
        let (session, mut renewals) = (&mut self.session, std::mem::take(&mut self.renewals));
        let limit = match self.draw.patience.take() {
            Some(patience) => self
                .latency
                .mul_f64(patience)
                .max(PATIENCE_MIN)
                .min(self.request_timeout),
            None => self.request_timeout,
        };
        let start = Instant::now();
        self.shared.seen.cues.note_sent(&request);
        let outcome = self
            .recorder
            .operation(
                self.plan.id,
                &self.plan.member,
                user.as_deref(),
                request.clone(),
                async |request| match request {
                    Request::LeaseKeepAlive { id } => renewals.renew(session, *id, limit).await,
                    _ => session.call(request, limit).await,
                },
            )
            .await?;
        if self.draw.renews_next() {
            self.renewals = renewals;
        }
        self.shared.counters.count(outcome.response().is_some());
        if let Some(response) = outcome.response() {
            self.latency = (3 * self.latency + start.elapsed()) / 4;
            self.shared.seen.writes.add(&request, response);
            self.shared.seen.cues.note_done(&request, response);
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
        if let Outcome::Error { code, message, .. } = &outcome
            && (api::errors::is_invalid_auth_token(*code, message)
                || api::errors::is_auth_old_revision(*code, message))
        {
            self.session.forget_token();
        }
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
