//! Judges what a step expects of the store.
//!
//! The result is recorded as an observation, which the `limits` check reports. If the store's behaviour cannot be
//! established, the step fails instead, and the run is inconclusive.
//!
//! A slow machine must only make the run inconclusive. So the time in which members waited for a CPU or the disk is
//! subtracted from a late result. Timeouts and errors such as "no leader" are retried for another 20 s, after which the
//! timeouts of a running, connected voter count as late. A result that stays wrong is a violation only if no member was
//! starved of CPU.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use checker::history::{Expectation, ExpectationOutcome, ObservationRecord};
use checker::measure::limits::{AFTER_FAILURE, NOT_CHECKED, STALE};
use failpoints::process::Stopwatch;
use scenarios::plan::FirstReleases;

use super::StepContext;
use crate::cluster::StaleAnchor;
use crate::nemesis::STEP_LIMIT;
use crate::nemesis::progress::wait_for_commit;
use crate::workload::admin::Admin;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A response may be this late, or a quarter of `within`, without proving that the store missed the deadline. The time
/// includes polling, connecting and logging in.
const MARGIN_MIN: Duration = Duration::from_millis(250);

/// An attempt without a response that took this long has timed out. A refused connection takes less.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// A step's expectation of one member.
pub(in crate::nemesis) struct Claim<'a> {
    pub(in crate::nemesis) member: &'a str,
    /// The name of the request, HTTP page or metric that the expectation is about.
    pub(in crate::nemesis) subject: String,
    pub(in crate::nemesis) expected: String,
    /// Whether later steps on other members are independent of the result.
    pub(in crate::nemesis) is_probe: bool,
}

/// What a member did, as an outcome that identifies a failure and as a description for readers.
pub(in crate::nemesis) struct Observed {
    outcome: ExpectationOutcome,
    text: String,
    /// Whether the text also says what was expected.
    is_mismatch: bool,
    /// The anchor that is to blame instead of the store, if the expectation stays unmet.
    stale: Option<StaleAnchor>,
    /// When it was observed, if the attempt ended later.
    pub(in crate::nemesis) at: Option<Instant>,
    /// How long gauntlet waited for an earlier write that got no response. A change of leader may lose a write.
    pub(in crate::nemesis) lost_time: Duration,
}

impl Observed {
    pub(in crate::nemesis) fn new(outcome: ExpectationOutcome, text: String) -> Self {
        Self {
            outcome,
            text,
            is_mismatch: false,
            stale: None,
            at: None,
            lost_time: Duration::ZERO,
        }
    }

    pub(in crate::nemesis) fn unless(self, stale: Option<StaleAnchor>) -> Self {
        Self { stale, ..self }
    }

    /// A response with other fields than expected. `text` names each with both values.
    pub(in crate::nemesis) fn mismatch(text: String) -> Self {
        Self {
            is_mismatch: true,
            ..Self::new(ExpectationOutcome::Success, text)
        }
    }

    /// An observation that is not the response to a request.
    pub(in crate::nemesis) fn other(text: String) -> Self {
        Self::new(ExpectationOutcome::Other, text)
    }
}

