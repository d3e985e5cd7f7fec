//! FUSE disks: the effect of each fault on programs, and cleanup afterwards.

mod bench;
mod errors;
mod loss;
mod mapped;
mod member;
mod rounds;
