//! Tests on synthetic runs.
