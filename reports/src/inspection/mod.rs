//! Renders the inspection of members' files, for terminals and pages.

mod counters;
mod diagnosis;
mod page;
mod summary;
mod terminal;
mod usage;

use serde::Serialize;

pub use self::counters::Counters;
pub use self::diagnosis::{
    Advice, AdviceKind, AdviceStep, Answer, Answers, Coverage, Finding, FindingKind, InputKind,
};
pub use self::usage::{Usage, UsageRow, bytes};

/// The result of inspecting members' files.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Inspection {
    pub build: String,
    pub verdict: Verdict,
    /// Set if running members were queried and no files were read.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub running: bool,
    pub members: Vec<Member>,
    /// The number of members that were compared with a replay of the WAL.
    pub replayed: usize,
    /// The first revision at which members diverge.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Since>,
    /// The known bug whose symptoms match.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bug: Option<Bug>,
    /// The WALs disagree on committed entries: acknowledged entries were replaced, and no member has them all.
    pub split: bool,
    /// Set if the inspected members are not a quorum of their cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left: Option<Left>,
    /// Keys that differ, with their values by member.
    pub keys: Vec<Key>,
    /// The total number of differing keys, and the number of keys that the cluster should have.
    pub keys_differ: usize,
    pub keys_all: usize,
    /// Questions that the inspected files cannot settle, each naming the additional input that would.
    pub missing: Vec<String>,
    /// The recommended actions, in order.
    pub advice: Vec<Advice>,
    pub coverage: Coverage,
    /// A breakdown of the database space of the most up-to-date member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage: Option<Usage>,
    /// Files that were skipped because they are not etcd's or were passed twice, one sentence for each reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<String>,
}

/// How to recover a cluster that has lost its quorum.
#[derive(Clone, Debug, Serialize)]
pub struct Left {
    /// The number of voting members in the cluster.
    pub of: usize,
    /// The member with the newest entries.
    pub newest: String,
    pub term: u64,
    pub entry: u64,
    /// The first entry that a start with `--force-new-cluster` drops.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drops: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Same,
    Differ,
    /// The members agree, but one is not fully readable or will not start.
    Damaged,
    #[default]
    Unknown,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Member {
    pub name: String,
    /// The cluster version stored in the member's database.
    pub release: String,
    pub revision: i64,
    /// The hash that `etcdctl endpoint hashkv` would return.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash: Option<u32>,
    /// The consistent index stored in the member's database.
    pub noted: u64,
    /// The index of the last WAL entry, or 0 if there is none.
    pub last_entry: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wrong: Option<Wrong>,
    /// Harmless anomalies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    pub input: InputKind,
    /// The member's `--name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_name: Option<String>,
    /// The member ID and the cluster ID in hexadecimal, as etcdctl prints them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The size of the database in bytes, and the part of it that is in use.
    pub size: u64,
    pub size_in_use: u64,
    /// The active alarms: `NOSPACE` or `CORRUPT`.
    pub alarms: Vec<String>,
    pub answers: Answers,
    /// All problems of the member. `wrong` summarises the most serious, unless there are only alarms.
    pub findings: Vec<Finding>,
    /// The files that were read, such as `member/snap/db` and `2 WAL files (entries 70 to 312)`.
    pub files: Vec<String>,
    pub counters: Counters,
}

/// A defect in a member's data.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum Wrong {
    /// The database has the writes of entries after its consistent index, so a restart will apply them again.
    Twice {
        from: u64,
        to: u64,
        becomes: i64,
        instead: i64,
    },
    /// From this revision on, the member has the writes of earlier entries than a replay, as if it applied them again.
    Again {
        from: u64,
        revision: i64,
        instead: i64,
    },
    /// The member's revision is too low by `by`. The divergence began at or before revision `compacted`, so the entry
    /// that caused it cannot be identified.
    Behind {
        by: i64,
        compacted: i64,
    },
    /// The consistent index covers an entry whose writes are missing.
    Lost {
        entry: u64,
    },
    /// The member's data differs from a replay of the WAL, but not in a way that another variant describes.
    Otherwise {
        /// The revision that replaying the WAL yields, if known.
        #[serde(skip_serializing_if = "Option::is_none")]
        instead: Option<i64>,
    },
    Damaged {
        why: String,
    },
    /// The member will not start.
    Stuck {
        why: String,
    },
}

#[derive(Clone, Debug, Serialize)]
pub struct Since {
    pub revision: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entry: Option<u64>,
    /// The request in the WAL entry at which members diverge, and the user who sent it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Bug {
    pub name: String,
    pub title: String,
    /// Whether the exact release is known to have the bug, rather than only its branch.
    pub certain: bool,
    pub state: String,
}

/// A key that differs between members. Each list has one element per member, which is `None` if that member lacks the
/// key.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Key {
    pub key: String,
    /// The kind, namespace and name of a Kubernetes object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
    /// Up to 200 characters of the value. Secrets are redacted.
    pub values: Vec<Option<String>>,
    /// The key's size, revision and version on each member, with a letter that is the same for equal values.
    pub summaries: Vec<Option<String>>,
    /// One line of the value around the first difference. Secrets are redacted.
    #[serde(skip)]
    pub excerpts: Vec<Option<String>>,
}

impl Inspection {
    /// Replaces the values of the differing keys. A member that lacks a key still has none.
    pub fn hide_values(&mut self) {
        for value in self
            .keys
            .iter_mut()
            .flat_map(|key| &mut key.values)
            .flatten()
        {
            *value = "<hidden>".into();
        }
    }
}

/// The optional details to show besides the summary.
#[derive(Clone, Copy, Debug, Default)]
pub struct View {
    /// Whether to list every differing key, Kubernetes kind and namespace, instead of only the first few.
    pub all_keys: bool,
    /// Whether to show the values of keys. Kubernetes Secrets are never shown.
    pub values: bool,
}
