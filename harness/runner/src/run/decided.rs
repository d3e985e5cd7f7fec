//! Notices a failure that decides a run, so that nothing waits for its remaining steps, timeouts and recovery.
//!
//! A crash that no fault and no known bug can explain is a new violation, whatever else the run would find. Any other exit
//! leaves the result open: the run must go on to show that nothing else is wrong.
//!
//! A hang takes 30 s to establish. A run that repeats a deadlock only has to show the same blocked goroutines.

use std::time::Duration;

use checker::checks::{crash_site, fatal_message};
use checker::history::words::and;
use checker::history::{FaultAction, FaultPhase};
use checker::known::{Precondition, Signature};
use checker::verdict::{FindingKind, Guarantee};
use scenarios::bugs;
use scenarios::plan::{ExpectedVerdict, Plan};

use crate::cluster::Cluster;
use crate::crash::Focus;
use crate::nemesis::Nemesis;
use crate::workload::admin::Admin;
use crate::workload::hangs::{can_serve, may_block_members, stuck_members};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Enough for the message and the stack of the goroutine that crashed.
const LINES_MAX: usize = 200;

/// How long a read must take, in addition to an election, before a known deadlock is suspected.
const SILENCE: Duration = Duration::from_secs(1);

/// The reason for which a run ends early.
pub(crate) enum EarlyEnd {
    Crash {
        member: String,
    },
    /// These members do not serve, in a run that looks for the deadlock with these blocked functions.
    Hang {
        members: Vec<String>,
        blocked: Vec<String>,
    },
    /// Another store has taken a member's address, so the run can no longer pass.
    Stranger {
        description: String,
    },
}

impl EarlyEnd {
    pub(super) async fn wait(
        admin: &Admin,
        nemesis: &Nemesis,
        plan: &Plan,
        focus: Option<&Focus>,
    ) -> anyhow::Result<Self> {
        let admin = admin.apart();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Some(end) = Self::find(&admin, nemesis, plan, focus).await? {
                return Ok(end);
            }
        }
    }

    pub(super) async fn find(
        admin: &Admin,
        nemesis: &Nemesis,
        plan: &Plan,
        focus: Option<&Focus>,
    ) -> anyhow::Result<Option<Self>> {
        if let Some(member) = find_deciding_crash(admin.cluster(), plan).await {
            return Ok(Some(Self::Crash { member }));
        }
        if let Some(description) = admin.cluster().host().stranger() {
            return Ok(Some(Self::Stranger { description }));
        }
        let Some(Focus::Deadlock(blocked)) = focus else {
            return Ok(None);
        };
        let members = find_hung_members(admin, nemesis, plan).await?;
        Ok((!members.is_empty()).then(|| Self::Hang {
            members,
            blocked: blocked.clone(),
        }))
    }

    /// Records the evidence, and that the rest of the run is skipped. That record's targets are the members that stalled.
    pub(super) async fn record(self, admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
        let (cause, stalled) = match self {
            Self::Crash { member } => (format!("{member} crashed"), Vec::new()),
            Self::Stranger { description } => (description, Vec::new()),
            Self::Hang { members, blocked } => {
                for member in &members {
                    admin
                        .cluster()
                        .host()
                        .identify_deadlock(member, &blocked)
                        .await?;
                }
                (format!("{} did not serve", and(&members)), members)
            }
        };
        let why = format!("the run ended early, since {cause}");
        let step = plan.first_unplanned_step();
        let recorder = admin.recorder();
        Ok(recorder
            .fault(
                step,
                FaultAction::Run.name(),
                &stalled,
                FaultPhase::Skipped,
                why,
            )
            .await?)
    }
}

