//! `gauntlet audit`.

use std::fs::File;
use std::io::{BufReader, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::audit::{Audit, MemberVersion, prove, query_members, text, versions_in};
use checker::history::plain;
use checker::verdict::Exit;
use client::connect::query_failure;
use install::Store;
use runner::campaign::exit_code::exit_of;
use runner::campaign::{resolve, runtime};
use runner::system::console::{errln, outln};
use runner::system::usage::usage;
use scenarios::bugs;
use semver::Version;

use super::KnownBugs;
use crate::cli::conclusion::{Conclusion, Coverage};
use crate::cli::connection::{self, ConnectionArgs};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet audit 3.5.12
  gauntlet audit REGISTRY/etcd:3.5.15-0 --fail-on fixable
  etcd --version | gauntlet audit -
  gauntlet audit /usr/bin/etcd --prove
  gauntlet audit --endpoints https://127.0.0.1:2379 \\
    --cacert ca.crt --cert client.crt --key client.key

Nothing is installed or run unless you pass --prove, which runs the bugs' scenarios against that release \
locally, for at most two minutes. A running cluster is only asked for its versions.

Exit codes: 0 no bug that --fail-on selects affects the release, 1 at least one does, 2 the known-bug list \
does not cover the version, or some members did not respond, 64 none responded.";

/// The maximum size of pasted text in a file or on standard input.
const TEXT_BYTES_MAX: u64 = 4 << 20;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// An etcd version, image reference or binary, or text that contains versions; - reads standard input.
    #[arg(value_name = "VERSION", conflicts_with_all = connection::FLAGS)]
    input: Vec<String>,
    #[command(flatten)]
    connection: ConnectionArgs,
    /// List every bug, with its impact and workaround.
    #[arg(long)]
    all: bool,
    /// The bugs that give exit code 1.
    #[arg(long, value_name = "BUGS", value_enum, default_value = "any")]
    fail_on: FailOn,
    /// Reproduce the bugs by running the release locally. Implies --all.
    #[arg(long)]
    prove: bool,
    /// Parent directory for run directories.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    /// Print only JSON on standard output, one object per release.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    known: KnownBugs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum FailOn {
    /// Every known bug. All releases have some.
    Any,
    /// Bugs that a patch release of the same branch fixes.
    Fixable,
}

/// A version to audit, and the `--store` value that runs it.
type Release = (Version, String);

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    args.known.read()?;
    let (members, mut releases) = if args.input.is_empty() {
        let members = running_members(&args.connection)?;
        let versions = members.iter().flat_map(|member| member.version.clone());
        let releases = versions.map(official_release).collect();
        (members, releases)
    } else {
        let input = args
            .input
            .iter()
            .map(|text| runner::campaign::exact_spec(text));
        let input = input.collect::<anyhow::Result<Vec<_>>>()?;
        (Vec::new(), releases_in(&input)?)
    };
    releases.sort();
    releases.dedup();
    let fail_on = match args.fail_on {
        FailOn::Any => crate::audit::FailOn::AnyBug,
        FailOn::Fixable => crate::audit::FailOn::FixableBug,
    };
    let (mut audits, mut exit) = (Vec::new(), Exit::Holds);
    for (version, spec) in &releases {
        let mut audit = Audit::of(version);
        let running = members.iter().filter(|m| m.version.as_ref() == Ok(version));
        audit.members = running.map(|member| member.address.clone()).collect();
        if args.prove && !audit.bugs.is_empty() {
            let (subject, out) = (resolve(spec, &[])?, args.out.join("audit"));
            prove(&subject, &mut audit.bugs, &out, args.json)?;
        }
        exit = exit.merge(audit.exit(fail_on));
        audits.push(audit);
    }
    let failures = failures(&members);
    if args.json {
        for audit in &audits {
            outln!("{}", serde_json::to_string(audit)?);
        }
        for failure in &failures {
            errln!("gauntlet: {failure}");
        }
    } else if args.all || args.prove {
        outln!("{}", text::all_bugs(&audits, &members));
    } else {
        outln!("{}", text::first_screen(&audits, &members));
    }
    let mut conclusion = Conclusion::new(exit, Coverage::some(audits.len(), "release(s)"));
    if !members.is_empty() {
        let responded = members.len() - failures.len();
        conclusion = conclusion.and(Coverage::all_of(responded, members.len(), "member(s)"));
    }
    let listed = Coverage::some(bugs::record().len(), "known bug(s)");
    Ok(conclusion.and(listed).json(args.json))
}

