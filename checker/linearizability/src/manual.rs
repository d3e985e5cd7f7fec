//! Runs the manual's example as a doctest.
#![doc = include_str!("../../../docs/checker.md")]
