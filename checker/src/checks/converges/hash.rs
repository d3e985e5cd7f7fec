//! Compares the members' hashes and compact revisions.
//!
//! Each member is hashed at every final revision that it has reached, so one that is behind does not limit the comparison of
//! the others.

use crate::verdict::{Finding, FindingKind, Gap};
use std::collections::{BTreeMap, BTreeSet};

use api::errors::is_future_revision;

use super::{DivergedGroup, diverged_groups};
use crate::checks::at_rest::{FinalRead, FinalReads, StatusRounds, UNREAD_AT_BOUNDARY};
use crate::checks::findings::Findings;
use crate::history::words::{and, compaction, timestamp, verb};
use crate::history::{Asked, MaintenanceRequest, Outcome, Purpose, Request, Response};
use crate::run::{OptionalRule, Roster, Run, error_text};

/// If two members have equal key-values, a difference in their hashes is a violation only if it was seen twice, at
/// least this long apart. A compaction that is still deleting revisions changes hashes temporarily.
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
    quiet: &StatusRounds<'_>,
    contents: &FinalReads<'_>,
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
    if !run.applies(OptionalRule::FinalCompactions) {
        // An automatic compaction can be applied between the Status rounds and two members' hashes.
        let why = "auto-compaction is enabled";
        findings.not_judged(Gap::NotExposed, last.len(), "compact revision", why);
    } else {
        compacted(quiet, &last, findings);
    }
    findings.not_judged(
        Gap::NotExposed,
        roster.learners.len(),
        "hash value",
        "learners reject HashKV",
    );
    // An active fault can hold up a compaction for any time, so earlier rounds prove nothing.
    let is_healed = run.boundary().is_none_or(|boundary| boundary.healed);
    let rounds = is_healed.then_some(&hashes[..]);
    same_revision(
        rounds,
        &at_final_revisions(&hashes, &last),
        contents,
        findings,
    );
    if contents.pinned_at.is_some() {
        findings.not_judged(
            Gap::OtherSegment,
            roster.voters.len() - last.len(),
            "hash value",
            UNREAD_AT_BOUNDARY,
        );
    } else if roster.voters.len() > 1 {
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

fn compacted(quiet: &StatusRounds<'_>, last: &BTreeMap<&str, Hash<'_>>, findings: &mut Findings) {
    for (applied, group) in &quiet.groups {
        let mut groups: BTreeMap<i64, Vec<Hash<'_>>> = BTreeMap::new();
        for hash in group.iter().filter_map(|settled| last.get(settled.member)) {
            groups.entry(hash.compacted).or_default().push(*hash);
        }
        // A member caches the hashes that it computed during compactions. For such a revision it returns the cached
        // hash and the previous compact revision.
        let furthest = groups.last_key_value().map(|(revision, _)| *revision);
        if groups
            .values()
            .flatten()
            .any(|hash| Some(hash.revision) == furthest)
        {
            continue;
        }
        for groups in diverged_groups(&groups) {
            let (revision, right) = (*groups.state, *groups.usual);
            let (names, rest) = (members(groups.group), members(groups.others));
            let title = format!(
                "{} {} {} and {} {}, all at applied index {applied}",
                and(&names),
                verb(names.len(), "is", "are"),
                compaction(revision),
                and(&rest),
                match (revision > 0, right > 0) {
                    (true, true) => format!("up to {right}"),
                    _ => format!("{} {}", verb(rest.len(), "is", "are"), compaction(right)),
                },
            );
            let rule = format!(
                "All are at applied index {applied}, and a compaction is a Raft entry: either all of them have applied it or none has."
            );
            let diverged = Finding::new(title, Vec::new()).by_rule(rule);
            let diverged = cited(groups.name_faulty(diverged, &names), &groups);
            findings.add_violation(
                FindingKind::Compaction,
                diverged.of_revisions(&[revision, right]),
            );
        }
    }
}

/// Each member's last hash of each revision at which any member was hashed last.
fn at_final_revisions<'a>(all: &[Hash<'a>], last: &BTreeMap<&str, Hash<'a>>) -> Vec<Hash<'a>> {
    let mut hashes = BTreeMap::new();
    for hash in all.iter().filter(|hash| last.contains_key(hash.member)) {
        if last.values().any(|other| other.revision == hash.revision) {
            hashes.insert((hash.member, hash.revision), *hash);
        }
    }
    hashes.into_values().collect()
}

