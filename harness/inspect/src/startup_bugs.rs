//! Finds what in a member's files triggers a known bug at startup, so that only some releases start on them.
//!
//! The known-bug list has the releases. The conditions are those of etcd's source before each fix.
//!
//! | etcd reports | cause |
//! | --- | --- |
//! | `max entry size limit exceeded` | The WAL ends inside a record, or has a record of 10 MiB or more. |
//! | `tx closed` | The member has yet to install a snapshot from the leader. |
//! | `state.commit N is out of range` | A `*.snap` file is after the WAL's commit index. |
//! | a nil pointer in `PromoteMember` or `UpdateRaftAttributes` | A replayed change names a member removed later. |
//! | a nil pointer in `UserChangePassword` | etcd 3.3 created the user. |
//! | `unmarshal should never fail` | 3.7 replays a request with which 3.5 published a member or the cluster version. |
//!
//! Some releases start, but forget negative lease IDs or permissions when they do. That is reported as a note.

use std::collections::BTreeMap;
use std::path::Path;

use api::pb::authpb::User;
use checker::known::DiskSymptom;
use datadir::{Entry, Error, MemberChange, Membership, SnapFile, Wal, snap_files};
use prost::Message as _;
use reports::inspection::{Answer, FindingKind, bytes};
use scenarios::bugs::{self, Bug, Range};
use semver::Version;

use crate::member::InspectedMember;
use crate::release::Target;
use crate::replay::changes_auth;

/// The size of the smallest WAL record that triggers [`Trigger::LargeRecord`].
const RECORD_LIMIT_BYTES: u64 = 10 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// `decodeRecord` rejects a length over a fixed limit, even that of a partial record.
    LargeRecord,
    /// `decodeRecord` rejects a length beyond the end of the file, with an error that `Repair` does not expect.
    PartialRecord,
    /// `NewServer` installs a `*.snap.db` file, and then reads the consistent index from the database that it closed.
    ReceivedSnapshot,
    /// `NewServer` loads the newest `*.snap` file, even if it is after the WAL's commit index.
    UncommittedSnapshot,
    /// `PromoteMember` and `UpdateRaftAttributes` look a replayed change's member up in the database's member list.
    ChangeOfRemovedMember,
    /// `PromoteMember` skips such a promotion, so the next learner that is replayed is rejected as one too many.
    LearnerAfterSkippedPromotion,
    /// `Apply` decodes every entry as a v3 request.
    V2Request,
    /// `UserChangePassword` assumes that the user has options, which etcd 3.3 did not store.
    PasswordOfOldUser,
    /// The same, but the entry may still be overwritten or rejected.
    PossiblePasswordOfOldUser,
    /// The lessor loads only leases with an ID of 0 or more.
    NegativeLease,
    /// `NewAuthStore` does not fill the cache of permissions.
    AuthEnabled,
}

/// What an affected release does at startup.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// It exits with this error.
    Exits(&'static str),
    /// It exits, or has a wrong Raft configuration.
    MayExit,
    /// It starts, and later requests can make its data diverge.
    MayDiverge,
}

impl Trigger {
    #[cfg(test)]
    pub(crate) const ALL: [Self; 11] = [
        Self::LargeRecord,
        Self::PartialRecord,
        Self::ReceivedSnapshot,
        Self::UncommittedSnapshot,
        Self::ChangeOfRemovedMember,
        Self::LearnerAfterSkippedPromotion,
        Self::V2Request,
        Self::PasswordOfOldUser,
        Self::PossiblePasswordOfOldUser,
        Self::NegativeLease,
        Self::AuthEnabled,
    ];

    pub(crate) fn bugs(self) -> Vec<&'static Bug> {
        let symptom = match self {
            Self::LargeRecord => DiskSymptom::LargeRecord,
            Self::PartialRecord => DiskSymptom::PartialRecord,
            Self::ReceivedSnapshot => DiskSymptom::PendingSnapshot,
            Self::UncommittedSnapshot => DiskSymptom::UncommittedSnapshot,
            Self::ChangeOfRemovedMember => DiskSymptom::ChangeOfRemovedMember,
            Self::LearnerAfterSkippedPromotion => DiskSymptom::LearnerAfterSkippedPromotion,
            Self::V2Request => DiskSymptom::V2Request,
            Self::PasswordOfOldUser | Self::PossiblePasswordOfOldUser => {
                DiskSymptom::PasswordOfOldUser
            }
            Self::NegativeLease => DiskSymptom::NegativeLease,
            Self::AuthEnabled => DiskSymptom::AuthEnabled,
        };
        bugs_with(symptom).collect()
    }

    fn effect(self) -> Effect {
        match self {
            Self::LargeRecord | Self::PartialRecord => {
                Effect::Exits("wal: max entry size limit exceeded")
            }
            Self::ReceivedSnapshot => Effect::Exits("tx closed"),
            Self::ChangeOfRemovedMember | Self::PasswordOfOldUser => {
                Effect::Exits("nil pointer dereference")
            }
            Self::UncommittedSnapshot => Effect::Exits("is out of range"),
            Self::V2Request => Effect::Exits("unmarshal should never fail"),
            Self::LearnerAfterSkippedPromotion | Self::PossiblePasswordOfOldUser => Effect::MayExit,
            Self::NegativeLease | Self::AuthEnabled => Effect::MayDiverge,
        }
    }

    /// A bug that this triggers in the target, with the affected releases.
    fn find_bug(self, target: Target) -> Option<(&'static Bug, &'static Range)> {
        let mut bugs = self.bugs().into_iter();
        bugs.find_map(|bug| Some((bug, target.range_of(bug)?)))
    }
}

