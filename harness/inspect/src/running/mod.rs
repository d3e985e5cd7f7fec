//! Inspects running members, using only read requests.
//!
//! Keys are compared at the newest revision that every member has. If the revisions have diverged, or the members have
//! formed separate clusters, each member's current keys are compared instead. Several URLs of one member count once. A
//! learner rejects a login, so it is not compared with `--user`. The printed `etcdctl` commands go only to voters.

mod differences;
mod keys;
mod member;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api::errors::{is_auth_failed, messages};
use api::pb::etcdserverpb::{self as pb, StatusResponse};
use checker::history::words::{and, count};
use client::connect::{ConnectOptions, explain, query_failure};
use futures_util::future::{join_all, try_join_all};
use reports::inspection::{
    Advice, AdviceKind, AdviceStep, Answer, Finding, FindingKind, Inspection, Member, Verdict,
};
use reports::quoted;
use tonic::Status;

use self::differences::Differences;
use self::member::RunningMember;
use crate::advice::{Tools, compact_command, defragment_learner, step};

/// Each alarm with its finding and the error that writes get.
const ALARMS: [(&str, FindingKind, &str); 2] = [
    (
        "NOSPACE",
        FindingKind::NoSpaceAlarm,
        "database space exceeded",
    ),
    ("CORRUPT", FindingKind::CorruptAlarm, "corrupt cluster"),
];

const COMMON_REVISION: &str = "Keys were compared at the newest revision that every member has.";
const OWN_REVISIONS: &str = "Each member's keys were read at its own revision, so a write in that moment can appear as a difference.";

/// Compares the members at these endpoints. Fails if the options are invalid or the login is rejected.
pub async fn inspect(options: &ConnectOptions) -> anyhow::Result<Inspection> {
    let mut found = Inspection {
        running: true,
        ..Inspection::default()
    };
    let (mut members, listed) = connect(&mut found, options).await?;
    let clusters = BTreeSet::from_iter(
        found
            .members
            .iter()
            .filter_map(|member| member.cluster_id.as_ref()),
    );
    let is_split = clusters.len() > 1;
    if is_split {
        let each = clusters.iter().map(|id| {
            let members = found
                .members
                .iter()
                .filter(|member| member.cluster_id.as_ref() == Some(id));
            format!("{} in {id}", and(members.map(|member| &member.name)))
        });
        let each = Vec::from_iter(each).join("; ");
        if !list_each_other(&members, &found).await {
            found.missing.push(format!(
                "These are members of different clusters ({each}): compare members of the same cluster."
            ));
            return Ok(found);
        }
        found.missing.push(format!(
            "These members should be peers, but have formed different clusters ({each})."
        ));
    }
    if members.is_empty() {
        return Ok(found);
    }

    let mut differences = Differences::new(members.len());
    let have_diverged =
        is_split || compare_revisions(&mut found, &mut members, &mut differences).await;
    let revisions = Vec::from_iter(members.iter().map(|member| member.revision));
    let compared = keys::compare(&mut found, &mut members, have_diverged, &mut differences).await;
    let has_all_keys = compared.is_ok();
    found
        .coverage
        .unchecked
        .push("Leases, users and roles were not compared: that needs the members' files.".into());
    let is_complete = compared.is_ok() && members.len() == found.members.len();
    found.missing.extend(compared.err());
    if have_diverged || found.keys_differ > 0 {
        found.verdict = Verdict::Differ;
        if has_all_keys {
            found.missing.push(
                if have_diverged {
                    OWN_REVISIONS
                } else {
                    COMMON_REVISION
                }
                .into(),
            );
            differences.add_findings(&mut found, &members, &revisions);
        }
        found.advice = vec![differences.advise(&members)];
        return Ok(found);
    }
    found.verdict = if found
        .members
        .iter()
        .any(|member| !member.findings.is_empty())
    {
        Verdict::Damaged
    } else if members.len() < 2 {
        found
            .missing
            .push("At least two members must respond for a comparison.".into());
        Verdict::Unknown
    } else if is_complete {
        Verdict::Same
    } else {
        Verdict::Unknown
    };
    found.advice = advise(&found, &members, &listed);
    Ok(found)
}

/// Whether a member has the peer URL of a member of another cluster in its member list.
async fn list_each_other(members: &[RunningMember], found: &Inspection) -> bool {
    let (mut own_urls, mut peer_urls) = (Vec::new(), Vec::new());
    for member in members {
        let report = &found.members[member.position];
        for entry in member.member_list().await.unwrap_or_default() {
            let is_own = report.id == Some(format!("{:x}", entry.id));
            let urls = if is_own {
                &mut own_urls
            } else {
                &mut peer_urls
            };
            urls.extend(
                entry
                    .peer_urls
                    .into_iter()
                    .map(|url| (url, &report.cluster_id)),
            );
        }
    }
    own_urls.iter().any(|own| {
        peer_urls
            .iter()
            .any(|peer| own.0 == peer.0 && own.1 != peer.1)
    })
}

