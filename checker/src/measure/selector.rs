//! Selects samples of a `/metrics` page by name and labels, in the syntax of PromQL.

use std::collections::BTreeSet;
use std::str::FromStr;

use crate::measure::prometheus::{MetricSample, metric_samples};

/// How many other names or values a message lists.
const LISTED_MAX: usize = 8;

/// A selector such as `grpc_server_handled_total{grpc_code!="OK"}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricSelector {
    name: String,
    matchers: Vec<LabelMatcher>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct LabelMatcher {
    label: String,
    /// As it is written between the quotes. Selectors and pages have the same escapes.
    value: String,
    is_negated: bool,
}

impl FromStr for MetricSelector {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, rest) = split_name(text.trim());
        if name.is_empty() {
            return Err("it does not start with the name of a metric".into());
        }
        let matchers = match rest.strip_prefix('{') {
            Some(labels) => parse_matchers(labels)?,
            None if rest.is_empty() => Vec::new(),
            None => return Err(format!("{rest:?} follows the metric's name")),
        };
        let name = name.to_owned();
        Ok(Self { name, matchers })
    }
}

/// Splits off the name of a metric or label, and the white space after it.
fn split_name(text: &str) -> (&str, &str) {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "_:".contains(c));
    (&text[..text.len() - rest.len()], rest.trim_start())
}

/// Parses the text after a `{`.
fn parse_matchers(text: &str) -> Result<Vec<LabelMatcher>, String> {
    let mut matchers = Vec::new();
    let mut rest = text.trim_start();
    while rest != "}" {
        let (matcher, after) = parse_matcher(rest)?;
        rest = match after.strip_prefix(',') {
            Some(next) => next.trim_start(),
            None if after == "}" => after,
            None => {
                let label = matcher.label;
                return Err(format!(
                    "\",\" or a final \"}}\" must follow the value of {label}"
                ));
            }
        };
        matchers.push(matcher);
    }
    Ok(matchers)
}

fn parse_matcher(text: &str) -> Result<(LabelMatcher, &str), String> {
    let (label, rest) = split_name(text);
    if label.is_empty() {
        return Err("a label's name or the final \"}\" is missing".into());
    }
    if rest.starts_with("=~") || rest.starts_with("!~") {
        return Err(format!(
            "the label {label} has a regular expression, but only = and != are supported"
        ));
    }
    let Some(value) = rest.strip_prefix("!=").or_else(|| rest.strip_prefix('=')) else {
        return Err(format!("= or != must follow the label {label}"));
    };
    let Some((value, after)) = split_quoted(value.trim_start()) else {
        return Err(format!(
            "the value of the label {label} needs double quotes"
        ));
    };
    let matcher = LabelMatcher {
        label: label.to_owned(),
        value: value.to_owned(),
        is_negated: rest.starts_with('!'),
    };
    Ok((matcher, after.trim_start()))
}

/// Splits off a string in double quotes, and returns it without them.
fn split_quoted(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix('"')?;
    let mut bytes = text.bytes().enumerate();
    loop {
        match bytes.next()? {
            (_, b'\\') => drop(bytes.next()),
            (end, b'"') => return Some((&text[..end], &text[end + 1..])),
            _ => {}
        }
    }
}

/// Why a selector selects no sample. Each text says what the page has instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoSample {
    /// The metric's samples lack one of the selector's labels.
    UnknownLabel(String),
    /// The page has no such metric, or no sample with these values of its labels.
    NotExported(String),
}

impl MetricSelector {
    /// The sum of the selected samples. The name of a histogram or summary selects its number of observations.
    ///
    /// # Errors
    ///
    /// Says what the page has instead, if no sample is selected.
    pub fn sum(&self, page: &str) -> Result<f64, NoSample> {
        let mut samples: Vec<_> = metric_samples(page)
            .filter(|sample| self.has_name_of(sample) && sample.value.is_finite())
            .filter_map(|sample| Some((sample.series.parse::<Self>().ok()?, sample.value)))
            .collect();
        if samples.is_empty() {
            return Err(NoSample::NotExported(self.describe_missing_name(page)));
        }
        for LabelMatcher {
            label,
            value,
            is_negated,
        } in &self.matchers
        {
            let values: BTreeSet<_> = samples
                .iter()
                .filter_map(|(series, _)| series.value_of(label).map(str::to_owned))
                .collect();
            // PromQL would select every sample, and so let a misspelt label pass.
            if values.is_empty() {
                let labels = samples.iter().flat_map(|(series, _)| &series.matchers);
                let labels = list(labels.map(|other| other.label.clone()).collect());
                return Err(NoSample::UnknownLabel(format!(
                    "no label {label} in /metrics (it has {labels})"
                )));
            }
            samples.retain(|(series, _)| {
                (series.value_of(label).unwrap_or_default() == value) != *is_negated
            });
            if samples.is_empty() {
                let values = list(values);
                return Err(NoSample::NotExported(format!(
                    "no such sample in /metrics ({label} is {values})"
                )));
            }
        }
        Ok(samples.iter().map(|(_, value)| value).sum())
    }