pub(crate) fn bugs_with(symptom: DiskSymptom) -> impl Iterator<Item = &'static Bug> {
    let bugs = bugs::record().iter();
    bugs.filter(move |bug| bug.on_disk.contains(&symptom))
}

/// The bug by which an update of a learner's peer URLs marks it as a voter in the member list, but not in Raft.
pub(crate) fn updated_learner_bug() -> &'static Bug {
    let mut bugs = bugs_with(DiskSymptom::UpdatedLearner);
    bugs.next().expect("a built-in bug")
}

/// What etcd reads of a member's files at startup.
pub(crate) struct StartupFiles<'f> {
    pub(crate) wal: &'f Wal,
    pub(crate) snap_dir: &'f Path,
    /// The index of the Raft snapshot after which etcd replays the WAL.
    pub(crate) start: u64,
    /// Whether etcd replaces the database with one that it received from the leader.
    pub(crate) uses_received: bool,
}

/// Predicts what the target's known bugs do with the member's files. `member.membership` must be the database's.
pub(crate) fn check(
    member: &mut InspectedMember,
    files: &StartupFiles<'_>,
    target: Target,
) -> Result<(), Error> {
    let triggers = find_triggers(member, files, target)?;
    for (trigger, cause) in &triggers {
        let Some((bug, range)) = trigger.find_bug(target) else {
            continue;
        };
        let name = bug.name();
        let (etcd_error, starts, verb) = match trigger.effect() {
            Effect::Exits(error) => (error, Answer::No, "does not start"),
            Effect::MayExit => ("", Answer::Unknown, "may fail"),
            Effect::MayDiverge if !target.is_within(range) => continue,
            Effect::MayDiverge => {
                member.note(format!(
                    "{cause}, so do not start it with etcd {range} ({name}: {})",
                    bug.title
                ));
                continue;
            }
        };
        let text = format!("{cause}, so it {verb} on etcd {range} ({name})");
        if !target.is_within(range) {
            member.doubt(format_args!("{text}. Pass --release VERSION"));
            member.starts(Answer::Unknown);
            continue;
        }
        // Another release would start on a damaged WAL, but without the writes that it has lost.
        let mut wal_damage = [FindingKind::WalDamaged, FindingKind::WalTruncated].into_iter();
        let kind = wal_damage.find(|kind| member.has(*kind));
        if kind.is_none() {
            let fixed = first_unaffected(range, &triggers);
            member.needed_release = member.needed_release.take().max(fixed);
        }
        member
            .find(kind.unwrap_or(FindingKind::WrongRelease), text, etcd_error)
            .starts(starts);
    }
    Ok(())
}

/// The first release after `range` that none of the triggers affects. `None` if a bug is not fixed yet.
fn first_unaffected(range: &Range, triggers: &[(Trigger, String)]) -> Option<Version> {
    let mut release = range.to.clone()?;
    while let Some((_, range)) = triggers
        .iter()
        .find_map(|(trigger, _)| trigger.find_bug(Target::Release(&release)))
    {
        release = range.to.clone()?;
    }
    Some(release)
}

