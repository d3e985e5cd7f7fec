//! Reads each member's applied index after healing, and its final key-values.

use std::collections::BTreeMap;

use crate::history::words::quote;
use crate::history::{
    Asked, Bytes, KeyValue, Outcome, ProcessEventKind, Purpose, RangeRequest, RangeResponse,
    Request, Response, StatusResponse,
};
use crate::model::in_range;
use crate::run::{Roster, Run, error_text};

/// A member's final status, which was the same in the last two rounds of Status requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct SettledMember<'a> {
    pub(super) member: &'a str,
    pub(super) revision: i64,
    pub(super) applied: u64,
    pub(super) observation: u64,
    pub(super) at: u64,
    /// The target version of a downgrade, empty if none is in progress. `None` if the release does not report it.
    pub(super) downgrade_to: Option<&'a str>,
}

#[derive(Debug, Default)]
pub(super) struct StatusRounds<'a> {
    /// The members whose status was the same in the last two rounds of Status requests, grouped by applied index.
    pub(super) groups: BTreeMap<u64, Vec<SettledMember<'a>>>,
    /// The members whose status was still changing or that did not respond to Status, each with the reason.
    pub(super) unsettled: Vec<(&'a str, String)>,
    pub(super) began: u64,
    pub(super) rounds: usize,
}

impl<'a> StatusRounds<'a> {
    /// Reads the last two rounds of Status requests that queried every current member.
    pub(super) fn of(run: &Run<'a>, roster: &Roster<'a>) -> Self {
        let members = roster.members();
        let mut rounds: BTreeMap<u32, BTreeMap<&str, &'a Asked>> = BTreeMap::new();
        for asked in run.asked_for(Purpose::ConvergenceStatus) {
            if members.contains(asked.member.as_str()) {
                let round = rounds.entry(asked.round).or_default();
                let chosen = round.entry(&asked.member).or_insert(asked);
                if asked.outcome.response().is_some() || chosen.outcome.response().is_none() {
                    *chosen = asked;
                }
            }
        }
        rounds.retain(|_, round| round.len() == members.len());
        let mut last = rounds.values().rev();
        let (Some(second), Some(first)) = (last.next(), last.next()) else {
            let why = if rounds.is_empty() {
                "no round of Status requests reached every member"
            } else {
                "only one round of Status requests was recorded; two with equal responses are needed"
            };
            return Self {
                unsettled: members.into_iter().map(|m| (m, why.to_owned())).collect(),
                rounds: rounds.len(),
                ..Self::default()
            };
        };
        let mut quiet = Self {
            began: second.values().map(|asked| asked.at).min().unwrap_or(0),
            rounds: rounds.len(),
            ..Self::default()
        };
        for (&member, &asked) in second {
            let before = first.get(member).and_then(|asked| status(asked));
            let why = match (status(asked), before) {
                (Some(now), Some(before)) if point(now) == point(before) => {
                    let (revision, applied) = point(now);
                    let knows = !now.storage_version.is_empty();
                    quiet
                        .groups
                        .entry(applied)
                        .or_default()
                        .push(SettledMember {
                            member,
                            revision,
                            applied,
                            observation: asked.id,
                            at: asked.until,
                            downgrade_to: knows.then_some(&now.downgrade_to),
                        });
                    continue;
                }
                (Some(now), Some(before)) => {
                    let ((was, at), (is, then)) = (point(before), point(now));
                    format!(
                        "its state was still changing: revision {was} at applied index {at}, then {is} at {then}"
                    )
                }
                (None, _) => format!("its Status failed with {}", error_text(&asked.outcome)),
                (Some(_), None) => {
                    "it responded to the last round of Status but not to the previous one"
                        .to_owned()
                }
            };
            quiet.unsettled.push((member, why));
        }
        quiet
    }

    /// The member's final state, if it was the same in the last two rounds of Status requests.
    pub(super) fn settled(&self, member: &str) -> Option<&SettledMember<'a>> {
        self.groups
            .values()
            .flatten()
            .find(|settled| settled.member == member)
    }

    /// Whether every member's state has stopped changing, and none has applied more entries than this member.
    pub(super) fn is_newest(&self, member: &str) -> bool {
        let newest = self.groups.last_key_value().map(|(_, group)| group);
        self.unsettled.is_empty()
            && newest.is_some_and(|group| group.iter().any(|settled| settled.member == member))
    }

    pub(super) fn together(&self, one: &str, other: &str) -> bool {
        match (self.settled(one), self.settled(other)) {
            (Some(one), Some(other)) => one.applied == other.applied,
            _ => false,
        }
    }
}

fn status(asked: &Asked) -> Option<&StatusResponse> {
    match asked.outcome.response()? {
        Response::Status(status) => Some(status),
        _ => None,
    }
}

fn point(status: &StatusResponse) -> (i64, u64) {
    (status.header.revision, status.raft_applied_index)
}

/// A member's progress, after healing, towards the applied index that the leader had at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CatchUp {
    /// The member had reached the target index by this time.
    Reached {
        at: u64,
        /// The last time at which the member was seen below the target index.
        behind: Option<u64>,
    },
    /// The member was below the target when it was last seen.
    Behind {
        applied: u64,
        target: u64,
        at: u64,
        observation: u64,
    },
    /// There is no evidence of the member's progress.
    Unseen,
}

