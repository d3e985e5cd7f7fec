//! Hints for an argument that belongs to another flag or command. They are tried only after it has been rejected.

use std::io::Read as _;
use std::path::Path;

use checker::history::words::printable;
use checker::history::{limits, open};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use reports::quoted;
use runner::run::archive::has_archive_name;
use runner::subject::EMBEDDED;
use scenarios::bugs::{self, Bug};
use scenarios::combination::{nemeses, workloads};
use scenarios::plan::Plan;

/// Flags and commands of Jepsen's tests, each with gauntlet's equivalent.
const JEPSEN_SPELLINGS: [(&str, &str); 13] = [
    ("--version", "--store etcd@VERSION"),
    (
        "--nemesis-interval",
        "a scenario file, which gauntlet list --nemesis NAME prints",
    ),
    (
        "--concurrency",
        "--set traffic.clients=N, which counts the clients of each member",
    ),
    (
        "--rate",
        "--set traffic.rate=N, which counts each client's requests per second",
    ),
    ("--test-count", "--runs N"),
    ("--time-limit", "--for TIME, such as --for 60s"),
    (
        "--node",
        "gauntlet run --members N, or --endpoints for a running cluster",
    ),
    (
        "--nodes",
        "gauntlet run --members N, or --endpoints for a running cluster",
    ),
    (
        "--nodes-file",
        "gauntlet run --members N, or --endpoints for a running cluster",
    ),
    ("--lazyfs", "--nemesis power-loss"),
    (
        "--leave-db-running",
        "gauntlet run --keep-data, which keeps the members' files",
    ),
    ("test-all", "gauntlet ci --suite explore"),
    ("analyze", "gauntlet check PATH"),
];

/// What a word means to gauntlet, and a command that uses it.
struct Meaning {
    what: &'static str,
    command: String,
}

impl Meaning {
    fn of(name: &str) -> Option<Self> {
        let is_path = name.contains('/') || name.ends_with(".toml");
        let is_nemesis = |name| nemeses().iter().any(|nemesis| nemesis.name == name);
        let (what, arguments) = if super::ci::is_suite(name) {
            ("a suite", format!("ci --suite {name}"))
        } else if !is_path && scenarios::find(name).is_ok() {
            ("a scenario", format!("run {}", quoted(name)))
        } else if name.split(',').all(is_nemesis) {
            ("a nemesis", format!("run --nemesis {name}"))
        } else if workloads().iter().any(|workload| workload.name == name) {
            (
                "a workload",
                format!("run --nemesis kill --workload {name}"),
            )
        } else {
            let bug = find_bug(name)?;
            let arguments = match bug.shown_by() {
                Some(scenario) => format!("run {scenario} --store PATH"),
                None => format!("list {}", quoted(&bug.id)),
            };
            ("a known bug", arguments)
        };
        Some(Self {
            what,
            command: format!("gauntlet {arguments}"),
        })
    }

    fn tip(name: &str) -> Option<String> {
        let Self { what, command } = Self::of(name)?;
        Some(format!("{name} is {what}: run {command}"))
    }
}

/// The number in `14685`, `#14685`, `etcd-14685`, `issue14685`, or the URL of an issue or a pull request.
fn issue_number(name: &str) -> Option<&str> {
    let name = name.trim_end_matches('/');
    let prefix = name.trim_end_matches(|char: char| char.is_ascii_digit());
    let word = prefix.trim_end_matches(['#', '-', ' ']).to_lowercase();
    let is_issue =
        matches!(word.as_str(), "" | "etcd" | "issue" | "pr") || word.starts_with("https://");
    (is_issue && prefix != name).then(|| &name[prefix.len()..])
}

/// The known bug with this ID, or with the number of this issue or pull request.
pub(super) fn find_bug(name: &str) -> Option<&'static Bug> {
    bugs::find(name).or_else(|| {
        let number = issue_number(name)?;
        bugs::find(number).or_else(|| bugs::find(&format!("PR {number}")))
    })
}

