//! Splits work into shards for several machines, and checks that a set of shards is complete.

use std::str::FromStr;

use checker::history::words::and;
use serde::{Deserialize, Serialize};

/// One of several equal parts of the work, each for one machine.
// `hunt.json` stores the `Debug` text: a hunt resumes only if it is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shard {
    /// The shard's number, counted from 1.
    pub part: usize,
    pub parts: usize,
}

/// The environment variables in which a CI system numbers the parallel copies of a job.
struct Numbering {
    index: &'static str,
    first: usize,
    total: Option<&'static str>,
}

const NUMBERINGS: [Numbering; 4] = [
    // A Kubernetes Indexed Job.
    Numbering {
        index: "JOB_COMPLETION_INDEX",
        first: 0,
        total: None,
    },
    // GitLab.
    Numbering {
        index: "CI_NODE_INDEX",
        first: 1,
        total: Some("CI_NODE_TOTAL"),
    },
    Numbering {
        index: "BUILDKITE_PARALLEL_JOB",
        first: 0,
        total: Some("BUILDKITE_PARALLEL_JOB_COUNT"),
    },
    Numbering {
        index: "CIRCLE_NODE_INDEX",
        first: 0,
        total: Some("CIRCLE_NODE_TOTAL"),
    },
];

const EXPECTED: &str = "expected I/N, for example 2/4 for the second of four parts, or auto/N";

impl Shard {
    pub fn has(self, index: usize) -> bool {
        index % self.parts == self.part - 1
    }

    fn parse(text: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let (part, parts) = text.split_once('/').ok_or(EXPECTED)?;
        let parts = parts.parse().map_err(|_| EXPECTED)?;
        let part = match part {
            "auto" => part_from_environment(parts, variable)?,
            part => part.parse().map_err(|_| EXPECTED)?,
        };
        if !(1..=parts).contains(&part) {
            return Err(format!("there is no part {part} of {parts}; {EXPECTED}"));
        }
        Ok(Self { part, parts })
    }
}

/// Reads the job's number from the CI system, which must have started `parts` jobs if it states a total.
fn part_from_environment(
    parts: usize,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<usize, String> {
    let number = |name: &str| {
        let value = variable(name).filter(|value| !value.is_empty());
        let invalid = |value: &str| format!("{name} is {value:?}, not a number; pass I/N");
        let number = value.map(|value| value.parse::<usize>().map_err(|_| invalid(&value)));
        number.transpose()
    };
    for numbering in &NUMBERINGS {
        let Some(index) = number(numbering.index)? else {
            continue;
        };
        if let Some(name) = numbering.total
            && let Some(total) = number(name)?
            && total != parts
        {
            return Err(format!(
                "{name} is {total}, so {parts} shards would not each run once; pass auto/{total}"
            ));
        }
        return Ok(index.saturating_add(1) - numbering.first);
    }
    let names = NUMBERINGS.map(|numbering| numbering.index).join(", ");
    Err(format!("auto needs one of {names}; pass I/N"))
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text, |name| std::env::var(name).ok())
    }
}

