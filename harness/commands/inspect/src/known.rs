//! Matches the state of members' files against known bugs.

use api::pb::storagepb::InternalRequest;
use checker::known::{DiskSymptom, writes_with_rejectable_read};
use checker::verdict::Guarantee;
use reports::inspection::{Bug, FindingKind, Inspection, Wrong};
use scenarios::bugs;
use semver::Version;

use crate::member::InspectedMember;
use crate::release::Target;
use crate::replay::{self, Operations};

/// Adds to `found` the known bug whose symptom matches the members' files. If several bugs of the release or its branch
/// match, lists them all.
pub(crate) fn name(found: &mut Inspection, members: &[InspectedMember], release: Option<&Version>) {
    // Other findings are damage or an operator's action, and no bug is suggested for them.
    let is_suspect = |member: &&InspectedMember| {
        member.has(FindingKind::DataDiffers) || member.has(FindingKind::DatabaseStale)
    };
    let suspects = members.iter().filter(is_suspect);
    let defects = suspects.filter_map(|member| Some((member, member.report.wrong.clone()?)));
    // A later divergence does not explain the first.
    let first = defects.min_by_key(|(member, _)| member.diverges_at.unwrap_or(u64::MAX));
    let wrong = first.map(|(member, wrong)| {
        if member.has_rejected_write {
            Wrong::Otherwise { instead: None }
        } else {
            wrong
        }
    });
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
    let Some(symptom) = symptom(found, wrong.as_ref(), members) else {
        if matches!(wrong, Some(Wrong::Otherwise { .. })) {
            list(found, release);
        }
        return;
    };
    let target = Target::new(release, members.iter().find_map(|member| member.branch));
    // Any lost write looks like this after a compaction, so it does not identify a bug.
    let is_hidden = symptom == DiskSymptom::RevisionBehind;
    let symptoms = if is_hidden {
        hidden_symptoms(members)
    } else {
        vec![symptom]
    };
    let possible: Vec<_> = bugs::record()
        .iter()
        .filter(|bug| symptoms.iter().any(|symptom| bug.on_disk.contains(symptom)))
        .filter_map(|bug| Some((bug, target.range_of(bug)?)))
        .collect();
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
        let names = possible
            .iter()
            .map(|(bug, range)| format!("{} ({})", bug.name(), range.state()))
            .collect::<Vec<_>>()
            .join(", ");
        let hint = match release {
            Some(_) => "",
            None => " --release VERSION limits this list to one release.",
        };
        found
            .missing
            .push(format!("Known bugs that do this: {names}.{hint}"));
    }
}

/// The symptoms that a member with too low a revision may have shown before a compaction removed its first difference.
/// A WAL that goes back to the first entry rules out those whose request it does not have.
fn hidden_symptoms(members: &[InspectedMember]) -> Vec<DiskSymptom> {
    let mut symptoms = vec![DiskSymptom::RevisionBehind, DiskSymptom::LostEntry];
    let wals = members.iter().filter_map(|member| member.wal.as_ref());
    let whole = wals.filter(|wal| wal.first() == 1);
    let whole = whole.max_by_key(|wal| wal.last());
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

/// Whether permissions decide the effect of a request.
fn is_by_user(request: &InternalRequest) -> bool {
    let header = request.header.as_ref();
    header.is_some_and(|header| !header.username.is_empty())
}

fn has_rejectable_read(request: InternalRequest) -> bool {
    let by_user = is_by_user(&request);
    replay::recorded_form_with_reads(request)
        .is_some_and(|request| writes_with_rejectable_read(&request, by_user))
}

/// Classifies what is wrong with the members' data as a symptom that can be looked up in the known-bug list.
fn symptom(
    found: &Inspection,
    wrong: Option<&Wrong>,
    members: &[InspectedMember],
) -> Option<DiskSymptom> {
    let wals = || members.iter().filter_map(|member| member.wal.as_ref());
    let request = |index: u64| wals().find_map(|wal| wal.entry(index).ok()??.request());
    let since = found
        .since
        .as_ref()
        .and_then(|since| since.entry)
        .and_then(request);
    let by_user = since.as_ref().is_some_and(is_by_user);
    let has_rejectable_read = since.is_some_and(has_rejectable_read);
    let has_snapshot = wals()
        .flat_map(|wal| &wal.snapshots)
        .any(|record| record.index > 0);
    if found.split {
        return Some(DiskSymptom::SplitWal);
    }
    let Some(wrong) = wrong else {
        return has_rejectable_read.then_some(DiskSymptom::RejectableRead);
    };
    Some(match wrong {
        _ if has_rejectable_read => DiskSymptom::RejectableRead,
        Wrong::Twice { .. } | Wrong::Again { .. } if has_snapshot => {
            DiskSymptom::AppliedTwiceAfterSnapshot
        }
        Wrong::Twice { .. } | Wrong::Again { .. } => DiskSymptom::AppliedTwice,
        _ if by_user => DiskSymptom::UserRequest,
        Wrong::Lost { entry } => match request(*entry) {
            Some(request) if lease_of(&request) < 0 => DiskSymptom::NegativeLease,
            _ => DiskSymptom::LostEntry,
        },
        Wrong::Behind { .. } => DiskSymptom::RevisionBehind,
        Wrong::Stuck { .. }
            if members
                .iter()
                .any(|member| member.has(FindingKind::DatabaseStale)) =>
        {
            DiskSymptom::CannotStart
        }
        Wrong::Otherwise { .. } | Wrong::Damaged { .. } | Wrong::Stuck { .. } => return None,
    })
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
