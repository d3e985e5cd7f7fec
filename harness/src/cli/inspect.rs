//! `gauntlet inspect`.

use std::path::{Path, PathBuf};

use checker::verdict::Exit;
use clap::Args as ClapArgs;
use reports::inspection::Verdict;
use semver::Version;

use super::{runtime, usage};
use crate::conclusion::{Conclusion, Coverage};
use crate::console::{out, outln};
use crate::inspect::{Access, entry, inspect, inspect_running};
use crate::run_dir::write_whole;

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet inspect m1/data m2/data m3/data
  gauntlet inspect /var/lib/etcd
  gauntlet inspect backup.db --keys
  gauntlet inspect m1 m2 m3 --release 3.5.1 --html cluster.html
  gauntlet inspect --endpoints https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379 \
    --cacert ca.crt --cert client.crt --key client.key

It takes data directories, databases and snapshots, and writes to none of them. Copy them first all the same: what a
member is started on is no evidence any more. Running members are compared by reads alone.

Exit codes: 0 the same and sound, 1 they differ or one is damaged, 2 inconclusive, 64 no files of etcd's.";

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// Data directories, databases or snapshots of one cluster's members.
    #[arg(required_unless_present = "endpoints")]
    files: Vec<PathBuf>,
    /// Compare running members instead, at these addresses.
    #[arg(long, value_name = "URL,URL…", value_delimiter = ',', conflicts_with_all = ["files", "release", "entry", "salvage"])]
    endpoints: Vec<String>,
    /// The certificate of the members' authority; also ETCDCTL_CACERT.
    #[arg(long, value_name = "FILE", requires = "endpoints")]
    cacert: Option<PathBuf>,
    /// Your certificate; also ETCDCTL_CERT.
    #[arg(long, value_name = "FILE", requires = "endpoints", requires = "key")]
    cert: Option<PathBuf>,
    /// Its key; also ETCDCTL_KEY.
    #[arg(long, value_name = "FILE", requires = "endpoints", requires = "cert")]
    key: Option<PathBuf>,
    /// A user who may read all keys. ETCDCTL_USER is better: others can see a command line.
    #[arg(long, value_name = "NAME:PASSWORD", requires = "endpoints")]
    user: Option<String>,
    /// The release that the members ran, where it is known.
    #[arg(long, value_name = "VERSION")]
    release: Option<Version>,
    /// List every key that differs.
    #[arg(long)]
    keys: bool,
    /// Show an entry of the log.
    #[arg(long, value_name = "N")]
    entry: Option<u64>,
    /// Write what can still be read of one database to this file, as a snapshot for `etcdutl snapshot restore`.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["entry", "json", "html"])]
    salvage: Option<PathBuf>,
    /// Print everything as one JSON object.
    #[arg(long)]
    json: bool,
    /// Write a page, too.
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
        return salvage(&args.files, to);
    }
    let found = match args.endpoints.as_slice() {
        [] => inspect(&args.files, args.release.as_ref(), args.json).map_err(wrong)?,
        endpoints => {
            let asked = runtime()?.block_on(inspect_running(endpoints, &args.access()));
            asked.map_err(|error| usage(format!("{error:#}")))?
        }
    };
    if let Some(path) = &args.html {
        write_whole(path, found.html().as_bytes())?;
    }
    match args.json {
        true => outln!("{}", serde_json::to_string(&found)?),
        false => out(format_args!("{}", found.text(args.keys))),
    }
    let exit = match found.verdict {
        Verdict::Same => Exit::Holds,
        Verdict::Differ | Verdict::Damaged => Exit::Violated,
        Verdict::Unknown => Exit::Inconclusive,
    };
    let members = Coverage::some(found.members.len(), "member(s)");
    Ok(Conclusion::new(exit, members).json(args.json))
}

impl Args {
    /// What a flag does not say, etcdctl's variable may.
    fn access(&self) -> Access {
        let file = |flag: &Option<PathBuf>, name: &str| {
            let set = std::env::var_os(name).filter(|value| !value.is_empty());
            flag.clone().or(set.map(PathBuf::from))
        };
        Access {
            cacert: file(&self.cacert, "ETCDCTL_CACERT"),
            cert: file(&self.cert, "ETCDCTL_CERT"),
            key: file(&self.key, "ETCDCTL_KEY"),
            user: self.user.clone().or(std::env::var("ETCDCTL_USER").ok()),
        }
    }
}

fn salvage(files: &[PathBuf], to: &Path) -> anyhow::Result<Conclusion> {
    let [file] = files else {
        return Err(usage("--salvage takes the files of one member"));
    };
    let wrong = |error: datadir::Error| usage(error.to_string());
    let member = datadir::Member::open(file).map_err(wrong)?;
    let saved = datadir::salvage(&member.database, to).map_err(wrong)?;
    let to = to.display();
    outln!("{to} has {} revisions of keys.", saved.revisions);
    if saved.damages == 0 {
        outln!("Nothing is missing. Restore it: etcdutl snapshot restore {to} --data-dir NEW");
        let revisions = Coverage::any(saved.revisions, "revision(s)");
        return Ok(Conclusion::new(Exit::Holds, Coverage::some(1, "database(s)")).and(revisions));
    }
    outln!(
        "{} places could not be read, and what was there is missing:",
        saved.damages
    );
    saved.damaged.iter().for_each(|error| outln!("  {error}"));
    outln!(
        "Look whether your keys are there before you restore it: etcdutl snapshot restore {to} --data-dir NEW"
    );
    Ok(Conclusion::failure(Exit::Violated))
}
