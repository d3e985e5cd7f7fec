//! Runs the user's own tests against a cluster under faults: the engine of `gauntlet test`.
//!
//! [`run_command`] runs the user's test command without faults, and then with them. Every execution gets a new cluster
//! and a run directory of its own, so that it never sees the keys of an earlier one. The test command can request
//! faults through [`control`]. For tests that start etcd themselves, [`envtest`] presents a cluster as one `etcd`
//! process.
//!
//! The user's command may enable auth; gauntlet then logs in with the `root` password that the command set. The command
//! may also remove or kill members, and killed members are restarted at the end.
//!
//! # How faults are confirmed
//!
//! A client-facing fault hits the member with the most watches, or else the one with the latest request. Flapping is
//! confirmed by counting resets, a lost response by seeing the discarded response, a compaction by a rejected read, a
//! blackhole by the peer traffic that passes the proxies, an outage by the leases' TTLs, and token expiry by a rejected
//! token.
//!
//! # How client libraries react
//!
//! Each library was tested once per fault, on etcd 3.7.4 with seed 1. The program watches a prefix on one member, puts
//! keys through another, and keeps a 3 s lease alive. It then compares its events with the stored keys.
//!
//! * Go clientv3 3.6.17 gets all events when connections flap, and returns errors for a lost response and a compaction.
//!   In a blackhole, a watch that requires a leader gets "no leader". It reports a lost lease, and recovers from token
//!   expiry.
//! * jetcd 0.8.7 loses events when connections flap, and closes the watch after "no leader". After token expiry, a put
//!   and a new watch fail. Otherwise it reacts like clientv3.
//! * Node's etcd3 1.1.2 loses events when connections flap, writes twice after a lost response or a blackhole, and
//!   cancels a compacted watch without a reason. It reports a lost lease, and cannot add watches after token expiry.
//! * python-etcd3 0.12.0 returns errors, and does not resume watches. It sees TTL 0 after an outage, and cannot use
//!   passwords.
//! * etcd3gw 2.8.0 blocks in its watch after flapping, a compaction or an outage. It returns an error for a lost
//!   response, sees TTL -1 after an outage, and has no password option.
//!
//! The last three get events late in a blackhole. Two nodes of Patroni 4.1.5 that competed for the leader key kept
//! their caches current, registered again after the outage, and recovered from token expiry.

mod command;
pub(crate) mod control;
pub(crate) mod envtest;
mod execution;
mod options;
mod passwords;
mod schedule;
mod supervisor;

use std::path::Path;
use std::time::Duration;

use checker::verdict::Exit;
use reports::test_result::{TestOutcome, TestRecord, TestRun};
use runner::system::signals;

pub(crate) use self::execution::JudgedRun;
pub(crate) use self::options::TestOptions;
pub(crate) use self::passwords::MASK as PASSWORD_MASK;
pub use self::supervisor::supervisor_main;
use crate::tester::execution::Execution;
use crate::tester::schedule::Schedule;

/// The default time limit of a test command whose duration is not known yet.
const FIRST_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The default time limit of a test command under faults is this multiple of its fault-free duration, plus a margin.
const TIMEOUT_FACTOR: u32 = 10;
const TIMEOUT_MARGIN: Duration = Duration::from_secs(180);

/// Runs the user's test command until the test has a result, and returns the last run, which holds that result.
/// `on_run` is called after each run, with whether the scenario's faults were enabled in it.
pub(crate) fn run_command(
    options: &TestOptions,
    mut on_run: impl FnMut(&TestRun, bool),
) -> anyhow::Result<JudgedRun> {
    signals::intercept();
    let _held = signals::held();
    let prepared = options.prepare()?;
    let mut execution = Execution {
        options,
        run_options: &prepared.options,
        timeout: options.timeout.unwrap_or(FIRST_TIMEOUT),
    };

    let judge_failure = |dir: &Path, other_runs| {
        let record = TestRecord {
            other_runs,
            ..options.record(&[])
        };
        execution::judge(dir, &record, &prepared.options)
    };

    let baseline = match execution.run(&schedule::without_faults(&prepared.plan), None)? {
        Ok(baseline) => baseline,
        Err(dir) => return judge_failure(&dir, Vec::new()),
    };
    let mut schedule = Schedule::new(&prepared.plan, &baseline.usage);
    let steers_itself = baseline.has_requested_faults && options.scenario.is_none();
    let is_baseline = schedule.has_faults() && !steers_itself;
    let mut record = TestRecord {
        is_baseline,
        omitted: schedule.omitted().to_vec(),
        ..baseline.record.clone()
    };
    if steers_itself {
        record.scenario.clear();
        record.omitted.clear();
    }
    let intentions = checker::harm::Baseline::read(&baseline.dir)?;
    let mut judged = execution::judge(&baseline.dir, &record, &prepared.options)?;
    on_run(&judged.result.run, false);
    if !is_baseline {
        return Ok(judged);
    }

    let default_timeout = TIMEOUT_FACTOR * baseline.took() + TIMEOUT_MARGIN;
    execution.timeout = options.timeout.unwrap_or(default_timeout);
    while can_continue(&judged) {
        let other_runs = judged.result.runs().cloned().collect();
        let finished = match execution.run(&schedule.plan(), schedule.first_request_after())? {
            Ok(finished) => finished,
            Err(dir) => return judge_failure(&dir, other_runs),
        };
        record = TestRecord {
            omitted: record.omitted,
            baseline: intentions.clone(),
            other_runs,
            ..finished.record.clone()
        };
        judged = execution::judge(&finished.dir, &record, &prepared.options)?;
        on_run(&judged.result.run, true);
        let has_met_fault = !judged.result.run.faults.is_empty();
        if finished.took() <= options.after || !schedule.advance(&finished.progress(has_met_fault))
        {
            break;
        }
    }
    Ok(judged)
}

/// Whether another run could change the result. A known bug of the store does not end the test.
fn can_continue(judged: &JudgedRun) -> bool {
    let result = &judged.result;
    let is_open = matches!(
        result.outcome,
        TestOutcome::Passed | TestOutcome::NoFaultMet | TestOutcome::ChecksSkipped
    );
    is_open
        && matches!(
            Exit::of(result.exit),
            Exit::Holds | Exit::Inconclusive | Exit::Known
        )
}
