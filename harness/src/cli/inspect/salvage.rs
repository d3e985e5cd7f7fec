//! `gauntlet inspect --salvage`.

use std::path::Path;

use checker::history::words::{count, printable};
use checker::verdict::Exit;
use datadir::{Error, SalvageReport, Verification};
use inspect::{Files, describe_restore, salvage_member, salvage_source};

use runner::system::output::{Output, OutputKind};
use runner::system::usage::usage;

use super::Args;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) fn main(args: &Args, to: &Path) -> anyhow::Result<Conclusion> {
    let output = Output::create(to, OutputKind::Snapshot, &args.files)?;
    let files = args.find_files()?;
    let (report, source) = salvage(args, &files, &output, to)?;
    let messages = output.messages();
    output.commit()?;

    let name = to.display().to_string();
    let from_wal = match report.wal_writes {
        0 => String::new(),
        writes => format!(
            " It includes {} from the WAL.",
            count(writes as usize, "write")
        ),
    };
    let (keys, revision) = (count(report.keys, "key"), report.revision);
    let revisions = count(report.revisions as usize, "revision");
    let mut lines = vec![format!(
        "{name} has {revisions} of {keys} from {source}, and is at revision {revision}.{from_wal}"
    )];
    lines.extend(describe_result(&report));
    lines.push(describe_restore(&files, &args.options(), to));
    if report.has_alarm {
        lines.push("The restored cluster inherits an alarm: remove its cause, and run `etcdctl alarm disarm`.".into());
    }
    for line in lines {
        messages.line(printable(&line));
    }
    let exit = if report.is_complete() {
        Exit::Holds
    } else if report.problems.is_empty() {
        Exit::Inconclusive
    } else {
        Exit::Violated
    };
    let conclusion = Conclusion::new(exit, Coverage::some(1, "database(s)"));
    Ok(conclusion
        .and(Coverage::any(report.revisions, "revision(s)"))
        .json(messages.is_stderr()))
}

/// Returns the report, and the path of the input that was salvaged.
fn salvage(
    args: &Args,
    files: &Files,
    output: &Output,
    to: &Path,
) -> anyhow::Result<(SalvageReport, String)> {
    let source = salvage_source(files).map(|source| source.shown.display().to_string());
    match salvage_member(files, &args.options(), output.file().try_clone()?) {
        Ok(report) => Ok((report, source.unwrap_or_default())),
        Err(Error::Io { source, .. }) => {
            let cause = files.with_shown_paths(&source.to_string());
            anyhow::bail!("cannot write {}: {cause}", to.display())
        }
        Err(error) => Err(usage(files.with_shown_paths(&error.to_string()))),
    }
}

/// States what is proven, what is lost and what could not be verified.
fn describe_result(report: &SalvageReport) -> Vec<String> {
    let indented = |text: &String| format!("  {text}");
    let mut lines = Vec::new();
    if report.problems.is_empty() {
        lines.push(if report.is_complete() {
            "Nothing is missing.".into()
        } else {
            "No loss was found, but these files cannot rule one out.".into()
        });
        lines.extend(match &report.verification {
            Verification::None => None,
            Verification::SnapshotChecksum => {
                Some("Verified: the backup's checksum, so the data is as it was saved.".into())
            }
            Verification::WalReplay => {
                Some("Verified: the data matches a replay of the whole WAL.".into())
            }
            Verification::Reference(name) => Some(format!("Verified: the data matches {name}.")),
        });
    } else {
        lines.push("It may be incomplete or wrong. Lost or doubtful:".into());
        lines.extend(report.problems.iter().map(indented));
    }
    if report.is_complete() {
        lines.push("No file can show: damage from before a backup was saved or a member received the leader's database, a WAL whose end was zeroed, or a changed lease TTL of up to 75 s.".into());
    }
    if !report.unverified.is_empty() {
        lines.push("Not verified:".into());
        lines.extend(report.unverified.iter().map(indented));
    }
    if !report.problems.is_empty() {
        lines.push("Keep the original files, and prefer a healthy member or backup. Otherwise check your keys after the restore.".into());
    }
    lines
}
