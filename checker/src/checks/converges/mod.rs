//! Converges: after healing and quiet, every member holds the same revision, hash and content.
//!
//! Evidence: [`Purpose::ConvergenceStatus`] (the last two rounds that queried every member), `ConvergenceHash` and
//! `ConvergenceContent`. Learners reject HashKV, so their hashes are not compared. [`removed`] members are compared by
//! their databases. [`same_index`] compares members during the run, and the rest of their final state.
//!
//! Status does not read the applied index and the revision atomically, so a member counts as settled only if both were
//! the same in two rounds. Members are compared only at the same applied index or the same revision, since each of
//! these determines the state. At the end of a sealed segment, they are read and hashed at one fixed revision.
//!
//! Differences that time alone can cause are not violations. Leases expire or are revoked before members are compared;
//! a hunt that cannot confirm this skips keys, leases and hashes. With auto-compaction, compact revisions are not
//! compared. Requests with expired tokens are repeated after a new login.

mod content;
mod hash;
mod removed;
mod same_index;

use std::collections::{BTreeMap, BTreeSet};

pub use self::removed::why_removed_members_are_uncompared;
pub(super) use self::same_index::compare_member_lists;
use super::at_rest::{FinalReads, SettledMember, StatusRounds, UNREAD_AT_BOUNDARY};
use super::findings::{Findings, Rule};
use crate::history::words::{and, count, ms, timestamp, verb};
use crate::history::{Phase, Purpose, Response};
use crate::run::{OptionalRule, Run};
use crate::verdict::{Finding, FindingKind, Gap};

/// The sentence that is added to a finding if members disagree and no group of them is the largest.
const TIE: &str =
    "No group of members is larger than the others, so this does not identify the faulty one.";

pub(super) fn check(run: &Run<'_>, (): &(), findings: &mut Findings) {
    let roster = run.judged_roster();
    let members = roster.members();
    let asked = run.asked_for(Purpose::ConvergenceStatus).next().is_some()
        || run.asked_for(Purpose::ConvergenceContent).next().is_some()
        || run
            .boundary()
            .is_some_and(|boundary| boundary.revision.is_some());
    if !asked || members.is_empty() {
        findings.inconclusive(Finding::new(
            "convergence was not checked: the run has no final reads of the members' state",
            vec!["The run was cut short, or failed, before its final phase.".to_owned()],
        ));
        same_index::compare(run, findings);
        return findings.finish(String::new(), &[]);
    }
    if members.len() == 1 {
        removed::compare(run, findings);
        same_index::compare(run, findings);
        return findings
            .not_run("the final cluster has only one member, so there is nothing to compare");
    }
    let quiet = StatusRounds::of(run, &roster);
    let contents = FinalReads::of(run, &roster).or_linearizable(run);
    let mut compared = members.clone();
    if contents.pinned_at.is_some() {
        compared.retain(|member| {
            contents.serializable.len() > 1 && contents.serializable.contains_key(member)
        });
        findings.not_judged(
            Gap::OtherSegment,
            members.len() - compared.len(),
            "member",
            UNREAD_AT_BOUNDARY,
        );
    } else if !run.applies(OptionalRule::FinalRevisions) {
        let why = "the cluster may have other writers";
        findings.not_judged(Gap::NotExposed, members.len(), "final revision", why);
    } else {
        revisions(&quiet, findings);
    }
    downgrades(&quiet, findings);
    if !run.applies(OptionalRule::FinalHashes) {
        findings.not_judged(
            Gap::NotExposed,
            members.len(),
            "hash value",
            "the store has no HashKV",
        );
    } else {
        hash::compare(run, &roster, &quiet, &contents, findings);
    }
    findings.judged(contents.serializable.len().min(compared.len()), "member");
    content::compare(&quiet, &contents, findings);
    removed::compare(run, findings);
    same_index::compare(run, findings);

    // etcd's corruption checks cover only keys.
    let has_different_keys = findings
        .violations()
        .any(|(rule, _)| rule.kind != FindingKind::State);
    if has_different_keys {
        findings.remark(corruption_alarm_remark(run));
    }

    let mut holds = if compared.is_empty() {
        "members had the same state whenever they were compared".to_owned()
    } else {
        format!("{} hold the same content", and(&compared))
    };
    // Some stores report no applied index.
    if let Some((applied @ 1.., group)) = quiet.groups.last_key_value() {
        let revision = group.first().map_or(0, |settled| settled.revision);
        holds = format!("{holds} at revision {revision} and applied index {applied}");
    }
    let keys = contents
        .serializable
        .values()
        .map(|content| content.keys.len())
        .max();
    let figures = [
        ("members", members.len() as u64),
        ("status_rounds", quiet.rounds as u64),
        ("keys", keys.unwrap_or(0) as u64),
    ];
    findings.finish(holds, &figures)
}

