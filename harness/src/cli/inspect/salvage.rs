//! `gauntlet inspect --salvage`.

use std::path::{Path, PathBuf};

use checker::history::words::{and, count, printable};
use checker::verdict::Exit;
use datadir::{Error, SalvageReport, Verification};
use inspect::salvage_member;
use reports::quoted;
use runner::system::output::{Output, OutputKind};
use runner::system::usage::usage;

use super::Args;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) fn main(args: &Args, to: &Path) -> anyhow::Result<Conclusion> {
    let output = Output::create(to, OutputKind::Snapshot, &args.files)?;
    let report = salvage(args, &output, to)?;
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
        "{name} has {revisions} of {keys}, and is at revision {revision}.{from_wal}"
    )];
    if report.is_complete() {
        lines.extend(verified(report.verification).lines().map(str::to_owned));
    } else {
        lines.push("It may be incomplete or wrong. Lost or doubtful:".into());
        lines.extend(report.problems.iter().map(|problem| format!("  {problem}")));
        lines.push("Keep the original files, and prefer a healthy member or backup. Otherwise check your keys after the restore.".into());
    }
    if report.has_peers {
        lines.push("Other members of its cluster may have later writes.".into());
    }
    lines.push(format!(
        "Restore it: etcdutl snapshot restore {} --data-dir NEW",
        quoted(&name)
    ));
    lines.push("For Kubernetes, add --bump-revision 1000000000 --mark-compacted, so that watchers list again.".into());
    if report.has_alarm {
        lines.push("The restored cluster inherits an alarm: remove its cause, and run `etcdctl alarm disarm`.".into());
    }
    for line in lines {
        messages.line(printable(&line));
    }
    let exit = if report.is_complete() {
        Exit::Holds
    } else {
        Exit::Violated
    };
    let conclusion = Conclusion::new(exit, Coverage::some(1, "database(s)"));
    Ok(conclusion
        .and(Coverage::any(report.revisions, "revision(s)"))
        .json(messages.is_stderr()))
}

fn salvage(args: &Args, output: &Output, to: &Path) -> anyhow::Result<SalvageReport> {
    let files = args.find_files()?;
    let ([source], [] | [_]) = (files.members.as_slice(), args.wal_dir.as_slice()) else {
        let names = files
            .members
            .iter()
            .take(5)
            .map(|member| member.shown.display().to_string());
        return Err(usage(format!(
            "--salvage takes the files of one member, with at most one --wal-dir: pass one of {}",
            and(names)
        )));
    };
    let wal_dir = args.wal_dir.first().map(PathBuf::as_path);
    let mut report = match salvage_member(&source.path, wal_dir, output.file().try_clone()?) {
        Ok(report) => report,
        Err(Error::Io { source, .. }) => {
            let cause = files.with_shown_paths(&source.to_string());
            anyhow::bail!("cannot write {}: {cause}", to.display())
        }
        Err(error) => return Err(usage(files.with_shown_paths(&error.to_string()))),
    };
    report.problems.extend_from_slice(&files.unreadable);
    for problem in &mut report.problems {
        *problem = files.with_shown_paths(problem);
    }
    Ok(report)
}

/// What a salvage without problems has verified, and what it has not.
fn verified(verification: Verification) -> &'static str {
    match verification {
        Verification::SnapshotChecksum => {
            "Nothing is missing from the snapshot: its checksum and all its pages are intact."
        }
        Verification::WalReplay => {
            "No loss was found in this member: its keys, values, leases, users and roles match a replay of its whole WAL.\n\
             Not verified, because bbolt has no checksums for data: password hashes, lease TTLs and alarms."
        }
        Verification::None => {
            "No loss was found in this member: its pages are well-formed, no revision since the last compaction is missing, and its WAL is intact.\n\
             Not verified, because bbolt has no checksums for data: keys and values, users, passwords, roles, leases and alarms."
        }
    }
}
