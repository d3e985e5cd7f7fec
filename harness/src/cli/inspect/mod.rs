//! `gauntlet inspect`.

mod salvage;

use std::path::{Path, PathBuf};

use checker::verdict::Exit;
use inspect::{Files, Options, describe_wal_entry, inspect_files, inspect_running};
use reports::inspection::{InputKind, Inspection, Verdict, View};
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
  gauntlet inspect backups/
  ssh node tar czf - /var/lib/etcd | gauntlet inspect -
  gauntlet inspect m1 m2 m3 --release 3.5.1 --html cluster.html
  gauntlet inspect m1 m2 m3 --salvage saved.db
  gauntlet inspect --endpoints https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379 \\
    --cacert ca.crt --cert client.crt --key client.key

Accepts data directories, database files and snapshots, also in .tar, .zip, .gz, .xz and .zst files, and never \
writes to them. Copy them first anyway: starting a member on its data destroys the evidence. Running members \
only receive read requests.

Exit codes: 0 no problem found, 1 members differ, or one will not start or take writes, 2 inconclusive, 64 not \
etcd's files.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Data directories, databases, snapshots, or directories and archives that contain them; - reads standard input.
    #[arg(conflicts_with_all = connection::FLAGS)]
    files: Vec<PathBuf>,
    /// WAL directory of a member that ran with --wal-dir. Repeat it for several members, in their order.
    #[arg(long, value_name = "DIR", requires = "files")]
    wal_dir: Vec<PathBuf>,
    /// The etcd release that the members ran, or that will be started on their files.
    #[arg(long, value_name = "VERSION", value_parser = release, requires = "files")]
    release: Option<Version>,
    /// List every key that differs, and every kind and namespace.
    #[arg(long)]
    keys: bool,
    /// Show values where they differ. Kubernetes Secrets are never shown.
    #[arg(long)]
    values: bool,
    /// Print the WAL entry with this Raft index.
    #[arg(long, value_name = "N", requires = "files")]
    entry: Option<u64>,
    /// Recover the first member's database and WAL into this new file, as a snapshot for `etcdutl snapshot restore`.
    /// Further inputs continue it with their WALs, and verify it. Exits with 1 if anything is lost or doubtful, and
    /// with 2 if the files cannot rule that out.
    #[arg(long, value_name = "FILE", requires = "files", conflicts_with_all = ["entry", "json", "html"])]
    salvage: Option<PathBuf>,
    /// Print the repair that keeps the data of this member or backup, and what it loses of the others.
    #[arg(long, value_name = "NAME", requires = "files", conflicts_with_all = ["entry", "salvage"])]
    repair_from: Option<String>,
    /// Print everything as one JSON object. It has values only with --values.
    #[arg(long)]
    json: bool,
    /// Also write an HTML page to this file. It shows keys, so only its owner can read it.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// The most that archives may unpack into the temporary directory (TMPDIR).
    #[arg(long, value_name = "SIZE", value_parser = runner::system::size::parse_size, default_value = "32GiB")]
    unpack_limit: u64,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Parses an etcd version, in any form that `audit` accepts.
fn release(text: &str) -> Result<Version, String> {
    let text = install::exact_spec(text).map_err(|error| error.to_string())?;
    match crate::audit::versions_in(&text)?.as_slice() {
        [version] if version.major == 3 => Ok(version.clone()),
        _ => Err("expected one version of etcd 3, such as 3.5.16".into()),
    }
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    if let Some(dir) = args.wal_dir.iter().find(|dir| !dir.is_dir()) {
        return Err(usage(format!(
            "--wal-dir {}: there is no such directory",
            dir.display()
        )));
    }
    let mut outputs = args.salvage.iter().chain(&args.html);
    if let Some(path) = outputs.find(|path| args.is_among_members_files(path)) {
        return Err(usage(format!(
            "{} is inside a member's directory: choose another directory for the output",
            path.display()
        )));
    }
    if let Some(index) = args.entry {
        let text = args
            .read_files(|files| describe_wal_entry(files, &args.options(), index, args.values))?;
        outln!("{text}");
        return Ok(Conclusion::DONE);
    }
    if let Some(to) = &args.salvage {
        return salvage::main(args, to);
    }
    let create = |path| Output::create(path, OutputKind::InspectionPage, &args.files);
    let page = args.html.as_deref().map(create).transpose()?;
    let messages = page.as_ref().map_or(Messages::Stdout, Output::messages);
    let mut found = if args.files.is_empty() {
        running(&args.connection)?
    } else {
        args.read_files(|files| inspect_files(files, &args.options(), args.repair_from.as_deref()))?
    };
    found.build = runner::BUILD.into();
    let view = View {
        all_keys: args.keys,
        values: args.values,
    };
    if let Some(page) = page {
        page.write(found.html(view).as_bytes())?;
    }
    if args.json {
        if !args.values {
            found.hide_values();
        }
        messages.line(serde_json::to_string(&found)?);
    } else {
        messages.line(found.text(view).trim_end());
    }
    let exit = match found.verdict {
        Verdict::Same => Exit::Holds,
        Verdict::Differ | Verdict::Damaged => Exit::Violated,
        Verdict::Unknown => Exit::Inconclusive,
    };
    let is_backups = found
        .members
        .iter()
        .all(|member| member.input == InputKind::Snapshot);
    let members = Coverage::some(
        found.members.len(),
        if is_backups { "backup(s)" } else { "member(s)" },
    );
    Ok(Conclusion::new(exit, members).json(args.json || messages.is_stderr()))
}

fn running(connection: &ConnectionArgs) -> anyhow::Result<Inspection> {
    let options = connection.options()?;
    let options = options.ok_or_else(|| {
        usage("pass data directories or backups, or --endpoints for running members")
    })?;
    let found = runtime()?.block_on(inspect_running(&options));
    found.map_err(|error| usage(format!("{error:#}")))
}

impl Args {
    fn options(&self) -> Options {
        Options {
            release: self.release.clone(),
            hashes: self.json,
            wal_dirs: self.wal_dir.clone(),
        }
    }

    /// Whether a new file would be in a directory that etcd owns.
    fn is_among_members_files(&self, path: &Path) -> bool {
        let Ok(dir) = Path::new(".").join(path).with_file_name(".").canonicalize() else {
            return false;
        };
        let mut wal_dirs = self.wal_dir.iter().flat_map(|dir| dir.canonicalize());
        let is_member_dir = |dir: &Path| dir.ends_with("member") && datadir::is_member(dir);
        wal_dirs.any(|wal_dir| wal_dir == dir) || dir.ancestors().any(is_member_dir)
    }

    fn find_files(&self) -> anyhow::Result<Files> {
        Files::find_within(&self.files, self.unpack_limit).map_err(|error| usage(error.to_string()))
    }

    /// Finds the files to inspect and processes them. Unpacked files are removed before this returns.
    fn read_files<T>(
        &self,
        read: impl FnOnce(&Files) -> Result<T, datadir::Error>,
    ) -> anyhow::Result<T> {
        let files = self.find_files()?;
        read(&files).map_err(|error| usage(files.with_shown_paths(&error.to_string())))
    }
}
