//! gofail terms, which say what happens when a failpoint is reached.
//!
//! Source: gofail's `runtime/terms.go`. Its parser has pitfalls: a modifier without an action crashes the process when
//! the failpoint is reached, a `sleep` with an invalid duration is ignored, a quoted string with an escape is cut at
//! the wrong place, and `50%` is rejected (it must be `50.0%`). So this module parses terms itself and writes them in
//! the form that every gofail release understands.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

const TEXT_LIMIT: usize = 4096;

/// Terms of the form `[N*][P%]ACTION[(VALUE)]`, separated by `->`. The first term whose modifiers allow it is executed.
///
/// Parsed from and displayed as text: `3*sleep(100)->1*panic`.
#[derive(Clone, Debug, PartialEq)]
pub struct Terms(Vec<Term>);

#[derive(Clone, Debug, PartialEq)]
pub struct Term {
    /// The count and probability limits, evaluated in order. The term is executed only if all allow it.
    pub modifiers: Vec<Modifier>,
    pub action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Modifier {
    /// `N*`: the term is executed only the first N times that it is evaluated.
    Times(u32),
    /// `P%`: the term is executed with this probability, above 0 and at most 100 percent.
    Percent(f64),
}

#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    Off,
    /// Passes a value to the code at the failpoint. That code determines the type that the value must have.
    Return(Value),
    /// Sleeps for this duration. In gofail's syntax, a bare number means milliseconds.
    Sleep(Duration),
    /// Panics, which makes a Go process exit with code 2.
    Panic(Value),
    /// Starts gdb on the process.
    Break,
    /// Prints the failpoint's name to standard output.
    Print,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// No value: empty parentheses, or no parentheses.
    Nothing,
    Number(i64),
    Bool(bool),
    Text(String),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{text}` is not a valid gofail term: {what}, at `{rest}`; write [N*][P%]ACTION[(VALUE)], such as 3*sleep(100)->1*panic"
)]
pub struct TermError {
    pub text: String,
    /// The unparsed text of the terms, starting at the syntax error.
    pub rest: String,
    pub what: String,
}

impl Terms {
    pub fn terms(&self) -> &[Term] {
        &self.0
    }
}

impl fmt::Display for Terms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, term) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str("->")?;
            }
            for modifier in &term.modifiers {
                match modifier {
                    Modifier::Times(times) => write!(f, "{times}*")?,
                    // gofail would parse a number without a decimal point as a count.
                    Modifier::Percent(percent) if percent.fract() == 0.0 => {
                        write!(f, "{percent}.0%")?;
                    }
                    Modifier::Percent(percent) => write!(f, "{percent}%")?,
                }
            }
            match &term.action {
                Action::Off => f.write_str("off")?,
                Action::Break => f.write_str("break")?,
                Action::Print => f.write_str("print")?,
                Action::Return(value) => write!(f, "return{value}")?,
                Action::Panic(value) => write!(f, "panic{value}")?,
                Action::Sleep(duration) if duration.subsec_nanos() % 1_000_000 == 0 => {
                    write!(f, "sleep({})", duration.as_millis())?;
                }
                Action::Sleep(duration) => write!(f, "sleep(\"{}ns\")", duration.as_nanos())?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => Ok(()),
            Self::Number(number) => write!(f, "({number})"),
            Self::Bool(yes) => write!(f, "({yes})"),
            Self::Text(text) => write!(f, "(\"{text}\")"),
        }
    }
}

impl FromStr for Terms {
    type Err = TermError;

    fn from_str(text: &str) -> Result<Self, TermError> {
        let mut parser = Parser { text, rest: text };
        if text.len() > TEXT_LIMIT {
            return Err(parser.error("it is too long"));
        }
        let mut all = Vec::new();
        loop {
            all.push(parser.term()?);
            if parser.rest.is_empty() {
                return Ok(Self(all));
            }
            if !parser.eat("->") {
                return Err(parser.error("expected -> or the end"));
            }
        }
    }
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn error(&self, what: impl Into<String>) -> TermError {
        let short = |text: &str| text.chars().take(80).collect();
        TermError {
            text: short(self.text),
            rest: short(self.rest),
            what: what.into(),
        }
    }

    fn eat(&mut self, token: &str) -> bool {
        match self.rest.strip_prefix(token) {
            Some(rest) => {
                self.rest = rest;
                true
            }
            None => false,
        }
    }

    fn term(&mut self) -> Result<Term, TermError> {
        let mut modifiers = Vec::new();
        while self.rest.starts_with(|c: char| c.is_ascii_digit()) {
            modifiers.push(self.modifier()?);
        }
        let names = ["off", "return", "sleep", "panic", "break", "print"];
        let Some(name) = names.into_iter().find(|name| self.eat(name)) else {
            let all = names.join(", ");
            return Err(self.error(format!("expected an action, one of {all}")));
        };
        let before = self.rest;
        let value = self.value()?;
        let action = match (name, value) {
            ("return", value) => Action::Return(value),
            ("panic", value) => Action::Panic(value),
            ("sleep", value) => match duration(&value) {
                Some(duration) => Action::Sleep(duration),
                None => {
                    self.rest = before;
                    let what = "sleep takes milliseconds, (100), or a time, (\"1.5s\")";
                    return Err(self.error(what));
                }
            },
            ("off", Value::Nothing) => Action::Off,
            ("break", Value::Nothing) => Action::Break,
            ("print", Value::Nothing) => Action::Print,
            (name, _) => {
                self.rest = before;
                return Err(self.error(format!("{name} takes no value")));
            }
        };
        Ok(Term { modifiers, action })
    }

    fn modifier(&mut self) -> Result<Modifier, TermError> {
        let is_number = |c: char| c.is_ascii_digit() || c == '.';
        let end = self.rest.find(|c| !is_number(c));
        let (number, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        let percent = number
            .parse()
            .ok()
            .filter(|percent| (0.0..=100.0).contains(percent));
        let modifier = match rest.chars().next() {
            Some('*') => number.parse().ok().map(Modifier::Times),
            Some('%') => percent
                .filter(|percent| *percent > 0.0)
                .map(Modifier::Percent),
            _ => None,
        };
        let Some(modifier) = modifier else {
            return Err(self.error("expected a count such as 3*, or a probability such as 12.5%"));
        };
        self.rest = &rest[1..];
        Ok(modifier)
    }

    fn value(&mut self) -> Result<Value, TermError> {
        let start = self.rest;
        if !self.eat("(") || self.eat(")") {
            return Ok(Value::Nothing);
        }
        let value = if self.eat("\"") {
            // Reject escapes: gofail computes the wrong length for a string that it has to unescape.
            let end = self
                .rest
                .find(|c: char| matches!(c, '"' | '\\') || c.is_control());
            let (text, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
            self.rest = rest;
            self.eat("\"").then(|| Value::Text(text.to_owned()))
        } else {
            let end = self.rest.find(')').unwrap_or(self.rest.len());
            let (plain, rest) = self.rest.split_at(end);
            self.rest = rest;
            match plain {
                "true" => Some(Value::Bool(true)),
                "false" => Some(Value::Bool(false)),
                // Accept only the canonical form, from which gofail computes the number's length.
                number => number
                    .parse::<i64>()
                    .ok()
                    .filter(|read| read.to_string() == number)
                    .map(Value::Number),
            }
        };
        match value {
            Some(value) if self.eat(")") => Ok(value),
            _ => {
                self.rest = start;
                Err(self.error(
                    "expected a value in parentheses: (7), (true), or (\"text\") without escapes",
                ))
            }
        }
    }
}

/// Parses a number as milliseconds, or a string like Go's `duration.ParseDuration` but without signs.
fn duration(value: &Value) -> Option<Duration> {
    let text = match value {
        Value::Number(ms) => return Some(Duration::from_millis(u64::try_from(*ms).ok()?)),
        Value::Text(text) => text,
        Value::Nothing | Value::Bool(_) => return None,
    };
    let mut rest = text.as_str();
    let mut seconds = 0.0;
    while !rest.is_empty() {
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, suffix) = rest.split_at(end);
        let units = [
            ("ns", 1e-9),
            ("us", 1e-6),
            ("µs", 1e-6),
            ("ms", 1e-3),
            ("s", 1.0),
            ("m", 60.0),
            ("h", 3600.0),
        ];
        let (unit, size) = units
            .into_iter()
            .find(|(unit, _)| suffix.starts_with(unit))?;
        seconds += number.parse::<f64>().ok()? * size;
        rest = &suffix[unit.len()..];
    }
    // Go's own limit is 292 years.
    (!text.is_empty() && seconds < 1e9)
        .then(|| Duration::from_nanos((seconds * 1e9).round() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_are_written_as_gofail_reads_them() {
        for (text, written) in [
            ("panic", "panic"),
            ("panic()", "panic"),
            ("panic(\"now\")", "panic(\"now\")"),
            ("sleep(100)", "sleep(100)"),
            ("sleep(\"1.5s\")", "sleep(1500)"),
            ("sleep(\"1m2s3ms\")", "sleep(62003)"),
            ("sleep(\"250us\")", "sleep(\"250000ns\")"),
            ("return(-7)", "return(-7)"),
            ("return(true)", "return(true)"),
            ("return(\"a b\")", "return(\"a b\")"),
            ("50%off", "50.0%off"),
            ("12.5%print", "12.5%print"),
            ("3*sleep(100)->1*panic", "3*sleep(100)->1*panic"),
            ("2*50.0%return->break", "2*50.0%return->break"),
        ] {
            let terms: Terms = text.parse().unwrap();
            assert_eq!(terms.to_string(), written);
            assert_eq!(written.parse::<Terms>().unwrap(), terms, "{text}");
        }
    }

    #[test]
    fn terms_that_gofail_would_misparse_are_rejected() {
        for (text, what) in [
            ("", "expected an action"),
            ("3*", "expected an action"),
            ("explode", "expected an action"),
            (" panic", "expected an action"),
            ("panic->", "expected an action"),
            ("panic panic", "expected ->"),
            ("sleep", "sleep takes"),
            ("sleep()", "sleep takes"),
            ("sleep(true)", "sleep takes"),
            ("sleep(-1)", "sleep takes"),
            ("sleep(\"soon\")", "sleep takes"),
            ("sleep(\"5\")", "sleep takes"),
            ("sleep(5", "in parentheses"),
            ("return(05)", "in parentheses"),
            ("return(\"a\\n\")", "in parentheses"),
            ("return(\"a)", "in parentheses"),
            ("off(1)", "off takes no value"),
            ("101%panic", "expected a count"),
            ("0%panic", "expected a count"),
            ("1.5*panic", "expected a count"),
            ("99999999999*panic", "expected a count"),
            ("3", "expected a count"),
        ] {
            let error = text.parse::<Terms>().unwrap_err();
            assert!(error.to_string().contains(what), "{text}: {error}");
        }
        assert!("off->".repeat(2000).parse::<Terms>().is_err());
    }
}
