//! The key spaces, field for field.

use crate::verdict::{Finding, FindingKind};
use std::collections::BTreeSet;

use crate::checks::at_rest::{Content, Contents, Quiet, describe};
use crate::checks::findings::Findings;
use crate::history::Bytes;
use crate::history::words::{and, count, verb};

/// Keys that a finding lists with both sides.
const KEYS_SHOWN_MAX: usize = 5;

pub(super) fn compare(quiet: &Quiet<'_>, contents: &Contents<'_>, findings: &mut Findings) {
    let camps = camps(contents);
    let size = camps.iter().map(Vec::len).max().unwrap_or(0);
    let tie = camps.iter().filter(|camp| camp.len() == size).count() > 1;
    let measure = camps.iter().find(|camp| camp.len() == size);
    if let Some(measure) = measure {
        for camp in camps.iter().filter(|camp| !std::ptr::eq(*camp, measure)) {
            different(camp, measure, tie, quiet, findings);
        }
    }
    for (member, why) in &contents.missing {
        let title = format!("{member}'s content could not be judged: {why}");
        findings.undecided(Finding::new(title, vec![]).about(&[member]));
    }
    own_reads(contents, findings);
}

fn camps<'c, 'a>(contents: &'c Contents<'a>) -> Vec<Vec<&'c Content<'a>>> {
    let mut camps: Vec<Vec<&Content<'_>>> = Vec::new();
    for content in contents.serializable.values() {
        let same = camps.iter_mut().find(|camp| {
            camp.first()
                .is_some_and(|first| first.keys == content.keys && same_range(first, content))
        });
        match same {
            Some(camp) => camp.push(content),
            None => camps.push(vec![content]),
        }
    }
    camps
}

fn same_range(one: &Content<'_>, other: &Content<'_>) -> bool {
    one.range.key == other.range.key && one.range.range_end == other.range.range_end
}

fn different(
    camp: &[&Content<'_>],
    measure: &[&Content<'_>],
    tie: bool,
    quiet: &Quiet<'_>,
    findings: &mut Findings,
) {
    let names: Vec<_> = camp.iter().map(|content| content.member).collect();
    let rest: Vec<_> = measure.iter().map(|content| content.member).collect();
    let pairs = || {
        camp.iter()
            .flat_map(|one| measure.iter().map(move |other| (*one, *other)))
    };
    let by_revision = pairs().find(|(one, other)| one.revision == other.revision);
    let by_index = pairs().find(|(one, other)| {
        quiet.together(one.member, other.member) && at_rest(one, quiet) && at_rest(other, quiet)
    });
    let ranges_agree = pairs().all(|(one, other)| same_range(one, other));
    let (Some((one, other)), true) = (by_revision.or(by_index), ranges_agree) else {
        let title = format!(
            "the contents of {} and {} differ, but were not read in comparable states",
            and(&names),
            and(&rest)
        );
        let why =
            "They were read at different revisions, and the applied indexes were not found equal.";
        findings.undecided(Finding::new(title, vec![why.into()]).about(&names));
        return;
    };
    let keys = differing(one, other);
    let first = keys.first().map_or_else(String::new, ToString::to_string);
    let (why, place) = if by_revision.is_some() {
        (
            "A revision stands for one state of the whole store, so two members at the same revision hold the same key-values.",
            format!("both at revision {}", one.revision),
        )
    } else {
        (
            "At the same applied index all members have applied the same entries, so they hold the same key-values.",
            quiet
                .settled(one.member)
                .map_or_else(String::new, |settled| {
                    format!("both at applied index {}", settled.applied)
                }),
        )
    };
    let title = format!(
        "{} {} other content than {}, {place}: {} {}, first {first}",
        and(&names),
        verb(names.len(), "holds", "hold"),
        and(&rest),
        count(keys.len(), "key"),
        verb(keys.len(), "differs", "differ"),
    );
    let mut odd = Finding::new(title, Vec::new()).by_rule(why);
    odd = match tie {
        true => odd.about(&names),
        false => odd.accusing(&names),
    };
    let mut revisions = BTreeSet::new();
    for key in keys.iter().take(KEYS_SHOWN_MAX) {
        let held = [one, other].map(|content| content.keys.get(*key).copied());
        revisions.extend(held.iter().flatten().map(|kv| kv.mod_revision));
        let [ours, theirs] = held.map(describe);
        let (us, them) = (one.member, other.member);
        odd = odd
            .because(format!("{key}: {us} has {ours}; {them} has {theirs}."))
            .of_key(key);
    }
    if keys.len() > KEYS_SHOWN_MAX {
        odd = odd.because(format!("{} more keys differ.", keys.len() - KEYS_SHOWN_MAX));
    }
    if tie {
        odd = odd.because(super::TIE);
    }
    odd = odd
        .observed([one.asked.id, other.asked.id])
        .of_revisions(&Vec::from_iter(revisions))
        .seen(one.asked.until.max(other.asked.until));
    findings.broken(FindingKind::Content, odd);
}

/// True if the content was read at the revision at which its member had come to rest.
fn at_rest(content: &Content<'_>, quiet: &Quiet<'_>) -> bool {
    quiet
        .settled(content.member)
        .is_some_and(|settled| settled.revision == content.revision)
}

fn differing<'a>(one: &Content<'a>, other: &Content<'a>) -> Vec<&'a Bytes> {
    let keys: BTreeSet<_> = one.keys.keys().chain(other.keys.keys()).copied().collect();
    keys.into_iter()
        .filter(|key| one.keys.get(key) != other.keys.get(key))
        .collect()
}

/// A member's two answers, from its own state and through a quorum, at the same revision.
fn own_reads(contents: &Contents<'_>, findings: &mut Findings) {
    for (member, own) in &contents.serializable {
        let Some(quorum) = contents.linearizable.get(member) else {
            continue;
        };
        if own.revision != quorum.revision || own.keys == quorum.keys || !same_range(own, quorum) {
            continue;
        }
        let keys = differing(own, quorum);
        let title = format!(
            "{member} answers its serializable and its linearizable read at revision {} differently: {} {}",
            own.revision,
            count(keys.len(), "key"),
            verb(keys.len(), "differs", "differ"),
        );
        let mut odd = Finding::new(title, Vec::new())
            .by_rule("Both answers come from one member at one revision, which stands for one state of the store.")
            .observed([own.asked.id, quorum.asked.id])
            .about(&[member])
            .of_revisions(&[own.revision])
            .seen(own.asked.until.max(quorum.asked.until));
        for key in keys.iter().take(KEYS_SHOWN_MAX) {
            let [local, agreed] =
                [own, quorum].map(|content| describe(content.keys.get(*key).copied()));
            odd = odd
                .because(format!(
                    "{key}: serializable {local}; linearizable {agreed}."
                ))
                .of_key(key);
        }
        findings.broken(FindingKind::OwnContent, odd);
    }
}