/// Connects and logs in to all endpoints at once, and adds each to the inspection. Returns the members that respond,
/// without duplicates, and the member list.
async fn connect(
    found: &mut Inspection,
    options: &ConnectOptions,
) -> anyhow::Result<(Vec<RunningMember>, Vec<pb::Member>)> {
    let connections = options.connect()?.into_iter();
    let attempts = connections.map(|connection| async move {
        let mut member = RunningMember {
            position: 0,
            connection,
            revision: 0,
            is_learner: false,
        };
        let status = match member.connection.log_in().await {
            Ok(()) => member.status_after_election().await,
            Err(status) => Err(status),
        };
        let list = match status {
            Ok(_) => member.member_list().await.unwrap_or_default(),
            Err(_) => Vec::new(),
        };
        (member, status, list)
    });
    let (mut members, mut reached, mut listed) = (Vec::new(), BTreeMap::new(), Vec::new());
    for (mut member, status, list) in join_all(attempts).await {
        let name = member.connection.address.clone();
        match status {
            Ok(status) => {
                // Members that were cloned share their IDs, but advertise different URLs.
                let header = status.header.unwrap_or_default();
                let own = list.iter().find(|entry| entry.id == header.member_id);
                let urls = own.map(|entry| entry.client_urls.clone());
                let identity = (header.cluster_id, header.member_id, urls);
                if let Some(first) = reached.get(&identity) {
                    let text = format!("Skipped {name}: it is the same member as {first}.");
                    found.skipped.push(text);
                    continue;
                }
                reached.insert(identity, name.clone());
                if listed.is_empty() {
                    listed = list;
                }
                member.position = found.members.len();
                found.members.push(describe(name, status));
                members.push(member);
            }
            Err(status) if is_auth_failed(status.code() as i32, status.message()) => {
                anyhow::bail!("{name} rejected --user: {}", status.message());
            }
            Err(status) => {
                found
                    .missing
                    .push(query_failure(&name, &explain(&status)) + ".");
                found.members.push(Member {
                    name,
                    ..Member::default()
                });
            }
        }
    }
    add_member_list(found, &listed);
    Ok((members, listed))
}

fn describe(name: String, status: StatusResponse) -> Member {
    let header = status.header.unwrap_or_default();
    let mut member = Member {
        name,
        release: status.version,
        revision: header.revision,
        noted: status.raft_applied_index,
        last_entry: status.raft_index,
        id: Some(format!("{:x}", header.member_id)),
        cluster_id: Some(format!("{:x}", header.cluster_id)),
        size: status.db_size.try_into().unwrap_or(0),
        size_in_use: status.db_size_in_use.try_into().unwrap_or(0),
        notes: status.errors,
        ..Member::default()
    };
    member.answers.starts = Answer::Yes;
    if status.is_learner {
        member.answers.takes_writes = Answer::No;
    }
    if status.leader == 0 {
        member.notes.retain(|note| !messages::is_no_leader(note));
        member.answers.takes_writes = Answer::No;
        member.findings.push(Finding {
            kind: FindingKind::NoLeader,
            text: "there is no leader, because too few voters are running or reachable. Start the others; if they do not start, inspect copies of their data directories".into(),
            etcd_error: Some("etcdserver: no leader".into()),
        });
    }
    for (alarm, kind, error) in ALARMS {
        if member.notes.iter().any(|note| note.contains(alarm)) {
            member.notes.retain(|note| !note.contains(alarm));
            member.alarms.push(alarm.into());
            member.answers.takes_writes = Answer::No;
            member.findings.push(Finding {
                kind,
                text: format!("the cluster has a {alarm} alarm, so it rejects writes"),
                etcd_error: Some(error.into()),
            });
        }
    }
    member
}

/// Adds the members' names, and notes those that `--endpoints` does not reach.
fn add_member_list(found: &mut Inspection, listed: &[pb::Member]) {
    let mut absent = Vec::new();
    for entry in listed {
        let id = Some(format!("{:x}", entry.id));
        let mut rows = found
            .members
            .iter_mut()
            .filter(|member| member.id == id)
            .peekable();
        if rows.peek().is_none() {
            let unstarted = || format!("the unstarted member at {}", entry.peer_urls.join(","));
            absent.push(entry.client_urls.first().cloned().unwrap_or_else(unstarted));
        }
        rows.for_each(|member| member.etcd_name = Some(entry.name.clone()));
    }
    if !absent.is_empty() {
        let all = count(listed.len(), "member");
        found
            .missing
            .push(format!("The cluster has {all}; not read: {}.", and(absent)));
    }
}

