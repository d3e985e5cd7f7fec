//! Decides which members hold the right data, by comparing them with the WAL and with each other.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use checker::history::words::and;
use datadir::{Compared, Error, Member, Wal};
use reports::inspection::{Answer, FindingKind, InputKind, Inspection, Wrong};

use crate::cluster::Cluster;
use crate::lag::{self, Lag, lacks_revisions};
use crate::member::InspectedMember;
use crate::replay::{self, Divergence, ReplaySource, Verification};
use crate::{buckets, first_difference, keys};

/// A member whose database is intact, with the result of checking it against a WAL.
pub(crate) struct Participant<'m> {
    /// The member's index in the inspection's list of members.
    pub(crate) position: usize,
    pub(crate) member: &'m InspectedMember,
    pub(crate) store: &'m Member,
    pub(crate) source: Option<ReplaySource<'m>>,
    pub(crate) verification: Verification,
}

impl<'m> Participant<'m> {
    /// The WAL against which the database was checked. It may be another member's.
    pub(crate) fn wal(&self) -> Option<&'m Wal> {
        self.source.as_ref().map(|source| source.wal)
    }

    pub(crate) fn applied(&self) -> u64 {
        self.store.meta.consistent_index
    }

    pub(crate) fn revision(&self) -> i64 {
        self.member.report.revision
    }

    pub(crate) fn will_reapply(&self) -> bool {
        let divergence = self.verification.divergence.as_ref();
        divergence.is_some_and(|divergence| matches!(divergence.wrong, Wrong::Twice { .. }))
    }
}

/// How two members differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Conflict {
    /// The two members have different data at this revision.
    Rows(i64),
    /// One member lacks this revision, and lag does not explain the absence.
    Revision(i64),
    /// The members' rows agree, but they had different data after the entry at this index.
    Index(u64),
    Bucket(&'static str),
}

/// How members differ, for each ordered pair of member indexes whose data differs.
pub(crate) type Conflicts = BTreeMap<(usize, usize), Conflict>;

/// The result of [`lag::check`] for each pair of members whose rows agree. The less advanced member comes first.
type Lags = BTreeMap<(usize, usize), Lag>;

/// The conclusion about one member's data.
enum Judgement {
    Faulty {
        divergence: Divergence,
        has_rejected_write: bool,
    },
    /// The member's data differs from another member's, and the files do not show which is right.
    Disputed,
    /// The same, and the other members are a majority.
    Outvoted(FindingKind, String),
    /// The member differs from the member at this position, and no WAL shows either to be wrong.
    ConflictsWith(usize),
    /// The member had the same keys at the same index as the member at this position.
    AgreesWith(usize),
    /// The WAL of the member at this position does not continue the member's data, or the reverse.
    ForksFrom(usize),
    /// A restore set the member's index back, which a leader that has known the member does not expect.
    Rewound,
    Doubtful(String),
    Unchecked(String),
    /// The member's data could be compared with neither a WAL replay nor another member.
    Unverified,
}

