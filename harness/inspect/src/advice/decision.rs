//! Decides which source a repair starts from: the one that has every write of the others.
//!
//! The number of members that agree plays no part. It only selects the cheapest procedure among equal sources.
//!
//! One restored member can have more data than two that started empty. A damaged source is considered only if it may
//! have writes that the intact ones lack. The source determines the procedure:
//!
//! * If a quorum has its data, each other member is removed, and added again without its files.
//! * An intact voter whose WAL marks all its writes as committed is copied, and started with `--force-new-cluster`.
//! * An intact backup is restored, if no WAL continues it with later writes.
//! * Any other source, such as a learner or a member that was killed right after a write, is salvaged and restored.
//!
//! Before 3.5.25 and 3.6.6, `--force-new-cluster` can leave a learner in the member list, or crash. A cluster with a
//! learner is therefore salvaged and restored, unless `--release` rules that out.

use std::cmp::Reverse;

use checker::known::DiskSymptom;
use datadir::{Entry, ExclusiveData, MemberChange, Peer};
use reports::inspection::{FindingKind, InputKind};

use super::losses::describe_data;
use super::needs_new_data;
use super::roster::Node;
use super::sources::Source;
use super::tools::Tools;
use crate::cluster::{Cluster, is_unstarted};
use crate::member::InspectedMember;
use crate::replay::may_change_data;

/// How a source's data becomes the cluster's, from the least to the most disruptive way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Method {
    /// The members that have the data are a quorum, and the others join them.
    Rejoin,
    ForceNewCluster,
    RestoreBackup,
    Salvage,
}

#[derive(Clone, Copy)]
pub(super) struct Repair<'s, 'm> {
    /// `None` if the data must come from members or a backup that were not passed.
    pub(super) source: Option<&'s Source<'m>>,
    pub(super) method: Method,
}

/// What the sources show about a member that differs from another, if no WAL shows either to be wrong.
pub(super) enum Ruling {
    Wrong(FindingKind, String),
    /// It differs from a majority in what looks like damage. The majority may still be the damaged side.
    Suspect(FindingKind, String),
    Open,
    /// A backup has writes that the members may have lost in a restore.
    Unrestored(String),
}

/// A cluster that needs a repair.
pub(super) struct Outage<'m> {
    pub(super) members: &'m [InspectedMember],
    pub(super) cluster: &'m Cluster,
    pub(super) tools: &'m Tools,
    pub(super) nodes: Vec<Node<'m>>,
    pub(super) sources: Vec<Source<'m>>,
    /// Whether the voters whose files were not passed are taken to be lost. Otherwise they are taken to work.
    pub(super) has_lost_unread: bool,
}

