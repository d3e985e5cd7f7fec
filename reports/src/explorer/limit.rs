//! Chooses the records that fit into a report.

use std::ops::Div;

use super::row::Row;

/// The maximum number of rows from one source, and their maximum size before compression.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    rows: usize,
    bytes: usize,
}

impl Limit {
    pub(super) const fn new(rows: usize, bytes: usize) -> Self {
        Self { rows, bytes }
    }

    /// Appends the rows of the lowest-ranked records until the limit is reached. Returns the other records' indexes.
    pub(super) fn fill<'a, T>(
        self,
        rows: &mut Vec<Row<'a>>,
        records: &[T],
        rank: impl Fn(&T) -> u64,
        to_row: impl Fn(&T) -> Row<'a>,
    ) -> Vec<usize> {
        let mut ranked: Vec<(u64, usize)> = records.iter().map(rank).zip(0..).collect();
        if ranked.len() > self.rows {
            ranked.select_nth_unstable(self.rows);
            ranked.truncate(self.rows);
        }
        ranked.sort();
        let mut is_kept = vec![false; records.len()];
        let mut bytes = 0;
        for (_, index) in ranked {
            let row = to_row(&records[index]);
            bytes += row.size();
            if bytes > self.bytes {
                break;
            }
            is_kept[index] = true;
            rows.push(row);
        }
        (0..records.len())
            .filter(|index| !is_kept[*index])
            .collect()
    }
}

impl Div<usize> for Limit {
    type Output = Self;

    fn div(self, divisor: usize) -> Self {
        Self::new(self.rows / divisor, self.bytes / divisor)
    }
}

/// The time between a period and the nearest of the sorted `moments`; 0 if one falls within the period.
pub(super) fn distance(from: u64, until: u64, moments: &[u64]) -> u64 {
    let next = moments.partition_point(|at| *at < from);
    let before = next
        .checked_sub(1)
        .map_or(u64::MAX, |index| from - moments[index]);
    let after = moments
        .get(next)
        .map_or(u64::MAX, |at| at.saturating_sub(until));
    before.min(after)
}

#[cfg(test)]
mod tests {
    use super::super::row::RowId;
    use super::*;

    #[test]
    fn either_limit_keeps_the_records_around_every_moment() {
        let times = [0, 10, 20, 30, 40, 50, 60, 70];
        for limit in [Limit::new(4, 1_000), Limit::new(1_000, 45)] {
            let omitted = limit.fill(
                &mut Vec::new(),
                &times,
                |at| distance(*at, *at, &[14, 56]),
                |at| Row::new(RowId::request(*at), *at, "m1", "ten bytes.".into()),
            );
            assert_eq!(omitted, [0, 3, 4, 7]);
        }
    }
}
