//! Keeps the summary of a job short, however many results the job has.
//!
//! A summary is written with a *limit*: the number of lines that each paragraph or list may take. [`fit`] lowers the
//! limit until the summary fits. Paths and commands are never shortened, and `index.html` has all that is omitted.

use super::Suite;
use crate::story::Guarantees;
use crate::text::{Text, shorten};

pub(super) const WIDTH: usize = 80;
/// The width that remains beside a row's label.
const ROW_WIDTH: usize = 65;
const PASS_LINES: usize = 8;
const FAILURE_LINES: usize = 20;
const LIMIT_MAX: usize = 5;
/// The lines that the first failure's headline may always take, since it can quote a panic.
const HEADLINE_LINES: usize = 3;
const PROBLEMS_MAX: usize = 3;

pub(super) struct Log {
    pub(super) text: Text<'static>,
    pub(super) limit: usize,
}

/// Returns the most detailed summary that fits, or else the shortest.
pub(super) fn fit(suite: &Suite, write: impl Fn(&mut Log)) -> String {
    let lines_max = if suite.exit == 0 {
        PASS_LINES
    } else {
        FAILURE_LINES
    };
    let render = |limit| {
        let text = Text::new(WIDTH).whole();
        let mut log = Log { text, limit };
        write(&mut log);
        log.text.text(false)
    };
    (2..=LIMIT_MAX)
        .rev()
        .map(render)
        .find(|summary| summary.lines().count() <= lines_max)
        .unwrap_or_else(|| render(1))
}

impl Log {
    /// Adds the reasons for the exit code below the headline. Only the first may take several lines.
    pub(super) fn remarks<'a>(&mut self, remarks: impl Iterator<Item = &'a String>) {
        for (index, remark) in remarks.take(PROBLEMS_MAX).enumerate() {
            let lines = if index == 0 { self.limit.max(2) } else { 1 };
            self.text
                .paragraph("  ", &shorten(remark, WIDTH - 2, lines));
        }
    }

    /// Like [`Self::row`], but is shortened less.
    pub(super) fn headline_row(&mut self, label: &str, text: &str) {
        if !text.is_empty() {
            let lines = self.limit.max(HEADLINE_LINES);
            self.text.row(label, &shorten(text, ROW_WIDTH, lines));
        }
    }

    /// Adds the violated guarantees. The shortest summary has only their names.
    pub(super) fn guarantees_row(&mut self, line: &str, names: &[String]) {
        if self.limit > 1 {
            self.headline_row("", line);
        } else {
            self.headline_row("", &Guarantees::of_names(names).line());
        }
    }

    /// Adds a row, unless `text` is empty.
    pub(super) fn row(&mut self, label: &str, text: &str) {
        if !text.is_empty() {
            self.text.row(label, &shorten(text, ROW_WIDTH, self.limit));
        }
    }

    /// Adds a line for each of the first labelled items, and counts the rest.
    pub(super) fn list(&mut self, items: &[(&str, String)]) {
        // The first failure's explanation matters more, so lists shrink first.
        let mut shown = self.limit.saturating_sub(2).max(1);
        if items.len() == shown + 1 {
            shown += 1;
        }
        for (label, text) in items.iter().take(shown) {
            self.text.row(label, &shorten(text, ROW_WIDTH, 1));
        }
        if items.len() > shown {
            self.text
                .row("", &format!("and {} more", items.len() - shown));
        }
    }

    /// Adds the last lines of every summary. `place` is the directory of `index.html`.
    pub(super) fn finish(&mut self, covered: &str, not_covered: &[String], place: &str) {
        self.text.list_row("Not covered", not_covered);
        self.text
            .path_row("Summary", &format!("{place}/index.html"));
        self.text.line(&format!("Covered: {covered}."));
    }
}
