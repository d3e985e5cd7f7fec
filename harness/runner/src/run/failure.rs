//! Decides whose failure it is if a run's phases fail. A store that crashed or never served gets a verdict. Any other
//! error is the user's or the harness's.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checker::history::{
    FaultAction, FaultPhase, Hang, HangStage, ObservationRecord, Phase, ProcessEventKind,
    is_fatal_line,
};
use checker::run::{About, Recorded, Run};
use checker::verdict::Exit;
use futures_util::future::BoxFuture;
use install::failure_cause::is_flag_error;
use scenarios::plan::{Plan, StoreKind};

use super::{Driven, RunOptions, put_away_judged};
use crate::cluster::{MemberEnded, MemberExit, Waits};
use crate::judging::StoredRun;
use crate::nemesis::Nemesis;
use crate::system::usage::{Usage, usage};
use crate::workload::admin::Admin;
use crate::workload::misconfiguration;
use crate::workload::setup::Unresponsive;
use crate::workload::wind_down::{LIVENESS_LIMIT, enter};

/// The statuses for a wrong command line, and those of a shell that cannot execute or find a program.
const USAGE_STATUSES: [i32; 3] = [64, 126, 127];

/// How long members that were restarted during the setup are observed for starvation.
const STARVATION_SAMPLE: Duration = Duration::from_secs(2);

/// The store crashed or never served, so a command could not do its work. The run has a verdict and a report.
#[derive(Debug, thiserror::Error)]
#[error("{why}\nThe store's verdict is in {}", dir.join("report.html").display())]
pub struct StoreFailed {
    pub why: String,
    pub dir: PathBuf,
    pub exit: Exit,
}

/// The setup's own faults kept the members from serving.
#[derive(Debug, thiserror::Error)]
#[error("the members served only after the faults of the setup's steps were healed")]
struct BlockedSetup;

/// Runs a run's phases. If they fail because of the store, completes the records for a verdict, and returns the reason
/// as the inner error.
pub async fn unless_store_fails<T>(
    admin: &Admin,
    plan: &Plan,
    phases: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<Result<T, String>> {
    let waits = admin.cluster().host().waits().await;
    match phases.await {
        Ok(result) => {
            Box::pin(record_failed_join(admin, plan)).await?;
            Ok(Ok(result))
        }
        Err(error) => Ok(Err(boxed_record(admin, plan, &waits, error).await?)),
    }
}

impl<T> Driven<Result<T, String>> {
    /// Takes the result of [`unless_store_fails`]. If the store failed, judges the run and fails with [`StoreFailed`].
    pub fn or_store_failed(self, options: &RunOptions) -> anyhow::Result<Driven<T>> {
        let (dir, operations) = (self.dir, self.operations);
        match self.result {
            Ok(result) => Ok(Driven {
                dir,
                operations,
                result,
            }),
            Err(why) => {
                let (judgement, _) = StoredRun::as_stored(&dir)?.judge()?.write(options.typed)?;
                put_away_judged(&dir, options, &judgement)?;
                let exit = Exit::of(judgement.exit);
                Err(StoreFailed { why, dir, exit }.into())
            }
        }
    }
}

/// Finds out whether the faults of the setup's steps are why a member has not served: heals them, and waits again.
/// Returns the error with which the setup ends.
pub(super) async fn retry_after_healing(admin: &Admin, nemesis: &Nemesis) -> anyhow::Error {
    if let Err(error) = nemesis.undo_faults(admin).await {
        return error;
    }
    let since = Instant::now();
    for member in admin.cluster().roster().names().await {
        let limit = LIVENESS_LIMIT.saturating_sub(since.elapsed());
        if admin.wait_ready(&member, limit).await.is_err() {
            return Unresponsive { member, since }.into();
        }
    }
    BlockedSetup.into()
}

fn boxed_record<'a>(
    admin: &'a Admin,
    plan: &'a Plan,
    waits: &'a Waits,
    error: anyhow::Error,
) -> BoxFuture<'a, anyhow::Result<String>> {
    Box::pin(record(admin, plan, waits, error))
}

/// Records why the run ends early, and returns that reason. Fails with `error` if the store did not cause it.
async fn record(
    admin: &Admin,
    plan: &Plan,
    waits: &Waits,
    error: anyhow::Error,
) -> anyhow::Result<String> {
    if error.is::<Usage>() || matches!(error.downcast_ref(), Some(MemberEnded::FlagRefused { .. }))
    {
        return Err(error);
    }
    let exits = admin.cluster().host().unplanned_exits().await;
    let proven = exits.iter().find(|exit| !may_be_misconfigured(exit, plan));
    let describe = |exit: &MemberExit| {
        let error = exit.to_error(&plan.cluster.flags_of(&exit.event.member));
        error.map_or_else(String::new, |error| error.to_string())
    };
    let (action, why) = if let Some(exit) = proven {
        // The error may have another cause than the crash.
        admin.recorder().note(format!("{error:#}")).await?;
        (FaultAction::Run.name(), describe(exit))
    } else if let Some(stranger) = admin.cluster().host().stranger() {
        (FaultAction::Run.name(), stranger)
    } else if let Some(exit) = exits.iter().find(|exit| is_usage_error(exit)) {
        return Err(usage(format!(
            "the store's command line is wrong: {}",
            describe(exit)
        )));
    } else if let Some(exit) = exits.first() {
        (FaultAction::FailedStart.name(), describe_failed_start(exit))
    } else if let Some(unresponsive) = error.downcast_ref() {
        let why = error.to_string();
        match record_hang(admin, plan, waits, unresponsive).await? {
            Some(doubt) => (FaultAction::Run.name(), format!("{why}; {doubt}")),
            None => {
                enter(admin, Phase::Stop).await?;
                return Ok(why);
            }
        }
    } else if error.is::<BlockedSetup>() {
        (FaultAction::Run.name(), error.to_string())
    } else {
        return Err(error);
    };
    let detail = format!("the run ended early: {}", why.replace("\n    ", " "));
    let (recorder, step) = (admin.recorder(), plan.first_unplanned_step());
    recorder
        .fault(step, action, &[], FaultPhase::Skipped, detail)
        .await?;
    enter(admin, Phase::Stop).await?;
    Ok(why)
}

