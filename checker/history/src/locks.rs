//! Recorded calls of the Lock and Election services.

use serde::{Deserialize, Serialize};

use super::bytes::id_string;
use super::{Bytes, KeyValue, ResponseHeader, is_default};

/// A request to the Lock or Election service. Its lease is never 0, for which etcd would grant one of its own.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
pub enum LockRequest {
    Lock {
        name: Bytes,
        #[serde(with = "id_string")]
        lease: i64,
    },
    Unlock {
        key: Bytes,
    },
    Campaign {
        name: Bytes,
        #[serde(with = "id_string")]
        lease: i64,
        value: Bytes,
    },
    Proclaim {
        leader: LeaderKey,
        value: Bytes,
    },
    Resign {
        leader: LeaderKey,
    },
    Leader {
        name: Bytes,
    },
    /// The whole stream, which returns when either side closes it.
    Observe {
        name: Bytes,
    },
}

/// Identifies the winner of a campaign.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LeaderKey {
    pub name: Bytes,
    pub key: Bytes,
    /// The create revision of `key`.
    pub rev: i64,
    #[serde(with = "id_string")]
    pub lease: i64,
}

/// A response message of the Lock or Election service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LockResponse {
    pub header: ResponseHeader,
    /// Set by Lock.
    #[serde(default, skip_serializing_if = "is_default")]
    pub key: Bytes,
    /// Set by Campaign.
    #[serde(default, skip_serializing_if = "is_default")]
    pub leader: Option<LeaderKey>,
    /// Set by Leader and Observe.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kv: Option<KeyValue>,
}

impl LockRequest {
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Lock { .. } => "lock",
            Self::Unlock { .. } => "unlock",
            Self::Campaign { .. } => "campaign",
            Self::Proclaim { .. } => "proclaim",
            Self::Resign { .. } => "resign",
            Self::Leader { .. } => "leader",
            Self::Observe { .. } => "observe",
        }
    }

    /// The name of the lock or election, unless the request addresses a key.
    pub fn name(&self) -> Option<&Bytes> {
        match self {
            Self::Lock { name, .. }
            | Self::Campaign { name, .. }
            | Self::Leader { name }
            | Self::Observe { name } => Some(name),
            Self::Unlock { .. } | Self::Proclaim { .. } | Self::Resign { .. } => None,
        }
    }

    pub fn lease(&self) -> Option<i64> {
        match self {
            Self::Lock { lease, .. } | Self::Campaign { lease, .. } => Some(*lease),
            Self::Proclaim { leader, .. } | Self::Resign { leader } => Some(leader.lease),
            Self::Unlock { .. } | Self::Leader { .. } | Self::Observe { .. } => None,
        }
    }

    /// The key that the call may put or delete.
    pub fn key(&self) -> Option<Bytes> {
        match self {
            Self::Lock { name, lease } | Self::Campaign { name, lease, .. } => {
                // Go formats a negative number with a sign, not as its two's complement.
                let sign = if *lease < 0 { "-" } else { "" };
                let suffix = format!("/{sign}{:x}", lease.unsigned_abs());
                Some([name.as_slice(), suffix.as_bytes()].concat().into())
            }
            Self::Unlock { key } => Some(key.clone()),
            Self::Proclaim { leader, .. } | Self::Resign { leader } => Some(leader.key.clone()),
            Self::Leader { .. } | Self::Observe { .. } => None,
        }
    }

    /// Whether this is a Lock or a Campaign, which waits until its key is the oldest under the name.
    pub fn acquires(&self) -> bool {
        matches!(self, Self::Lock { .. } | Self::Campaign { .. })
    }
}
