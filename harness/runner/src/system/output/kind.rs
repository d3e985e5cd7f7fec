//! Recognises the files that gauntlet wrote, in any release, by their content.

/// The kind of an output file. An existing file is replaced only by output of the same kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputKind {
    /// An HTML summary of a suite or of coverage, or the report of a history.
    Page,
    /// The HTML page of `inspect`, which shows keys and values.
    InspectionPage,
    /// `results.json`, `coverage.json` or `selftest.json`.
    Results,
    Junit,
    /// `summary.json`.
    Summary,
    LedgerPage,
    /// `ledger.jsonl`.
    LedgerJournal,
    /// `hunt.json`.
    HuntProgress,
    /// `places.json`.
    HuntPlaces,
    ManPage,
    /// A TOML file that describes a store, written by `doctor`.
    StoreFile,
    RunVerdict,
    RunStory,
    RunMeasurements,
    RunWitness,
    RunReport,
    /// A salvaged snapshot. It may be the only copy of its data, so it is never replaced.
    Snapshot,
    /// A converted history. It looks like a recorded one, so it is never replaced.
    History,
}

impl OutputKind {
    /// Whether `start`, the start of an existing file, is output of this kind.
    pub fn matches(self, start: &str) -> bool {
        let json = || -> String {
            let characters = start.chars().filter(|character| !character.is_whitespace());
            characters.take(1 << 16).collect()
        };
        let json_with = |first: &str, keys: &[&str]| {
            let json = json();
            json.starts_with(first) && keys.iter().all(|key| json.contains(&format!("\"{key}\":")))
        };
        match self {
            Self::Page | Self::InspectionPage | Self::RunReport => {
                start.starts_with("<!DOCTYPE html>")
                    && start.contains(r#"<meta name="generator" content="gauntlet "#)
            }
            Self::Results => {
                json().contains(r#""build":"gauntlet"#)
                    && (json_with(r#"{"major":"#, &["began", "took_ms"])
                        || json_with(r#"{"build":"#, &["first_seed", "rows"]))
            }
            Self::Junit => {
                start.starts_with("<?xml") && start.contains(r#"<testsuites name="gauntlet "#)
            }
            Self::Summary => {
                start == "[]" || json_with("[{", &["scenario", "store", "seed", "verdict", "exit"])
            }
            Self::LedgerPage => {
                start.starts_with("# Known bugs, measured") && start.contains("`gauntlet ledger`")
            }
            Self::LedgerJournal => start.starts_with(r#"{"build":"gauntlet "#),
            Self::HuntProgress => json_with("{", &["stores", "first_seed", "spent_s"]),
            Self::HuntPlaces => start == "[]" || json_with("[{", &["function", "edge", "load"]),
            Self::ManPage => start.starts_with(".ie ") && start.contains("\n.TH gauntlet"),
            Self::StoreFile => start.starts_with("# Written by `gauntlet doctor`"),
            Self::RunVerdict => json_with("{", &["major", "minor", "build"]),
            Self::RunStory => json_with("{", &["verdict", "scenario", "sentence"]),
            Self::RunMeasurements => json_with(r#"{"starved":"#, &["measurements"]),
            Self::RunWitness => {
                let commands = ["\n  gauntlet reproduce ", "\n  gauntlet hunt --replay "];
                let headings = ["\nscenario   ", "\nseed       ", "\nChecks\n"];
                commands.iter().any(|command| start.contains(command))
                    || headings.iter().all(|heading| start.contains(heading))
            }
            Self::Snapshot | Self::History => false,
        }
    }

    pub(super) fn is_replaceable(self) -> bool {
        !matches!(self, Self::Snapshot | Self::History)
    }

    /// Whether this kind of file contains a cluster's data, so that only its owner may read it.
    pub(super) fn is_private(self) -> bool {
        matches!(self, Self::InspectionPage | Self::Snapshot)
    }

    /// Whether this kind of file is part of a run directory. Such a directory may be untrusted, so its links are not
    /// followed.
    pub(super) fn is_in_run_directory(self) -> bool {
        matches!(
            self,
            Self::RunVerdict
                | Self::RunStory
                | Self::RunMeasurements
                | Self::RunWitness
                | Self::RunReport
        )
    }

    /// Whether gauntlet reads this kind of file again later, so that it cannot be a pipe or a device.
    pub(super) fn is_read_back(self) -> bool {
        self.is_in_run_directory()
            || matches!(
                self,
                Self::Summary | Self::LedgerJournal | Self::HuntProgress | Self::HuntPlaces
            )
    }
}
