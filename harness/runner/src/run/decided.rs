//! Notices a crash that decides a run, so that nothing waits for its remaining steps, timeouts and recovery.
//!
//! A crash that no fault and no known bug can explain is a new violation, whatever else the run would find. Any other exit
//! leaves the result open: the run must go on to show that nothing else is wrong.

use std::time::Duration;

use checker::checks::{crash_site, fatal_message};
use checker::known::Signature;
use checker::verdict::Guarantee;
use scenarios::bugs;
use scenarios::plan::{ExpectedVerdict, Plan};

use crate::cluster::{Cluster, MemberExit};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Enough for the message and the stack of the goroutine that crashed.
const LINES_MAX: usize = 200;

/// Waits for a crash that decides the run, and returns the name of its member.
pub(super) async fn wait_for_deciding_crash(cluster: &Cluster, plan: &Plan) -> String {
    // These runs are about a particular guarantee.
    if plan.planted.is_some()
        || plan.tests.contains(&Guarantee::Live)
        || plan
            .expected()
            .is_some_and(|row| row.verdict != ExpectedVerdict::Holds)
    {
        return std::future::pending().await;
    }
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        for exit in cluster.unplanned_exits().await {
            if exit.event.is_crash() && exit.event.causes.is_empty() && !may_be_known(&exit, plan) {
                // The other members often crash on the same entry.
                tokio::time::sleep(POLL_INTERVAL).await;
                return exit.event.member;
            }
        }
    }
}

/// Only the checker knows a crash's preconditions, so they count as met.
fn may_be_known(exit: &MemberExit, plan: &Plan) -> bool {
    let lines = exit.final_lines(LINES_MAX);
    let site = crash_site(lines.iter().map(String::as_str));
    let may_match = |signature: &Signature| {
        let has_message = |line: &String| fatal_message(line).contains(&signature.says);
        let is_of_crash = !signature.says.is_empty() || !signature.site.is_empty();
        is_of_crash && signature.has_site(&site) && lines.iter().any(has_message)
    };
    bugs::of(plan).into_iter().any(|(bug, _)| {
        bug.shows.iter().any(may_match)
            || bug.breaks.contains(&Guarantee::ProcessStaysUp)
                && (bug.lists(&bug.scenarios, plan) || bug.lists(&bug.sometimes, plan))
    })
}
