//! One execution of the user's test command, on a cluster of its own.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use client::rpc::Credentials;
use reports::Story;
use reports::test_result::{TestRecord, TestResult};
use runner::judging;
use runner::nemesis::ClientUsage;
use runner::run::{RunOptions, SearchStatus, StoreFailed, put_away_judged};
use runner::system::runtime;
use runner::tap::drive::{TestCluster, drive};
use scenarios::plan::{Plan, StepPhase};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::tester::command::RunningCommand;
use crate::tester::control;
use crate::tester::control::ControlServer;
use crate::tester::options::TestOptions;
use crate::tester::schedule::Progress;

/// How long the processes of the user's test command may take to exit after SIGTERM.
const TERMINATE_GRACE: Duration = Duration::from_secs(10);

/// A fault that should hit the test command's first request starts this long before that request is expected.
const FAULT_LEAD: Duration = Duration::from_millis(150);

/// How long the user's test command must keep running after a fault for its reaction to count as tested.
const REACTION_TIME: Duration = Duration::from_secs(2);

const FIRST_REQUEST_POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) struct Execution<'a> {
    pub(crate) options: &'a TestOptions,
    pub(crate) run_options: &'a RunOptions,
    pub(crate) timeout: Duration,
}

/// An execution that has been recorded, but not judged.
pub(crate) struct FinishedRun {
    pub(crate) dir: PathBuf,
    pub(crate) record: TestRecord,
    pub(crate) usage: ClientUsage,
    pub(crate) has_requested_faults: bool,
    started: Instant,
    /// The step indexes of the client-facing faults after which the test command kept running for [`REACTION_TIME`].
    tested_steps: Vec<usize>,
}

/// A run with its reports written.
pub(crate) struct JudgedRun {
    pub dir: PathBuf,
    pub story: Story,
    pub result: TestResult,
}

impl FinishedRun {
    pub(crate) fn took(&self) -> Duration {
        Duration::from_nanos(self.record.ended_at - self.record.started_at)
    }

    pub(crate) fn progress(&self, has_met_fault: bool) -> Progress {
        let first_request = self.usage.first_request.unwrap_or(self.started);
        Progress {
            has_met_fault,
            tested_steps: self.tested_steps.clone(),
            first_request_after: first_request.duration_since(self.started),
        }
    }
}

