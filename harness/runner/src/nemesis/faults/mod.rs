//! The faults. Each kind keeps its state in private fields of its own type.

pub(super) mod alarms;
pub(super) mod armed;
pub(super) mod clients;
pub(super) mod clock;
pub(super) mod data;
pub(super) mod disk;
pub(super) mod files;
pub(super) mod force;
pub(super) mod membership;
pub(super) mod network;
pub(super) mod processes;
mod verify;

use scenarios::plan::Plan;

use self::alarms::Alarms;
use self::armed::ArmedFaults;
use self::clients::ClientFaults;
use self::clock::Shifts;
use self::data::Backups;
use self::disk::DiskFaults;
use self::network::LinkFaults;
use self::verify::Deferred;
use crate::workload::admin::Admin;

#[derive(Clone)]
pub(super) struct Faults {
    pub(super) alarms: Alarms,
    pub(super) armed: ArmedFaults,
    pub(super) backups: Backups,
    pub(super) clients: ClientFaults,
    pub(super) deferred: Deferred,
    pub(super) disks: DiskFaults,
    pub(super) links: LinkFaults,
    pub(super) shifts: Shifts,
}

impl Faults {
    pub(super) fn new(plan: &Plan) -> Self {
        let deferred = Deferred::default();
        Self {
            alarms: Alarms::default(),
            armed: ArmedFaults::default(),
            backups: Backups::default(),
            clients: ClientFaults::default(),
            deferred: deferred.clone(),
            disks: DiskFaults::default(),
            links: LinkFaults::new(plan, deferred),
            shifts: Shifts::new(plan),
        }
    }

    /// Whether a fault is active, other than that these members are down.
    pub(super) async fn has_fault_besides(
        &self,
        admin: &Admin,
        down: &[String],
    ) -> anyhow::Result<bool> {
        let cluster = admin.cluster();
        let mut is_active = cluster.network().has_unreachable_member().await?
            || self.armed.is_any_armed().await
            || self.alarms.is_any_raised().await;
        for member in cluster.roster().names().await {
            is_active |= !(down.contains(&member) || cluster.roster().is_running(&member).await)
                || self.disks.has_faulty_disk(&member).await;
        }
        Ok(is_active)
    }

    /// Disarms every fault but `kept`, heals the disks, and ends the sleeps at failpoints.
    pub(super) async fn clear_except(
        &self,
        admin: &Admin,
        kept: Option<&str>,
    ) -> anyhow::Result<()> {
        self.armed.clear_except(kept).await?;
        self.disks.heal_all_disks(admin.cluster().storage()).await?;
        self.armed.end_sleeps(admin).await
    }
}
