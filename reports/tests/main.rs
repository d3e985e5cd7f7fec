//! Tests of the reports. They share one executable, since each has to be compiled and linked.

mod browse;
mod comparison;
mod context;
mod coverage;
mod crashes;
mod grid;
mod long_run;
mod own_model;
mod pages;
mod suite;
mod synthetic;
mod text;
