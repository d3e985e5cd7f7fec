//! Lets steps block all client requests.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

/// Lets clients send requests, or not. Watches go on.
#[derive(Clone, Default)]
pub struct Gate {
    sending: Arc<RwLock<()>>,
    shut: Arc<Mutex<Option<OwnedRwLockWriteGuard<()>>>>,
}

impl Gate {
    /// Waits until it is open; it is not shut before what this gives is dropped.
    pub(super) async fn pass(&self) -> OwnedRwLockReadGuard<()> {
        self.sending.clone().read_owned().await
    }

    /// Lets nobody send any more, and comes back when the last request is answered or given up.
    pub async fn shut(&self) {
        let mut shut = self.shut.lock().await;
        if shut.is_none() {
            *shut = Some(self.sending.clone().write_owned().await);
        }
    }

    /// Lets everybody send again.
    pub async fn open(&self) {
        self.shut.lock().await.take();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn it_shuts_behind_the_last_request_and_opens_for_all() {
        let gate = Gate::default();
        let request = gate.pass().await;
        let mut shut = Box::pin(gate.shut());
        assert!((&mut shut).now_or_never().is_none(), "one is under way");
        assert!(
            gate.pass().now_or_never().is_none(),
            "nobody passes any more"
        );
        drop(request);
        shut.await;
        assert!(gate.pass().now_or_never().is_none());
        gate.shut().await;
        gate.open().await;
        gate.pass().await;
    }
}
