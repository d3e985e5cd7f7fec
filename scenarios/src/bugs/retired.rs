//! Reads a user's entry that has a key or a precondition which the format no longer has.
//!
//! Each of them narrowed the entry. Without it, the entry would accept more than its author meant, so it only names failures.

use super::Bug;

/// Each row has a precondition, or none, and the narrower ones that are read as it.
const PRECONDITIONS: &[(Option<&str>, &str)] = &[
    (Some("added-learner"), "learner-left promoted-and-removed"),
    (
        Some("changed-accounts"),
        "denied-on-stream newcomer-leads-with-auth read-during-permission-change stopped-after-accounts stopped-after-denial",
    ),
    (Some("changed-release"), "promoted-in-upgrade"),
    (Some("compacted"), "interrupted-compaction"),
    (
        Some("defragmented"),
        "defragmented-behind failed-defragmentation",
    ),
    (Some("forced-new-cluster"), "forced-after-write"),
    (
        Some("joined"),
        "learner-with-auth reused-address unnoticed-replacement",
    ),
    (
        Some("killed"),
        "killed-alone killed-before-commit killed-compacting-delete killed-in-compaction killed-under-load",
    ),
    (Some("out-of-space"), "stopped-after-no-space"),
    (
        Some("received-snapshot"),
        "deleted-snapshot installing-snapshot leader-received-snapshot received-two-snapshots snapshot-since-login",
    ),
    (
        None,
        "canceled-as-compacted deposed-in-stall emptied failed-forwarded-promotion failed-hash in-transaction lagging-leader \
         large-responses large-write leader-changed many-watches once-empty purged-in-shutdown \
         read-txn-given-up rejected-update requested-progress shifted-leader-clock stopped-after-alarm-list",
    ),
];

/// Removes what is retired from an entry, and returns a warning for each.
pub(super) fn remove(bug: &mut Bug) -> Vec<String> {
    let is_rare = bug.rare.take() == Some(true);
    let keys = [
        ("rare", is_rare),
        ("provoked_by", bug.provoked_by.take().is_some()),
        ("loses_max", bug.loses_max.take().is_some()),
    ];
    let mut changes: Vec<_> = keys
        .into_iter()
        .filter(|(_, is_set)| *is_set)
        .map(|(key, _)| format!("{key:?} is ignored"))
        .collect();
    let signatures = bug.shows.iter_mut().chain(&mut bug.causes);
    let lists = signatures.map(|signature| &mut signature.after);
    for after in lists.chain(bug.defect.as_mut().map(|defect| &mut defect.after)) {
        after.retain_mut(|name| {
            let is_retired = |names: &str| names.split(' ').any(|retired| retired == name);
            let Some((wider, _)) = PRECONDITIONS.iter().find(|(_, names)| is_retired(names)) else {
                return true;
            };
            let Some(wider) = wider else {
                changes.push(format!("{name:?} is ignored"));
                return false;
            };
            changes.push(format!("{name:?} is read as {wider:?}"));
            *name = (*wider).to_owned();
            true
        });
        after.dedup();
    }
    changes.sort();
    changes.dedup();
    let mut consequence = "";
    if !changes.is_empty() && bug.accept.is_none() {
        bug.accept = Some(false);
        consequence = ", so the entry has accept = false until you change that";
    }
    let warn = |change| format!("bug {:?}: {change}{consequence}", bug.id);
    changes.into_iter().map(warn).collect()
}
