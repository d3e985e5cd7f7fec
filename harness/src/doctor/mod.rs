//! Finds out which parts of etcd's API a store supports, and writes a TOML file that describes the store, for
//! `--store cmd-file:FILE`. See docs/stores.md.
//!
//! A [`Target`] is a store with the command that starts it. [`examine`] starts it and runs every probe. The resulting
//! [`Table`] has a row for each capability, and derives the features that the TOML file declares as missing.

mod areas;
mod discover;
mod examine;
mod prober;
mod probes;
mod table;
mod target;
mod wording;

pub(crate) use examine::examine;
pub(crate) use target::Target;
