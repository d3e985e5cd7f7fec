//! Partition shapes, each computed as the set of directed links to cut.
//!
//! These are pure functions of member names. Duplicate names count once, and links from a member to itself are never
//! included.
//!
//! Sources: the shapes are Jepsen's (`jepsen.nemesis`: `bisect`, `bridge`, `majorities-ring`), under their usual names.

use std::collections::{BTreeMap, BTreeSet};

use super::Link;

/// All links from a member of `from` to a member of `to`.
pub fn one_way<A: AsRef<str>, B: AsRef<str>>(from: &[A], to: &[B]) -> BTreeSet<Link> {
    from.iter()
        .flat_map(|from| to.iter().map(move |to| (from.as_ref(), to.as_ref())))
        .filter(|(from, to)| from != to)
        .map(|(from, to)| Link::new(from, to))
        .collect()
}

/// All links between two groups, in both directions.
pub fn between<A: AsRef<str>, B: AsRef<str>>(these: &[A], those: &[B]) -> BTreeSet<Link> {
    let mut links = one_way(these, those);
    links.extend(one_way(those, these));
    links
}

/// All links between `side` and the remaining members.
pub fn halves<A: AsRef<str>, B: AsRef<str>>(members: &[A], side: &[B]) -> BTreeSet<Link> {
    let here: BTreeSet<_> = side.iter().map(AsRef::as_ref).collect();
    let others: Vec<_> = members
        .iter()
        .map(AsRef::as_ref)
        .filter(|m| !here.contains(m))
        .collect();
    between(side, &others)
}

/// Returns the first members that form the largest minority: one of three members, two of five.
pub fn minority<M: AsRef<str>>(members: &[M]) -> &[M] {
    &members[..members.len().saturating_sub(1) / 2]
}

/// The links to cut for Jepsen's bridge partition: two halves that are connected only through `joint`, which reaches
/// every member. The other members are split in the order given.
pub fn bridge<M: AsRef<str>>(members: &[M], joint: &str) -> BTreeSet<Link> {
    let others: Vec<_> = members
        .iter()
        .map(AsRef::as_ref)
        .filter(|m| *m != joint)
        .collect();
    let (left, right) = others.split_at(others.len() / 2);
    between(left, right)
}

/// The links to cut so that every member reaches a majority, but no two members the same majority. The members form a
/// ring in the order given, and each reaches only its nearest neighbours. With three members that would cut nothing, so
/// the links are one-way instead: each member receives only from itself and its predecessor.
pub fn ring<M: AsRef<str>>(members: &[M]) -> BTreeSet<Link> {
    let names: Vec<_> = members.iter().map(AsRef::as_ref).collect();
    let count = names.len();
    let majority = count / 2 + 1;
    let mut links = BTreeSet::new();
    for (at, from) in names.iter().enumerate() {
        for step in 1..count {
            // Members ahead of `from`, in the ring's direction.
            let open = match count {
                0..=3 => step < majority,
                _ => step.min(count - step) <= (majority - 1).div_ceil(2),
            };
            if !open {
                links.insert(Link::new(*from, names[(at + step) % count]));
            }
        }
    }
    links
}

/// For each member, the senders that can still reach it directly despite `cut`, including itself.
pub fn receivers<M: AsRef<str>>(
    members: &[M],
    cut: &BTreeSet<Link>,
) -> BTreeMap<String, BTreeSet<String>> {
    let receives = |to: &str| {
        let names = members.iter().map(AsRef::as_ref);
        names
            .filter(|from| *from == to || !cut.contains(&Link::new(*from, to)))
            .map(Into::into)
            .collect()
    };
    let names = members.iter().map(AsRef::as_ref);
    names.map(|to| (to.to_owned(), receives(to))).collect()
}
