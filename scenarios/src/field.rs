//! Values and tables of a scenario's file.

use std::cell::RefCell;
use std::ops::RangeInclusive;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::draw::{Dist, Unit};
use crate::error::Place;
use crate::names::suggest;

/// A file being parsed, and the problems found so far.
pub(crate) struct Source<'t> {
    pub(crate) text: &'t str,
    /// Each problem's byte offset and message.
    pub(crate) problems: RefCell<Vec<(usize, String)>>,
}

impl Source<'_> {
    pub(crate) fn is_valid(&self) -> bool {
        self.problems.borrow().is_empty()
    }

    pub(crate) fn count_problems(&self) -> usize {
        self.problems.borrow().len()
    }

    pub(crate) fn problem(&self, place: Place, message: impl Into<String>) {
        self.problems
            .borrow_mut()
            .push((place.start, message.into()));
    }
}

/// A TOML value. If it is invalid, its accessors report a problem and return nothing.
#[derive(Clone)]
pub(crate) struct Field<'t> {
    pub(crate) source: &'t Source<'t>,
    pub(crate) label: String,
    pub(crate) value: &'t Spanned<DeValue<'t>>,
}

impl<'t> Field<'t> {
    pub(crate) fn place(&self) -> Place {
        self.value.span()
    }

    pub(crate) fn problem(&self, message: impl AsRef<str>) {
        let message = format!("{}: {}", self.label, message.as_ref());
        self.source.problem(self.place(), message);
    }

    pub(crate) fn wrong_type<T>(&self, allowed: &str) -> Option<T> {
        let found = self.value.get_ref().type_str();
        self.problem(format!("this is of type {found}; allowed: {allowed}"));
        None
    }

    pub(crate) fn text(&self) -> Option<&str> {
        self.value.get_ref().as_str()
    }

    pub(crate) fn string(&self) -> Option<String> {
        match self.text() {
            Some(text) => Some(text.to_owned()),
            None => self.wrong_type("a string"),
        }
    }

    pub(crate) fn boolean(&self) -> Option<bool> {
        match self.value.get_ref() {
            DeValue::Boolean(value) => Some(*value),
            _ => self.wrong_type("true or false"),
        }
    }

