//! Parses Prometheus's text format.

use std::collections::BTreeMap;

/// The maximum number of metric families that are kept from one response.
const FAMILIES_MAX: usize = 1_000;

/// A line of the form `name{labels} value [timestamp]`.
#[derive(Clone, Copy, Debug)]
pub struct MetricSample<'a> {
    pub name: &'a str,
    /// The name with the labels.
    pub series: &'a str,
    pub value: f64,
    pub is_gauge: bool,
    /// The name of the histogram or summary that the sample is part of.
    pub(crate) distribution: Option<&'a str>,
}

impl<'a> MetricSample<'a> {
    /// The family whose value the sample adds to. The value of a histogram or summary is its number of observations.
    pub(crate) fn family(&self) -> Option<&'a str> {
        match self.distribution {
            None => Some(self.name),
            Some(family) if self.name.strip_prefix(family) == Some("_count") => Some(family),
            Some(_) => None,
        }
    }
}

/// The samples of a `/metrics` page. Lines that are not samples are ignored.
pub fn metric_samples(text: &str) -> impl Iterator<Item = MetricSample<'_>> {
    // The samples of a family follow its `# TYPE` line.
    let (mut family, mut kind) = ("", "");
    text.lines().filter_map(move |line| {
        if let Some(comment) = line.strip_prefix('#') {
            if let ["TYPE", name, declared] = Vec::from_iter(comment.split_whitespace().take(3))[..]
            {
                (family, kind) = (name, declared);
            }
            return None;
        }
        let name = &line[..line.find(['{', ' '])?];
        let end = line.rfind('}').map_or(name.len(), |brace| brace + 1);
        let (series, rest) = line.split_at(end);
        let suffix = name.strip_prefix(family);
        let is_distribution = matches!(kind, "histogram" | "summary")
            && matches!(suffix, Some("" | "_bucket" | "_count" | "_sum"));
        Some(MetricSample {
            name,
            series,
            value: rest.split_whitespace().next()?.parse().ok()?,
            is_gauge: kind == "gauge" && name == family,
            distribution: is_distribution.then_some(family),
        })
    })
}

/// Parses a `/metrics` page into one value per family: the sum over all labels, or for a histogram or summary the number
/// of observations.
pub fn parse_metrics(text: &str) -> BTreeMap<String, f64> {
    let mut families = BTreeMap::new();
    for sample in metric_samples(text) {
        let Some(family) = sample.family() else {
            continue;
        };
        if families.len() < FAMILIES_MAX || families.contains_key(family) {
            *families.entry(family.to_owned()).or_insert(0.0) += sample.value;
        }
    }
    // JSON has no NaN or infinity.
    families.retain(|_, value: &mut f64| value.is_finite());
    families
}
