//! Prints without panicking on write errors, and escapes control characters in data.
//!
//! `println!` and `eprintln!` panic where nobody reads any more. After
//! `gauntlet run steady 2>&1 | head` the run would end in its middle, without a
//! verdict; here the rest is not shown, and the run goes on to its end.
//!
//! Much of the text comes from stores, their logs and other people's run
//! directories. A control character in it could move the cursor over what was
//! printed, or make the terminal type.

use std::borrow::Cow;
use std::fmt::{Arguments, Write as _};
use std::io::{self, ErrorKind, IsTerminal as _, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};

use reports::Text;

/// As `println!`.
macro_rules! outln {
    () => { $crate::console::out(format_args!("\n")) };
    ($($text:tt)*) => { $crate::console::out(format_args!("{}\n", format_args!($($text)*))) };
}

/// As `eprintln!`.
macro_rules! errln {
    ($($text:tt)*) => { $crate::console::err(format_args!("{}\n", format_args!($($text)*))) };
}

pub(crate) use {errln, outln};

/// Set once standard output could not be written to for another reason than that nobody reads it.
static LOST: AtomicBool = AtomicBool::new(false);

/// To standard output. What cannot be written there, on a full disk for example, is reported once on
/// standard error.
pub(crate) fn out(text: Arguments<'_>) {
    write_out(&plain(&text.to_string()));
}

fn write_out(text: &str) {
    if let Err(error) = io::stdout().write_all(text.as_bytes())
        && error.kind() != ErrorKind::BrokenPipe
        && !LOST.swap(true, Ordering::Relaxed)
    {
        errln!("gauntlet: standard output: {error}; not all is shown");
    }
}

pub(crate) fn err(text: Arguments<'_>) {
    // Nowhere is left to say that it failed.
    let _ = io::stderr().write_all(plain(&text.to_string()).as_bytes());
}

/// An error with its causes, each once: many say the next one in their own words.
pub(crate) fn causes(error: &anyhow::Error) -> String {
    let mut message = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if message.is_empty() {
            message = cause;
        } else if !message.contains(&cause) {
            message = format!("{message}: {cause}");
        }
    }
    message
}

/// To standard output, with colours on a terminal unless `NO_COLOR` is set.
pub(crate) fn out_painted(text: &Text<'_>) {
    let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
    let codes = io::stdout().is_terminal() && !unwanted && !dumb;
    write_out(&text.text(codes));
}

/// The text with its control characters, and those that turn the direction of writing, as JSON
/// escapes them: what was JSON before still is, and says the same.
fn plain(text: &str) -> Cow<'_, str> {
    let acts = |char: char| match char {
        '\n' | '\t' => false,
        '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => true,
        _ => char.is_control(),
    };
    if !text.contains(acts) {
        return text.into();
    }
    let mut plain = String::with_capacity(text.len() + 16);
    for char in text.chars() {
        match acts(char) {
            true => {
                let _ = write!(plain, "\\u{:04x}", u32::from(char));
            }
            false => plain.push(char),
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
    fn nothing_steers_the_terminal_and_json_stays_what_it_was() {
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
