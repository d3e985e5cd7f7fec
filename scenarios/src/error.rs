//! Errors of scenarios, plans and overrides.

use std::fmt;
use std::ops::Range;

/// An error in loading a scenario or generating a plan. All are usage errors (exit 64).
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}", lines(file, problems))]
    File {
        file: String,
        problems: Vec<Problem>,
    },
    #[error("cannot read {path}")]
    Read {
        path: String,
        source: std::io::Error,
    },
    /// A name that no built-in scenario has.
    #[error(
        "no scenario {name:?}{hint} See `gauntlet list`, or name a file: by a path with a '/', or ending in .toml"
    )]
    UnknownScenario {
        name: String,
        /// The end of the first sentence, which suggests the closest scenario names.
        hint: String,
    },
    /// A `--set path=value` that does not fit the plan.
    #[error("--set {path}={value}: {message}")]
    Set {
        path: String,
        value: String,
        /// Says why the override is invalid, and which values are allowed.
        message: String,
    },
    /// A plan that cannot be run, for example after overrides.
    #[error("{}", .0.join("\n"))]
    Plan(Vec<String>),
}

pub(crate) type Place = Range<usize>;

/// An error at one position of a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The line number, counted from 1.
    pub line: usize,
    /// The column in characters, counted from 1.
    pub column: usize,
    /// Says what is invalid, and which values are allowed.
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.line, self.column, self.message)
    }
}

impl Problem {
    pub(crate) fn at(text: &str, span: Place, message: impl Into<String>) -> Self {
        Self::all_at(text, vec![(span.start, message.into())]).remove(0)
    }

    /// Locates messages by their byte offsets, in one pass over the text. The result is sorted, without duplicates.
    pub(crate) fn all_at(text: &str, mut messages: Vec<(usize, String)>) -> Vec<Self> {
        messages.sort();
        messages.dedup();
        let (mut passed, mut line, mut column) = (0, 1, 1);
        let locate = |(offset, message)| {
            let between = text.get(passed..offset).unwrap_or(&text[passed..]);
            passed += between.len();
            line += between.matches('\n').count();
            column = match between.rsplit_once('\n') {
                Some((_, start)) => start.chars().count() + 1,
                None => column + between.chars().count(),
            };
            Self {
                line,
                column,
                message,
            }
        };
        messages.into_iter().map(locate).collect()
    }

    pub(crate) fn from_toml(text: &str, error: &toml::de::Error) -> Self {
        let span = error.span().unwrap_or(0..0);
        // The parser reports what it expected but not what it found, so look for typographic characters.
        let line = text.get(..span.start).map_or(0, |before| {
            before.rfind('\n').map_or(0, |newline| newline + 1)
        });
        let typed = text[line..].lines().next().unwrap_or_default();
        let odd = typed
            .char_indices()
            .find_map(|(at, c)| Some((at, c, describe_typographic(c)?)));
        let Some((at, c, advice)) = odd else {
            return Self::at(text, span, error.message());
        };
        let message = format!("{}; {advice}", error.message());
        Self::at(text, line + at..line + at + c.len_utf8(), message)
    }
}

/// For a character that word processors substitute, names it and its ASCII replacement.
pub(crate) fn describe_typographic(c: char) -> Option<String> {
    let (name, instead) = match c {
        '\u{a0}' | '\u{202f}' => ("a no-break space", "a plain space"),
        '\u{2000}'..='\u{200a}' | '\u{3000}' => ("a wide or narrow space", "a plain space"),
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' | '\u{ad}' => {
            ("an invisible character", "nothing")
        }
        '“' | '”' | '„' | '«' | '»' => ("a typographic quote", "\""),
        '‘' | '’' | '‚' => ("a typographic quote", "'"),
        '–' | '—' | '−' => ("a dash", "-"),
        _ => return None,
    };
    let code = u32::from(c);
    Some(format!(
        "there is {name} here (U+{code:04X}): type {instead} instead"
    ))
}

fn lines(file: &str, problems: &[Problem]) -> String {
    let lines: Vec<_> = problems.iter().map(|p| format!("{file}:{p}")).collect();
    lines.join("\n")
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Flaw {
    pub(crate) at: At,
    pub(crate) message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum At {
    /// The top-level keys, before any table.
    Head,
    Cluster,
    Auth,
    Traffic,
    /// The step with this zero-based index.
    Step(usize),
    /// The `target` field of the step with this zero-based index.
    Target(usize),
    /// The expectation with this zero-based index.
    Expect(usize),
}

impl Flaw {
    /// Whether a mistake in an earlier step can be the reason for this problem.
    pub(crate) fn depends_on_earlier_steps(&self) -> bool {
        [
            "earlier",
            "at this step",
            "already",
            "last voter",
            "other voter",
        ]
        .iter()
        .any(|words| self.message.contains(words))
    }
}

impl At {
    pub(crate) fn step(self) -> Option<usize> {
        match self {
            Self::Step(index) | Self::Target(index) => Some(index),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_break_spaces_and_curly_quotes_are_named_with_their_position() {
        let describe = |text: &str| {
            let error = toml::from_str::<toml::Table>(text).unwrap_err();
            Problem::from_toml(text, &error).to_string()
        };
        let space = describe("# é\na = 1\nb =\u{a0}\"x\"\n");
        assert!(
            space.starts_with("3:4: ") && space.contains("a no-break space"),
            "{space}"
        );
        let quote = describe("a = “x”");
        assert!(
            quote.starts_with("1:5: ") && quote.contains("type \" instead"),
            "{quote}"
        );
        assert!(
            !describe("a = \nb = '\u{a0}'").contains("no-break"),
            "on another line"
        );
    }
}