    pub(crate) fn table(&self) -> Table<'t> {
        let content = self.value.get_ref().as_table();
        if content.is_none() {
            self.wrong_type::<()>("a table");
        }
        Table {
            source: self.source,
            label: self.label.clone(),
            place: self.place(),
            content,
        }
    }

    pub(crate) fn tables(&self, allowed: &str, label: &str) -> Vec<Table<'t>> {
        let elements = self.elements(&format!("an array of tables, [[{allowed}]]"));
        let numbered = elements.iter().zip(1..);
        let tables = numbered.map(|(element, number): (_, usize)| Table {
            label: format!("{label}{number}"),
            ..element.table()
        });
        tables.collect()
    }

    pub(crate) fn elements(&self, allowed: &str) -> Vec<Field<'t>> {
        let Some(array) = self.value.get_ref().as_array() else {
            self.wrong_type::<()>(allowed);
            return Vec::new();
        };
        let field = |value| Field {
            value,
            ..self.clone()
        };
        array.iter().map(field).collect()
    }

    pub(crate) fn strings(&self) -> Vec<String> {
        let elements = self.elements("an array of strings");
        elements.iter().filter_map(Field::string).collect()
    }

    /// A string, or an array of strings to sample from.
    pub(crate) fn string_choices(&self) -> Option<Vec<String>> {
        let choices = match self.value.get_ref() {
            DeValue::String(text) => return Some(vec![text.to_string()]),
            DeValue::Array(_) => self.strings(),
            _ => return self.wrong_type("a string, or an array of strings to choose from"),
        };
        if choices.is_empty() {
            self.problem("the array is empty; list at least one choice");
            return None;
        }
        Some(choices)
    }

    pub(crate) fn word<T: Copy>(&self, what: &str, known: &[(&str, T)]) -> Option<T> {
        self.known(&[self.string()?], what, known).pop()
    }

    /// Looks up each word in `known`. `what` names the kind of word in error messages.
    pub(crate) fn known<T: Copy>(
        &self,
        words: &[String],
        what: &str,
        known: &[(&str, T)],
    ) -> Vec<T> {
        let found = words.iter().filter_map(|word| {
            let found = known.iter().find(|(name, _)| name == word);
            if found.is_none() {
                let hint = suggest(word, known.iter().map(|(name, _)| *name));
                let what = if what.is_empty() {
                    ""
                } else {
                    &format!("{what} ")
                };
                self.problem(format!("unknown {what}{word:?}{hint}"));
            }
            found.map(|(_, value)| *value)
        });
        found.collect()
    }

    /// Parses a number or time, fixed or random, that must lie within `bounds`.
    pub(crate) fn draw(&self, unit: Unit, bounds: RangeInclusive<u64>) -> Option<Dist> {
        let draw = self.draw_unbounded(unit)?;
        let (least, most) = draw.bounds();
        let check = |value| crate::bounds::check(value, unit, &bounds);
        if let Err(message) = check(least).and(check(most)) {
            self.problem(message);
            return None;
        }
        Some(draw)
    }

    /// An integer, or an array of integers.
    pub(crate) fn numbers(&self, allowed: &str) -> Option<Vec<Dist>> {
        match self.value.get_ref() {
            DeValue::Array(array) if !array.is_empty() => {
                let elements = self.elements(allowed);
                elements.iter().map(|e| e.number(allowed)).collect()
            }
            _ => Some(vec![self.number(allowed)?]),
        }
    }

    fn number(&self, allowed: &str) -> Option<Dist> {
        let DeValue::Integer(integer) = self.value.get_ref() else {
            return self.wrong_type(allowed);
        };
        match u64::from_str_radix(integer.as_str(), integer.radix()) {
            Ok(value) => Some(Dist::Fixed(value)),
            Err(_) => {
                let number = integer.as_str();
                self.problem(format!("{number} is out of bounds; allowed: {allowed}"));
                None
            }
        }
    }

    fn draw_unbounded(&self, unit: Unit) -> Option<Dist> {
        match self.value.get_ref() {
            DeValue::Integer(_) if unit == Unit::Count => self.number(unit.examples()),
            DeValue::String(text) => match unit.parse(text) {
                Ok(draw) => Some(draw),
                Err(message) => {
                    self.problem(message);
                    None
                }
            },
            DeValue::Array(array) if array.is_empty() => {
                self.problem("the array is empty; list at least one choice");
                None
            }
            DeValue::Array(_) => {
                let elements = self.elements(unit.examples());
                let choices: Option<_> = elements.iter().map(|e| e.draw_unbounded(unit)).collect();
                choices.map(Dist::any_of)
            }
            _ => self.wrong_type(unit.examples()),
        }
    }
}

/// A TOML table whose fields have not been read yet.
#[derive(Clone)]
pub(crate) struct Table<'t> {
    pub(crate) source: &'t Source<'t>,
    /// The table's name in error messages, such as `step 3`.
    pub(crate) label: String,
    pub(crate) place: Place,
    /// The table's content; `None` if the file omits the table.
    pub(crate) content: Option<&'t DeTable<'t>>,
}

fn table_bytes(table: &DeTable<'_>) -> u64 {
    table
        .iter()
        .map(|(key, value)| key.get_ref().len() as u64 + value_bytes(value.get_ref()))
        .sum()
}

fn value_bytes(value: &DeValue<'_>) -> u64 {
    let content = match value {
        DeValue::String(text) => text.len() as u64,
        DeValue::Array(items) => items.iter().map(|item| value_bytes(item.get_ref())).sum(),
        DeValue::Table(table) => TABLE_BYTES + table_bytes(table),
        _ => 0,
    };
    content + size_of::<toml::Value>() as u64
}

/// About the least memory that a nested table takes.
const TABLE_BYTES: u64 = 256;

impl<'t> Table<'t> {
    /// The approximate memory that a copy of the content takes.
    pub(crate) fn bytes(&self) -> u64 {
        self.content.map_or(0, table_bytes)
    }

    pub(crate) fn prefixed(&self, text: &str) -> String {
        if self.label.is_empty() {
            text.into()
        } else {
            format!("{}: {text}", self.label)
        }
    }

    /// Every key of the table with its value, in file order. Used for tables whose keys the user chooses.
    pub(crate) fn entries(&self) -> Vec<(Spanned<String>, Field<'t>)> {
        let content = self.content.into_iter().flatten();
        let mut entries: Vec<_> = content
            .map(|(key, value)| {
                let name = key.get_ref().to_string();
                let field = Field {
                    source: self.source,
                    label: self.prefixed(&name),
                    value,
                };
                (Spanned::new(key.span(), name), field)
            })
            .collect();
        entries.sort_by_key(|(key, _)| key.span().start);
        entries
    }
}
