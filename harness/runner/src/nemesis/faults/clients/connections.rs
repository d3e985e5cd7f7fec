//! Faults on the connections of clients: flapping, lost responses, withheld events and blackholes.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use api::errors::is_compacted;
use checker::history::words::{and, count};
use checker::history::{Bytes, DeleteRequest, Outcome, Purpose, PutRequest, RangeRequest, Request};
use checker::run::error_text;
use failpoints::network::{Effect, How, shapes};
use tokio::sync::mpsc;

use super::{ClientFaults, PRECONDITION_LIMIT, nothing_to_act_on, record_begin};
use crate::nemesis::STEP_LIMIT;
use crate::nemesis::context::StepContext;
use crate::nemesis::faults::verify::{Deferred, Route};
use crate::nemesis::requests::compact;
use crate::workload::admin::Admin;

/// How long responses are discarded before each reset of a flapping connection, so that watches fall behind.
const FLAP_SILENCE: Duration = Duration::from_millis(150);

/// How long flapping waits for clients to recover. gRPC's first reconnection backoff is about a second.
const FLAP_RECOVERY_LIMIT: Duration = Duration::from_millis(2_500);

/// How long a recorded response may take to reach the client. etcd sends past events to a new watch up to 100 ms after
/// creating it.
const FORWARDING_TIME: Duration = Duration::from_millis(3);

/// The minimum time between two dropped responses, so that the client can react to the first undisturbed.
const REACTION_TIME: Duration = Duration::from_millis(500);

/// After dropping the response to one kind of write, how long to wait for another kind, whose response is dropped too.
const NEXT_WRITE_LIMIT: Duration = Duration::from_millis(1_500);

/// How long events are withheld from watches before those events are compacted.
const WATCH_ABSENCE: Duration = Duration::from_millis(700);

/// A key that is written and deleted to advance the revision, so that a compaction can overtake the clients' watches.
const FILLER_KEY: &str = "gauntlet/compaction";

impl ClientFaults {
    pub(in crate::nemesis) async fn flap_connections(
        &self,
        context: &StepContext<'_>,
        flaps: u32,
    ) -> anyhow::Result<String> {
        let cluster = context.admin.cluster();
        let activity = &self.activity;
        let (mut done, mut resets) = (0, 0);
        while done < flaps && (done == 0 || !self.is_interrupted()) {
            let member = self.busiest_member(context.admin).await?;
            let had_watches = activity.open_watches(&member) > 0;
            let silence = cluster.network().discard_responses(&member)?;
            if done == 0 {
                let members = std::slice::from_ref(&member);
                record_begin(context.admin, context.step, "flap_connections", members).await?;
            }
            self.sleep(FLAP_SILENCE).await;
            let (watches, responses) = (activity.watches_created(), activity.responses());
            resets += cluster.network().reset_clients(&member).await?;
            drop(silence);
            done += 1;
            let has_recovered = || {
                if had_watches {
                    activity.watches_created() > watches
                } else {
                    activity.responses() > responses
                }
            };
            if done < flaps {
                self.wait_for(FLAP_RECOVERY_LIMIT, has_recovered).await;
                self.sleep(FORWARDING_TIME).await;
            }
        }
        if resets == 0 {
            return Err(nothing_to_act_on("no client was connected"));
        }
        let resets = count(resets as usize, "connection");
        Ok(format!(
            "reset {resets} in {}",
            count(done as usize, "round")
        ))
    }

