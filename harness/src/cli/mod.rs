//! The `gauntlet` command: flags, and one module a verb.

mod audit;
mod bisect;
mod campaign;
mod capacity;
mod check;
mod check_file;
mod ci;
mod coverage;
mod doctor;
mod etcd;
mod history;
mod hunt;
mod inspect;
mod journal;
mod ledger;
mod list;
mod model;
mod odds;
mod planting;
mod prune;
mod reproduce;
mod rerun;
mod run;
mod selftest;
mod serve;
mod shard;
mod shell;
mod shrink;
mod symbols;
mod test;
mod upload;

use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::process::ExitCode;

use checker::history::ReadError;
use checker::verdict::Exit;
use clap::{CommandFactory as _, Parser, Subcommand};
use failpoints::ports::PortError;
use scenarios::Scenario;

use crate::cluster::MemberEnded;
use crate::conclusion::Conclusion;
use crate::console::{causes, errln};
use crate::install::InstallError;
use crate::run::Interrupted;
use crate::subject::{self, Subject};

/// What people come for.
const BEGINNING: &str = "\
gauntlet tests etcd, and stores with its API, for lost data and wrong answers under faults.

Is my release affected by known bugs?
  gauntlet audit 3.5.12

What happened to my cluster? Which member is right?
  gauntlet inspect m1/data m2/data m3/data

Does this build keep its guarantees?
  gauntlet ci --suite smoke --store ./bin/etcd

All commands: gauntlet --help";

const EXIT_CODES: &str = "\
Exit codes:
   0  every check that applies holds (with --expect: as expected)
   1  a guarantee is violated (with --expect: not as expected)
   2  inconclusive: undecided, cut short, or data missing
   3  safe, but the cluster did not recover in time
   4  nothing ran
   5  a guarantee is violated, by known bugs of this release alone
   6  your command failed, though every guarantee holds (gauntlet test)
  64  wrong flags, files or names
  70  the harness itself failed";

/// Proves from recorded histories whether an etcd-compatible store keeps its guarantees.
#[derive(Debug, Parser)]
#[command(name = "gauntlet", version = crate::VERSION, after_help = EXIT_CODES)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run scenarios against a store and judge them.
    #[command(after_help = run::EXAMPLES)]
    Run(run::Args),
    /// Guard a pipeline: run a suite on some stores, and fail for what the record of known bugs does not have.
    #[command(after_help = ci::EXAMPLES)]
    Ci(ci::Args),
    /// Judge a run directory again, or a history that another tool recorded; with no store present.
    #[command(after_help = check::CHECK_EXAMPLES)]
    Check(check::CheckArgs),
    /// Write the report of a run directory again.
    #[command(after_help = check::REPORT_EXAMPLES)]
    Report(check::ReportArgs),
    /// Show all runs in a browser: search them, compare two, watch one go on.
    #[command(after_help = serve::EXAMPLES)]
    Serve(serve::Args),
    /// Convert histories from one tool's format to another's.
    #[command(subcommand)]
    History(history::Verb),
    /// Run a plan again, from a run directory, an archive of one or a report, and say how often its verdict
    /// comes back.
    #[command(after_help = reproduce::EXAMPLES)]
    Reproduce(reproduce::Args),
    /// Find the smallest plan that still violates the same guarantee, and so what matters.
    #[command(after_help = shrink::EXAMPLES)]
    Shrink(shrink::Args),
    /// Say which known bugs affect a release, the worst first, and which upgrade fixes them.
    #[command(after_help = audit::EXAMPLES)]
    Audit(audit::Args),
    /// Find the first release that behaves otherwise in a scenario.
    #[command(after_help = bisect::EXAMPLES)]
    Bisect(bisect::Args),
    /// Switch on each known bug of the embedded store and see that it is caught.
    #[command(after_help = selftest::EXAMPLES)]
    Selftest(selftest::Args),
    /// Measure what of etcd's code scenarios reach.
    #[command(after_help = coverage::EXAMPLES)]
    Coverage(coverage::Args),
    /// Measure every known bug on releases that have it and on releases that do not.
    #[command(after_help = ledger::EXAMPLES)]
    Ledger(ledger::Args),
    /// Look for bugs that nobody knows.
    #[command(after_help = hunt::EXAMPLES)]
    Hunt(hunt::Args),
    /// Read members' files: which one is odd, since when, and what to do.
    #[command(after_help = inspect::EXAMPLES)]
    Inspect(inspect::Args),
    /// Run your own tests on a cluster that misbehaves, and judge what the store did meanwhile.
    #[command(after_help = test::EXAMPLES)]
    Test(test::Args),
    /// List the scenarios.
    List(list::Args),
    /// Install and find etcd releases.
    #[command(subcommand, after_help = etcd::EXAMPLES)]
    Etcd(etcd::Verb),
    /// Check the design behind a scenario in every state, with its bug and without.
    #[command(after_help = model::EXAMPLES)]
    Model(model::Args),
    /// Find functions of a Go binary: where they begin and return, and whether one can be skipped.
    #[command(after_help = symbols::EXAMPLES)]
    Symbols(symbols::Args),
    /// Delete old run directories.
    #[command(after_help = prune::EXAMPLES)]
    Prune(prune::Args),
    /// Print a shell's completions of this command line.
    Completions(shell::Completions),
    /// Write a manual page for each command.
    Man(shell::Man),
    /// Say what this machine allows, and what to do about what it does not.
    Doctor(doctor::Args),
    /// Run one member of the embedded store, with etcd's flags; `gauntlet store --help` has them.
    #[command(disable_help_flag = true, disable_version_flag = true)]
    Store {
        /// Arguments that the store itself reads.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
}

