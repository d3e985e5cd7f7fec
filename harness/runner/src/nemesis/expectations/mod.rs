//! The `expect` action: checks a page, a metric, the log or the process of a member.

pub(super) mod custom_call;
pub(super) mod named;
mod overlapping;
pub(super) mod probes;
mod rejections;
pub(super) mod tokens;
mod written;

use std::time::Duration;

use anyhow::ensure;
use checker::history::ExpectationOutcome;
use checker::measure::{MetricSelector, NoSample};
use client::connect::HttpClient;
use deploy::secrets::{self, MayBeMasked};
use failpoints::process::Stopwatch;
use scenarios::plan::{Condition, ExpectStep};

use super::context::StepContext;
use super::context::claims::{Claim, Observed, Reading, ensure_observed_throughout};
use super::context::stale::stale_message;
use crate::cluster::{LogTail, StaleAnchor};
use crate::workload::admin::Admin;

const NOT_FOUND: u16 = 404;

/// How much of a page is quoted in a finding, in characters.
const QUOTE_MAX: usize = 120;

pub(super) async fn check_expectation(
    context: &StepContext<'_>,
    expect: &ExpectStep,
    member: &str,
) -> anyhow::Result<String> {
    if let Some(reason) = context.skip_if_inapplicable(member, &expect.since).await? {
        return Ok(reason);
    }
    let (subject, expected) = describe(&expect.condition);
    let claim = Claim {
        member,
        subject,
        expected,
        is_probe: false,
    };
    let within = Duration::from_millis(expect.within_ms);
    let http = HttpClient::new(
        &context
            .admin
            .cluster()
            .roster()
            .http_endpoint(member)
            .await?,
    )?;
    match &expect.condition {
        Condition::Page {
            path,
            status,
            contains,
        } => {
            let read = || read_page(&http, path, *status, contains);
            context.verify_claim(claim, within, read).await
        }
        Condition::Metric { name, min, max } => {
            let may_be_stale = context.admin.cluster().options().store.is_unknown_build();
            let stale = may_be_stale.then(|| StaleAnchor::metric(name));
            let selector: MetricSelector = name.parse().map_err(anyhow::Error::msg)?;
            let read = || read_metric(&http, &selector, *min, *max, stale.clone());
            context.verify_claim(claim, within, read).await
        }
        Condition::Log { text } => {
            let stale = stale_message(context.admin, member, text).await;
            let read = || read_log(context.admin, member, text, stale.clone());
            context.verify_claim(claim, within, read).await
        }
        Condition::Exited | Condition::Running => {
            let read = || async {
                let has_exited = !context.admin.cluster().roster().is_running(member).await;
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
            context.verify_claim(claim, within, read).await
        }
        Condition::NoLog { text } => {
            ensure_can_log(context.admin, member).await?;
            let mut log = context.admin.cluster().host().log_tail(member).await?;
            log.each_line(|_| {})?;
            let stopwatch = Stopwatch::start();
            tokio::time::sleep(within).await;
            let is_logged = search_log(context.admin, &mut log, text)?;
            if !is_logged {
                ensure_observed_throughout(&stopwatch)?;
                ensure_can_log(context.admin, member).await?;
                if context
                    .admin
                    .cluster()
                    .instruments()
                    .cannot_log(member, text)
                    .await
                {
                    let stale = StaleAnchor::absent_message(text);
                    return context.skip_stale(&stale).await;
                }
            }
            context
                .record_claim(claim, log_result(is_logged), !is_logged)
                .await
        }
    }
}

async fn ensure_can_log(admin: &Admin, member: &str) -> anyhow::Result<()> {
    let cluster = admin.cluster();
    ensure!(
        cluster.roster().is_running(member).await && !cluster.roster().is_paused(member).await,
        "{member} is not running, so it cannot log anything"
    );
    Ok(())
}

async fn read_log(
    admin: &Admin,
    member: &str,
    text: &str,
    if_missing: Option<StaleAnchor>,
) -> anyhow::Result<Reading> {
    let mut log = admin.cluster().host().log_tail(member).await?;
    Ok(match search_log(admin, &mut log, text) {
        Ok(is_logged) => Reading::of(is_logged, log_result(is_logged).unless(if_missing)),
        Err(error) if error.is::<MayBeMasked>() => Reading::Unknown(error.to_string()),
        Err(error) => return Err(error),
    })
}

/// Whether the rest of a log has the text. Fails with [`MayBeMasked`] if a mask may have replaced it.
fn search_log(admin: &Admin, log: &mut LogTail, text: &str) -> anyhow::Result<bool> {
    let is_filtered = admin.cluster().host().log_filter().is_some();
    let mut is_logged = false;
    let mut is_masked = false;
    log.each_line(|line| {
        is_logged |= line.contains(text);
        is_masked |= is_filtered && line.contains(secrets::MASK);
    })?;
    if !is_logged && is_masked && secrets::may_hide(text) {
        return Err(MayBeMasked.into());
    }
    Ok(is_logged)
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
        // No bound makes a misspelt label the store's fault.
        Err(NoSample::UnknownLabel(why)) => {
            return Ok(Reading::NotExported(
                Observed::other(why).unless(if_missing),
            ));
        }
        Err(NoSample::NotExported(why)) => Observed::other(why).unless(if_missing),
    };
    Ok(if bounds.contains(&0.0) {
        Reading::NotExported(observed)
    } else {
        Reading::Unmet(observed)
    })
}