/// The idle members on which two reads in a row time out, the second without any injected delay.
async fn find_hung_members(
    admin: &Admin,
    nemesis: &Nemesis,
    plan: &Plan,
) -> anyhow::Result<Vec<String>> {
    let cluster = admin.cluster();
    let limit = SILENCE
        + Duration::from_millis(plan.cluster.election_ms)
        + cluster.storage().time_allowance();
    let mut hung = Vec::new();
    if may_block_members(plan) {
        return Ok(hung);
    }
    let suspects = stuck_members(admin, limit).await?;
    if suspects.is_empty() {
        return Ok(hung);
    }
    nemesis.end_delays().await?;
    let waits = cluster.host().waits().await;
    let stuck = stuck_members(admin, limit).await?;
    // A step may have injected a fault during the read.
    if waits.blames_machine() || !can_serve(cluster).await? {
        return Ok(hung);
    }
    for member in stuck {
        if suspects.contains(&member) && cluster.host().is_idle(&member).await {
            hung.push(member);
        }
    }
    Ok(hung)
}

/// The member whose crash decides the run.
async fn find_deciding_crash(cluster: &Cluster, plan: &Plan) -> Option<String> {
    // These runs are about a particular guarantee.
    if plan.planted.is_some()
        || plan.tests.contains(&Guarantee::Live)
        || plan
            .expected()
            .is_some_and(|row| row.verdict != ExpectedVerdict::Holds)
    {
        return None;
    }
    let exit = cluster
        .host()
        .unplanned_exits()
        .await
        .into_iter()
        .find(|exit| {
            exit.event.is_crash()
                && exit.event.causes.is_empty()
                && !may_be_known(&exit.final_lines(LINES_MAX), plan)
        })?;
    // The other members often crash on the same entry.
    tokio::time::sleep(POLL_INTERVAL).await;
    Some(exit.event.member)
}

/// Whether a known bug may explain the crash of a member with these last log lines.
fn may_be_known(lines: &[String], plan: &Plan) -> bool {
    bugs::of(plan).into_iter().any(|(bug, _)| {
        let mut signatures = bug.shows.iter().chain(&bug.causes);
        signatures.any(|signature| admits_crash(signature, lines))
            || bug.breaks.contains(&Guarantee::ProcessStaysUp)
                && (bug.lists(&bug.scenarios, plan) || bug.lists(&bug.sometimes, plan))
    })
}

/// Only the checker knows a crash's preconditions, so they count as met, unless one never is.
fn admits_crash(signature: &Signature, lines: &[String]) -> bool {
    let has_kind = if signature.what.is_empty() {
        !signature.says.is_empty() || !signature.site.is_empty()
    } else {
        signature.what.iter().any(|name| {
            matches!(
                FindingKind::from_name(name),
                Some(FindingKind::Exit | FindingKind::FatalLine)
            )
        })
    };
    let is_never_met =
        |name: &String| Precondition::from_name(name) == Some(Precondition::UnknownCause);
    let has_message = |line: &String| fatal_message(line).contains(&signature.says);
    has_kind
        && !signature.after.iter().any(is_never_met)
        && signature.has_site(&crash_site(lines.iter().map(String::as_str)))
        && (signature.says.is_empty() || lines.iter().any(has_message))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn panic() -> Vec<String> {
        vec!["panic: out of luck".into()]
    }

    #[test]
    fn a_signature_admits_a_crash_by_its_kind_or_its_message() {
        for (signature, expected) in [
            (json!({"what": "exit", "after": "defragmented"}), true),
            (json!({"what": "fatal-line"}), true),
            (json!({"says": "luck"}), true),
            (json!({"what": "exit", "says": "disk"}), false),
            (json!({"what": "exit", "site": "wal.Save"}), false),
            (json!({"what": "expectation", "says": "luck"}), false),
            (json!({"after": "defragmented"}), false),
        ] {
            let signature = from_value(signature).unwrap();
            assert_eq!(
                admits_crash(&signature, &panic()),
                expected,
                "{signature:?}"
            );
        }
    }

    /// Such a signature would keep every run on its releases from ending at a new crash.
    #[test]
    fn no_built_in_signature_admits_every_crash() {
        for bug in bugs::record() {
            let mut signatures = bug.shows.iter().chain(&bug.causes);
            assert!(
                !signatures.any(|signature| admits_crash(signature, &panic())),
                "{bug}"
            );
        }
    }
}
