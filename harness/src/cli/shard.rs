//! Splits work into shards for several machines.

use std::env::VarError;
use std::str::FromStr;

/// One of several equal parts, for as many machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shard {
    /// From 1 on.
    pub(super) part: usize,
    pub(super) parts: usize,
}

/// Where systems that start the same job several times say which one this is, and what they call the first.
const INDEXES: &[(&str, usize)] = &[
    // Kubernetes, in an Indexed Job.
    ("JOB_COMPLETION_INDEX", 0),
    // GitLab.
    ("CI_NODE_INDEX", 1),
    ("BUILDKITE_PARALLEL_JOB", 0),
    ("CIRCLE_NODE_INDEX", 0),
];

impl Shard {
    /// Whether it has the work of this place.
    pub(super) fn has(self, place: usize) -> bool {
        place % self.parts == self.part - 1
    }

    fn read(
        text: &str,
        variable: impl Fn(&str) -> Result<String, VarError>,
    ) -> Result<Self, String> {
        const EXPECTED: &str =
            "expected I/N, for example 2/4 for the second of four parts, or auto/N";
        let (part, parts) = text.split_once('/').ok_or(EXPECTED)?;
        let parts = parts.parse().map_err(|_| EXPECTED)?;
        let part = match part {
            "auto" => {
                let found = INDEXES.iter().find_map(|(name, first)| {
                    let index: usize = variable(name).ok()?.parse().ok()?;
                    (index + 1).checked_sub(*first)
                });
                let names: Vec<_> = INDEXES.iter().map(|(name, _)| *name).collect();
                let missing = || format!("auto needs one of {}; give I/N", names.join(", "));
                found.ok_or_else(missing)?
            }
            part => part.parse().map_err(|_| EXPECTED)?,
        };
        match (1..=parts).contains(&part) {
            true => Ok(Self { part, parts }),
            false => Err(format!("there is no part {part} of {parts}; {EXPECTED}")),
        }
    }
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::read(text, |name| std::env::var(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_have_everything_once() {
        let shards = ["1/3", "2/3", "3/3"].map(|text| text.parse::<Shard>().unwrap());
        for place in 0..20 {
            assert_eq!(shards.iter().filter(|shard| shard.has(place)).count(), 1);
        }
        for wrong in ["0/3", "4/3", "3", "a/b", "1/0", "-1/2"] {
            assert!(wrong.parse::<Shard>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_part_is_read_off_what_starts_the_machines() {
        let of = |name: &str, value: &str| {
            let only = |asked: &str| match asked == name {
                true => Ok(value.to_owned()),
                false => Err(VarError::NotPresent),
            };
            Shard::read("auto/4", only).map(|shard| shard.part)
        };
        assert_eq!(of("JOB_COMPLETION_INDEX", "0"), Ok(1));
        assert_eq!(of("CI_NODE_INDEX", "4"), Ok(4));
        assert_eq!(of("CIRCLE_NODE_INDEX", "3"), Ok(4));
        assert!(
            of("JOB_COMPLETION_INDEX", "4")
                .unwrap_err()
                .contains("no part 5")
        );
        assert!(of("OTHER", "1").unwrap_err().contains("CI_NODE_INDEX"));
    }
}
