//! Disk faults: data loss and failing operations under members' data directories.

use failpoints::disk::{Effect, Metadata, Op, Rule, Survival};
use serde::{Deserialize, Serialize};

use super::Target;
use crate::draw::{HOUR, MS, Unit};
use crate::field::Field;
use crate::fields::Fields;

/// Reads `disk`, which gives members simulated disks: `"strict"`, `"ordered"`, or `true` for `"ordered"`.
pub(crate) fn read_disk(field: &Field<'_>) -> Option<Metadata> {
    match field.text() {
        Some(_) => field.word("form of disk", &MODELS),
        None => field.boolean()?.then_some(Metadata::Ordered),
    }
}

const SURVIVALS: [(&str, Survival); 3] = [
    ("synced-only", Survival::SyncedOnly),
    ("torn", Survival::Torn),
    ("subset", Survival::Subset),
];

const OPERATIONS: [(&str, Op); 4] = [
    ("read", Op::Read),
    ("write", Op::Write),
    ("fsync", Op::Fsync),
    ("name", Op::Name),
];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PowerLoss {
    pub target: Target,
    pub survival: Survival,
    /// Seeds the choice of which unsynced data survives.
    #[serde(with = "failpoints::decimal")]
    pub seed: u64,
}

pub(crate) const MODELS: [(&str, Metadata); 2] =
    [("ordered", Metadata::Ordered), ("strict", Metadata::Strict)];

impl PowerLoss {
    pub(super) fn read(f: &mut Fields<'_, '_>) -> Self {
        let target = f.target();
        let survival = f.pick("survival", "survival", &SURVIVALS);
        let seed = match survival {
            Survival::SyncedOnly => 0,
            _ => f.draft.sub_seed(),
        };
        Self {
            target,
            survival,
            seed,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordPart {
    Data,
    Length,
}

impl RecordPart {
    pub(super) const ALL: [(&str, Self); 2] = [("data", Self::Data), ("length", Self::Length)];
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DiskFault {
    /// The name by which other steps refer to the fault.
    pub fault: String,
    pub target: Target,
    #[serde(flatten)]
    pub rule: Rule,
    /// Whether the run can pass even if the fault never fires.
    #[serde(default)]
    pub optional: bool,
}

impl DiskFault {
    pub(super) fn read(f: &mut Fields<'_, '_>) -> Self {
        let paths = f.optional("paths").unwrap_or_else(|| "*".into());
        super::damage::reject_outside(f, "paths", &paths);
        let fault = Self {
            target: f.target(),
            fault: f.string("fault"),
            rule: Rule {
                paths,
                hit: f.count("hit", 1..=1_000_000, 1),
                times: f.count("times", 0..=1_000_000, 0),
                kind: effect(f),
            },
            optional: f.boolean("optional", false),
        };
        if matches!(fault.rule.kind, Effect::BitFlip { .. }) {
            for name in ["hit", "times"] {
                f.warn_ignored(
                    name,
                    "this is ignored, since every read sees the flipped bits",
                );
            }
        }
        fault
    }
}

/// The kinds of disk fault by their names in scenario files, each with its own fields.
const EFFECTS: [(&str, &[&str]); 4] = [
    ("eio", &["op"]),
    ("enospc", &["bytes"]),
    ("slow_fsync", &["for"]),
    ("bit_flip", &["every"]),
];

fn effect(f: &mut Fields<'_, '_>) -> Effect {
    match f.kind("kind", &EFFECTS) {
        Some("enospc") => {
            let (why, bounds) = ("how much space there is", 0..=1 << 40);
            let bytes = f.number("bytes", "kind.bytes", Unit::Count, bounds, why);
            Effect::Enospc { bytes }
        }
        Some("slow_fsync") => {
            let why = "how long a sync takes";
            let for_ms = f.number("for", "kind.for_ms", Unit::Millis, MS..=HOUR, why);
            Effect::SlowFsync { for_ms }
        }
        Some("bit_flip") => Effect::BitFlip {
            every: f.number("every", "kind.every", Unit::Count, 1..=1 << 40, 4096),
            seed: f.draft.sub_seed(),
        },
        _ => {
            let op = f
                .take("op")
                .and_then(|field| field.word("operation", &OPERATIONS));
            Effect::Eio {
                op: op.unwrap_or(Op::Fsync),
            }
        }
    }
}
