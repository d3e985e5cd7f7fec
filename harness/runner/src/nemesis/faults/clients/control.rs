//! Keeps clients from sending requests, as far as the nemesis can.

use failpoints::network::How;
use scenarios::plan::Action;

use super::nothing_to_act_on;
use crate::cluster::{ClientLinkFault, Cluster};
use crate::workload::traffic::Gate;

/// Whose clients send a run's traffic.
#[derive(Clone)]
pub(crate) enum ClientControl {
    /// gauntlet's own, whose requests pass this gate.
    Gated(Gate),
    /// The user's, which can be disconnected but not paused.
    External,
}

impl ClientControl {
    pub(in crate::nemesis) fn is_external(&self) -> bool {
        matches!(self, Self::External)
    }

    pub(in crate::nemesis) fn is_paused(&self) -> bool {
        matches!(self, Self::Gated(gate) if !gate.is_open())
    }

    pub(in crate::nemesis) async fn pause(&self) -> anyhow::Result<()> {
        let Self::Gated(gate) = self else {
            return Err(nothing_to_act_on("a command's clients cannot be paused"));
        };
        gate.shut().await;
        Ok(())
    }

    pub(in crate::nemesis) async fn resume(&self) {
        if let Self::Gated(gate) = self {
            gate.open().await;
        }
    }

    /// Holds the clients if an action takes a snapshot, which must have every response that precedes the step's end.
    pub(in crate::nemesis) async fn hold(
        &self,
        cluster: &Cluster,
        action: &Action,
    ) -> anyhow::Result<ClientHold> {
        let takes_snapshot = matches!(action, Action::Backup { .. } | Action::Restore { .. });
        if !takes_snapshot || self.is_paused() {
            return Ok(ClientHold::Unneeded);
        }
        Ok(match self {
            ClientControl::Gated(gate) => {
                gate.shut().await;
                ClientHold::Paused(gate.clone())
            }
            ClientControl::External => ClientHold::Disconnected(
                cluster
                    .network()
                    .cut_clients(&cluster.roster().names().await, How::Reset)?,
            ),
        })
    }
}

/// Keeps clients from getting responses during a step.
pub(in crate::nemesis) enum ClientHold {
    Unneeded,
    Paused(Gate),
    Disconnected(ClientLinkFault),
}

impl ClientHold {
    pub(in crate::nemesis) async fn release(self) {
        match self {
            Self::Unneeded => {}
            Self::Paused(gate) => gate.open().await,
            Self::Disconnected(fault) => drop(fault),
        }
    }
}
