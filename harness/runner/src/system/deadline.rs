//! Interrupts single runs at a time that their caller can change.

use std::time::Instant;

use tokio::sync::watch;

/// Takes the place of a signal's name.
pub const NAME: &str = "the time limit";

tokio::task_local! {
    static CURRENT: Deadline;
}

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

    /// Calls `run`. At the deadline, its runs end as they do at a signal.
    pub fn limit<T>(&self, run: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self.clone(), run)
    }
}

/// Waits for the deadline of the enclosing [`Deadline::limit`]. Without one, it never returns.
pub(super) async fn passed() {
    let deadline = CURRENT.try_with(Deadline::clone).unwrap_or_default();
    let mut changes = deadline.0.subscribe();
    loop {
        let end = *changes.borrow_and_update();
        tokio::select! {
            Some(()) = async { tokio::time::sleep_until(end?.into()).await; Some(()) } => return,
            _ = changes.changed() => {}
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
            let mut passed = Box::pin(passed());
            assert!((&mut passed).now_or_never().is_none());
            deadline.set(Some(Instant::now()));
            tokio::time::timeout(std::time::Duration::from_secs(60), passed).await
        };
        assert!(
            deadline
                .limit(|| crate::system::runtime(1).unwrap().block_on(run))
                .is_ok()
        );
    }
}
