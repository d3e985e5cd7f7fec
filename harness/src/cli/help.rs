//! The top-level help screen, which groups the commands by task.

use std::fmt::Write as _;

use clap::Command;
use clap::builder::StyledStr;

/// Headings with their commands, from the most widely used to the maintainers' tools.
const GROUPS: &[(&str, &[&str])] = &[
    (
        "Start here",
        &["run", "ci", "audit", "inspect", "test", "fault"],
    ),
    (
        "Find and narrow down bugs",
        &["hunt", "reproduce", "shrink", "bisect"],
    ),
    (
        "Work with recorded runs",
        &["check", "report", "serve", "history", "prune"],
    ),
    ("Set up", &["list", "etcd", "doctor", "completions", "man"]),
    (
        "Maintain gauntlet and its scenarios",
        &[
            "selftest", "ledger", "coverage", "model", "symbols", "store",
        ],
    ),
];

/// Replaces clap's single list of commands with [`GROUPS`].
pub(super) fn with_groups(command: Command) -> Command {
    let styles = command.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut template = StyledStr::from("{about-with-newline}\n{usage-heading} {usage}\n");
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
