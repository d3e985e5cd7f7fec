//! The records of a run: client requests and responses, injected faults, and the harness's own observations.
//!
//! Three streams share one monotonic clock (nanoseconds since the run's start):
//!
//! * [`Record`] in `history.jsonl.gz`, compressed by gzip: every client invocation and response, and watch deliveries;
//! * [`FaultRecord`] in `faults.jsonl`: the steps that the nemesis performed or skipped;
//! * [`ObservationRecord`] in `observations.jsonl`: every request that is not traffic (status, hashes, final reads,
//!   logins), process exits, membership and phases.
//!
//! An invocation is queued for the file before its request is sent, so every prefix of a file is a
//! legal history: a response can only be in it after its invocation.
//!
//! Besides those requests, the observations have fatal log lines, notes, and these records:
//!
//! * problems: `starved`, `exhausted`, `no_exit` and `hang`;
//! * samples for measurements: `resources`, `health` and `scheduler`;
//! * results: `log_matches`, `expectation`, `not_checked` and `crash_states`;
//! * changes of members' files (`files`), and delayed threads (`held`, `never_held`);
//! * deadlocks, defects, possible causes of known bugs, and the revisions in members' databases (`effect`);
//! * a test's clients (`external_clients`, `client`), and the revisions in a running cluster (`own_revisions`).
//!
//! With `more_rounds`, faults outside the plan have steps from 1,000,000,000 on. Faults that a test requested follow
//! the plan's steps. Listers' reads have the purpose `list`. In hunts and tests, Status, hashes, Defragment and
//! Downgrade have the `op` `maintenance`.
#![forbid(unsafe_code)]

pub mod action_traits;
pub mod archive;
mod bytes;
mod clients;
pub mod crash_report;
mod crash_states;
mod damage;
pub mod data_race;
mod defects;
mod duration;
mod effects;
mod ended;
mod fault_action;
mod file;
mod generated;
pub mod go_trace;
mod large;
pub mod limits;
mod locks;
mod losses;
mod machine;
mod observed;
mod operation_id;
mod plain;
mod reader;
mod request;
mod response;
mod samples;
mod segments;
mod step_result;
mod stored_revisions;
mod tagged;
pub mod words;

pub use archive::is_tar;
pub use bytes::Bytes;
pub use clients::MISSING_GATEWAY;
pub use clients::{ClientEvent, ClientEventKind, UnmodelledEffect};
pub use crash_states::{
    CrashProblem, CrashQuery, CrashStates, CrashStrip, CrashWindow, FileOperation, Uncompared,
};
pub use damage::{FileChange, FileEvent};
pub use defects::DefectSymptom;
pub use duration::parse_duration;
pub use effects::{Effect, EffectKind, PENDING_REVOCATIONS_MAX};
pub use ended::{
    Cause, ExitObstacle, How, NoExit, ProcessEvent, ProcessEventKind, is_fatal_line, is_panic_line,
};
pub use fault_action::FaultAction;
pub use file::{Folder, in_either_form, open, open_lines, read_text, text_of};
pub use generated::{CoveredCases, ServedState, Stall, StallCause, StalledRequest};
pub use large::{KeySpan, Modelled, Page, Preload, time_allowance};
pub use locks::{LeaderKey, LockRequest, LockResponse};
pub use losses::{Loss, MissingSync};
pub use machine::{Exhaustion, MachineProblem};
pub use observed::{
    Asked, FaultPhase, FaultRecord, HeldThread, LogLine, MemberInfo, ObservationRecord,
    OwnRevisions, Phase, Purpose,
};
pub use operation_id::OperationId;
pub use plain::{plain, truncated_at};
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
pub use samples::{
    Expectation, ExpectationOutcome, Hang, HangStage, HealthProbe, LogMatches, ResourceSample,
    SchedulerSample,
};
pub use segments::{Boundary, DroppedWrites, ReplacedVersion, StartLease, StartState};
pub use step_result::{HitKind, StepOutcome, StepResult};
pub use stored_revisions::StoredRevisions;