/// Each trigger that the files have, with a clause that describes it.
fn find_triggers(
    member: &InspectedMember,
    files: &StartupFiles<'_>,
    target: Target,
) -> Result<Vec<(Trigger, String)>, Error> {
    let wal = files.wal;
    let mut triggers = Vec::new();
    let mut add = |trigger, cause: &str| triggers.push((trigger, cause.to_owned()));

    let largest = wal.largest_record.max(wal.invalid_record_bytes);
    if largest >= RECORD_LIMIT_BYTES {
        let cause = format!("its WAL has a record with a length of {}", bytes(largest));
        add(Trigger::LargeRecord, &cause);
    }
    if wal.is_invalid_record_cut_off {
        add(Trigger::PartialRecord, "its WAL file ends inside a record");
    }
    if files.uses_received {
        let cause = "it has yet to install a snapshot that it received from the leader";
        add(Trigger::ReceivedSnapshot, cause);
    }
    let mut snaps = snap_files(files.snap_dir).into_iter();
    let newest = snaps.find_map(|path| SnapFile::open(&path).ok());
    if newest.is_some_and(|snap| snap.record.index > wal.commit) {
        let cause = "its newest *.snap file is after its WAL's commit index";
        add(Trigger::UncommittedSnapshot, cause);
    }

    let applied = files.start.saturating_add(1)..=member.meta.consistent_index;
    let replayed = wal.changes.iter();
    let replayed = replayed.filter(|change| applied.contains(&change.index));
    let changes: Vec<_> = replayed.filter_map(Entry::member_change).collect();
    if member.store.is_some() && changes_removed_member(&changes, &member.membership) {
        let cause = "its WAL promotes or updates a member that has been removed since";
        add(Trigger::ChangeOfRemovedMember, cause);
    }
    if member.store.is_some() && adds_learner_after_skip(&changes, &member.membership) {
        let cause = "its WAL adds a learner between another member's promotion and its removal";
        add(Trigger::LearnerAfterSkippedPromotion, cause);
    }

    // A member that wrote files of 3.7 got past these requests, so only a named release can fail on them.
    if matches!(target, Target::Release(_)) && Trigger::V2Request.find_bug(target).is_some() {
        for entry in wal.entries(files.start.saturating_add(1)..=wal.last()) {
            if entry?.is_v2_request() {
                let cause = "its WAL has a request of etcd 3.5 or earlier after its last snapshot";
                add(Trigger::V2Request, cause);
                break;
            }
        }
    }
    if let Some(trigger) = find_password_change(member, wal)? {
        let cause = "it has yet to change the password of a user that etcd 3.3 or earlier created";
        add(trigger, cause);
    }
    let leases = member.store.iter().flat_map(|store| store.leases());
    if leases.flatten().any(|id| id < 0) {
        add(Trigger::NegativeLease, "it has a lease with a negative ID");
    }
    if member.meta.auth {
        add(Trigger::AuthEnabled, "it has auth enabled");
    }
    Ok(triggers)
}

/// Finds an unapplied change of the password of a user without options.
fn find_password_change(member: &InspectedMember, wal: &Wal) -> Result<Option<Trigger>, Error> {
    let Some(store) = &member.store else {
        return Ok(None);
    };
    let mut users = BTreeMap::new();
    for row in store.database.rows("authUsers")? {
        let user = User::decode(row?.value()).unwrap_or_default();
        users.insert(user.name.clone(), user);
    }
    if users.values().all(|user| user.options.is_some()) {
        return Ok(None);
    }
    let user = |name: &str| users.get(name.as_bytes());
    let mut are_accounts_current = true;
    for entry in wal.entries(member.meta.consistent_index.saturating_add(1)..=wal.last()) {
        let entry = entry?;
        let Some(request) = entry.request() else {
            continue;
        };
        let change = request.auth_user_change_password.as_ref();
        let changed = change.and_then(|change| user(&change.name));
        if changed.is_none_or(|changed| changed.options.is_some()) {
            are_accounts_current &= !changes_auth(&request);
            continue;
        }
        let sender = request.header.and_then(|header| user(&header.username));
        let is_root = sender.is_some_and(|sender| sender.roles.iter().any(|role| role == "root"));
        if are_accounts_current && member.meta.auth && !is_root {
            continue;
        }
        let will_commit =
            entry.index <= member.committed_in(wal) || member.membership.voters().count() == 1;
        return Ok(Some(if are_accounts_current && will_commit {
            Trigger::PasswordOfOldUser
        } else {
            Trigger::PossiblePasswordOfOldUser
        }));
    }
    Ok(None)
}

fn changes_removed_member(changes: &[(MemberChange, u64)], stored: &Membership) -> bool {
    changes.iter().any(|(change, id)| {
        matches!(change, MemberChange::Promote | MemberChange::Update)
            && stored.removed.contains(id)
    })
}

fn adds_learner_after_skip(changes: &[(MemberChange, u64)], stored: &Membership) -> bool {
    let mut skipped = None;
    for &(change, id) in changes {
        match change {
            MemberChange::Promote if stored.removed.contains(&id) => skipped = skipped.or(Some(id)),
            MemberChange::Remove if skipped == Some(id) => skipped = None,
            // The rejection is harmless if that learner has been removed too.
            MemberChange::AddLearner if skipped.is_some() && stored.peers.contains_key(&id) => {
                return true;
            }
            _ => {}
        }
    }
    false
}