impl<'m> Outage<'m> {
    pub(super) fn source_of(&self, member: &InspectedMember) -> Option<&Source<'m>> {
        self.sources
            .iter()
            .find(|source| source.member.position == member.position)
    }

    /// The repair that loses nothing that another source has. `None` if the user must choose.
    pub(super) fn choose(&self) -> Option<Repair<'_, 'm>> {
        let kept = self.kept_nodes(None);
        if kept
            .iter()
            .all(|node| self.source_of(node.member).is_none())
            && self.has_quorum(&kept)
        {
            return Some(Repair {
                source: None,
                method: Method::Rejoin,
            });
        }
        if self.sources.is_empty() {
            return Some(Repair {
                source: None,
                method: Method::RestoreBackup,
            });
        }
        let mut candidates = Vec::from_iter(
            self.sources
                .iter()
                .map(|source| (source, self.method(source))),
        );
        candidates.sort_by_key(|(source, method)| {
            let member = source.member;
            let is_learner = member.own_peer().is_some_and(|peer| peer.is_learner);
            let flaws = (
                member.outvoted.is_some(),
                member.is_faulty(),
                !member.is_data_dir(),
                is_learner,
            );
            (
                source.is_doubtful(),
                *method,
                flaws,
                Reverse(member.progress()),
            )
        });
        let (source, method) = candidates.into_iter().find(|(source, method)| {
            self.sources
                .iter()
                .all(|rival| self.may_replace(source, *method, rival))
        })?;
        // A quorum that only seems to be behind may have been copied earlier, and may still be running.
        let overrides_quorum =
            method != Method::Rejoin && self.has_quorum(&self.kept_nodes(Some(source)));
        (!overrides_quorum).then_some(Repair {
            source: Some(source),
            method,
        })
    }

    /// Whether a repair from `source` may drop the data of `rival` without asking.
    fn may_replace(&self, source: &Source, method: Method, rival: &Source) -> bool {
        if source.is_refuted() && !rival.is_doubtful() && !source.is_ahead_of(rival) {
            return false;
        }
        if rival.is_doubtful() && !source.is_doubtful() && !rival.may_have_more_than(source) {
            return true;
        }
        let is_disputed = source.member.conflicts.contains(&rival.member.position);
        if method == Method::Rejoin && !is_disputed {
            let is_older_backup =
                !rival.member.is_data_dir() && rival.revision() <= source.revision();
            if is_older_backup || rival.is_ahead_of(source) && !self.unread_voters().is_empty() {
                return true;
            }
        }
        // Members can also differ in what is not a write, such as their revisions.
        let is_settled = || {
            rival.member.outvoted.is_some()
                || !rival.shares_log_with(source)
                || !source.exclusive_data(rival).is_empty()
        };
        rival.exclusive_data(source).is_empty() && (!is_disputed || is_settled())
    }

    /// The least disruptive way to get all of a source's data.
    pub(super) fn method(&self, source: &Source) -> Method {
        let member = source.member;
        let kept = self.kept_nodes(Some(source));
        let node = kept
            .iter()
            .find(|node| node.member.position == member.position);
        let is_plain_backup = member.report.input == InputKind::Snapshot
            && !member.is_unpacked
            && member.extra_bytes == 0
            && !source.is_doubtful()
            && source.recovered.report.wal_writes == 0;
        match node {
            Some(_) if self.has_quorum(&kept) && self.has_committed_entries(&kept, source) => {
                Method::Rejoin
            }
            Some(_) if survives_force(source) && !has_learner_bug(member, self.tools) => {
                Method::ForceNewCluster
            }
            _ if is_plain_backup => Method::RestoreBackup,
            _ => Method::Salvage,
        }
    }

    /// The nodes whose files work, and agree with `source`.
    pub(super) fn kept_nodes(&self, source: Option<&Source>) -> Vec<&Node<'m>> {
        let agrees = |member, source| {
            self.source_of(member)
                .is_none_or(|own| !own.has_diverged_from(source))
        };
        let is_kept = |Node { member, .. }: &&Node<'m>| {
            member.is_in_cluster
                && !needs_new_data(member)
                && source.is_none_or(|source| agrees(*member, source))
        };
        self.nodes.iter().filter(is_kept).collect()
    }

    /// The voters that have started, and whose files were not passed.
    pub(super) fn unread_voters(&self) -> Vec<&'m Peer> {
        let is_unread = |peer: &&Peer| {
            !is_unstarted(peer) && self.nodes.iter().all(|node| !node.is_listed_as(peer))
        };
        self.cluster.membership.voters().filter(is_unread).collect()
    }

    /// Whether the `kept` nodes are a quorum, together with the unread voters and those that only need to be started.
    fn has_quorum(&self, kept: &[&Node]) -> bool {
        let voters = || self.cluster.membership.voters();
        let is_kept = |peer: &&Peer| kept.iter().any(|node| node.is_listed_as(peer));
        let is_awaited = |peer: &&Peer| {
            !is_kept(peer)
                && self
                    .nodes
                    .iter()
                    .any(|node| node.is_listed_as(peer) && node.is_awaited())
        };
        let unidentified = self
            .nodes
            .iter()
            .filter(|node| node.member.id.is_none() && needs_new_data(node.member));
        let unread = if self.has_lost_unread {
            0
        } else {
            self.unread_voters()
                .len()
                .saturating_sub(unidentified.count())
        };
        let working = voters().filter(is_kept).count() + unread;
        working > 0 && working + voters().filter(is_awaited).count() >= self.cluster.quorum()
    }

    /// Whether the quorum has the committed entries with which `source` was continued. It lacks them only if its
    /// volumes were rolled back, or were copied first: a member that starts may have been copied while it ran.
    fn has_committed_entries(&self, kept: &[&Node], source: &Source) -> bool {
        let last = kept.iter().map(|node| node.member.progress().1).max();
        source.continued_with.is_none_or(|other| {
            Some(other.committed()) <= last
                || other.may_be_running()
                || !self.unread_voters().is_empty()
        })
    }

    /// Finds the backups with writes that restored members lack, and that their WAL has not overwritten.
    pub(super) fn unrestored_backups(&self) -> Vec<(usize, Ruling)> {
        let (dirs, backups): (Vec<_>, Vec<_>) = self
            .sources
            .iter()
            .partition(|source| source.member.is_data_dir());
        let rule = |backup: &Source| {
            let restored = dirs
                .iter()
                .filter(|source| source.member.is_restored())
                .max_by_key(|source| source.member.progress())?;
            let lost = Some(backup.unrestored_data(restored)).filter(|data| !data.is_empty())?;
            let text = format!(
                "it has {}, which {} lacks since its restore. Either this backup is older than the restored one, or these writes were lost; --repair-from prints how to restore it",
                describe_data(&lost),
                restored.member.name()
            );
            Some((backup.member.position, Ruling::Unrestored(text)))
        };
        backups
            .into_iter()
            .filter(|backup| !backup.is_doubtful())
            .filter_map(rule)
            .collect()
    }

    /// Rules on each member that differs from another, by its position. `chosen` is the result of [`Self::choose`].
    pub(super) fn rulings(&self, chosen: Option<&Source>) -> Vec<(usize, Ruling)> {
        let rule = |own: &Source| {
            let member = own.member;
            let opponents = self
                .sources
                .iter()
                .filter(|other| member.conflicts.contains(&other.member.position));
            let has_own_writes = |data: ExclusiveData| data.keys > data.altered_values;
            match (chosen, member.outvoted.clone()) {
                (Some(chosen), _) if !own.has_diverged_from(chosen) => None,
                (None, _) if member.conflicts.is_empty() => None,
                (Some(_), Some((kind, text))) => Some(Ruling::Wrong(kind, text)),
                (Some(chosen), None) => {
                    let lacking =
                        Some(chosen.exclusive_data(own)).filter(|data| !data.is_empty())?;
                    let text = format!(
                        "it lacks {}, which {} has",
                        describe_data(&lacking),
                        chosen.member.name()
                    );
                    Some(Ruling::Wrong(FindingKind::DataDiffers, text))
                }
                (None, Some((kind, text)))
                    if !opponents
                        .map(|other| own.exclusive_data(other))
                        .any(has_own_writes) =>
                {
                    Some(Ruling::Suspect(kind, text))
                }
                (None, _) => Some(Ruling::Open),
            }
        };
        Vec::from_iter(
            self.sources
                .iter()
                .filter_map(|source| Some((source.member.position, rule(source)?))),
        )
    }
}

