//! Reads the intended differences in a `--known` file.
//!
//! An accepted difference is still listed, but is not retested. Accepting a crash also accepts that the member is then
//! unavailable, and the step that fails for that reason.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use runner::system::usage::usage;
use scenarios::bugs::ACCEPTED_BUG;
use serde::Deserialize;
use toml::Spanned;

/// The valid prefixes of accepted IDs: one for each kind of difference, one for changed functions that runs need
/// not execute, and one for known bugs, which the known-bug list reads.
const PREFIXES: [&str; 11] = [
    "violation:",
    "response:",
    "endpoint:",
    "failure:",
    "file:",
    "measurement:",
    "log:",
    "behaviour:",
    "process:",
    "unreached:",
    ACCEPTED_BUG,
];

#[derive(Debug, Default, Deserialize)]
pub struct AcceptedDifferences {
    #[serde(default)]
    accept: Vec<Spanned<Entry>>,
    /// The `--known` file, if there is one.
    #[serde(skip)]
    pub(crate) file: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    /// The ID of the accepted difference, in which `*` matches any text.
    difference: String,
    reason: String,
    /// The only scenario in which the difference is accepted.
    scenario: Option<String>,
    #[serde(skip)]
    has_matched: AtomicBool,
}

impl AcceptedDifferences {
    pub fn read(file: &str) -> anyhow::Result<Self> {
        let text = checker::history::limits::TOML
            .read_text(Path::new(file))
            .map_err(|error| usage(format!("cannot read {file}: {error}")))?;
        Self::parse(file, &text).map_err(usage)
    }

    pub(crate) fn parse(file: &str, text: &str) -> Result<Self, String> {
        let error_at = |offset: usize, message: &str| {
            let line = 1 + text
                .bytes()
                .take(offset)
                .filter(|byte| *byte == b'\n')
                .count();
            format!("{file}:{line}: {}", message.trim_end())
        };
        let mut accepted: Self = toml::from_str(text).map_err(|error: toml::de::Error| {
            error_at(error.span().map_or(0, |span| span.start), error.message())
        })?;
        for entry in &accepted.accept {
            let Entry {
                difference, reason, ..
            } = entry.get_ref();
            if !PREFIXES.iter().any(|prefix| difference.starts_with(prefix)) {
                let message = format!(
                    "{difference:?} is not the ID of a difference; copy one from the report. IDs start with {}",
                    PREFIXES.join(" ")
                );
                return Err(error_at(entry.span().start, &message));
            }
            if reason.trim().is_empty() {
                let message = "\"reason\" is empty; say why the difference is intended";
                return Err(error_at(entry.span().start, message));
            }
        }
        accepted.file = Some(file.to_owned());
        Ok(accepted)
    }

    /// The reason for which a difference is accepted, if it is.
    pub(crate) fn reason(&self, id: &str, scenario: &str) -> Option<&str> {
        let mut entries = self.accept.iter().map(Spanned::get_ref);
        let entry = entries.find(|entry| {
            entry.scenario.as_ref().is_none_or(|name| name == scenario)
                && matches(&entry.difference, id)
        })?;
        entry.has_matched.store(true, Ordering::Relaxed);
        Some(&entry.reason)
    }

    /// The patterns that have accepted no difference so far.
    pub(crate) fn unused(&self) -> Vec<&str> {
        let entries = self.accept.iter().map(Spanned::get_ref);
        let unused = entries.filter(|entry| !entry.has_matched.load(Ordering::Relaxed));
        let patterns = unused.map(|entry| entry.difference.as_str());
        patterns
            .filter(|pattern| {
                !pattern.starts_with("unreached:") && !pattern.starts_with(ACCEPTED_BUG)
            })
            .collect()
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_prefix(prefix);
    let inner = inner.and_then(|inner| inner.strip_suffix(suffix));
    let skip_past = |rest: &'_ str, part: &str| rest.find(part).map(|at| at + part.len());
    inner.is_some_and(|mut inner| {
        middle.split('*').all(|part| {
            let end = skip_past(inner, part);
            inner = &inner[end.unwrap_or(0)..];
            end.is_some()
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_matches_by_pattern_and_scenario() {
        let text = "[[accept]]\ndifference = \"log:failed * wal*\"\nreason = \"a\"\n\
                    [[accept]]\ndifference = \"endpoint:/livez\"\nreason = \"b\"\nscenario = \"steady\"\n";
        let accepted = AcceptedDifferences::parse("known.toml", text).unwrap();
        for (id, scenario, reason) in [
            ("log:failed to purge wal file", "quota", Some("a")),
            ("log:failed to purge snap file", "quota", None),
            ("endpoint:/livez", "steady", Some("b")),
            ("endpoint:/livez", "quota", None),
            ("endpoint:/livez/ping", "steady", None),
        ] {
            assert_eq!(accepted.reason(id, scenario), reason, "{id}");
        }
    }

    #[test]
    fn errors_name_the_line() {
        for (entry, expected) in [
            (
                "difference = \"readyz\"\nreason = \"a\"",
                "k:2: \"readyz\" is not",
            ),
            (
                "difference = \"log:a\"\nreason = \"\"",
                "k:2: \"reason\" is empty",
            ),
            ("difference = \"log:a\"", "k:2: missing field `reason`"),
            ("diference = \"log:a\"", "k:3: unknown field"),
        ] {
            let error = AcceptedDifferences::parse("k", &format!("\n[[accept]]\n{entry}\n"));
            let error = error.unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
