//! Matches the state of members' files against known bugs.

use api::pb::storagepb::InternalRequest;
use checker::known::{DiskSymptom, writes_with_rejectable_read};
use checker::verdict::Guarantee;
use reports::inspection::{Bug, FindingKind, Inspection, Wrong};
use scenarios::bugs::{self, Range};
use semver::Version;

use crate::member::InspectedMember;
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
    let branch = members.iter().find_map(|member| member.branch);
    let possible: Vec<_> = bugs::record()
        .iter()
        .filter(|bug| bug.on_disk.contains(&symptom))
        .filter_map(|bug| {
            let range = match release {
                Some(release) => bug.releases.range_of(release),
                None => bug
                    .releases
                    .ranges()
                    .iter()
                    .find(|range| is_of(range, branch)),
            };
            Some((bug, range?))
        })
        .collect();
    if let [(bug, range)] = possible.as_slice() {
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

/// Whether any release of the branch is in the range.
fn is_of(range: &Range, branch: Option<(u64, u64)>) -> bool {
    branch.is_none_or(|branch| {
        let from = (range.from.major, range.from.minor);
        let to = range.to.as_ref().map(|to| (to.major, to.minor, to.patch));
        from <= branch && to.is_none_or(|to| to > (branch.0, branch.1, 0))
    })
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
    // Permissions decide the effect of a user's request.
    let by_user = since.as_ref().is_some_and(|request| {
        let header = request.header.as_ref();
        header.is_some_and(|header| !header.username.is_empty())
    });
    let has_rejectable_read = since
        .and_then(replay::recorded_form_with_reads)
        .is_some_and(|request| writes_with_rejectable_read(&request, by_user));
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
