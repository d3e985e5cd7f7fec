//! The state of a plan while it is drawn.

use crate::draw::{Draw, Unit};
use crate::error::{At, Flaw, Place, Problem};
use crate::steps::Cast;
use crate::stream::Stream;

/// A plan in the making: one stream of draws after the other, their values, and whom steps can
/// mean by then.
#[derive(Clone)]
pub(crate) struct Draft {
    pub(crate) seed: u64,
    pub(crate) stream: Stream,
    pub(crate) drawn: Vec<(String, String)>,
    pub(crate) cast: Cast,
    /// The index of the step being read.
    pub(crate) step: usize,
    /// Steps that this round may still have.
    pub(crate) room: usize,
    /// Stores that members go through.
    pub(crate) releases: Vec<String>,
    /// The one of the round at hand.
    pub(crate) next: Option<String>,
    /// Parts that cannot be drawn.
    pub(crate) flaws: Vec<Flaw>,
    /// What the file says for nothing.
    pub(crate) passed_over: Option<Problem>,
    /// Where in the file parts of the plan stand, and what errors call them.
    pub(crate) origins: Vec<(At, Place, String)>,
}

impl Draft {
    /// Goes on with the draws of another component.
    pub(crate) fn component(&mut self, name: &str) {
        self.stream = Stream::new(self.seed, name);
    }

    /// Draws a number, as the plan states it, and notes it unless it is fixed.
    pub(crate) fn draw(&mut self, path: impl Into<String>, draw: &Draw, unit: Unit) -> u64 {
        let value = self.draw_one(draw, unit);
        if !draw.is_fixed() {
            self.note(path, value.to_string());
        }
        value
    }

    /// Draws a number that is one of many alike.
    pub(crate) fn draw_one(&mut self, draw: &Draw, unit: Unit) -> u64 {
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

    /// One of the members that are there from the start.
    pub(crate) fn any_member(&mut self) -> String {
        let members = u64::from(self.cast.members.max(1));
        format!("m{}", self.stream.between(1, members))
    }

    pub(crate) fn note(&mut self, path: impl Into<String>, value: impl Into<String>) {
        self.drawn.push((path.into(), value.into()));
    }

    /// Notes what is to be read before all else.
    pub(crate) fn note_first(&mut self, path: &str, value: String) {
        self.drawn.insert(0, (path.to_owned(), value));
    }

    /// Notes where in the file a part of the plan stands, and what errors call it.
    pub(crate) fn origin(&mut self, at: At, place: Place, label: &str) {
        self.origins.push((at, place, label.to_owned()));
    }
}
