//! Records about the external clients of `gauntlet test`: their processes, their connections, and the requests that
//! the history cannot represent.

use serde::{Deserialize, Serialize};

/// An event at the proxies that record external clients, other than a request or a response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientEvent {
    pub at: u64,
    pub event: ClientEventKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ClientEventKind {
    /// External clients may connect from now on.
    RecordingStarted,
    /// A process connected for the first time. `process` is unique in the run, whereas a pid may be reused.
    ProcessSeen {
        process: u32,
        pid: u32,
        program: String,
    },
    /// The process has exited. `at` is the last time at which it was seen running.
    ProcessExited { process: u32 },
    /// A client connected to a member's proxy. The member may be unreachable.
    Connected {
        connection: u32,
        member: String,
        /// The connecting process; `None` if it could not be identified.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        process: Option<u32>,
    },
    Disconnected {
        connection: u32,
        /// Whether the member sent anything on the connection.
        established: bool,
        /// Whether the client closed the connection, rather than the member or a fault.
        by_client: bool,
    },
    /// From now on, invocations with this [`client`](super::Invoke::client) number belong to this connection.
    Assigned { client: u32, connection: u32 },
    /// A request compares or sorts by value, but values are recorded as hashes, which do not preserve their order. The
    /// request was therefore recorded with less detail. Only the first such request has this event.
    ValueOrderHidden,
    /// A client sent a request that is not in the history. Only the first request of each kind has this event.
    Unmodelled {
        /// The kind of request, as a noun phrase such as `the Lock service`.
        what: String,
        affects: UnmodelledEffect,
    },
}

/// The `what` of an unmodelled request in HTTP/1, if the member speaks only gRPC.
pub const MISSING_GATEWAY: &str = "HTTP/1 on a store without the JSON gateway";

/// The possible effect of a request that is not in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnmodelledEffect {
    /// The request only reads or watches.
    Nothing,
    /// The request renews leases.
    Renewals,
    /// The request changes keys or leases.
    Keys,
    /// The request can stop the cluster from serving, for example by raising an alarm or adding a voter that never
    /// starts.
    Availability,
    Anything,
}
