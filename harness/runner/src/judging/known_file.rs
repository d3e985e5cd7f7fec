//! Keeps a run's entries of the user's `--known` file with that run, so that another machine judges the run alike.

use std::io::ErrorKind;
use std::path::Path;

use checker::history::Folder;
use checker::history::words::printable;
use checker::verdict::Judgement;
use reports::KNOWN_FILE;
use scenarios::bugs;

use crate::system::console::{causes, errln};
use crate::system::output;
use crate::system::usage::usage;

/// Stores only the entries that the verdict names, since a run may be published and the others may be private.
pub(super) fn write_known_file(dir: &Path, judgement: &Judgement) -> anyhow::Result<()> {
    if bugs::added_entries().is_empty() {
        return Ok(());
    }
    let names: Vec<_> = judgement.known.iter().map(|bug| &bug.issue).collect();
    let entries = bugs::added_entries_of(&names)?;
    let text =
        format!("# The entries of the --known file that this run's verdict names.\n{entries}");
    output::write_own(&dir.join(KNOWN_FILE), text.as_bytes())
}

/// Adds a run's entries to the known-bug list, in place of an earlier run's, unless the user has passed `--known`.
///
/// The run may be a stranger's, and its entries can excuse any violation, so this names them.
pub fn use_known_file(folder: Folder<'_>) -> anyhow::Result<()> {
    if bugs::users_file().is_some() {
        return Ok(());
    }
    let added = read(folder).and_then(|text| Ok(bugs::use_stored(KNOWN_FILE, &text)?));
    let names = added.map_err(|error| {
        let why = printable(&causes(&error));
        usage(format!(
            "cannot use the run's {KNOWN_FILE}: {why}; pass your own file as --known"
        ))
    })?;
    if !names.is_empty() {
        errln!(
            "The run's {KNOWN_FILE} adds known bugs: {}. To use others, pass --known.",
            printable(&reports::fit_list(&names, 80))
        );
    }
    Ok(())
}

/// Empty if the run has no such file.
fn read(folder: Folder<'_>) -> anyhow::Result<String> {
    // A link could lead to one of the user's files, which reruns would then copy.
    if let Folder::Dir(dir) = folder {
        let path = checker::history::in_either_form(dir, KNOWN_FILE);
        anyhow::ensure!(!path.is_symlink(), "it is a symbolic link");
    }
    match folder.read_text(KNOWN_FILE) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        text => Ok(text?),
    }
}
