//! Each test runs a faulty program and its nearest correct variants.

mod leases;
mod limits;
mod script;
mod watches;
mod writes;

const NOTHING: [&str; 0] = [];
