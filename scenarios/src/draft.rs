//! The state of a plan while it is generated.

use std::collections::BTreeMap;

use crate::bounds::FieldBounds;
use crate::draw::{Dist, Unit};
use crate::error::{At, Flaw, Place};
use crate::notes::Note;
use crate::steps::TargetScope;
use crate::stream::Stream;

/// A plan under construction: the current random stream, the values sampled so far, and the available targets.
#[derive(Clone)]
pub(crate) struct Draft {
    pub(crate) seed: u64,
    pub(crate) stream: Stream,
    pub(crate) notes: Vec<Note>,
    /// The bounds of the numbers that have been read. `None` if no `--set` needs them.
    pub(crate) bounds: Option<Vec<FieldBounds>>,
    pub(crate) cast: TargetScope,
    pub(crate) step: usize,
    /// The number of steps that can still be added to this round before it reaches its limit.
    pub(crate) room: usize,
    /// The approximate size of this round's steps.
    pub(crate) round_bytes: u64,
    /// Whether only the first rounds were generated.
    pub(crate) has_more_rounds: bool,
    /// The stores that members are upgraded or downgraded to, in order.
    pub(crate) releases: Vec<String>,
    /// The release that `store = "next"` refers to in the step that is being read.
    pub(crate) next: Option<String>,
    /// The next turn of each list of stages, by its offset in the file.
    pub(crate) stage_turns: BTreeMap<usize, u64>,
    pub(crate) flaws: Vec<Flaw>,
    /// The index of each step that could not be read, and whether it is in the plan with placeholders or was dropped.
    pub(crate) incomplete: Vec<(usize, bool)>,
    /// The sections that could not be read.
    pub(crate) invalid_parts: Vec<At>,
    /// The byte offset and message of each warning about a step's field that has no effect.
    pub(crate) warnings: Vec<(usize, String)>,
    /// The span in the file of each part of the plan, and its label in error messages.
    pub(crate) origins: Vec<(At, Place, String)>,
}

impl Draft {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            stream: Stream::new(seed, "cluster"),
            notes: Vec::new(),
            bounds: None,
            cast: TargetScope::default(),
            step: 0,
            room: 0,
            round_bytes: 0,
            has_more_rounds: false,
            releases: Vec::new(),
            next: None,
            stage_turns: BTreeMap::new(),
            flaws: Vec::new(),
            incomplete: Vec::new(),
            invalid_parts: Vec::new(),
            warnings: Vec::new(),
            origins: Vec::new(),
        }
    }

    /// Switches to the random number stream of another part of the plan, such as `cluster` or `traffic`.
    pub(crate) fn component(&mut self, name: &str) {
        self.stream = Stream::new(self.seed, name);
    }

    /// Samples a number from a distribution, in the unit that the plan stores. Unless the distribution is a fixed
    /// value, records the result under `path`.
    pub(crate) fn draw(&mut self, path: impl Into<String>, draw: &Dist, unit: Unit) -> u64 {
        let value = self.draw_one(draw, unit);
        if !draw.is_fixed() {
            self.note(path, value.to_string());
        }
        value
    }

    pub(crate) fn draw_one(&mut self, draw: &Dist, unit: Unit) -> u64 {
        unit.scaled(draw.draw(&mut self.stream))
    }

    pub(crate) fn pick<'c, T>(&mut self, choices: &'c [T]) -> &'c T {
        match choices {
            [only] => only,
            _ => &choices[self.stream.below(choices.len() as u64) as usize],
        }
    }

    pub(crate) fn sub_seed(&mut self) -> u64 {
        self.stream.bits()
    }

    pub(crate) fn any_member(&mut self) -> String {
        let members = u64::from(self.cast.members.max(1));
        format!("m{}", self.stream.between(1, members))
    }

    pub(crate) fn note(&mut self, path: impl Into<String>, value: impl Into<String>) {
        self.notes.push(Note::chosen(path, value));
    }

    pub(crate) fn note_first(&mut self, path: &str, value: String) {
        self.notes.insert(0, Note::chosen(path, value));
    }

    pub(crate) fn origin(&mut self, at: At, place: Place, label: &str) {
        self.origins.push((at, place, label.to_owned()));
    }
}