/// Bugs that a user knows of.
#[derive(Debug, clap::Args)]
struct KnownBugs {
    /// A file of further known bugs, in the form of the built-in ones (docs/bug-format.md).
    #[arg(long, value_name = "FILE")]
    known: Option<String>,
}

impl KnownBugs {
    /// Adds them to the known-bug list, which must not have been read yet.
    fn read(&self) -> anyhow::Result<()> {
        self.known
            .as_ref()
            .map_or(Ok(()), |_| self.read_without(&[]))
    }

    /// Also removes the bugs with these IDs from the list.
    fn read_without(&self, forgotten: &[String]) -> anyhow::Result<()> {
        let methods = crate::hunt::calls::names();
        for warning in scenarios::bugs::load(self.known.as_deref(), forgotten, &methods)? {
            errln!("gauntlet: warning: {warning}");
        }
        Ok(())
    }
}

/// A scenario by its name or path. What of its file has no effect is reported.
fn scenario(name: &str) -> anyhow::Result<Scenario> {
    if hunt::replay::is_sequence(name) {
        return Err(usage(format!(
            "{name} is no scenario file: give the requests of a find to gauntlet hunt --replay"
        )));
    }
    let found = scenarios::find(name)?;
    for one in &found.passed_over {
        errln!("gauntlet: {name}:{one}");
    }
    Ok(found)
}

/// Those that were named, in their order.
fn scenarios(names: &[String]) -> anyhow::Result<Vec<Scenario>> {
    names.iter().map(|name| scenario(name)).collect()
}

/// Finds, installs and pins the store.
fn resolve(spec: &str, without: &[String]) -> anyhow::Result<Subject> {
    let resolved = subject::resolve(spec, without, &mut |line| errln!("{line}"));
    resolved.map_err(|error| match error.is_usage() {
        true => usage(format!("--store: {error}")),
        false => error.into(),
    })
}

/// Something the user can fix: exit 64.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Usage(String);

/// Runs the command line of this process and gives its exit code.
pub fn main() -> ExitCode {
    if std::env::args_os().len() == 1 {
        errln!("{BEGINNING}");
        return exit_code(Exit::Usage);
    }
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            let _ = error.print();
            let wrong = error.use_stderr();
            return exit_code(if wrong { Exit::Usage } else { Exit::Holds });
        }
    };
    // The hook has printed where, and what, on standard error.
    std::panic::catch_unwind(|| run_verb(cli.verb))
        .unwrap_or_else(|_| exit_code(Exit::HarnessFault))
}

fn run_verb(verb: Verb) -> ExitCode {
    let result = match verb {
        Verb::Run(args) => run::main(&args),
        Verb::Ci(args) => ci::main(&args),
        Verb::Check(args) => check::check(&args),
        Verb::Report(args) => check::report(&args),
        Verb::Serve(args) => serve::main(&args),
        Verb::History(verb) => history::main(&verb),
        Verb::Reproduce(args) => reproduce::main(&args),
        Verb::Shrink(args) => shrink::main(&args),
        Verb::Audit(args) => audit::main(&args),
        Verb::Bisect(args) => bisect::main(&args),
        Verb::Selftest(args) => selftest::main(&args),
        Verb::Coverage(args) => coverage::main(&args),
        Verb::Ledger(args) => ledger::main(&args),
        Verb::Hunt(args) => hunt::main(&args),
        Verb::Inspect(args) => inspect::main(&args),
        Verb::Test(args) => test::main(&args),
        Verb::List(args) => list::main(&args),
        Verb::Etcd(verb) => etcd::main(verb),
        Verb::Model(args) => model::main(&args),
        Verb::Symbols(args) => symbols::main(&args),
        Verb::Prune(args) => prune::main(&args),
        Verb::Completions(args) => shell::completions(&args, &mut Cli::command()),
        Verb::Man(args) => shell::man(&args, Cli::command()),
        Verb::Doctor(args) => doctor::main(&args),
        Verb::Store { args } => return store::run(args),
    };
    exit_code(result.map(Conclusion::report).unwrap_or_else(|error| {
        errln!("gauntlet: {}", causes(&error));
        exit_of(&error)
    }))
}

