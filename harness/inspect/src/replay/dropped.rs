//! Replays a WAL as its member applied it, if `--force-new-cluster` has cut applied entries from it.
//!
//! Such a member has the effects of the dropped entries up to its consistent index at that start, and skipped the new entries
//! with these indexes. The files no longer state that index, so each is tried, and the database decides.

use datadir::{Entry, Error, Member, Wal};

use super::{ReplaySource, Verification, verify};

/// The most replays for one member, and so the most dropped entries that are tried for one forced start.
const REPLAYS_MAX: usize = 32;
/// Only this many of the latest forced starts are considered.
const STARTS_MAX: usize = 5;

/// A WAL with the dropped entries that a database has.
pub(crate) struct AppliedWal {
    pub(crate) wal: Wal,
    pub(crate) first_dropped: u64,
    pub(crate) verification: Verification,
}

/// Returns `None` unless dropped entries explain more of the database than `plain`, the result of [`verify`], does.
pub(crate) fn verify_with_dropped(
    member: &Member,
    source: &ReplaySource<'_>,
    plain: &Verification,
) -> Result<Option<AppliedWal>, Error> {
    if !plain.has_mismatch() {
        return Ok(None);
    }
    let tails = source.wal.dropped_tails().take(STARTS_MAX);
    let tails = tails.map(|tail| tail.take(REPLAYS_MAX).collect());
    let tails: Vec<Vec<Entry>> = tails.collect::<Result<_, _>>()?;
    let mut best: Option<AppliedWal> = None;
    for entries in combine_prefixes(&tails) {
        let Some(first_dropped) = entries.iter().map(|entry| entry.index).min() else {
            continue;
        };
        let wal = source.wal.with_entries(entries.into_iter().cloned());
        let verification = verify(
            member,
            &ReplaySource {
                wal: &wal,
                ..*source
            },
        )?;
        let is_exact = !verification.has_mismatch();
        if agreement(&verification)
            > agreement(best.as_ref().map_or(plain, |best| &best.verification))
        {
            best = Some(AppliedWal {
                wal,
                first_dropped,
                verification,
            });
            if is_exact {
                break;
            }
        }
    }
    Ok(best)
}

/// The ways to take a prefix of each tail. The longest come first, because a quiet member has applied its whole WAL.
fn combine_prefixes(tails: &[Vec<Entry>]) -> Vec<Vec<&Entry>> {
    let mut combinations = vec![Vec::new()];
    for tail in tails {
        let extended = combinations.iter().flat_map(|chosen| {
            let lengths = (0..=tail.len()).rev();
            lengths.map(move |length| chosen.iter().copied().chain(&tail[..length]).collect())
        });
        combinations = extended.take(REPLAYS_MAX).collect();
    }
    combinations
}

/// Orders replays by how far the database agrees with them.
fn agreement(verification: &Verification) -> Option<(bool, u64, usize)> {
    let replay = verification.replay.as_ref()?;
    Some((
        !verification.has_mismatch(),
        replay.mismatch.unwrap_or(u64::MAX),
        replay.matched,
    ))
}