/// The members whose revision or final keys differ from those of the largest group of members.
pub(super) fn diverged_members(run: &Run<'_>) -> BTreeSet<String> {
    let mut findings = Findings::default();
    check(run, &(), &mut findings);
    let of_data = findings
        .violations()
        .filter(|(rule, _)| matches!(rule.kind, FindingKind::Revision | FindingKind::Content));
    of_data
        .flat_map(|(_, finding)| &finding.odd)
        .cloned()
        .collect()
}

/// A remark on whether the store's own corruption checks noticed the divergence. It does not affect the verdict.
fn corruption_alarm_remark(run: &Run<'_>) -> Finding {
    let noticed = run.ops.iter().find_map(|op| match op.response()? {
        Response::Status(status) => {
            let alarm = status
                .errors
                .iter()
                .find(|error| error.contains("CORRUPT"))?;
            Some((op, alarm))
        }
        _ => None,
    });
    let began = run.phase_at(Phase::Traffic).unwrap_or_default();
    match noticed {
        Some((op, alarm)) => {
            let after = ms(op.latest().saturating_sub(began));
            let title = format!(
                "the store's own corruption check detected this, at most {after} after traffic began"
            );
            let why = format!("{} reported {alarm:?}.", op.member);
            Finding::new(title, vec![why]).citing([op.id])
        }
        None => Finding::new(
            "the store did not detect the divergence: no member reported a CORRUPT alarm",
            vec![
                "etcd checks for corruption only if --corrupt-check-time or a feature gate enables it."
                    .to_owned(),
            ],
        ),
    }
}

fn revisions(quiet: &StatusRounds<'_>, findings: &mut Findings) {
    for (applied, group) in &quiet.groups {
        let mut groups: BTreeMap<i64, Vec<&SettledMember<'_>>> = BTreeMap::new();
        for settled in group {
            groups.entry(settled.revision).or_default().push(settled);
        }
        for diverged in diverged_groups(&groups) {
            let side = if !diverged.has_majority {
                // Without a majority there is no reference revision.
                "apart"
            } else if diverged.state < diverged.usual {
                "behind"
            } else {
                "ahead"
            };
            findings.add_violation(
                Rule::new(FindingKind::Revision, side, ""),
                diverged_revision(*applied, &diverged),
            );
        }
    }
    if quiet.groups.len() > 1 {
        let stands: Vec<_> = quiet
            .groups
            .iter()
            .map(|(applied, group)| {
                let names: Vec<_> = group.iter().map(|settled| settled.member).collect();
                format!("{} at {applied}", and(&names))
            })
            .collect();
        findings.inconclusive(Finding::new(
            format!("applied indexes never became equal: {}", and(&stands)),
            vec![
                "A member that has applied fewer entries may legitimately differ, so members at different applied indexes were not compared by revision.".to_owned(),
                "The liveness check judges lagging members.".to_owned(),
            ],
        ));
    }
    for (member, why) in &quiet.unsettled {
        let title = format!("{member}'s revision could not be judged: {why}");
        let needed = "Each member must return two equal Status responses in a row.";
        findings.inconclusive(Finding::new(title, vec![needed.into()]).about(&[member]));
    }
}

