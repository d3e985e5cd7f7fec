//! A recorded run, as every check and report looks at it.
//!
//! A run directory is [read once](Recorded::read), and its requests are [paired](Run::of) with their
//! answers once. The replay that confirms an order pairs for itself, so that a mistake here shows:
//! [`linearizable::verify`](crate::linearizable::verify).

mod class;
mod exhaustion;
mod op;
mod pairing;
mod recorded;
mod roster;
mod swaps;
mod until;
mod watch;

pub(crate) use class::rule_of;
pub use class::{Class, class_of, error_text, is_last_word};
pub use op::{Op, OperationId};
pub use pairing::Oddities;
pub(crate) use pairing::Paired;
pub use recorded::{Recorded, Records};
pub use roster::Roster;
pub use watch::Watch;

use hashbrown::HashMap;

use crate::history::{
    Asked, AuthRequest, LogLine, ObservationRecord, Phase, ProcessEvent, Purpose, Request,
};
use crate::known::MemberRelease;
use crate::linearizable::LeftOut;

/// What the records do not say: of the store, and of what was planned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct About {
    /// It may compact by itself (`--auto-compaction-retention`).
    pub foreign_compactions: bool,
    /// How many bytes a member's database may have (`--quota-backend-bytes`), where that is bounded.
    pub quota: Option<i64>,
    /// Its election timeout in seconds, rounded up: a new leader gives every lease that much more time.
    pub election_seconds: u64,
    /// It has no HashKV: members are compared by revision and content.
    pub no_hashes: bool,
    /// How many steps the plan has: no guarantee holds unless `faults.jsonl` says that each was done.
    pub steps: usize,
    /// The steps, counted from 0, that further rounds begin with. None has to begin; of those that do, most
    /// have to be whole.
    pub rounds: Vec<usize>,
    /// The steps that flip bits of what members read.
    pub flips: Vec<usize>,
    /// The steps whose armed faults delay no thread, because they only skip or count calls.
    pub undelaying: Vec<usize>,
    /// The plan has clients: no guarantee holds unless one of them was answered.
    pub clients: bool,
    /// No step of the plan disturbs anybody: nothing had to be healed.
    pub undisturbed: bool,
    /// Key-values lack fields, which are 0 then: the store does not report them, or another tool recorded them.
    pub partial: bool,
    /// Its members serve clients by TLS.
    pub tls: bool,
    /// The release of each member process, in order of time. Empty if all members run one release throughout.
    pub releases: Vec<MemberRelease>,
}

/// A run: its records, and its requests with their answers.
#[derive(Debug)]
pub struct Run<'a> {
    pub recorded: &'a Recorded,
    /// What they do not say.
    pub about: About,
    /// Every request of clients and harness: first the history's, then the observations', each in
    /// the order of its stream.
    pub ops: Vec<Op<'a>>,
    pub watches: Vec<Watch<'a>>,
    /// What in the history cannot be.
    pub oddities: Oddities,
    /// Answers that fit no order of all: once linearizability is judged, no other check takes them
    /// for facts.
    pub left_out: LeftOut,
    /// How many of the operations are clients'.
    traffic: usize,
    places: HashMap<OperationId, usize>,
}

impl<'a> Run<'a> {
    pub fn traffic(&self) -> &[Op<'a>] {
        &self.ops[..self.traffic]
    }

    /// An operation by its number.
    pub fn op(&self, id: OperationId) -> Option<&Op<'a>> {
        self.place(id).map(|place| &self.ops[place])
    }

    /// Where an operation stands among all.
    pub fn place(&self, id: OperationId) -> Option<usize> {
        self.places.get(&id).copied()
    }

    /// Everything the harness asked, in order.
    pub fn asked(&self) -> impl Iterator<Item = &'a Asked> + use<'a> {
        let observations = self.recorded.observations.list.iter();
        observations.filter_map(|record| match record {
            ObservationRecord::Asked(asked) => Some(asked),
            _ => None,
        })
    }

    /// What the harness asked for one purpose.
    pub fn asked_for(&self, purpose: Purpose) -> impl Iterator<Item = &'a Asked> + use<'a> {
        self.asked().filter(move |asked| asked.purpose == purpose)
    }

    /// Starts and ends of members' processes.
    pub fn processes(&self) -> impl Iterator<Item = &'a ProcessEvent> + use<'a> {
        let observations = self.recorded.observations.list.iter();
        observations.filter_map(|record| match record {
            ObservationRecord::Process(event) => Some(event),
            _ => None,
        })
    }

    /// Lines of members' logs that say fatal or panic.
    pub fn fatal_lines(&self) -> impl Iterator<Item = &'a LogLine> + use<'a> {
        let observations = self.recorded.observations.list.iter();
        observations.filter_map(|record| match record {
            ObservationRecord::FatalLog(line) => Some(line),
            _ => None,
        })
    }

    /// When a phase began; the first time if it did so more than once.
    pub fn phase_at(&self, wanted: Phase) -> Option<u64> {
        let mut observations = self.recorded.observations.list.iter();
        observations.find_map(|record| match record {
            ObservationRecord::Phase { at, phase } if *phase == wanted => Some(*at),
            _ => None,
        })
    }

    /// Whether auth was switched on, or a client tried to.
    pub fn auth_was_on(&self) -> bool {
        self.ops.iter().any(|op| {
            matches!(op.request, Request::Auth(AuthRequest::Enable))
                && (op.client.is_some() || op.class == Class::Ok)
        })
    }
}
