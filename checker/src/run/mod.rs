//! The view of a recorded run that all checks and reports share.
//!
//! A run directory is [read](Recorded::read) once, and its requests are [paired](Run::of) with their responses once.
//! [`linearizable::verify`](crate::linearizable::verify) does its own pairing when it replays an order, so that it
//! would expose a mistake here.

mod class;
mod conformance;
mod damage;
mod differences;
mod earlier;
mod excuse;
mod exhaustion;
mod forced;
mod implied;
mod kept;
mod large;
mod left_out;
mod op;
mod optional;
mod pairing;
mod recorded;
pub mod released;
mod restore;
mod rollbacks;
mod roster;
mod selection;
mod steps;
mod swaps;
mod unmodelled;
mod until;
mod wal;
mod watch;
mod window;
mod without;
mod writes;

pub use crate::history::OperationId;
pub use class::{Class, class_of, error_text, is_last_word};
pub(crate) use class::{kind_of, rule_of};
pub use conformance::{ApiArea, Conformance};
pub(crate) use damage::Damage;
pub use differences::StoreDifferences;
pub(crate) use differences::{
    InitialData, LeasedPut, MisreportedWrite, is_unimplemented, leased_puts, misreported_writes,
};
pub(crate) use earlier::{Earlier, Judged, State};
pub(crate) use excuse::{Excuse, Members, Names, Part};
pub(crate) use kept::{KeptOp, Requests};
pub(crate) use left_out::ExcludedPart;
pub use left_out::LeftOut;
pub use op::Op;
pub(crate) use op::deletes;
pub(crate) use optional::OptionalRule;
pub use pairing::Oddities;
pub(crate) use pairing::Paired;
pub use recorded::{Recorded, Records};
pub(crate) use rollbacks::{Rollbacks, concerns_leases};
pub use roster::Roster;
pub(crate) use selection::{RECENT, REMEMBERED, Selection, first_and_last, keep_last};
pub use steps::{RecordedStep, pair_steps};
pub(crate) use until::time as time_of;
pub use wal::{WalEntry, unexplained_revision};
pub use watch::Watch;
pub(crate) use window::{LocalWindows, Window};
pub(crate) use writes::Write;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use hashbrown::HashMap;
use serde::{Deserialize, Serialize};

use crate::history::{
    Asked, AuthRequest, ClientEvent, Effect, EffectKind, HeldThread, LogLine, ObservationRecord,
    Phase, ProcessEvent, ProcessEventKind, Purpose, Request, Response, StartState,
};
use crate::verdict::Finding;

/// Properties of the store and the plan that the records do not contain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct About {
    /// Whether the store may compact automatically (`--auto-compaction-retention`).
    pub foreign_compactions: bool,
    /// The maximum size of a member's database in bytes (`--quota-backend-bytes`), if there is one.
    pub quota: Option<i64>,
    /// The election timeout in seconds, rounded up. A new leader extends every lease by this much.
    pub election_seconds: u64,
    /// Whether the store lacks HashKV. Members are then compared only by revision and content.
    pub no_hashes: bool,
    /// The number of steps in the plan. No guarantee holds unless `faults.jsonl` shows that each was performed.
    pub steps: usize,
    /// The 0-based index of the first step of each round (repetition of the scenario's steps) after the first. These
    /// rounds need not start, but most of those that do must complete.
    pub rounds: Vec<usize>,
    /// The steps that flip bits in data that members read.
    pub flips: Vec<usize>,
    /// The plan steps whose hits do not show that a thread was blocked: they only skip or count calls, or kill, or each
    /// of their holds has a record of its own.
    pub undelaying: Vec<usize>,
    /// Whether the plan has clients. If so, no guarantee holds unless a client request succeeded.
    pub clients: bool,
    /// Whether the plan injects no fault, so that there was nothing to heal.
    pub undisturbed: bool,
    /// Whether key-values may lack fields, because the store does not report them or another tool recorded the history.
    /// Missing fields are 0.
    pub partial: bool,
    pub differences: StoreDifferences,
    /// Whether members serve clients over TLS.
    pub tls: bool,
    /// The release of each member process, in order of time. Empty if all members run one release throughout.
    pub releases: Vec<MemberRelease>,
}

/// The release that a member runs from one start until its next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRelease {
    pub member: String,
    /// Start of the process, in nanoseconds since the run's start; `u64::MAX` if it is left to a later segment.
    pub since: u64,
    pub release: String,
    /// The release's known bugs, as a map from [`KnownBug::name`](crate::known::KnownBug::name) to
    /// [`KnownBug::state`](crate::known::KnownBug::state).
    pub bugs: BTreeMap<String, String>,
}

