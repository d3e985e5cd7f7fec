//! Interrupts single runs at a time that their caller can change.

use std::time::Instant;

use tokio::sync::watch;

use super::signals;

/// Takes the place of a signal's name.
pub const NAME: &str = "the time limit";

/// Clones share their time. By default there is none.
#[derive(Clone, Debug, Default)]
pub struct Deadline(watch::Sender<Option<Instant>>);

impl Deadline {
    pub fn set(&self, end: Option<Instant>) {
        self.0.send_replace(end);
    }

    pub fn get(&self) -> Option<Instant> {
        *self.0.borrow()
    }

    /// Waits for a signal or for the deadline, and returns its name. A run ends in the same way at either.
    pub(crate) async fn wait_or_signal(&self) -> &'static str {
        tokio::select! {
            name = signals::ended() => name,
            () = self.wait() => NAME,
        }
    }

    async fn wait(&self) {
        let mut changes = self.0.subscribe();
        loop {
            let end = *changes.borrow_and_update();
            tokio::select! {
                Some(()) = async { tokio::time::sleep_until(end?.into()).await; Some(()) } => return,
                _ = changes.changed() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_deadline_that_is_set_later_ends_a_run_that_is_waiting() {
        let deadline = Deadline::default();
        let run = async {
            let mut passed = Box::pin(deadline.wait());
            assert!((&mut passed).now_or_never().is_none());
            deadline.set(Some(Instant::now()));
            tokio::time::timeout(std::time::Duration::from_secs(60), passed).await
        };
        assert!(crate::system::runtime(1).unwrap().block_on(run).is_ok());
    }
}
