//! Observes the response to every call, for each kind of user.

use std::time::{Duration, Instant};

use client::caller::Caller;
use client::calls::Call;
use client::rpc::{Credentials, Session};
use futures_util::future::try_join_all;
use serde_json::Value;

use super::exchange::{Reply, UnknownOutcome, is_inconclusive, is_load_error, log_in, send};
use super::facts::{Observation, Values};
use super::normalise::{Normaliser, flatten};
use super::requests::{RequestRow, Section};
use super::{CONNECTION_FAILED, NO_RESPONSE, POLL, Survey};

/// The users that a survey creates: name, description and permission.
const USERS: [(&str, &str, &str); 3] = [
    (
        "survey-one-key",
        "as a user of one key",
        r#"{"permType":"READWRITE","key":"survey/k/a"}"#,
    ),
    (
        "survey-read-only",
        "as a read-only user",
        r#"{"permType":"READ","key":"survey/","rangeEnd":"survey0"}"#,
    ),
    (
        "survey-write-only",
        "as a write-only user",
        r#"{"permType":"WRITE","key":"survey/","rangeEnd":"survey0"}"#,
    ),
];

const OLD_READ: RequestRow = RequestRow::read(
    Call::Range,
    "at an old revision",
    r#"{"key":"survey/none","revision":2,"serializable":true}"#,
);

/// How long auto-compaction may take to discard the first write. It suffices for a retention of a second.
const COMPACTION_LIMIT: Duration = Duration::from_secs(4);

