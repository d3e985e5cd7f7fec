//! Tracks the keys that a run writes outside a set of prefixes, for a store that cannot list all of its keys.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use checker::history::{Bytes, Request};

/// Up to this number of keys, deleted ones are remembered, since a put that timed out may still create them.
const REMEMBERED_MAX: usize = 1_024;

pub struct StrayKeys {
    prefixes: Vec<String>,
    keys: Mutex<BTreeSet<Bytes>>,
}

impl StrayKeys {
    pub(crate) fn outside(prefixes: Vec<String>) -> Self {
        let keys = Mutex::default();
        Self { prefixes, keys }
    }

    pub(crate) fn note(&self, request: &Request) {
        for key in request.puts().map(|put| &put.key) {
            let is_prefix = |prefix: &String| key.as_slice().starts_with(prefix.as_bytes());
            if !key.is_empty() && !self.prefixes.iter().any(is_prefix) {
                self.keys().insert(key.clone());
            }
        }
    }

    pub fn list(&self) -> Vec<Bytes> {
        self.keys().iter().cloned().collect()
    }

    /// Notes that a key does not exist.
    pub fn note_missing(&self, key: &Bytes) {
        let mut keys = self.keys();
        if keys.len() > REMEMBERED_MAX {
            keys.remove(key);
        }
    }

    fn keys(&self) -> MutexGuard<'_, BTreeSet<Bytes>> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
