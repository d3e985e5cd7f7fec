//! `gauntlet inspect`.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use checker::verdict::Exit;
use clap::Args as ClapArgs;
use inspect::{entry, inspect, inspect_running};
use reports::inspection::{Inspection, Verdict};
use runner::campaign::runtime;
use runner::system::console::outln;
use runner::system::output::{Messages, Output, OutputKind};
use runner::system::usage::usage;
use semver::Version;

use crate::cli::conclusion::{Conclusion, Coverage};
use crate::cli::connection::{self, ConnectionArgs};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet inspect m1/data m2/data m3/data
  gauntlet inspect /var/lib/etcd
  gauntlet inspect backup.db --keys
  gauntlet inspect m1 m2 m3 --release 3.5.1 --html cluster.html
  gauntlet inspect --endpoints https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379 \
    --cacert ca.crt --cert client.crt --key client.key

Accepts data directories, database files and snapshots, and never writes to them. Copy them first anyway: starting a
member on its data destroys the evidence. Running members only receive read requests.

Exit codes: 0 identical and intact, 1 members differ or one is damaged, 2 inconclusive, 64 not etcd's files.";

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// Data directories, databases or snapshots of one cluster's members.
    #[arg(conflicts_with_all = connection::FLAGS)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    connection: ConnectionArgs,
    /// The etcd release that the members ran, if known.
    #[arg(long, value_name = "VERSION")]
    release: Option<Version>,
    /// List every key that differs.
    #[arg(long)]
    keys: bool,
    /// Print the WAL entry with this Raft index.
    #[arg(long, value_name = "N")]
    entry: Option<u64>,
    /// Write what can still be read of one database to this new file, as a snapshot for `etcdutl snapshot restore`.
    /// Exits with 1 if anything is lost or doubtful.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["entry", "json", "html"])]
    salvage: Option<PathBuf>,
    /// Print everything as one JSON object.
    #[arg(long)]
    json: bool,
    /// Also write an HTML page to this file. It shows keys and values, so only its owner can read it.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    let wrong = |error: datadir::Error| usage(error.to_string());
    if let Some(index) = args.entry {
        let text = entry(&args.files, index).map_err(wrong)?;
        outln!("{text}");
        return Ok(Conclusion::DONE);
    }
    if let Some(to) = &args.salvage {
        return salvage(args, to);
    }
    let create = |path| Output::create(path, OutputKind::InspectionPage, &args.files);
    let page = args.html.as_deref().map(create).transpose()?;
    let messages = page.as_ref().map_or(Messages::Stdout, Output::messages);
    let mut found = if args.files.is_empty() {
        let options = args.connection.options()?;
        let options = options.ok_or_else(|| usage("pass members' files, or --endpoints"))?;
        let found = runtime()?.block_on(inspect_running(&options));
        found.map_err(|error| usage(format!("{error:#}")))?
    } else {
        inspect(&args.files, args.release.as_ref(), args.json).map_err(wrong)?
    };
    found.build = runner::BUILD.into();
    if let Some(page) = page {
        page.write(found.html().as_bytes())?;
    }
    if args.json {
        messages.line(serde_json::to_string(&found)?);
    } else {
        messages.line(found.text(args.keys).trim_end());
    }
    let exit = match found.verdict {
        Verdict::Same => Exit::Holds,
        Verdict::Differ | Verdict::Damaged => Exit::Violated,
        Verdict::Unknown => Exit::Inconclusive,
    };
    let members = Coverage::some(found.members.len(), "member(s)");
    Ok(Conclusion::new(exit, members).json(args.json || messages.is_stderr()))
}

fn salvage(args: &Args, to: &Path) -> anyhow::Result<Conclusion> {
    let [source] = args.files.as_slice() else {
        return Err(usage("--salvage takes the files of one member"));
    };
    let output = Output::create(to, OutputKind::Snapshot, &args.files)?;
    let database = datadir::Database::find(source).map_err(|error| usage(error.to_string()))?;
    let salvaged = output
        .file()
        .try_clone()
        .and_then(|file| datadir::salvage_into(&database, file))
        .with_context(|| format!("cannot write {}", to.display()))?;

    let mut problems = datadir::left_in_wal(&database);
    problems.extend(salvaged.damaged.iter().map(ToString::to_string));
    if let unlisted @ 1.. = salvaged.damages - salvaged.damaged.len() as u64 {
        problems.push(format!("Further damaged places: {unlisted}."));
    }
    let inspection = inspect(std::slice::from_ref(source), args.release.as_ref(), false);
    let is_replayed = inspection.as_ref().is_ok_and(|found| found.replayed > 0);
    problems.extend(inspection_problems(inspection));

    let messages = output.messages();
    output.commit()?;
    let name = to.display().to_string();
    messages.line(format_args!(
        "{name} has {} revisions of keys.",
        salvaged.revisions
    ));
    let restore = format!(
        "etcdutl snapshot restore {} --data-dir NEW",
        reports::quoted(&name)
    );
    if problems.is_empty() {
        if database.checksum.is_some() {
            messages.line(
                "Nothing is missing from the snapshot: its checksum and all its pages are intact.",
            );
        } else {
            messages.line(verified_of_member(is_replayed));
        }
        messages.line(format_args!("Restore it: {restore}"));
        let revisions = Coverage::any(salvaged.revisions, "revision(s)");
        let database = Coverage::some(1, "database(s)");
        return Ok(Conclusion::new(Exit::Holds, database)
            .and(revisions)
            .json(messages.is_stderr()));
    }
    messages.line("It may be incomplete or wrong. Lost or doubtful:");
    for problem in &problems {
        messages.line(format_args!("  {problem}"));
    }
    messages.line(format_args!(
        "Keep the original files, and prefer a healthy member or backup. Otherwise restore it and check your keys: {restore}"
    ));
    Ok(Conclusion::failure(Exit::Violated))
}

/// What a salvage without problems has verified of a data directory, and what it has not.
fn verified_of_member(is_replayed: bool) -> String {
    let (replay, keys) = if is_replayed {
        (
            " The current keys and values match a replay of the WAL.",
            "values of older revisions",
        )
    } else {
        ("", "keys and values (the WAL cannot be replayed)")
    };
    format!(
        "No loss was found in this member: its pages are well-formed, no revision since the last compaction is \
         missing, and its WAL has no later writes.{replay}\n\
         Not verified, because bbolt has no checksums for data: {keys}, users, passwords, roles, leases and alarms.\n\
         Other members of its cluster may have later writes."
    )
}

/// Why a plain `inspect` of one member would not exit with 0.
fn inspection_problems(inspection: Result<Inspection, datadir::Error>) -> Vec<String> {
    let problems = match inspection {
        Ok(found) if found.verdict == Verdict::Same => return Vec::new(),
        Ok(found) => {
            let mut problems = [found.findings(), found.missing.clone()].concat();
            if problems.is_empty() {
                problems.push(found.sentence());
            }
            problems
        }
        Err(error) => vec![error.to_string()],
    };
    Vec::from_iter(
        problems
            .iter()
            .map(|problem| format!("`gauntlet inspect` reports: {problem}")),
    )
}
