//! The parts of the API in which a store claims to respond exactly as etcd does.

use serde::{Deserialize, Serialize};

/// A part of the API with details that a compatible store may implement differently without harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ApiArea {
    /// Cluster IDs, member IDs, terms, and the revisions of calls other than KV's.
    Headers,
    /// Status, hashes, snapshots and downgrades.
    Status,
    /// Member lists, and the errors of membership changes.
    Members,
    /// Alarm lists, and "no space" errors.
    Alarms,
    /// Lists of users and roles, and auth errors.
    Accounts,
    /// The fields of lease responses.
    Leases,
    /// Which invalid requests are rejected, and with which error.
    Errors,
    /// The fields of watch messages.
    Watches,
}

impl ApiArea {
    pub const ALL: &[Self] = &[
        Self::Headers,
        Self::Status,
        Self::Members,
        Self::Alarms,
        Self::Accounts,
        Self::Leases,
        Self::Errors,
        Self::Watches,
    ];
}

/// What the checks may assume about a store beyond the API's guarantees. The default is nothing.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Conformance {
    pub areas: Vec<ApiArea>,
    /// The version with which members first start; empty if the store is not etcd.
    /// [`About::releases`](super::About::releases) has later ones.
    pub release: String,
    /// The flags that the plan passes to every member, besides gauntlet's own.
    pub flags: Vec<String>,
    /// The flags that follow [`Self::flags`] on single members, by member name.
    pub member_flags: std::collections::BTreeMap<String, Vec<String>>,
    /// Whether a user's command or environment may configure the members beyond [`Self::flags`].
    pub has_own_command: bool,
    /// Whether the history has every watch's creation response, watch ID and cancel request. Imported histories and old
    /// run directories do not.
    pub records_watch_protocol: bool,
    /// The minor version of the run directory's format, if the run was read from one.
    #[doc(hidden)]
    pub format_minor: Option<u32>,
}

impl Conformance {
    /// Conformance in every area.
    pub fn full() -> Self {
        Self {
            areas: ApiArea::ALL.to_vec(),
            ..Self::default()
        }
    }

    pub fn covers(&self, area: ApiArea) -> bool {
        self.areas.contains(&area)
    }
}
