//! `gauntlet hunt --replay`.

use std::path::Path;

use checker::verdict::Verdict;
use reports::rows;
use runner::judging;
use runner::system::console::{out_painted, outln, short_path};
use runner::system::usage::usage;
use search::hunter::worker::runners;
use search::triage::replay::read;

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
    let (_, story) = judging::judge_and_write(played.dir()?, false)?;
    let report = short_path(played.dir()?).join("report.html");
    let outcome = &played.outcome;
    let reason = played.seen.first().and_then(|seen| seen.by_design);
    let print = |sign, sentence: &str| {
        outln!("{}", rows::headline(sign, sentence));
        outln!("{}", rows::path("Report", &report));
    };
    match (outcome.verdict, reason) {
        (Some(Verdict::Violated), _) => out_painted(&reports::terminal_text(
            &story,
            &report.to_string_lossy(),
            "",
        )),
        _ if outcome.ops == 0 => print(
            '?',
            "No request was sent: the file has none that the store takes.",
        ),
        (Some(Verdict::Holds), Some(reason)) => print(
            '✓',
            &format!("These requests reproduced only intended behaviour: {reason}."),
        ),
        (Some(Verdict::Holds), None) => print('✓', "These requests reproduced no bug."),
        _ => print(
            '?',
            "The members' data could not be compared: the cluster stopped, or took too long to respond.",
        ),
    }
    let lines = Coverage::some_of(
        usize::try_from(outcome.ops)?,
        sequence.lines.len(),
        "line(s)",
    );
    Ok(Conclusion::new(
        allowing_known(outcome.exit(), args.allow_known),
        lines,
    ))
}
