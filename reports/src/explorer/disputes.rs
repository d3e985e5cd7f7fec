//! Finds the revisions of each key on which responses disagree, for the key's history.
//!
//! Two responses disagree if:
//!
//! * they have different contents for one revision;
//! * they have different revisions for a value that was written once;
//! * a linearizable read lacks a revision that an earlier response had; or
//! * the members' final contents differ.
//!
//! A response is wrong only if its member was faulty, and the other's was not.

use std::collections::BTreeMap;

use checker::history::{Bytes, Request};
use checker::run::Op;
use checker::verdict::Guarantee;
use serde::Serialize;

use super::VALUE_CHARS;
use super::row::{Role, Row, RowId, Version, truncate};
use crate::Story;
use crate::recorded::Recorded;
use crate::story::faulty::{self, FaultyPeriod};
use crate::story::{KeyHistory, final_reads};

/// Each key keeps its earliest and its latest disputes.
const DISPUTES_PER_KEY_MAX: usize = 400;
const DISPUTES_MAX: usize = 20_000;

/// A member's side in a disagreement about one revision of a key.
#[derive(Debug, Serialize)]
pub(super) struct Dispute {
    key: String,
    revision: i64,
    member: String,
    row: RowId,
    /// What the response has instead, if it lacks the revision.
    instead: Option<String>,
    wrong: bool,
}

#[derive(Clone, Copy)]
struct Response<'r> {
    row: RowId,
    member: &'r str,
    arrived: u64,
}

#[derive(Clone, Copy)]
struct Sighting<'r> {
    response: Response<'r>,
    version: Version<'r>,
    /// When the request was sent, if it must see every write that was known by then.
    current_at: Option<u64>,
}

struct Side<'r> {
    response: Response<'r>,
    revision: i64,
    instead: Option<String>,
}

struct Collector<'r> {
    faulty: Vec<FaultyPeriod>,
    /// By key, and then by revision, member and whether the member lacks the revision.
    by_key: BTreeMap<&'r Bytes, BTreeMap<(i64, &'r str, bool), Dispute>>,
}

/// The disputes among `rows`. A run without a violation has none.
pub(super) fn find(recorded: &Recorded<'_>, story: &Story, rows: &[Row<'_>]) -> Vec<Dispute> {
    let violated: Vec<_> = recorded.report.judgement.broken().collect();
    if violated.is_empty() {
        return Vec::new();
    }
    let mut collector = Collector {
        faulty: faulty::periods(recorded, story),
        by_key: BTreeMap::new(),
    };
    let writes = KeyHistory::new(&recorded.run.ops, &[]);
    for (key, sightings) in sightings_by_key(recorded, rows) {
        collector.add_contradictions(key, &sightings);
        collector.add_renumbered(key, &sightings, &writes);
        collector.add_stale_reads(key, &sightings);
    }
    if violated.contains(&Guarantee::Converges) {
        collector.add_final_differences(recorded);
    }
    let per_key = (DISPUTES_MAX / collector.by_key.len().max(1)).clamp(2, DISPUTES_PER_KEY_MAX);
    let keep_ends = |of_key: BTreeMap<_, Dispute>| {
        let mut disputes: Vec<_> = of_key.into_values().collect();
        if disputes.len() > per_key {
            disputes.drain(per_key / 2..disputes.len() - per_key / 2);
        }
        disputes
    };
    let by_key = collector.by_key.into_values();
    by_key.flat_map(keep_ends).take(DISPUTES_MAX).collect()
}

/// Each key's sightings, sorted by revision and then by arrival.
fn sightings_by_key<'r>(
    recorded: &Recorded<'_>,
    rows: &'r [Row<'_>],
) -> BTreeMap<&'r Bytes, Vec<Sighting<'r>>> {
    let mut by_key: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for row in rows.iter().filter(|row| !row.versions.is_empty()) {
        let op = row.id.operation().and_then(|id| recorded.run.op(id));
        let is_current = matches!(
            op.map(|op| op.request),
            Some(Request::Range(range)) if range.revision <= 0 && !range.serializable
        );
        let response = Response {
            row: row.id,
            member: &row.members,
            arrived: row.until.unwrap_or(row.at),
        };
        for &(role, version) in &row.versions {
            by_key.entry(version.key).or_default().push(Sighting {
                response,
                version,
                current_at: (is_current && role == Role::Read).then_some(row.at),
            });
        }
    }
    for sightings in by_key.values_mut() {
        sightings.sort_by_key(|seen| (seen.version.modified, seen.response.arrived));
    }
    by_key
}

/// Whether two versions of one revision differ in a field that both show.
fn contradict(a: &Version<'_>, b: &Version<'_>) -> bool {
    (a.version < 0) != (b.version < 0)
        || a.value.zip(b.value).is_some_and(|(a, b)| a != b)
        || a.version > 0 && b.version > 0 && (a.version, a.created) != (b.version, b.created)
}

impl<'r> Response<'r> {
    fn of(op: &Op<'r>) -> Self {
        Self {
            row: op.id.into(),
            member: op.member,
            arrived: op.latest(),
        }
    }

    fn having(self, revision: i64) -> Side<'r> {
        Side {
            response: self,
            revision,
            instead: None,
        }
    }

    fn lacking(self, revision: i64, instead: String) -> Side<'r> {
        Side {
            instead: Some(instead),
            ..self.having(revision)
        }
    }
}