fn exit_code(exit: Exit) -> ExitCode {
    ExitCode::from(exit.code())
}

/// The exit code of an error: what the user can fix is 64, an interruption 2, the rest 70.
fn exit_of(error: &anyhow::Error) -> Exit {
    let user = error.chain().any(|cause| {
        cause.is::<Usage>()
            || cause.is::<crate::output::BadDestination>()
            || cause.is::<scenarios::Error>()
            || cause.is::<failpoints::symbol::SymbolError>()
            || matches!(cause.downcast_ref(), Some(MemberEnded::FlagRefused { .. }))
            || cause
                .downcast_ref::<InstallError>()
                .is_some_and(InstallError::is_usage)
            || matches!(
                cause.downcast_ref(),
                Some(PortError::InUse { .. } | PortError::Ephemeral { .. })
            )
            || match cause.downcast_ref::<checker::history::ReadError>() {
                Some(ReadError::Io { kind, .. }) => *kind == ErrorKind::InvalidInput,
                other => other.is_some(),
            }
    });
    if user {
        Exit::Usage
    } else if error.chain().any(|cause| cause.is::<Interrupted>()) {
        Exit::Inconclusive
    } else {
        Exit::HarnessFault
    }
}

fn usage(message: impl Into<String>) -> anyhow::Error {
    Usage(message.into()).into()
}

/// A run directory as given: it must be one.
fn run_directory(dir: &std::path::Path) -> anyhow::Result<PathBuf> {
    if !dir.is_dir() {
        return Err(usage(format!(
            "{} is no directory: give a run directory, for example runs/latest",
            dir.display()
        )));
    }
    if !dir.join("plan.toml").is_file() {
        return Err(usage(format!(
            "{} is no run directory: it has no plan.toml. Run directories are runs/<scenario>/<time>-<seed>-<pid>, and runs/latest points at the last one",
            dir.display()
        )));
    }
    Ok(std::fs::canonicalize(dir)?)
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    Ok(crate::run::runtime(2)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn commands_in_documents_are_commands() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let docs = std::fs::read_dir(root.join("docs")).unwrap();
        let pages = docs.map(|entry| entry.unwrap().path());
        let pages = pages.filter(|path| path.extension().is_some_and(|end| end == "md"));
        let pages = pages.chain([root.join("README.md")]);
        let texts: Vec<_> = pages
            .map(|page| std::fs::read_to_string(page).unwrap().replace("\\\n", " "))
            .collect();
        let mut seen = 0;
        for line in texts.iter().flat_map(|text| text.lines()) {
            let line = line.trim_start_matches([' ', '-', '$']);
            let line = line.replace("$CI_NODE_INDEX/$CI_NODE_TOTAL", "1/2");
            let is_command = line
                .strip_prefix("gauntlet ")
                .and_then(|rest| rest.split(' ').next())
                .is_some_and(|verb| Cli::command().find_subcommand(verb).is_some());
            if !is_command {
                continue;
            }
            let words = shlex::split(&line).unwrap_or_else(|| panic!("{line}"));
            if let Err(error) = Cli::try_parse_from(words) {
                panic!("{line}: {error}");
            }
            seen += 1;
        }
        assert!(seen > 40, "{seen}");
    }

    #[test]
    fn command_lines_of_released_mains_are_command_lines() {
        let lines = include_str!("../../tests/released/command-lines.txt").lines();
        for line in lines.filter(|line| !line.starts_with('#')) {
            let words = shlex::split(line).unwrap_or_else(|| panic!("{line}"));
            if let Err(error) = Cli::try_parse_from([vec!["gauntlet".into()], words].concat()) {
                panic!("{line}: {error}");
            }
        }
    }

    #[test]
    fn the_store_gets_its_arguments_as_they_are() {
        for given in [
            &["--name=m1", "--bug", "14685"][..],
            &["--help"],
            &["--version"],
            &["-V", "--", "--data-dir", "x"],
            &[],
        ] {
            let line = ["gauntlet", "store"].iter().chain(given);
            let cli = Cli::try_parse_from(line).unwrap();
            let Verb::Store { args } = cli.verb else {
                panic!("not the store")
            };
            assert_eq!(args, given);
        }
    }
}
