//! Relates the members to each other: cluster IDs, the member list, alarms and quorum.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use api::pb::etcdserverpb::alarm_request::AlarmAction;
use api::pb::etcdserverpb::{AlarmMember, AlarmType};
use checker::history::words::and;
use datadir::{Error, Membership, Peer};
use prost::Message as _;
use reports::inspection::{Answer, Coverage, FindingKind, Left, bytes};

use crate::advice::peer_name;
use crate::configuration::{Configuration, Disagreement, Role};
use crate::member::InspectedMember;
use crate::startup_bugs::updated_learner_bug;

/// The state of the cluster, according to its most advanced member.
#[derive(Default)]
pub(crate) struct Cluster {
    /// Raft's members, with their roles in Raft.
    pub(crate) membership: Membership,
    pub(crate) disagreements: Vec<Disagreement>,
    pub(crate) alarms: Alarms,
}

/// Each alarm's type, and the member that it was raised for.
pub(crate) type Alarms = BTreeSet<(AlarmType, u64)>;

impl Cluster {
    pub(crate) fn quorum(&self) -> usize {
        self.membership.voters().count() / 2 + 1
    }

    /// Counts the voters for which at least one inspected data directory or file satisfies `test`.
    pub(crate) fn count_voters(
        &self,
        members: &[InspectedMember],
        test: impl Fn(&InspectedMember) -> bool,
    ) -> usize {
        let matches = |peer: &&Peer| {
            members
                .iter()
                .any(|member| member.id == Some(peer.id) && test(member))
        };
        self.membership.voters().filter(matches).count()
    }
}

/// Whether a member was added to a running cluster, and has not joined it yet.
pub(crate) fn is_unstarted(peer: &Peer) -> bool {
    peer.name.is_empty() && peer.client_urls.is_empty()
}

pub(crate) fn shares_url(left: &Peer, right: &Peer) -> bool {
    left.peer_urls
        .iter()
        .any(|url| right.peer_urls.contains(url))
}

/// Omits each removed member whose successor at the same peer URL is inspected too, and returns a sentence about each.
/// It needs no repair, and would be mistaken for that successor. The member whose data a repair should `keep` stays.
pub(crate) fn omit_replaced(members: &mut Vec<InspectedMember>, keep: Option<&str>) -> Vec<String> {
    let describe = |old: &InspectedMember| {
        if keep.is_some_and(|name| old.is_named(name)) {
            return None;
        }
        let old_peer = old.own_peer()?;
        let successor = members.iter().find(|new| {
            let is_in_place = new.own_peer().is_some_and(|peer| {
                shares_url(peer, old_peer) && !new.membership.removed.contains(&peer.id)
            });
            is_in_place && new.membership.removed.contains(&old_peer.id)
        })?;
        Some(format!(
            "{} was not checked: it was removed from the cluster, and {} has its address.",
            old.name(),
            successor.name()
        ))
    };
    let sentences: Vec<_> = members.iter().map(describe).collect();
    let mut is_replaced = sentences.iter().map(Option::is_some);
    members.retain(|_| is_replaced.next() == Some(false));
    for (position, member) in members.iter_mut().enumerate() {
        member.position = position;
    }
    sentences.into_iter().flatten().collect()
}

/// Excludes members that belong to another cluster than the majority from the comparison. Returns an explanation if no
/// cluster ID has a majority.
pub(crate) fn separate_clusters(members: &mut [InspectedMember]) -> Option<String> {
    let mut names: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    for member in members.iter_mut() {
        if let Some(id) = member.cluster_id() {
            member.report.cluster_id = Some(format!("{id:x}"));
            names.entry(id).or_default().push(member.name().to_owned());
        }
    }
    let total: usize = names.values().map(Vec::len).sum();
    let Some((main_id, main)) = names.iter().find(|(_, names)| 2 * names.len() > total) else {
        if names.is_empty() {
            return separate_backups(members);
        }
        members
            .iter_mut()
            .for_each(|member| member.is_in_cluster = false);
        let groups = names
            .iter()
            .map(|(id, names)| format!("{} in cluster {id:x}", and(names)));
        return Some(format!(
            "They are members of different clusters ({}): compare members of one cluster. If etcd logs \"cluster ID mismatch\", pass all members.",
            groups.collect::<Vec<_>>().join("; ")
        ));
    };
    for member in members.iter_mut() {
        if let Some(id) = member.cluster_id().filter(|id| id != main_id) {
            let text = format!(
                "it belongs to cluster {id:x}, but {} belong to cluster {main_id:x}",
                and(main)
            );
            member
                .find(FindingKind::OtherCluster, text, "cluster ID mismatch")
                .right_data(Answer::Unknown);
            (member.is_in_cluster, member.id) = (false, None);
        }
    }
    separate_backups(members)
}

