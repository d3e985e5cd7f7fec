//! Tests of scenarios and plans. They share one executable, since each has to be compiled and linked.

mod combinations;
mod errors;
mod library;
mod models;
mod plans;
mod released;
mod rounds;
