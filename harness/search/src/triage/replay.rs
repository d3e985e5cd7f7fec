//! Replays the requests of a hunt's finding, and judges the replay like a scenario's run.

use std::path::Path;
use std::time::Instant;

use crate::hunter::session::HuntRunner;
use checker::verdict::{Exit, Verdict};
use runner::campaign::exit_code::exit_of;
use runner::judging;
use runner::run::{Outcome, StoreFailed};
use runner::sequence::Sequence;
use runner::system::console::causes;
use runner::system::usage::usage;

/// Whether an argument names a request sequence file rather than a scenario.
pub fn is_sequence(name: &str) -> bool {
    name.ends_with(".jsonl")
}

pub fn read(file: &Path) -> anyhow::Result<Sequence> {
    let name = file.display().to_string();
    let text = checker::history::limits::REQUESTS
        .read_text(file)
        .map_err(|error| usage(format!("cannot read {name}: {error}")))?;
    Sequence::parse(&name, &text).map_err(|error| usage(format!("{error:#}")))
}

/// Like [`Cell::run`](runner::campaign::Cell::run), but for a request sequence.
pub(crate) fn outcome(
    sequence: &Sequence,
    runner: &HuntRunner,
    seed: u64,
) -> anyhow::Result<Outcome> {
    let began = Instant::now();
    let plan = runner.plan(sequence, seed)?;
    let played = match runner.play(sequence, seed) {
        Ok(played) => played,
        Err(error) if error.is::<StoreFailed>() => {
            return Ok(Outcome::without(&plan, Exit::Inconclusive, causes(&error)));
        }
        Err(error) if exit_of(&error) == Exit::Inconclusive => return Err(error),
        // An old release may lack a flag.
        Err(error) => return Ok(Outcome::without(&plan, exit_of(&error), causes(&error))),
    };
    let (_, story) = judging::judge_and_write(played.dir()?, false)?;
    // A build that does not start shows nothing about the sequence's requests.
    if played.outcome.ops == 0 && !sequence.lines.is_empty() && !played.seen.is_empty() {
        let report = played.dir()?.join("report.html");
        let why = format!("{} See {}", story.sentence, report.display());
        return Ok(Outcome::without(&plan, Exit::Inconclusive, why));
    }
    let mut outcome = played.outcome;
    if outcome.verdict == Some(Verdict::Violated) {
        outcome.sentence.clone_from(&story.sentence);
        outcome.story = Some(story);
    }
    outcome.time_to_verdict_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    Ok(outcome)
}
