//! Tells waiting clients about the requests of other clients and of steps, so that they can act on them at once.
//!
//! Most races need two requests for the same thing within a few milliseconds, which independent clients seldom send.

use checker::history::{Bytes, MaintenanceRequest, PutRequest, Request, Response, TxnOp};
use scenarios::plan::Operation;
use tokio::sync::watch;

/// Something that has just happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cue {
    WriteSent,
    PutDone,
    DeleteDone,
    AttachSent,
    GrantDone,
    RevokeSent,
    CompactionSent,
    DefragmentationSent,
    AuthChangeSent,
}

/// The operations that may follow each cue, in the order of [`Cue`]. A client sends only those that it has a weight for.
#[rustfmt::skip]
pub(super) const FOLLOW_UPS: [(Cue, &[Operation]); 9] = {
    use Operation as O;
    [
        (Cue::WriteSent,      &[O::Get, O::GetSerializable, O::List, O::ListSerializable, O::TxnRead, O::Watch, O::Put, O::Delete, O::TxnCas, O::KubeGet, O::KubeUpdate]),
        (Cue::PutDone,        &[O::Get, O::GetAtRevision, O::List, O::TxnRead, O::Watch, O::Compact, O::Delete, O::KubeGet, O::KubeList]),
        (Cue::DeleteDone,     &[O::Get, O::GetAtRevision, O::List, O::Count, O::Watch, O::Put, O::KubeCreate]),
        (Cue::AttachSent,     &[O::LeaseTimeToLiveAny, O::LeaseRevokeAny, O::PutLease, O::Put, O::Delete]),
        (Cue::GrantDone,      &[O::LeaseKeepAliveAny, O::LeaseTimeToLiveAny, O::LeaseRevokeAny, O::LeaseList, O::PutLease]),
        (Cue::RevokeSent,     &[O::LeaseKeepAliveAny, O::LeaseTimeToLiveAny, O::LeaseRevokeAny, O::LeaseList, O::PutLease, O::List]),
        (Cue::CompactionSent, &[O::GetAtRevision, O::List, O::ListSerializable, O::TxnRead, O::Watch, O::Put]),
        (Cue::DefragmentationSent, &[O::Get, O::GetAtRevision, O::List, O::ListSerializable, O::Watch, O::Put, O::LeaseGrant]),
        (Cue::AuthChangeSent, &[O::Login, O::Get, O::GetSerializable, O::Watch, O::Put]),
    ]
};

impl Cue {
    /// Whether the request has yet to reach the store.
    pub(super) fn is_in_flight(self) -> bool {
        !matches!(self, Self::PutDone | Self::DeleteDone | Self::GrantDone)
    }
}

/// What a cue is about, as far as that is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) key: Option<Bytes>,
    pub(super) revision: Option<i64>,
    pub(super) lease: Option<i64>,
}

#[derive(Debug, Default)]
pub(crate) struct Cues([watch::Sender<Topic>; FOLLOW_UPS.len()]);

impl Cues {
    /// Waits for the next cue of this kind.
    pub(super) async fn next(&self, cue: Cue) -> Topic {
        let mut topics = self.0[cue as usize].subscribe();
        // It fails only without a sender.
        let _ = topics.changed().await;
        topics.borrow().clone()
    }

    pub(crate) fn note_sent(&self, request: &Request) {
        let mut topic = Topic::default();
        let cue = match request {
            Request::Put(put) if put.lease != 0 => {
                topic.key = Some(put.key.clone());
                topic.lease = Some(put.lease);
                Cue::AttachSent
            }
            Request::LeaseRevoke { id } => {
                topic.lease = Some(*id);
                Cue::RevokeSent
            }
            Request::Compact { revision, .. } => {
                topic.revision = Some(*revision);
                Cue::CompactionSent
            }
            Request::Maintenance(MaintenanceRequest::Defragment) => Cue::DefragmentationSent,
            Request::Auth(_) => Cue::AuthChangeSent,
            _ => {
                let Some(key) = written_key(request) else {
                    return;
                };
                topic.key = Some(key.clone());
                Cue::WriteSent
            }
        };
        self.0[cue as usize].send_replace(topic);
    }

    pub(crate) fn note_done(&self, request: &Request, response: &Response) {
        let mut topic = Topic {
            key: written_key(request).cloned(),
            revision: response.header().map(|header| header.revision),
            lease: None,
        };
        let cue = match response {
            Response::Put(_) => Cue::PutDone,
            Response::Txn(txn) if txn.succeeded && is_single_put(request) => Cue::PutDone,
            Response::Delete(delete) if delete.deleted > 0 => Cue::DeleteDone,
            Response::LeaseGrant { id, .. } => {
                topic.lease = Some(*id);
                Cue::GrantDone
            }
            _ => return,
        };
        self.0[cue as usize].send_replace(topic);
    }
}

/// The first key that a request may write.
fn written_key(request: &Request) -> Option<&Bytes> {
    match request {
        Request::Put(PutRequest { key, .. }) => Some(key),
        Request::Delete(delete) => Some(&delete.key),
        Request::Txn(txn) => txn.success.iter().find_map(|op| match op {
            TxnOp::Put(put) => Some(&put.key),
            TxnOp::Delete(delete) => Some(&delete.key),
            TxnOp::Range(_) | TxnOp::Txn(_) => None,
        }),
        _ => None,
    }
}

/// A compaction may follow [`Cue::PutDone`], and must not be at a delete; see [`super::compaction`].
fn is_single_put(request: &Request) -> bool {
    matches!(request, Request::Txn(txn) if matches!(txn.success[..], [TxnOp::Put(_)]))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn each_cue_has_its_row_and_no_follow_up_waits_again() {
        for (index, (cue, operations)) in FOLLOW_UPS.into_iter().enumerate() {
            assert_eq!(cue as usize, index);
            assert!(!operations.contains(&Operation::FollowUp), "{cue:?}");
        }
    }

    #[test]
    fn a_client_gets_the_next_cue_of_its_kind_and_no_earlier_one() {
        let cues = Cues::default();
        cues.note_sent(&Request::LeaseRevoke { id: 1 });
        let mut next = Box::pin(cues.next(Cue::RevokeSent));
        assert_eq!((&mut next).now_or_never(), None);
        cues.note_sent(&Request::Put(PutRequest::default()));
        assert_eq!((&mut next).now_or_never(), None);
        cues.note_sent(&Request::LeaseRevoke { id: 2 });
        assert_eq!(next.now_or_never().unwrap().lease, Some(2));
    }
}
