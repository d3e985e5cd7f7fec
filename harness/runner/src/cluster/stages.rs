//! Chooses how a member is killed at a named stage of an operation.
//!
//! Such a kill needs nothing of the store or the machine. It uses the stage's failpoint or function if it can, and
//! otherwise comes while the operation is in flight. The plan does not record the choice, so it can be run anywhere.

use std::path::Path;

use scenarios::plan::{Arm, StoreKind};

use super::{Cluster, Options, functions};
use crate::system::capability::Capability;

impl Cluster {
    /// Reduces a staged kill to the location that can be armed in this member. `None` if neither can.
    pub(crate) async fn locate_stage(&self, name: &str, arm: &Arm) -> anyhow::Result<Option<Arm>> {
        if self.is_remote() {
            return Ok(None);
        }
        let options = self.options().clone();
        let binary = self.of(name, |member| member.program.binary.clone()).await;
        let binary = binary.unwrap_or_else(|| options.program.binary.clone());
        let arm = arm.clone();
        tokio::task::spawn_blocking(move || locate(arm, &options, &binary)).await?
    }

    /// Whether members are etcd on this machine, perhaps behind a wrapper.
    pub(crate) fn runs_local_etcd(&self) -> bool {
        !self.is_remote() && is_etcd(self.options())
    }
}

fn is_etcd(options: &Options) -> bool {
    options.store.kind == StoreKind::Etcd || !options.store.wrapped_etcd.is_empty()
}

fn locate(arm: Arm, options: &Options, binary: &Path) -> anyhow::Result<Option<Arm>> {
    let store = &options.store;
    if let Some(point) = &arm.point
        && store.points
        && (store.kind == StoreKind::Embedded || install::counts_failpoint(binary, point)?)
    {
        return Ok(Some(Arm { at: None, ..arm }));
    }
    let can_trace = is_etcd(options)
        && functions::find_functions(&arm, binary).is_ok()
        && Capability::Symbols.probe_once(&options.launcher).is_ok();
    Ok(can_trace.then_some(Arm { point: None, ..arm }))
}