/// Excludes the backups of other clusters from the comparison. They have no cluster ID, so member IDs are matched.
fn separate_backups(members: &mut [InspectedMember]) -> Option<String> {
    let ids_of = |member: &InspectedMember| -> BTreeSet<u64> {
        let Membership { peers, removed } = &member.membership;
        peers.keys().chain(removed).copied().collect()
    };
    let ids: Vec<_> = members.iter().map(ids_of).collect();
    let related = |index: usize| {
        ids.iter()
            .filter(|other| !other.is_disjoint(&ids[index]))
            .count()
    };
    let candidates = (0..members.len()).filter(|index| members[*index].is_in_cluster);
    let reference = candidates
        .max_by_key(|index| (members[*index].wal.is_some(), related(*index), &ids[*index]))?;
    let mut strangers = Vec::new();
    for (member, own) in members.iter_mut().zip(&ids) {
        if !member.is_data_dir()
            && !own.is_empty()
            && !ids[reference].is_empty()
            && own.is_disjoint(&ids[reference])
        {
            member.is_in_cluster = false;
            strangers.push(member.name().to_owned());
        }
    }
    (!strangers.is_empty()).then(|| {
        format!(
            "There is nothing to compare between {} and {}: they have no member ID in common, so they are of different clusters or were restored separately.",
            and(&strangers),
            members[reference].name()
        )
    })
}

/// Determines the cluster's member list and active alarms, and adds a finding to each member that cannot work because
/// of them.
pub(crate) fn check_membership(members: &mut [InspectedMember]) -> Result<Cluster, Error> {
    find_removed(members);
    let rank = |member: &&InspectedMember| (!member.has(FindingKind::Removed), member.progress());
    let in_cluster = || {
        members
            .iter()
            .filter(|member| member.is_in_cluster && member.is_data_dir())
    };
    let with_list = in_cluster().filter(|member| !member.membership.peers.is_empty());
    let newest = with_list.max_by_key(|member| {
        (
            !member.has(FindingKind::Removed),
            member.committed(),
            member.progress(),
        )
    });
    let with_store = in_cluster().filter(|member| member.store.is_some());
    // If every volume was emptied, only a backup knows the members.
    let backups = members
        .iter()
        .filter(|member| member.is_in_cluster && in_cluster().next().is_some());
    let newest = newest.or_else(|| backups.max_by_key(|member| member.report.revision));
    let mut configuration = newest
        .map(|member| eventual_configuration(member, members))
        .unwrap_or_default();
    for member in in_cluster().filter(|member| !member.has(FindingKind::Removed)) {
        configuration.adopt_stuck_learners(&member.configuration);
    }
    let cluster = Cluster {
        membership: configuration.membership(),
        disagreements: configuration.disagreements(),
        alarms: with_store
            .max_by_key(rank)
            .map(read_alarms)
            .transpose()?
            .unwrap_or_default(),
    };
    identify(members, &cluster);
    let has_any_wal = members.iter().any(|member| member.wal.is_some());
    let is_complete =
        cluster.count_voters(members, |_| true) == cluster.membership.voters().count();
    for member in members.iter_mut() {
        if member.is_data_dir() && member.wal.is_none() && member.doubts.is_empty() {
            report_missing_wal(member, &cluster, has_any_wal, is_complete);
        }
        if member.is_data_dir() && member.is_in_cluster {
            report_alarms(member, &cluster.alarms);
            report_disagreements(member, &cluster);
        } else {
            let alarms = read_alarms(member)?;
            report_alarms(member, &alarms);
        }
    }
    find_unstarted_voters(members, &cluster);
    Ok(cluster)
}