/// Compares the members, records what is wrong with each, and returns whether any data differs.
pub(crate) fn compare(
    found: &mut Inspection,
    members: &mut [InspectedMember],
    cluster: &Cluster,
) -> Result<bool, Error> {
    if let Some(index) = find_split(members, cluster)? {
        found.split = true;
        found.missing.push(format!(
            "Their WALs disagree on the committed entry at index {index}, so each side may have acknowledged writes that the other lacks."
        ));
    }
    let (mut participants, mut outsiders) = (Vec::new(), Vec::new());
    let mut dropped = BTreeMap::new();
    for (position, member) in members.iter().enumerate() {
        let Some(store) = &member.store else { continue };
        let source = choose_wal(member, members, cluster, found.split);
        let verification = source.as_ref().map(|source| replay::verify(store, source));
        let participant = Participant {
            position,
            member,
            store,
            source,
            verification: verification.transpose()?.unwrap_or_default(),
        };
        if let Some(source) = &participant.source
            && let Some(applied) =
                replay::verify_with_dropped(store, source, &participant.verification)?
            && !applied.verification.has_mismatch()
        {
            dropped.insert(position, applied.first_dropped);
        }
        found.replayed += usize::from(participant.verification.replay.is_some());
        if member.is_in_cluster {
            participants.push(participant);
        } else {
            outsiders.push(participant);
        }
    }
    let rows = datadir::compare(participants.iter().map(|participant| participant.store))?;
    let (conflicts, lags) = find_conflicts(&participants, &rows, &mut found.coverage.unchecked)?;
    let mut judgements = judge(&participants, &conflicts, found.split);
    judgements.extend(judge_lags(&participants, &lags)?);
    judgements.extend(doubt_copies_of_cut_wal(&participants, &conflicts, &dropped));
    found.missing.extend(describe_lags(&participants, &lags));
    for outsider in outsiders {
        judgements.extend(judge(&[outsider], &Conflicts::new(), false));
    }
    let differs = found.split
        || !conflicts.is_empty()
        || judgements
            .iter()
            .any(|(_, judgement)| matches!(judgement, Judgement::Faulty { .. }));
    let is_disputed =
        |(_, judgement): &&(usize, Judgement)| matches!(judgement, Judgement::Disputed);
    let disputed = Vec::from_iter(
        judgements
            .iter()
            .filter(is_disputed)
            .map(|(position, _)| members[*position].name()),
    );
    if let (false, Some(Conflict::Bucket(bucket))) = (disputed.is_empty(), conflicts.values().min())
    {
        found
            .missing
            .push(format!("{} have different {bucket}.", and(disputed)));
    }
    if differs {
        let is_faulty = |participant: &&Participant<'_>| {
            judgements.iter().any(|(position, judgement)| {
                *position == participant.position && matches!(judgement, Judgement::Faulty { .. })
            })
        };
        let faulty: Vec<_> = participants.iter().filter(is_faulty).collect();
        first_difference::find(
            found,
            &participants,
            &faulty,
            &conflicts,
            rows.first.as_ref(),
        )?;
        keys::list(found, &participants, members.len())?;
    }
    for (position, entry) in dropped {
        members[position].dropped_entry = Some(entry);
    }
    for (position, judgement) in judgements {
        record(&mut members[position], judgement);
    }
    Ok(differs)
}

fn record(member: &mut InspectedMember, judgement: Judgement) {
    match judgement {
        Judgement::Faulty { divergence, has_rejected_write } => {
            let Divergence { entry, wrong, text, .. } = divergence;
            member.diverges_at = Some(member.dropped_entry.unwrap_or(entry));
            if let Some(dropped) = member.dropped_entry {
                let text = format!(
                    "its database has the writes that --force-new-cluster cut from the WAL at entry {dropped}. Members that are built from that WAL lack them"
                );
                member.find(FindingKind::DataDiffers, text, "");
                return;
            }
            member.has_rejected_write = has_rejected_write;
            member.report.wrong.get_or_insert(wrong);
            if member.find(FindingKind::DataDiffers, text, "").may_outlive_its_wal() {
                member.right_data(Answer::Unknown).note(
                    "--force-new-cluster may have cut acknowledged writes from its WAL. Members that were added since then lack them",
                );
            } else {
                member.right_data(Answer::No);
            }
        }
        Judgement::Disputed => _ = member.right_data(Answer::Unknown),
        Judgement::Outvoted(kind, text) => member.right_data(Answer::Unknown).outvoted = Some((kind, text)),
        Judgement::ConflictsWith(other) => {
            if member.conflicts.is_empty() && member.has_restored_data() {
                member.note("it was restored from a backup. Members differ unless all were restored from the same one");
            }
            member.conflicts.insert(other);
        }
        Judgement::AgreesWith(other) => _ = member.agreements.insert(other),
        Judgement::ForksFrom(other) => _ = member.forks.insert(other),
        Judgement::Rewound => _ = member.starts(Answer::Unknown),
        Judgement::Doubtful(text) => member.right_data(Answer::Unknown).doubt(text),
        Judgement::Unchecked(text) => member.leave_unchecked(text),
        Judgement::Unverified if member.report.input == InputKind::Snapshot => {
            member.leave_unchecked("damage from before the snapshot was saved");
        }
        Judgement::Unverified => member.right_data(Answer::Unknown).leave_unchecked(
            "its keys and values, because bbolt has no checksums for them and no WAL could be replayed",
        ),
    }
}

