//! The recorded run, as data: what clients asked and were answered, what was broken and when, and what the
//! harness itself observed.
//!
//! Three streams share one monotonic clock (nanoseconds since the run's start):
//!
//! * [`Record`] in `history.jsonl.gz`, compressed by gzip: every client invocation and response, and watch deliveries;
//! * [`FaultRecord`] in `faults.jsonl`: what the nemesis did, and what it refused to do;
//! * [`ObservationRecord`] in `observations.jsonl`: every request that is not traffic (status,
//!   hashes, final reads, log-ins), process exits, membership and phases.
//!
//! An invocation is queued for the file before its request is sent, so every prefix of a file is a
//! legal history: a response can only be in it after its invocation.

mod bytes;
mod ended;
mod file;
mod machine;
mod observed;
mod plain;
mod reader;
mod request;
mod response;
pub mod words;

pub use bytes::Bytes;
pub use ended::{Cause, ExitObstacle, How, NoExit, ProcessEvent, ProcessEventKind};
pub use file::{Folder, in_either_form, open, open_lines, read_text, text_of};
pub use machine::{Exhaustion, MachineProblem};
pub use observed::{
    Asked, FaultPhase, FaultRecord, LogLine, MemberInfo, ObservationRecord, Phase, Purpose,
};
pub use plain::{is_tar, plain};
pub use reader::{ReadError, Reader, StreamRecord, read_all};
pub use request::{
    Access, AccountsRequest, AuthRequest, ClusterRequest, Compare, CompareResult, CompareTarget,
    DeleteRequest, MaintenanceRequest, PutRequest, RangeRequest, Request, Service, SortOrder,
    SortTarget, TxnOp, TxnRequest, WatchRequest,
};
pub use response::{
    DeleteResponse, Event, EventKind, HashKvResponse, KeyValue, Meanwhile, Member, PutResponse,
    RangeResponse, Response, ResponseHeader, StatusResponse, TxnOpResponse, TxnResponse,
    WatchResponse,
};

use serde::{Deserialize, Serialize};

/// The major version of the three file formats. A reader refuses a newer major; within a major,
/// unknown fields are ignored.
pub const SCHEMA_MAJOR: u32 = 1;
/// The minor version: grows when fields are added.
pub const SCHEMA_MINOR: u32 = 8;

/// Whether a field can be left out of a record.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Which of the run directory's streams a file is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stream {
    /// `history.jsonl`.
    History,
    /// `faults.jsonl`.
    Faults,
    /// `observations.jsonl`.
    Observations,
}

/// One pairing of the monotonic clock with wall time, so that member logs can be aligned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockPair {
    /// Nanoseconds since the run's start.
    pub at: u64,
    /// Nanoseconds since the Unix epoch.
    pub wall_unix_ns: u64,
}

/// The first line of each stream. History and observations repeat it now and then, with a [`Mark`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Header {
    pub stream: Stream,
    pub major: u32,
    pub minor: u32,
    /// The build that wrote the file, for example `gauntlet 0.1.0`.
    pub build: String,
    pub clock: ClockPair,
    /// Where it is repeated: what stands above it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<Mark>,
}

/// What a stream has of a run by some time. A run that is cut short is judged up to its last mark.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Mark {
    /// The time: nothing that was known by then is missing from what stands above.
    pub at: u64,
    /// How many lines stand between the first and this one.
    pub records: u64,
    /// In the observations: what the harness had asked by then, and had no answer to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub in_flight: Vec<Asked>,
}

/// The last line of each stream of a run that ended in order. A file without it is a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Footer {
    pub clock: ClockPair,
    /// How many lines stand between the first and this one.
    pub records: u64,
}

/// One line of `history.jsonl`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Record {
    Header(Header),
    /// A client is about to send a request.
    Invoke(Invoke),
    /// A client got its answer, or gave up.
    Return(Return),
    /// A message arrived on a watch stream.
    Watch(WatchDelivery),
    Footer(Footer),
}

/// A client's request, written before it is sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Invoke {
    /// Number of the operation, unique in the run.
    pub id: u64,
    /// When, in nanoseconds since the run's start, taken before the request is sent.
    pub at: u64,
    /// Which client. A client has at most one unary request in flight; watches are separate.
    pub client: u32,
    /// The member that the client is pinned to, for example `m1`.
    pub member: String,
    /// The user whose token went with the request, if any (never the token itself).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    pub request: Request,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Return {
    pub id: u64,
    /// When, in nanoseconds since the run's start, taken after the response arrived.
    pub at: u64,
    pub outcome: Outcome,
}

/// A message on the watch that invocation `id` created.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WatchDelivery {
    /// The number of the invocation whose request is [`Request::Watch`].
    pub id: u64,
    pub at: u64,
    pub response: WatchResponse,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "status", rename_all = "snake_case")]
pub enum Outcome {
    Ok {
        response: Response,
    },
    /// An error, as raw as it came. Whether it is definite is decided from `api::errors` by the
    /// checker, not by the recorder, so that a fixed table judges old histories anew.
    Error {
        /// The gRPC status code, 0 to 16.
        code: i32,
        message: String,
        origin: ErrorOrigin,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorOrigin {
    /// A status that came over the wire, as far as is known.
    Server,
    /// Made by the gRPC client library: broken connection, decode limit.
    Client,
    /// The harness's own time limit ran out.
    Deadline,
    /// The connection was refused before any byte of the request was sent: the request certainly
    /// never reached a member.
    NotSent,
}

impl Outcome {
    /// The response, where there is one.
    pub fn response(&self) -> Option<&Response> {
        match self {
            Self::Ok { response } => Some(response),
            Self::Error { .. } => None,
        }
    }
}
