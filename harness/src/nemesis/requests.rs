//! Steps that send requests to the store.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use api::errors::is_compacted;
use checker::history::{
    Access, AuthRequest, Bytes, ErrorOrigin, MaintenanceRequest, Outcome, Purpose, PutRequest,
    Request, Response, TxnOp, TxnRequest,
};
use checker::run::{Class, class_of, error_text, is_last_word};
use tokio::time::timeout;

use super::{Nemesis, STEP_LIMIT};
use crate::traffic::sorted_reads;
use failpoints::process::Handle;

/// Pause of a burst of puts after one that failed.
const PUT_PAUSE: Duration = Duration::from_millis(100);

/// Time to live of the harness's own leases, in seconds: longer than a run.
const LEASE_TTL_S: i64 = 600;

/// How long a process may take to end after its connections have.
const END_LIMIT: Duration = Duration::from_secs(2);

/// Whether a process that was asked has ended since.
pub(super) async fn has_ended(process: Option<Handle>) -> bool {
    match process {
        Some(process) => timeout(END_LIMIT, process.exit()).await.is_ok(),
        None => false,
    }
}

impl Nemesis {
    /// Sends one request to a member. It had its effect if the member responded, or exited while it handled the
    /// request: many plans aim for a crash at that moment.
    pub(super) async fn ask_once(
        &self,
        member: &str,
        request: MaintenanceRequest,
    ) -> anyhow::Result<String> {
        let request = Request::Maintenance(request);
        let process = self.admin.cluster().process(member).await;
        if !process.as_ref().is_some_and(Handle::is_running) {
            bail!("{member} is not running");
        }
        let asked = self.admin.ask(Purpose::Nemesis, 0, member, request.clone());
        let outcome = asked.await?;
        if let Outcome::Ok { response } = &outcome {
            return Ok(match response {
                Response::Snapshot { bytes, .. } => format!("{member} sent {bytes} bytes"),
                _ => format!("{member} answered"),
            });
        }
        if class_of(&request, &outcome) == Class::Unknown && has_ended(process).await {
            return Ok(format!("{member} ended before it answered"));
        }
        let did = match is_last_word(&request, &outcome) {
            true => "refused",
            false => "did not answer",
        };
        bail!("{member} {did}: {}", error_text(&outcome))
    }

    /// Transfers leadership to this member, unless it is the leader already.
    pub(super) async fn move_leader(&self, to: &str) -> anyhow::Result<String> {
        let target = self.admin.cluster().id(to).await;
        if target == 0 {
            bail!("the id of {to} is not known");
        }
        if self.admin.cluster().voters().await.len() < 2 {
            bail!("there is no other voter to transfer leadership from");
        }
        let request = Request::Maintenance(MaintenanceRequest::MoveLeader { target });
        let until = Instant::now() + STEP_LIMIT;
        for round in 0.. {
            let leader = self.admin.leader(STEP_LIMIT).await?;
            if leader == to {
                return Ok(format!("{to} leads"));
            }
            let before = self.admin.status(Purpose::Watchdog, 0, &leader).await?;
            let asked = self
                .admin
                .ask(Purpose::Nemesis, round, &leader, request.clone());
            let outcome = asked.await?;
            if outcome.response().is_some() {
                if let Some(before) = before {
                    self.verify_leader_moved(to, &leader, before.header.raft_term)
                        .await?;
                }
                return Ok(format!("{leader} handed over to {to}"));
            }
            if is_last_word(&request, &outcome) || Instant::now() > until {
                let why = error_text(&outcome);
                bail!("{leader} did not hand over to {to}: {why}");
            }
            tokio::time::sleep(PUT_PAUSE).await;
        }
        unreachable!("the loop ends by return")
    }

    pub(super) async fn alarm(
        &self,
        name: &str,
        raise: bool,
        corrupt: bool,
    ) -> anyhow::Result<String> {
        let member = self.admin.cluster().id(name).await;
        if member == 0 {
            bail!("the id of {name} is not known");
        }
        let request = match raise {
            true => MaintenanceRequest::AlarmRaise { member, corrupt },
            false => MaintenanceRequest::AlarmClear { member, corrupt },
        };
        let request = Request::Maintenance(request);
        let answer = self
            .admin
            .insist(Purpose::Nemesis, request, STEP_LIMIT)
            .await?;
        Ok(match answer {
            Response::Alarms { alarms, .. } if raise && alarms.is_empty() => {
                bail!("the store acknowledged the request, but raised no alarm")
            }
            Response::Alarms { alarms, .. } => format!("answered with {} alarms", alarms.len()),
            other => bail!("the answer to an alarm call was {other:?}"),
        })
    }

