//! Hashes and compacted revisions.

use crate::verdict::{Finding, FindingKind};
use std::collections::{BTreeMap, BTreeSet};

use api::errors::is_future_revision;

use super::{Odd, odd_camps};
use crate::checks::at_rest::{Content, Contents, Quiet};
use crate::checks::findings::Findings;
use crate::history::words::{and, ms, verb};
use crate::history::{Asked, MaintenanceRequest, Outcome, Purpose, Request, Response};
use crate::run::{Roster, Run, error_text};

/// A hash difference that the contents do not confirm counts once it was seen this far apart: a
/// compaction that is still deleting changes hashes for moments.
const APART_NS: u64 = 1_000_000_000;

#[derive(Clone, Copy)]
struct Hash<'a> {
    member: &'a str,
    round: u32,
    hash: u32,
    revision: i64,
    compacted: i64,
    asked: &'a Asked,
}

pub(super) fn compare(
    run: &Run<'_>,
    roster: &Roster<'_>,
    quiet: &Quiet<'_>,
    contents: &Contents<'_>,
    findings: &mut Findings,
) {
    let hashes: Vec<_> = run
        .asked_for(Purpose::ConvergenceHash)
        .filter_map(read)
        .collect();
    let mut last: BTreeMap<&str, Hash<'_>> = BTreeMap::new();
    for hash in hashes
        .iter()
        .filter(|hash| roster.voters.contains(hash.member))
    {
        last.insert(hash.member, *hash);
    }
    if run.about.foreign_compactions {
        // An automatic compaction can be applied between the Status rounds and two members' hashes.
        let why = "the store compacts by itself";
        findings.not_judged(last.len(), "compact revision", why);
    } else {
        compacted(quiet, &last, findings);
    }
    findings.not_judged(
        roster.learners.len(),
        "hash value",
        "learners reject HashKV",
    );
    same_revision(&hashes, &last, contents, findings);
    if roster.voters.len() > 1 {
        missing(run, roster, quiet, &last, findings);
    }
}

fn read(asked: &Asked) -> Option<Hash<'_>> {
    let Outcome::Ok {
        response: Response::HashKv(answer),
    } = &asked.outcome
    else {
        return None;
    };
    let wanted = match asked.request {
        Request::Maintenance(MaintenanceRequest::HashKv { revision }) if revision > 0 => revision,
        _ => answer.header.revision,
    };
    let revision = if answer.hash_revision > 0 {
        answer.hash_revision
    } else {
        wanted
    };
    Some(Hash {
        member: &asked.member,
        round: asked.round,
        hash: answer.hash,
        revision,
        compacted: answer.compact_revision,
        asked,
    })
}

fn compacted(quiet: &Quiet<'_>, last: &BTreeMap<&str, Hash<'_>>, findings: &mut Findings) {
    for (applied, group) in &quiet.groups {
        let mut camps: BTreeMap<i64, Vec<Hash<'_>>> = BTreeMap::new();
        for hash in group.iter().filter_map(|settled| last.get(settled.member)) {
            camps.entry(hash.compacted).or_default().push(*hash);
        }
        // A member keeps the hashes that it took at compactions. Asked for such a revision it answers with that
        // hash, and names the compaction before.
        let furthest = camps.last_key_value().map(|(revision, _)| *revision);
        if camps
            .values()
            .flatten()
            .any(|hash| Some(hash.revision) == furthest)
        {
            continue;
        }
        for camps in odd_camps(&camps) {
            let (revision, other) = (*camps.state, *camps.usual);
            let (names, rest) = (members(camps.camp), members(camps.others));
            let title = format!(
                "{} {} compacted up to revision {revision} and {} up to {other}, all at applied index {applied}",
                and(&names),
                verb(names.len(), "is", "are"),
                and(&rest),
            );
            let rule = format!(
                "All are at applied index {applied}, where a compaction is an entry like any other: it is applied on each of them or on none."
            );
            let odd = Finding::new(title, Vec::new()).by_rule(rule);
            let odd = cited(camps.accused(odd, &names), &camps);
            findings.broken(
                FindingKind::Compaction,
                odd.of_revisions(&[revision, other]),
            );
        }
    }
}

