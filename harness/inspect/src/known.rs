//! Matches the state of members' files against known bugs.
//!
//! One bug is named only if the files fit no other bug of that release. If a compaction has removed the revision at
//! which the members diverged, and no replay shows it, the bugs that fit are only listed. No bug is suggested if a
//! restore could explain the member's data.

use api::pb::etcdserverpb::alarm_request::AlarmAction;
use api::pb::storagepb::InternalRequest;
use checker::known::{DiskSymptom, writes_with_rejectable_read};
use checker::model::Store;
use checker::verdict::Guarantee;
use datadir::Wal;
use reports::inspection::{Bug, FindingKind, Inspection, Wrong};
use scenarios::bugs::{self, Range};
use semver::Version;
use store::server::strip_reads;

use crate::member::InspectedMember;
use crate::release::Target;
use crate::replay::{self, Operations};
use crate::rights::{Applied, Rights};

/// Adds to `found` the known bug whose symptom matches the members' files. If several bugs of the release or its branch
/// match, lists them all.
pub(crate) fn name(found: &mut Inspection, members: &[InspectedMember], release: Option<&Version>) {
    // Other findings are damage or an operator's action, and no bug is suggested for them.
    let is_suspect = |member: &&InspectedMember| {
        member.has(FindingKind::DataDiffers) || member.has(FindingKind::DatabaseStale)
    };
    let suspects = members.iter().filter(is_suspect);
    let mut defects: Vec<_> = suspects
        .filter_map(|member| Some((member, defect_of(member)?)))
        .collect();
    // A later divergence does not explain the first.
    defects.sort_by_key(|(member, _)| member.diverges_at.unwrap_or(u64::MAX));
    let wrong = defects.first().map(|(_, wrong)| wrong);
    // A restore of some members, or from different backups, makes members differ without any bug.
    let may_be_restore = members
        .iter()
        .any(|member| member.has_restored_data() && !member.conflicts.is_empty());
    // `--force-new-cluster` splits the WALs without any bug.
    let is_forced = found.split
        && members
            .iter()
            .any(|member| member.has(FindingKind::Removed));
    if is_forced || may_be_restore || wrong.is_none() && found.since.is_none() && !found.split {
        return;
    }
    let target = Target::new(release, members.iter().find_map(|member| member.branch));
    // Any lost write looks like this after a compaction, so it does not identify a bug.
    let is_hidden = !found.split && matches!(wrong, Some(Wrong::Behind { .. }));
    let first_symptoms = if found.split {
        vec![DiskSymptom::SplitWal]
    } else if defects
        .first()
        .is_some_and(|(member, _)| member.dropped_entry.is_some())
    {
        vec![DiskSymptom::DroppedEntry]
    } else if is_hidden {
        hidden_symptoms(members)
    } else {
        let entry = found.since.as_ref().and_then(|since| since.entry);
        symptoms(wrong, entry, members)
    };
    if first_symptoms.is_empty() && matches!(wrong, Some(Wrong::Otherwise { .. })) {
        list(found, release);
    }
    let possible = bugs_with(&first_symptoms, target);
    if let [(bug, range)] = possible.as_slice()
        && !is_hidden
    {
        found.bug = Some(Bug {
            name: bug.name(),
            title: bug.title.clone(),
            certain: release.is_some(),
            state: range.state(),
        });
    } else if !possible.is_empty() {
        let names = describe(&possible);
        let hint = match release {
            Some(_) => "",
            None => " --release VERSION limits this list to one release.",
        };
        found
            .missing
            .push(format!("Known bugs that do this: {names}.{hint}"));
    }
    if found.split {
        return;
    }
    for (member, wrong) in defects.iter().skip(1) {
        let others = bugs_with(&symptoms(Some(wrong), None, members), target);
        if !others.is_empty() && !others.iter().any(|bug| possible.contains(bug)) {
            found.missing.push(format!(
                "{} has another defect. Known bugs that do this: {}.",
                member.report.name,
                describe(&others)
            ));
        }
    }
}

fn defect_of(member: &InspectedMember) -> Option<Wrong> {
    let wrong = member.report.wrong.clone()?;
    Some(if member.has_rejected_write {
        Wrong::Otherwise { instead: None }
    } else {
        wrong
    })
}

