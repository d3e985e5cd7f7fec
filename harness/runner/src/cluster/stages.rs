//! Decides whether a fault at a named stage can be armed in a binary, on this machine.
//!
//! The plan has both the stage's failpoint and its function or file operation, so it can be run anywhere.

use std::path::{Path, PathBuf};

use scenarios::plan::{Arm, Binding, StoreKind, StorePin};

use super::{Cluster, bind, functions};
use crate::system::capability::Capability;

impl Cluster {
    /// Whether a fault at a stage can be armed in this member's current process, or else in its next one.
    pub(crate) async fn can_arm_stage(&self, name: &str, arm: &Arm) -> anyhow::Result<bool> {
        if self.is_remote() {
            return Ok(false);
        }
        let options = self.options().clone();
        let binary = self.binary_of(name).await;
        let arm = arm.clone();
        let decide = move || can_arm_stage(&arm, &options.store, &binary, &options.launcher);
        Ok(tokio::task::spawn_blocking(decide).await?)
    }

    /// The binary of a member's current process, or else of its next one.
    pub(crate) async fn binary_of(&self, name: &str) -> PathBuf {
        let binary = self.of(name, |member| {
            let running = member.running.as_ref();
            match running.filter(|running| running.ended().is_none()) {
                Some(running) => running.binary.clone(),
                None => member.program.binary.clone(),
            }
        });
        binary
            .await
            .unwrap_or_else(|| self.options().program.binary.clone())
    }

    /// Whether members are etcd on this machine, perhaps behind a wrapper.
    pub(crate) fn runs_local_etcd(&self) -> bool {
        !self.is_remote() && is_etcd(&self.options().store)
    }
}

pub(super) fn is_etcd(store: &StorePin) -> bool {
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
