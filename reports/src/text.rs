//! Text for terminals and logs: paragraphs, tables and commands in lines of a given width.

use std::fmt::Write as _;

use checker::history::words::printable;
use comfy_table::{ColumnConstraint, ContentArrangement, Table, Width, presets};
use textwrap::core::Word;
use textwrap::{Options, WordSeparator, WordSplitter};

use crate::{Part, Story};

/// The maximum number of lines in a paragraph on a terminal, since values can be long.
const LINES_MAX: usize = 6;
/// The limit for a run's headline and its explanation, which can quote a panic's message.
const SUMMARY_LINES_MAX: usize = 12;
/// The width of a row's label, after an indent of two spaces.
const LABEL_WIDTH: usize = 13;
/// The space before each column of a table.
const GAP: u16 = 2;
/// No column is wrapped to fewer characters, or to fewer than its head has.
const COLUMN_WIDTH_MIN: u16 = 12;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TextStyle {
    Plain,
    Bold,
    Wrong,
    /// For secondary information.
    Dim,
    Link(String),
}

/// Builds styled, line-wrapped text. Control characters in added text are escaped.
#[derive(Clone, Debug)]
pub struct Text<'s> {
    width: usize,
    lines_max: usize,
    /// The run's summary, whose faulty members and known bugs are highlighted.
    story: Option<&'s Story>,
    pieces: Vec<(TextStyle, String)>,
}

impl<'s> Text<'s> {
    pub(crate) fn new(width: usize) -> Self {
        Self {
            width,
            lines_max: LINES_MAX,
            story: None,
            pieces: Vec::new(),
        }
    }

    /// Creates an empty text that highlights the faulty members and known bugs named in the run summary `story`.
    pub(crate) fn of(story: &'s Story, width: usize) -> Self {
        Self {
            story: Some(story),
            ..Self::new(width)
        }
    }

    /// Removes the limit on paragraph length.
    pub(crate) fn whole(self) -> Self {
        Self {
            lines_max: usize::MAX,
            ..self
        }
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.lines_max == usize::MAX
    }

    pub(crate) fn add(&mut self, style: TextStyle, text: &str) {
        self.pieces.push((style, printable(text)));
    }

    pub(crate) fn end(&mut self) {
        self.pieces.push((TextStyle::Plain, "\n".into()));
    }

    pub(crate) fn line(&mut self, line: &str) {
        self.add(TextStyle::Plain, line);
        self.end();
    }

    /// Adds a labelled paragraph with a hanging indent.
    pub(crate) fn paragraph(&mut self, label: &str, text: &str) {
        self.styled((TextStyle::Plain, label), text, &TextStyle::Plain);
    }

    /// Adds a row of a result, such as `Report` and its path.
    pub(crate) fn row(&mut self, label: &str, text: &str) {
        self.styled((TextStyle::Dim, &pad_label(label)), text, &TextStyle::Plain);
    }

    /// Adds a row whose path stays on one line, even if it has spaces.
    pub(crate) fn path_row(&mut self, label: &str, path: &str) {
        self.add(TextStyle::Dim, &pad_label(label));
        self.line(path);
    }

    pub(crate) fn command_row(&mut self, label: &str, command: &str) {
        self.command(&pad_label(label), command);
    }

    /// Adds a row of one line, unless there are no items. See [`fit_list`].
    pub(crate) fn list_row(&mut self, label: &str, items: &[String]) {
        if !items.is_empty() {
            let label = pad_label(label);
            self.add(TextStyle::Dim, &label);
            self.line(&fit_list(items, self.width.saturating_sub(label.len())));
        }
    }

    pub(crate) fn styled(
        &mut self,
        (style, label): (TextStyle, &str),
        text: &str,
        of_text: &TextStyle,
    ) {
        let indent = label.chars().count();
        self.marked(label, &style);
        for (place, line) in self.wrap_paragraph(text, indent).iter().enumerate() {
            if place > 0 {
                self.add(TextStyle::Plain, &" ".repeat(indent));
            }
            self.marked(line, of_text);
            self.end();
        }
    }

    /// Like [`Self::styled`], with room for a long message.
    pub(crate) fn summary(&mut self, label: (TextStyle, &str), text: &str, of_text: &TextStyle) {
        let limit = self.lines_max;
        self.lines_max = limit.max(SUMMARY_LINES_MAX);
        self.styled(label, text, of_text);
        self.lines_max = limit;
    }

    /// Wraps a paragraph to the width that remains after `indent`.
    fn wrap_paragraph(&self, text: &str, indent: usize) -> Vec<String> {
        let width = self.width.saturating_sub(indent).max(20);
        let most = self.lines_max.saturating_mul(width);
        let start: String = text.chars().take(most).collect();
        let mut lines = wrap_words(&printable(&start), width);
        if start.len() < text.len() || lines.len() > self.lines_max {
            lines.truncate(self.lines_max);
            lines.push("…".into());
        }
        lines
    }

