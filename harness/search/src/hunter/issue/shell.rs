//! Quotes a plan's text for bash, and selects the shell functions that a script uses.

use std::collections::BTreeSet;

use reports::quoted;

const FUNCTIONS: &str = include_str!("functions.sh");

/// Quotes text as one word of printable ASCII, which can end neither a command nor a page's code block.
pub(super) fn word(text: &str) -> String {
    if text
        .bytes()
        .all(|byte| matches!(byte, b' '..=b'~') && byte != b'`')
    {
        return quoted(text);
    }
    let escaped = String::from_iter(text.bytes().map(|byte| format!("\\x{byte:02x}")));
    format!("$'{escaped}'")
}

pub(super) fn words<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> String {
    Vec::from_iter(texts.into_iter().map(|text| word(text.as_ref()))).join(" ")
}

/// A user's name, if it needs quoting neither in bash nor in JSON.
pub(super) fn user_name(name: &str) -> Option<&str> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (!name.is_empty() && name.bytes().all(is_plain)).then_some(name)
}

/// The number in a member's name.
pub(super) fn member_number(name: &str) -> Option<u8> {
    name.strip_prefix('m')?
        .parse()
        .ok()
        .filter(|number| *number > 0)
}

pub(super) fn seconds(micros: u64) -> String {
    (micros.div_ceil(1_000) as f64 / 1e3).to_string()
}

fn code_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.starts_with('#'))
}

fn identifiers(text: &str) -> impl Iterator<Item = &str> {
    code_lines(text).flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'))
}

/// The definitions of the functions that these commands use, directly or indirectly.
pub(super) fn functions_for(commands: &str) -> String {
    let functions = Vec::from_iter(
        FUNCTIONS
            .trim_end()
            .split("\n\n")
            .filter_map(|text| Some((code_lines(text).next()?.split_once("()")?.0, text))),
    );
    let mut used = BTreeSet::new();
    let mut pending = Vec::from_iter(identifiers(commands));
    while let Some(identifier) = pending.pop() {
        if let Some(index) = functions.iter().position(|(name, _)| *name == identifier)
            && used.insert(index)
        {
            pending.extend(identifiers(functions[index].1));
        }
    }
    Vec::from_iter(used.into_iter().map(|index| functions[index].1)).join("\n")
}