/// A member's configuration, with the last changes that a quorum has logged. The commit index is saved lazily.
fn eventual_configuration(newest: &InspectedMember, members: &[InspectedMember]) -> Configuration {
    let mut configuration = newest.configuration.clone();
    let changes = newest.wal.iter().flat_map(|wal| &wal.changes);
    for change in changes.filter(|change| change.index > newest.committed()) {
        let cluster = Cluster {
            membership: configuration.membership(),
            ..Cluster::default()
        };
        let has_change =
            |member: &InspectedMember| member.wal.iter().any(|wal| wal.changes.contains(change));
        if cluster.count_voters(members, has_change) >= cluster.quorum() {
            configuration.apply(change);
        }
    }
    configuration
}

fn report_disagreements(member: &mut InspectedMember, cluster: &Cluster) {
    if member.wal.is_none() {
        return;
    }
    let describe = |role| match role {
        Some(Role::Voter) => "a voter",
        Some(Role::Learner) => "a learner",
        None => "not a member",
    };
    for disagreement in &cluster.disagreements {
        let id = disagreement.id;
        let peer = cluster.membership.peers.get(&id);
        let mut text = format!(
            "the member list and Raft disagree: {} is {} in the list, but {} in Raft, which decides the quorum",
            peer.map_or_else(|| format!("{id:x}"), peer_name),
            describe(disagreement.listed),
            describe(disagreement.in_raft)
        );
        let mut etcd_error = "";
        if disagreement.is_stuck_learner() {
            let bug = updated_learner_bug().name();
            text += &format!(
                ". It cannot be promoted. An update of a learner's peer URLs causes this, as in {bug}"
            );
            etcd_error = "can only promote a learner member";
            member.is_stuck_learner |= member.id == Some(id);
        }
        member.add_finding(FindingKind::StaleMembers, text, etcd_error);
    }
}

/// Adds a finding to each member if a quorum needs a voter that was added, but has never started.
fn find_unstarted_voters(members: &mut [InspectedMember], cluster: &Cluster) {
    let has_files = |peer: &Peer| {
        members
            .iter()
            .flat_map(|member| &member.wal)
            .any(|wal| wal.member_id == peer.id)
    };
    let (unstarted, started): (Vec<_>, Vec<_>) = cluster
        .membership
        .voters()
        .partition(|peer| is_unstarted(peer) && !has_files(peer));
    if unstarted.is_empty() || started.len() >= cluster.quorum() {
        return;
    }
    let text = format!(
        "its cluster has no quorum without the voter at {}, which was added but has never started",
        and(unstarted.iter().map(|peer| peer.peer_urls.join(",")))
    );
    for member in members {
        if member.is_in_cluster && started.iter().any(|peer| member.id == Some(peer.id)) {
            member
                .find(
                    FindingKind::NoLeader,
                    text.clone(),
                    "etcdserver: request timed out",
                )
                .takes_writes(Answer::No);
        }
    }
}

fn find_removed(members: &mut [InspectedMember]) {
    for index in 0..members.len() {
        let member = &members[index];
        let Some(id) = member.id.filter(|_| member.is_in_cluster) else {
            continue;
        };
        let peers = || {
            members
                .iter()
                .filter(|other| other.is_in_cluster && other.wal.is_some())
        };
        let changes = |other: &InspectedMember| {
            other
                .wal
                .iter()
                .flat_map(|wal| wal.changes.clone())
                .collect::<Vec<_>>()
        };
        let forced_by = peers().find(|other| {
            changes(other)
                .iter()
                .any(|change| change.forced_removal() == Some(id))
        });
        // A removed member often exits before it learns that its removal was committed.
        let mut eventual = member.membership.clone();
        if peers().count() == 1 {
            for change in &changes(member) {
                eventual.apply(change);
            }
        }
        let text = if let Some(other) = forced_by {
            format!(
                "{} was started with --force-new-cluster and has another member list, without this member ({id:x})",
                other.name()
            )
        } else if eventual.removed.contains(&id)
            || peers().any(|other| other.membership.removed.contains(&id))
        {
            format!(
                "it was removed from the cluster (member ID {id:x}). Do not start it with --force-new-cluster"
            )
        } else {
            continue;
        };
        let etcd_error = "the member has been permanently removed from the cluster";
        members[index]
            .find(FindingKind::Removed, text, etcd_error)
            .starts(Answer::No);
    }
}