/// Says what an argument is instead of a scenario, and where to pass it.
pub(super) fn for_scenario(name: &str) -> Option<String> {
    let hint = if let Some(meaning) = Meaning::of(name) {
        format!(
            "{name} is {}, not a scenario: run {}",
            meaning.what, meaning.command
        )
    } else if name.parse::<u32>().is_ok_and(|number| number <= 5_000) {
        // The IDs of bugs are larger.
        format!("no scenario {name:?}; did you mean --crash-states={name}?")
    } else if is_stored_run(name) {
        let path = quoted(name);
        format!("{name} is not a scenario: to repeat a stored run, use gauntlet reproduce {path}")
    } else if let Some(number) = issue_number(name) {
        format!(
            "no scenario {name:?}, and no known bug has the number {number}: see gauntlet list --bugs"
        )
    } else {
        format!(
            "{name} is a store, not a scenario: pass {}",
            store_flag(name)?
        )
    };
    Some(printable(&hint))
}

/// Says what an argument is instead of the path of a stored run, and how to get such a run.
pub(super) fn for_stored_run(name: &str) -> Option<String> {
    let Meaning { what, command } = Meaning::of(name)?;
    let hint = format!("{name} is {what}, not a stored run: first run {command}");
    Some(printable(&hint))
}

/// Adds a tip if a word belongs to another command or flag, or a store lacks its flag.
pub(super) fn add_tip(error: &mut clap::Error, cli: &clap::Command) {
    if let Some(tip) = tip(error, cli) {
        let tips = ContextValue::StyledStrs(vec![printable(&tip).into()]);
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, tips);
    }
}

fn tip(error: &clap::Error, cli: &clap::Command) -> Option<String> {
    let rejected = error
        .get(ContextKind::InvalidSubcommand)
        .or(error.get(ContextKind::InvalidArg));
    let rejected = rejected.map(ToString::to_string).unwrap_or_default();
    if let Some((_, equivalent)) = JEPSEN_SPELLINGS.iter().find(|(name, _)| *name == rejected) {
        return Some(format!("instead of Jepsen's {rejected}, use {equivalent}"));
    }
    match error.kind() {
        ErrorKind::MissingRequiredArgument if rejected.starts_with("--nemesis") => {
            Some("add a fault, such as --nemesis kill; without faults, use gauntlet run steady --set traffic.profile=NAME, such as lists".into())
        }
        ErrorKind::InvalidSubcommand => Meaning::tip(&rejected),
        ErrorKind::InvalidValue | ErrorKind::ValueValidation
            if ["--suite", "--nemesis", "--workload"].iter().any(|flag| rejected.starts_with(flag)) =>
        {
            Meaning::tip(&error.get(ContextKind::InvalidValue)?.to_string())
        }
        ErrorKind::UnknownArgument => {
            let verb = std::env::args_os()
                .skip(1)
                .find_map(|word| cli.find_subcommand(word))?;
            verb.get_arguments()
                .find(|arg| arg.get_long() == Some("store"))?;
            let flag = store_flag(&error.get(ContextKind::InvalidArg)?.to_string())?;
            Some(format!("to choose the store, pass {flag}"))
        }
        _ => None,
    }
}

/// The flag that selects this store, or `None` if the argument does not look like a store.
fn store_flag(argument: &str) -> Option<String> {
    let version = argument.trim_start_matches('v');
    let is_version = |text: &str| semver::Version::parse(text).is_ok();
    if is_version(version) || is_version(&format!("{version}.0")) {
        return Some(format!("--store etcd@{version}"));
    }
    let has_prefix = ["etcd@", "cmd:", "cmd-file:"]
        .iter()
        .any(|prefix| argument.starts_with(prefix));
    let is_store = has_prefix || argument == EMBEDDED || is_program(Path::new(argument));
    is_store.then(|| format!("--store {}", quoted(argument)))
}

fn is_program(path: &Path) -> bool {
    let mut magic = [0_u8; 4];
    let is_read = open(path).is_ok_and(|mut file| file.read_exact(&mut magic).is_ok());
    is_read && (magic.starts_with(b"\x7fELF") || magic.starts_with(b"#!"))
}

fn is_stored_run(name: &str) -> bool {
    let path = Path::new(name);
    if path.is_dir() {
        return path.join("plan.toml").is_file() || path.join("latest").is_dir();
    }
    if name.ends_with(".html") || has_archive_name(path) {
        return path.is_file();
    }
    let text = limits::PLAN.read_text(path);
    text.is_ok_and(|text| Plan::from_toml(name, &text).is_ok())
}