/// A known bug, with its range of releases that is nearest to the inspected one.
type Candidate = (&'static bugs::Bug, &'static Range);

pub(crate) fn bugs_with(symptoms: &[DiskSymptom], target: Target<'_>) -> Vec<Candidate> {
    bugs::record()
        .iter()
        .filter(|bug| symptoms.iter().any(|symptom| bug.on_disk.contains(symptom)))
        .filter_map(|bug| Some((bug, target.range_of(bug)?)))
        .collect()
}

fn describe(candidates: &[Candidate]) -> String {
    let names = candidates
        .iter()
        .map(|(bug, range)| format!("{} ({})", bug.name(), range.state()));
    names.collect::<Vec<_>>().join(", ")
}

/// The symptoms that a member with too low a revision may have shown before a compaction removed its first difference.
/// A WAL that goes back to the first entry rules out those whose request it does not have.
fn hidden_symptoms(members: &[InspectedMember]) -> Vec<DiskSymptom> {
    let mut symptoms = vec![DiskSymptom::RevisionBehind, DiskSymptom::LostEntry];
    let whole = whole_wal(members);
    let may_have = |test: fn(InternalRequest) -> bool| {
        whole.is_none_or(|wal| {
            let mut entries = wal.entries(1..=wal.last());
            entries.any(|entry| entry.map_or(true, |entry| entry.request().is_some_and(test)))
        })
    };
    if may_have(has_rejectable_read) {
        symptoms.push(DiskSymptom::RejectableRead);
    }
    if may_have(|request| is_by_user(&request)) {
        symptoms.push(DiskSymptom::UserRequest);
    }
    if may_have(|request| lease_of(&request) < 0) {
        symptoms.push(DiskSymptom::NegativeLease);
    }
    symptoms
}

/// The longest WAL that goes back to the first entry.
fn whole_wal(members: &[InspectedMember]) -> Option<&Wal> {
    let wals = members.iter().filter_map(|member| member.wal.as_ref());
    let whole = wals.filter(|wal| wal.first() == 1);
    whole.max_by_key(|wal| wal.last())
}

/// Whether a WAL has a request whose effect permissions decide.
pub(crate) fn has_requests_of_users(members: &[InspectedMember]) -> bool {
    let mut wals = members.iter().filter_map(|member| member.wal.as_ref());
    wals.any(|wal| {
        let mut entries = wal.entries(1..=wal.last()).map_while(Result::ok);
        entries.any(|entry| entry.request().is_some_and(|request| is_by_user(&request)))
    })
}

/// Whether permissions decide the effect of a request.
fn is_by_user(request: &InternalRequest) -> bool {
    let header = request.header.as_ref();
    header.is_some_and(|header| !matches!(header.username.as_str(), "" | "root"))
}

fn has_rejectable_read(request: InternalRequest) -> bool {
    let by_user = is_by_user(&request);
    replay::recorded_form_with_reads(request)
        .is_some_and(|request| writes_with_rejectable_read(&request, by_user))
}