/// Finds the ID of each member whose files do not state it: by URL, by name, or by elimination.
fn identify(members: &mut [InspectedMember], cluster: &Cluster) {
    let is_unidentified = |member: &InspectedMember| member.is_data_dir() && member.id.is_none();
    let mut by_name = Vec::from_iter(0..members.len());
    by_name.sort_by_key(|index| members[*index].name().to_owned());
    for may_guess in [false, true] {
        for &index in &by_name {
            let member = &members[index];
            if !is_unidentified(member) {
                continue;
            }
            let peers = cluster.membership.peers.values();
            let mut free: Vec<_> = peers
                .filter(|peer| members.iter().all(|other| other.id != Some(peer.id)))
                .collect();
            free.sort_by_key(|peer| &peer.peer_urls);
            let own = member
                .wal
                .as_ref()
                .and_then(|wal| member.membership.peers.get(&wal.member_id));
            let is_match = |peer: &&&Peer| match own {
                Some(own) => own.peer_urls == peer.peer_urls,
                None => member.name().split('/').any(|part| part == peer.name),
            };
            let unidentified = members
                .iter()
                .filter(|other| is_unidentified(other) && other.is_in_cluster);
            let is_among_last =
                may_guess && member.is_in_cluster && free.len() == unidentified.count();
            let peer = free
                .iter()
                .find(is_match)
                .or(free.first().filter(|_| is_among_last));
            // The cluster may have dropped a member that its own database still lists.
            let former = member
                .membership
                .peers
                .values()
                .find(|peer| own.is_none() && is_match(&peer));
            let id = peer.copied().or(former).map(|peer| peer.id);
            if let Some(peer) = peer.filter(|_| may_guess && free.len() > 1) {
                members[index].note(format!(
                    "its files do not show which member it is, so the commands assume the one at {}",
                    peer.peer_urls.join(",")
                ));
            }
            members[index].id = id;
        }
    }
    for index in 0..members.len() {
        let (earlier, rest) = members.split_at_mut(index);
        let member = &mut rest[0];
        let own_id = member
            .wal
            .as_ref()
            .map(|wal| wal.member_id)
            .filter(|id| *id != 0);
        let Some(id) = own_id.or(member.id) else {
            continue;
        };
        member.report.id = Some(format!("{id:x}"));
        let peer = member
            .membership
            .peers
            .get(&id)
            .or(cluster.membership.peers.get(&id))
            .cloned();
        let peer = peer.or(member.former_peer.clone()).unwrap_or_default();
        member.report.etcd_name = Some(peer.name).filter(|name| !name.is_empty());
        if peer.is_learner {
            member.note("it is a learner, which rejects writes until it is promoted. If all voters are lost, --repair-from prints the commands; do not use --force-new-cluster");
            member.takes_writes(Answer::No);
        }
        if let Some(twin) = earlier
            .iter()
            .find(|other| other.id == Some(id) && member.is_in_cluster)
        {
            member.note(format!(
                "it has the same member ID as {}, so they count as one member",
                twin.name()
            ));
        }
    }
}

fn report_missing_wal(
    member: &mut InspectedMember,
    cluster: &Cluster,
    has_any_wal: bool,
    is_complete: bool,
) {
    const BOOTSTRAPPED: &str = "member has already been bootstrapped";
    let has_database = !member.report.files.is_empty() || member.is_faulty();
    if !has_database && member.id.is_none() && is_complete && has_any_wal {
        member.note("the directory is empty, and every voter has another one");
        member.starts(Answer::Unknown).right_data(Answer::Unknown);
    } else if !has_database
        && member
            .id
            .and_then(|id| cluster.membership.peers.get(&id))
            .is_some_and(is_unstarted)
    {
        member.find(
            FindingKind::EmptyDataDir,
            "it was added to the cluster, but has never started".into(),
            "",
        );
        member.starts(Answer::Unknown).right_data(Answer::No);
    } else if !has_database {
        let text = "its data directory is empty, but the cluster still lists the member".into();
        member.find(FindingKind::EmptyDataDir, text, BOOTSTRAPPED);
        member.starts(Answer::No).right_data(Answer::No);
    } else if has_any_wal {
        let text = "it has no WAL, so it cannot rejoin its cluster. If it runs with --wal-dir, pass that directory with --wal-dir".into();
        member
            .find(FindingKind::WalMissing, text, BOOTSTRAPPED)
            .starts(Answer::No);
    } else {
        member.doubt(
            "no WAL was read, because member/wal has none. If the member runs with --wal-dir, pass that directory with --wal-dir. Otherwise its WAL is lost: do not start it, and use --salvage",
        );
        member.starts(Answer::Unknown).right_data(Answer::Unknown);
    }
}

