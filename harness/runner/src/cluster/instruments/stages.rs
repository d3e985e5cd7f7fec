//! Decides whether a fault at a named stage can be armed in a binary, on this machine.
//!
//! The plan has both the stage's failpoint and its function or file operation, so it can be run anywhere.

use std::path::Path;

use scenarios::plan::{Arm, Binding, StoreKind, StorePin};

use super::Instruments;
use crate::cluster::{bind, functions};
use crate::system::capability::Capability;

impl Instruments {
    /// Whether a fault at a stage can be armed in this member's current process, or else in its next one.
    pub(crate) async fn can_arm_stage(&self, name: &str, arm: &Arm) -> anyhow::Result<bool> {
        if self.host.is_remote() {
            return Ok(false);
        }
        let options = self.options.clone();
        let binary = self.host.binary_of(name).await;
        let arm = arm.clone();
        let decide = move || can_arm_stage(&arm, &options.store, &binary, &options.launcher);
        Ok(tokio::task::spawn_blocking(decide).await?)
    }
}

pub(in crate::cluster) fn is_etcd(store: &StorePin) -> bool {
    store.kind == StoreKind::Etcd || !store.wrapped_etcd.is_empty()
}

pub(crate) fn can_arm_stage(arm: &Arm, store: &StorePin, binary: &Path, launcher: &Path) -> bool {
    match bind(arm, store, binary) {
        Ok(Binding::Point(_)) => true,
        Ok(Binding::Place(_)) => {
            has_place(arm, store, binary) && Capability::Symbols.probe_once(launcher).is_ok()
        }
        Err(_) => false,
    }
}

/// The cause and the remedy, if only the machine keeps a fault at a stage from being armed.
pub(crate) fn stage_denial(
    arm: &Arm,
    store: &StorePin,
    binary: &Path,
    launcher: &Path,
) -> Option<String> {
    if !is_etcd(store) || !matches!(bind(arm, store, binary), Ok(Binding::Place(_))) {
        return None;
    }
    let denial = Capability::Symbols.denial(launcher)?;
    has_place(arm, store, binary).then_some(denial)
}

fn has_place(arm: &Arm, store: &StorePin, binary: &Path) -> bool {
    is_etcd(store) && functions::find_functions(arm, binary).is_ok()
}