fn same_revision(
    all: Option<&[Hash<'_>]>,
    last: &[Hash<'_>],
    contents: &FinalReads<'_>,
    findings: &mut Findings,
) {
    let mut comparable: BTreeMap<(i64, i64), BTreeMap<u32, Vec<Hash<'_>>>> = BTreeMap::new();
    for hash in last {
        let groups = comparable
            .entry((hash.revision, hash.compacted))
            .or_default();
        groups.entry(hash.hash).or_default().push(*hash);
    }
    let revisions: BTreeSet<_> = last.iter().map(|hash| hash.revision).collect();
    let hashed: BTreeSet<_> = last.iter().map(|hash| hash.member).collect();
    let is_common = |revision: &i64| {
        last.iter()
            .filter(|hash| hash.revision == *revision)
            .count()
            == hashed.len()
    };
    if revisions.len() > 1 && !revisions.iter().any(is_common) {
        let number = revisions.len();
        let title = format!("hashes were taken at {number} revisions and cannot all be compared");
        let why = "HashKV must be requested from every member at the same revision.";
        findings.inconclusive(Finding::new(title, vec![why.into()]));
    }
    for ((revision, compact), groups) in comparable {
        match groups.values().map(Vec::len).sum() {
            1 => findings.not_judged(
                Gap::NothingToJudge,
                1,
                "hash value",
                "no other voter hashed the same revisions",
            ),
            hashes => findings.judged(hashes, "hash value"),
        }
        for groups in diverged_groups(&groups) {
            report_difference((revision, compact), &groups, all, contents, findings);
        }
    }
}

fn report_difference(
    (revision, compact): (i64, i64),
    groups: &DivergedGroup<'_, u32, Hash<'_>>,
    all: Option<&[Hash<'_>]>,
    contents: &FinalReads<'_>,
    findings: &mut Findings,
) {
    let (names, rest) = (members(groups.group), members(groups.others));
    let (Some(left), Some(right)) = (groups.group.first(), groups.others.first()) else {
        return;
    };
    let title = format!(
        "{} {} hash {:08x} of revision {revision} and {} {} {:08x}",
        and(&names),
        verb(names.len(), "has", "have"),
        left.hash,
        and(&rest),
        verb(rest.len(), "has", "have"),
        right.hash,
    );
    let rule = format!(
        "The hash covers every key with all its revisions up to {revision}, and each of these members is {}: equal stores have equal hashes.",
        compaction(compact)
    );
    let diverged = Finding::new(title, Vec::new()).by_rule(rule);
    let mut diverged =
        cited(groups.name_faulty(diverged, &names), groups).of_revisions(&[revision]);
    let confirmed = match (
        contents.serializable.get(left.member),
        contents.serializable.get(right.member),
    ) {
        // A lease can expire between two reads at different revisions.
        (Some(left), Some(right)) if !left.has_same_revisions(right) => {
            let keys = |content: &FinalRead<'_>| {
                let permanent = content.keys.values().filter(|kv| kv.lease == 0);
                permanent.map(|kv| (*kv).clone()).collect::<Vec<_>>()
            };
            keys(left) != keys(right)
        }
        (Some(left), Some(right)) => left.has_same_ranges(right) && left.keys != right.keys,
        _ => false,
    };
    if confirmed || compact <= 0 || all.is_some_and(|all| difference_persisted(left, right, all)) {
        findings.add_violation(FindingKind::Hash, diverged);
    } else if all.is_none() {
        let why = "a fault may have held up a compaction at the end of a segment";
        findings.not_judged(Gap::OtherSegment, 1, "hash difference", why);
    } else {
        diverged.title = format!(
            "{}, which an unfinished compaction can explain",
            diverged.title
        );
        findings.inconclusive(diverged.because(
            "The contents do not differ and the hashes were not compared twice a second apart: while a compaction is still deleting, hashes include the revisions that it has not deleted yet.",
        ));
    }
}

/// Whether the two members' hashes also differed in a round at least [`APART_NS`] earlier.
fn difference_persisted(left: &Hash<'_>, right: &Hash<'_>, all: &[Hash<'_>]) -> bool {
    let of = |member: &str, early: &Hash<'_>| {
        all.iter().find(|hash| {
            hash.member == member && (hash.round, hash.revision) == (early.round, early.revision)
        })
    };
    let now = left.asked.at.min(right.asked.at);
    all.iter()
        .filter(|early| early.member == left.member)
        .any(|early| {
            of(right.member, early).is_some_and(|peer| {
                early.hash != peer.hash
                    && early.compacted == peer.compacted
                    && early.asked.until.max(peer.asked.until) + APART_NS <= now
            })
        })
}

fn missing(
    run: &Run<'_>,
    roster: &Roster<'_>,
    quiet: &StatusRounds<'_>,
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
            let title = format!("{voter}'s hash could not be judged: it was not requested");
            findings.inconclusive(Finding::new(title, vec![]));
            continue;
        };
        if let Outcome::Error { code, message, .. } = &asked.outcome
            && is_future_revision(*code, message)
            && is_behind_at_same_index(voter, quiet)
        {
            continue;
        }
        let answer = error_text(&asked.outcome);
        let title = format!("{voter}'s hash could not be judged: it returned {answer}");
        let when = format!("It was last requested at {}.", timestamp(asked.at));
        let inconclusive = Finding::new(title, vec![when]).about(&[voter]);
        findings.inconclusive(inconclusive.observed([asked.id]));
    }
}

/// Whether another member has a higher revision at the same applied index, which proves divergence without a hash.
fn is_behind_at_same_index(member: &str, quiet: &StatusRounds<'_>) -> bool {
    quiet.settled(member).is_some_and(|own| {
        quiet
            .groups
            .get(&own.applied)
            .is_some_and(|group| group.iter().any(|settled| settled.revision > own.revision))
    })
}

fn members<'a>(group: &[Hash<'a>]) -> Vec<&'a str> {
    group.iter().map(|hash| hash.member).collect()
}

fn cited<K>(finding: Finding, groups: &DivergedGroup<'_, K, Hash<'_>>) -> Finding {
    let both = || groups.group.iter().chain(groups.others);
    let at = both().map(|hash| hash.asked.until).max();
    let found = finding.observed(both().map(|hash| hash.asked.id));
    Finding { at, ..found }
}
