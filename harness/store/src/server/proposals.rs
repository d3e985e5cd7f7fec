//! Proposes requests to raft, and waits until they are applied.

use std::time::Instant;

use prost::Message as _;

use super::{Caller, Outcome, Reply, Server};
use crate::Error;
use crate::auth::AuthInfo;
use crate::bugs::Bug;
use crate::harm;
use crate::mvcc::RangeOptions;
use crate::request::{Body, Request, RequestHeader};

/// Proposals are rejected while more than this many committed entries are unapplied.
const MAX_APPLY_LAG: u64 = 5000;

impl Server {
    /// Proposes a request, waits until it is applied locally, and returns the response with its header filled in.
    /// Fails with [`Error::TooManyRequests`], [`Error::RequestTooLarge`], [`Error::InvalidAuthToken`], a timeout,
    /// [`Error::Stopped`], or the error from applying the request.
    pub async fn request<R: TryFrom<Reply>>(
        &self,
        caller: &Caller,
        body: Body,
    ) -> Result<R, Error> {
        let status = self.status();
        if status.committed > status.applied + MAX_APPLY_LAG {
            return Err(Error::TooManyRequests);
        }
        let who = match body {
            Body::Authenticate(_) => None,
            _ => self.who(caller).await?,
        };
        self.request_as(who, body).await
    }

    /// Like [`Self::request`], for an already authenticated user.
    pub(super) async fn request_as<R: TryFrom<Reply>>(
        &self,
        who: Option<AuthInfo>,
        body: Body,
    ) -> Result<R, Error> {
        // Planted prev-kv: the correct code reads the previous pair when the put is applied.
        let early = match &body {
            Body::Put(put) if put.prev_kv && self.bugs().has(Bug::PrevKv) => {
                Some(self.store.range(&put.key, &[], RangeOptions::default())?)
            }
            _ => None,
        };
        let mut reply = self.propose(who.unwrap_or_default(), body).await??;
        if let Some(header) = reply.header_mut() {
            self.fill(header);
            harm::acknowledge(header.map_or(0, |header| header.revision));
        }
        if let (Reply::Put(put), Some(early)) = (&mut reply, early) {
            let early = early.kvs.into_iter().next();
            if put.prev_kv != early {
                harm::record("a put returns an outdated previous value");
            }
            put.prev_kv = early;
        }
        Ok(R::try_from(reply).unwrap_or_else(|_| unreachable!("mismatched response type")))
    }

    async fn propose(&self, who: AuthInfo, body: Body) -> Result<Outcome, Error> {
        let mut waiting = self.waiters.register()?;
        let request = Request {
            header: RequestHeader {
                id: waiting.id,
                user: who.user,
                auth_revision: who.revision,
            },
            body: Some(body),
        };
        if request.encoded_len() > self.config.max_request_bytes {
            return Err(Error::RequestTooLarge);
        }
        let start = Instant::now();
        let deadline = tokio::time::Instant::now() + self.request_limit();
        let result = async {
            self.submit(&request).await?;
            (&mut waiting.result).await.map_err(|_| Error::Stopped)
        };
        match tokio::time::timeout_at(deadline, result).await {
            Ok(result) => result,
            Err(_) => Err(self.timed_out(start)),
        }
    }

    async fn submit(&self, request: &Request) -> Result<(), Error> {
        loop {
            match self.node().propose(request.encode_to_vec()).await {
                // The leader was lost in the meantime, and the proposal was not accepted.
                Err(Error::NoLeader) => tokio::time::sleep(super::leader::RETRY).await,
                result => return result,
            }
        }
    }

    /// Chooses the timeout error for a request that began at `start` (parseProposeCtxErr in server.go).
    pub(super) fn timed_out(&self, start: Instant) -> Error {
        let election = self.config.election_timeout();
        if let Some(elected) = self.leadership.elected()
            && start < elected
            && start + 2 * election > elected
        {
            return Error::TimeoutLeaderFail;
        }
        let leader = self.status().leader;
        let connected = if leader == 0 {
            true
        } else if leader == self.id {
            let members = self.members.all();
            let connected = members
                .iter()
                .filter(|member| self.connected(member.id, start));
            connected.count() > members.len() / 2
        } else {
            self.connected(leader, start)
        };
        if connected {
            Error::Timeout
        } else {
            Error::TimeoutConnectionLost
        }
    }
}