pub struct ShardResult {
    /// The file or directory that the result was read from.
    pub source: String,
    pub shard: Shard,
    /// Settings that must be equal on all shards, as pairs of a name (such as "stores") and a value.
    pub settings: Vec<(&'static str, String)>,
}

const MAX_LISTED: usize = 10;

/// Checks that these results are exactly the shards of one invocation, and returns a sentence for each problem. All
/// results are compared with the first.
pub fn gaps(results: &[ShardResult]) -> Vec<String> {
    let Some(first) = results.first() else {
        return Vec::new();
    };
    let parts = first.shard.parts;
    let mut gaps = Vec::new();
    let mut sources = std::collections::BTreeMap::<usize, Vec<&str>>::new();
    for result in results {
        let (source, reference) = (&result.source, &first.source);
        let mut settings = result.settings.iter().zip(&first.settings);
        if let Some(((name, found), (_, expected))) = settings.find(|(a, b)| a != b) {
            gaps.push(format!(
                "{source} differs from {reference} in its {name}: {found}, not {expected}"
            ));
        } else if result.shard.parts != parts {
            let found = result.shard.parts;
            gaps.push(format!(
                "{source} is one of {found} shards, and {reference} one of {parts}"
            ));
        } else {
            sources.entry(result.shard.part).or_default().push(source);
        }
    }
    for (part, sources) in sources.iter().filter(|(_, sources)| sources.len() > 1) {
        let sources = and(sources);
        gaps.push(format!("Shard {part}/{parts} is duplicated: {sources}"));
    }
    let mut missing = (1..=parts).filter(|part| !sources.contains_key(part));
    let listed = missing.by_ref().take(MAX_LISTED);
    let mut listed = Vec::from_iter(listed.map(|part| format!("{part}/{parts}")));
    listed.extend(missing.next().map(|_| "more".to_owned()));
    match listed.as_slice() {
        [] => {}
        [only] => gaps.push(format!("Shard {only} is missing")),
        several => gaps.push(format!("Shards {} are missing", and(several))),
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_index_belongs_to_exactly_one_shard() {
        let shards = ["1/3", "2/3", "3/3"].map(|text| text.parse::<Shard>().unwrap());
        for index in 0..20 {
            assert_eq!(shards.iter().filter(|shard| shard.has(index)).count(), 1);
        }
        for wrong in ["0/3", "4/3", "3", "a/b", "1/0", "-1/2"] {
            assert!(wrong.parse::<Shard>().is_err(), "{wrong}");
        }
    }

    fn auto_of_four(environment: &str) -> Result<usize, String> {
        let variable = |name: &str| {
            let mut pairs = environment
                .split(' ')
                .filter_map(|pair| pair.split_once('='));
            pairs.find_map(|(key, value)| (key == name).then(|| value.to_owned()))
        };
        Shard::parse("auto/4", variable).map(|shard| shard.part)
    }

    #[test]
    fn auto_reads_the_index_and_checks_the_total() {
        for (environment, part) in [
            ("JOB_COMPLETION_INDEX=0", 1),
            ("CI_NODE_INDEX=4 CI_NODE_TOTAL=4", 4),
            ("CIRCLE_NODE_INDEX=3", 4),
            ("JOB_COMPLETION_INDEX=2 CI_NODE_TOTAL=1", 3),
        ] {
            assert_eq!(auto_of_four(environment), Ok(part), "{environment}");
        }
        for (environment, expected) in [
            ("JOB_COMPLETION_INDEX=4", "no part 5"),
            ("CI_NODE_INDEX=0", "no part 0"),
            ("CI_NODE_INDEX=first", "not a number"),
            ("OTHER=1", "CI_NODE_INDEX"),
            ("CI_NODE_INDEX=1 CI_NODE_TOTAL=3", "pass auto/3"),
            ("CIRCLE_NODE_INDEX=0 CIRCLE_NODE_TOTAL=8", "pass auto/8"),
            (
                "BUILDKITE_PARALLEL_JOB=0 BUILDKITE_PARALLEL_JOB_COUNT=2",
                "pass auto/2",
            ),
        ] {
            let error = auto_of_four(environment).unwrap_err();
            assert!(error.contains(expected), "{environment}: {error}");
        }
    }

    #[test]
    fn only_a_complete_set_has_no_gaps() {
        let gaps_of = |shards: &[(&str, &str)]| {
            let results = shards
                .iter()
                .zip('a'..)
                .map(|((shard, store), source)| ShardResult {
                    source: source.into(),
                    shard: shard.parse().unwrap(),
                    settings: vec![("stores", (*store).into())],
                });
            gaps(&Vec::from_iter(results)).join("; ")
        };
        assert_eq!(gaps_of(&[("2/2", "x"), ("1/2", "x")]), "");
        assert_eq!(gaps_of(&[("2/3", "x")]), "Shards 1/3 and 3/3 are missing");
        assert_eq!(
            gaps_of(&[("1/2", "x"), ("2/2", "x"), ("1/2", "x")]),
            "Shard 1/2 is duplicated: a and c"
        );
        assert_eq!(
            gaps_of(&[("1/2", "x"), ("2/2", "y")]),
            "b differs from a in its stores: y, not x; Shard 2/2 is missing"
        );
        assert_eq!(
            gaps_of(&[("1/2", "x"), ("2/3", "x")]),
            "b is one of 3 shards, and a one of 2; Shard 2/2 is missing"
        );
        assert!(gaps_of(&[("1/99999999999", "x")]).ends_with("and more are missing"));
    }
}
