//! Polls each member's Status during traffic, for the leader and each member's progress. What
//! clients are answered shows that only where they ask.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use checker::history::Purpose;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::admin::Admin;

/// Between two questions to a member.
const EVERY: Duration = Duration::from_millis(100);

/// More questions than this to a member show nothing more: longer runs have them less often.
const TIMES_MAX: u32 = 3_000;

/// Asks until it is dropped. A member that does not answer is not asked again before it does or the
/// request is given up, and nobody waits for it.
pub(crate) async fn watch(admin: &Admin, traffic: Duration) -> Infallible {
    let admin = admin.apart();
    let mut ticks = interval(EVERY.max(traffic / TIMES_MAX));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut asked = BTreeSet::new();
    let mut asking = JoinSet::new();
    let mut round = 0;
    loop {
        ticks.tick().await;
        while let Some(answered) = asking.try_join_next() {
            asked.remove(&answered.unwrap_or_default());
        }
        for member in admin.cluster().names().await {
            if asked.contains(&member) || !admin.cluster().is_running(&member).await {
                continue;
            }
            asked.insert(member.clone());
            let admin = admin.clone();
            asking.spawn(async move {
                // It fails where the member has just been removed: then there is nothing to see.
                let _ = admin.status(Purpose::Watchdog, round, &member).await;
                member
            });
        }
        round += 1;
    }
}
