//! The interface to the operating system that all commands share: the terminal, signals and output files.

pub mod console;
pub mod output;
pub mod signals;
pub mod size;
pub mod usage;
