//! Describes how much of the changed code ran.

use std::collections::BTreeMap;

use checker::history::words::{and, count, printable};

use super::{ChangedFunctions, ChangedLines, Comparison, short_name};
use crate::grouped;

/// The number of functions that a summary names.
const NAMED_MAX: usize = 3;

/// The numbers of changed lines, or of changed functions if the lines are unknown.
pub(super) struct Reach {
    noun: &'static str,
    reached: usize,
    missed: usize,
    /// Functions that had no breakpoint.
    unknown: usize,
}

impl Reach {
    /// For example, `3 of 5 changed lines`. `None` if no code is known to differ.
    pub(super) fn share(&self) -> Option<String> {
        let all = self.reached + self.missed + self.unknown;
        (all > 0).then(|| format!("{} of {}", self.reached, count(all, self.noun)))
    }

    /// The end of the headline of a pass that did not test the change. Otherwise empty.
    pub(super) fn caveat(&self) -> String {
        match (self.reached, self.missed, self.unknown) {
            (1.., _, _) | (0, 0, 0) => String::new(),
            (0, _, 0) => format!(", but no {} ran", self.noun),
            (0, _, _) => format!(", but no {} is known to have run", self.noun),
        }
    }
}

impl Comparison {
    pub(super) fn reach(&self) -> Reach {
        if self.lines.is_empty() {
            return Reach {
                noun: "changed function",
                reached: self.functions.reached.len(),
                missed: self.functions.not_reached.len(),
                unknown: self.functions.not_watched.len(),
            };
        }
        let (reached, missed) = self.count_lines();
        Reach {
            noun: "changed line",
            reached,
            missed,
            unknown: 0,
        }
    }

    /// A few words for the changed code that is not known to have run.
    pub(super) fn describe_unreached(&self) -> Option<String> {
        if let Some(why) = &self.functions.unaimed {
            return Some(format!("which code changed ({why})"));
        }
        let reach = self.reach();
        let unreached = reach.missed + reach.unknown;
        (unreached > 0).then(|| count(unreached, reach.noun))
    }

    /// The numbers of changed lines that ran and did not run. A line that is inlined in several functions counts once.
    fn count_lines(&self) -> (usize, usize) {
        let mut is_reached = BTreeMap::<_, bool>::new();
        for lines in &self.lines {
            for line in lines.first..=lines.last {
                *is_reached
                    .entry((&lines.file, lines.removed, line))
                    .or_default() |= lines.reached;
            }
        }
        let reached = is_reached.values().filter(|reached| **reached).count();
        (reached, is_reached.len() - reached)
    }

    /// The numbers of changed lines and functions.
    pub(super) fn reach_summary(&self) -> String {
        let functions = self.functions.sentence() + &self.faults_sentence();
        match self.count_lines() {
            (0, 0) => functions,
            (reached, missed) => {
                format!("Changed lines: {reached} reached, {missed} not reached. {functions}")
            }
        }
    }

    /// Says under which faults the changed code ran, after a space. Empty if none ran.
    fn faults_sentence(&self) -> String {
        if self.functions.reached.is_empty() {
            return String::new();
        }
        let mut faults = self.coverage.faults.clone();
        let states = self.coverage.crash_states;
        faults.extend(
            (states > 0)
                .then(|| format!("restarts from {}", count(states as usize, "crash state"))),
        );
        let faults = if faults.is_empty() {
            "no faults".into()
        } else {
            printable(&and(&faults))
        };
        format!(
            " The runs that executed the change had {faults}. Code that ran can still be wrong at other moments."
        )
    }

    /// Labelled lists of the changed lines, or of the changed functions if the lines are unknown. No list is empty.
    pub(super) fn reach_lists(&self) -> Vec<(&'static str, Vec<String>)> {
        let list = |reached, functions| {
            if self.lines.is_empty() {
                return interleave_packages(functions);
            }
            self.lines_by_reach(reached)
                .map(ChangedLines::location)
                .collect()
        };
        let mut lists = vec![
            ("Not reached", list(false, &self.functions.not_reached)),
            ("Reached", list(true, &self.functions.reached)),
        ];
        lists.retain(|(_, names)| !names.is_empty());
        lists
    }

    pub(super) fn lines_by_reach(&self, reached: bool) -> impl Iterator<Item = &ChangedLines> {
        self.lines
            .iter()
            .filter(move |lines| lines.reached == reached)
    }
}

/// Short function names, ordered so that the first few span many packages, starting with etcd's own.
fn interleave_packages(functions: &[String]) -> Vec<String> {
    let mut counts = BTreeMap::<_, usize>::new();
    let mut ranked = Vec::from_iter(functions.iter().map(|function| {
        let name = short_name(function);
        let rank = counts.entry(name.split('.').next()).or_default();
        *rank += 1;
        (
            *rank,
            !function.starts_with("go.etcd.io/etcd/server/"),
            name,
        )
    }));
    ranked.sort_unstable();
    Vec::from_iter(ranked.into_iter().map(|(.., name)| name.to_owned()))
}

impl ChangedLines {
    /// The file and line numbers, such as `server/embed/serve.go:133-137`.
    fn location(&self) -> String {
        let last = String::from_iter((self.last > self.first).then(|| format!("-{}", self.last)));
        let build = if self.removed { " (base)" } else { "" };
        format!("{}:{}{last}{build}", self.file, self.first)
    }

    pub(super) fn describe(&self) -> String {
        format!("{} in {}", self.location(), short_name(&self.function))
    }
}

impl ChangedFunctions {
    /// Names the largest functions that never ran, and counts the others. `None` if all ran.
    pub(super) fn describe_never_ran(&self) -> Option<String> {
        let largest = self.never_ran.iter().take(NAMED_MAX);
        let mut names: Vec<_> = largest
            .map(|function| printable(short_name(&function.name)))
            .collect();
        if let others @ 1.. = self.never_ran.len() - names.len() {
            names.push(count(others, "other function"));
        }
        (!names.is_empty()).then(|| and(&names))
    }

    /// A line for each function that never ran, the largest first.
    pub(super) fn list_never_ran(&self) -> Vec<String> {
        let functions = self.never_ran.iter();
        functions
            .map(|function| format!("{}: {} bytes", function.name, grouped(function.bytes)))
            .collect()
    }

    pub(super) fn sentence(&self) -> String {
        if let Some(why) = &self.unaimed {
            return format!("Changed functions are unknown: {why}.");
        }
        let counts = self.lists().into_iter().filter(|(_, all)| !all.is_empty());
        let counts = counts
            .map(|(label, all)| format!("{} {}", grouped(all.len() as u64), label.to_lowercase()));
        match Vec::from_iter(counts).join(", ") {
            counts if counts.is_empty() => "No function differs between the builds.".into(),
            counts => format!("Changed functions: {counts}."),
        }
    }

    pub(super) fn lists(&self) -> [(&'static str, &[String]); 4] {
        [
            ("Reached", &self.reached),
            ("Not reached", &self.not_reached),
            ("Not watched", &self.not_watched),
            ("Removed", &self.removed),
        ]
    }
}
