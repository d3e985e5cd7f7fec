//! Finds out whether the user's own settings may be why a running member does not serve.
//!
//! There are too many ways to lock out clients or peers to list them. So every setting is suspect, except those that
//! are known to tune only a member's storage, logging or membership checks.

use std::collections::BTreeSet;
use std::time::Instant;

use checker::history::words::{and, quote_start};
use checker::history::{Bytes, Purpose, RangeRequest, Request};
use checker::run::error_text;
use scenarios::plan::{Plan, StoreKind};

use crate::cluster::{Cluster, LogTail};
use crate::log_lines::Line;
use crate::workload::admin::Admin;
use crate::workload::setup::Unresponsive;
use crate::workload::wind_down::LIVENESS_LIMIT;

/// The beginnings of the names of flags that cannot keep a running member from serving.
const TUNING_FLAGS: [&str; 13] = [
    "auto-compaction-",
    "backend-batch-",
    "compact-hash-check-",
    "compaction-",
    "corrupt-check-time",
    "log-level",
    "max-snapshots",
    "max-wals",
    "pre-vote",
    "snapshot-",
    "strict-reconfig-check",
    "unsafe-no-fsync",
    "watch-progress-",
];

/// With a longer election timeout, a few split votes use up the time that a new cluster has.
const ELECTION_MS_MAX: u64 = 10_000;

const QUOTE_CHARS_MAX: usize = 200;

pub(crate) fn is_etcd_setting(variable: &str) -> bool {
    variable.starts_with("ETCD_") && !variable.starts_with("ETCD_VERIFY=")
}

fn is_tuning(setting: &str) -> bool {
    let name = setting
        .trim_start_matches("ETCD_")
        .to_lowercase()
        .replace('_', "-");
    let name = name
        .trim_start_matches('-')
        .trim_start_matches("experimental-");
    TUNING_FLAGS.iter().any(|start| name.starts_with(start))
}

/// A member's flags and variables that may keep it from serving.
fn suspect_settings(plan: &Plan, member: &str) -> Vec<String> {
    let mut settings = plan.cluster.flags_of(member);
    let variables = plan.cluster.env_of(member);
    settings.extend(
        variables
            .filter(|variable| is_etcd_setting(variable))
            .cloned(),
    );
    settings.retain(|setting| !is_tuning(setting));
    settings
}

/// Whether a member has a suspect setting that the setup has not shown to work.
pub(crate) fn has_untried_setting(plan: &Plan, member: &str) -> bool {
    let tried: Vec<_> = (1..=plan.cluster.members)
        .flat_map(|number| suspect_settings(plan, &format!("m{number}")))
        // A single member has not used its settings for peers.
        .filter(|setting| plan.cluster.members > 1 || !setting.to_lowercase().contains("peer"))
        .collect();
    suspect_settings(plan, member)
        .iter()
        .any(|setting| !tried.contains(setting))
}

/// Fails with [`Unresponsive`] if an added member with an untried setting has never served, and still does not.
pub(crate) async fn ensure_added_members_serve(admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    let since = Instant::now();
    for member in admin.cluster().roster().joining().await {
        // The liveness probes need the rest of their time.
        let limit = (LIVENESS_LIMIT / 2).saturating_sub(since.elapsed());
        if has_untried_setting(plan, &member) && admin.wait_ready(&member, limit).await.is_err() {
            return Err(Unresponsive { member, since }.into());
        }
    }
    Ok(())
}

/// Says which settings to check, with the error that points to them. `None` if no setting is suspect.
pub(crate) async fn describe_doubt(
    admin: &Admin,
    plan: &Plan,
    member: &str,
) -> anyhow::Result<Option<String>> {
    // A member also depends on its peers' settings. Values are left out, since they may be secret.
    let mut names = BTreeSet::new();
    for peer in admin.cluster().roster().names().await {
        for setting in suspect_settings(plan, &peer) {
            names.extend(setting.split('=').next().map(str::to_owned));
        }
    }
    if plan.cluster.election_ms > ELECTION_MS_MAX {
        names.insert("the election timeout".to_owned());
    }
    let logged = find_tls_error(admin.cluster()).await;
    if logged.is_some() && (plan.store.is_wrapper || plan.store.kind == StoreKind::Command) {
        names.insert("the store's command".to_owned());
    }
    if names.is_empty() {
        return Ok(None);
    }
    let evidence = match logged {
        Some(logged) => logged,
        None => describe_read(admin, member).await?,
    };
    Ok(Some(format!(
        "it may be misconfigured, so check {}: {evidence}",
        and(names)
    )))
}

async fn describe_read(admin: &Admin, member: &str) -> anyhow::Result<String> {
    let read = Request::Range(RangeRequest {
        key: Bytes::from("gauntlet/ready"),
        ..RangeRequest::default()
    });
    let outcome = admin.ask(Purpose::Ready, 0, member, read).await?;
    Ok(format!("a read ended with {}", error_text(&outcome)))
}

/// Quotes a failed TLS handshake from the members' logs. The side that rejects it logs the reason, and the other side
/// only a "remote error".
async fn find_tls_error(cluster: &Cluster) -> Option<String> {
    let mut local = None;
    let mut remote = None;
    for (member, path) in cluster.host().log_files().await {
        let Ok(mut log) = LogTail::open(&path, 0) else {
            continue;
        };
        // An unreadable log only costs the quote.
        let _ = log.each_line(|line| {
            if let Some(error) = tls_error(line) {
                let found = if error.contains("remote error") {
                    &mut remote
                } else {
                    &mut local
                };
                found.get_or_insert_with(|| {
                    format!("{member} logged {}", quote_start(&error, QUOTE_CHARS_MAX))
                });
            }
        });
    }
    local.or(remote)
}

fn tls_error(line: &str) -> Option<String> {
    const SIGNS: [&str; 3] = ["tls: ", "x509: ", "certificate authentication failed"];
    if !SIGNS.iter().any(|sign| line.contains(sign)) {
        return None;
    }
    let line = Line::parse(line)?;
    Some(line.error().unwrap_or(&line.message).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_that_are_known_to_be_harmless_leave_a_hang_proven() {
        for setting in [
            "--backend-batch-interval=10s",
            "--experimental-compaction-batch-limit=1",
            "ETCD_LOG_LEVEL=debug",
        ] {
            assert!(is_tuning(setting), "{setting}");
        }
        for setting in [
            "--client-cert-auth",
            "--peer-cert-allowed-cn=x",
            "--a-future-flag",
            "ETCD_CIPHER_SUITES=x",
        ] {
            assert!(!is_tuning(setting), "{setting}");
        }
    }

    #[test]
    fn a_failed_handshake_is_quoted_and_the_tls_configuration_is_not() {
        let rejected =
            r#"{"level":"warn","msg":"rejected connection","error":"x509: unknown authority"}"#;
        assert_eq!(
            tls_error(rejected).as_deref(),
            Some("x509: unknown authority")
        );
        assert_eq!(
            tls_error(r#"{"msg":"starting with client TLS","tls-info":"cert = a"}"#),
            None
        );
    }
}