/// The applied index that every member must reach after healing: the index in the leader's first Status response or, if
/// no leader responded, the highest index in the first round of Status requests.
fn target(run: &Run<'_>) -> Option<u64> {
    let responses = || {
        run.asked_for(Purpose::LivenessCatchUp)
            .filter_map(|asked| Some((asked, status(asked)?)))
    };
    responses()
        .find(|(_, status)| status.leader != 0 && status.leader == status.header.member_id)
        .map(|(_, status)| status.raft_applied_index)
        .or_else(|| {
            let first = responses().map(|(asked, _)| asked.round).min()?;
            responses()
                .filter(|(asked, _)| asked.round == first)
                .map(|(_, status)| status.raft_applied_index)
                .max()
        })
}

/// Determines whether a member caught up after healing. The evidence is its applied index in Status responses, or a
/// successful write, linearizable read or login, for which it must first apply all earlier entries.
pub(super) fn catch_up(run: &Run<'_>, member: &str) -> CatchUp {
    let through_log = run.asked().find(|asked| {
        asked.member == member && asked.outcome.response().is_some() && proves_catch_up(asked)
    });
    let mut reached = through_log.map(|asked| asked.until);
    let mut behind = None;
    let own = run
        .asked_for(Purpose::LivenessCatchUp)
        .filter(|asked| asked.member == member);
    let seen = own.filter_map(|asked| Some((asked, status(asked)?.raft_applied_index)));
    let Some(target) = target(run) else {
        return reached.map_or(CatchUp::Unseen, |at| CatchUp::Reached { at, behind: None });
    };
    for (asked, applied) in seen {
        let (at, observation) = (asked.until, asked.id);
        if applied >= target {
            reached = Some(reached.unwrap_or(u64::MAX).min(at));
            break;
        }
        behind = Some((applied, target, at, observation));
    }
    match (reached, behind) {
        (Some(at), behind) => CatchUp::Reached {
            at,
            behind: behind.map(|(_, _, at, _)| at),
        },
        (None, Some((applied, target, at, observation))) => CatchUp::Behind {
            applied,
            target,
            at,
            observation,
        },
        (None, None) => CatchUp::Unseen,
    }
}

fn proves_catch_up(asked: &Asked) -> bool {
    let after_healing = matches!(
        asked.purpose,
        Purpose::LivenessWrite
            | Purpose::LivenessRead
            | Purpose::AuthLogin
            | Purpose::AuthAllowed
            | Purpose::ConvergenceContent
    );
    after_healing
        && match &asked.request {
            Request::Put(_) | Request::Authenticate { .. } => true,
            Request::Range(range) => !range.serializable,
            _ => false,
        }
}

pub(super) fn last_start(run: &Run<'_>, member: &str) -> u64 {
    let starts = run
        .processes()
        .filter(|event| event.member == member && event.event == ProcessEventKind::Started);
    starts.map(|event| event.at).max().unwrap_or(0)
}

/// One member's final key-values: from a read of all keys or, if the store does not support that, of each prefix.
#[derive(Clone, Debug)]
pub(super) struct FinalRead<'a> {
    pub(super) member: &'a str,
    /// The range requests that read the member's final keys, in order, each with its response's revision. Never empty.
    parts: Vec<(&'a Asked, &'a RangeRequest, i64)>,
    /// The revision of the last read.
    pub(super) revision: i64,
    pub(super) keys: BTreeMap<&'a Bytes, &'a KeyValue>,
}

impl<'a> FinalRead<'a> {
    fn new(member: &'a str) -> Self {
        Self {
            member,
            parts: Vec::new(),
            revision: 0,
            keys: BTreeMap::new(),
        }
    }

    /// Adds a range response to the member's final key-values, replacing earlier reads of the same range.
    fn add(&mut self, asked: &'a Asked, range: &'a RangeRequest, response: &'a RangeResponse) {
        self.parts.retain(|(_, other, _)| {
            (&other.key, &other.range_end) != (&range.key, &range.range_end)
        });
        self.keys
            .retain(|key, _| !in_range(key, &range.key, &range.range_end));
        self.revision = if range.revision > 0 {
            range.revision
        } else {
            response.header.revision
        };
        self.parts.push((asked, range, self.revision));
        self.keys
            .extend(response.kvs.iter().map(|kv| (&kv.key, kv)));
    }

    pub(super) fn covers(&self, key: &Bytes) -> bool {
        let mut parts = self.parts.iter();
        parts.any(|(_, range, _)| in_range(key, &range.key, &range.range_end))
    }

