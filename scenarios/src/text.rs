//! Plans as text: `plan.toml`.

use std::fmt::{Display, Write};

use checker::history::limits;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::error::{Error, Problem};
use crate::plan::{PLAN_MAJOR, Plan, Step};

const HEADER: &str =
    "# Everything this run does. To do it again: gauntlet reproduce, with this file's directory.\n";

/// Tables that are written on one line instead of as a section.
const INLINE_TABLES: [&str; 2] = ["planted", "store.errors"];

/// Default values that the text omits. Serde must not skip them, since `--set` changes only serialized fields.
const OMITTED_DEFAULTS: [(&str, &str); 2] = [
    ("cluster.configured_by", "\"flags\""),
    ("cluster.listeners", "[]"),
];

impl Plan {
    /// Serializes the plan as TOML, with one step, client, sampled choice or expectation per line.
    pub fn to_toml(&self) -> String {
        let source = inline(&Self {
            steps: Vec::new(),
            ..self.clone()
        });
        let parsed = DeValue::parse(&source).expect("serialized TOML can be parsed");
        let root = parsed.get_ref().as_table().expect("a plan is a table");
        let mut printer = Printer {
            source: &source,
            steps: &self.steps,
            text: HEADER.into(),
        };
        printer.write_table("", root);
        printer.text
    }

    /// Parses a plan. `file` is its name in error messages. Unknown fields are ignored, since a newer minor version may
    /// have added them.
    /// Fails with [`Error::File`] if the text is not a plan or has a newer major version, and with [`Error::Plan`] if
    /// the plan cannot be run. Fails with [`Error::Read`] if it exceeds its size limit.
    pub fn from_toml(file: &str, text: &str) -> Result<Self, Error> {
        check_size(file, text, limits::PLAN)?;
        let (mut plan, format) =
            match split_steps(text).filter(|_| text.len() as u64 > limits::TOML.bytes) {
                Some((head, steps, tail)) => Self::parse_by_line(file, head, steps, tail)?,
                None => Self::parse(file, text)?,
            };
        if format.origin.is_none() {
            plan.derive_origin();
        }
        plan.check()?;
        Ok(plan)
    }

    /// Parses a long plan in little memory.
    fn parse_by_line(
        file: &str,
        head: &str,
        steps: &str,
        tail: &str,
    ) -> Result<(Self, Format), Error> {
        #[derive(Deserialize)]
        struct Line {
            steps: Vec<Step>,
        }
        // Blank lines keep the line numbers in errors.
        let blank = "\n".repeat(steps.lines().count());
        let (mut plan, format) = Self::parse(file, &[head, &blank, tail].concat())?;
        for (line, number) in steps.lines().zip(head.lines().count() + 1..) {
            check_size(&format!("line {number} of {file}"), line, limits::TOML)?;
            let text = format!("steps = [\n{line}\n]");
            let parsed: Line = toml::from_str(&text).map_err(|error| Error::File {
                file: file.into(),
                problems: vec![Problem {
                    line: number,
                    ..Problem::from_toml(&text, &error)
                }],
            })?;
            plan.steps.extend(parsed.steps);
        }
        Ok((plan, format))
    }

    fn parse(file: &str, text: &str) -> Result<(Self, Format), Error> {
        check_size(file, text, limits::TOML)?;
        let refuse = |problem| Error::File {
            file: file.into(),
            problems: vec![problem],
        };
        let broken = |error: toml::de::Error| refuse(Problem::from_toml(text, &error));
        let format: Format = toml::from_str(text).map_err(broken)?;
        if *format.major.get_ref() > PLAN_MAJOR {
            let message = format!(
                "this plan has format version {}.{}; this build reads versions up to {PLAN_MAJOR}.x",
                format.major.get_ref(),
                format.minor
            );
            return Err(refuse(Problem::at(text, format.major.span(), message)));
        }
        Ok((toml::from_str(text).map_err(broken)?, format))
    }

    /// Converts a TOML value to a plan. It goes through text, so that the large deserializer is compiled only once.
    pub(crate) fn of_value(value: &toml::Value) -> Result<Self, toml::de::Error> {
        let text = toml::to_string(value).expect("every value of a plan can be written as TOML");
        toml::from_str(&text)
    }
}

fn check_size(name: &str, text: &str, limit: limits::Limit) -> Result<(), Error> {
    limit
        .check(text.len() as u64)
        .map_err(|source| Error::Read {
            path: name.into(),
            source,
        })
}

/// Splits a plan, as [`Plan::to_toml`] writes it, before and after the lines of its steps.
fn split_steps(text: &str) -> Option<(&str, &str, &str)> {
    const START: &str = "\nsteps = [\n";
    let (head, rest) = text.split_at(text.find(START)? + START.len());
    let (steps, tail) = rest.split_at(rest.find("\n]\n")? + 1);
    Some((head, steps, tail))
}

/// The fields that determine whether and how the rest of a plan can be read.
#[derive(Deserialize)]
struct Format {
    major: Spanned<u32>,
    #[serde(default)]
    minor: u32,
    origin: Option<IgnoredAny>,
}

/// Lays out a serialized plan. It copies values from the source text, because a `toml::Value` would sort their keys.
struct Printer<'a> {
    /// The plan without its steps, as one inline table.
    source: &'a str,
    /// Serialized one by one, since parsing the steps of a long plan would take much memory.
    steps: &'a [Step],
    text: String,
}

impl Printer<'_> {
    /// Writes a table's values, then its sections. `prefix` is the table's path with a final dot, or empty for the root.
    fn write_table(&mut self, prefix: &str, table: &DeTable<'_>) {
        let source = self.source;
        let steps = self.steps;
        let mut fields: Vec<_> = table.iter().collect();
        fields.sort_by_key(|(key, _)| key.span().start);
        let mut sections = Vec::new();
        for (key, value) in fields {
            let key = &source[key.span()];
            let path = format!("{prefix}{key}");
            let value_text = &source[value.span()];
            match value.get_ref() {
                _ if OMITTED_DEFAULTS.contains(&(path.as_str(), value_text)) => {}
                DeValue::Table(section) if !INLINE_TABLES.contains(&path.as_str()) => {
                    sections.push((path, section));
                }
                _ if path == "steps" && !steps.is_empty() => {
                    self.write_list(key, steps.iter().map(inline));
                }
                DeValue::Array(items)
                    if items
                        .iter()
                        .any(|item| path == "drawn" || item.get_ref().is_table()) =>
                {
                    self.write_list(key, items.iter().map(|item| &source[item.span()]));
                }
                _ => {
                    let _ = writeln!(self.text, "{key} = {value_text}");
                }
            }
        }
        for (path, section) in sections {
            let _ = writeln!(self.text, "\n[{path}]");
            self.write_table(&format!("{path}."), section);
        }
    }

    fn write_list(&mut self, key: &str, items: impl Iterator<Item = impl Display>) {
        let _ = writeln!(self.text, "{key} = [");
        for item in items {
            let _ = writeln!(self.text, "  {item},");
        }
        self.text.push_str("]\n");
    }
}

fn inline(value: &impl Serialize) -> String {
    let mut text = String::new();
    match value.serialize(toml::ser::ValueSerializer::new(&mut text)) {
        Ok(_) => text,
        Err(error) => unreachable!("every value of a plan can be written as TOML: {error}"),
    }
}
