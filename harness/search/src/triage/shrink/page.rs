//! Describes what the search has learnt about the smallest plan, for its issue page, in Markdown.

use std::fmt::Write as _;

use crate::hunter::issue::code;

use super::Shrunk;

impl Shrunk {
    pub(super) fn describe_search(&self) -> String {
        let mut text = if self.complete {
            "It is the smallest plan that was found."
        } else {
            "The search for a smaller plan did not finish, so some steps may be unnecessary."
        }
        .to_owned();
        if let Some(name) = &self.reference_release {
            let _ = write!(text, " The plan passes on {name}.");
        }
        let lines = self
            .held_lines
            .iter()
            .map(|held| format!("{} in {}", code(&held.line), code(&held.function)));
        write_list(
            &mut text,
            "The failure is more frequent if threads are held at these lines, so they are in or near a race's window:",
            lines,
        );
        let controls = self.controls.iter().filter(|control| control.runs > 0);
        // The last control is the whole plan, whose rate the page has already given.
        if controls.clone().count() > 1 {
            write_list(
                &mut text,
                "How often control runs had the failure:",
                controls.map(ToString::to_string),
            );
        }
        text
    }
}

/// Writes nothing if there are no items.
fn write_list(text: &mut String, heading: &str, items: impl Iterator<Item = String>) {
    for (index, item) in items.enumerate() {
        if index == 0 {
            let _ = write!(text, "\n\n{heading}\n");
        }
        let _ = write!(text, "\n* {item}");
    }
}