    pub(crate) fn marked(&mut self, text: &str, style: &TextStyle) {
        let parts = match self.story {
            Some(story) => story.parts(text),
            None => vec![Part::Plain(text)],
        };
        for part in parts {
            match part {
                Part::Plain(text) => self.add(style.clone(), text),
                Part::Odd(name) => self.add(TextStyle::Wrong, name),
                Part::Bug(name, url) => self.add(TextStyle::Link(printable(url)), name),
            }
        }
    }

    /// Adds a command that can be pasted. It wraps with backslashes, but never inside quotes.
    pub(crate) fn command(&mut self, label: &str, command: &str) {
        self.add(TextStyle::Dim, label);
        // A flag stays with its value.
        let mut parts: Vec<String> = Vec::new();
        for word in split_command(command) {
            let awaits = |last: &str| last.starts_with("--") && !last.contains(['=', ' ']);
            match parts.last_mut() {
                Some(last) if awaits(last) && !word.starts_with('-') => {
                    *last += &format!(" {word}")
                }
                _ => parts.push(word.to_owned()),
            }
        }
        let indent = label.chars().count() + 2;
        let width = self.width - indent - 2;
        // A part that is longer than a line stays whole.
        let mut lines: Vec<String> = Vec::new();
        for part in parts {
            match lines.last_mut() {
                Some(line) if line.chars().count() + part.chars().count() < width => {
                    *line += &format!(" {part}");
                }
                _ => lines.push(part),
            }
        }
        for (place, line) in lines.iter().enumerate() {
            let before = if place > 0 { indent } else { 0 };
            let more = if place + 1 < lines.len() { " \\" } else { "" };
            self.line(&format!("{}{line}{more}", " ".repeat(before)));
        }
    }

    /// Adds a table, indented by two spaces. The columns in `wrapping` share the width that the others leave.
    pub(crate) fn table(&mut self, heads: &[&str], rows: &[Vec<String>], wrapping: &[usize]) {
        let mut table = Table::new();
        table
            .load_style(presets::NOTHING)
            .set_content_arrangement(ContentArrangement::Dynamic)
            .set_width(u16::try_from(self.width).unwrap_or(u16::MAX))
            .add_row(heads)
            .add_rows(
                rows.iter()
                    .map(|row| row.iter().map(|cell| printable(cell))),
            );
        let widths = table.column_max_content_widths();
        for (column, width) in table.column_iter_mut().zip(widths) {
            let head = u16::try_from(heads[column.index].len()).unwrap_or(u16::MAX);
            let least = head.max(COLUMN_WIDTH_MIN);
            let constraint = if wrapping.contains(&column.index) && width > least {
                ColumnConstraint::LowerBoundary(Width::Fixed(least.saturating_add(GAP)))
            } else {
                ColumnConstraint::ContentWidth
            };
            column.set_padding((GAP, 0)).set_constraint(constraint);
        }
        for line in table.lines() {
            self.line(line.trim_end());
        }
    }

    /// Renders the text, with ANSI escape codes if `codes` is set.
    pub fn text(&self, codes: bool) -> String {
        let mut text = String::new();
        for (style, piece) in &self.pieces {
            let _ = match style {
                TextStyle::Bold if codes => write!(text, "\u{1b}[1m{piece}\u{1b}[0m"),
                TextStyle::Wrong if codes => write!(text, "\u{1b}[1;31m{piece}\u{1b}[0m"),
                TextStyle::Dim if codes => write!(text, "\u{1b}[2m{piece}\u{1b}[0m"),
                TextStyle::Link(url) if codes => {
                    write!(text, "\u{1b}]8;;{url}\u{1b}\\{piece}\u{1b}]8;;\u{1b}\\")
                }
                _ => write!(text, "{piece}"),
            };
        }
        text
    }
}

/// Splits a shell command at the spaces that are neither quoted nor escaped.
fn split_command(command: &str) -> impl Iterator<Item = &str> {
    let mut quote = None;
    let mut is_escaped = false;
    command.split(move |char| {
        if std::mem::take(&mut is_escaped) {
            return false;
        }
        match (char, quote) {
            ('\\', None | Some('"')) => is_escaped = true,
            ('\'' | '"', None) => quote = Some(char),
            _ if quote == Some(char) => quote = None,
            _ => {}
        }
        char == ' ' && quote.is_none()
    })
}

fn pad_label(label: &str) -> String {
    format!("  {:<LABEL_WIDTH$}", format!("{label} "))
}

/// Joins items of the form `what (why)`. If they exceed `width`, it omits the reasons, and then counts the last items
/// instead of naming them. The first item is always named.
pub fn fit_list(items: &[String], width: usize) -> String {
    let fits = |line: &str| line.chars().count() <= width;
    let whole = items.join("; ");
    if fits(&whole) {
        return whole;
    }
    let names: Vec<&str> = items
        .iter()
        .map(|item| item.split(" (").next().unwrap_or(item))
        .collect();
    let join_first = |named: usize| match names.len() - named {
        0 => names.join("; "),
        rest => format!("{}; and {rest} more", names[..named].join("; ")),
    };
    (2..=names.len().min(width))
        .map(join_first)
        .rfind(|line| fits(line))
        .unwrap_or_else(|| join_first(1))
}

