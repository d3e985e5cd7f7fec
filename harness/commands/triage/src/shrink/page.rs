//! Describes the smallest plan for its issue page, in Markdown.

use std::fmt::Write as _;

use checker::history::words::count;
use hunter::issue::code;
use scenarios::plan::Plan;

use super::{Shrunk, size};

impl Shrunk {
    pub(super) fn describe_plan(&self, plan: &Plan) -> String {
        let mut text = format!("The smallest plan found: {}.", size(plan));
        let operations = plan.sent_operations();
        let requests: Vec<_> = operations
            .iter()
            .map(|operation| code(operation.name()))
            .collect();
        if !plan.traffic.clients.is_empty() && !requests.is_empty() {
            let _ = write!(text, " Its clients send {}.", requests.join(", "));
        }
        if !plan.traffic.watchers.is_empty() {
            let _ = write!(
                text,
                " It also has {}.",
                count(plan.traffic.watchers.len(), "watcher")
            );
        }
        if let Some(name) = &self.reference_release {
            let _ = write!(text, " It passes on {name}.");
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
