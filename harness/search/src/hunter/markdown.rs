//! Keeps untrusted text, such as keys and log lines, from becoming markup in an issue page.

use checker::history::words::{and, printable};

const BLOCK_LINES_MAX: usize = 60;
const CODE_CHARS_MAX: usize = 400;
const LISTED_MAX: usize = 8;

/// Formats the first lines of a text as a code block.
pub(crate) fn text_block(lines: &[String]) -> String {
    let lines = lines
        .iter()
        .take(BLOCK_LINES_MAX)
        .map(|line| line.replace("```", "'''") + "\n");
    format!("```text\n{}```", String::from_iter(lines))
}

/// Formats a text as inline code. A long one is cut short.
pub fn code(text: &str) -> String {
    let start: String = text.chars().take(CODE_CHARS_MAX).collect();
    let ending = if start.len() < text.len() { "…" } else { "" };
    match printable(&start).replace('`', r"\x60").as_str() {
        // Two backticks would open a span instead.
        "" => "` `".into(),
        start => format!("`{start}{ending}`"),
    }
}

/// Lists the first texts as inline code, and counts the others.
pub(crate) fn code_list(texts: &[impl AsRef<str>]) -> String {
    let listed = texts
        .iter()
        .take(LISTED_MAX)
        .map(|text| code(text.as_ref()));
    let more = (texts.len() > LISTED_MAX).then(|| format!("{} more", texts.len() - LISTED_MAX));
    and(listed.chain(more))
}

/// Like [`sentence`], for text with the names of known bugs. Their issue numbers remain links.
pub(crate) fn bug_names(text: &str) -> String {
    let format_word = |word: &str| match word.trim_end_matches(',').strip_prefix('#') {
        Some(number) if number.parse::<u32>().is_ok() => word.to_owned(),
        _ => sentence(word),
    };
    let words: Vec<_> = text.split(' ').map(format_word).collect();
    words.join(" ")
}

/// Formats each word of a sentence as code unless it is a plain word or a number. A backslash would not stop GitHub from
/// linking an `@name`, a `#1` or a URL.
pub(crate) fn sentence(text: &str) -> String {
    let format_word = |word: &str| {
        let core = word.trim_end_matches([',', ':', ';', '.']);
        let is_word = core
            .chars()
            .all(|char| char.is_alphanumeric() || "'-\"()".contains(char));
        if is_word || core.parse::<f64>().is_ok() {
            word.to_owned()
        } else {
            code(core.trim_matches('`')) + &word[core.len()..]
        }
    };
    let words: Vec<_> = text.split(' ').map(format_word).collect();
    words.join(" ")
}

/// Escapes control characters. With a NUL byte, tools treat the page as binary.
pub(crate) fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() && !matches!(character, '\n' | '\t') {
            escaped.extend(character.escape_debug());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_words_and_numbers_stay_outside_code() {
        for (text, expected) in [
            ("m1's put at 0.66 s (twice)", "m1's put at 0.66 s (twice)"),
            (
                "deleted <tenant>/__meta__/, too",
                "deleted `<tenant>/__meta__/`, too",
            ),
            ("in mvcc.(*store).Read", "in `mvcc.(*store).Read`"),
            ("@a #1 www.a.io [b](c)", "`@a` `#1` `www.a.io` `[b](c)`"),
            ("wrong `more`: a`<b>", r"wrong `more`: `a\x60<b>`"),
            ("a\n# b", r"`a\n#` b"),
        ] {
            assert_eq!(sentence(text), expected);
        }
    }
}