    pub(in crate::nemesis) async fn lose_response(
        &self,
        context: &StepContext<'_>,
        wanted: u32,
        within: Duration,
    ) -> anyhow::Result<String> {
        let step = context.step;
        let cluster = context.admin.cluster();
        let (sender, mut intercepted) = mpsc::channel(wanted as usize);
        let (proxied, mut kinds) = (cluster.clone(), Vec::new());
        let mut next_loss = Instant::now();
        // A retry is of the same kind as the write that it repeats, and so gets its response.
        let interceptor = move |member: &str, kind: &'static str| {
            let is_due = Instant::now() >= next_loss;
            if !is_due || kinds.len() >= wanted as usize || kinds.contains(&kind) {
                return false;
            }
            kinds.push(kind);
            next_loss = Instant::now() + REACTION_TIME;
            let silence = proxied.network().discard_responses(member);
            silence.is_ok_and(|silence| sender.try_send((member.to_owned(), kind, silence)).is_ok())
        };
        let interception = self.activity.intercept_writes(Box::new(interceptor));
        let mut interception =
            Some(interception.context("cannot drop responses to writes: an earlier step is still waiting for a write whose response it can drop")?);
        self.announce_effect(step, Vec::new());
        let mut lost = Vec::new();
        while lost.len() < wanted as usize {
            let limit = if lost.is_empty() {
                within
            } else {
                NEXT_WRITE_LIMIT
            };
            let write = tokio::select! {
                biased;
                write = intercepted.recv() => write,
                _ = self.sleep(limit) => {
                    // This closes the channel. Writes that were intercepted meanwhile are still received.
                    drop(interception.take());
                    continue;
                }
            };
            let Some((member, kind, silence)) = write else {
                break;
            };
            if lost.is_empty() {
                let members = std::slice::from_ref(&member);
                record_begin(context.admin, step, "lose_response", members).await?;
            }
            cluster.network().reset_clients(&member).await?;
            drop(silence);
            lost.push(format!("a {kind} on {member}"));
        }
        if lost.is_empty() {
            return Err(nothing_to_act_on("no client wrote a key"));
        }
        Ok(format!("lost the response to {}", and(lost)))
    }

    pub(in crate::nemesis) async fn compact_past_watches(
        &self,
        context: &StepContext<'_>,
    ) -> anyhow::Result<String> {
        let cluster = context.admin.cluster();
        let activity = &self.activity;
        let serving = cluster.roster().serving().await;
        let is_watched = || {
            serving
                .iter()
                .any(|member| activity.open_watches(member) > 0)
        };
        if !self.wait_for(PRECONDITION_LIMIT, is_watched).await {
            return Err(nothing_to_act_on("no watch was open"));
        }
        let member = self.busiest_member(context.admin).await?;
        let watches = activity.open_watches(&member);
        let silence = cluster.network().discard_responses(&member)?;
        let members = std::slice::from_ref(&member);
        record_begin(context.admin, context.step, "compact_past_watches", members).await?;
        // A watch resumes at `next` at the latest.
        let next = revision_of(context.admin, &member).await? + 1;
        self.sleep(WATCH_ABSENCE).await;
        if revision_of(context.admin, &member).await? <= next {
            advance_revision(context.admin).await?;
        }
        let compacted = compact(context.admin, 0, false).await?;
        verify_compacted(context.admin, &member, next).await?;
        cluster.network().reset_clients(&member).await?;
        drop(silence);
        Ok(format!("{compacted}, past {watches} of {member}'s watches"))
    }

    pub(in crate::nemesis) async fn blackhole_member(
        &self,
        context: &StepContext<'_>,
        deferred: &Deferred,
        time: Duration,
        with_clients: bool,
    ) -> anyhow::Result<String> {
        let step = context.step;
        let cluster = context.admin.cluster();
        let members = [self.busiest_member(context.admin).await?];
        let member = &members[0];
        let links = shapes::between(&members, &cluster.roster().names().await);
        if links.is_empty() && !with_clients {
            return Err(nothing_to_act_on(format!("{member} has no peers")));
        }
        record_begin(context.admin, step, "blackhole_member", &members).await?;
        let start = Instant::now();
        let clients = with_clients.then(|| cluster.network().cut_clients(&members, How::Blackhole));
        let clients = clients.transpose()?;
        if !links.is_empty() {
            let route = Route::Links {
                links: links.clone(),
                needs_dialler: false,
            };
            deferred
                .verify_route(context.admin, step, "blackhole_member", route)
                .await?;
            let effect = Effect::Cut(How::Blackhole);
            cluster
                .network()
                .break_links(&members, links, effect)
                .await?;
        }
        self.announce_effect(step, members.to_vec());
        self.sleep(time).await;
        cluster.network().heal_network(member).await?;
        drop(clients);
        let others = if with_clients {
            "peers and clients"
        } else {
            "peers"
        };
        let seconds = start.elapsed().as_secs_f64();
        Ok(format!("cut off from its {others} for {seconds:.1} s"))
    }
}

async fn revision_of(admin: &Admin, member: &str) -> anyhow::Result<i64> {
    let status = admin.status(Purpose::Nemesis, 0, member).await?;
    let status = status.with_context(|| format!("{member} did not report its revision"))?;
    Ok(status.header.revision)
}

/// Advances the revision by two, by putting a key and deleting it again.
async fn advance_revision(admin: &Admin) -> anyhow::Result<()> {
    let put = Request::Put(PutRequest {
        key: Bytes::from(FILLER_KEY),
        ..Default::default()
    });
    let delete = Request::Delete(DeleteRequest {
        key: Bytes::from(FILLER_KEY),
        ..Default::default()
    });
    for request in [put, delete] {
        admin.insist(Purpose::Nemesis, request, STEP_LIMIT).await?;
    }
    Ok(())
}

/// Fails unless the member rejects a read at this revision as compacted.
async fn verify_compacted(admin: &Admin, member: &str, revision: i64) -> anyhow::Result<()> {
    let read = Request::Range(RangeRequest {
        key: Bytes::from(FILLER_KEY),
        revision,
        ..Default::default()
    });
    match admin.ask(Purpose::Nemesis, 0, member, read).await? {
        Outcome::Error { code, message, .. } if is_compacted(code, &message) => Ok(()),
        Outcome::Ok { .. } => bail!("{member} still serves revision {revision}"),
        failed => bail!("cannot verify the compaction: {}", error_text(&failed)),
    }
}