/// A run's records, with its requests paired with their responses.
#[derive(Debug)]
pub struct Run<'a> {
    pub recorded: &'a Recorded,
    pub about: About,
    pub conformance: Conformance,

    /// Every request of clients and harness: first the history's, then the observations', each in
    /// the order of its stream.
    pub ops: Vec<Op<'a>>,
    pub watches: Vec<Watch<'a>>,
    pub oddities: Oddities,
    /// Responses that the linearizability check excluded. The other checks do not use them as evidence.
    pub left_out: LeftOut,
    /// Stops the searches of callers that take only a run. [`judge`](crate::judge::judge) has a flag in its options.
    pub stop: Option<Arc<AtomicBool>>,
    /// The entries that bear on violations which no request explains, in the order of their indexes.
    pub wal: Vec<WalEntry>,
    /// What the lease check must report about the expiries that the linearizability check needed.
    pub(crate) early_expiry: Option<Box<Finding>>,
    /// The members whose final state is not judged, because the records [leave them out](Self::records_without).
    pub(crate) unjudged_members: Names,
    /// The number of client operations at the start of `ops`.
    traffic: usize,
    steps: Vec<RecordedStep<'a>>,
    places: HashMap<OperationId, usize>,
    local_windows: OnceLock<LocalWindows>,
    /// Computed when the preconditions of known bugs first need them.
    pub(crate) effects: OnceLock<Vec<Effect>>,
    pub(crate) earlier: Earlier<'a>,
    /// The keys and leases at the end of a sealed segment, once the linearizability check has derived them.
    pub(crate) end: Option<StartState>,
    /// The state that [`judge`](crate::judge::judge) left for the next segment.
    pub(crate) left: Option<Box<dyn State>>,
}

impl<'a> Run<'a> {
    /// A part of this run's records, with the same assumptions.
    pub(crate) fn part<'p>(&'p self, recorded: &'p Recorded) -> Run<'p> {
        let mut part = Run::of(recorded, self.about.clone());
        part.left_out = self.left_out.clone();
        part.conformance = self.conformance.clone();
        part.earlier = self.earlier.clone();
        part.unjudged_members = self.unjudged_members.clone();
        part
    }

    pub(crate) fn local_windows(&self) -> &LocalWindows {
        self.local_windows.get_or_init(|| LocalWindows::of(self))
    }

    pub fn traffic(&self) -> &[Op<'a>] {
        &self.ops[..self.traffic]
    }