/// Records a failed start if the only members that exited were added with settings that may be the reason.
async fn record_failed_join(admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    let exits = admin.cluster().host().unplanned_exits().await;
    let is_doubtful = |exit: &MemberExit| {
        may_be_misconfigured(exit, plan)
            && misconfiguration::has_untried_setting(plan, &exit.event.member)
    };
    if let Some(exit) = exits.first()
        && exits.iter().all(is_doubtful)
    {
        let step = plan.first_unplanned_step();
        let action = FaultAction::FailedStart.name();
        let why = describe_failed_start(exit);
        admin
            .recorder()
            .fault(step, action, &[], FaultPhase::Skipped, why)
            .await?;
    }
    Ok(())
}

fn describe_failed_start(exit: &MemberExit) -> String {
    format!(
        "{} exited at its first start, so check the store's command and flags: {}",
        exit.event.member,
        exit.cause().join("; ")
    )
}

/// Whether an exit can be a sound store's response to its command line or environment. A fatal line cannot if gauntlet
/// chose all of those.
fn may_be_misconfigured(exit: &MemberExit, plan: &Plan) -> bool {
    let is_setting = |variable: &String| misconfiguration::is_etcd_setting(variable);
    let has_own_settings = plan.store.kind == StoreKind::Command
        || !plan.cluster.flags_of(&exit.event.member).is_empty()
        || plan.cluster.env_of(&exit.event.member).any(is_setting);
    let has_fatal_line = exit.event.last_lines.iter().any(|line| is_fatal_line(line));
    exit.is_at_first_start && !exit.event.has_panicked() && (has_own_settings || !has_fatal_line)
}

fn is_usage_error(exit: &MemberExit) -> bool {
    matches!(exit.event.event, ProcessEventKind::Exited { code } if USAGE_STATUSES.contains(&code))
        || exit.cause().iter().any(|line| is_flag_error(line))
}

/// Records that a member hangs at startup. If something else may be the reason, returns that instead.
async fn record_hang(
    admin: &Admin,
    plan: &Plan,
    waits: &Waits,
    Unresponsive { member, since }: &Unresponsive,
) -> anyhow::Result<Option<String>> {
    let (cluster, clock) = (admin.cluster(), admin.recorder().clock());
    let hang = ObservationRecord::Hang(Hang {
        since: clock.at(*since),
        at: clock.now(),
        member: member.clone(),
        during: HangStage::Startup,
    });
    cluster.host().mark_hung(member).await;
    cluster.host().mark_unserved_hung().await;
    let doubt = find_doubt(admin, plan, waits, member).await?;
    if doubt.is_none() {
        cluster.host().record_exhaustion().await?;
        admin.recorder().observe(hang).await?;
    }
    Ok(doubt)
}

async fn find_doubt(
    admin: &Admin,
    plan: &Plan,
    waits: &Waits,
    member: &str,
) -> anyhow::Result<Option<String>> {
    let cluster = admin.cluster();
    let names = cluster.roster().names().await;
    for name in &names {
        if let Err(exit) = cluster.host().ensure_alive(name).await {
            return Ok(Some(exit.to_string()));
        }
        if !cluster.roster().is_running(name).await {
            return Ok(Some(format!("{name} is not running")));
        }
    }
    if let Some(doubt) = misconfiguration::describe_doubt(admin, plan, member).await? {
        return Ok(Some(doubt));
    }
    // A command can name a wrong client port, and one for several members wrong peers.
    if plan.store.kind == StoreKind::Command {
        let address = cluster.roster().endpoint(member).await?.address;
        if !deploy::accepts_connections(&address).await {
            return Ok(Some(format!(
                "it does not listen on {address}, so check the store's command"
            )));
        }
        if names.len() > 1 || cluster.host().is_shared() {
            return Ok(Some(
                "check that the store's members can reach each other".into(),
            ));
        }
    }
    if waits.was_suspended() {
        return Ok(Some("gauntlet was suspended meanwhile".into()));
    }
    let recent = cluster.host().waits().await;
    tokio::time::sleep(STARVATION_SAMPLE).await;
    let is_slow = waits.blames_machine() || recent.blames_machine();
    Ok(is_slow.then(|| "the machine was too busy to judge that".into()))
}

/// Whether a member panicked in the latest run in the directory `out`.
pub fn has_panicked(out: &Path) -> bool {
    Recorded::read(&out.join("latest")).is_ok_and(|recorded| {
        let run = Run::of(&recorded, About::default());
        run.processes()
            .any(|event| !event.is_planned() && event.has_panicked())
    })
}
