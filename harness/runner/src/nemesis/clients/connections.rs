//! Faults on the connections of clients: flapping, lost responses, withheld events and blackholes.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use api::errors::is_compacted;
use checker::history::words::{and, count};
use checker::history::{Bytes, DeleteRequest, Outcome, Purpose, PutRequest, RangeRequest, Request};
use checker::run::error_text;
use failpoints::network::{Effect, How, shapes};
use tokio::sync::mpsc;

use super::{PRECONDITION_LIMIT, nothing_to_act_on};
use crate::nemesis::verify::Route;
use crate::nemesis::{Nemesis, STEP_LIMIT};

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

impl Nemesis {
    pub(in crate::nemesis) async fn flap_connections(
        &self,
        step: usize,
        flaps: u32,
    ) -> anyhow::Result<String> {
        let (cluster, faults) = (self.admin.cluster(), &self.client_faults);
        let activity = self.client_activity();
        let (mut done, mut resets) = (0, 0);
        while done < flaps && (done == 0 || !faults.is_interrupted()) {
            let member = self.busiest_member().await?;
            let had_watches = activity.open_watches(&member) > 0;
            let silence = cluster.discard_responses(&member)?;
            if done == 0 {
                let members = std::slice::from_ref(&member);
                self.record_begin(step, "flap_connections", members).await?;
            }
            faults.sleep(FLAP_SILENCE).await;
            let (watches, responses) = (activity.watches_created(), activity.responses());
            resets += cluster.reset_clients(&member).await?;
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
                faults.wait_for(FLAP_RECOVERY_LIMIT, has_recovered).await;
                faults.sleep(FORWARDING_TIME).await;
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
        step: usize,
        wanted: u32,
        within: Duration,
    ) -> anyhow::Result<String> {
        let (cluster, faults) = (self.admin.cluster(), &self.client_faults);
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
            let silence = proxied.discard_responses(member);
            silence.is_ok_and(|silence| sender.try_send((member.to_owned(), kind, silence)).is_ok())
        };
        let interception = self
            .client_activity()
            .intercept_writes(Box::new(interceptor));
        let mut interception =
            Some(interception.context("cannot drop responses to writes: an earlier step is still waiting for a write whose response it can drop")?);
        faults.announce_effect(step, Vec::new());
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
                _ = faults.sleep(limit) => {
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
                self.record_begin(step, "lose_response", members).await?;
            }
            cluster.reset_clients(&member).await?;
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
        step: usize,
    ) -> anyhow::Result<String> {
        let (cluster, faults) = (self.admin.cluster(), &self.client_faults);
        let activity = self.client_activity();
        let serving = cluster.serving().await;
        let is_watched = || {
            serving
                .iter()
                .any(|member| activity.open_watches(member) > 0)
        };
        if !faults.wait_for(PRECONDITION_LIMIT, is_watched).await {
            return Err(nothing_to_act_on("no watch was open"));
        }
        let member = self.busiest_member().await?;
        let watches = activity.open_watches(&member);
        let silence = cluster.discard_responses(&member)?;
        let members = std::slice::from_ref(&member);
        self.record_begin(step, "compact_past_watches", members)
            .await?;
        // A watch resumes at `next` at the latest.
        let next = self.revision_of(&member).await? + 1;
        faults.sleep(WATCH_ABSENCE).await;
        if self.revision_of(&member).await? <= next {
            self.advance_revision().await?;
        }
        let compacted = self.compact(0, false).await?;
        self.verify_compacted(&member, next).await?;
        cluster.reset_clients(&member).await?;
        drop(silence);
        Ok(format!("{compacted}, past {watches} of {member}'s watches"))
    }

    async fn revision_of(&self, member: &str) -> anyhow::Result<i64> {
        let status = self.admin.status(Purpose::Nemesis, 0, member).await?;
        let status = status.with_context(|| format!("{member} did not report its revision"))?;
        Ok(status.header.revision)
    }

    /// Advances the revision by two, by putting a key and deleting it again.
    async fn advance_revision(&self) -> anyhow::Result<()> {
        let put = Request::Put(PutRequest {
            key: Bytes::from(FILLER_KEY),
            ..Default::default()
        });
        let delete = Request::Delete(DeleteRequest {
            key: Bytes::from(FILLER_KEY),
            ..Default::default()
        });
        for request in [put, delete] {
            self.admin
                .insist(Purpose::Nemesis, request, STEP_LIMIT)
                .await?;
        }
        Ok(())
    }

    /// Fails unless the member rejects a read at this revision as compacted.
    async fn verify_compacted(&self, member: &str, revision: i64) -> anyhow::Result<()> {
        let read = Request::Range(RangeRequest {
            key: Bytes::from(FILLER_KEY),
            revision,
            ..Default::default()
        });
        match self.admin.ask(Purpose::Nemesis, 0, member, read).await? {
            Outcome::Error { code, message, .. } if is_compacted(code, &message) => Ok(()),
            Outcome::Ok { .. } => bail!("{member} still serves revision {revision}"),
            failed => bail!("cannot verify the compaction: {}", error_text(&failed)),
        }
    }

    pub(in crate::nemesis) async fn blackhole_member(
        &self,
        step: usize,
        time: Duration,
        with_clients: bool,
    ) -> anyhow::Result<String> {
        let cluster = self.admin.cluster();
        let members = [self.busiest_member().await?];
        let member = &members[0];
        let links = shapes::between(&members, &cluster.names().await);
        if links.is_empty() && !with_clients {
            return Err(nothing_to_act_on(format!("{member} has no peers")));
        }
        self.record_begin(step, "blackhole_member", &members)
            .await?;
        let start = Instant::now();
        let clients = with_clients.then(|| cluster.cut_clients(&members, How::Blackhole));
        let clients = clients.transpose()?;
        if !links.is_empty() {
            let route = Route::Links {
                links: links.clone(),
                needs_dialler: false,
            };
            self.verify_route(step, "blackhole_member", route).await?;
            let effect = Effect::Cut(How::Blackhole);
            cluster.break_links(&members, links, effect).await?;
        }
        self.client_faults.announce_effect(step, members.to_vec());
        self.client_faults.sleep(time).await;
        cluster.heal_network(member).await?;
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
