//! Judges what a step expects of the store, and runs the `expect` action.
//!
//! The result is recorded as an observation, which the `limits` check reports. If the store's behaviour cannot be
//! established, the step fails instead, and the run is inconclusive.
//!
//! A slow machine must only make the run inconclusive. So the time in which members waited for a CPU or the disk is
//! subtracted from a late result. Timeouts and errors such as "no leader" are retried for another 20 s, after which the
//! timeouts of a running, connected voter count as late. A result that stays wrong is a violation only if no member was
//! starved of CPU.

use std::fmt;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use checker::history::{
    Expectation, ExpectationOutcome, MaintenanceRequest, ObservationRecord, Purpose, Request,
};
use client::connect::HttpClient;
use measure::MetricSelector;
use measure::limits::{AFTER_FAILURE, NOT_CHECKED, STALE};
use scenarios::plan::{Condition, ExpectStep, FirstReleases};

use super::{Nemesis, STEP_LIMIT};
use crate::cluster::StaleAnchor;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A response may be this late, or a quarter of `within`, without proving that the store missed the deadline. The time
/// includes polling, connecting and logging in.
const MARGIN_MIN: Duration = Duration::from_millis(250);

/// An attempt without a response that took this long has timed out. A refused connection takes less.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

const NOT_FOUND: u16 = 404;

/// How much of a page is quoted in a finding, in characters.
const QUOTE_MAX: usize = 120;

/// A step's expectation of one member.
pub(super) struct Claim<'a> {
    pub(super) step: usize,
    pub(super) member: &'a str,
    /// The name of the request, HTTP page or metric that the expectation is about.
    pub(super) subject: String,
    pub(super) expected: String,
    /// Whether later steps on other members are independent of the result.
    pub(super) is_probe: bool,
}

/// What a member did, as an outcome that identifies a failure and as a description for readers.
pub(super) struct Observed {
    outcome: ExpectationOutcome,
    text: String,
    /// Whether the text also says what was expected.
    is_mismatch: bool,
    /// The anchor that is to blame instead of the store, if the expectation stays unmet.
    stale: Option<StaleAnchor>,
}

impl Observed {
    pub(super) fn new(outcome: ExpectationOutcome, text: String) -> Self {
        Self {
            outcome,
            text,
            is_mismatch: false,
            stale: None,
        }
    }

    pub(super) fn unless(self, stale: Option<StaleAnchor>) -> Self {
        Self { stale, ..self }
    }

    /// A response with other fields than expected. `text` names each with both values.
    pub(super) fn mismatch(text: String) -> Self {
        Self {
            is_mismatch: true,
            ..Self::new(ExpectationOutcome::Success, text)
        }
    }

    /// An observation that is not the response to a request.
    pub(super) fn other(text: String) -> Self {
        Self::new(ExpectationOutcome::Other, text)
    }
}

impl fmt::Display for Observed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The result of one attempt to verify a [`Claim`], with a description of what was observed.
pub(super) enum Reading {
    Met(Observed),
    Unmet(Observed),
    /// The member has no such page or error text, which waiting cannot change.
    Missing(Observed),
    /// The member does not export a metric that may be 0. etcd exports a labelled counter only after its first increment.
    NotExported(Observed),
    /// The member did not respond, or its response neither confirms nor refutes the expectation.
    Unknown(String),
}

impl Reading {
    pub(super) fn of(is_met: bool, observed: Observed) -> Self {
        if is_met {
            Self::Met(observed)
        } else {
            Self::Unmet(observed)
        }
    }
}

/// The attempt that ends the verification of a [`Claim`].
struct LastAttempt {
    reading: Reading,
    took: Duration,
    /// Whether it followed a wait for a commit, during which the member was not observed.
    follows_commit: bool,
}

impl Nemesis {
    /// Skips a step whose expectation does not apply, and then returns its description.
    pub(super) async fn skip_if_inapplicable(
        &self,
        step: usize,
        member: &str,
        since: &FirstReleases,
    ) -> anyhow::Result<Option<String>> {
        // An expectation relies on the state that the earlier steps were meant to create.
        if self.is_off_course() || self.failed_probes.lock().await.contains(member) {
            return self
                .skip_expectation(step, AFTER_FAILURE.to_owned())
                .await
                .map(Some);
        }
        let release = self.admin.cluster().release().await;
        if since.is_all() || release.is_ok_and(|release| since.includes(&release)) {
            return Ok(None);
        }
        let why = format!("only for etcd {since} and later");
        self.skip_expectation(step, why).await.map(Some)
    }