impl fmt::Display for Observed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The result of one attempt to verify a [`Claim`], with a description of what was observed.
pub(in crate::nemesis) enum Reading {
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
    pub(in crate::nemesis) fn of(is_met: bool, observed: Observed) -> Self {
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

impl StepContext<'_> {
    /// Skips a step whose expectation does not apply, and then returns its description.
    pub(in crate::nemesis) async fn skip_if_inapplicable(
        &self,
        member: &str,
        since: &FirstReleases,
    ) -> anyhow::Result<Option<String>> {
        // An expectation relies on the state that the earlier steps were meant to create.
        if self.course.is_off_course() || self.course.has_failed_probe(member).await {
            return self
                .skip_expectation(AFTER_FAILURE.to_owned())
                .await
                .map(Some);
        }
        let release = self.admin.cluster().roster().release().await;
        if since.is_all() || release.is_ok_and(|release| since.includes(&release)) {
            return Ok(None);
        }
        let why = format!("only for etcd {since} and later");
        self.skip_expectation(why).await.map(Some)
    }

    pub(in crate::nemesis) async fn skip_stale(
        &self,
        stale: &StaleAnchor,
    ) -> anyhow::Result<String> {
        self.skip_expectation(STALE.to_owned()).await?;
        self.end_as_stale(stale).await
    }

    /// Repeats `read` until the expectation is met or `within` has passed, and records the result. A later response does
    /// not meet it. If the machine may be why a response is late, the step fails instead. A `within` of 0 is no deadline.
    pub(in crate::nemesis) async fn verify_claim<F>(
        &self,
        mut claim: Claim<'_>,
        within: Duration,
        read: impl Fn() -> F,
    ) -> anyhow::Result<String>
    where
        F: Future<Output = anyhow::Result<Reading>>,
    {
        let cluster = self.admin.cluster();
        let waits = cluster.host().waits().await;
        let start = Instant::now();
        let attempts = async {
            (
                repeat(self.admin, claim.member, within, read).await,
                start.elapsed(),
            )
        };
        let ((last, elapsed), delay) = waits.with_delay(Box::pin(attempts)).await;
        let (last, subject, member) = (last?, &claim.subject, claim.member);
        let (elapsed, lost_time) = match &last.reading {
            Reading::Met(observed) => (
                observed.at.map_or(elapsed, |at| at - start),
                observed.lost_time,
            ),
            _ => (elapsed, Duration::ZERO),
        };
        let is_overdue = !within.is_zero() && is_overdue(elapsed, delay + lost_time, within);
        if let Reading::Unmet(observed)
        | Reading::Missing(observed)
        | Reading::NotExported(observed) = &last.reading
            && let Some(stale) = &observed.stale
        {
            return self.skip_stale(stale).await;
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
                let excuse = if lost_time.is_zero() {
                    "the machine may have delayed it"
                } else {
                    "a change of leader may have lost an earlier attempt; wait for a leader first"
                };
                ensure!(
                    is_overdue && !last.follows_commit,
                    "{subject} on {member}: observed {late}, not within {within:?}, but {excuse}"
                );
                late
            }
            Reading::Unknown(why) => {
                let is_up = cluster
                    .roster()
                    .serving()
                    .await
                    .iter()
                    .any(|name| name == member);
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

    /// Records whether a step's expectation was met, and returns a description for the step's record.
    pub(in crate::nemesis) async fn record_claim(
        &self,
        claim: Claim<'_>,
        observed: Observed,
        met: bool,
    ) -> anyhow::Result<String> {
        // The harness itself rejects writes from then on.
        if !met && let Some(why) = self.admin.cluster().host().shortage() {
            return self.skip_expectation(why.to_string()).await;
        }
        if !met && self.missed_anchors.has_any().await {
            return self.skip_expectation(STALE.to_owned()).await;
        }
        if !met && claim.is_probe {
            self.course.note_failed_probe(claim.member).await;
        } else if !met {
            self.course.note_failure();
        }
        let detail = format!("{} on {}: {observed}", claim.subject, claim.member);
        let recorder = self.admin.recorder();
        let expectation = Expectation {
            at: recorder.clock().now(),
            step: self.step,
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

    async fn skip_expectation(&self, why: String) -> anyhow::Result<String> {
        let detail = format!("{NOT_CHECKED}{why}");
        let recorder = self.admin.recorder();
        let at = recorder.clock().now();
        recorder
            .observe(ObservationRecord::NotChecked {
                at,
                step: self.step,
                why,
            })
            .await?;
        Ok(detail)
    }
}

/// Repeats `read` until its result is final. To rule out a stalled machine, an expectation that is unmet after
/// `within` first waits for a Raft commit, and then gets another `within / 4`.
async fn repeat<F>(
    admin: &Admin,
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
                wait_for_commit(admin).await?;
                (deadline, follows_commit) = (Instant::now() + within / 4, true);
                false
            }
            Reading::Unknown(_) => {
                admin.cluster().host().ensure_alive(member).await?;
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

/// Whether a response after `elapsed` missed its deadline even without the machine's `delay`.
fn is_overdue(elapsed: Duration, delay: Duration, within: Duration) -> bool {
    elapsed.saturating_sub(delay) > within + MARGIN_MIN.max(within / 4)
}

/// Fails if gauntlet was suspended during a time in which something must not happen: it sent no requests meanwhile.
pub(in crate::nemesis) fn ensure_observed_throughout(stopwatch: &Stopwatch) -> anyhow::Result<()> {
    ensure!(
        !stopwatch.was_suspended(),
        "gauntlet was suspended during the step; run it again"
    );
    Ok(())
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
