//! Generates a request for the key, revision or lease of another client's request, right after its [cue](super::super::cues).

use std::time::Duration;

use checker::history::{RangeRequest, Request, TxnOp, TxnRequest};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use scenarios::plan::Operation;

use super::{Draw, is_sampled};
use crate::workload::traffic::cues::{Cue, FOLLOW_UPS, Topic};

/// How long a client waits for a cue. It then sends its request anyway.
const CUE_WAIT: Duration = Duration::from_millis(80);

/// A request in flight reaches its critical section at some time within this many milliseconds.
const FLIGHT_MS_MAX: u64 = 8;

impl Draw {
    /// The cue is chosen first, so that a rare one gets as many followers as a frequent one.
    pub(super) async fn follow_up(&mut self) -> Request {
        let Some((cue, operation)) = self.choose_follow_up() else {
            return self.probe();
        };
        let flight = Duration::from_millis(self.rng.random_range(0..=FLIGHT_MS_MAX));
        if let Ok(topic) = tokio::time::timeout(CUE_WAIT, self.cues.next(cue)).await {
            if cue.is_in_flight() && !flight.is_zero() {
                tokio::time::sleep(flight).await;
            }
            self.topic = topic;
            // Steps also write other keys, which the client's user may not be allowed to access.
            self.topic
                .key
                .take_if(|key| !is_sampled(&self.profile, key));
        }
        let request = self.request(operation);
        self.topic = Topic::default();
        request
    }

    fn choose_follow_up(&mut self) -> Option<(Cue, Operation)> {
        let mut rows = Vec::new();
        for (cue, operations) in FOLLOW_UPS {
            let mut own = self.weights.clone();
            own.retain(|(operation, weight)| *weight > 0 && operations.contains(operation));
            if !own.is_empty() && self.can_occur(cue) {
                rows.push((cue, own));
            }
        }
        let (cue, own) = rows.choose(&mut self.rng)?;
        Some((*cue, super::sample(&mut self.rng, own)))
    }

    fn can_occur(&self, cue: Cue) -> bool {
        let weights = &self.profile.weights;
        match cue {
            Cue::AttachSent | Cue::GrantDone | Cue::RevokeSent => weights.lease_grant > 0,
            Cue::AuthChangeSent => self.login.is_some(),
            Cue::WriteSent
            | Cue::PutDone
            | Cue::DeleteDone
            | Cue::CompactionSent
            | Cue::DefragmentationSent => true,
        }
    }

    /// The topic's revision, or one next to it.
    pub(super) fn topic_revision(&mut self, offsets: [i64; 2]) -> Option<i64> {
        let revision = self.topic.revision?;
        Some((revision + offsets[self.rng.random_range(0..2)]).max(1))
    }

    /// A transaction whose response shows whether its comparison and its reads saw the same state.
    pub(super) fn read_only_txn(&mut self) -> TxnRequest {
        let key = self.key();
        let read = TxnOp::Range(RangeRequest {
            key: key.clone(),
            ..Default::default()
        });
        TxnRequest {
            compare: vec![self.guard(&key)],
            success: vec![read.clone(), read.clone()],
            failure: vec![read],
            ..Default::default()
        }
    }
}
