//! The help screens, which group commands and flags by task.

use std::fmt::Write as _;

use clap::Command;
use clap::builder::StyledStr;

/// Headings with their commands, from the most widely used to the maintainers' tools.
pub(super) const GROUPS: &[(&str, &[&str])] = &[
    (
        "Start here",
        &["run", "list", "ci", "reproduce", "check", "report"],
    ),
    (
        "Examine your cluster or client",
        &["audit", "inspect", "test", "fault"],
    ),
    ("Find and narrow down bugs", &["hunt", "shrink", "bisect"]),
    ("Work with recorded runs", &["serve", "history", "prune"]),
    ("Set up", &["etcd", "doctor", "completions", "man"]),
    (
        "Maintain gauntlet and its scenarios",
        &[
            "selftest", "ledger", "coverage", "model", "symbols", "store",
        ],
    ),
];

const EXAMPLE: &str = "\
Catch a real etcd bug, planted in the embedded store:
  gauntlet run defrag-crash --bug 14685";

const CONNECTION: &str =
    "endpoints cacert cert key insecure-skip-tls-verify insecure-transport user password";
const UPLOAD: &str = "upload upload-command upload-timeout";

/// The commands with long help: a command, a heading, and the flags under it.
#[rustfmt::skip]
const FLAG_HEADINGS: &[(&str, &str, &str)] = &[
    ("run", "Store", "store without releases bug etcd-arg"),
    ("run", "Scenario", "nemesis workload for members set tls crash-states"),
    ("run", "Runs", "seed runs jobs first-port dry-run"),
    ("run", "Results", "expect known out json keep-data"),
    ("run", "Running cluster", CONNECTION),
    ("run", "Running cluster", "key-prefix allow-cluster-wide write-budget"),
    ("ci", "What to test", "suite nemesis workload store against bug etcd-arg"),
    ("ci", "Runs", "runs for jobs shard seed"),
    ("ci", "Results", "strict allow-reduced known out private-out artifact json"),
    ("ci", "Uploads", UPLOAD),
    ("hunt", "What to test", "store bug etcd-arg by forget known"),
    ("hunt", "Sessions", "for seed jobs shard"),
    ("hunt", "Findings", "out replay list allow-known shrink-known"),
    ("hunt", "Uploads", UPLOAD),
    ("audit", "Results", "all fail-on prove out json known"),
    ("audit", "Running cluster", CONNECTION),
    ("inspect", "Files", "wal-dir release unpack-limit"),
    ("inspect", "Results", "keys values entry json html"),
    ("inspect", "Repair", "salvage repair-from"),
    ("inspect", "Running cluster", CONNECTION),
    ("test", "Store", "store envtest"),
    ("test", "Faults", "seed for after timeout"),
    ("test", "Results", "values strict json out"),
    ("reproduce", "What to repeat", "run store anyway allow-command"),
    ("reproduce", "Runs", "runs all jobs"),
    ("reproduce", "Verifying a fix", "expect rate miss-chance"),
    ("reproduce", "Results", "out json known"),
    ("check", "Results", "write json known"),
    ("check", "History files", "format model initial whole"),
    ("check", "Search limits", "budget-configurations budget-bytes threads timeout"),
];

/// Moves the flags of [`FLAG_HEADINGS`] under their headings, which appear in the table's order.
pub(super) fn with_flag_headings(mut command: Command) -> Command {
    for (name, heading, flags) in FLAG_HEADINGS {
        command = command.mut_subcommand(name, |mut subcommand| {
            let flags = Vec::from_iter(flags.split(' '));
            let listed = subcommand
                .get_arguments()
                .filter(|arg| arg.get_long().is_some_and(|long| flags.contains(&long)));
            for id in Vec::from_iter(listed.map(|arg| arg.get_id().clone())) {
                subcommand = subcommand.mut_arg(id, |arg| arg.help_heading(*heading));
            }
            subcommand
        });
    }
    command
}

/// Replaces clap's single list of commands with [`GROUPS`].
pub(super) fn with_groups(command: Command) -> Command {
    let styles = command.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut template = StyledStr::from(format!(
        "{{about-with-newline}}\n{EXAMPLE}\n\n{{usage-heading}} {{usage}}\n"
    ));
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for subcommand in names
            .iter()
            .filter_map(|name| command.find_subcommand(name))
        {
            let name = subcommand.get_name();
            let about = subcommand.get_about().cloned().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:<12}{literal:#}{about}");
        }
    }
    let _ = write!(
        template,
        "\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_listed_once_on_one_line() {
        let mut command = crate::cli::command();
        let help = command.render_help().to_string();
        for subcommand in command
            .get_subcommands()
            .filter(|it| it.get_name() != "help")
        {
            let start = format!("  {:<12}", subcommand.get_name());
            let lines: Vec<_> = help
                .lines()
                .filter(|line| line.starts_with(&start))
                .collect();
            assert_eq!(lines.len(), 1, "{start}\n{help}");
            assert!((30..=80).contains(&lines[0].len()), "{}", lines[0]);
        }
        let grouped = GROUPS.iter().flat_map(|(_, names)| *names);
        for name in grouped {
            assert!(command.find_subcommand(name).is_some(), "{name}");
        }
    }

    #[test]
    fn commands_with_many_flags_have_each_under_a_heading() {
        for command in crate::cli::command().get_subcommands() {
            let name = command.get_name();
            let visible = command.get_arguments().filter(|arg| !arg.is_hide_set());
            let mut flags = Vec::from_iter(visible.filter_map(clap::Arg::get_long));
            let rows = FLAG_HEADINGS.iter().filter(|row| row.0 == name);
            let mut listed = Vec::from_iter(rows.flat_map(|row| row.2.split(' ')));
            if flags.len() > 10 || !listed.is_empty() {
                flags.sort_unstable();
                listed.sort_unstable();
                assert_eq!(flags, listed, "{name}");
            }
        }
    }

    /// clap wraps each line at 100 columns. That breaks a longer example, and wraps a paragraph of several lines twice.
    #[test]
    fn examples_fit_and_paragraphs_are_left_for_clap_to_wrap() {
        let mut commands = vec![crate::cli::command()];
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands().cloned());
            let help = command.get_after_help().cloned().unwrap_or_default();
            for paragraph in help.to_string().split("\n\n") {
                for line in paragraph.lines().skip(1) {
                    assert!(line.starts_with("  ") && line.len() <= 100, "{line}");
                }
            }
        }
    }
}
