//! Repeats a request without waiting for the timeout of an attempt that Raft has lost.

use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use crate::nemesis::context::claims::Reading;

/// Whether further attempts start after one has ended.
pub(super) enum Next {
    /// None does.
    Stop,
    /// Only while another still waits for its response.
    WhileWaiting,
    RepeatAfter(Duration),
}

/// Starts an attempt, and before `end` another after each `patience`. Passes each result to `conclude` when it arrives.
///
/// Every attempt is awaited, because it is recorded only when it ends. Returns the first error.
pub(super) async fn overlap<T, F: Future<Output = anyhow::Result<T>>>(
    start: impl Fn() -> F,
    patience: Duration,
    end: Instant,
    mut conclude: impl FnMut(T) -> Next,
) -> anyhow::Result<()> {
    let mut attempts = FuturesUnordered::from_iter([start()]);
    let mut next_start = Instant::now() + patience;
    let mut has_stopped = false;
    let mut first_error = None;
    loop {
        tokio::select! {
            Some(attempt) = attempts.next() => match attempt.map(&mut conclude) {
                Ok(Next::Stop) => has_stopped = true,
                Ok(Next::WhileWaiting) => has_stopped |= attempts.is_empty(),
                Ok(Next::RepeatAfter(pause)) => next_start = next_start.min(Instant::now() + pause),
                Err(error) => {
                    has_stopped = true;
                    first_error.get_or_insert(error);
                }
            },
            () = tokio::time::sleep_until(next_start.into()), if !has_stopped && next_start < end => {
                attempts.push(start());
                next_start = Instant::now() + patience;
            }
            else => return first_error.map_or(Ok(()), Err),
        }
    }
}

/// Returns the first success of overlapping attempts, or else the last reading. The request must be one that does no harm
/// if several attempts take effect.
pub(super) async fn first_success<F: Future<Output = anyhow::Result<Reading>>>(
    read: impl Fn() -> F,
    patience: Duration,
    end: Instant,
) -> anyhow::Result<Reading> {
    let mut success = None;
    let mut last = None;
    let ended = overlap(read, patience, end, |mut reading| {
        if let Reading::Met(observed) = &mut reading {
            observed.at = Some(Instant::now());
            success.get_or_insert(reading);
            Next::Stop
        } else {
            last = Some(reading);
            Next::WhileWaiting
        }
    })
    .await;
    match success {
        Some(success) => Ok(success),
        None => ended.map(|()| last.expect("the first attempt has ended")),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::sync::Notify;

    use super::*;
    use crate::nemesis::context::claims::Observed;

    #[tokio::test]
    async fn a_success_counts_from_its_arrival_although_a_lost_attempt_ends_later() {
        let has_succeeded = Notify::new();
        let started = Cell::new(0);
        let lost_until = Cell::new(None);
        let read = || async {
            if started.replace(started.get() + 1) > 0 {
                has_succeeded.notify_one();
                return Ok(Reading::Met(Observed::other("success".into())));
            }
            has_succeeded.notified().await;
            tokio::time::sleep(Duration::from_millis(5)).await;
            lost_until.set(Some(Instant::now()));
            Ok(Reading::Unknown("a timeout".into()))
        };
        let end = Instant::now() + Duration::from_secs(3_600);
        let reading = first_success(read, Duration::from_millis(1), end).await;
        let Ok(Reading::Met(observed)) = reading else {
            panic!("the second attempt succeeded");
        };
        assert!(observed.at.unwrap() < lost_until.get().unwrap());
    }
}