    /// The final read whose range contains `key`, or else the last read.
    pub(super) fn read_of(&self, key: Option<&Bytes>) -> &'a Asked {
        let has_key = |range: &RangeRequest| {
            key.is_some_and(|key| in_range(key, &range.key, &range.range_end))
        };
        let part = self.parts.iter().rfind(|(_, range, _)| has_key(range));
        part.unwrap_or(&self.parts[self.parts.len() - 1]).0
    }

    pub(super) fn began(&self) -> u64 {
        self.parts[0].0.at
    }

    pub(super) fn ended(&self) -> u64 {
        self.read_of(None).until
    }

    pub(super) fn has_same_ranges(&self, other: &Self) -> bool {
        let ranges = |read: &Self| {
            Vec::from_iter(
                read.parts
                    .iter()
                    .map(|&(_, range, _)| (&range.key, &range.range_end)),
            )
        };
        ranges(self) == ranges(other)
    }

    pub(super) fn has_same_revisions(&self, other: &Self) -> bool {
        self.revisions().eq(other.revisions())
    }

    pub(super) fn revisions(&self) -> impl Iterator<Item = i64> {
        self.parts.iter().map(|(.., revision)| *revision)
    }
}

/// Why a member is not judged at the end of a segment.
pub(super) const UNREAD_AT_BOUNDARY: &str = "it could not be read at the end of a segment";

/// The last complete read of all keys, for each member and consistency level.
#[derive(Debug, Default)]
pub(super) struct FinalReads<'a> {
    pub(super) serializable: BTreeMap<&'a str, FinalRead<'a>>,
    pub(super) linearizable: BTreeMap<&'a str, FinalRead<'a>>,
    /// For each member whose final keys were not read with a serializable request, the reason.
    pub(super) missing: BTreeMap<&'a str, String>,
    /// At the end of a sealed segment, when the read began whose revision the members were read at. All reads then count
    /// as serializable, and no member as missing, since the next segment reads it again.
    pub(super) pinned_at: Option<u64>,
}

impl<'a> FinalReads<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.serializable.is_empty() && self.linearizable.is_empty()
    }

    /// On a store without serializable reads, uses each member's final linearizable read in place of a serializable
    /// one.
    pub(super) fn or_linearizable(mut self, run: &Run<'a>) -> Self {
        let mut reads = run.asked_for(Purpose::ConvergenceContent);
        if self.pinned_at.is_none()
            && !reads
                .any(|read| matches!(&read.request, Request::Range(range) if range.serializable))
        {
            self.serializable = std::mem::take(&mut self.linearizable);
            let compared = &self.serializable;
            self.missing
                .retain(|member, _| !compared.contains_key(member));
        }
        self
    }

    /// The members' complete reads at the revision of a segment's boundary.
    fn pinned(run: &Run<'a>, roster: &Roster<'a>) -> Option<Self> {
        let reference = run.boundary_reads(Purpose::Boundary);
        let pinned_at = Some(reference.first()?.0.at);
        let (ranges, members) = (reference.len(), roster.members());
        let mut serializable = BTreeMap::new();
        for (asked, range, response) in reference
            .into_iter()
            .chain(run.boundary_reads(Purpose::ConvergenceContent))
        {
            let member = asked.member.as_str();
            serializable
                .entry(member)
                .or_insert_with(|| FinalRead::new(member))
                .add(asked, range, response);
        }
        serializable.retain(|member, read| members.contains(member) && read.parts.len() == ranges);
        for read in serializable.values_mut() {
            // A retry that failed midway has changed the order.
            read.parts.sort_by_key(|&(_, range, _)| &range.key);
        }
        Some(Self {
            serializable,
            pinned_at,
            ..Self::default()
        })
    }

    pub(super) fn of(run: &Run<'a>, roster: &Roster<'a>) -> Self {
        if let Some(pinned) = Self::pinned(run, roster) {
            return pinned;
        }
        let mut contents = Self::default();
        let members = roster.members();
        for &member in &members {
            contents
                .missing
                .insert(member, "it was not queried".to_owned());
        }
        for asked in run.asked_for(Purpose::ConvergenceContent) {
            let member = asked.member.as_str();
            let Request::Range(range) = &asked.request else {
                continue;
            };
            if !members.contains(member) {
                continue;
            }
            match &asked.outcome {
                Outcome::Ok {
                    response: Response::Range(response),
                } if !response.more && range.is_plain() => {
                    let reads = if range.serializable {
                        contents.missing.remove(member);
                        &mut contents.serializable
                    } else {
                        &mut contents.linearizable
                    };
                    let content = reads
                        .entry(member)
                        .or_insert_with(|| FinalRead::new(member));
                    content.add(asked, range, response);
                }
                outcome if contents.missing.contains_key(member) => {
                    let why = match outcome {
                        Outcome::Ok { .. } => "its response is incomplete".to_owned(),
                        Outcome::Error { .. } => format!("it returned {}", error_text(outcome)),
                    };
                    contents.missing.insert(member, why);
                }
                _ => {}
            }
        }
        contents
    }
}

pub(super) fn describe(kv: Option<&KeyValue>) -> String {
    let Some(kv) = kv else {
        return "nothing".to_owned();
    };
    let lease = if kv.lease == 0 {
        String::new()
    } else {
        format!(", lease {:x}", kv.lease)
    };
    format!(
        "value {} (mod revision {}, created at {}, version {}{lease})",
        quote(&kv.value.to_string()),
        kv.mod_revision,
        kv.create_revision,
        kv.version
    )
}
