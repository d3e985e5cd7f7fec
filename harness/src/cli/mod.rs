//! The command line, with one module per command.

mod audit;
mod bisect;
mod check;
mod check_file;
mod ci;
mod combination;
mod conclusion;
mod connection;
mod coverage;
mod debug_log;
mod doctor;
mod etcd;
mod fault;
mod help;
mod hints;
mod history;
mod hunt;
mod inspect;
mod ledger;
mod list;
mod model;
mod panics;
mod prune;
#[cfg(test)]
mod reference;
mod report;
mod reproduce;
mod rerun;
mod robustness;
mod run;
mod selftest;
mod serve;
mod shell;
mod shrink;
mod symbols;
mod test;
mod upload;

use std::ffi::OsString;
use std::process::ExitCode;

use checker::verdict::Exit;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use runner::campaign::exit_code::exit_of;
use runner::system::console::{causes, errln};
use runner::system::signals;
use runner::system::usage::usage;
use scenarios::Scenario;

use crate::cli::conclusion::Conclusion;

/// Printed when gauntlet is called without arguments.
const INTRODUCTION: &str = "\
gauntlet injects faults into a cluster of etcd, or of a store with its API, and checks that its history is linearizable.

What does a failure look like?
  gauntlet run defrag-crash --bug 14685

Is my release affected by known bugs?
  gauntlet audit 3.5.12

What happened to my cluster? Which member is right?
  gauntlet inspect m1/data m2/data m3/data

Does this build keep its guarantees?
  gauntlet ci --suite smoke --store ./bin/etcd

All commands: gauntlet --help";

const EXIT_CODES: &str = "\
Exit codes:
   0  all applicable checks passed (with --expect: the expected verdict)
   1  a guarantee was violated (with --expect: a different verdict)
   2  inconclusive: interrupted, missing data or too little coverage
   3  no safety violation, but the cluster did not recover in time
   4  nothing ran
   5  violations, all of which match known bugs of this release
   6  your command failed, and the store is not at fault (gauntlet test)
  64  invalid flags, files or names
  70  gauntlet itself failed";

/// Injects faults into etcd and compatible stores, and checks that their histories are linearizable.
#[derive(Debug, Parser)]
#[command(name = "gauntlet", version = runner::VERSION, after_help = EXIT_CODES)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
    /// Write a debug log to standard error (-vv: with each recorded request).
    #[arg(short, long, global = true, action = clap::ArgAction::Count, display_order = 900)]
    verbose: u8,
}

/// The definition of the command line, with its help screen.
fn command() -> clap::Command {
    help::with_groups(help::with_flag_headings(Cli::command()))
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run scenarios against a store and check its guarantees.
    #[command(after_help = run::EXAMPLES)]
    Run(run::Args),
    /// Run a suite or compare two builds, in a pipeline.
    #[command(after_help = ci::EXAMPLES)]
    Ci(ci::Args),
    /// Check a recorded run, or another tool's history.
    #[command(after_help = check::CHECK_EXAMPLES)]
    Check(check::CheckArgs),
    /// Write the HTML report of a run, or of another tool's history.
    #[command(after_help = report::EXAMPLES)]
    Report(report::Args),
    /// Search, compare and follow runs in a browser.
    #[command(after_help = serve::EXAMPLES)]
    Serve(serve::Args),
    /// Convert a history to another tool's format.
    #[command(subcommand)]
    History(history::Verb),
    /// Repeat a recorded run to reproduce its verdict.
    #[command(after_help = reproduce::EXAMPLES)]
    Reproduce(reproduce::Args),
    /// Reduce a failing run to the smallest plan that still fails.
    #[command(after_help = shrink::EXAMPLES)]
    Shrink(shrink::Args),
    /// List the known bugs of a release, and the upgrade that fixes them.
    #[command(after_help = audit::EXAMPLES)]
    Audit(audit::Args),
    /// Find the release that introduced or fixed a failure.
    #[command(after_help = bisect::EXAMPLES)]
    Bisect(bisect::Args),
    /// Plant each bug in the embedded store and verify that it is caught.
    #[command(after_help = selftest::EXAMPLES)]
    Selftest(selftest::Args),
    /// Measure how much of etcd's code the scenarios reach.
    #[command(after_help = coverage::EXAMPLES)]
    Coverage(coverage::Args),
    /// Measure how often each known bug reproduces on each release.
    #[command(after_help = ledger::EXAMPLES)]
    Ledger(ledger::Args),
    /// Search for unknown bugs with random requests and faults.
    #[command(after_help = hunt::EXAMPLES)]
    Hunt(hunt::Args),
    /// Compare members' data; find which one diverged, and when.
    #[command(after_help = inspect::EXAMPLES)]
    Inspect(inspect::Args),
    /// Run your own tests against a cluster under faults.
    #[command(after_help = test::EXAMPLES)]
    Test(test::Args),
    /// Inject a fault from within a running test.
    #[command(after_help = fault::EXAMPLES)]
    Fault(fault::Args),
    /// List the built-in scenarios and the known bugs.
    List(list::Args),
    /// Install and locate etcd releases.
    #[command(subcommand, after_help = etcd::EXAMPLES)]
    Etcd(etcd::Verb),
    /// Model-check a part of etcd's design, with and without its bug.
    #[command(after_help = model::EXAMPLES)]
    Model(model::Args),
    /// List the functions of a Go binary that faults can target.
    #[command(after_help = symbols::EXAMPLES)]
    Symbols(symbols::Args),
    /// Delete old run directories.
    #[command(after_help = prune::EXAMPLES)]
    Prune(prune::Args),
    /// Print shell completions.
    Completions(shell::Completions),
    /// Write a manual page for each command.
    Man(shell::Man),
    /// Check what this machine or a store supports.
    #[command(after_help = doctor::EXAMPLES)]
    Doctor(doctor::Args),
    /// Run one member of the embedded store, with etcd's flags.
    #[command(disable_help_flag = true, disable_version_flag = true)]
    Store {
        /// The store's flags; see `gauntlet store --help`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<OsString>,
    },
}

