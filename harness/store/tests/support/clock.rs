//! A clock that moves only when the test advances it. Each thread has its own.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// The smallest step of the clock.
pub(crate) const TICK: Duration = Duration::from_nanos(1);

thread_local! {
    static NOW: Cell<Instant> = Cell::new(Instant::now());
}

pub(crate) fn now() -> Instant {
    NOW.get()
}

pub(crate) fn advance(time: Duration) {
    NOW.set(now() + time);
}

/// Advances the clock to one [`TICK`] before `time` has passed.
pub(crate) fn advance_almost(time: Duration) {
    advance(time.saturating_sub(TICK));
}
