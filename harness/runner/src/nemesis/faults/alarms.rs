//! Steps that raise and clear alarms.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use checker::history::words::count;
use checker::history::{MaintenanceRequest, Purpose, Request, Response};
use tokio::sync::Mutex;

use crate::nemesis::STEP_LIMIT;
use crate::workload::admin::Admin;

/// The members whose NOSPACE alarm a step has raised, and none has cleared.
#[derive(Clone, Default)]
pub(in crate::nemesis) struct Alarms(Arc<Mutex<HashSet<String>>>);

impl Alarms {
    pub(super) async fn is_any_raised(&self) -> bool {
        !self.0.lock().await.is_empty()
    }

    pub(in crate::nemesis) async fn is_raised_only_for_others(&self, member: &str) -> bool {
        let alarmed = self.0.lock().await;
        !alarmed.is_empty() && !alarmed.contains(member)
    }

    pub(in crate::nemesis) async fn forget_all(&self) {
        self.0.lock().await.clear();
    }

    pub(in crate::nemesis) async fn alarm(
        &self,
        admin: &Admin,
        name: &str,
        raise: bool,
        corrupt: bool,
    ) -> anyhow::Result<String> {
        let member = admin.member_id(name).await?;
        if member == 0 {
            bail!("the id of {name} is not known");
        }
        let request = if raise {
            MaintenanceRequest::AlarmRaise { member, corrupt }
        } else {
            MaintenanceRequest::AlarmClear { member, corrupt }
        };
        let request = Request::Maintenance(request);
        let response = admin.insist(Purpose::Nemesis, request, STEP_LIMIT).await?;
        if raise && !corrupt {
            self.0.lock().await.insert(name.to_owned());
        } else if !corrupt {
            self.0.lock().await.remove(name);
        }
        Ok(match response {
            Response::Alarms { alarms, .. } if raise && alarms.is_empty() => {
                bail!("the store acknowledged the request, but raised no alarm")
            }
            Response::Alarms { alarms, .. } => {
                format!("responded with {}", count(alarms.len(), "alarm"))
            }
            other => bail!("unexpected response to an alarm request: {other:?}"),
        })
    }

    pub(in crate::nemesis) async fn corrupt_alarm(
        &self,
        admin: &Admin,
        member: &str,
        time: Duration,
    ) -> anyhow::Result<String> {
        self.alarm(admin, member, true, true).await?;
        tokio::time::sleep(time).await;
        self.alarm(admin, member, false, true).await
    }
}
