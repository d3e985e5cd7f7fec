//! Completes a diagnosis for display, and describes single WAL entries.

use checker::history::words::and;
use datadir::{Database, Error, Wal};
use reports::inspection::{Inspection, Member, Usage, Verdict, Wrong};

use crate::diagnosis::{Options, diagnose, is_wal_dir};
use crate::files::Files;
use crate::salvage::wal_dir_of;
use crate::usage;
use crate::values::describe_entry_with;

/// Diagnoses the members, and adds a breakdown of database space and the list of skipped files. If `keep` names an
/// input, the repair starts from its data, even if another input has more.
pub fn inspect_files(
    files: &Files,
    options: &Options,
    keep: Option<&str>,
) -> Result<Inspection, Error> {
    let mut found = diagnose(&files.members, options, keep)?;
    found.usage = measure(files, &found.members);
    found.skipped = files.skipped();
    found.missing.extend_from_slice(&files.unreadable);
    if found.verdict == Verdict::Same && !files.unreadable.is_empty() {
        found.verdict = Verdict::Unknown;
    }
    for text in messages(&mut found) {
        *text = files.with_shown_paths(text);
    }
    Ok(found)
}

/// Measures the database space of the most up-to-date readable member, preferring one with the right data.
fn measure(files: &Files, members: &[Member]) -> Option<Usage> {
    // The report has no row for a WAL directory.
    let databases = files
        .members
        .iter()
        .filter(|given| !is_wal_dir(&given.path));
    let mut candidates = Vec::from_iter(databases.zip(members));
    candidates
        .sort_by_key(|(_, member)| (member.wrong.is_some(), std::cmp::Reverse(member.revision)));
    candidates.into_iter().find_map(|(given, member)| {
        let database = Database::find(&given.path).ok()?;
        usage::of_database(&database, member).ok()
    })
}

/// Every text of the report that can contain a path.
fn messages(found: &mut Inspection) -> Vec<&mut String> {
    let mut texts = Vec::from_iter(
        found
            .missing
            .iter_mut()
            .chain(&mut found.coverage.unchecked),
    );
    for member in &mut found.members {
        texts.extend(member.notes.iter_mut().chain(&mut member.files));
        texts.extend(member.findings.iter_mut().map(|finding| &mut finding.text));
        if let Some(Wrong::Damaged { why } | Wrong::Stuck { why }) = &mut member.wrong {
            texts.push(why);
        }
    }
    for step in found.advice.iter_mut().flat_map(|advice| &mut advice.steps) {
        texts.push(&mut step.text);
        texts.extend(&mut step.command);
    }
    texts
}

/// Describes a WAL entry, using the first WAL that has it. Secrets are hidden even with `shows_values`.
/// Fails if no WAL has it.
pub fn describe_wal_entry(
    files: &Files,
    options: &Options,
    index: u64,
    shows_values: bool,
) -> Result<String, Error> {
    let own = files
        .members
        .iter()
        .map(|given| wal_dir_of(&given.path).unwrap_or(given.path.clone()));
    let mut ranges = Vec::new();
    for dir in own.chain(options.wal_dirs.iter().cloned()) {
        let Ok(wal) = Wal::open(&dir) else { continue };
        if let Some(entry) = wal.entry(index)? {
            let text = describe_entry_with(&entry, shows_values);
            let text = text.unwrap_or_else(|| "not a v3 request".into());
            return Ok(format!("entry {index}: {text}"));
        }
        ranges.push(format!("{} to {}", wal.first(), wal.last()));
    }
    let why = if ranges.is_empty() {
        "the input has no readable WAL".into()
    } else {
        format!("no WAL has this entry; they have entries {}", and(ranges))
    };
    let path = format!("--entry {index}").into();
    Err(Error::NotEtcd { path, why })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::FileExt as _;

    use reports::inspection::View;

    use super::*;

    /// The path of a test data directory that etcd 3.6.17 wrote under kube-apiserver 1.34.3. Its Secrets have a made-up
    /// password.
    const STORE: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/testdata/kube-apiserver.tar.gz"
    );
    /// The objects that the API server listed, by kind.
    const COUNTS: &str = include_str!("../testdata/kube-apiserver-counts.txt");

    #[test]
    fn a_kubernetes_store_is_counted_as_its_api_server_does_and_keeps_its_secrets() {
        let files = Files::find(&[STORE.into(), STORE.into()]).unwrap();
        let database = files.members[1].path.join("member/snap/db");
        let bytes = fs::read(&database).unwrap();
        let file = fs::File::options().write(true).open(database).unwrap();
        let windows = bytes[..1 << 20].windows(9).enumerate();
        for (offset, _) in windows.filter(|(_, part)| *part == b"swordfish") {
            file.write_all_at(b"X", offset as u64 + 8).unwrap();
        }
        let options = Options::default();
        let found = inspect_files(&files, &options, None).unwrap();

        let rows = found.usage.as_ref().unwrap().kinds.iter();
        let mut counts = Vec::from_iter(
            rows.filter_map(|row| Some(format!("{} {}", row.kind.as_ref()?, row.keys))),
        );
        counts.sort();
        assert_eq!(counts, Vec::from_iter(COUNTS.lines()));

        let view = View {
            all_keys: true,
            values: true,
        };
        let entry = found.since.as_ref().unwrap().entry.unwrap();
        for output in [
            found.text(view),
            found.html(view),
            serde_json::to_string(&found).unwrap(),
            describe_wal_entry(&files, &options, entry, true).unwrap(),
        ] {
            assert!(
                output.contains("shop/db0") && !output.contains("swordf"),
                "{output}"
            );
            assert!(!output.contains("gauntlet-unpacked"), "{output}");
        }
    }
}
