//! `gauntlet history`: conversions between formats.

use std::io::BufWriter;
use std::path::PathBuf;

use clap::Subcommand;
use foreign::Error;
use foreign::export::{jepsen_edn, own_jsonl};
use foreign::import::Format;
use runner::BUILD;
use runner::system::console::errln;
use runner::system::output::{Output, OutputKind};
use runner::system::usage::usage;

use super::check_file::{describe_lines, read_file};
use crate::cli::conclusion::Conclusion;

const EXAMPLES: &str = "\
Examples:
  gauntlet history convert jepsen.log history.edn --to jepsen-edn
  gauntlet history convert /tmp/TestRobustness history.jsonl --to history-jsonl

--to jepsen-edn accepts every format except porcupine-kv; an etcd history becomes one register per key.

--to history-jsonl accepts etcd-robustness, and compact-jsonl with revisions.";

#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Convert a history to another format, and report what that format cannot express.
    #[command(after_help = EXAMPLES)]
    Convert(ConvertArgs),
}

#[derive(Debug, clap::Args)]
pub(super) struct ConvertArgs {
    /// A history file, or a report directory of etcd's robustness test.
    input: PathBuf,
    /// The file to write.
    output: PathBuf,
    /// Format of the input [default: detected from its content].
    #[arg(long)]
    from: Option<Format>,
    /// Format of the output.
    #[arg(long)]
    to: Format,
}

pub(super) fn main(verb: &Verb) -> anyhow::Result<Conclusion> {
    let Verb::Convert(args) = verb;
    let (to, path) = (args.to, args.output.display());
    if !matches!(to, Format::JepsenEdn | Format::HistoryJsonl) {
        return Err(usage(format!(
            "cannot convert to {to}; pass --to jepsen-edn or --to history-jsonl"
        )));
    }
    let inputs = std::slice::from_ref(&args.input);
    let output = Output::create(&args.output, OutputKind::History, inputs)?;
    let (from, history, lines) = read_file(&args.input, args.from)?;
    let file = BufWriter::new(output.file());
    let exported = match to {
        Format::HistoryJsonl => own_jsonl(&history, from, BUILD, file),
        _ => jepsen_edn(&history, file),
    };
    let exported = exported.map_err(|error| match error {
        Error::Unfit(why) => usage(why),
        Error::Write(error) => anyhow::Error::new(error).context(format!("cannot write {path}")),
    })?;
    let messages = output.messages();
    output.commit()?;
    let count = exported.operations;
    messages.line(format_args!("{path}: {from} to {to}, {count} operations"));
    for (what, number) in &exported.left_out {
        messages.line(format_args!("  not expressed: {number} {what}"));
    }
    if let Some(lines) = lines.filter(|lines| lines.events < lines.total) {
        errln!("{}", describe_lines(lines));
    }
    if let Some(cut) = history.cut() {
        messages.line(format_args!(
            "  the output is truncated, like the input: {cut}"
        ));
    }
    Ok(Conclusion::DONE)
}