/// The WAL that covers most of a member's history: its own, or that of another member of its cluster.
fn choose_wal<'m>(
    member: &'m InspectedMember,
    members: &'m [InspectedMember],
    cluster: &Cluster,
    is_split: bool,
) -> Option<ReplaySource<'m>> {
    let applied = member.meta.consistent_index;
    let shares_log = member.is_data_dir() && member.is_in_cluster && !is_split;
    let is_own = |owner: &InspectedMember| std::ptr::eq(owner, member);
    // The WAL of a member that started empty says nothing about data that was restored on another.
    let has_restore = members
        .iter()
        .any(|other| other.is_in_cluster && other.is_restored());
    let starts_empty = |owner: &InspectedMember| {
        owner
            .wal
            .as_ref()
            .is_some_and(|wal| wal.first() == 1 && !wal.is_restored())
    };
    let owners = members.iter().filter(|owner| {
        is_own(owner) || shares_log && owner.is_in_cluster && !(has_restore && starts_empty(owner))
    });
    let wals = owners.filter_map(|owner| Some((owner, owner.wal.as_ref()?)));
    // A member that never applied a forced removal was left behind, with another log.
    let has_left = |wal: &Wal| {
        let mut removed = wal
            .changes
            .iter()
            .filter_map(datadir::Entry::forced_removal);
        removed.any(|id| member.membership.peers.contains_key(&id))
    };
    let (owner, wal) = wals
        .filter(|(owner, wal)| is_own(owner) || !has_left(wal))
        .filter(|(_, wal)| wal.first() <= applied.saturating_add(1))
        .max_by_key(|(owner, wal)| {
            (
                owner.committed() >= applied,
                Reverse(wal.first()),
                is_own(owner),
                owner.id,
            )
        })?;
    Some(ReplaySource {
        wal,
        committed: owner.committed(),
        is_3_7: member.branch >= Some((3, 7)),
        has_one_voter: cluster.membership.voters().count() <= 1,
    })
}

/// Records which members' WALs have different committed entries, and returns the index of the first such entry.
fn find_split(members: &mut [InspectedMember], cluster: &Cluster) -> Result<Option<u64>, Error> {
    let in_cluster = members.iter().filter(|member| member.is_in_cluster);
    let wals = Vec::from_iter(in_cluster.filter_map(|member| Some((member, member.wal.as_ref()?))));
    let mut splits = Vec::new();
    for (number, (left, left_wal)) in wals.iter().enumerate() {
        // Emptied members can form a new cluster with the old IDs. A quorum cannot lag by a whole WAL.
        let has_started_over = |member: &InspectedMember| {
            let is_new = |wal: &Wal| wal.first() == 1 && wal.last() + 1 < left_wal.first();
            member.is_in_cluster && member.wal.as_ref().is_some_and(is_new)
        };
        if cluster.count_voters(members, |member| {
            member.id != left.id && has_started_over(member)
        }) >= cluster.quorum()
        {
            let new = wals.iter().filter(|(member, _)| has_started_over(member));
            splits
                .extend(new.map(|(member, wal)| (wal.last() + 1, left.position, member.position)));
        }
        for (right, right_wal) in &wals[number + 1..] {
            let conflict =
                left_wal.first_conflict(right_wal, left.committed().min(right.committed()))?;
            splits.extend(conflict.map(|index| (index, left.position, right.position)));
        }
    }
    for &(_, left, right) in &splits {
        for (member, other) in [(left, right), (right, left)] {
            members[member].forks.insert(other);
            members[member].conflicts.insert(other);
        }
    }
    Ok(splits.iter().map(|(index, ..)| *index).min())
}

