//! Prints without panicking on write errors, and escapes control characters in data.
//!
//! `println!` and `eprintln!` panic on a closed pipe, so `gauntlet run steady 2>&1 | head` would abort the run
//! without a verdict. These functions drop the remaining output and let the run finish.
//!
//! Much of the text comes from stores, their logs and untrusted run directories. Control characters in it could
//! overwrite earlier output or inject terminal input.

use std::borrow::Cow;
use std::fmt::{Arguments, Write as _};
use std::io::{self, ErrorKind, IsTerminal as _, Write as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use reports::Text;

/// Like `println!`, but does not panic on a closed pipe.
#[macro_export]
macro_rules! outln {
    () => { $crate::system::console::out(format_args!("\n")) };
    ($($text:tt)*) => { $crate::system::console::out(format_args!("{}\n", format_args!($($text)*))) };
}

#[macro_export]
macro_rules! errln {
    ($($text:tt)*) => { $crate::system::console::err(format_args!("{}\n", format_args!($($text)*))) };
}

pub use errln;
pub use outln;

/// Set after the first error on standard output, other than a broken pipe.
static STDOUT_FAILED: AtomicBool = AtomicBool::new(false);

/// Writes to standard output. A write error, such as a full disk, is reported once on standard error.
pub fn out(text: Arguments<'_>) {
    write_out(&plain(&text.to_string()));
}

fn write_out(text: &str) {
    if let Err(error) = io::stdout().write_all(text.as_bytes())
        && error.kind() != ErrorKind::BrokenPipe
        && !STDOUT_FAILED.swap(true, Ordering::Relaxed)
    {
        errln!("gauntlet: standard output: {error}; the output is incomplete");
    }
}

pub fn err(text: Arguments<'_>) {
    // There is nowhere to report this error.
    let _ = io::stderr().write_all(plain(&text.to_string()).as_bytes());
}

/// A path as it is printed: relative to the working directory, if it is below it and then does not look like a flag.
pub fn short_path(path: &Path) -> &Path {
    let current = std::env::current_dir().unwrap_or_default();
    match path.strip_prefix(current) {
        Ok(inner) if inner.to_string_lossy().starts_with(|first| first != '-') => inner,
        _ => path,
    }
}

/// Formats an error with its causes, skipping any cause that the message already includes.
pub fn causes(error: &anyhow::Error) -> String {
    let mut message = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if message.is_empty() {
            message = cause;
        } else if !message.contains(&cause) {
            message = format!("{message}: {cause}");
        }
    }
    if let Some(problem) = checker::history::MachineProblem::in_own_error(&message) {
        let remedy = problem.describe("gauntlet");
        if !message.contains(&remedy) {
            message = format!("{message}; {remedy}");
        }
    }
    message
}

/// Writes to standard output, with colours if it is a terminal and `NO_COLOR` is not set.
pub fn out_painted(text: &Text<'_>) {
    let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
    let codes = io::stdout().is_terminal() && !unwanted && !dumb;
    write_out(&text.text(codes));
}

/// Escapes control characters and bidirectional formatting characters as JSON does, so JSON output stays valid and
/// keeps its meaning.
fn plain(text: &str) -> Cow<'_, str> {
    let needs_escape = |char: char| match char {
        '\n' | '\t' => false,
        '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => true,
        _ => char.is_control(),
    };
    if !text.contains(needs_escape) {
        return text.into();
    }
    let mut plain = String::with_capacity(text.len() + 16);
    for char in text.chars() {
        if needs_escape(char) {
            let _ = write!(plain, "\\u{:04x}", u32::from(char));
        } else {
            plain.push(char)
        }
    }
    plain.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_printed_once() {
        let cause = anyhow::anyhow!("no such file").context("x.toml: no such file");
        assert_eq!(
            causes(&cause.context("--known")),
            "--known: x.toml: no such file"
        );
    }

    #[test]
    fn control_characters_are_escaped_and_json_stays_valid() {
        let hostile = "a\u{1b}]52;c;eA==\u{7}b\u{9b}2J\r\u{202e}\u{7f}c\u{e9}";
        assert_eq!(
            plain(hostile),
            "a\\u001b]52;c;eA==\\u0007b\\u009b2J\\u000d\\u202e\\u007fc\u{e9}"
        );
        let json = serde_json::to_string(hostile).unwrap();
        let back: String = serde_json::from_str(&plain(&json)).unwrap();
        assert_eq!(back, hostile);
        assert!(matches!(plain("a\tb\n"), Cow::Borrowed(_)));
    }
}
