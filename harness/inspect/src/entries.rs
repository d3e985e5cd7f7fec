//! Lists the WAL entries around a divergence, for a run's report.

use std::collections::BTreeMap;
use std::path::Path;

use datadir::Wal;
use reports::RaftEntry;
use reports::inspection::{Inspection, Wrong};

use crate::salvage::wal_dir_of;
use crate::values::describe_entry;

/// The number of entries listed on each side of the divergence.
const NEIGHBOURS: u64 = 20;

/// The entries around the divergence that [`of_run`](crate::of_run) found in the run directory `dir`, without values
/// or times. An index appears more than once if the WALs disagree on it.
pub fn entries_around_divergence(dir: &Path, found: &Inspection) -> Vec<RaftEntry> {
    let Some(divergent) = divergent_index(found) else {
        return Vec::new();
    };
    let range = divergent.saturating_sub(NEIGHBOURS)..=divergent.saturating_add(NEIGHBOURS);
    let mut holders: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for member in &found.members {
        let data = dir.join("members").join(&member.name).join("data");
        let Ok(wal) = Wal::open(&wal_dir_of(&data).unwrap_or(data)) else {
            continue;
        };
        for entry in wal.entries(range.clone()).map_while(Result::ok) {
            let text = describe_entry(&entry).unwrap_or_else(|| "not a v3 request".into());
            let members = holders.entry((entry.index, entry.term, text)).or_default();
            members.push(member.name.clone());
        }
    }
    let entries = holders
        .into_iter()
        .map(|((index, term, text), members)| RaftEntry {
            index,
            term,
            at: None,
            members,
            text,
            is_divergent: index == divergent,
        });
    entries.collect()
}

fn divergent_index(found: &Inspection) -> Option<u64> {
    let of_members = found
        .members
        .iter()
        .filter_map(|member| match member.wrong {
            Some(Wrong::Twice { from, .. } | Wrong::Again { from, .. }) => Some(from),
            Some(Wrong::Lost { entry }) => Some(entry),
            _ => None,
        });
    found
        .since
        .as_ref()
        .and_then(|since| since.entry)
        .or(of_members.min())
}
