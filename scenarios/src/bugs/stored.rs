//! The entries of a `--known` file, as a run directory stores them. Without a file of the user's, they extend the known-bug
//! list while that run is checked or repeated.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use super::{ACCEPTED_BUG, Bug, add_entries, built_in, find, worst_first};
use crate::error::Error;

static USERS_ENTRIES: OnceLock<String> = OnceLock::new();

struct StoredList {
    entries: String,
    /// The built-in bugs and those of `entries`.
    bugs: Vec<Bug>,
}

/// The list is leaked, since callers keep references to its bugs.
fn current() -> MutexGuard<'static, Option<&'static StoredList>> {
    static CURRENT: Mutex<Option<&'static StoredList>> = Mutex::new(None);
    CURRENT.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn list() -> Option<&'static [Bug]> {
    current().map(|list| list.bugs.as_slice())
}

/// Drops the file's comments, since a run may be published.
pub(super) fn note_users_text(text: &str) {
    if let Ok(table) = text.parse::<toml::Table>() {
        USERS_ENTRIES.get_or_init(|| table.to_string());
    }
}

/// The entries that this process has added to the built-in list, as the text of a `--known` file. It may be empty.
pub fn added_entries() -> &'static str {
    let stored = || current().map(|list| &list.entries);
    USERS_ENTRIES
        .get()
        .or_else(stored)
        .map_or("", String::as_str)
}

/// Like [`added_entries`], but only the `[[bug]]` and `[[accept]]` tables of the bugs with these names.
pub fn added_entries_of(names: &[&String]) -> Result<String, toml::de::Error> {
    let is_named = |entry: &toml::Value| {
        let text = |key| entry.get(key).and_then(toml::Value::as_str);
        let id = text("id").or_else(|| text("difference")?.strip_prefix(ACCEPTED_BUG));
        id.and_then(find)
            .is_some_and(|bug| names.contains(&&bug.name()))
    };
    let mut table: toml::Table = added_entries().parse()?;
    table.retain(|_, entries| {
        entries.as_array_mut().is_some_and(|entries| {
            entries.retain(is_named);
            !entries.is_empty()
        })
    });
    Ok(table.to_string())
}

/// Replaces the entries of an earlier stored run with those in `text`, which may be empty. `file` is its name in errors.
/// Returns the names of the bugs that the list has gained. Does nothing if the user has passed a file.
pub fn use_stored(file: &str, text: &str) -> Result<Vec<String>, Error> {
    if USERS_ENTRIES.get().is_some() || text == added_entries() {
        return Ok(Vec::new());
    }
    let mut bugs = built_in();
    add_entries(&mut bugs, file, text, &[])?;
    let added = bugs.iter().filter(|bug| bug.is_users);
    let names = added.map(Bug::name).collect();
    *current() = Some(Box::leak(Box::new(StoredList {
        entries: text.to_owned(),
        bugs: worst_first(bugs),
    })));
    Ok(names)
}