/// The alarms in a member's database.
pub(crate) fn stored_alarms(store: &datadir::Member) -> Result<Alarms, Error> {
    let mut alarms = Alarms::new();
    for row in store.database.rows("alarm")? {
        let alarm = AlarmMember::decode(row?.key()).unwrap_or_default();
        alarms.insert((alarm.alarm(), alarm.member_id));
    }
    Ok(alarms)
}

/// Applies an alarm request.
pub(crate) fn update_alarms(alarms: &mut Alarms, request: &api::pb::etcdserverpb::AlarmRequest) {
    let alarm = (request.alarm(), request.member_id);
    match request.action() {
        AlarmAction::Activate if alarm.0 != AlarmType::None => _ = alarms.insert(alarm),
        AlarmAction::Deactivate => _ = alarms.remove(&alarm),
        _ => {}
    }
}

/// The alarms that are active once the member has applied its WAL.
fn read_alarms(member: &InspectedMember) -> Result<Alarms, Error> {
    let mut alarms = member
        .store
        .as_ref()
        .map(stored_alarms)
        .transpose()?
        .unwrap_or_default();
    if let Some(wal) = &member.wal {
        for entry in wal.entries(member.meta.consistent_index.saturating_add(1)..=wal.last()) {
            if let Some(request) = entry?.request().and_then(|request| request.alarm) {
                update_alarms(&mut alarms, &request);
            }
        }
    }
    Ok(alarms)
}

fn report_alarms(member: &mut InspectedMember, alarms: &Alarms) {
    let raised_for = |kind| {
        let raised = alarms.iter().filter(|(alarm, _)| *alarm == kind);
        // An alarm for the whole cluster has the ID 0.
        let describe = |id: u64| match id {
            0 => "no particular member".into(),
            id => format!("member {id:x}"),
        };
        let ids: Vec<_> = raised.map(|(_, id)| describe(*id)).collect();
        (!ids.is_empty()).then(|| and(ids))
    };
    if let Some(ids) = raised_for(AlarmType::Nospace) {
        let text = format!(
            "a NOSPACE alarm (for {ids}) makes the cluster reject writes; the database has {}, of which {} is in use",
            bytes(member.report.size),
            bytes(member.report.size_in_use)
        );
        member.report.alarms.push("NOSPACE".into());
        member
            .find(
                FindingKind::NoSpaceAlarm,
                text,
                "mvcc: database space exceeded",
            )
            .takes_writes(Answer::No);
    }
    if let Some(ids) = raised_for(AlarmType::Corrupt) {
        let text = format!(
            "a CORRUPT alarm (for {ids}) makes the cluster reject writes until it is disarmed"
        );
        member.report.alarms.push("CORRUPT".into());
        member
            .find(
                FindingKind::CorruptAlarm,
                text,
                "etcdserver: corrupt cluster",
            )
            .takes_writes(Answer::No);
    }
}

/// Lowers the predictions that members accept writes if the cluster may lack a quorum, and notes lagging members.
/// Returns which voters were inspected.
pub(crate) fn check_quorum(
    members: &mut [InspectedMember],
    cluster: &Cluster,
    missing: &mut Vec<String>,
) -> Coverage {
    let voters = cluster.membership.voters().count();
    let is_read = |peer: &&Peer| members.iter().any(|member| member.id == Some(peer.id));
    let absent = cluster.membership.voters().filter(|peer| !is_read(peer));
    let absent: Vec<_> = absent
        .map(|peer| {
            let name = if is_unstarted(peer) {
                "an unstarted member"
            } else {
                &peer.name
            };
            format!("{name} ({:x})", peer.id)
        })
        .collect();
    let votes = |member: &InspectedMember| {
        member.is_in_cluster && member.report.answers.starts != Answer::No
    };
    let possible = cluster.count_voters(members, votes) + absent.len();
    let certain = cluster.count_voters(members, |member| {
        votes(member) && member.report.answers.starts == Answer::Yes
    });
    let has_quorum = match (possible >= cluster.quorum(), certain >= cluster.quorum()) {
        _ if voters == 0 => Answer::Yes,
        (false, _) => Answer::No,
        (true, false) => Answer::Unknown,
        (true, true) => Answer::Yes,
    };
    if has_quorum == Answer::No && voters > 1 {
        missing.push(format!(
            "The cluster has no quorum: it needs {} of its {voters} voters, and at most {possible} will start.",
            cluster.quorum()
        ));
    }
    let committed: BTreeMap<usize, u64> = members
        .iter()
        .filter(|member| member.is_in_cluster)
        .map(|member| (member.position, member.committed()))
        .collect();
    for member in members
        .iter_mut()
        .filter(|member| member.is_data_dir() && member.is_in_cluster)
    {
        member.takes_writes(has_quorum);
        note_lag(member, &committed);
    }
    Coverage {
        voters,
        voters_read: voters - absent.len(),
        absent,
        unchecked: Vec::new(),
    }
}

