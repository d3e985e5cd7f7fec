//! Repeats a request without waiting for the timeout of an attempt that Raft has lost.

use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use crate::nemesis::context::claims::Reading;

/// Starts an attempt, and until `end` another after each `patience` in which none has succeeded. Returns the first success,
/// or else the last reading. The request must be one that does no harm if several attempts take effect.
pub(super) async fn first_success<F: Future<Output = anyhow::Result<Reading>>>(
    read: impl Fn() -> F,
    patience: Duration,
    end: Instant,
) -> anyhow::Result<Reading> {
    let mut attempts = FuturesUnordered::from_iter([read()]);
    let mut next_start = Instant::now() + patience;
    let mut result = None;
    // Every attempt is awaited, because it is recorded only when it ends.
    while !attempts.is_empty() {
        let is_final = matches!(result, Some(Ok(Reading::Met(_)) | Err(_)));
        tokio::select! {
            Some(mut reading) = attempts.next() => {
                if let Ok(Reading::Met(observed)) = &mut reading {
                    observed.at = Some(Instant::now());
                }
                if !is_final {
                    result = Some(reading);
                }
            }
            () = tokio::time::sleep_until(next_start.into()), if !is_final && next_start < end => {
                attempts.push(read());
                next_start = Instant::now() + patience;
            }
        }
    }
    result.expect("the first attempt has ended")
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
