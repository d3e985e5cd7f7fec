//! Members on loopback agree on a list, whatever happens to them and to their links.

mod agreement;
mod cluster;
mod faults;