    async fn skip_expectation(&self, step: usize, why: String) -> anyhow::Result<String> {
        let detail = format!("{NOT_CHECKED}{why}");
        let recorder = self.admin.recorder();
        let at = recorder.clock().now();
        recorder
            .observe(ObservationRecord::NotChecked { at, step, why })
            .await?;
        Ok(detail)
    }

    async fn skip_stale(&self, step: usize, stale: &StaleAnchor) -> anyhow::Result<String> {
        self.skip_expectation(step, STALE.to_owned()).await?;
        self.end_as_stale(stale).await
    }

    /// Repeats `read` until the expectation is met or `within` has passed, and records the result. A later response does
    /// not meet it. If the machine may be why a response is late, the step fails instead. A `within` of 0 is no deadline.
    pub(super) async fn verify_claim<F>(
        &self,
        mut claim: Claim<'_>,
        within: Duration,
        read: impl Fn() -> F,
    ) -> anyhow::Result<String>
    where
        F: Future<Output = anyhow::Result<Reading>>,
    {
        let cluster = self.admin.cluster();
        let waits = cluster.waits().await;
        let start = Instant::now();
        let attempts = async {
            (
                self.repeat(claim.member, within, read).await,
                start.elapsed(),
            )
        };
        let ((last, elapsed), delay) = waits.with_delay(Box::pin(attempts)).await;
        let (last, subject, member) = (last?, &claim.subject, claim.member);
        let is_overdue = !within.is_zero() && is_overdue(elapsed, delay, within);
        if let Reading::Unmet(observed)
        | Reading::Missing(observed)
        | Reading::NotExported(observed) = &last.reading
            && let Some(stale) = &observed.stale
        {
            return self.skip_stale(claim.step, stale).await;
        }
        let late = match last.reading {
            Reading::Met(observed) if within.is_zero() || elapsed <= within => {
                return self.record_claim(claim, observed, true).await;
            }
            Reading::Missing(observed) => return self.record_claim(claim, observed, false).await,
            Reading::NotExported(observed) => bail!("{subject} on {member}: {observed}"),
            Reading::Unmet(observed) => {
                ensure!(
                    within.is_zero() || !waits.is_starved(member),
                    "{subject}: observed {observed}, but the machine starved {member} of CPU"
                );
                return self.record_claim(claim, observed, false).await;
            }
            Reading::Met(observed) => {
                let late = format!("{observed} only after {elapsed:.2?}");
                ensure!(
                    is_overdue && !last.follows_commit,
                    "{subject} on {member}: observed {late}, not within {within:?}, but the machine may have delayed it"
                );
                late
            }
            Reading::Unknown(why) => {
                let is_up = cluster.serving().await.iter().any(|name| name == member);
                ensure!(
                    is_overdue && is_up && last.took >= TIMEOUT_MIN,
                    "{subject} on {member}: {why}"
                );
                format!("only timeouts for {elapsed:.0?}")
            }
        };
        claim.expected = format!("{} within {within:?}", claim.expected);
        self.record_claim(claim, Observed::other(late), false).await
    }

