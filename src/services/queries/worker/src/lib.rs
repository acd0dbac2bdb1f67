//! Runs continuous SQL queries as a client of the broker.
//!
//! `syntax` reads a script. `plan` has DataFusion plan it, with Flink's rules from `expr`, and turns
//! the result into a graph of `ops`. A `job` feeds that graph from `input`, and commits its `output`.
//! The `worker` starts a process for each job.

pub mod broker;
mod expr;
mod input;
pub mod job;
mod ops;
mod output;
mod plan;
mod problem;
mod syntax;
pub mod worker;
