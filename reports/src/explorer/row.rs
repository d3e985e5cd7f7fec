//! One entry of the explorer, whatever its source.

use std::borrow::Cow;
use std::hash::{Hash, Hasher};

use checker::history::{Bytes, KeyValue};
use checker::run::OperationId;
use serde::Serialize;

use crate::imported::order::Placement;

/// The maximum number of key-values kept of one response or watch message.
const VERSIONS_MAX: usize = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    Request,
    /// One of the harness's own requests.
    Harness,
    /// Consecutive requests of a client that the size limit excluded.
    Merged,
    Watch,
    Log,
    Fault,
    Raft,
    Finding,
}

/// Identifies a row in links. A request has the number of its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub(super) struct RowId(pub(super) Kind, pub(super) u64);

impl RowId {
    pub(super) fn request(number: u64) -> Self {
        Self(Kind::Request, number)
    }

    /// `None` unless the row is a request.
    pub(super) fn operation(self) -> Option<OperationId> {
        match self.0 {
            Kind::Request => Some(OperationId::History(self.1)),
            Kind::Harness => Some(OperationId::Observation(self.1)),
            _ => None,
        }
    }
}

impl From<OperationId> for RowId {
    fn from(id: OperationId) -> Self {
        match id {
            OperationId::History(number) => Self::request(number),
            OperationId::Observation(number) => Self(Kind::Harness, number),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    Normal,
    /// A request that did not succeed, or a logged warning.
    Warning,
    /// A violation, a crash, a logged error or a divergent Raft entry.
    Error,
}

#[derive(Clone, Debug)]
pub(super) struct Row<'a> {
    pub(super) id: RowId,
    pub(super) at: u64,
    /// `None` if no end was recorded.
    pub(super) until: Option<u64>,
    /// The members' names, separated by spaces.
    pub(super) members: Cow<'a, str>,
    pub(super) client: Option<u32>,
    pub(super) severity: Severity,
    pub(super) text: String,
    /// The response, or whatever else follows the text, such as a log line's fields.
    pub(super) result: String,
    /// The revision in the response's header.
    pub(super) revision: Option<i64>,
    /// For a watch and its messages, the number of the request that created the watch.
    pub(super) watch: Option<u64>,
    pub(super) tags: Vec<Tag>,
    pub(super) versions: Vec<(Role, Version<'a>)>,
    pub(super) extra: Option<Box<Extra>>,
}

/// Something that a row refers to, and that a filter can select.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Tag {
    Key(String),
    /// The first key and the exclusive end, as in a request.
    Range(String, String),
    Revision(i64),
    /// A lease ID in hexadecimal.
    Lease(String),
}

/// The fields that few rows have.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Extra {
    /// The label of the row's mark on the timeline.
    pub(super) mark: Option<String>,
    /// Further lines for the details pane.
    pub(super) notes: Vec<String>,
    /// Whether the record has no time, so that the row's time only gives it a place in the list.
    pub(super) untimed: bool,
    pub(super) cites: Vec<RowId>,
    pub(super) expected: Vec<Expected>,
    /// The cited responses that are known to be wrong.
    pub(super) wrong: Vec<RowId>,
    /// Further responses that break the finding's rule.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) repeats: Vec<RowId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) placement: Option<Placement>,
}

/// What a finding expected in place of a response.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Expected {
    pub(super) of: RowId,
    pub(super) text: String,
    /// The same request on a member that the finding does not blame.
    pub(super) peer: Option<RowId>,
}

/// How a message shows a version of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Read,
    Previous,
    Event,
    /// The member acknowledged the write.
    Written,
}

/// The state of a key at one mod revision. Fields that the message does not show are 0 or `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Version<'a> {
    pub(super) modified: i64,
    pub(super) key: &'a Bytes,
    pub(super) value: Option<&'a Bytes>,
    pub(super) created: i64,
    /// The number of puts since the key was created, or −1 for a deletion.
    pub(super) version: i64,
    pub(super) lease: i64,
}

impl<'a> Version<'a> {
    pub(super) fn of(kv: &'a KeyValue) -> Self {
        Self {
            modified: kv.mod_revision,
            key: &kv.key,
            value: Some(&kv.value),
            created: kv.create_revision,
            version: kv.version,
            lease: kv.lease,
        }
    }

    pub(super) fn deleted(key: &'a Bytes, modified: i64) -> Self {
        Self {
            modified,
            key,
            value: None,
            created: 0,
            version: -1,
            lease: 0,
        }
    }
}

/// Skips the value, which can be large and almost never differs for one key and revision.
impl Hash for Version<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_i64(self.modified);
        state.write(self.key.as_slice());
    }
}

impl<'a> Row<'a> {
    pub(super) fn new(id: RowId, at: u64, members: impl Into<Cow<'a, str>>, text: String) -> Self {
        Self {
            id,
            at,
            until: Some(at),
            members: members.into(),
            client: None,
            severity: Severity::Normal,
            text,
            result: String::new(),
            revision: None,
            watch: None,
            tags: Vec::new(),
            versions: Vec::new(),
            extra: None,
        }
    }

    pub(super) fn extra(&mut self) -> &mut Extra {
        self.extra.get_or_insert_default()
    }

    pub(super) fn cites(&self) -> &[RowId] {
        self.extra.as_ref().map_or(&[], |extra| &extra.cites)
    }

    pub(super) fn truncate_versions(&mut self) {
        let total = self.versions.len();
        if total > VERSIONS_MAX {
            self.versions.truncate(VERSIONS_MAX);
            self.versions.shrink_to_fit();
            let note =
                format!("The report has the first {VERSIONS_MAX} of its {total} key-values.");
            self.extra().notes.push(note);
        }
    }

    /// An estimate of the row's size in the page, in bytes before compression.
    pub(super) fn size(&self) -> usize {
        let extra = self.extra.as_ref().map_or(0, |extra| {
            extra.notes.iter().map(String::len).sum::<usize>()
                + extra.placement.as_ref().map_or(0, Placement::size)
        });
        self.text.len() + self.result.len() + extra + 32 * (self.tags.len() + self.versions.len())
    }
}

/// Truncates text to `chars` characters, and notes the omitted length. The page escapes control characters.
pub(super) fn truncate(mut text: String, chars: usize) -> String {
    if text.len() > chars
        && let Some((end, _)) = text.char_indices().nth(chars)
    {
        text = format!("{}…(+{} bytes)", &text[..end], text.len() - end);
    }
    text
}
