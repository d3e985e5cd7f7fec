//! Promotes learners, and finds out why a promotion through a follower timed out.
//!
//! A follower forwards a promotion to the leader. It relays three of the leader's errors, and retries after any other
//! until the request times out. Only the leader's log has the reason then.
//!
//! The step's result quotes that log. If the leader denied a user who had logged in, that violates `limits`, for
//! `member_promote` as for a `request`.

use std::fmt;

use anyhow::bail;
use api::errors::{self, code, is_member_not_learner};
use checker::history::{ClusterRequest, Purpose, Request};

use crate::cluster::LogTail;
use crate::nemesis::STEP_LIMIT;
use crate::nemesis::context::StepContext;
use crate::nemesis::context::claims::{Claim, Observed};
use crate::workload::admin::{Admin, is_unavailable};

/// The message of `peerMemberPromoteHandler` in etcd's `etcdhttp/peer.go`.
const REJECTION_LOGGED: &str = "failed to promote a member";

/// The voters' logs from the start of a promotion.
#[derive(Default)]
pub(in crate::nemesis) struct VoterLogs(Vec<(String, LogTail)>);

/// The error with which a leader rejected a forwarded promotion.
pub(in crate::nemesis) struct LeaderRejection {
    leader: String,
    reason: String,
    /// Whether auth was on, and the request had a user, when it was sent.
    had_login: bool,
}

impl LeaderRejection {
    /// Whether the leader denied a user whom the follower had admitted, which no delay explains.
    pub(in crate::nemesis) fn is_decision(&self) -> bool {
        self.had_login && is_auth_decision(code::UNKNOWN, &self.reason)
    }
}

impl fmt::Display for LeaderRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { leader, reason, .. } = self;
        write!(
            f,
            "a timeout, because the leader {leader} rejected the forwarded request with {reason:?}"
        )
    }
}

impl VoterLogs {
    /// A leader's last rejection since the previous call.
    pub(in crate::nemesis) fn find_rejection(
        &mut self,
        had_login: bool,
    ) -> Option<LeaderRejection> {
        self.0.iter_mut().find_map(|(leader, log)| {
            let mut last = None;
            log.each_line(|line| last = logged_reason(line).or(last.take()))
                .ok()?;
            Some(LeaderRejection {
                leader: leader.clone(),
                reason: last?,
                had_login,
            })
        })
    }
}

/// The reason in a log line about a rejected promotion, unless the leader was unavailable or the follower gave up.
fn logged_reason(line: &str) -> Option<String> {
    let (_, fields) = line.split_once(REJECTION_LOGGED)?;
    let (_, value) = fields.split_once("\"error\":")?;
    let mut strings = serde_json::Deserializer::from_str(value).into_iter::<String>();
    let reason = strings.next()?.ok()?;
    (!is_unavailable(&reason)).then_some(reason)
}

pub(in crate::nemesis) async fn member_promote(
    context: &StepContext<'_>,
    name: &str,
) -> anyhow::Result<String> {
    let id = context.admin.cluster().roster().id(name).await;
    if id == 0 {
        bail!("the id of {name} is not known");
    }
    // With several receivers, the leader gets the request itself.
    let receivers = context.admin.receivers().await;
    let mut logs = match receivers.as_slice() {
        [receiver] => follow_voter_logs(context.admin, receiver).await,
        _ => VoterLogs::default(),
    };
    let had_login = context.admin.auth_is_on();
    let request = Request::Cluster(ClusterRequest::Promote { id });
    let promoted = context.admin.insist_or_find_done(
        Purpose::Nemesis,
        request,
        STEP_LIMIT,
        Some(name),
        is_member_not_learner,
    );
    let Err(error) = promoted.await else {
        context.admin.cluster().roster().promoted(name).await?;
        return Ok(String::new());
    };
    let Some(rejection) = logs.find_rejection(had_login) else {
        return Err(error);
    };
    if !rejection.is_decision() {
        let LeaderRejection { leader, reason, .. } = rejection;
        bail!("{error:#}; the leader {leader} logged {reason:?}");
    }
    let claim = Claim {
        member: &receivers[0],
        subject: "member_promote".into(),
        expected: "success".into(),
        is_probe: false,
    };
    let observed = Observed::other(rejection.to_string());
    // Like any unmet expectation, this is a result, and leaves the other checks conclusive.
    context.record_claim(claim, observed, false).await
}

/// Follows the logs of the voters to which `receiver` may forward a promotion. Omits logs that cannot be read.
pub(in crate::nemesis) async fn follow_voter_logs(admin: &Admin, receiver: &str) -> VoterLogs {
    let cluster = admin.cluster();
    let mut logs = Vec::new();
    for voter in cluster.roster().voters().await {
        if voter != receiver
            && let Ok(mut log) = cluster.host().log_tail(&voter).await
            && log.each_line(|_| {}).is_ok()
        {
            logs.push((voter, log));
        }
    }
    VoterLogs(logs)
}

pub(in crate::nemesis) fn is_auth_decision(code: i32, message: &str) -> bool {
    errors::is_permission_denied(code, message) || errors::is_user_empty(code, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_denial_of_a_user_who_logged_in_is_the_leaders_decision() {
        let line = |error: &str| {
            format!(r#"{{"msg":"{REJECTION_LOGGED}","member-id":"7f","error":"{error}"}}"#)
        };
        let is_decision = |error, had_login| {
            let rejection = LeaderRejection {
                leader: "m1".into(),
                reason: logged_reason(&line(error))?,
                had_login,
            };
            Some(rejection.is_decision())
        };
        assert_eq!(is_decision("auth: user name is empty", true), Some(true));
        assert_eq!(is_decision("auth: user name is empty", false), Some(false));
        assert_eq!(is_decision("auth: invalid auth token", true), Some(false));
        assert_eq!(is_decision("context canceled", true), None);
        assert_eq!(logged_reason(r#"{"msg":"other","error":"any"}"#), None);
    }
}
