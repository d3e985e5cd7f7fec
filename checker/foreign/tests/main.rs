//! All integration tests of this crate, in one executable.

mod generic;
mod import;
mod oracle;
