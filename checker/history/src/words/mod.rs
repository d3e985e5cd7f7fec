//! Formats requests and responses, one line each.
//!
//! Keys and values come from the store under test. Control characters are escaped, so that a value cannot move a
//! terminal's cursor, and long values are truncated with a note of the omitted length.

mod answers;
mod requests;
mod time;

pub use answers::answer;
pub use requests::compare;
pub use requests::request;
pub use time::{moment, moment_to, timestamp};

use crate::Bytes;

/// Longest piece of a value or log line that a sentence quotes, in characters.
const QUOTE_CHARS_MAX: usize = 60;

/// Length limits for formatted keys, values and lists.
#[derive(Clone, Copy, Debug)]
pub struct Detail {
    /// The maximum number of characters shown of a key or value.
    pub value_chars: usize,
    pub items: usize,
    /// The maximum number of characters of the whole line.
    pub text_chars: usize,
}

impl Detail {
    pub const SHORT: Self = Self {
        value_chars: 32,
        items: 3,
        text_chars: 220,
    };

    pub fn key(self, bytes: &Bytes) -> String {
        self.cut(&bytes.to_string())
    }

    pub fn value(self, bytes: &Bytes) -> String {
        format!("\"{}\"", self.cut(&bytes.to_string()))
    }

    fn cut(self, text: &str) -> String {
        let plain = printable(text);
        let length = plain.chars().count();
        if length <= self.value_chars {
            return plain;
        }
        let head: String = plain.chars().take(self.value_chars).collect();
        format!("{head}…(+{})", length - self.value_chars)
    }

    /// Formats a truncated list, such as `a, b, … (+3)`.
    pub(super) fn list<T>(
        self,
        items: &[T],
        separator: &str,
        word: impl Fn(&T) -> String,
    ) -> String {
        let words: Vec<_> = items.iter().take(self.items).map(word).collect();
        let mut text = words.join(separator);
        if items.len() > self.items {
            text.push_str(&format!("{separator}… (+{})", items.len() - self.items));
        }
        text
    }

    /// Escapes and truncates a finished line, any part of which may come from the store.
    fn whole(self, text: &str) -> String {
        let text = printable(text);
        let length = text.chars().count();
        if length <= self.text_chars {
            return text;
        }
        let head: String = text.chars().take(self.text_chars).collect();
        format!("{head}… (+{} characters)", length - self.text_chars)
    }
}

/// Escapes invisible characters: control characters and bidirectional formatting marks.
pub fn printable(text: &str) -> String {
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return text.to_owned();
    }
    let mut plain = String::with_capacity(text.len());
    for char in text.chars() {
        let hidden = char.is_control()
            || matches!(char, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}');
        if hidden {
            plain.extend(char.escape_default());
        } else {
            plain.push(char);
        }
    }
    plain
}

/// Formats a duration in milliseconds.
pub fn ms(at: u64) -> String {
    format!("{}.{} ms", at / 1_000_000, at / 100_000 % 10)
}

/// Joins names as in English: `m1`, `m1 and m2`, `m1, m2 and m3`.
pub fn and<S: AsRef<str>>(names: impl IntoIterator<Item = S>) -> String {
    let mut names: Vec<_> = names.into_iter().collect();
    let Some(last) = names.pop() else {
        return "none".to_owned();
    };
    let head: Vec<_> = names.iter().map(AsRef::as_ref).collect();
    if head.is_empty() {
        last.as_ref().to_owned()
    } else {
        format!("{} and {}", head.join(", "), last.as_ref())
    }
}

pub fn verb<'a>(count: usize, one: &'a str, many: &'a str) -> &'a str {
    if count == 1 { one } else { many }
}

/// Formats a count with its noun: `1 key`, `2 keys`.
pub fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

pub fn quote(text: &str) -> String {
    quote_start(text, QUOTE_CHARS_MAX)
}

/// Quotes at most `chars_max` characters of a text, and states the size of a longer one.
pub fn quote_start(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{:?}… ({} bytes)", &text[..end], text.len()),
        None => format!("{text:?}"),
    }
}

/// Describes a member's compact revision, which etcd reports as -1 before the first compaction.
pub fn compaction(revision: i64) -> String {
    match revision {
        ..=0 => "not compacted".into(),
        _ => format!("compacted up to revision {revision}"),
    }
}

/// A key range as people write it: `k`, `k/*`, `[a, b)`, `[a, ∞)`.
pub fn range(key: &Bytes, end: &Bytes, detail: Detail) -> String {
    if end.is_empty() {
        detail.key(key)
    } else if end.as_slice() == [0] {
        if key.as_slice() == [0] || key.is_empty() {
            "every key".into()
        } else {
            format!("[{}, ∞)", detail.key(key))
        }
    } else if *end == key.prefix_end() {
        format!("{}*", detail.key(key))
    } else {
        format!("[{}, {})", detail.key(key), detail.key(end))
    }
}

/// A clock's difference from the machine's, such as `-1h 30m`.
pub fn clock_offset(offset_ms: i64) -> String {
    let sign = if offset_ms < 0 { '-' } else { '+' };
    let text =
        humantime::format_duration(std::time::Duration::from_millis(offset_ms.unsigned_abs()))
            .to_string();
    let largest_units: Vec<_> = text.split(' ').take(2).collect();
    format!("{sign}{}", largest_units.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_times_read_as_sentences() {
        assert_eq!(and(["m1", "m2", "m3"]), "m1, m2 and m3");
        assert_eq!(and(["m1"]), "m1");
        assert_eq!(ms(1_234_567_890), "1234.5 ms");
        assert_eq!(count(1, "key"), "1 key");
        assert_eq!(count(0, "key"), "0 keys");
        assert!(quote(&"x".repeat(500)).ends_with("… (500 bytes)"));
    }

    #[test]
    fn control_characters_in_values_are_escaped() {
        let hostile = Bytes::from("a\u{1b}[2Jb\n\u{202e}c");
        assert_eq!(
            Detail::SHORT.value(&hostile),
            "\"a\\u{1b}[2Jb\\n\\u{202e}c\""
        );
    }

    #[test]
    fn truncated_values_show_the_number_of_omitted_bytes() {
        let long = Bytes::from("x".repeat(40));
        assert_eq!(Detail::SHORT.key(&long), format!("{}…(+8)", "x".repeat(32)));
    }

    #[test]
    fn key_ranges_are_formatted_readably() {
        let range = |key: &[u8], end: &[u8]| {
            super::range(&Bytes::from(key), &Bytes::from(end), Detail::SHORT)
        };
        assert_eq!(range(b"k/1", b""), "k/1");
        assert_eq!(range(b"k/", b"k0"), "k/*");
        assert_eq!(range(b"a", b"c"), "[a, c)");
        assert_eq!(range(b"\0", b"\0"), "every key");
    }
}
