//! A load generator for AMQP 0-9-1, MQTT, STOMP and streams that checks the delivery of every
//! message. `docs/reference/bench.md` describes its use and its statistics.

mod cli;
mod net;
mod payload;
mod plan;
mod process;
mod record;
mod report;
mod run;
mod seen;
mod storm;
mod streams;
mod window;
mod wire;
mod worker;

use std::process::ExitCode;

use isthmus_allocator as _;

fn main() -> ExitCode {
    cli::main()
}