/// Notes how many committed entries a member lacks. `committed` has each member's commit index, by its position.
fn note_lag(member: &mut InspectedMember, committed: &BTreeMap<usize, u64>) {
    let (_, last) = member.progress();
    let lag = committed.values().max().unwrap_or(&0).saturating_sub(last);
    if lag == 0 || member.wal.is_none() || member.is_faulty() {
        return;
    }
    let entries = if lag == 1 { "entry" } else { "entries" };
    let is_ahead = |other| committed.get(other).is_some_and(|index| *index > last);
    if member.agreements.iter().any(is_ahead) {
        member.note(format!("it lags {lag} {entries} behind"));
    } else if member.conflicts.is_empty() {
        member.note(format!(
            "its WAL lacks {lag} committed {entries}. The files do not show whether its data is what the others had at entry {}",
            member.meta.consistent_index
        ));
    }
}

/// Warns if a quorum lacks an entry that another member knows to be committed. Raft rules that out at any one time, so either
/// their disks were rolled back, or they were copied earlier. The files cannot show which.
pub(crate) fn describe_lagging_quorum(
    members: &[InspectedMember],
    cluster: &Cluster,
) -> Option<String> {
    let logged = || {
        members
            .iter()
            .filter(|member| member.is_in_cluster && member.wal.is_some())
    };
    let newest = logged().max_by_key(|member| (member.highest_commit(), Reverse(member.name())))?;
    let entry = newest.highest_commit();
    let lacks_entry = |member: &InspectedMember| {
        let mut copies = logged().filter(|copy| copy.id == member.id);
        member.wal.is_some()
            && member.may_be_running()
            && member.shares_log_with(newest)
            && copies.all(|copy| copy.progress().1.max(copy.highest_commit()) < entry)
    };
    if cluster.count_voters(members, lacks_entry) < cluster.quorum() {
        return None;
    }
    let lacking = logged().filter(|member| lacks_entry(member));
    let name = newest.name();
    Some(format!(
        "Warning: a majority ({}) lacks the committed entry {entry}, which {name} has. That is harmless if their files were copied earlier. Otherwise they were rolled back, and lose acknowledged writes if they start: keep them stopped, and inspect only {name}, with --repair-from.",
        and(lacking.map(InspectedMember::name))
    ))
}

/// If the inspected members are not a quorum, finds the best member to rebuild the cluster from.
pub(crate) fn recovery_candidate(members: &[InspectedMember], coverage: &Coverage) -> Option<Left> {
    let can_start = |member: &&InspectedMember| {
        // The WAL in a copy of a running member can end before its database.
        let mut wal = member.wal.iter();
        let has_whole_wal = wal.any(|wal| wal.last() >= member.meta.consistent_index);
        let is_voter = member.own_peer().is_none_or(|peer| !peer.is_learner);
        member.is_in_cluster
            && is_voter
            && has_whole_wal
            && member.report.answers.starts == Answer::Yes
    };
    let newest = members
        .iter()
        .filter(can_start)
        .max_by_key(|member| (member.progress(), Reverse(member.name())))?;
    let wal = newest.wal.as_ref()?;
    (coverage.voters > 0 && 2 * coverage.voters_read <= coverage.voters).then(|| Left {
        of: coverage.voters,
        newest: newest.name().to_owned(),
        term: wal.last_term(),
        entry: wal.last(),
        drops: (newest.committed() < wal.last()).then(|| newest.committed() + 1),
    })
}
