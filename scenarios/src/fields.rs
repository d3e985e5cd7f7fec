//! Reads a table of a scenario file, sampling its random values along the way.

use std::ops::RangeInclusive;

use crate::bounds::FieldBounds;
use crate::draft::Draft;
use crate::draw::{Dist, Unit};
use crate::field::{Field, Table};
use crate::names::suggest;

pub(crate) enum IfMissing {
    Else(Dist),
    /// The field is required. The text explains its purpose.
    Missing(&'static str),
}

impl From<u64> for IfMissing {
    fn from(value: u64) -> Self {
        Self::Else(Dist::Fixed(value))
    }
}

impl From<Dist> for IfMissing {
    fn from(draw: Dist) -> Self {
        Self::Else(draw)
    }
}

impl From<&'static str> for IfMissing {
    fn from(why: &'static str) -> Self {
        Self::Missing(why)
    }
}

/// The fields of a table. Each accessor reads a field, checks its bounds, samples it if it is random, and records the
/// sample. An invalid field is reported and replaced by a placeholder; such a plan is never run.
pub(crate) struct Fields<'t, 'd> {
    pub(crate) draft: &'d mut Draft,
    pub(crate) table: Table<'t>,
    /// The path in the plan under which samples are recorded: `steps.3.action.`
    pub(crate) path: String,
    known: Vec<&'static str>,
}

impl<'t, 'd> Fields<'t, 'd> {
    pub(crate) fn new(table: Table<'t>, path: impl Into<String>, draft: &'d mut Draft) -> Self {
        Self {
            draft,
            table,
            path: path.into(),
            known: Vec::new(),
        }
    }

    /// Creates a reader for another table of the same file.
    pub(crate) fn of(&mut self, table: Table<'t>, path: impl Into<String>) -> Fields<'t, '_> {
        Fields::new(table, path, self.draft)
    }