fn same_revision(
    all: &[Hash<'_>],
    last: &BTreeMap<&str, Hash<'_>>,
    contents: &Contents<'_>,
    findings: &mut Findings,
) {
    let mut comparable: BTreeMap<(i64, i64), BTreeMap<u32, Vec<Hash<'_>>>> = BTreeMap::new();
    for hash in last.values() {
        let camps = comparable
            .entry((hash.revision, hash.compacted))
            .or_default();
        camps.entry(hash.hash).or_default().push(*hash);
    }
    let revisions: BTreeSet<_> = last.values().map(|hash| hash.revision).collect();
    if revisions.len() > 1 {
        let number = revisions.len();
        let title = format!("hashes were taken at {number} revisions and cannot all be compared");
        let why = "HashKV must be asked of every member at one revision.";
        findings.undecided(Finding::new(title, vec![why.into()]));
    }
    for ((revision, compact), camps) in comparable {
        match camps.values().map(Vec::len).sum() {
            1 => findings.not_judged(1, "hash value", "no other voter hashed the same revisions"),
            hashes => findings.judged(hashes, "hash value"),
        }
        for camps in odd_camps(&camps) {
            different((revision, compact), &camps, all, contents, findings);
        }
    }
}

fn different(
    (revision, compact): (i64, i64),
    camps: &Odd<'_, u32, Hash<'_>>,
    all: &[Hash<'_>],
    contents: &Contents<'_>,
    findings: &mut Findings,
) {
    let (names, rest) = (members(camps.camp), members(camps.others));
    let (Some(one), Some(other)) = (camps.camp.first(), camps.others.first()) else {
        return;
    };
    let title = format!(
        "{} {} hash {:08x} of revision {revision} and {} {} {:08x}",
        and(&names),
        verb(names.len(), "has", "have"),
        one.hash,
        and(&rest),
        verb(rest.len(), "has", "have"),
        other.hash,
    );
    let rule = format!(
        "The hash covers every key with all its revisions up to {revision}, above the compacted revision {compact}, which is the same on all of them: equal stores have equal hashes."
    );
    let odd = Finding::new(title, Vec::new()).by_rule(rule);
    let mut odd = cited(camps.accused(odd, &names), camps).of_revisions(&[revision]);
    let confirmed = match (
        contents.serializable.get(one.member),
        contents.serializable.get(other.member),
    ) {
        // A lease can expire between two reads at different revisions.
        (Some(one), Some(other)) if one.revision != other.revision => {
            let keys = |content: &Content<'_>| {
                let permanent = content.keys.values().filter(|kv| kv.lease == 0);
                permanent.map(|kv| (*kv).clone()).collect::<Vec<_>>()
            };
            keys(one) != keys(other)
        }
        (Some(one), Some(other)) => one.keys != other.keys,
        _ => false,
    };
    if confirmed || compact <= 0 || lasted(one, other, all) {
        findings.broken(FindingKind::Hash, odd);
    } else {
        odd.title = format!("{}, which an unfinished compaction can explain", odd.title);
        findings.undecided(odd.because(
            "The contents do not differ and the hashes were not compared twice a second apart: while a compaction is still deleting, hashes cover what it has left.",
        ));
    }
}

/// True if an earlier round, well before the last, saw the two members differ as well.
fn lasted(one: &Hash<'_>, other: &Hash<'_>, all: &[Hash<'_>]) -> bool {
    let of = |member: &str, round: u32| {
        all.iter()
            .find(|hash| hash.member == member && hash.round == round)
    };
    let now = one.asked.at.min(other.asked.at);
    all.iter()
        .filter(|early| early.member == one.member)
        .any(|early| {
            of(other.member, early.round).is_some_and(|peer| {
                early.hash != peer.hash
                    && (early.revision, early.compacted) == (peer.revision, peer.compacted)
                    && early.asked.until.max(peer.asked.until) + APART_NS <= now
            })
        })
}

fn missing(
    run: &Run<'_>,
    roster: &Roster<'_>,
    quiet: &Quiet<'_>,
    last: &BTreeMap<&str, Hash<'_>>,
    findings: &mut Findings,
) {
    for &voter in roster
        .voters
        .iter()
        .filter(|voter| !last.contains_key(*voter))
    {
        let refusal = run
            .asked_for(Purpose::ConvergenceHash)
            .filter(|a| a.member == voter)
            .last();
        let Some(asked) = refusal else {
            let title = format!("{voter}'s hash could not be judged: nobody asked for it");
            findings.undecided(Finding::new(title, vec![]));
            continue;
        };
        if let Outcome::Error { code, message, .. } = &asked.outcome
            && is_future_revision(*code, message)
            && is_behind_its_equals(voter, quiet)
        {
            continue;
        }
        let answer = error_text(&asked.outcome);
        let title = format!("{voter}'s hash could not be judged: it answered {answer}");
        let when = format!("It was last asked at {}.", ms(asked.at));
        let undecided = Finding::new(title, vec![when]).about(&[voter]);
        findings.undecided(undecided.observed([asked.id]));
    }
}

/// True if another member has a higher revision at the same applied index: that is proof without a
/// hash.
fn is_behind_its_equals(member: &str, quiet: &Quiet<'_>) -> bool {
    quiet.settled(member).is_some_and(|own| {
        quiet
            .groups
            .get(&own.applied)
            .is_some_and(|group| group.iter().any(|settled| settled.revision > own.revision))
    })
}

fn members<'a>(camp: &[Hash<'a>]) -> Vec<&'a str> {
    camp.iter().map(|hash| hash.member).collect()
}

fn cited<K>(finding: Finding, camps: &Odd<'_, K, Hash<'_>>) -> Finding {
    let both = || camps.camp.iter().chain(camps.others);
    let at = both().map(|hash| hash.asked.until).max();
    let found = finding.observed(both().map(|hash| hash.asked.id));
    Finding { at, ..found }
}