/// The `--known` flag.
#[derive(Debug, clap::Args)]
struct KnownBugs {
    /// A file of additional known bugs, in the format of the built-in list (docs/bug-format.md).
    #[arg(long, value_name = "FILE")]
    known: Option<String>,
}

impl KnownBugs {
    /// Adds the file to the known-bug list. Call this before the list is first read.
    fn read(&self) -> anyhow::Result<()> {
        self.known
            .as_ref()
            .map_or(Ok(()), |_| self.read_without(&[]))
    }

    /// Also removes the bugs with these IDs from the list.
    fn read_without(&self, forgotten: &[String]) -> anyhow::Result<()> {
        let methods = client::calls::names();
        for warning in scenarios::bugs::load(self.known.as_deref(), forgotten, &methods)? {
            errln!("gauntlet: warning: {warning}");
        }
        Ok(())
    }
}

/// Loads a scenario by name or path, and warns about parts of its file that are ignored.
fn scenario(name: &str) -> anyhow::Result<Scenario> {
    if search::triage::replay::is_sequence(name) {
        return Err(usage(format!(
            "{name} is not a scenario file: if it holds the requests of a hunt's finding, pass it to gauntlet hunt --replay"
        )));
    }
    let found = scenarios::find(name).map_err(|error| match hints::for_scenario(name) {
        Some(hint) => usage(hint),
        None => error.into(),
    })?;
    let of_requests = runner::campaign::request_warnings(&found);
    for warning in found.passed_over.iter().chain(&of_requests) {
        errln!("gauntlet: {name}:{warning}");
    }
    Ok(found)
}

/// A store with its exact release, for a command that is printed. An unknown branch is reported when it is resolved.
fn exact_or_unchanged(spec: &str) -> String {
    install::exact_spec(spec).unwrap_or_else(|_| spec.to_owned())
}

fn scenarios(names: &[String]) -> anyhow::Result<Vec<Scenario>> {
    names.iter().map(|name| scenario(name)).collect()
}

/// Runs the command line of this process and returns its exit code.
pub fn main() -> ExitCode {
    if std::env::args_os().len() == 1 {
        errln!("{INTRODUCTION}");
        return exit_code(Exit::Usage);
    }
    let matches = command().try_get_matches();
    let cli = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(mut error) => {
            hints::add_tip(&mut error, &command());
            let _ = error.print();
            let wrong = error.use_stderr();
            return exit_code(if wrong { Exit::Usage } else { Exit::Holds });
        }
    };
    debug_log::init(cli.verbose);
    std::panic::catch_unwind(|| run_verb(cli.verb)).unwrap_or_else(|_| exit_code(panics::exit()))
}

fn run_verb(verb: Verb) -> ExitCode {
    if reproduce::git_bisect::applies() {
        signals::set_exit_code(reproduce::git_bisect::INTERRUPTED);
    }
    // A member of the embedded store handles signals and panics as etcd does.
    if !matches!(verb, Verb::Store { .. }) {
        panics::install_hook();
        signals::install_handlers();
    }
    let result = match verb {
        Verb::Run(args) => run::main(&args),
        Verb::Ci(args) => ci::main(&args),
        Verb::Check(args) => check::check(&args),
        Verb::Report(args) => report::main(&args),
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
        Verb::Fault(args) => fault::main(&args),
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
    ExitCode::from(exit_status(exit))
}

/// The number with which this process reports `exit`.
fn exit_status(exit: Exit) -> u8 {
    if reproduce::git_bisect::applies() {
        reproduce::git_bisect::exit_code(exit)
    } else {
        exit.code()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        command().debug_assert();
    }

    #[test]
    fn released_spellings_are_aliases() {
        for (line, flag, alias) in [
            ("gauntlet run steady FLAG 5s", "--for", "--time"),
            ("gauntlet test FLAG 5s -- true", "--for", "--time"),
            ("gauntlet reproduce runs FLAG 7", "--runs", "--attempts"),
            ("gauntlet selftest FLAG 7", "--runs", "--seeds"),
        ] {
            let parse = |flag| {
                let cli = Cli::try_parse_from(line.replace("FLAG", flag).split(' '));
                format!("{:?}", cli.unwrap())
            };
            assert_eq!(parse(flag), parse(alias));
        }
    }

    #[test]
    fn commands_in_the_documentation_parse() {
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
            let mut words = shlex::split(&line).unwrap_or_else(|| panic!("{line}"));
            // The shell takes a redirection.
            words.truncate(words.iter().take_while(|word| *word != ">").count());
            if let Err(error) = Cli::try_parse_from(words) {
                panic!("{line}: {error}");
            }
            seen += 1;
        }
        assert!(seen > 40, "{seen}");
    }

    #[test]
    fn command_lines_of_earlier_releases_still_parse() {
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
