//! Lets another thread see how far the search has come, to show its progress. The verdict does not depend on this.

use std::cell::RefCell;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

thread_local! {
    static OBSERVER: RefCell<Option<Arc<Position>>> = const { RefCell::new(None) };
}

/// The position of the latest search on an observed thread.
#[derive(Debug, Default)]
pub struct Position {
    revision: AtomicI64,
    /// The history's last revision; 0 before the first search.
    last: AtomicI64,
}

impl Position {
    /// The revision at which the search is, and the history's last revision. `None` before the first search.
    pub fn get(&self) -> Option<(i64, i64)> {
        let last = self.last.load(Ordering::Relaxed);
        (last > 0).then(|| (self.revision.load(Ordering::Relaxed), last))
    }

    /// Makes the searches on the calling thread update this position, until the result is dropped.
    pub fn observe(self: &Arc<Self>) -> Observed {
        Observed {
            previous: OBSERVER.replace(Some(self.clone())),
            _same_thread: PhantomData,
        }
    }
}

/// See [`Position::observe`].
pub struct Observed {
    previous: Option<Arc<Position>>,
    _same_thread: PhantomData<*const ()>,
}

impl Drop for Observed {
    fn drop(&mut self) {
        OBSERVER.set(self.previous.take());
    }
}

pub(super) fn publish(revision: i64, last: i64) {
    OBSERVER.with_borrow(|position| {
        if let Some(position) = position {
            position.revision.store(revision, Ordering::Relaxed);
            position.last.store(last, Ordering::Relaxed);
        }
    });
}