/// Whether `--force-new-cluster` keeps all of a source's data, and leaves a working cluster.
///
/// etcd discards the entries after the saved commit index, and reuses their indexes to remove the other members. A
/// database that is past that index skips these removals. A learner is not promoted, and panics. Source: etcd's
/// `server/storage/util.go` and `etcdserver/bootstrap.go`.
fn survives_force(source: &Source) -> bool {
    let member = source.member;
    let Some(wal) = &member.wal else { return false };
    let has_no_write = |wal: &datadir::Wal, after: u64| {
        let mut entries = wal.entries(after.saturating_add(1)..=wal.last());
        wal.covers(after, wal.last())
            && entries.all(|entry| entry.is_ok_and(|entry| !may_change_data(&entry)))
    };
    let later = source.continued_with.and_then(|other| other.wal.as_ref());
    member.own_peer().is_some_and(|peer| !peer.is_learner)
        && member.store.is_some()
        && member.doubts.is_empty()
        && member.meta.consistent_index <= wal.commit
        && has_no_write(wal, wal.commit)
        && later.is_none_or(|later| has_no_write(later, wal.commit))
}

/// Whether `--force-new-cluster` may fail on a member because its cluster has or had a learner.
fn has_learner_bug(member: &InspectedMember, tools: &Tools) -> bool {
    let changes = member.wal.iter().flat_map(|wal| &wal.changes);
    let changes: Vec<_> = changes.filter_map(Entry::member_change).collect();
    let has_change = |kind| changes.iter().any(|(change, _)| *change == kind);
    let has_learner = member.membership.peers.values().any(|peer| peer.is_learner);
    // A learner that stays in the member list cannot be added again.
    has_learner && tools.may_have_bug(DiskSymptom::ForcedWithLearner)
        || has_change(MemberChange::AddLearner)
            && tools.may_have_bug(DiskSymptom::ForcedAfterLearner)
        || has_change(MemberChange::Promote)
            && tools.may_have_bug(DiskSymptom::ForcedAfterPromotion)
}