/// Splits text at spaces, except between a number and its unit.
fn split_words(text: &str) -> Box<dyn Iterator<Item = Word<'_>> + '_> {
    let mut starts = vec![0];
    let mut at = 0;
    for word in text.split(' ') {
        let is_unit = matches!(word.trim_end_matches(['.', ',', ')']), "s" | "ms" | "%")
            && text[..at]
                .trim_end()
                .ends_with(|char: char| char.is_ascii_digit());
        if at > 0 && !word.is_empty() && !is_unit {
            starts.push(at);
        }
        at += word.len() + 1;
    }
    starts.push(text.len());
    let words: Vec<_> = starts
        .windows(2)
        .map(|ends| Word::from(&text[ends[0]..ends[1]]))
        .collect();
    Box::new(words.into_iter())
}

/// Wraps text at spaces. A word that is longer than a line stays whole, since it may be a path or a URL.
pub fn wrap_words(text: &str, width: usize) -> Vec<String> {
    let options = Options::new(width)
        .word_separator(WordSeparator::Custom(split_words))
        .word_splitter(WordSplitter::NoHyphenation)
        .break_words(false);
    let lines = textwrap::wrap(text.trim_start_matches(' '), options);
    lines.into_iter().map(String::from).collect()
}

/// Cuts `text` so that it wraps to at most `lines` lines: after a sentence if possible, and otherwise after a word.
pub(crate) fn shorten(text: &str, width: usize, lines: usize) -> String {
    let text = printable(text);
    if wrap_words(&text, width).len() <= lines {
        return text;
    }
    let mut wrapped = wrap_words(&text, width.saturating_sub(1));
    wrapped.truncate(lines);
    let start = wrapped.join(" ");
    match format!("{start} ").rfind(". ") {
        Some(end) => start[..=end].to_owned(),
        None => start + "…",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_cut_after_a_sentence_or_a_word() {
        let text = "m1 was killed. It lost é/1 and é/2.";
        assert_eq!(shorten(text, 20, 2), text);
        assert_eq!(shorten(text, 20, 1), "m1 was killed.");
        assert_eq!(shorten(text, 10, 1), "m1 was…");
        assert_eq!(shorten("a/long/path here", 5, 1), "a/long/path…");
    }

    #[test]
    fn long_cells_wrap_and_nothing_is_lost() {
        let rows = vec![vec![
            "a".to_owned(),
            "one two three four five six".to_owned(),
        ]];
        let mut text = Text::new(20);
        text.table(&["id", "words"], &rows, &[1]);
        assert_eq!(
            text.text(false),
            "  id  words\n  a   one two three\n      four five six\n"
        );
    }

    #[test]
    fn wide_characters_take_two_columns() {
        assert_eq!(wrap_words("鍵鍵 ab", 6), ["鍵鍵", "ab"]);
        let mut text = Text::new(20);
        text.table(&["key", "n"], &[vec!["鍵鍵".into(), "1".into()]], &[]);
        assert_eq!(text.text(false), "  key   n\n  鍵鍵  1\n");
    }

    #[test]
    fn a_path_in_a_paragraph_stays_whole() {
        let mut text = Text::new(20);
        text.paragraph("", "see runs/a/very/long/path/report.html now");
        assert_eq!(
            text.text(false),
            "see\nruns/a/very/long/path/report.html\nnow\n"
        );
    }

    #[test]
    fn a_list_omits_reasons_and_then_counts_items() {
        let items = ["watch (off)", "lease expiry (off)", "compaction"].map(String::from);
        for (width, line) in [
            (80, "watch (off); lease expiry (off); compaction"),
            (40, "watch; lease expiry; compaction"),
            (20, "watch; and 2 more"),
            (1, "watch; and 2 more"),
        ] {
            assert_eq!(fit_list(&items, width), line);
        }
    }

    #[test]
    fn quoted_words_stay_whole() {
        let words = ["run", "'a  b'", r"'it'\''s c'", r#""d \" e""#, r"'\'", "f"];
        let command = words.join(" ");
        assert_eq!(split_command(&command).collect::<Vec<_>>(), words);
    }

    #[test]
    fn a_number_stays_with_its_unit() {
        assert_eq!(wrap_words("killed at 1.5 s.", 14), ["killed at", "1.5 s."]);
    }

    #[test]
    fn commands_wrap_only_between_words() {
        let mut text = Text::new(20);
        text.command("", "gauntlet hunt --replay a/long/path/r.jsonl --store x");
        assert_eq!(
            text.text(false),
            "gauntlet hunt \\\n  --replay a/long/path/r.jsonl \\\n  --store x\n"
        );
    }

    #[test]
    fn control_characters_are_escaped() {
        let hostile = "a\u{1b}]52;c;eA==\u{7}b\u{9b}2J\r\u{202e}\u{7f}c\u{e9}";
        let mut text = Text::new(80);
        text.add(TextStyle::Link(printable("u\u{7}")), hostile);
        let codes = text.text(true);
        assert_eq!(codes.matches('\u{1b}').count(), 4, "{codes:?}");
        assert!(!codes.contains('\u{7}') && !text.text(false).contains('\u{1b}'));
    }
}
