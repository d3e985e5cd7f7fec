//! `gauntlet hunt --replay`.

use std::path::Path;

use checker::verdict::Verdict;
use hunter::worker::runners;
use runner::run::judging;
use runner::system::console::{out_painted, outln};
use runner::system::usage::usage;
use triage::replay::{read, verdict};

use super::{Args, allowing_known};
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) fn main(args: &Args, file: &Path) -> anyhow::Result<Conclusion> {
    let sequence = read(file)?;
    let runner = &runners(&args.options(), &args.out.join("replays"))?[0];
    let other = sequence.setup.other_store();
    if let Some(other) = other.filter(|other| !runner.others.contains_key(*other)) {
        return Err(usage(format!(
            "{}:1: these requests compare two stores; add --store {}",
            file.display(),
            reports::quoted(other)
        )));
    }
    let played = runner.play(&sequence, 1)?;
    let (_, story) = judging::judge_and_write(&played.dir, false)?;
    let report = played.dir.join("report.html").display().to_string();
    let (verdict, exit) = verdict(&played);
    let reason = played.seen.first().and_then(|seen| seen.by_design);
    match (verdict, reason) {
        (Verdict::Violated, _) => out_painted(&reports::terminal_text(&story, &report, "")),
        (Verdict::Holds, Some(reason)) => {
            outln!("These requests reproduced only intended behaviour: {reason}.")
        }
        (Verdict::Holds, None) => {
            outln!("These requests reproduced no bug.\n\n  Report     {report}")
        }
        _ => outln!(
            "The members' data could not be compared: the cluster stopped, or took too long to respond.\n\n  Report     {report}"
        ),
    }
    let lines = Coverage::some_of(played.sent.lines.len(), sequence.lines.len(), "line(s)");
    Ok(Conclusion::new(
        allowing_known(exit, args.allow_known),
        lines,
    ))
}