    fn has_name_of(&self, sample: &MetricSample<'_>) -> bool {
        // A summary's quantiles have the name of its family.
        let has_quantile = self.value_of("quantile").is_some();
        if sample.distribution == Some(&self.name) && !has_quantile {
            return sample.family() == Some(&self.name);
        }
        sample.name == self.name
    }

    fn value_of(&self, label: &str) -> Option<&str> {
        let matcher = self.matchers.iter().find(|matcher| matcher.label == label);
        Some(&matcher?.value)
    }

    fn describe_missing_name(&self, page: &str) -> String {
        let common_prefix = |other: &&str| {
            let pairs = other.bytes().zip(self.name.bytes());
            pairs.take_while(|(left, right)| left == right).count()
        };
        let families = metric_samples(page).filter_map(|sample| sample.family());
        let nearest = families.max_by_key(common_prefix);
        let hint = nearest.map(|nearest| format!(" (the nearest name is {nearest})"));
        format!("no such metric in /metrics{}", hint.unwrap_or_default())
    }
}

fn list(names: BTreeSet<String>) -> String {
    let is_cut = names.len() > LISTED_MAX;
    let mut listed: Vec<_> = names.into_iter().take(LISTED_MAX).collect();
    if is_cut {
        listed.push("…".into());
    }
    if listed.is_empty() {
        return "none".into();
    }
    listed.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = r#"# TYPE handled_total counter
handled_total{code="OK",method="Put"} 7
handled_total{code="OK",method="Range"} 20
handled_total{code="Unavailable",method="Put"} 2
handled_total{code="a \"b\", }",method="Txn"} 100
# TYPE fsync_seconds histogram
fsync_seconds_bucket{disk="a",le="0.1"} 3
fsync_seconds_bucket{disk="a",le="+Inf"} 4
fsync_seconds_sum{disk="a"} 0.5
fsync_seconds_count{disk="a"} 4
# TYPE gc_seconds summary
gc_seconds{quantile="0.5"} 0.25
gc_seconds_count 9
"#;

    fn sum(selector: &str) -> Result<f64, String> {
        let sum = selector.parse::<MetricSelector>()?.sum(PAGE);
        sum.map_err(|(NoSample::UnknownLabel(why) | NoSample::NotExported(why))| why)
    }

    #[test]
    fn labels_select_the_samples_that_are_summed() {
        for (selector, expected) in [
            ("handled_total", 129.0),
            ("handled_total{}", 129.0),
            (r#"handled_total{code="OK"}"#, 27.0),
            (r#"handled_total { method = "Put", code != "OK", }"#, 2.0),
            (r#"handled_total{code="a \"b\", }"}"#, 100.0),
            (r#"fsync_seconds{disk="a"}"#, 4.0),
            (r#"fsync_seconds_bucket{le="0.1"}"#, 3.0),
            ("gc_seconds", 9.0),
            (r#"gc_seconds{quantile="0.5"}"#, 0.25),
        ] {
            assert_eq!(sum(selector), Ok(expected), "{selector}");
        }
    }

    #[test]
    fn a_selector_that_is_malformed_or_selects_nothing_gets_its_cause() {
        for (selector, reason) in [
            (r#"{code="OK"}"#, "the name of a metric"),
            ("rate(handled_total[1m])", "follows the metric's name"),
            ("handled_total{code=OK}", "double quotes"),
            (r#"handled_total{code="OK}"#, "double quotes"),
            (r#"handled_total{code="OK""#, "must follow the value"),
            (r#"handled_total{code="OK"} > 1"#, "must follow the value"),
            (r#"handled_total{code=~"O."}"#, "regular expression"),
            ("handled_total{code}", "= or !="),
            ("handled_total{", "is missing"),
            ("handled", "the nearest name is handled_total"),
            (r#"handled_total{cod!="OK"}"#, "it has code, method"),
            (r#"handled_total{method="put"}"#, "is Put, Range, Txn"),
        ] {
            let error = sum(selector).unwrap_err();
            assert!(error.contains(reason), "{selector}: {error}");
        }
    }
}
