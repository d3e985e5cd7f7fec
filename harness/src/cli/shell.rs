//! Shell completions and man pages.

use std::path::PathBuf;

use clap::Command;
use clap_complete::Shell;
use runner::system::console::out;
use runner::system::output::{Output, OutputKind};
use runner::system::usage::usage;

use crate::cli::conclusion::Conclusion;

#[derive(Debug, clap::Args)]
pub(super) struct Completions {
    /// The shell. To enable completions in the current bash session: source <(gauntlet completions bash).
    shell: Shell,
}

#[derive(Debug, clap::Args)]
pub(super) struct Man {
    /// Directory to write the pages to, for example ~/.local/share/man/man1.
    dir: PathBuf,
}

pub(super) fn completions(args: &Completions, command: &mut Command) -> anyhow::Result<Conclusion> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, command, "gauntlet", &mut script);
    out(format_args!("{}", String::from_utf8(script)?));
    Ok(Conclusion::DONE)
}

pub(super) fn man(args: &Man, command: Command) -> anyhow::Result<Conclusion> {
    std::fs::create_dir_all(&args.dir)
        .map_err(|error| usage(format!("{}: {error}", args.dir.display())))?;
    let mut command = command.disable_help_subcommand(true);
    command.build();
    let (mut commands, mut pages) = (vec![&command], Vec::new());
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands().filter(|sub| !sub.is_hide_set()));
        let page = clap_mangen::Man::new(command.clone());
        let output = Output::create(
            &args.dir.join(page.get_filename()),
            OutputKind::ManPage,
            &[],
        )?;
        pages.push((page, output));
    }
    for (page, output) in pages {
        let mut text = Vec::new();
        page.render(&mut text)?;
        output.write(&text)?;
    }
    Ok(Conclusion::DONE)
}
