//! Turns a diagnosis into the commands that repair the cluster.
//!
//! If members need new data, [`sources`] works out what each input recovers, [`decision`] chooses the source that
//! contains the others, [`losses`] states what is lost, and [`procedures`] writes the commands. [`in_place`] has the
//! repairs that discard nothing. [`upgrade`] keeps a repair from triggering a known bug.

mod decision;
mod in_place;
mod losses;
mod procedures;
mod roster;
mod sources;
mod steps;
mod tools;
mod upgrade;

use checker::history::words::and;
use datadir::{Error, Peer};
use reports::inspection::{Advice, AdviceKind, Answer, FindingKind};
use semver::Version;

use self::decision::{Outage, Repair, Ruling};
use self::in_place::RepairedCluster;
#[cfg(test)]
pub(crate) use self::losses::LOSS;
pub(crate) use self::losses::describe_keys;
use self::procedures::Procedures;
use self::sources::Source;
pub(crate) use self::steps::{
    advice, command, compact_command, defragment_learner, peer_name, step, unused_path,
};
pub(crate) use self::tools::Tools;
use crate::cluster::Cluster;
use crate::member::InspectedMember;

/// The kinds of finding that do not require a member's data to be discarded.
const REPAIRABLE: [FindingKind; 8] = [
    FindingKind::ProxyDir,
    FindingKind::WrongRelease,
    FindingKind::V2Data,
    FindingKind::StaleMembers,
    FindingKind::DatabaseRebuilt,
    FindingKind::NoSpaceAlarm,
    FindingKind::CorruptAlarm,
    FindingKind::NoLeader,
];

fn needs_new_data(member: &InspectedMember) -> bool {
    let mut findings = member.report.findings.iter();
    member.is_stuck_learner || findings.any(|finding| !REPAIRABLE.contains(&finding.kind))
}

/// Chooses the procedures, and adds a finding to each member that lacks the chosen data. `keep` names the input whose
/// data the user has chosen. Fails if that input has no data.
pub(crate) fn advise(
    members: &mut [InspectedMember],
    cluster: &Cluster,
    release: Option<&Version>,
    keep: Option<&str>,
) -> Result<Vec<Advice>, Error> {
    let Recovery {
        mut procedures,
        peers,
        rulings,
    } = plan_recovery(members, cluster, release, keep)?;
    for (position, ruling) in rulings {
        let member = &mut members[position];
        match ruling {
            Ruling::Wrong(kind, text) => member.find(kind, text, "").right_data(Answer::No),
            Ruling::Suspect(kind, text) => member.find(kind, text, "").right_data(Answer::Unknown),
            Ruling::Open => member.right_data(Answer::Unknown),
            Ruling::Unrestored(text) => {
                member.doubt(text);
                member
            }
        };
    }
    let first = procedures.first().map(|procedure| procedure.kind);
    if first == Some(AdviceKind::KeepAll) {
        return Ok(procedures);
    }
    if first.is_some()
        && let Some(step) =
            upgrade::upgrade_step(&procedures, members, Tools::of(members, release).target())
    {
        procedures[0].steps.insert(0, step);
    }
    let keeps_cluster = first.is_none_or(|kind| kind == AdviceKind::ReplaceMember);
    let before = in_place::before_recovery(members, keeps_cluster);
    let peers = peers.unwrap_or_else(|| cluster.membership.peers.values().cloned().collect());
    let repaired = RepairedCluster {
        cluster,
        peers,
        release,
        has_new_data: first.is_some(),
    };
    let after = in_place::after_recovery(members, &repaired);
    Ok([before, procedures, after].concat())
}

/// The procedures that give members new data, and the ruling on each member that differs, by its position.
#[derive(Default)]
struct Recovery {
    procedures: Vec<Advice>,
    /// The member list after the procedures, if they change it.
    peers: Option<Vec<Peer>>,
    rulings: Vec<(usize, Ruling)>,
}

fn plan_recovery(
    members: &[InspectedMember],
    cluster: &Cluster,
    release: Option<&Version>,
    keep: Option<&str>,
) -> Result<Recovery, Error> {
    let nodes = roster::nodes(members, cluster);
    let mut inputs = Vec::from_iter(nodes.iter().map(|node| node.member));
    let is_broken = members.iter().any(|member| !member.conflicts.is_empty())
        || inputs.iter().any(|member| {
            needs_new_data(member) || member.has(FindingKind::NoLeader) || !member.is_in_cluster
        });
    let may_have_wrong_backup = inputs.iter().any(|member| member.is_restored())
        && members.iter().any(|member| !member.is_data_dir());
    if !is_broken && !may_have_wrong_backup && keep.is_none() {
        return Ok(Recovery::default());
    }
    inputs.extend(members.iter().filter(|member| !member.is_data_dir()));
    let kept = keep
        .map(|name| find_kept(name, &inputs, members))
        .transpose()?;
    let sources = match sources::list(&inputs, members) {
        Ok(sources) => sources,
        Err(error) => {
            let procedures = vec![losses::keep_everything(&error)];
            return Ok(Recovery {
                procedures,
                ..Recovery::default()
            });
        }
    };
    let outage = Outage {
        members,
        cluster,
        tools: &Tools::of(members, release),
        nodes,
        sources,
        has_lost_unread: !is_broken,
    };
    let chosen = outage.choose().filter(|_| is_broken);
    let requested = kept.as_ref().map(|source| Repair {
        source: Some(source),
        method: outage.method(source),
    });
    let (procedures, peers) = match requested.or(chosen).map(|repair| outage.procedures(repair)) {
        Some(Some(Procedures { advice, peers })) => (advice, Some(peers)),
        None if is_broken => (vec![outage.offer_choice()], None),
        Some(None) | None => (Vec::new(), None),
    };
    let rulings = if is_broken {
        outage.rulings(chosen.and_then(|repair| repair.source))
    } else {
        outage.unrestored_backups()
    };
    Ok(Recovery {
        procedures,
        peers,
        rulings,
    })
}

/// Reads the input that `--repair-from` names.
fn find_kept<'m>(
    name: &str,
    inputs: &[&'m InspectedMember],
    members: &'m [InspectedMember],
) -> Result<Source<'m>, Error> {
    let reject = |why: String| Error::NotEtcd {
        path: format!("--repair-from {name}").into(),
        why,
    };
    if !inputs.iter().any(|input| input.is_data_dir()) {
        return Err(reject(
            "also pass the data directories of one cluster, even if they are empty".into(),
        ));
    }
    let input = inputs.iter().find(|input| input.is_named(name));
    let input = input.ok_or_else(|| {
        reject(format!(
            "no input has this name; they are {}",
            and(inputs.iter().map(|input| input.name()))
        ))
    })?;
    Source::read(input, members, input.is_faulty())
        .map_err(|error| reject(format!("{error}. Choose another input")))
}