fn find_conflicts(
    participants: &[Participant<'_>],
    rows: &Compared,
    unchecked: &mut Vec<String>,
) -> Result<(Conflicts, Lags), Error> {
    let mut lags = Lags::new();
    let mut conflicts = Conflicts::new();
    for (left_index, left) in participants.iter().enumerate() {
        for (right_index, right) in participants.iter().enumerate().skip(left_index + 1) {
            let (lower, higher) = if left.revision() < right.revision() {
                (left, right)
            } else {
                (right, left)
            };
            let are_members = left.member.is_data_dir() && right.member.is_data_dir();
            let conflict = match rows.conflict(left_index, right_index) {
                Some(revision) => Some(Conflict::Rows(revision)),
                None if lacks_revisions(lower, higher)? => {
                    Some(Conflict::Revision(lower.revision() + 1))
                }
                None if are_members => {
                    let mut pair = [left_index, right_index];
                    pair.sort_by_key(|index| participants[*index].applied());
                    let [earlier, later] = pair.map(|index| &participants[index]);
                    let lag = lag::check(earlier, later)?;
                    lags.insert(pair.into(), lag);
                    match lag {
                        Lag::Ahead { .. } | Lag::Diverges => {
                            Some(Conflict::Index(earlier.applied()))
                        }
                        Lag::Confirmed | Lag::Unknown => {
                            compare_buckets(left, right, participants, unchecked)?
                        }
                    }
                }
                None if left.applied() == right.applied() && left.applied() > 0 => {
                    buckets::compare(left, right, participants)?
                        .differing
                        .map(Conflict::Bucket)
                }
                None => None,
            };
            for pair in [(left_index, right_index), (right_index, left_index)] {
                conflicts.extend(conflict.map(|conflict| (pair, conflict)));
            }
        }
    }
    // Members with the same keys can still differ in another bucket.
    lags.retain(|pair, _| !matches!(conflicts.get(pair), Some(Conflict::Bucket(_))));
    Ok((conflicts, lags))
}

fn compare_buckets(
    left: &Participant<'_>,
    right: &Participant<'_>,
    participants: &[Participant<'_>],
    unchecked: &mut Vec<String>,
) -> Result<Option<Conflict>, Error> {
    let compared = buckets::compare(left, right, participants)?;
    if !compared.skipped.is_empty() {
        unchecked.push(format!(
            "{} and {} have applied different entries, so their {} were not compared.",
            left.member.name(),
            right.member.name(),
            and(compared.skipped)
        ));
    }
    Ok(compared.differing.map(Conflict::Bucket))
}

/// To match a WAL proves nothing if another member has entries that were `dropped` from it.
fn doubt_copies_of_cut_wal(
    participants: &[Participant<'_>],
    conflicts: &Conflicts,
    dropped: &BTreeMap<usize, u64>,
) -> BTreeMap<usize, Judgement> {
    let mut judgements = BTreeMap::new();
    for &(forced, other) in conflicts.keys() {
        let forced = &participants[forced];
        let other = &participants[other];
        if let Some(entry) = dropped.get(&forced.position)
            && other.applied() >= *entry
            && !other.verification.has_mismatch()
        {
            let text = format!(
                "it matches the WAL, so it lacks the writes of the dropped entry {entry}, which {} has",
                forced.member.name()
            );
            judgements.insert(other.position, Judgement::Doubtful(text));
        }
    }
    judgements
}

/// Concludes which members share a history, and for which members a restore leaves that open.
fn judge_lags(
    participants: &[Participant<'_>],
    lags: &Lags,
) -> Result<Vec<(usize, Judgement)>, Error> {
    let agree = |left, right| {
        lags.get(&(left, right)).or(lags.get(&(right, left))) == Some(&Lag::Confirmed)
    };
    let mut judgements = Vec::new();
    let mut doubted = BTreeSet::new();
    for (&(earlier_index, later_index), lag) in lags {
        let earlier = &participants[earlier_index];
        let later = &participants[later_index];
        let mutual = |judgement: fn(usize) -> Judgement| {
            [
                (earlier.position, judgement(later.position)),
                (later.position, judgement(earlier.position)),
            ]
        };
        let agree_with_third = (0..participants.len())
            .any(|third| agree(earlier_index, third) && agree(third, later_index));
        match lag {
            Lag::Confirmed => judgements.extend(mutual(Judgement::AgreesWith)),
            Lag::Unknown if agree_with_third => judgements.extend(mutual(Judgement::AgreesWith)),
            Lag::Ahead { .. } => {
                judgements.extend(mutual(Judgement::ForksFrom));
                judgements.push((earlier.position, Judgement::Rewound));
            }
            Lag::Unknown
                if lag::may_hide_restore(earlier, later)? && doubted.insert(earlier_index) =>
            {
                let text = format!(
                    "the files do not show whether its data is what {} had at entry {}, and one of them was restored from a backup. Unless all members were restored together, replace this member",
                    later.member.name(),
                    earlier.applied()
                );
                judgements.push((earlier.position, Judgement::Doubtful(text)));
            }
            Lag::Unknown | Lag::Diverges => {}
        }
    }
    Ok(judgements)
}

/// One sentence for each member whose data is not what another member had at its index.
fn describe_lags(participants: &[Participant<'_>], lags: &Lags) -> Vec<String> {
    let mut sentences = BTreeMap::new();
    for (&(earlier, later), lag) in lags {
        let other = participants[later].member.name();
        let difference = match lag {
            Lag::Ahead { at_most } => format!(
                "where {other} had not passed revision {at_most}. Its restore reset its index, so it may panic with \"tocommit is out of range\", or apply writes that it already has"
            ),
            Lag::Diverges => {
                format!("and the entries after that do not turn its data into that of {other}")
            }
            Lag::Confirmed | Lag::Unknown => continue,
        };
        let own = &participants[earlier];
        sentences.entry(earlier).or_insert(format!(
            "{} is at revision {} after entry {}, {difference}.",
            own.member.name(),
            own.revision(),
            own.applied()
        ));
    }
    sentences.into_values().collect()
}

/// Finds the members that differ from the WAL, and are therefore faulty, and those that only differ from each other.
/// The majority is ignored if the WALs disagree on committed entries, because both sides then have acknowledged writes.
fn judge(
    participants: &[Participant<'_>],
    conflicts: &Conflicts,
    is_split: bool,
) -> Vec<(usize, Judgement)> {
    let all = || 0..participants.len();
    let differ = |left: usize, right: usize| conflicts.contains_key(&(left, right));
    let divergence = |index: usize| participants[index].verification.divergence.as_ref();
    // If members agree with each other but not with the replay, the model may be at fault.
    let is_backed = |index: usize, entry: u64| {
        let agrees = |other: usize| {
            let is_peer = participants[other].member.id != participants[index].member.id
                && participants[other].member.is_data_dir();
            // A database that was never committed has index 0 and no data, so it conflicts with nothing.
            let is_comparable = participants[other].applied() > 0
                || participants[other].revision() >= participants[index].revision();
            is_peer
                && is_comparable
                && !differ(index, other)
                && participants[other].applied() >= entry
        };
        all().any(agrees) && !all().any(|other| differ(index, other) && divergence(other).is_none())
    };
    let is_refuted = |index: usize| {
        divergence(index).is_some_and(|divergence| {
            participants[index].will_reapply() || !is_backed(index, divergence.entry)
        })
    };
    let opponents =
        |index: usize| all().filter(move |other| differ(index, *other) && !is_refuted(*other));
    // However many members were restored, their reset index says nothing against a member that was not.
    let may_outvote = |winner: usize, loser: usize| {
        !matches!(conflicts[&(winner, loser)], Conflict::Index(_))
            || !participants[winner].member.has_restored_data()
            || participants[loser].member.has_restored_data()
    };
    let outvoters = |index: usize| {
        let own = opponents(index).count();
        let winners: Vec<_> = opponents(index)
            .filter(|other| opponents(*other).count() < own && may_outvote(*other, index))
            .collect();
        // Copies of one member have one vote. Backups have no ID.
        let voter = |other: &usize| participants[*other].member.id.ok_or(*other);
        let votes = BTreeSet::from_iter(winners.iter().map(voter)).len();
        (votes >= 2 && !is_split).then_some(winners)
    };
    let mut judgements = Vec::new();
    for (index, participant) in participants.iter().enumerate() {
        let conflicting = opponents(index).filter(|_| !is_refuted(index));
        judgements.extend(conflicting.map(|other| {
            (
                participant.position,
                Judgement::ConflictsWith(participants[other].position),
            )
        }));
        let has_peer = all().any(|other| {
            other != index && participants[other].revision() >= participant.store.meta.compacted()
        });
        let replay = participant.verification.replay.as_ref();
        let judgement = if let Some(divergence) = divergence(index).filter(|_| is_refuted(index)) {
            Judgement::Faulty {
                divergence: divergence.clone(),
                has_rejected_write: participant.verification.has_rejected_write(),
            }
        } else if let Some(winners) = outvoters(index) {
            let names = and(winners
                .iter()
                .map(|other| participants[*other].member.name()));
            outvoted(participant, conflicts[&(index, winners[0])], &names)
        } else if opponents(index).any(|other| outvoters(other).is_none()) {
            Judgement::Disputed
        } else if let Some(divergence) = divergence(index) {
            Judgement::Doubtful(format!(
                "it agrees with another member, but not with a replay of the WAL, according to which {}",
                divergence.text
            ))
        } else if has_peer && replay.is_none() && participant.member.is_data_dir() {
            Judgement::Unchecked("its database against the WAL, which could not be replayed".into())
        } else if has_peer {
            continue;
        } else if let Some(replay) = replay {
            let older = match replay.start_revision {
                1 => String::new(),
                revision => format!(
                    "keys last written at or before revision {revision} (only some could be checked), "
                ),
            };
            Judgement::Unchecked(format!(
                "{older}leases, users and roles, for lack of another member to compare with"
            ))
        } else {
            Judgement::Unverified
        };
        judgements.push((participant.position, judgement));
    }
    judgements
}

fn outvoted(participant: &Participant<'_>, conflict: Conflict, winners: &str) -> Judgement {
    let (kind, text) = match conflict {
        Conflict::Rows(revision) => (
            FindingKind::DataDiffers,
            format!("its keys differ from those of {winners} at revision {revision}"),
        ),
        Conflict::Revision(first) => (
            FindingKind::DataDiffers,
            format!(
                "it is at revision {} after applying entry {}, but {winners} reach a {} revision with the same entries",
                participant.revision(),
                participant.applied(),
                if first > participant.revision() {
                    "higher"
                } else {
                    "lower"
                }
            ),
        ),
        Conflict::Index(index) => (
            FindingKind::DataDiffers,
            format!("its data after entry {index} is not what {winners} had after that entry"),
        ),
        Conflict::Bucket(name) => (
            FindingKind::BucketDiffers,
            format!("its {name} differ from those of {winners}"),
        ),
    };
    Judgement::Outvoted(kind, text)
}
