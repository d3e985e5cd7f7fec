//! Records the state that each voter serves after a sequence, and the first voter's state again after a restart.

use std::time::Instant;

use api::flags::Flags;
use checker::history::{ObservationRecord, ServedState};
use client::calls::Call;
use client::rpc::recorded;

use super::client::lock;
use super::expiry::{self, NO_EXPIRY_WITHIN};
use super::workload::LiveSession;
use crate::judging::state;
use crate::member_state::{MemberState, Part, StateReader};
use crate::sequence::{Line, Setup};

const STATE_TRIES: u32 = 3;

impl LiveSession<'_> {
    /// Returns whether all of the recorded states can be compared.
    pub(super) async fn record_states(&mut self, setup: &Setup) -> anyhow::Result<bool> {
        let began = Instant::now();
        let has_no_short_lease = expiry::revoke_short_leases(&mut self.clients[0]).await?;
        // Learners reject most of these queries.
        let voters = self.admin.cluster().roster().voters().await;
        let mut keys_are_stable = false;
        for index in 0..=voters.len() {
            let member = &voters[index % voters.len()];
            if index == voters.len() {
                self.restart(member).await?;
            }
            if self.is_over() {
                return Ok(false);
            }
            let Some(state) = self.read_state(setup, member[1..].parse()?).await? else {
                return Ok(false);
            };
            // A request that timed out can take effect, and a lease can expire, between two reads.
            keys_are_stable = has_no_short_lease
                && began.elapsed() < NO_EXPIRY_WITHIN
                && !self.shared.status().has_unknown_write();
            let recorder = self.admin.recorder();
            let served = ServedState {
                at: recorder.clock().now(),
                member: member.clone(),
                keys_are_stable,
                parts: state.to_pairs(),
            };
            recorder
                .observe(ObservationRecord::ServedState(served))
                .await?;
        }
        Ok(keys_are_stable)
    }

    /// Reads a member's state, with retries for a busy machine. Returns `None` if requests keep timing out; a hang is
    /// recorded as a stall.
    async fn read_state(
        &mut self,
        setup: &Setup,
        member: u32,
    ) -> anyhow::Result<Option<MemberState>> {
        for _ in 0..STATE_TRIES {
            let state = self.query_state(setup, member).await?;
            if lock(&self.shared.timed_out).is_empty() {
                return Ok(Some(state));
            }
            self.investigate_timeout().await?;
            if self.is_over() || self.has_stalled {
                break;
            }
        }
        Ok(None)
    }

    async fn query_state(&mut self, setup: &Setup, member: u32) -> anyhow::Result<MemberState> {
        let mut reader = StateReader::default();
        while let Some(part) = reader.next() {
            let call = part.call();
            if !self.shared.support.has_call(call) || matches!(part, Part::KeysAt(_)) {
                continue;
            }
            if part == Part::Hash {
                // A compaction on a timer changes the hash.
                if Flags::parse(&setup.flags).compacts_automatically() {
                    continue;
                }
                self.await_compaction(member).await?;
            }
            let line = Line {
                member,
                ..Line::new(call, state::request_for(&part))
            };
            let client = &mut self.clients[0];
            let mut messages = client.ask(&line).await?.unwrap_or_default();
            if messages.is_empty() && !client.has_timed_out() {
                // The auth token may have expired.
                messages = client.ask(&line).await?.unwrap_or_default();
            }
            let compared = match messages.first() {
                None if client.has_timed_out() => break,
                None => state::REFUSED.into(),
                Some(message) => {
                    let mut response = state::without_volatile_fields(call, call.decode(message));
                    if setup.mixed.is_some() {
                        state::across_releases(&line, &mut response);
                    }
                    state::shorten(&mut response);
                    response
                }
            };
            reader.add(part, recorded::response(call, &messages).as_ref(), compared);
        }
        Ok(reader.finish())
    }

    /// Waits until a member has physically completed the last compaction.
    async fn await_compaction(&mut self, member: u32) -> anyhow::Result<()> {
        let last = lock(&self.shared.names).0.get("compacted").copied();
        let Some(last) = last.filter(|last| *last > 0) else {
            return Ok(());
        };
        let again = serde_json::json!({"revision": last.to_string(), "physical": true});
        let line = Line {
            member,
            ..Line::new(Call::Compact, again)
        };
        self.clients[0].ask(&line).await.map(|_| ())
    }
}
