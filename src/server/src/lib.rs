//! The Isthmus message broker.
//!
//! All of the program, as a library: it is compiled while the crates that it uses still are, which a
//! program would have to wait for.

#![cfg_attr(test, allow(clippy::disallowed_methods))] // tests need no supervision

mod alarms;
mod any;
mod aws;
mod aws_streams;
mod bridges;
mod broker;
mod certs_cli;
mod check_cli;
mod cli;
mod cloudwatch;
mod cluster;
mod config;
mod connections;
mod copies;
mod data_dir;
mod default_user;
mod definitions;
mod descriptors;
mod empty_dir;
mod encryption;
mod federation;
mod firehose;
mod generate;
mod health_cli;
mod listeners;
mod local_credential;
mod log_filter;
mod logging;
mod login_queue;
mod man_pages;
mod memory;
mod migration;
mod mobile;
mod net;
mod plan_check;
mod protocols;
mod queries;
mod ring_secret;
mod run;
mod session_owners;
mod signals;
mod sns;
mod source;
mod storage_cli;
mod sys_topics;
mod systemd;
mod test_mode;
mod tls;
mod traces;
mod upgrade;
mod users;
mod workers;

use std::process::ExitCode;

#[doc(hidden)]
pub use encryption::key_names;

/// Runs the program with the arguments of the process.
pub fn main() -> ExitCode {
    memory::configure();
    cli::main()
}
