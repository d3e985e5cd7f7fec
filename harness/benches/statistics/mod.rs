//! Statistics for the benchmarks that compare throughput in alternating turns.

/// Returns the mean share of throughput that a feature costs, and the standard error of that mean. Each pair is the
/// throughput without and with the feature, and there must be at least two pairs.
pub(crate) fn relative_cost(pairs: &[[f64; 2]]) -> (f64, f64) {
    let count = pairs.len() as f64;
    let baseline = pairs.iter().map(|[without, _]| without).sum::<f64>() / count;
    let costs = (pairs.iter()).map(|[without, with]| (without - with) / baseline);
    let mean = costs.clone().sum::<f64>() / count;
    let squares = costs.map(|cost| (cost - mean).powi(2)).sum::<f64>();
    (mean, (squares / (count - 1.0) / count).sqrt())
}