    /// Repeats `read` until its result is final. To rule out a stalled machine, an expectation that is unmet after
    /// `within` first waits for a Raft commit, and then gets another `within / 4`.
    async fn repeat<F>(
        &self,
        member: &str,
        within: Duration,
        read: impl Fn() -> F,
    ) -> anyhow::Result<LastAttempt>
    where
        F: Future<Output = anyhow::Result<Reading>>,
    {
        let mut deadline = Instant::now() + within;
        let mut follows_commit = false;
        loop {
            let start = Instant::now();
            let reading = read().await?;
            let is_final = match reading {
                Reading::Met(_) | Reading::Missing(_) => true,
                Reading::NotExported(_) => start >= deadline,
                Reading::Unmet(_) if start < deadline => false,
                Reading::Unmet(_) if follows_commit || within.is_zero() => true,
                Reading::Unmet(_) => {
                    self.wait_for_commit().await?;
                    (deadline, follows_commit) = (Instant::now() + within / 4, true);
                    false
                }
                Reading::Unknown(_) => {
                    self.admin.cluster().ensure_alive(member).await?;
                    Instant::now() > deadline + STEP_LIMIT
                }
            };
            if is_final {
                return Ok(LastAttempt {
                    reading,
                    took: start.elapsed(),
                    follows_commit,
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the cluster commits an entry that changes nothing, unless the plan has taken away its quorum.
    pub(super) async fn wait_for_commit(&self) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        if 2 * cluster.serving().await.len() > cluster.voters().await.len() {
            let request = Request::Maintenance(MaintenanceRequest::AlarmList);
            let committed = self.admin.insist(Purpose::Watchdog, request, STEP_LIMIT);
            committed.await?;
        }
        Ok(())
    }

    /// Records whether a step's expectation was met, and returns a description for the step's record.
    pub(super) async fn record_claim(
        &self,
        claim: Claim<'_>,
        observed: Observed,
        met: bool,
    ) -> anyhow::Result<String> {
        // The harness itself rejects writes from then on.
        if !met && let Some(why) = self.admin.cluster().shortage() {
            return self.skip_expectation(claim.step, why.to_string()).await;
        }
        if !met && self.has_missed_anchor().await {
            return self.skip_expectation(claim.step, STALE.to_owned()).await;
        }
        if !met && claim.is_probe {
            let mut failed = self.failed_probes.lock().await;
            failed.insert(claim.member.to_owned());
        } else if !met {
            self.off_course.store(true, Ordering::Relaxed);
        }
        let detail = format!("{} on {}: {observed}", claim.subject, claim.member);
        let recorder = self.admin.recorder();
        let expectation = Expectation {
            at: recorder.clock().now(),
            step: claim.step,
            member: claim.member.to_owned(),
            subject: claim.subject,
            expected: if observed.is_mismatch {
                String::new()
            } else {
                claim.expected
            },
            observed: observed.text,
            outcome: Some(observed.outcome),
            met,
        };
        let record = ObservationRecord::Expectation(expectation);
        recorder.observe(record).await?;
        Ok(detail)
    }

    pub(super) async fn expect(
        &self,
        step: usize,
        expect: &ExpectStep,
        member: &str,
    ) -> anyhow::Result<String> {
        if let Some(reason) = self
            .skip_if_inapplicable(step, member, &expect.since)
            .await?
        {
            return Ok(reason);
        }
        let (subject, expected) = describe(&expect.condition);
        let claim = Claim {
            step,
            member,
            subject,
            expected,
            is_probe: false,
        };
        let within = Duration::from_millis(expect.within_ms);
        let http = HttpClient::new(&self.admin.cluster().http_endpoint(member).await?)?;
        match &expect.condition {
            Condition::Page {
                path,
                status,
                contains,
            } => {
                let read = || read_page(&http, path, *status, contains);
                self.verify_claim(claim, within, read).await
            }
            Condition::Metric { name, min, max } => {
                let may_be_stale = self.admin.cluster().options().store.is_unknown_build();
                let stale = may_be_stale.then(|| StaleAnchor::metric(name));
                let selector: MetricSelector = name.parse().map_err(anyhow::Error::msg)?;
                let read = || read_metric(&http, &selector, *min, *max, stale.clone());
                self.verify_claim(claim, within, read).await
            }
            Condition::Log { text } => {
                let stale = self.stale_message(member, text).await;
                let read = || self.read_log(member, text, stale.clone());
                self.verify_claim(claim, within, read).await
            }
            Condition::Exited | Condition::Running => {
                let read = || async {
                    let has_exited = !self.admin.cluster().is_running(member).await;
                    let observed = if has_exited {
                        "an exit"
                    } else {
                        "a running process"
                    };
                    Ok(Reading::of(
                        has_exited == (expect.condition == Condition::Exited),
                        Observed::other(observed.to_owned()),
                    ))
                };
                self.verify_claim(claim, within, read).await
            }
            Condition::NoLog { text } => {
                self.ensure_can_log(member).await?;
                let mut log = self.admin.cluster().log_tail(member).await?;
                log.each_line(|_| {})?;
                tokio::time::sleep(within).await;
                let is_logged = log.finds(text)?;
                if !is_logged {
                    self.ensure_can_log(member).await?;
                    if self.admin.cluster().cannot_log(member, text).await {
                        let stale = StaleAnchor::absent_message(text);
                        return self.skip_stale(step, &stale).await;
                    }
                }
                self.record_claim(claim, log_result(is_logged), !is_logged)
                    .await
            }
        }
    }

    async fn ensure_can_log(&self, member: &str) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        ensure!(
            cluster.is_running(member).await && !cluster.is_paused(member).await,
            "{member} is not running, so it cannot log anything"
        );
        Ok(())
    }

    async fn read_log(
        &self,
        member: &str,
        text: &str,
        if_missing: Option<StaleAnchor>,
    ) -> anyhow::Result<Reading> {
        let is_logged = self.admin.cluster().log_tail(member).await?.finds(text)?;
        Ok(Reading::of(
            is_logged,
            log_result(is_logged).unless(if_missing),
        ))
    }
}

/// Whether a response after `elapsed` missed its deadline even without the machine's `delay`.
fn is_overdue(elapsed: Duration, delay: Duration, within: Duration) -> bool {
    elapsed.saturating_sub(delay) > within + MARGIN_MIN.max(within / 4)
}

fn log_result(is_logged: bool) -> Observed {
    Observed::other(if is_logged { "such a line" } else { "none" }.to_owned())
}

/// Describes a condition in two parts: the page, metric or log that it is about, and what is expected there.
fn describe(condition: &Condition) -> (String, String) {
    match condition {
        Condition::Page {
            path,
            status,
            contains,
        } => {
            let expected = if contains.is_empty() {
                format!("status {status}")
            } else {
                format!("status {status} with {contains:?}")
            };
            (format!("GET {path}"), expected)
        }
        Condition::Metric { name, min, max } => {
            let expected = match (*min, *max) {
                (min, None) => format!("at least {min}"),
                (min, Some(max)) if min == max => min.to_string(),
                (0, Some(max)) => format!("at most {max}"),
                (min, Some(max)) => format!("{min} to {max}"),
            };
            (name.clone(), expected)
        }
        Condition::Log { text } => ("the log".into(), format!("a line with {text:?}")),
        Condition::NoLog { text } => ("the log".into(), format!("no line with {text:?}")),
        Condition::Exited => ("the process".into(), "an exit".into()),
        Condition::Running => ("the process".into(), "a running process".into()),
    }
}

async fn read_page(
    http: &HttpClient,
    path: &str,
    status: u16,
    contains: &str,
) -> anyhow::Result<Reading> {
    // The slash keeps a path from changing the URL's host.
    let path = format!("/{}", path.trim_start_matches('/'));
    let Some(response) = http.get(&path).await else {
        return Ok(Reading::Unknown("no response".into()));
    };
    let quote: String = response.body.trim().chars().take(QUOTE_MAX).collect();
    let is_met = response.status == status && response.body.contains(contains);
    let text = format!("status {} with {quote:?}", response.status);
    let observed = Observed::new(ExpectationOutcome::Status(response.status), text);
    if !is_met && response.status == NOT_FOUND {
        return Ok(Reading::Missing(observed));
    }
    Ok(Reading::of(is_met, observed))
}

async fn read_metric(
    http: &HttpClient,
    selector: &MetricSelector,
    min: u64,
    max: Option<u64>,
    if_missing: Option<StaleAnchor>,
) -> anyhow::Result<Reading> {
    let Some(response) = http.get("/metrics").await else {
        return Ok(Reading::Unknown("no response".into()));
    };
    // Some of etcd's gauges drift below zero, so a minimum of 0 is no bound.
    let min = if min == 0 { f64::MIN } else { min as f64 };
    let bounds = min..=max.map_or(f64::MAX, |max| max as f64);
    let observed = match selector.sum(&response.body) {
        Ok(sum) => {
            let observed = Observed::other(sum.to_string());
            return Ok(Reading::of(bounds.contains(&sum), observed));
        }
        Err(missing) => Observed::other(missing).unless(if_missing),
    };
    Ok(if bounds.contains(&0.0) {
        Reading::NotExported(observed)
    } else {
        Reading::Unmet(observed)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lateness_is_proven_only_beyond_the_margin_and_the_machines_delay() {
        for (elapsed, delay, within, expected) in [
            (6_000, 3_000, 1_000, true),
            (6_000, 5_000, 1_000, false),
            (12_000, 0, 10_000, false),
            (200, 0, 1, false),
        ] {
            let [elapsed, delay, within] = [elapsed, delay, within].map(Duration::from_millis);
            assert_eq!(is_overdue(elapsed, delay, within), expected, "{elapsed:?}");
        }
    }
}