/// Asks running members for their versions. Fails unless at least one reports it.
fn running_members(connection: &ConnectionArgs) -> anyhow::Result<Vec<MemberVersion>> {
    let options = connection.options()?.ok_or_else(|| {
        usage("pass an etcd version such as 3.5.12, an image, a binary, or --endpoints")
    })?;
    let members = runtime()?.block_on(query_members(&options));
    let members = members.map_err(|error| usage(format!("{error:#}")))?;
    if members.iter().all(|member| member.version.is_err()) {
        return Err(usage(failures(&members).join("; ")));
    }
    Ok(members)
}

fn failures(members: &[MemberVersion]) -> Vec<String> {
    let failures = members.iter().filter_map(|member| {
        let why = member.version.as_ref().err()?;
        Some(query_failure(&member.address, why))
    });
    failures.collect()
}

fn official_release(version: Version) -> Release {
    let spec = format!("etcd@{version}");
    (version, spec)
}

/// Finds the etcd releases that the arguments name. Arguments that are not files or `--store` values are joined into
/// one text, so that pasted output needs no quotes.
fn releases_in(arguments: &[String]) -> anyhow::Result<Vec<Release>> {
    let (mut releases, mut texts, mut words) = (Vec::new(), Vec::new(), Vec::new());
    for argument in arguments {
        let path = Path::new(argument);
        let mode = path.metadata().ok().filter(|metadata| !metadata.is_dir());
        let mode = mode.map(|metadata| metadata.permissions().mode());
        // An image reference has a tag or digest, and pasted output has spaces.
        let is_path = argument.contains('/')
            && !argument.contains([':', '@', ' ', '\n'])
            && (mode.is_some() || arguments.len() == 1);
        if argument == "-" {
            texts.push(read_text("standard input", std::io::stdin().lock())?);
        } else if mode.is_some_and(|mode| mode & 0o111 == 0) {
            let file = File::open(path).map_err(|error| usage(format!("{argument}: {error}")))?;
            texts.push(read_text(argument, file)?);
        } else if is_path || (mode.is_some() && argument.contains('/')) {
            let without_flag = |error: anyhow::Error| {
                if exit_of(&error) == Exit::Violated {
                    return error;
                }
                usage(
                    format!("{error:#}")
                        .trim_start_matches("--store: ")
                        .to_owned(),
                )
            };
            let version = match install::version_of(Path::new(argument)) {
                // A binary that is too old to run still gets the advice to upgrade.
                Ok(version) if install::check_supported(&version).is_err() => version,
                _ => {
                    let binary = resolve(argument, &[]).map_err(without_flag)?;
                    binary.pin.version.parse()?
                }
            };
            releases.push((version, argument.clone()));
        } else if let Ok(Store::Release(version)) = Store::parse(argument)
            && !version.build.is_empty()
        {
            releases.push((version, argument.clone()));
        } else {
            words.push(argument.as_str());
        }
    }
    texts.extend((!words.is_empty()).then(|| words.join(" ")));
    for text in texts {
        let versions = versions_in(&text).map_err(usage)?;
        releases.extend(versions.into_iter().map(official_release));
    }
    Ok(releases)
}

fn read_text(name: &str, input: impl Read) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    plain(BufReader::new(input))
        .and_then(|text| text.take(TEXT_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| usage(format!("{name}: {error}")))?;
    if bytes.len() as u64 > TEXT_BYTES_MAX || bytes.contains(&0) {
        return Err(usage(format!(
            "{name} is neither an executable nor a text file of up to {} MiB to search for etcd versions: pass a version, or run chmod +x if it is an etcd binary",
            TEXT_BYTES_MAX >> 20
        )));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