    /// Gets a field, and marks its name as valid for this table.
    pub(crate) fn take(&mut self, name: &'static str) -> Option<Field<'t>> {
        if !self.known.contains(&name) {
            self.known.push(name);
        }
        Some(Field {
            source: self.table.source,
            label: self.table.prefixed(name),
            value: self.table.content?.get(name)?,
        })
    }

    /// Like [`Fields::take`], but reports a missing field. `why` explains its purpose.
    pub(crate) fn require(&mut self, name: &'static str, why: &str) -> Option<Field<'t>> {
        let field = self.take(name);
        if field.is_none() {
            let why = if why.is_empty() {
                ""
            } else {
                &format!(": {why}")
            };
            self.problem(format!("field {name:?} is missing{why}"));
        }
        field
    }

    pub(crate) fn section(&mut self, name: &'static str) -> Table<'t> {
        match self.take(name) {
            Some(field) => field.table(),
            None => Table {
                label: self.table.prefixed(name),
                content: None,
                ..self.table.clone()
            },
        }
    }

    pub(crate) fn problem(&self, message: impl AsRef<str>) {
        let message = self.table.prefixed(message.as_ref());
        self.table.source.problem(self.table.place.clone(), message);
    }

    /// Warns that a field, if the table has it, has no effect. Files with such a field have always been accepted.
    pub(crate) fn warn_ignored(&mut self, name: &'static str, why: &str) {
        if let Some(field) = self.take(name) {
            let message = format!("{}: warning: {why}", field.label);
            self.draft.warnings.push((field.place().start, message));
        }
    }

    /// Whether a field that can list several words to sample from has only this one.
    pub(crate) fn is_always(&mut self, name: &'static str, word: &str) -> bool {
        let words = self.take(name).and_then(|field| field.string_choices());
        words.is_some_and(|words| words.iter().all(|listed| listed == word))
    }

    /// Reports every field of the table that was not read as unknown.
    pub(crate) fn finish(&self) {
        for (key, _) in self.table.entries() {
            let name = key.get_ref().as_str();
            if !self.known.contains(&name) {
                let hint = suggest(name, self.known.iter().copied());
                let message = format!("unknown field {name:?}{hint}");
                let message = self.table.prefixed(&message);
                self.table.source.problem(key.span(), message);
            }
        }
    }

    pub(crate) fn string(&mut self, name: &'static str) -> String {
        let field = self.require(name, "");
        field.and_then(|field| field.string()).unwrap_or_default()
    }

    /// Reads a store's name, resolving `next` to the release of the current round.
    pub(crate) fn store(&mut self, name: &'static str) -> String {
        let store = self.string(name);
        match &self.draft.next {
            Some(next) if store == "next" => next.clone(),
            _ => store,
        }
    }

    pub(crate) fn optional(&mut self, name: &'static str) -> Option<String> {
        self.take(name)?.string()
    }

    pub(crate) fn strings(&mut self, name: &'static str) -> Option<Vec<String>> {
        self.take(name).map(|field| field.strings())
    }

    pub(crate) fn boolean(&mut self, name: &'static str, default: bool) -> bool {
        let field = self.take(name);
        field.and_then(|field| field.boolean()).unwrap_or(default)
    }

    /// Reads a numeric or time field as a distribution, such as `2..4` or `250 ms`, from which the caller samples
    /// later.
    pub(crate) fn draw(
        &mut self,
        name: &'static str,
        unit: Unit,
        bounds: RangeInclusive<u64>,
        or: impl Into<IfMissing>,
    ) -> Dist {
        self.draw_as(name, &format!("{name}{}", unit.suffix()), unit, bounds, or)
    }

    /// Like [`Self::draw`], for a field whose name in the plan is `noted`.
    fn draw_as(
        &mut self,
        name: &'static str,
        noted: &str,
        unit: Unit,
        bounds: RangeInclusive<u64>,
        or: impl Into<IfMissing>,
    ) -> Dist {
        let (field, default) = match or.into() {
            IfMissing::Else(default) => (self.take(name), default),
            IfMissing::Missing(why) => (self.require(name, why), Dist::Fixed(*bounds.start())),
        };
        let fixed_default = default.is_fixed().then(|| default.bounds().0);
        self.note_bounds(noted, unit, bounds.clone(), fixed_default);
        let draw = field.and_then(|field| field.draw(unit, bounds));
        draw.unwrap_or(default)
    }

    /// Makes `--set` respect the bounds of the plan's field `noted`. The accessors for numbers do this themselves.
    pub(crate) fn note_bounds(
        &mut self,
        noted: &str,
        unit: Unit,
        bounds: RangeInclusive<u64>,
        default: Option<u64>,
    ) {
        if let Some(noted_bounds) = &mut self.draft.bounds {
            noted_bounds.push(FieldBounds {
                path: format!("{}{noted}", self.path),
                unit,
                bounds,
                default,
            });
        }
    }

    /// Reads a numeric or time field and samples a value from it. The plan records the sample under the name `noted`.
    pub(crate) fn number(
        &mut self,
        name: &'static str,
        noted: &str,
        unit: Unit,
        bounds: RangeInclusive<u64>,
        or: impl Into<IfMissing>,
    ) -> u64 {
        let draw = self.draw_as(name, noted, unit, bounds, or);
        let path = format!("{}{noted}", self.path);
        self.draft.draw(path, &draw, unit)
    }

    pub(crate) fn count(
        &mut self,
        name: &'static str,
        bounds: RangeInclusive<u64>,
        or: impl Into<IfMissing>,
    ) -> u64 {
        self.number(name, name, Unit::Count, bounds, or)
    }

    /// Reads a time field and returns milliseconds. The bounds and the default are in microseconds. In the plan, the
    /// field's name gets the suffix `_ms`.
    pub(crate) fn millis(
        &mut self,
        name: &'static str,
        bounds: RangeInclusive<u64>,
        or: impl Into<IfMissing>,
    ) -> u64 {
        self.number(name, &format!("{name}_ms"), Unit::Millis, bounds, or)
    }

    /// Reads a time field and returns microseconds. In the plan, the field's name gets the suffix `_us`.
    pub(crate) fn micros(
        &mut self,
        name: &'static str,
        bounds: RangeInclusive<u64>,
        or: impl Into<IfMissing>,
    ) -> u64 {
        self.number(name, &format!("{name}_us"), Unit::Micros, bounds, or)
    }

    /// Reads an optional field that has one of the `known` words.
    pub(crate) fn word<T: Copy>(
        &mut self,
        name: &'static str,
        what: &str,
        known: &[(&str, T)],
    ) -> Option<T> {
        self.take(name)?.word(what, known)
    }

    /// Reads one of the `known` words, sampling if the field lists several. The default is the first in `known`.
    pub(crate) fn pick<T: Copy>(
        &mut self,
        name: &'static str,
        what: &str,
        known: &[(&str, T)],
    ) -> T {
        let field = self.take(name);
        let words = field
            .as_ref()
            .and_then(Field::string_choices)
            .unwrap_or_else(|| vec![known[0].0.to_owned()]);
        let drawn = self.draft.pick(&words).clone();
        if words.len() > 1 {
            self.note(name, &drawn);
        }
        if let Some(field) = field {
            field.known(&words, what, known);
        }
        let found = known.iter().find(|(word, _)| *word == drawn);
        found.unwrap_or(&known[0]).1
    }

    /// Reads a field such as `act`, whose value determines which other fields the table may have. Reports the fields
    /// that this value does not allow. `None` if the value is missing or unknown.
    pub(crate) fn kind(
        &mut self,
        name: &'static str,
        kinds: &[(&'static str, &[&'static str])],
    ) -> Option<&'static str> {
        let given: Vec<_> = kinds
            .iter()
            .flat_map(|(_, own)| own.iter().copied())
            .filter(|own| self.take(own).is_some())
            .collect();
        let known: Vec<_> = kinds.iter().map(|kind| (kind.0, *kind)).collect();
        let (kind, own) = self.require(name, "")?.word(name, &known)?;
        for other in given {
            if !own.contains(&other) {
                self.problem(format!("{name} {kind:?} takes no {other:?}"));
            }
        }
        Some(kind)
    }

    /// Records a sampled choice under its path in the plan.
    pub(crate) fn note(&mut self, name: &str, choice: &str) {
        let path = format!("{}{name}", self.path);
        self.draft.note(path, choice);
    }
}
