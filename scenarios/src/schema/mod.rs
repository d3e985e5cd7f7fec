//! The JSON Schemas of the files that users write. A test generates them from the parsers and the manual.
//!
//! In a `[[step]]`, taplo offers the fields of all actions, each with the actions that take it. taplo 0.10 cannot
//! complete within `[[step.steps]]`.

#[cfg(test)]
mod tests;

pub const SCENARIO: &str = include_str!("../../schema/scenario.json");
/// The schema of `cmd-file:` store files.
pub const STORE: &str = include_str!("../../schema/store.json");
/// The schema of the files that `--known` reads.
pub const KNOWN: &str = include_str!("../../schema/known.json");
