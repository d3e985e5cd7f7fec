//! Reproduces a run of `gauntlet test`. Each attempt is the whole test, from its stored command line.
//!
//! That line is untrusted. It is parsed, and never passed to a shell. Whatever it executes or loads needs consent, and
//! its `--out` is replaced.

use std::collections::BTreeSet;

use crate::tester::envtest::WrappedCommand;
use crate::tester::{JudgedRun, PASSWORD_MASK};
use anyhow::Context as _;
use checker::history::Folder;
use checker::history::words::printable;
use checker::verdict::Exit;
use reports::test_result::TestRecord;
use reports::{allow_flags, quoted};
use runner::campaign::resolve;
use runner::judging;
use runner::run::Outcome;
use runner::system::console::{causes, errln, outln};
use runner::system::signals;
use runner::system::usage::usage;
use scenarios::plan::Plan;
use search::triage::original::Original;
use search::triage::proof::{Evidence, FailureRate};
use search::triage::rerun::Rerun;
use search::triage::stored_test::TestEnd;

use super::{Args, Attempt, Report};
use crate::cli::test::{self, Args as TestArgs};

pub(super) fn reproduce(
    args: &Args,
    original: &Original,
    record: &TestRecord,
    report: &mut Report,
) -> anyhow::Result<Exit> {
    let goal = args.goal(original, FailureRate::of_job(original.hits))?;
    let mut test = parse_allowed(&args.again.rerun(), original, record)?;
    test.json = args.json;
    if args.expect.is_some()
        && let Err(error) = resolve(&test.store, &[])
    {
        errln!("gauntlet: this build cannot be judged: {}", causes(&error));
        return Ok(Exit::NothingRan);
    }
    args.announce(
        goal,
        original,
        original.plan.planted.is_some(),
        args.rate.is_some(),
    );
    let before = TestEnd {
        outcome: &original.outcome,
        record,
    };
    let _held = signals::held();
    while report.tally.needs_more(goal, report.tally.runs()) && signals::received().is_none() {
        let judged = match test.run()? {
            WrappedCommand::Judged(judged) => judged,
            WrappedCommand::NoCluster(end) => {
                errln!("gauntlet: your command {end}, and started no etcd.");
                return Ok(Exit::NothingRan);
            }
        };
        let attempt = classify(args, before, &judged)?;
        if attempt.result == Evidence::Passed && !args.again.rerun().anyway {
            check_same_faults(&original.plan, &judging::read_plan(&judged.dir)?)?;
        }
        let is_first_of_kind = report
            .attempts
            .iter()
            .all(|other| other.result != attempt.result);
        if is_first_of_kind && !args.json {
            test::print_result(&judged);
        }
        report.tally.add(attempt.result, &attempt.outcome);
        report.attempts.push(attempt);
    }
    if !args.json {
        outln!("{}", report.tally.summary(goal, before.outcome));
    }
    if signals::received().is_some() {
        return Ok(Exit::Inconclusive);
    }
    report.miss_chance = report.tally.miss_chance(goal);
    Ok(match report.tally.exit(goal) {
        // The command failed in another way, so no attempt reproduced the failure.
        Exit::CommandFailed => Exit::Violated,
        exit => exit,
    })
}

/// The scenario is read again, and may have been edited. A pass without the original faults shows nothing.
fn check_same_faults(original: &Plan, now: &Plan) -> anyhow::Result<()> {
    let actions = |plan: &Plan| {
        plan.steps
            .iter()
            .map(|step| step.action.name())
            .collect::<BTreeSet<_>>()
    };
    match actions(original).difference(&actions(now)).next() {
        Some(action) => Err(usage(format!(
            "the test's scenario no longer has the step {action}: restore it, or pass --anyway"
        ))),
        None => Ok(()),
    }
}

fn classify(args: &Args, before: TestEnd<'_>, judged: &JudgedRun) -> anyhow::Result<Attempt> {
    let dir = &judged.dir;
    let outcome = Outcome {
        dir: Some(dir.clone()),
        sentence: judged.story.sentence.clone(),
        ..Outcome::of_judgement(&judging::read_plan(dir)?, &judging::read_verdict(dir)?)
    };
    let now = TestEnd {
        outcome: &outcome,
        record: &judging::read_test_record(Folder::Dir(dir))?.context("the test left no record")?,
    };
    let of_store = match args.expect {
        Some(_) => Evidence::by_guarantee(before.outcome, &outcome),
        None => Evidence::by_finding(before.outcome, &outcome),
    };
    let result = before.classify(now, of_store);
    Ok(Attempt { result, outcome })
}

/// Parses the stored command line. Fails unless it is complete, and the user has allowed all of it.
fn parse_allowed(
    rerun: &Rerun<'_>,
    original: &Original,
    record: &TestRecord,
) -> anyhow::Result<TestArgs> {
    let reject = |advice: &str| {
        usage(format!(
            "{} is a run of this test:\n  {}\nNothing was run. {advice}",
            original.name,
            printable(&record.again)
        ))
    };
    let Some(mut test) = TestArgs::parse_stored(&record.again) else {
        return Err(reject(
            "It has no command that gauntlet can repeat: run your tests again.",
        ));
    };
    let command: Vec<_> = test.command.iter().map(|word| quoted(word)).collect();
    let command = command.join(" ");
    if command.contains(PASSWORD_MASK) {
        return Err(reject(
            "Its passwords were not stored: fill them in, and run it yourself.",
        ));
    }
    rerun.out.clone_into(&mut test.out);
    let mut texts = vec![command.as_str()];
    match rerun.store {
        Some(store) => test.store.clone_from(store),
        None if scenarios::is_release(&test.store) => {}
        None => texts.push(&test.store),
    }
    // A scenario file can name programs too.
    texts.extend(
        test.scenario
            .as_deref()
            .filter(|name| name.contains(['/', '.'])),
    );
    texts.retain(|text| !rerun.allowed.iter().any(|allowed| allowed == text));
    if !texts.is_empty() {
        return Err(reject(&format!(
            "If you trust it, add{}",
            allow_flags(&texts)
        )));
    }
    Ok(test)
}