impl Survey<'_> {
    pub(super) async fn caller(&self, user: Option<&'static str>) -> anyhow::Result<Caller> {
        let recorder = self.admin.recorder().clone();
        let mut caller = Caller::new(self.session.clone(), recorder, self.member, user);
        log_in(&mut caller).await?;
        Ok(caller)
    }

    pub(super) async fn root(&self) -> anyhow::Result<Caller> {
        self.caller(self.can_log_in().then_some("root")).await
    }

    fn can_log_in(&self) -> bool {
        self.admin.auth_is_on() && self.is_voter && self.has_quorum
    }

    /// Sends the requests one at a time. With `writes`, each user starts from the same keys and leases.
    pub(super) async fn observe_calls(
        &mut self,
        writes: bool,
        observed: &mut Vec<Observation>,
    ) -> anyhow::Result<()> {
        let mut root = self.root().await?;
        let waits = self.admin.cluster().host().waits().await;
        let mut users = vec![(None, self.describe_anonymous())];
        if self.can_log_in() {
            self.create_users(&mut root).await?;
            users.extend(USERS.map(|(name, description, _)| (Some(name), description)));
            users.push((Some("root"), "as root"));
        }
        let sections: &[_] = if writes {
            &[Section::Reads, Section::Streams, Section::Writes]
        } else {
            &[Section::Reads]
        };
        for (user, description) in users {
            if writes {
                self.reset(&mut root).await?;
            }
            let (mut caller, start) = (self.caller(user).await?, self.revision);
            for row in sections.iter().flat_map(|section| section.rows()) {
                if self.may_send(row.call, user) {
                    let (before, variables) = (self.revision, self.variables(start));
                    let reply = self.send_in_order(&mut caller, row, &variables).await;
                    if reply.is_err() && !waits.blames_machine() {
                        observed.push(self.outcome(row, description, NO_RESPONSE));
                    }
                    observed.extend(self.describe(row, description, reply?, before));
                }
            }
        }
        // Later surveys that only read need the keys too.
        if writes {
            self.reset(&mut root).await?;
        }
        Ok(())
    }

    /// Sends all reads at once, since many block without a quorum.
    pub(super) async fn observe_concurrent_reads(&self) -> anyhow::Result<Vec<Observation>> {
        let reads = Section::Reads
            .rows()
            .map(|row| self.observe_read(self.session.clone(), row, self.describe_anonymous()));
        Ok(try_join_all(reads).await?.into_iter().flatten().collect())
    }

    /// Sends one read without a login.
    pub(super) async fn observe_read(
        &self,
        session: Session,
        row: RequestRow,
        how: &str,
    ) -> anyhow::Result<Vec<Observation>> {
        let mut caller = Caller::new(session, self.admin.recorder().clone(), self.member, None);
        let variables = self.variables(self.revision);
        Ok(
            match self
                .unless_blocked(send(&mut caller, row, &variables))
                .await
                .transpose()?
            {
                None => vec![self.outcome(row, how, NO_RESPONSE)],
                Some(Err(status)) if is_load_error(status.message()) => Vec::new(),
                Some(reply) if is_inconclusive(&reply) => {
                    vec![self.outcome(row, how, CONNECTION_FAILED)]
                }
                Some(reply) => self.describe(row, how, reply, self.revision),
            },
        )
    }

    /// Reads the revision of the first write. If auto-compaction is configured, waits for it.
    pub(super) async fn observe_compaction(&mut self) -> anyhow::Result<Vec<Observation>> {
        let plan = &self.admin.cluster().options().plan;
        let is_configured = plan.flag_sets().any(|flags| flags.compacts_automatically());
        let how = if is_configured {
            "with auto-compaction"
        } else {
            "without auto-compaction"
        };
        let (mut root, start) = (self.root().await?, Instant::now());
        loop {
            let reply = self.send_in_order(&mut root, OLD_READ, &[]).await?;
            if reply.is_err() || !is_configured || start.elapsed() > COMPACTION_LIMIT {
                return Ok(self.describe(OLD_READ, how, reply, self.revision));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    fn describe_anonymous(&self) -> &'static str {
        if self.admin.auth_is_on() {
            "without a login"
        } else {
            "with auth off"
        }
    }

    /// A survey does not switch auth on or off. A downgrade is defined only once the cluster has a version.
    fn may_send(&self, call: Call, user: Option<&str>) -> bool {
        match call {
            Call::AuthEnable => self.admin.auth_is_on(),
            Call::AuthDisable => self.admin.auth_is_on() && user != Some("root"),
            Call::Downgrade => self.has_cluster_version,
            _ => true,
        }
    }

    /// Creates the users that an earlier survey has not created.
    async fn create_users(&mut self, root: &mut Caller) -> anyhow::Result<()> {
        for (user, _, permission) in USERS {
            let password = Credentials::of(user).password().to_owned();
            let variables = [
                ("$user", user.into()),
                ("$permission", permission.into()),
                ("$password", password),
            ];
            for row in Section::Accounts.rows() {
                if self.send_in_order(root, row, &variables).await?.is_err() {
                    break;
                }
            }
        }
        Ok(())
    }

    async fn reset(&mut self, root: &mut Caller) -> anyhow::Result<()> {
        for row in Section::Reset.rows() {
            // A lease may exist already, and a learner rejects every write.
            let _ = self.send_in_order(root, row, &[]).await?;
        }
        Ok(())
    }

    fn variables(&self, start: i64) -> [(&'static str, String); 5] {
        [
            ("$start", start.to_string()),
            ("$revision", self.revision.to_string()),
            ("$previous", (self.revision - 1).to_string()),
            ("$member", self.id.to_string()),
            ("$peer", self.peer_url.clone()),
        ]
    }

    /// Sends a request, and tracks the revision. Fails with [`UnknownOutcome`] if the outcome is unknown.
    async fn send_in_order(
        &mut self,
        caller: &mut Caller,
        row: RequestRow,
        variables: &[(&str, String)],
    ) -> anyhow::Result<Reply> {
        let reply = send(caller, row, variables).await?;
        if is_inconclusive(&reply) {
            return Err(UnknownOutcome(row.title()).into());
        }
        let revision = |response: &Value| response["header"]["revision"].as_str()?.parse().ok();
        self.revision = reply
            .iter()
            .flatten()
            .filter_map(revision)
            .fold(self.revision, i64::max);
        Ok(reply)
    }

    pub(super) fn outcome(&self, row: RequestRow, how: &str, error: &str) -> Observation {
        let context = format!("{}, {how}, for {}", self.context, row.title());
        Observation::single(
            context,
            format!("response:{}:error", row.call),
            self.names.replace(error),
        )
    }

    /// The outcome and the fields have separate contexts, so that a new error is one difference and not one per field.
    fn describe(
        &self,
        row: RequestRow,
        how: &str,
        reply: Reply,
        revision: i64,
    ) -> Vec<Observation> {
        let mut json = match reply {
            Ok(responses) => Value::Array(responses),
            Err(status) => {
                return vec![self.outcome(
                    row,
                    how,
                    &format!("{:?}: {}", status.code(), status.message()),
                )];
            }
        };
        let rejection = json[0]["cancelReason"].as_str();
        let outcome = self.outcome(row, how, rejection.unwrap_or("none"));
        let kind = if rejection.is_some() {
            "rejection of"
        } else {
            "response to"
        };
        Normaliser {
            names: &self.names,
            call: Some(row.call),
            revision,
        }
        .apply("", &mut json);
        let mut values = Values::new();
        flatten(&format!("response:{}:", row.call), &json, &mut values);
        let context = format!("{}, {how}, in the {kind} {}", self.context, row.title());
        vec![outcome, Observation { context, values }]
    }
}
