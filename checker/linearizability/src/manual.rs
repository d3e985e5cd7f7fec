//! Runs the manual's examples as doctests.
#![doc = include_str!("../../../docs/library.md")]