/// Every symptom that fits a member's defect. `entry` is the index at which the members first differ, if it is known.
fn symptoms(
    wrong: Option<&Wrong>,
    entry: Option<u64>,
    members: &[InspectedMember],
) -> Vec<DiskSymptom> {
    let wals = || members.iter().filter_map(|member| member.wal.as_ref());
    let request = |index: u64| wals().find_map(|wal| wal.entry(index).ok()??.request());
    let lost = match wrong {
        Some(Wrong::Lost { entry }) => Some(*entry),
        _ => None,
    };
    let entry = entry.or(lost);
    let first = entry.and_then(request);
    let mut symptoms = Vec::new();
    if first.clone().is_some_and(has_rejectable_read) {
        symptoms.push(DiskSymptom::RejectableRead);
        // The member that served this request had to reject it, so no other bug is needed to explain the difference.
        if entry.and_then(|index| forbids_only_reads(members, index)) == Some(true) {
            return symptoms;
        }
    }
    let may_have_lost = match wrong {
        Some(Wrong::Twice { .. } | Wrong::Again { .. }) => {
            let mut snapshots = wals().flat_map(|wal| &wal.snapshots);
            symptoms.push(if snapshots.any(|record| record.index > 0) {
                DiskSymptom::AppliedTwiceAfterSnapshot
            } else {
                DiskSymptom::AppliedTwice
            });
            return symptoms;
        }
        // Without a faulty member, only a rejectable read suggests a bug at all.
        None if symptoms.is_empty() => return symptoms,
        None | Some(Wrong::Lost { .. }) => true,
        Some(Wrong::Stuck { .. }) => {
            let mut stale = members
                .iter()
                .filter(|member| member.has(FindingKind::DatabaseStale));
            if let Some(member) = stale.next() {
                symptoms.push(if lacks_only_alarm_lists(member) {
                    DiskSymptom::LacksAlarmLists
                } else {
                    DiskSymptom::CannotStart
                });
            }
            false
        }
        Some(Wrong::Behind { .. } | Wrong::Otherwise { .. } | Wrong::Damaged { .. }) => false,
    };
    if may_have_lost {
        symptoms.push(DiskSymptom::LostEntry);
    }
    if first.as_ref().is_some_and(is_by_user) {
        symptoms.push(DiskSymptom::UserRequest);
    }
    if lost
        .and_then(request)
        .is_some_and(|request| lease_of(&request) < 0)
    {
        symptoms.push(DiskSymptom::NegativeLease);
    }
    symptoms
}

/// Whether the member's WAL has all entries from its consistent index to its last snapshot, and they only list alarms.
fn lacks_only_alarm_lists(member: &InspectedMember) -> bool {
    let Some(wal) = &member.wal else {
        return false;
    };
    let snapshot = wal.snapshots.iter().map(|record| record.index).max();
    let is_read = |request: InternalRequest| {
        let alarm = request.alarm;
        alarm.is_some_and(|alarm| alarm.action == AlarmAction::Get as i32)
    };
    (member.meta.consistent_index + 1..=snapshot.unwrap_or(0)).all(|index| {
        let entry = wal.entry(index).ok().flatten();
        entry.and_then(|entry| entry.request()).is_some_and(is_read)
    })
}

/// Whether the user of the transaction at `index` was allowed its writes, but not its reads. `None` if no WAL has all
/// earlier changes of the accounts.
fn forbids_only_reads(members: &[InspectedMember], index: u64) -> Option<bool> {
    let wal = whole_wal(members).filter(|wal| !wal.is_restored())?;
    let request = wal.entry(index).ok()??.request()?;
    let rights = Rights::new(true)?;
    for entry in wal.entries(1..=index) {
        if let Some(change) = entry.ok()?.request().filter(replay::changes_auth) {
            rights.change(&change);
        }
    }
    let mut writes = request.clone();
    strip_reads(writes.txn.as_mut()?);
    let applied = |request| rights.applied(request, &Store::new());
    Some(applied(&request) == Applied::No && applied(&writes) == Applied::Yes)
}

/// The lease that a request revokes or attaches to a key, or 0 if there is none.
fn lease_of(request: &InternalRequest) -> i64 {
    let revoked = request.lease_revoke.as_ref().map(|revoke| revoke.id);
    let bound = Operations::of(request)
        .puts
        .into_iter()
        .map(|put| put.lease);
    revoked.into_iter().chain(bound).min().unwrap_or(0)
}

/// Lists all of the release's known bugs that can make members diverge. Used when the symptom is too general to
/// identify one bug.
fn list(found: &mut Inspection, release: Option<&Version>) {
    let Some(release) = release else {
        let hint = "--release VERSION lists the known bugs of that release that can do this.";
        return found.missing.push(hint.into());
    };
    let can = |bug: &bugs::Bug| {
        bug.severity == bugs::Severity::Data && bug.breaks.contains(&Guarantee::Converges)
    };
    let names: Vec<_> = bugs::of_release(release)
        .into_iter()
        .filter(|(bug, _)| can(bug))
        .map(|(bug, _)| bug.name())
        .collect();
    if !names.is_empty() {
        let list = names.join(", ");
        found
            .missing
            .push(format!("Known bugs of {release} that can do this: {list}."));
    }
}
