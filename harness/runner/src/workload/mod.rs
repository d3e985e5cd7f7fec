//! The requests of a run: [`setup`], client [`traffic`], the [`admin`] requests of faults, and the final reads of
//! [`wind_down`].

pub mod admin;
pub(crate) mod comparison;
pub(crate) mod content;
pub(crate) mod free_space;
pub(crate) mod hangs;
pub(crate) mod misconfiguration;
mod pages;
pub(crate) mod preload;
pub mod sampler;
pub mod setup;
pub(crate) mod status_poller;
pub mod traffic;
pub mod wind_down;
