//! Generates a covering array: a few rows in which every feasible pair of values occurs.
//!
//! A row has the index of one value for each dimension. The method is greedy: it takes a pair that no row has yet,
//! completes it to many candidates, and keeps the feasible candidate with the most new pairs.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use scenarios::stream::Stream;

/// The candidates that are generated for each row.
const CANDIDATES: usize = 30;

/// Two values, each as its dimension and its index, in the order of their dimensions.
type Pair = [(usize, usize); 2];

pub(super) fn shuffle<T>(items: &mut [T], stream: &mut Stream) {
    for last in 1..items.len() {
        items.swap(last, stream.below(last as u64 + 1) as usize);
    }
}

/// `sizes` has the number of values of each dimension. The array is smallest if the largest come first.
pub(super) fn cover<const N: usize>(
    sizes: [usize; N],
    is_feasible: impl Fn([usize; N]) -> bool,
    stream: &mut Stream,
) -> Vec<[usize; N]> {
    let mut missing = all_pairs(sizes);
    let mut rows = Vec::new();
    while let Some(pair) = missing.iter().copied().min_by_key(|[a, b]| (a.0, b.0)) {
        missing.remove(&pair);
        let mut candidates: Vec<_> = (0..CANDIDATES)
            .map(|_| complete(pair, sizes, &missing, stream))
            .chain(plain_rows(pair, sizes))
            .collect();
        candidates.sort_by_cached_key(|row| Reverse(count_new_pairs(*row, &missing)));
        if let Some(row) = candidates.into_iter().find(|row| is_feasible(*row)) {
            for pair in pairs_of(row) {
                missing.remove(&pair);
            }
            rows.push(row);
        }
    }
    rows
}

/// Like [`cover`], if the feasible rows are few enough to list, and so constrained that random candidates would miss some.
pub(super) fn cover_from<const N: usize>(
    feasible: &[[usize; N]],
    stream: &mut Stream,
) -> Vec<[usize; N]> {
    let mut candidates = feasible.to_vec();
    shuffle(&mut candidates, stream);
    let mut missing: BTreeSet<_> = feasible.iter().copied().flat_map(pairs_of).collect();
    let mut rows = Vec::new();
    while let Some(pair) = missing.iter().copied().min_by_key(|[a, b]| (a.0, b.0)) {
        let with_this_pair = candidates
            .iter()
            .filter(|row| with_pair(**row, pair) == **row);
        let row = *with_this_pair
            .max_by_key(|row| count_new_pairs(**row, &missing))
            .unwrap();
        for pair in pairs_of(row) {
            missing.remove(&pair);
        }
        rows.push(row);
    }
    rows
}

fn count_new_pairs<const N: usize>(row: [usize; N], missing: &BTreeSet<Pair>) -> usize {
    pairs_of(row).filter(|pair| missing.contains(pair)).count()
}

/// The pairs that no row has, by the labels of their values.
pub(super) fn missing_pairs<const N: usize>(
    sizes: [usize; N],
    rows: &[[usize; N]],
    labels: impl Fn([usize; N]) -> [String; N],
) -> Vec<String> {
    let covered = rows.iter().copied().flat_map(pairs_of).collect();
    let describe = |pair: &Pair| {
        let labels = labels(with_pair([0; N], *pair));
        format!("{} {}", labels[pair[0].0], labels[pair[1].0])
    };
    all_pairs(sizes)
        .difference(&covered)
        .map(describe)
        .collect()
}

fn values<const N: usize>(sizes: [usize; N]) -> impl Iterator<Item = (usize, usize)> {
    (0..N).flat_map(move |dimension| (0..sizes[dimension]).map(move |index| (dimension, index)))
}

fn all_pairs<const N: usize>(sizes: [usize; N]) -> BTreeSet<Pair> {
    values(sizes)
        .flat_map(|first| values(sizes).map(move |second| [first, second]))
        .filter(|[first, second]| first.0 < second.0)
        .collect()
}

fn pairs_of<const N: usize>(row: [usize; N]) -> impl Iterator<Item = Pair> {
    (0..N).flat_map(move |second| {
        (0..second).map(move |first| [(first, row[first]), (second, row[second])])
    })
}

fn with_pair<const N: usize>(mut row: [usize; N], pair: Pair) -> [usize; N] {
    for (dimension, index) in pair {
        row[dimension] = index;
    }
    row
}

/// The rows with this pair in which at most one other dimension differs from its first value. They find the feasible
/// row of a tightly constrained pair without luck.
fn plain_rows<const N: usize>(pair: Pair, sizes: [usize; N]) -> BTreeSet<[usize; N]> {
    let plain_row = |(dimension, index)| {
        let mut row = [0; N];
        row[dimension] = index;
        with_pair(row, pair)
    };
    values(sizes).map(plain_row).collect()
}

/// Gives each other dimension, in random order, the value that adds the most missing pairs.
fn complete<const N: usize>(
    pair: Pair,
    sizes: [usize; N],
    missing: &BTreeSet<Pair>,
    stream: &mut Stream,
) -> [usize; N] {
    let mut row = with_pair([0; N], pair);
    let mut chosen = pair.to_vec();
    let mut open: Vec<_> = (0..N).collect();
    open.retain(|dimension| pair.iter().all(|value| value.0 != *dimension));
    shuffle(&mut open, stream);
    for dimension in open {
        let gain = |value: (usize, usize)| {
            let pairs = chosen
                .iter()
                .map(|other| [value.min(*other), value.max(*other)]);
            pairs.filter(|pair| missing.contains(pair)).count()
        };
        row[dimension] = (0..sizes[dimension])
            .max_by_key(|index| (gain((dimension, *index)), stream.bits()))
            .unwrap();
        chosen.push((dimension, row[dimension]));
    }
    row
}
