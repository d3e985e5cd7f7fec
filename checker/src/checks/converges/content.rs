//! Compares the members' key-values, field by field.

use crate::verdict::{Finding, FindingKind};
use std::collections::BTreeSet;

use crate::checks::at_rest::{FinalRead, FinalReads, StatusRounds, describe};
use crate::checks::findings::Findings;
use crate::history::Bytes;
use crate::history::words::{and, count, verb};

const KEYS_SHOWN_MAX: usize = 5;

pub(super) fn compare(
    quiet: &StatusRounds<'_>,
    contents: &FinalReads<'_>,
    findings: &mut Findings,
) {
    let groups = groups(contents);
    let size = groups.iter().map(Vec::len).max().unwrap_or(0);
    let tie = groups.iter().filter(|group| group.len() == size).count() > 1;
    let reference = groups.iter().find(|group| group.len() == size);
    if let Some(reference) = reference {
        for group in groups
            .iter()
            .filter(|group| !std::ptr::eq(*group, reference))
        {
            report_difference(group, reference, tie, quiet, findings);
        }
    }
    for (member, why) in &contents.missing {
        let title = format!("{member}'s content could not be judged: {why}");
        findings.inconclusive(Finding::new(title, vec![]).about(&[member]));
    }
    compare_read_modes(contents, findings);
}

fn groups<'c, 'a>(contents: &'c FinalReads<'a>) -> Vec<Vec<&'c FinalRead<'a>>> {
    let mut groups: Vec<Vec<&FinalRead<'_>>> = Vec::new();
    for content in contents.serializable.values() {
        let same = groups.iter_mut().find(|group| {
            group
                .first()
                .is_some_and(|first| first.keys == content.keys && first.has_same_ranges(content))
        });
        match same {
            Some(group) => group.push(content),
            None => groups.push(vec![content]),
        }
    }
    groups
}

fn report_difference(
    group: &[&FinalRead<'_>],
    reference: &[&FinalRead<'_>],
    tie: bool,
    quiet: &StatusRounds<'_>,
    findings: &mut Findings,
) {
    let names: Vec<_> = group.iter().map(|content| content.member).collect();
    let rest: Vec<_> = reference.iter().map(|content| content.member).collect();
    let pairs = || {
        group
            .iter()
            .flat_map(|left| reference.iter().map(move |right| (*left, *right)))
    };
    let by_revision = pairs().find(|(left, right)| left.has_same_revisions(right));
    let by_index = pairs().find(|(left, right)| {
        quiet.together(left.member, right.member) && at_rest(left, quiet) && at_rest(right, quiet)
    });
    let ranges_agree = pairs().all(|(left, right)| left.has_same_ranges(right));
    let (Some((left, right)), true) = (by_revision.or(by_index), ranges_agree) else {
        let title = format!(
            "the contents of {} and {} differ, but were not read at the same revision or applied index",
            and(&names),
            and(&rest)
        );
        let why =
            "They were read at different revisions, and the applied indexes were not found equal.";
        findings.inconclusive(Finding::new(title, vec![why.into()]).about(&names));
        return;
    };
    let keys = differing(left, right);
    let first = keys.first().map_or_else(String::new, ToString::to_string);
    let (why, place) = if by_revision.is_some() {
        (
            "A revision identifies one state of the whole store, so two members at the same revision hold the same key-values.",
            format!("both at revision {}", left.revision),
        )
    } else {
        (
            "At the same applied index all members have applied the same entries, so they hold the same key-values.",
            quiet
                .settled(left.member)
                .map_or_else(String::new, |settled| {
                    format!("both at applied index {}", settled.applied)
                }),
        )
    };
    let title = format!(
        "{} {} different content than {}, {place}: {} {}, first {first}",
        and(&names),
        verb(names.len(), "holds", "hold"),
        and(&rest),
        count(keys.len(), "key"),
        verb(keys.len(), "differs", "differ"),
    );
    let mut diverged = Finding::new(title, Vec::new()).by_rule(why);
    diverged = if tie {
        diverged.about(&names)
    } else {
        diverged.accusing(&names)
    };
    let mut revisions = BTreeSet::new();
    for key in keys.iter().take(KEYS_SHOWN_MAX) {
        let held = [left, right].map(|content| content.keys.get(*key).copied());
        revisions.extend(held.iter().flatten().map(|kv| kv.mod_revision));
        let [ours, theirs] = held.map(describe);
        let (us, them) = (left.member, right.member);
        diverged = diverged
            .because(format!("{key}: {us} has {ours}; {them} has {theirs}."))
            .of_key(key);
    }
    if keys.len() > KEYS_SHOWN_MAX {
        diverged = diverged.because(format!("{} more keys differ.", keys.len() - KEYS_SHOWN_MAX));
    }
    if tie {
        diverged = diverged.because(super::TIE);
    }
    diverged = diverged
        .observed([left, right].map(|read| read.read_of(keys.first().copied()).id))
        .of_revisions(&Vec::from_iter(revisions))
        .seen(left.ended().max(right.ended()));
    findings.add_violation(FindingKind::Content, diverged);
}

/// Whether the member's key-values were read at its final revision.
fn at_rest(content: &FinalRead<'_>, quiet: &StatusRounds<'_>) -> bool {
    quiet.settled(content.member).is_some_and(|settled| {
        content
            .revisions()
            .all(|revision| revision == settled.revision)
    })
}

fn differing<'a>(left: &FinalRead<'a>, right: &FinalRead<'a>) -> Vec<&'a Bytes> {
    let keys: BTreeSet<_> = left.keys.keys().chain(right.keys.keys()).copied().collect();
    keys.into_iter()
        .filter(|key| left.keys.get(key) != right.keys.get(key))
        .collect()
}

/// Compares each member's serializable and linearizable reads, if they are at the same revision.
fn compare_read_modes(contents: &FinalReads<'_>, findings: &mut Findings) {
    for (member, own) in &contents.serializable {
        let Some(quorum) = contents.linearizable.get(member) else {
            continue;
        };
        if !own.has_same_revisions(quorum)
            || own.keys == quorum.keys
            || !own.has_same_ranges(quorum)
        {
            continue;
        }
        let keys = differing(own, quorum);
        let title = format!(
            "{member}'s serializable and linearizable reads at revision {} differ: {} {}",
            own.revision,
            count(keys.len(), "key"),
            verb(keys.len(), "differs", "differ"),
        );
        let mut diverged = Finding::new(title, Vec::new())
            .by_rule("Both responses come from one member at one revision, which identifies one state of the store.")
            .observed([own, quorum].map(|read| read.read_of(keys.first().copied()).id))
            .about(&[member])
            .of_revisions(&[own.revision])
            .seen(own.ended().max(quorum.ended()));
        for key in keys.iter().take(KEYS_SHOWN_MAX) {
            let [local, agreed] =
                [own, quorum].map(|content| describe(content.keys.get(*key).copied()));
            diverged = diverged
                .because(format!(
                    "{key}: serializable {local}; linearizable {agreed}."
                ))
                .of_key(key);
        }
        findings.add_violation(FindingKind::OwnContent, diverged);
    }
}
