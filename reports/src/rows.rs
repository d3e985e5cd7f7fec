//! The lines of a result on a terminal, for commands whose result is not a single run. Each function returns one row
//! without its final newline, in the layout of [`Text`].

use crate::Text;

const WIDTH: usize = 80;

fn render(write: impl FnOnce(&mut Text<'_>)) -> String {
    let mut text = Text::new(WIDTH);
    write(&mut text);
    text.text(false).trim_end().to_owned()
}

/// A result's first sentence, after `✓`, `✕` or `?`.
pub fn headline(sign: char, sentence: &str) -> String {
    render(|text| text.paragraph(&format!("{sign} "), sentence))
}

/// An indented paragraph without a label.
pub fn note(sentences: &str) -> String {
    render(|text| text.paragraph("  ", sentences))
}

pub fn labelled(label: &str, content: &str) -> String {
    render(|text| text.row(label, content))
}

pub fn path(label: &str, path: &std::path::Path) -> String {
    render(|text| text.path_row(label, &path.to_string_lossy()))
}

pub fn command(label: &str, command: &str) -> String {
    render(|text| text.command_row(label, command))
}

/// One line with as many items as fit.
pub fn list(label: &str, items: &[String]) -> String {
    render(|text| text.list_row(label, items))
}