    pub(super) async fn corrupt_alarm(
        &self,
        member: &str,
        time: Duration,
    ) -> anyhow::Result<String> {
        self.alarm(member, true, true).await?;
        tokio::time::sleep(time).await;
        self.alarm(member, false, true).await
    }

    pub(super) async fn auth(&self, on: bool) -> anyhow::Result<String> {
        let change = match on {
            true => AuthRequest::Enable,
            false => AuthRequest::Disable,
        };
        self.admin
            .change_auth(Purpose::Nemesis, change, STEP_LIMIT)
            .await?;
        Ok(format!("auth is {}", if on { "on" } else { "off" }))
    }

    /// Does something through the members that serve until it was answered so many times: what got no
    /// answer is made up for by another. Ends when the store would go on refusing, or answers nothing for
    /// [`STEP_LIMIT`].
    async fn so_many<F>(
        &self,
        count: u32,
        what: &str,
        once: impl Fn(u32, Instant) -> F,
    ) -> anyhow::Result<String>
    where
        F: Future<Output = anyhow::Result<(Request, Outcome)>>,
    {
        let mut answered = 0;
        let mut until = Instant::now() + STEP_LIMIT;
        for number in 0.. {
            if answered == count {
                break;
            }
            let asked = once(number, until).await;
            let (request, outcome) =
                asked.with_context(|| format!("{answered} of {count} {what}"))?;
            if outcome.response().is_some() {
                answered += 1;
                until = Instant::now() + STEP_LIMIT;
            } else if is_last_word(&request, &outcome) || Instant::now() > until {
                let why = error_text(&outcome);
                bail!("{answered} of {count} {what}: {why}");
            } else {
                tokio::time::sleep(PUT_PAUSE).await;
            }
        }
        Ok(format!("{answered} of {count} {what}"))
    }

    /// Grants a lease, puts a key with it, revokes it, and so on.
    pub(super) async fn lease_churn(&self, count: u32, prefix: &str) -> anyhow::Result<String> {
        let once = |number, until| self.one_lease(prefix, number, until);
        let what = "leases granted and revoked";
        self.so_many(count, what, once).await
    }

    /// Gives the last request, or the one that failed.
    async fn one_lease(
        &self,
        prefix: &str,
        number: u32,
        until: Instant,
    ) -> anyhow::Result<(Request, Outcome)> {
        let ttl = LEASE_TTL_S;
        let grant = self.ask_and_give(Request::LeaseGrant { ttl, id: 0 }, number, until);
        let granted = grant.await?;
        let Some(&Response::LeaseGrant { id, .. }) = granted.1.response() else {
            return Ok(granted);
        };
        let put = Request::Put(PutRequest {
            key: Bytes::from(format!("{prefix}{}", number % 10)),
            value: Bytes::from(format!("l{id:x}")),
            lease: id,
            ..Default::default()
        });
        let put = self.ask_and_give(put, number, until).await?;
        let revoked = self
            .ask_and_give(Request::LeaseRevoke { id }, number, until)
            .await?;
        Ok(match put.1.response() {
            Some(_) => revoked,
            None => put,
        })
    }

    pub(super) async fn puts(&self, count: u32, prefix: &str) -> anyhow::Result<String> {
        let clock = self.admin.recorder().clock();
        let once = |number, until| {
            let put = Request::Put(PutRequest {
                key: Bytes::from(format!("{prefix}{}", number % 10)),
                value: Bytes::from(format!("n{}.{number}", clock.now())),
                ..Default::default()
            });
            self.ask_and_give(put, number, until)
        };
        self.so_many(count, "puts answered", once).await
    }

    pub(super) async fn fill_log(&self, megabytes: u32) -> anyhow::Result<String> {
        let once = |number, until| {
            let put = Request::Put(PutRequest {
                key: Bytes::from("large"),
                value: Bytes::from(format!("{number}{}", "x".repeat(1 << 20))),
                ..Default::default()
            });
            self.ask_and_give(put, number, until)
        };
        self.so_many(megabytes, "MB written", once).await
    }

