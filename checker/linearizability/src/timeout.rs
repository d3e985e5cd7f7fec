//! Limits a check by time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::budget::{Exhausted, is_raised};
use crate::parts::{check_parts, partition};
use crate::{Model, Operation, Options, Verdict};

/// How often the caller's own stop flag is read.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Like [`check`](crate::check), but stops after `timeout`. The verdict is then inconclusive, unless a violation was already
/// proven; only its counterexample may be longer. The limits in `options` still apply.
pub fn check_with_timeout<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    options: &Options,
    timeout: Duration,
) -> Verdict<M::State, M::Op> {
    let started = Instant::now();
    let stop = &AtomicBool::new(is_raised(options.stop));
    let checked = std::thread::scope(|scope| {
        // Dropping the sender ends the timer, also if the model panics.
        let (_running, finished) = mpsc::channel::<()>();
        scope.spawn(move || {
            while started.elapsed() < timeout && !is_raised(options.stop) {
                let wait = timeout.saturating_sub(started.elapsed()).min(POLL_INTERVAL);
                if finished.recv_timeout(wait) == Err(RecvTimeoutError::Disconnected) {
                    return;
                }
            }
            stop.store(true, Ordering::Relaxed);
        });
        let options = Options {
            stop: Some(stop),
            ..*options
        };
        check_parts(
            model,
            history,
            &partition(model, history, &options),
            &options,
        )
    });
    match (checked.verdict, checked.exhausted) {
        (Verdict::Inconclusive { reached, .. }, Some((_, Exhausted::Stopped)))
            if !is_raised(options.stop) =>
        {
            let why = format!("there was no verdict within {timeout:?}");
            Verdict::Inconclusive { reached, why }
        }
        (verdict, _) => verdict,
    }
}
