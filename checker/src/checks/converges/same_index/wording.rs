//! Describes a conflict: which member differs in what, with both values.

use std::collections::BTreeSet;

use super::super::TIE;
use super::conflicts::Conflict;
use super::samples::{Element, Key, Part, Sample, Value};
use crate::history::words::{and, compaction, printable, timestamp};
use crate::run::Run;
use crate::verdict::Finding;

/// How many different alarms, leases or members a title names.
const NAMED_MAX: usize = 2;

pub(super) fn describe(run: &Run<'_>, conflict: &Conflict<'_, '_>) -> Finding {
    let Conflict {
        sample, witnesses, ..
    } = conflict;
    let all = || [sample].into_iter().chain(witnesses);
    let mut finding = Finding::new(title(run, conflict), Vec::new())
        .by_rule(rule(sample.part))
        .observed(all().map(|sample| sample.asked.id));
    for sample in all() {
        finding = finding.because(describe_response(sample));
        if let Value::Revision(revision) | Value::CompactRevision(revision) = sample.value
            && !finding.revisions.contains(&revision)
        {
            finding.revisions.push(revision);
        }
    }
    if let Value::Hash(range, _) = sample.value {
        finding.revisions.push(range.revision);
    }
    finding.at = all().map(|sample| sample.asked.until).max();
    if conflict.is_outvoted {
        finding.since = Some(sample.asked.until).filter(|since| Some(*since) < finding.at);
        finding.accusing(&[sample.member()])
    } else {
        let members: BTreeSet<_> = all().map(|sample| sample.member()).collect();
        let members: Vec<_> = members.into_iter().collect();
        finding.about(&members).because(TIE)
    }
}

fn rule(part: Part) -> &'static str {
    match part {
        Part::Revision => "Members that have applied the same entries have the same revision.",
        Part::CompactRevision => {
            "Members that have applied the same entries have the same compact revision."
        }
        Part::Hash => "Members with the same compact revision have the same hash of a revision.",
        Part::Auth => {
            "AuthStatus goes through Raft, so no member can report an older auth state than another did before."
        }
        Part::Alarms => "Members that have applied the same entries have the same alarms.",
        Part::Leases => "Members that have applied the same entries have the same leases.",
        Part::Members => "Members that have applied the same entries have the same member list.",
    }
}

fn title(run: &Run<'_>, conflict: &Conflict<'_, '_>) -> String {
    let sample = conflict.sample;
    let witness = conflict.witnesses[0];
    let alike: Vec<_> = conflict
        .witnesses
        .iter()
        .filter(|other| other.value == witness.value)
        .collect();
    let member = sample.member();
    let others = and(alike.iter().map(|other| other.member()));
    let own = name_value(run, &sample.value, &witness.value);
    let theirs = name_value(run, &witness.value, &sample.value);
    let contrast = match (own.as_str(), theirs.as_str()) {
        ("", _) => format!("{member} lacked {theirs}, which {others} had"),
        (_, "") => format!("{member} had {own}, which {others} lacked"),
        _ => format!("{member} had {own}, but {others} had {theirs}"),
    };
    let has_same_key = alike.iter().all(|other| other.key() == sample.key());
    match sample.key().filter(|_| has_same_key) {
        Some(Key::Index(index)) => format!("at applied index {index}, {contrast}"),
        Some(Key::Hashed(range)) => format!("at revision {}, {contrast}", range.revision),
        None if sample.part == Part::Auth => contrast,
        None if conflict.is_behind() => format!(
            "{member} had {own} after applying index {0}, but {others} had {theirs} by then",
            sample.earliest
        ),
        None => format!(
            "{member} had {own} by index {0}, but {others} had {theirs} after applying it",
            sample.latest
        ),
    }
}

/// A noun phrase for a value. Of a set, it names only the elements that `other` lacks, and is empty if there are none.
fn name_value(run: &Run<'_>, value: &Value<'_>, other: &Value<'_>) -> String {
    match (value, other) {
        (Value::Revision(revision), _) => format!("revision {revision}"),
        (Value::CompactRevision(0), _) => "no compaction".to_owned(),
        (Value::CompactRevision(revision), _) => format!("compact revision {revision}"),
        (Value::Hash(_, hash), _) => format!("hash {hash:08x}"),
        (Value::Auth { is_enabled, .. }, Value::Auth { revision, .. }) if matches!(value, Value::Auth { revision: own, .. } if own == revision) =>
        {
            format!("auth {}", if *is_enabled { "on" } else { "off" })
        }
        (Value::Auth { revision, .. }, _) => format!("auth revision {revision}"),
        (Value::Set(own), _) => {
            let is_missing = |element: &&Element<'_>| !matches!(other, Value::Set(other) if other.contains(element));
            let missing: Vec<_> = own.iter().filter(is_missing).collect();
            if missing.is_empty() {
                return String::new();
            }
            let named = missing.iter().take(NAMED_MAX);
            let mut names: Vec<_> = named.map(|element| name_element(run, element)).collect();
            if missing.len() > NAMED_MAX {
                names.push(format!("{} more", missing.len() - NAMED_MAX));
            }
            and(names)
        }
    }
}

fn name_element(run: &Run<'_>, element: &Element<'_>) -> String {
    match element {
        Element::Alarm(alarm) => {
            let member = name_member(run, alarm.member);
            format!("the {} alarm of {member}", alarm.kind)
        }
        Element::Lease(id) => format!("lease {id}"),
        Element::Member {
            id,
            is_learner,
            peer_urls,
        } => {
            let role = if *is_learner { "learner" } else { "voter" };
            let urls = printable(&and(peer_urls));
            format!("{} as a {role} at {urls}", name_member(run, *id))
        }
    }
}

fn name_member(run: &Run<'_>, id: u64) -> String {
    let mut members = run.rosters().flat_map(|(_, members)| members);
    match members.find(|member| member.id == id) {
        Some(member) => member.name.clone(),
        None => format!("member {id:x}"),
    }
}

fn describe_response(sample: &Sample<'_>) -> String {
    let Sample {
        earliest, latest, ..
    } = *sample;
    let state = match (&sample.value, sample.key()) {
        (Value::Auth { revision, .. }, _) => format!("had auth revision {revision}"),
        (_, Some(Key::Hashed(range))) => format!("was {}", compaction(range.compacted)),
        (_, Some(Key::Index(index))) => {
            format!("reported applied index {index} before, and commit index {index} afterwards")
        }
        (_, None) if latest == u64::MAX => format!("had applied at least index {earliest}"),
        (_, None) => format!("had applied at least index {earliest}, and at most {latest}"),
    };
    let at = timestamp(sample.asked.until);
    format!("{} responded at {at}, and {state}.", sample.member())
}