    async fn ask_and_give(
        &self,
        request: Request,
        turn: u32,
        until: Instant,
    ) -> anyhow::Result<(Request, Outcome)> {
        let outcome = self.ask_serving(turn, request.clone(), until).await?;
        Ok((request, outcome))
    }

    /// Asks one of the members that serve, in turn. One that takes no connection yet is passed over; a
    /// request that was sent is not sent again, since it may still take effect.
    pub(super) async fn ask_serving(
        &self,
        turn: u32,
        request: Request,
        until: Instant,
    ) -> anyhow::Result<Outcome> {
        for turn in turn as usize.. {
            let serving = self.admin.cluster().serving().await;
            if let Some(member) = serving.get(turn % serving.len().max(1)) {
                let asked = self.admin.ask(Purpose::Nemesis, 0, member, request.clone());
                let outcome = asked.await?;
                if !matches!(&outcome, Outcome::Error { origin, .. } if *origin == ErrorOrigin::NotSent)
                {
                    return Ok(outcome);
                }
            }
            if Instant::now() > until {
                break;
            }
            tokio::time::sleep(PUT_PAUSE).await;
        }
        bail!("no member took the request")
    }

    /// What counts is that the member is at work: it may not be done with any in time.
    pub(super) async fn sorted_reads(&self, member: &str, count: u32) -> anyhow::Result<String> {
        let clock = self.admin.recorder().clock();
        let (mut answered, mut taken) = (0, 0);
        let mut why = String::new();
        for _ in 0..count {
            let mut txn = TxnRequest::default();
            txn.success.push(TxnOp::Put(PutRequest {
                key: Bytes::from("sorted"),
                value: Bytes::from(format!("s{}", clock.now())),
                ..Default::default()
            }));
            txn.success.extend(sorted_reads());
            let txn = Request::Txn(txn);
            let asked = self.admin.ask(Purpose::Nemesis, 0, member, txn.clone());
            let outcome = asked.await?;
            answered += u32::from(outcome.response().is_some());
            match outcome {
                Outcome::Ok { .. } => taken += 1,
                Outcome::Error {
                    origin: ErrorOrigin::Deadline,
                    ..
                } => taken += 1,
                failed => why = error_text(&failed),
            }
        }
        if taken == 0 {
            bail!("{member} took none of {count} transactions: {why}");
        }
        Ok(format!("{answered} of {count} transactions answered"))
    }

    /// Compacts, unless somebody else has compacted as far by then.
    pub(super) async fn compact(&self, behind: i64, physical: bool) -> anyhow::Result<String> {
        let mut revision = 0;
        let serving = self.admin.cluster().serving().await;
        for member in &serving {
            if let Some(status) = self.admin.status(Purpose::Nemesis, 0, member).await? {
                revision = revision.max(status.header.revision);
            }
        }
        if serving.is_empty() {
            bail!("no member is up that could compact");
        }
        let revision = revision - behind;
        if revision < 1 {
            bail!("there is nothing to compact yet");
        }
        let request = Request::Compact { revision, physical };
        let until = Instant::now() + STEP_LIMIT;
        for turn in 0.. {
            let outcome = self.ask_serving(turn, request.clone(), until).await?;
            match &outcome {
                Outcome::Ok { .. } => return Ok(format!("compacted at {revision}")),
                Outcome::Error { code, message, .. } if is_compacted(*code, message) => {
                    return Ok(format!("{revision} was compacted already"));
                }
                failed if is_last_word(&request, failed) || Instant::now() > until => {
                    bail!("no compaction at {revision}: {}", error_text(failed));
                }
                Outcome::Error { .. } => tokio::time::sleep(PUT_PAUSE).await,
            }
        }
        unreachable!("the loop ends by return")
    }

    pub(super) async fn grant_or_revoke(
        &self,
        user: &str,
        prefix: &str,
        grant: bool,
    ) -> anyhow::Result<String> {
        let change = match grant {
            true => crate::setup::grant(user, prefix, Access::ReadWrite),
            false => {
                let key = Bytes::from(prefix);
                let range_end = key.prefix_end();
                AuthRequest::RoleRevokePermission {
                    role: user.to_owned(),
                    key,
                    range_end,
                }
            }
        };
        self.admin
            .change_auth(Purpose::Nemesis, change, STEP_LIMIT)
            .await?;
        let may = if grant { "may now" } else { "may no longer" };
        Ok(format!("{user} {may} use {prefix}"))
    }
}