/// Finds members that have applied as many entries as another member, but are at a lower revision.
///
/// Status does not read its fields atomically, so each field comes from its own round of requests, in an order that
/// rules out false alarms: revision, commit index, applied index, and revision again.
async fn compare_revisions(
    found: &mut Inspection,
    members: &mut [RunningMember],
    differences: &mut Differences,
) -> bool {
    let mut round = async || -> Result<Vec<StatusResponse>, Status> {
        try_join_all(members.iter_mut().map(RunningMember::status)).await
    };
    let (Ok(first), Ok(committed), Ok(applied), Ok(last)) =
        (round().await, round().await, round().await, round().await)
    else {
        return false;
    };
    let revision = |status: &StatusResponse| status.header.map_or(0, |header| header.revision);
    let is_behind = |lower: usize, higher: usize| {
        applied[lower].raft_applied_index >= committed[higher].raft_index
            && revision(&last[lower]) < revision(&first[higher])
    };
    let mut is_found = false;
    for (number, member) in members.iter().enumerate() {
        let others = || 0..members.len();
        for higher in others().filter(|higher| is_behind(number, *higher)) {
            differences.add_revision_gap(number, higher);
        }
        if let Some(higher) = others().find(|higher| is_behind(number, *higher)) {
            is_found = true;
            found.missing.push(format!(
                "{} has applied entry {} and is at revision {}, but {} reached revision {} with no more entries.",
                member.connection.address,
                applied[number].raft_applied_index,
                revision(&last[number]),
                members[higher].connection.address,
                revision(&first[higher]),
            ));
        }
    }
    is_found
}

/// Advises how to clear an alarm.
fn advise(found: &Inspection, members: &[RunningMember], listed: &[pb::Member]) -> Vec<Advice> {
    let has_alarm = |alarm: &str| {
        found
            .members
            .iter()
            .flat_map(|member| &member.alarms)
            .any(|name| name == alarm)
    };
    // A learner rejects all of these requests.
    let voters = members.iter().filter(|member| !member.is_learner);
    let mut urls: Vec<_> = voters.map(|member| member.connection.url()).collect();
    if urls.is_empty() {
        urls.push("VOTER_URLS");
    }
    let etcdctl = format!("etcdctl --endpoints {}", quoted(&urls.join(",")));
    let step = |text: &str, arguments: &str| AdviceStep {
        text: text.into(),
        command: Some(format!("{etcdctl} {arguments}")),
    };
    let (kind, title, steps) = if found.verdict != Verdict::Damaged {
        return Vec::new();
    } else if has_alarm("CORRUPT") {
        let text = "The alarm blocks reads too, so compare copies of the data directories with `gauntlet inspect`, and replace any member that differs. Then disarm the alarm.";
        (
            AdviceKind::DisarmAlarm,
            "Clear the CORRUPT alarm",
            vec![step(text, "alarm disarm")],
        )
    } else if has_alarm("NOSPACE") {
        let mut steps = vec![
            AdviceStep {
                text: "Delete keys that you do not need, and compact. etcdctl needs the same TLS and login flags as gauntlet.".into(),
                command: Some(compact_command(&etcdctl)),
            },
            step(
                "Defragment. Each member is blocked during its turn.",
                "defrag --command-timeout 10m",
            ),
        ];
        steps.extend(shrink_learners(found, members, listed));
        steps.push(step(
            "Disarm the alarm. If it returns, raise --quota-backend-bytes.",
            "alarm disarm",
        ));
        (AdviceKind::FreeSpace, "Free space", steps)
    } else {
        return Vec::new();
    };
    vec![Advice {
        kind,
        title: title.into(),
        steps,
        kubeadm: None,
        k3s: None,
    }]
}

/// Steps that defragment each learner, whether it was reached or only a voter lists it.
fn shrink_learners(
    found: &Inspection,
    members: &[RunningMember],
    listed: &[pb::Member],
) -> Vec<AdviceStep> {
    let report = |member: &RunningMember| &found.members[member.position];
    let reached = members
        .iter()
        .filter(|member| member.is_learner)
        .map(report);
    let mut learners: Vec<_> = reached
        .map(|learner| (&learner.name, Some(learner.size)))
        .collect();
    for entry in listed {
        let id = Some(format!("{:x}", entry.id));
        let is_reached = members.iter().any(|member| report(member).id == id);
        // A member has no name until it has started.
        if entry.is_learner && !is_reached && !entry.name.is_empty() {
            learners.push((&entry.name, None));
        }
    }
    let version = members.first().map_or("", |member| &report(member).release);
    let tools = Tools::of_version(version);
    let steps = learners.into_iter().flat_map(|(name, size)| {
        [
            defragment_learner(name, size, Path::new("DATA_DIR"), &tools),
            step(format!("Start {name} again.")),
        ]
    });
    steps.collect()
}
