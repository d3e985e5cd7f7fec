//! A store's code coverage, by package, function and scenario.
//!
//! [`Coverage`] is the content of `coverage.json`. [`text()`] and [`html()`] render it.

mod page;

use serde::{Deserialize, Serialize};

use crate::clock::grouped;
use crate::text::Text;

pub use page::html;

/// The format version of `coverage.json`. Readers reject a newer `major` and ignore unknown fields.
pub const MAJOR: u32 = 1;

const WIDTH: usize = 80;
/// The maximum numbers of packages and functions listed on a terminal.
const PACKAGES: usize = 20;
const FUNCTIONS: usize = 10;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Coverage {
    pub major: u32,
    pub minor: u32,
    pub build: String,
    /// The store's display name, such as `etcd 3.7.4`.
    pub store: String,
    pub began: String,
    pub took_ms: u64,
    /// The scenarios, in the order in which the user named them.
    pub scenarios: Vec<Scenario>,
    /// The packages, sorted by uncovered statements, most first.
    pub packages: Vec<Package>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Scenario {
    pub name: String,
    pub title: String,
    pub runs: u64,
    pub reached: u64,
    /// The number of statements that only this scenario covered.
    pub alone: u64,
    /// Why the scenario could not be run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Package {
    /// The import path without etcd's common prefix: `storage/mvcc`.
    pub name: String,
    pub statements: u64,
    pub reached: u64,
    /// The functions, sorted by uncovered statements, most first.
    pub functions: Vec<Function>,
}

/// A function, with the closures in it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Function {
    /// The function's name as `gauntlet symbols` prints it, such as `(*authStore).UserAdd`.
    pub name: String,
    /// The function's file and line, such as `store.go:393`.
    pub place: String,
    pub statements: u64,
    pub reached: u64,
    /// The scenarios that covered part of the function, as indexes into [`Coverage::scenarios`].
    pub by: Vec<usize>,
    /// The inclusive ranges of uncovered lines, if the function is partly covered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left: Vec<(u32, u32)>,
}

impl Coverage {
    fn statements(&self) -> u64 {
        self.packages.iter().map(|package| package.statements).sum()
    }

    fn reached(&self) -> u64 {
        self.packages.iter().map(|package| package.reached).sum()
    }

    /// The packages with any coverage, and the names of the others.
    fn covered(&self) -> (Vec<&Package>, Vec<&str>) {
        let (covered, uncovered): (Vec<_>, Vec<_>) = self
            .packages
            .iter()
            .partition(|package| package.reached > 0);
        (
            covered,
            uncovered
                .iter()
                .map(|package| package.name.as_str())
                .collect(),
        )
    }

    /// The uncalled functions of packages with any coverage, largest first.
    fn uncalled(&self) -> Vec<(&Package, &Function)> {
        let (covered, _) = self.covered();
        let all = covered.into_iter().flat_map(|package| {
            let uncalled = package
                .functions
                .iter()
                .filter(|function| function.reached == 0);
            uncalled.map(move |function| (package, function))
        });
        let mut all: Vec<_> = all.collect();
        all.sort_by_key(|(_, function)| std::cmp::Reverse(function.statements));
        all
    }
}

impl Function {
    /// The uncovered lines, such as `128, 135–139`. Empty unless the function is partly covered.
    fn lines(&self) -> String {
        let lines = self.left.iter().map(|(first, last)| {
            if first == last {
                first.to_string()
            } else {
                format!("{first}–{last}")
            }
        });
        lines.collect::<Vec<_>>().join(", ")
    }
}

impl Package {
    fn uncalled(&self) -> usize {
        self.functions
            .iter()
            .filter(|function| function.reached == 0)
            .count()
    }
}

/// A rounded percentage, which is 100 only for full coverage and 0 only for none.
fn percent(reached: u64, statements: u64) -> u64 {
    match (reached, statements) {
        (_, 0) => 0,
        (reached, all) if reached == all => 100,
        (0, _) => 0,
        (reached, all) => ((reached * 200 / all).div_ceil(2)).clamp(1, 99),
    }
}

/// Renders the terminal summary: packages and the largest uncalled functions. `place` is the directory of
/// `coverage.html`.
pub fn text(coverage: &Coverage, place: &str) -> String {
    let (all, reached) = (coverage.statements(), coverage.reached());
    let mut text = Text::new(WIDTH).whole();
    text.line(&format!(
        "{} % of {} is covered: {} of {} statements.",
        percent(reached, all),
        coverage.store,
        grouped(reached),
        grouped(all)
    ));
    for scenario in &coverage.scenarios {
        if let Some(why) = &scenario.why {
            text.end();
            text.paragraph("  ", &format!("{} did not run: {why}", scenario.name));
        }
    }

    let (covered, uncovered) = coverage.covered();
    let shown = &covered[..covered.len().min(PACKAGES)];
    let longest = shown.iter().map(|package| package.name.len()).max();
    let name = longest.unwrap_or(0).clamp(7, WIDTH - 46);
    text.end();
    text.line(&format!(
        "  {:name$}  covered  statements left  never called",
        "package"
    ));
    for package in shown {
        text.line(&format!(
            "  {:name$}  {:>5} %  {:>15}  {:>12}",
            truncate_left(&package.name, name),
            percent(package.reached, package.statements),
            grouped(package.statements - package.reached),
            format!("{} of {}", package.uncalled(), package.functions.len())
        ));
    }
    if covered.len() > shown.len() {
        text.line(&format!("  and {} more", covered.len() - shown.len()));
    }
    if !uncovered.is_empty() {
        text.end();
        text.paragraph("  ", &format!("No coverage in {}.", uncovered.join(", ")));
    }

    let uncalled = coverage.uncalled();
    if !uncalled.is_empty() {
        text.end();
        text.line("  The largest functions that were never called:");
    }
    for (package, function) in uncalled.iter().take(FUNCTIONS) {
        let full = truncate_left(&format!("{}.{}", package.name, function.name), WIDTH - 8);
        text.line(&format!("  {:>4}  {full}", function.statements));
    }
    text.end();
    text.line(&format!("  Report     {place}/coverage.html"));
    text.text(false)
}

/// Truncates a name from the left, since its end is more informative.
fn truncate_left(text: &str, width: usize) -> String {
    let chars = text.chars().count();
    if chars <= width {
        text.to_owned()
    } else {
        "…"
            .chars()
            .chain(text.chars().skip(chars + 1 - width))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentages_never_round_to_0_or_100() {
        assert_eq!(percent(0, 10), 0);
        assert_eq!(percent(1, 1000), 1);
        assert_eq!(percent(999, 1000), 99);
        assert_eq!(percent(1000, 1000), 100);
        assert_eq!(percent(765, 1000), 77);
        assert_eq!(percent(764, 1000), 76);
        assert_eq!(percent(0, 0), 0);
    }
}
