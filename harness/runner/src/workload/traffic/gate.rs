//! Lets steps block all client requests.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use super::BudgetPace;

/// Blocks or admits client requests. Watches are not affected.
#[derive(Clone, Default)]
pub struct Gate {
    sending: Arc<RwLock<()>>,
    shut: Arc<Mutex<Option<OwnedRwLockWriteGuard<()>>>>,
    pace: Option<BudgetPace>,
    new_watches: Arc<RwLock<()>>,
}

impl Gate {
    pub(crate) fn with_pace(self, pace: Option<BudgetPace>) -> Self {
        Self { pace, ..self }
    }

    /// Waits until client requests are admitted. They cannot be blocked again until the returned guard is dropped.
    pub(super) async fn pass(&self) -> OwnedRwLockReadGuard<()> {
        if let Some(pace) = &self.pace {
            pace.wait().await;
        }
        self.sending.clone().read_owned().await
    }

    /// Keeps watchers from opening new watches until the returned guard is dropped.
    pub(crate) async fn hold_watchers(&self) -> OwnedRwLockWriteGuard<()> {
        self.new_watches.clone().write_owned().await
    }

    pub(super) async fn admit_watch(&self) {
        drop(self.new_watches.read().await);
    }

    pub(crate) fn is_open(&self) -> bool {
        self.sending.try_read().is_ok()
    }

    /// Blocks new requests, and waits until those in flight have completed or timed out.
    pub async fn shut(&self) {
        let mut shut = self.shut.lock().await;
        if shut.is_none() {
            *shut = Some(self.sending.clone().write_owned().await);
        }
    }

    pub async fn open(&self) {
        self.shut.lock().await.take();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn gate_shuts_after_in_flight_requests_and_blocks_until_opened() {
        let gate = Gate::default();
        let request = gate.pass().await;
        let mut shut = Box::pin(gate.shut());
        assert!(
            (&mut shut).now_or_never().is_none(),
            "a request is in flight"
        );
        assert!(
            gate.pass().now_or_never().is_none(),
            "new requests are blocked"
        );
        drop(request);
        shut.await;
        assert!(gate.pass().now_or_never().is_none());
        gate.shut().await;
        gate.open().await;
        gate.pass().await;
    }
}
