//! The reasons for which a check leaves cases unjudged.
//!
//! What was not judged is not a pass: a gap makes its check inconclusive unless it is in [`Gap::TOLERATED`]. A gap belongs
//! on that list only if runs of a sound store on a healthy machine have it too.

use serde::{Deserialize, Serialize};

/// Why cases were not judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Gap {
    /// The store, its configuration or the plan does not expose what the rule needs.
    NotExposed,
    /// The situation that the rule is about did not arise.
    NothingToJudge,
    /// Concurrent requests, timeouts or injected faults make every outcome correct.
    Ambiguous,
    /// The evidence is in another segment of a long run.
    OtherSegment,
    /// A violation or an inconclusive result already reports the cases.
    Reported,
    /// The evidence should exist, but was not collected or examined. A newer format's gaps are read as this one.
    #[serde(other)]
    Missing,
}

impl Gap {
    /// The only gaps with which a guarantee can hold. `docs/guarantees.md` lists them.
    pub(crate) const TOLERATED: &[Self] = &[
        Self::NotExposed,
        Self::NothingToJudge,
        Self::Ambiguous,
        Self::OtherSegment,
        Self::Reported,
    ];

    pub fn is_tolerated(self) -> bool {
        Self::TOLERATED.contains(&self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_exactly_the_tolerated_gaps() {
        let manual = include_str!("../../../docs/guarantees.md");
        let listed: Vec<Gap> = manual
            .lines()
            .skip_while(|line| !line.starts_with("| tolerated gap |"))
            .skip(2)
            .map_while(|row| row.strip_prefix("| `")?.split('`').next())
            .map(|name| serde_json::from_value(name.into()).unwrap())
            .collect();
        assert_eq!(listed, Gap::TOLERATED);
    }
}