/// Compares the members' downgrade targets. Like writes, the start and end of a downgrade are Raft entries.
fn downgrades(quiet: &StatusRounds<'_>, findings: &mut Findings) {
    for (applied, group) in &quiet.groups {
        let mut groups: BTreeMap<&str, Vec<&SettledMember<'_>>> = BTreeMap::new();
        for settled in group {
            if let Some(to) = settled.downgrade_to {
                groups.entry(to).or_default().push(settled);
            }
        }
        if groups.len() < 2 {
            continue;
        }
        let stands = groups.iter().map(|(to, group)| {
            let names: Vec<_> = group.iter().map(|settled| settled.member).collect();
            match *to {
                "" => format!("{} with none", and(&names)),
                to => format!("{} with target {to}", and(&names)),
            }
        });
        let stands: Vec<_> = stands.collect();
        let stands = and(&stands);
        let title = format!("members disagree on the downgrade that is under way: {stands}");
        let all = || groups.values().flatten();
        let diverged = Finding::new(title, Vec::new())
            .by_rule(format!(
                "All had applied the log up to {applied}, and the start and end of a downgrade are Raft entries."
            ))
            .about(&Vec::from_iter(all().map(|settled| settled.member)))
            .observed(all().map(|settled| settled.observation))
            .seen(all().map(|settled| settled.at).max().unwrap_or_default());
        findings.add_violation(FindingKind::Downgrade, diverged);
    }
}

/// A group of members with the same state, paired with the largest group of members, whose state is different.
pub(super) struct DivergedGroup<'c, K, T> {
    pub(super) state: &'c K,
    pub(super) group: &'c [T],
    pub(super) usual: &'c K,
    pub(super) others: &'c [T],
    /// Whether the reference group, `others`, is larger than every other group of members.
    pub(super) has_majority: bool,
}

/// The groups of members whose state differs from that of the largest group. On a tie, the first counts as the largest.
pub(super) fn diverged_groups<K: Ord, T>(
    groups: &BTreeMap<K, Vec<T>>,
) -> Vec<DivergedGroup<'_, K, T>> {
    let size = groups.values().map(Vec::len).max().unwrap_or(0);
    let mut largest = groups.iter().filter(|(_, group)| group.len() == size);
    let Some((usual, others)) = largest.next() else {
        return Vec::new();
    };
    let has_majority = largest.next().is_none();
    let diverged = groups.iter().filter(|(state, _)| *state != usual);
    diverged
        .map(|(state, group)| DivergedGroup {
            state,
            group,
            usual,
            others,
            has_majority,
        })
        .collect()
}

impl<K, T> DivergedGroup<'_, K, T> {
    /// Adds the members in `names` to the finding. They are marked as faulty only if the group that they differ from is
    /// the single largest.
    pub(super) fn name_faulty(&self, finding: Finding, names: &[&str]) -> Finding {
        if self.has_majority {
            finding.accusing(names)
        } else {
            finding.about(names).because(TIE)
        }
    }
}

fn diverged_revision(applied: u64, groups: &DivergedGroup<'_, i64, &SettledMember<'_>>) -> Finding {
    let (revision, other) = (*groups.state, *groups.usual);
    let names: Vec<_> = groups.group.iter().map(|settled| settled.member).collect();
    let rest = groups.others.iter().map(|settled| settled.member);
    let distance = usize::try_from(revision.abs_diff(other)).unwrap_or(usize::MAX);
    let distance = count(distance, "revision");
    let (diverged, usual) = (and(&names), and(rest));
    let (direction, why) = if revision < other {
        (
            "behind",
            format!(
                "{diverged} skipped the effect of entries that {usual} applied, or {usual} applied some twice."
            ),
        )
    } else {
        (
            "ahead",
            format!("{diverged} applied or reapplied entries that {usual} did not."),
        )
    };
    let is = verb(names.len(), "is", "are");
    let title = format!(
        "{diverged} {is} at revision {revision} and {usual} at {other}, all at applied index {applied}: {distance} {direction}"
    );
    let found = Finding::new(title, Vec::new())
        .because(format!(
            "Two consecutive rounds of Status requests showed {diverged} at revision {revision} and {usual} at revision {other}, all at applied index {applied}."
        ))
        .by_rule("The same applied index means the same entries of the log, and each entry raises the revision on every member or on none, so these revisions must be equal.")
        .because(why);
    let both = || groups.group.iter().chain(groups.others);
    let at = both().map(|settled| settled.at).max().unwrap_or_default();
    groups
        .name_faulty(found, &names)
        .because(format!(
            "The last of these responses arrived at {}.",
            timestamp(at)
        ))
        .observed(both().map(|settled| settled.observation))
        .of_revisions(&[revision, other])
        .seen(at)
}
