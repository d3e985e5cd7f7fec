//! Events that steps wait for.

use serde::{Deserialize, Serialize};

use super::Target;
use crate::draw::{HOUR, MS, SECOND, Unit};
use crate::fields::Fields;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct When {
    pub event: Event,
    /// Give up after this long, in milliseconds.
    pub within_ms: u64,
}

/// An event that a step can wait for. If its target has several members, only the first is observed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "on", rename_all = "snake_case")]
pub enum Event {
    /// An armed fault has fired at least once since it was last armed.
    Hit {
        fault: String,
    },
    /// A member has logged a line with this text since its process started.
    Log {
        target: Target,
        text: String,
    },
    /// The request of an earlier background step is in flight.
    InFlight {
        /// The action of the background step, for example `defragment`.
        action: String,
        target: Target,
    },
    Leads {
        target: Target,
    },
    /// A member reports another member as its leader.
    Follows {
        target: Target,
    },
    /// Some member reports this revision or a higher one.
    Revision {
        at_least: i64,
    },
    /// Some member reports an alarm of this kind.
    Alarm {
        /// The kind, as etcd calls it: `NOSPACE`, `CORRUPT`.
        kind: String,
    },
    /// The leader has compacted its raft log past the member's position, so the member needs a snapshot to catch up.
    NeedsSnapshot {
        target: Target,
    },
    /// The store's revision has grown by this much since the step began to wait.
    Writes {
        count: u32,
    },
}

impl When {
    /// Reads a step's `when` field, which names one event and how long to wait for it: `when = { hit = "held put",
    /// within = "10 s" }`.
    pub(super) fn read(mut f: Fields<'_, '_>) -> Self {
        let mut found = Vec::new();
        if let Some(fault) = f.optional("hit") {
            found.push(Event::Hit { fault });
        }
        match (f.optional("log"), f.optional_target("of")) {
            (Some(text), Some(target)) => found.push(Event::Log { target, text }),
            (None, None) => {}
            _ => f.problem(r#""log" and "of" go together: a text, and the member that logs it"#),
        }
        match (f.optional("in_flight"), f.optional_target("at")) {
            (Some(action), Some(target)) => found.push(Event::InFlight { action, target }),
            (None, None) => {}
            _ => f.problem(r#""in_flight" and "at" go together: an action, and its target"#),
        }
        found.extend(
            f.optional_target("leads")
                .map(|target| Event::Leads { target }),
        );
        found.extend(
            f.optional_target("follows")
                .map(|target| Event::Follows { target }),
        );
        if f.take("revision").is_some() {
            let bounds = 1..=1_000_000_000;
            let at_least = f.number("revision", "event.at_least", Unit::Count, bounds, 1) as i64;
            found.push(Event::Revision { at_least });
        }
        if f.take("writes").is_some() {
            let count = f.number("writes", "event.count", Unit::Count, 1..=1_000_000, 1) as u32;
            found.push(Event::Writes { count });
        }
        found.extend(f.optional("alarm").map(|kind| Event::Alarm { kind }));
        let behind = f.optional_target("needs_snapshot");
        found.extend(behind.map(|target| Event::NeedsSnapshot { target }));
        let within_ms = f.millis("within", MS..=HOUR, 10 * SECOND);
        if found.len() != 1 {
            f.problem(
                "name one event; allowed: hit, log with of, in_flight with at, leads, follows, \
                 revision, writes, alarm, needs_snapshot",
            );
        }
        f.finish();
        let event = found.pop().unwrap_or(Event::Revision { at_least: 1 });
        Self { event, within_ms }
    }
}