impl Execution<'_> {
    /// Runs the user's test command once. The fault steps begin with its first request, or shortly before it if
    /// `first_request_after` says when to expect that request. If the store crashes or never serves, so that the
    /// execution cannot finish, the inner error is the run's directory.
    pub(crate) fn run(
        &self,
        plan: &Plan,
        first_request_after: Option<Duration>,
    ) -> anyhow::Result<Result<FinishedRun, PathBuf>> {
        let clients =
            async |cluster: &TestCluster| self.run_on(cluster, plan, first_request_after).await;
        // Proxying and recording are faster on one worker thread than on two that keep waking each other.
        let driven =
            runtime(1)?.block_on(drive(plan, self.run_options, self.options.values, clients));
        Ok(match driven {
            Ok(driven) => Ok(FinishedRun {
                dir: driven.dir,
                ..driven.result
            }),
            Err(error) => Err(error.downcast::<StoreFailed>()?.dir),
        })
    }

    async fn run_on(
        &self,
        cluster: &TestCluster,
        plan: &Plan,
        first_request_after: Option<Duration>,
    ) -> anyhow::Result<FinishedRun> {
        let control =
            ControlServer::start(cluster, plan.first_unplanned_step(), self.options.seed).await?;
        let has_ended = Notify::new();
        let command = async {
            sleep(
                first_request_after
                    .map_or(Duration::ZERO, |after| FAULT_LEAD.saturating_sub(after)),
            )
            .await;
            self.run_command(cluster, plan, &control, &has_ended).await
        };
        let faults = async {
            let is_due = async {
                match first_request_after {
                    Some(after) => {
                        sleep(after.saturating_sub(FAULT_LEAD).max(self.options.after)).await
                    }
                    None => wait_for_first_request(cluster, self.options.after).await,
                }
            };
            tokio::select! {
                () = is_due => {}
                () = has_ended.notified() => return Ok(()),
            }
            inject_faults(cluster, plan).await
        };
        let (mut finished, ()) = tokio::try_join!(command, faults)?;
        finished.has_requested_faults = control.stop().await > 0;
        Ok(finished)
    }

    async fn run_command(
        &self,
        cluster: &TestCluster,
        plan: &Plan,
        control: &ControlServer,
        has_ended: &Notify,
    ) -> anyhow::Result<FinishedRun> {
        let endpoints = cluster.endpoints().await?.join(",");
        let words = self.options.command.iter();
        let words: Vec<_> = words
            .map(|word| word.replace("{endpoints}", &endpoints))
            .collect();
        let env = environment(plan, &endpoints, control.url());
        let (started, started_at) = (Instant::now(), cluster.now());
        let mut command = RunningCommand::start(&words, env, self.options.reserve_stdout)?;
        let end = command.wait(self.timeout).await?;
        let (ended, ended_at) = (Instant::now(), cluster.now());
        has_ended.notify_one();
        tokio::join!(cluster.record_exit(), cluster.nemesis.stop());
        let processes = command.process_names();
        command.stop(TERMINATE_GRACE).await;

        let mut completed = cluster.nemesis.completed_client_faults();
        completed.retain(|_, at| *at + REACTION_TIME <= ended);
        Ok(FinishedRun {
            dir: PathBuf::new(),
            record: TestRecord {
                end,
                started_at,
                ended_at,
                processes,
                ..self.options.record(&cluster.passwords())
            },
            usage: cluster.nemesis.client_activity().usage(),
            has_requested_faults: false,
            started,
            tested_steps: completed.into_keys().collect(),
        })
    }
}

fn environment(plan: &Plan, endpoints: &str, control_url: &str) -> Vec<(&'static str, OsString)> {
    let mut env = vec![
        ("ETCD_ENDPOINTS", endpoints.into()),
        ("ETCDCTL_ENDPOINTS", endpoints.into()),
        (control::VARIABLE, control_url.into()),
    ];
    if plan.auth.is_some() {
        let root = Credentials::of("root");
        env.extend([
            ("ETCD_USERNAME", "root".into()),
            ("ETCD_PASSWORD", root.password().into()),
            ("ETCDCTL_USER", format!("root:{}", root.password()).into()),
        ]);
    }
    env
}

/// Waits for at least `delay`, and until a client has sent a request.
pub(crate) async fn wait_for_first_request(cluster: &TestCluster, delay: Duration) {
    sleep(delay).await;
    while cluster
        .nemesis
        .client_activity()
        .usage()
        .first_request
        .is_none()
    {
        sleep(FIRST_REQUEST_POLL_INTERVAL).await;
    }
}

/// Runs the plan's steps until they end or the nemesis is stopped.
pub(crate) async fn inject_faults(cluster: &TestCluster, plan: &Plan) -> anyhow::Result<()> {
    let end = Instant::now() + Duration::from_millis(plan.traffic.time_ms);
    cluster
        .nemesis
        .walk(plan, StepPhase::Traffic, end, |_| ())
        .await?;
    Ok(())
}

/// Stores the record of the test command's execution in its run directory, checks the run and writes its reports.
pub(crate) fn judge(
    dir: &Path,
    record: &TestRecord,
    options: &RunOptions,
) -> anyhow::Result<JudgedRun> {
    judging::write_test_record(dir, record)?;
    let status = SearchStatus::show();
    let (judgement, story) = judging::judge_and_write(dir, true)?;
    drop(status);
    put_away_judged(dir, options, &judgement)?;
    Ok(JudgedRun {
        dir: dir.to_owned(),
        result: story.test.clone().with_context(|| {
            format!(
                "{} is not a run directory of `gauntlet test`",
                dir.display()
            )
        })?,
        story,
    })
}