    pub fn op(&self, id: OperationId) -> Option<&Op<'a>> {
        self.place(id).map(|place| &self.ops[place])
    }

    /// When the first request that a finding cites was sent, or else when the finding was observed.
    pub(crate) fn start_of_proof(&self, finding: &Finding) -> u64 {
        let calls = finding.cited().filter_map(|id| Some(self.op(id)?.call));
        calls
            .chain(finding.since)
            .chain(finding.at)
            .min()
            .unwrap_or(0)
    }

    /// The index of an operation in `ops`.
    pub fn place(&self, id: OperationId) -> Option<usize> {
        self.places.get(&id).copied()
    }

    pub fn asked(&self) -> impl Iterator<Item = &'a Asked> + use<'a> {
        let observations = self.recorded.observations.list.iter();
        observations.filter_map(|record| match record {
            ObservationRecord::Asked(asked) => Some(asked),
            _ => None,
        })
    }

    /// The harness's requests for one purpose.
    pub fn asked_for(&self, purpose: Purpose) -> impl Iterator<Item = &'a Asked> + use<'a> {
        self.asked().filter(move |asked| asked.purpose == purpose)
    }

    pub fn processes(&self) -> impl Iterator<Item = &'a ProcessEvent> + use<'a> {
        let observations = self.recorded.observations.list.iter();
        observations.filter_map(|record| match record {
            ObservationRecord::Process(event) => Some(event),
            _ => None,
        })
    }

    /// The changes of members' wall clocks, each with the new offset in milliseconds.
    pub(crate) fn clock_changes(
        &self,
    ) -> impl Iterator<Item = (&'a crate::history::Effect, i64)> + use<'a> {
        let observations = self.recorded.observations.list.iter();
        observations.filter_map(|record| match record {
            ObservationRecord::Effect(change) => match change.effect {
                crate::history::EffectKind::ShiftedClock { offset_ms } => Some((change, offset_ms)),
                _ => None,
            },
            _ => None,
        })
    }

    /// The Status calls in which a member reported itself as the leader.
    pub(crate) fn leaders(&self) -> impl Iterator<Item = &Op<'a>> {
        self.all_ops().filter(|op| {
            matches!(op.response(), Some(Response::Status(status)) if status.leader == status.header.member_id)
        })
    }

    /// The last member that was seen to lead by this time.
    pub(crate) fn leader_at(&self, time: u64) -> Option<&'a str> {
        let earlier = self.leaders().filter(|status| status.call <= time);
        Some(earlier.max_by_key(|status| status.call)?.member)
    }

    pub fn crash_states(&self) -> Option<&'a crate::history::CrashStates> {
        self.recorded
            .observations
            .list
            .iter()
            .rev()
            .find_map(|record| match record {
                ObservationRecord::CrashStates(states) => Some(&**states),
                _ => None,
            })
    }

    pub fn fatal_lines(&self) -> impl Iterator<Item = &'a LogLine> + use<'a> {
        let observations = self.recorded.observations.list.iter();
        observations.filter_map(|record| match record {
            ObservationRecord::FatalLog(line) => Some(line),
            _ => None,
        })
    }

    /// Whether a fatal line is left to the next segment, because only the exit of its process shows whether the plan
    /// caused it.
    pub(crate) fn awaits_exit(&self, line: &LogLine) -> bool {
        const WAIT_NS: u64 = 60_000_000_000;
        let is_exit = |event: &ProcessEvent| {
            event.event != ProcessEventKind::Started
                && event.member == line.member
                && line.pid == Some(event.pid)
        };
        self.boundary()
            .is_some_and(|end| end.revision.is_some() && end.at.saturating_sub(line.at) < WAIT_NS)
            && line.pid.is_some()
            && !self.all_processes().any(is_exit)
    }

    /// Events that concern external clients. Only runs of `gauntlet test` have them.
    pub fn client_events(&self) -> impl Iterator<Item = &'a ClientEvent> + use<'a> {
        let observations = self.recorded.observations.list.iter();
        observations.filter_map(|record| match record {
            ObservationRecord::Client(event) => Some(event),
            _ => None,
        })
    }

    /// The holds of `delay_threads` steps.
    pub fn holds(&self) -> impl Iterator<Item = &'a HeldThread> + use<'a> {
        self.all_holds().filter(|held| !held.function.is_empty())
    }

    /// The holds of `delay_threads` and `arm` steps.
    pub(crate) fn all_holds(&self) -> impl Iterator<Item = &'a HeldThread> + use<'a> {
        let observations = self.recorded.observations.list.iter();
        observations.filter_map(|record| match record {
            ObservationRecord::Held(held) => Some(held),
            _ => None,
        })
    }

    /// The holds that began before a time and ended at most a second before it, the latest first.
    pub fn holds_before(&self, at: u64) -> Vec<&'a HeldThread> {
        let earliest_end = at.saturating_sub(1_000_000_000);
        let mut holds: Vec<_> = self
            .holds()
            .filter(|held| held.at <= at && held.until >= earliest_end)
            .collect();
        holds.sort_by_key(|held| std::cmp::Reverse(held.until));
        holds
    }

    /// Whether the clients are a user's programs rather than the harness's own.
    pub fn has_external_clients(&self) -> bool {
        self.client_events().next().is_some()
    }

    /// Whether the clients' requests are those of a scenario's traffic, and not a hunt's or a user's program's.
    pub(crate) fn has_planned_traffic(&self) -> bool {
        self.about.clients && !self.conformance.is_hunt && !self.has_external_clients()
    }

    /// Whether the run used a cluster that was already running. Others may write to it and restart its members.
    pub fn shares_cluster(&self) -> bool {
        let mut observations = self.recorded.observations.list.iter();
        observations.any(|record| matches!(record, ObservationRecord::OwnRevisions(_)))
    }

    /// The steps of this segment whose expectations were skipped, each with the reason.
    pub fn unchecked_steps(&self) -> BTreeMap<usize, &'a str> {
        let observations = self.recorded.observations.list.iter();
        let steps: BTreeMap<_, _> = observations
            .filter_map(|record| match record {
                ObservationRecord::NotChecked { step, why, .. } => Some((*step, why.as_str())),
                _ => None,
            })
            .collect();
        if steps.is_empty() {
            return released::unchecked_steps(&self.recorded.faults.list, self.segment_start());
        }
        steps
    }

    /// The stale anchors that this segment went on without, each with the reason.
    pub fn stale_anchors(&self) -> BTreeMap<&'a str, &'a str> {
        let observations = self.recorded.observations.list.iter();
        let anchors = observations.filter_map(|record| match record {
            ObservationRecord::Effect(Effect {
                effect: EffectKind::StaleAnchor { anchor, why },
                ..
            }) => Some((anchor.as_str(), why.as_str())),
            _ => None,
        });
        anchors.collect()
    }

    /// When a phase began; the first time if it did so more than once.
    pub fn phase_at(&self, wanted: Phase) -> Option<u64> {
        let mut observations = self.recorded.observations.list.iter();
        observations.find_map(|record| match record {
            ObservationRecord::Phase { at, phase } if *phase == wanted => Some(*at),
            _ => None,
        })
    }

    /// Whether the harness enabled auth, or a client tried to.
    pub fn auth_was_on(&self) -> bool {
        self.all_ops().any(|op| {
            matches!(op.request, Request::Auth(AuthRequest::Enable))
                && (op.client.is_some() || op.class == Class::Ok)
        })
    }
}