use serde::{Deserialize, Serialize};

/// The major version of the three file formats. A reader rejects a newer major version; within a major version, it
/// ignores unknown fields.
pub const SCHEMA_MAJOR: u32 = 1;
/// The minor version: grows when fields are added.
///
/// A reader can rely on these files and fields of a run directory from the following versions on:
///
/// * 1.2: compression, checkpoints and `story.json`.
/// * 1.5: padded values, `meanwhile`, `values_dropped`, and an exit's `causes`.
/// * 1.6: findings' `facts`, a crash's `site`, and `evidence.json`.
/// * 1.7: `starved`.
/// * 1.8: `coverage`, measurements, `no_exit`, `exhausted`, `client`, `own_revisions`, `no_effect`, `test.json`, watch
///   messages after a cancellation, and `facts.general_kind`, which earlier versions have as the kind.
/// * 1.9: segments (`boundary`, `continued`), `preload`, `page`, `survey.jsonl`, `stacks`, `lock` and `observe` calls,
///   and an expectation's `outcome`.
/// * 1.10: crash states, `gap`, `coverage.rules_off`, `facts.assumes`, and a hashed value's length.
/// * 1.11: `files`, `not_checked`, `external_clients`, `held`, `restore.log`, four more causes of exits, the `gap` of
///   unjudged cases, and the story's `not_covered`. Crash states have `uncompared`, `compares_only_keys` and
///   `missing_syncs`, and a kept state has `raft-message`. A window has `lost`, `needs_strict_model`, `has_one_voter`,
///   `loss_depth`, `problem.index`, `example`, `query` and `failed_control`.
/// * 1.12: `effect`, `never_held`, `held` for `arm`, `target.json`, the story's `allowed_exits`, and `avoidable` in
///   `coverage.rules_off`. `facts` has `resembles`, `circumstances` and `follows_violation`. `files` has
///   `bumped_revision`, `repaired` and `read_flipped_bits`.
/// * 1.13: the effects `defect`, `read_files`, `unread_files`, `stored_revisions` and `logs_snapshots`, a crash's whole
///   first stack in `last_lines`, and `damaged_members` and `early_end` in the verdict's `options`.
/// * 1.14: `crashes`, `failed_steps`, `cause`, `before_cause`, `differ_from_replay` and `is_counterexample_unrelated` in
///   the story's `guarantees`, `first_defect` and `defect.MEMBER.TIME` in the verdict's `options`, hashes at each final
///   revision, and the members' final leases.
/// * 1.15: the effects `ended_step`, `not_served_on_altered_files`, `sending_snapshot`, `stopped_sending_snapshot`,
///   `saved_received_snapshot`, `applied_snapshot`, `shifted_clock` and `retried_read_index`, `wal.json`, and `trigger`,
///   `observed` and a crash's `role` and `transfer` in the story's `guarantees`.
/// * 1.16: the effects `closed_old_database`, `deleted_received_snapshot`, `saved_older_snapshot` and `skips_fsync`,
///   `stored_revisions` with `checksums` for every member if one was removed, and `failure`, `changed_release` and a
///   crash's `in_power_cycle` in the story's `guarantees`.
/// * 1.17: the purpose `comparison`, and shapes, wrong commits and missing syncs in the record of crash
///   states. A crash's lines are separated from the log lines that interrupted them. `exhausted` has the `pid` 0 if
///   another store responded at a member's address. The effects `timed_out_revocations` and `left_out`. A process that was
///   killed during a crash has `last_lines`.
/// * 1.18: a header's `leader_id`, `coverage.changed`, `facts.observed_rule`, the effect `stale_anchor`, the file change `forced_behind`,
///   `stale.ANCHOR` in the verdict's `options`, and the story's
///   `changed` and `stale`. `only_resembles` under `known`. The effect and the uncompared reason `suspended`, and `was_interrupted` in the record of crash states.
///   `stall`, `served_state`, `covered_cases` and `twin.json`, which replace `evidence.json`.
///
/// `plan.toml` has its own version. It has rounds from 1.5, `under_test` and `limits` from 1.7, `more_rounds` from 1.8,
/// and crash states from 1.9. From 1.10 it has the event `writes`, `delay_threads`, `restore_options`,
/// `cluster.member`, a request's `call` and `no_success_ms`, a client's `only`, a watcher's `user` and `stagger_ms`,
/// and a store's `is_wrapper`. From 1.11, a `call` has its keys and values as text. From 1.12, `drawn` has `composed`.
/// From 1.13 it has `clock` and `reuse_address`, from 1.14 `goroutine_budget`, from 1.15 the action
/// `compare_members`, and from 1.16 a fault's `stage`, the action `disk_sync`, the condition `exited`, a store's `gates`
/// and `traffic.requests`.
///
/// `results.json` has its own version too. It has `scope` and `comparison` from 1.1, `lines` and `related` from 1.2,
/// `not_checked`, `allowance` and `by_design` from 1.3, and `strict_searches` from 1.4. From 1.5, a comparison has
/// `runs`, `failures`, `time_uses` and `line_counts`. From 1.6, a run has `changed`, `stale` and `gates`, and a store has
/// `etcd_args` and `unknown`. A run also has `denied`, the scope `allow_reduced`, and a store `resemblances`. In a comparison, a
/// run has `has_delays` and `omits_delays`, and a failure `only_resembles`.
pub const SCHEMA_MINOR: u32 = 18;

pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stream {
    History,
    Faults,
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

/// The first line of each stream. The history and the observations repeat it periodically, with a [`Mark`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Header {
    pub stream: Stream,
    pub major: u32,
    pub minor: u32,
    /// The build that wrote the file, for example `gauntlet 0.1.0`.
    pub build: String,
    pub clock: ClockPair,
    /// Set if this header is repeated as a checkpoint within the file; `None` in the file's first line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<Mark>,
}

/// A checkpoint in a stream. An interrupted run is judged up to its last checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Mark {
    /// The checkpoint's time. Everything that the harness had recorded by then is in the preceding lines.
    pub at: u64,
    /// The number of lines between the stream's first line and this checkpoint.
    pub records: u64,
    /// The harness's own requests that had no response yet. Used only in `observations.jsonl`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub in_flight: Vec<Asked>,
}

/// The last line of each stream of a run that ended normally. A file without it is truncated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Footer {
    pub clock: ClockPair,
    /// The number of lines between the stream's first line and this footer.
    pub records: u64,
}

/// One line of `history.jsonl`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", remote = "Self")]
pub enum Record {
    Header(Header),
    /// A client is about to send a request.
    Invoke(Invoke),
    /// A client got its response, or gave up.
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
    /// Nanoseconds since the run's start, taken before the request is sent.
    pub at: u64,
    /// The client's number. A client has at most one unary request in flight; watches are separate.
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
    /// Nanoseconds since the run's start, taken after the response arrived.
    pub at: u64,
    pub outcome: Outcome,
}

/// A message on the watch that invocation `id` created.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WatchDelivery {
    /// The ID of the [`Request::Watch`] invocation that created the watch.
    pub id: u64,
    pub at: u64,
    pub response: WatchResponse,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "status", rename_all = "snake_case", remote = "Self")]
pub enum Outcome {
    Ok {
        response: Response,
    },
    /// An error, exactly as received. The checker, not the recorder, classifies it with `api::errors`, so corrections
    /// to that table also apply to old histories.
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
    /// The status came from the server, as far as the client can tell.
    Server,
    /// Generated by the gRPC client library, for example for a broken connection or an oversized message.
    Client,
    /// The harness's own timeout expired.
    Deadline,
    /// The connection was refused before any byte of the request was sent: the request certainly
    /// never reached a member.
    NotSent,
}

impl Outcome {
    pub fn response(&self) -> Option<&Response> {
        match self {
            Self::Ok { response } => Some(response),
            Self::Error { .. } => None,
        }
    }
}