impl<'r> Sighting<'r> {
    fn side(&self) -> Side<'r> {
        self.response.having(self.version.modified)
    }
}

impl<'r> Collector<'r> {
    fn add_contradictions(&mut self, key: &'r Bytes, sightings: &[Sighting<'r>]) {
        for alike in sightings.chunk_by(|a, b| a.version.modified == b.version.modified) {
            let mut distinct: Vec<&Sighting<'r>> = Vec::new();
            for seen in alike {
                let is_repeat = |other: &&Sighting<'r>| {
                    other.version == seen.version && other.response.member == seen.response.member
                };
                if distinct.iter().any(is_repeat) {
                    continue;
                }
                for other in &distinct {
                    if contradict(&other.version, &seen.version) {
                        self.add(key, [other.side(), seen.side()]);
                    }
                }
                distinct.push(seen);
            }
        }
    }

    /// Both revisions of a value also say at which revision the other side has it.
    fn add_renumbered(
        &mut self,
        key: &'r Bytes,
        sightings: &[Sighting<'r>],
        writes: &KeyHistory<'r>,
    ) {
        let mut by_value: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for seen in sightings {
            let Version {
                value, modified, ..
            } = seen.version;
            if let Some(value) = value
                && writes
                    .sole_write(key, value, seen.response.arrived)
                    .is_some()
            {
                let places = by_value.entry(value).or_default();
                places
                    .entry((modified, seen.response.member))
                    .or_insert(seen);
            }
        }
        for places in by_value.values() {
            for (seen, other) in places
                .values()
                .flat_map(|a| places.values().map(move |b| (a, b)))
            {
                let elsewhere = other.version.modified;
                if seen.version.modified != elsewhere {
                    let lack = other
                        .response
                        .lacking(seen.version.modified, format!("at {elsewhere}"));
                    self.add(key, [seen.side(), lack]);
                }
            }
        }
    }

    /// Adds the first and the last revision that each stale read has missed.
    fn add_stale_reads(&mut self, key: &'r Bytes, sightings: &[Sighting<'r>]) {
        let mut firsts = sightings.to_vec();
        firsts.dedup_by_key(|seen| seen.version.modified);
        // The earliest arrival of each revision or a later one.
        let mut known_at: Vec<_> = firsts.iter().map(|seen| seen.response.arrived).collect();
        for index in (1..known_at.len()).rev() {
            known_at[index - 1] = known_at[index - 1].min(known_at[index]);
        }
        for read in sightings {
            let Some(sent) = read.current_at else {
                continue;
            };
            let own = read.version.modified;
            let start = firsts.partition_point(|seen| seen.version.modified <= own);
            let end = known_at.partition_point(|at| *at < sent);
            let newer = firsts.get(start..end).unwrap_or_default();
            let first = newer.iter().find(|seen| seen.response.arrived < sent);
            for missed in first.into_iter().chain(newer.last()) {
                let lack = read
                    .response
                    .lacking(missed.version.modified, format!("still at {own}"));
                self.add(key, [missed.side(), lack]);
            }
        }
    }

    fn add_final_differences(&mut self, recorded: &Recorded<'r>) {
        let reads = final_reads(recorded);
        for (first, second) in reads.iter().flat_map(|a| reads.iter().map(move |b| (a, b))) {
            for (key, kv) in &first.keys {
                let own = second.get(key).map(|kv| kv.mod_revision);
                if own < Some(kv.mod_revision)
                    && let Some(having) = recorded.run.op(first.id())
                    && let Some(lacking) = recorded.run.op(second.id())
                {
                    let having = Response::of(having).having(kv.mod_revision);
                    let instead = own.map_or("no such key".into(), |own| format!("still at {own}"));
                    self.add(
                        key,
                        [
                            having,
                            Response::of(lacking).lacking(kv.mod_revision, instead),
                        ],
                    );
                }
            }
        }
    }

    fn is_faulty(&self, member: &str, at: u64) -> bool {
        let mut periods = self.faulty.iter();
        periods.any(|period| period.member == member && (period.from..=period.until).contains(&at))
    }

    fn add(&mut self, key: &'r Bytes, sides: [Side<'r>; 2]) {
        let responses = [sides[0].response, sides[1].response];
        let mut is_faulty = responses.map(|own| self.is_faulty(own.member, own.arrived));
        if is_faulty == [false; 2] {
            // A member may be known as faulty only from the response that contradicts it.
            let last = responses[0].arrived.max(responses[1].arrived);
            is_faulty = responses.map(|own| self.is_faulty(own.member, last));
        }
        let of_key = self.by_key.entry(key).or_default();
        for (index, side) in sides.into_iter().enumerate() {
            let Response { row, member, .. } = side.response;
            let wrong = is_faulty[index] && !is_faulty[1 - index];
            let place = (side.revision, member, side.instead.is_some());
            let dispute = of_key.entry(place).or_insert_with(|| Dispute {
                key: truncate(key.to_string(), VALUE_CHARS),
                revision: side.revision,
                member: member.to_owned(),
                row,
                instead: side.instead,
                wrong,
            });
            dispute.wrong |= wrong;
        }
    }
}
