//! The consistent index: the last raft entry whose effects are all in the database.

use std::sync::Mutex;

use crate::backend::{Backend, Batch, Bucket};

const INDEX_KEY: &[u8] = b"consistent_index";
const TERM_KEY: &[u8] = b"term";

/// The in-memory consistent index and term. They are set while holding the batch that has the entry's
/// data, and written by every commit, so that index and data become durable together
/// (etcd's server/etcdserver/cindex).
#[derive(Debug)]
pub(crate) struct ConsistentIndex(Mutex<State>);

#[derive(Clone, Copy, Debug)]
struct State {
    index: u64,
    term: u64,
    /// Set while the database is being replaced. Commits then do not write the index.
    frozen: bool,
}

impl ConsistentIndex {
    pub(crate) fn read(backend: &Backend) -> Self {
        let (index, term) = stored(backend);
        Self(Mutex::new(State {
            index,
            term,
            frozen: false,
        }))
    }

    pub(crate) fn index(&self) -> u64 {
        self.lock().index
    }

    pub(crate) fn set(&self, index: u64, term: u64) {
        let mut state = self.lock();
        state.index = index;
        state.term = term;
    }

    /// Stops commits from writing the consistent index, until `reload` is called.
    pub(crate) fn freeze(&self) {
        self.lock().frozen = true;
    }

    /// Reloads the index after the database was replaced.
    pub(crate) fn reload(&self, backend: &Backend) {
        let (index, term) = stored(backend);
        *self.lock() = State {
            index,
            term,
            frozen: false,
        };
    }

    pub(crate) fn save(&self, batch: &mut Batch<'_>) {
        let State {
            index,
            term,
            frozen,
        } = *self.lock();
        if !frozen && index > 0 {
            batch.put(Bucket::Meta, INDEX_KEY, &index.to_be_bytes());
            batch.put(Bucket::Meta, TERM_KEY, &term.to_be_bytes());
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.0.lock().expect("lock poisoned")
    }
}

fn stored(backend: &Backend) -> (u64, u64) {
    let number = |key| {
        let value = backend.get(Bucket::Meta, key);
        value.map_or(0, |bytes| {
            bytes
                .try_into()
                .map_or(0, |bytes: [u8; 8]| u64::from_be_bytes(bytes))
        })
    };
    (number(INDEX_KEY), number(TERM_KEY))
}
