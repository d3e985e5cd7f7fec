//! Says what etcd rejected in a run that passed: writes that took effect nevertheless, and steps that it accepted only later.

use checker::checks::writes_applied_despite_alarm;
use checker::history::words::{count, printable};
use checker::history::{Asked, ErrorOrigin, Outcome, Purpose};

use crate::clock::run_length;
use crate::faults::FaultSpan;
use crate::recorded::Recorded;

/// A shorter series of rejections is an ordinary retry, as during an election.
const LASTING_NS: u64 = 1_000_000_000;

/// The most steps that are named.
const STEPS_MAX: usize = 2;

/// Sentences without a full stop.
pub(super) fn of(recorded: &Recorded<'_>) -> Vec<String> {
    let mut requests: Vec<_> = recorded.run.asked_for(Purpose::Nemesis).collect();
    requests.sort_by_key(|asked| asked.at);
    let steps = recorded
        .faults
        .iter()
        .filter_map(|step| delayed_step(step, &requests));
    applied_writes(recorded)
        .into_iter()
        .chain(steps.take(STEPS_MAX))
        .collect()
}

fn rejection(outcome: &Outcome) -> Option<&str> {
    match outcome {
        Outcome::Error {
            origin: ErrorOrigin::Server,
            message,
            ..
        } => Some(message.trim_start_matches("etcdserver: ")),
        _ => None,
    }
}

fn applied_writes(recorded: &Recorded<'_>) -> Option<String> {
    let writes = writes_applied_despite_alarm(recorded.run);
    let error = printable(rejection(writes.first()?.outcome?)?);
    Some(format!(
        "{} failed with \"{error}\" and still took effect, which etcd allows",
        count(writes.len(), "write")
    ))
}

/// Describes a step whose request was rejected repeatedly before it succeeded. `requests` are in the order of time.
fn delayed_step(step: &FaultSpan<'_>, requests: &[&Asked]) -> Option<String> {
    let ended = step.ended?;
    let own = &requests[requests.partition_point(|asked| asked.at < step.from)..];
    let own = &own[..own.partition_point(|asked| asked.until <= ended)];
    let last = own
        .iter()
        .rfind(|asked| rejection(&asked.outcome).is_some())?;
    let attempts = || own.iter().filter(|asked| asked.request == last.request);
    attempts().find(|asked| asked.at > last.at && asked.outcome.response().is_some())?;
    let error = rejection(&last.outcome)?;
    let rejected: Vec<_> = attempts()
        .filter(|asked| rejection(&asked.outcome) == Some(error))
        .collect();
    let lasted = last.at.saturating_sub(rejected.first()?.at);
    (lasted >= LASTING_NS).then(|| {
        format!(
            "{} was rejected {} in {} with \"{}\"",
            step.action,
            count(rejected.len(), "time"),
            run_length(lasted),
            printable(error)
        )
    })
}
