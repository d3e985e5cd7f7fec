//! Refutes a register whose values repeat, by a pair of operations.
//!
//! An operation cannot see a value if an earlier one left another value, and no write of it can fall between the two. The
//! rule finds missing and stale values however many results are unknown, but never proves that a history holds.

use std::collections::HashMap;

use super::register::Access;
use super::{Anomaly, Refutation};
use crate::models::Value;
use crate::tables::BuildFastHasher;

/// A write, in a list of the writes of one value by call time.
struct Writer {
    number: usize,
    /// The write that returns last, of those up to this one.
    longest: usize,
}

pub(crate) fn refute(start: Value, accesses: &[Access]) -> Option<Refutation> {
    let mut by_call: Vec<_> = (0..accesses.len()).collect();
    by_call.sort_by_key(|number| accesses[*number].call);
    let mut writers: HashMap<Value, Vec<Writer>, BuildFastHasher> = HashMap::default();
    for &number in &by_call {
        if let Some(value) = accesses[number].written() {
            let list = writers.entry(value).or_default();
            let earlier = list.last().map_or(number, |writer| writer.longest);
            let longest =
                std::cmp::max_by_key(earlier, number, |write| accesses[*write].deadline());
            list.push(Writer { number, longest });
        }
    }
    by_call.retain(|number| accesses[*number].ret.is_some() && accesses[*number].left().is_some());
    let mut by_return = by_call.clone();
    by_return.sort_by_key(|number| accesses[*number].ret);
    let mut returned = by_return.into_iter().peekable();

    // The returned operation that was called last, and the last one that left another value than that one.
    let mut latest: Vec<usize> = Vec::new();
    for number in by_call {
        let access = &accesses[number];
        while let Some(earlier) =
            returned.next_if(|earlier| accesses[*earlier].deadline() < access.call)
        {
            latest.push(earlier);
            latest.sort_by_key(|earlier| std::cmp::Reverse(accesses[*earlier].call));
            latest.dedup_by_key(|earlier| accesses[*earlier].left());
            latest.truncate(2);
        }
        let Some(seen) = access.required() else {
            continue;
        };
        let all = writers.get(&seen).map_or(&[][..], Vec::as_slice);
        let in_time =
            &all[..all.partition_point(|writer| accesses[writer.number].call <= access.deadline())];
        let other = latest
            .iter()
            .find(|earlier| accesses[**earlier].left() != Some(seen));
        match (in_time.last(), other) {
            (None, _) if seen != start => {
                return Some(Refutation::new(Anomaly::Unwritten, seen, [number]));
            }
            (None, Some(&other)) => {
                let missing = accesses[other].left().flatten();
                return Some(Refutation::new(Anomaly::Missing, missing, [other, number]));
            }
            (Some(last), Some(&other))
                if accesses[last.longest].deadline() < accesses[other].call =>
            {
                return Some(Refutation {
                    context: in_time.iter().map(|writer| writer.number).collect(),
                    ..Refutation::new(Anomaly::Stale, seen, [last.longest, other, number])
                });
            }
            _ => {}
        }
    }
    None
}
