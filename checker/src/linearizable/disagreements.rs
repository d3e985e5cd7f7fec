//! Finds two responses that disagree about one key, whichever indeterminate writes took effect.
//!
//! A key-value describes the key from its create revision on. So all observations of one mod revision are equal, later
//! ones continue its versions or start after it, and the key is not absent in between. This needs no search, but
//! unlike a replay it cannot always tell which of the two responses is wrong.

use hashbrown::HashMap;

use super::facts::{ObservedKv, absent};
use super::operation::{Op, Role};
use super::search::SearchInput;
use crate::history::{Bytes, KeyValue, Response};

pub(super) struct Disagreement<'a> {
    pub witness: ObservedKv<'a>,
    /// The operation whose response contradicts the witness.
    pub op: Op,
    pub claim: Claim<'a>,
    /// Whether more responses agree with the witness than with `op`.
    pub is_outvoted: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Claim<'a> {
    /// The witness's mod revision, with a difference in this field.
    SameRevision(&'a KeyValue, &'static str),
    /// A later mod revision, at which this field cannot follow from the witness.
    LaterRevision(&'a KeyValue, &'static str),
    AbsentAt(i64),
}

/// Returns the disagreements in the order of their operations.
pub(super) fn find<'a>(input: SearchInput<'a, '_>) -> Vec<Disagreement<'a>> {
    let operations = input.operations;
    let is_strict = input.tolerance.declared.is_strict();
    let mut by_key: HashMap<&Bytes, Vec<&ObservedKv<'a>>> = HashMap::new();
    for shown in &input.facts.shown {
        let revision = shown.kv.mod_revision;
        // A transaction can read a state between its own writes.
        let is_own = operations.all[shown.op].role == Role::Write(revision);
        if !is_own && !input.tolerance.is_initial(revision) {
            by_key.entry(&shown.kv.key).or_default().push(shown);
        }
    }
    let mut found = Vec::new();
    for observed in by_key.values_mut() {
        observed.sort_by_key(|shown| shown.kv.mod_revision);
        for same in observed.chunk_by_mut(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
            compare_revision(same, is_strict && !operations.partial, &mut found);
            same.sort_by_key(|shown| shown.current_at);
        }
    }
    // The other rules let one observation stand for all of its mod revision.
    if found.is_empty() && is_strict {
        let pairs = by_key.values().flat_map(|observed| observed.windows(2));
        found.extend(pairs.filter_map(|pair| compare_successor(pair[0], pair[1])));
        found
            .extend((0..operations.all.len()).filter_map(|op| compare_absence(input, op, &by_key)));
    }
    found.sort_by_key(|pair| (pair.op, &pair.witness.kv.key));
    found
}

/// Compares the observations of one key and mod revision.
fn compare_revision<'a>(
    same: &[&ObservedKv<'a>],
    has_leases: bool,
    found: &mut Vec<Disagreement<'a>>,
) {
    let agree = |a: &ObservedKv, b: &ObservedKv| differing_field(a, b, has_leases).is_none();
    let first = *same
        .iter()
        .find(|shown| shown.with_value)
        .unwrap_or(&same[0]);
    let Some(&rival) = same.iter().find(|shown| !agree(first, shown)) else {
        return;
    };
    let votes = |side: &ObservedKv| same.iter().filter(|shown| agree(side, shown)).count();
    let witness = if votes(rival) > votes(first) {
        rival
    } else {
        first
    };
    let is_outvoted = votes(rival) != votes(first);
    for shown in same {
        if let Some(field) = differing_field(witness, shown, has_leases) {
            found.push(Disagreement {
                witness: *witness,
                op: shown.op,
                claim: Claim::SameRevision(shown.kv, field),
                is_outvoted,
            });
        }
    }
}

/// A number that is 0 may not have been recorded, and a keys-only range may lack the lease.
fn differing_field(a: &ObservedKv, b: &ObservedKv, has_leases: bool) -> Option<&'static str> {
    let differ = |a: i64, b: i64| a != b && a != 0 && b != 0;
    let has_values = a.with_value && b.with_value;
    if has_values && a.kv.value != b.kv.value {
        Some("value")
    } else if differ(a.kv.create_revision, b.kv.create_revision) {
        Some("create_revision")
    } else if differ(a.kv.version, b.kv.version) {
        Some("version")
    } else if has_values && has_leases && a.kv.lease != b.kv.lease {
        Some("lease")
    } else {
        None
    }
}

fn compare_successor<'a>(
    older: &ObservedKv<'a>,
    newer: &ObservedKv<'a>,
) -> Option<Disagreement<'a>> {
    let is_numbered = |kv: &KeyValue| kv.create_revision > 0 && kv.version > 0;
    let revisions = newer.kv.mod_revision - older.kv.mod_revision;
    if revisions == 0 || !is_numbered(older.kv) || !is_numbered(newer.kv) {
        return None;
    }
    let (field, follows) = if newer.kv.create_revision == older.kv.create_revision {
        let puts = newer.kv.version - older.kv.version;
        ("version", (1..=revisions).contains(&puts))
    } else {
        (
            "create_revision",
            newer.kv.create_revision > older.kv.mod_revision,
        )
    };
    (!follows).then_some(Disagreement {
        witness: *older,
        op: newer.op,
        claim: Claim::LaterRevision(newer.kv, field),
        is_outvoted: false,
    })
}

/// Compares a read that found no key with the observations just before and after its revision.
fn compare_absence<'a>(
    input: SearchInput<'a, '_>,
    op: Op,
    by_key: &HashMap<&Bytes, Vec<&ObservedKv<'a>>>,
) -> Option<Disagreement<'a>> {
    let operation = &input.operations.all[op];
    let (key, at) = absent(operation)?;
    let is_empty =
        matches!(operation.response(), Some(Response::Range(range)) if range.kvs.is_empty());
    if !is_empty || input.tolerance.is_initial(at) {
        return None;
    }
    let observed = by_key.get(key)?;
    let next = observed.partition_point(|shown| shown.kv.mod_revision <= at);
    let before = observed[..next]
        .last()
        .filter(|shown| shown.current_at >= at);
    let after = observed
        .get(next)
        .filter(|shown| (1..=at).contains(&shown.kv.create_revision));
    Some(Disagreement {
        witness: **before.or(after)?,
        op,
        claim: Claim::AbsentAt(at),
        is_outvoted: false,
    })
}
