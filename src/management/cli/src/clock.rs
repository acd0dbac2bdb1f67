//! The nodes' clocks and log time.

use clap::{Args, Subcommand};
use isthmus_api::clock::{ClockCorrected, ClockReport};

use super::{Broker, ManageError, Target};
use crate::streams::time_text;
use crate::table::table;

#[derive(Debug, Args)]
pub struct ClockArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<ClockCommand>,
}

#[derive(Debug, Subcommand)]
enum ClockCommand {
    /// Compare the nodes' clocks and log time; this is the default
    Show,
    /// Set log time to the broker's clock, which must be right. TTLs, delays and leases keep their remaining time
    Correct,
}

pub(super) fn run(broker: &Broker, args: &ClockArgs) -> Result<(), ManageError> {
    if let Some(ClockCommand::Correct) = args.command {
        let reply = broker.post_for::<ClockCorrected>("/api/clock/correct", &())?;
        let text = match reply.offset_ms {
            0 => "log time agrees with the clock; nothing was changed".to_owned(),
            ms => format!("log time is corrected; its offset was {}", offset(Some(ms))),
        };
        broker.show(&reply, &text);
        return Ok(());
    }
    let report = broker.get::<ClockReport>("/api/clock")?;
    let (time, log_offset) = (time_text(report.log_time), offset(report.log_offset_ms));
    let mut text = format!("log time: {time}\noffset from the clock: {log_offset}\n\n");
    if !report.nodes.is_empty() {
        text += &table!(report.nodes, |node| {
            "node" => node.name,
            "clock offset" => offset(node.offset_ms),
        });
    }
    broker.show(&report, &text);
    Ok(())
}

fn offset(ms: Option<i64>) -> String {
    ms.map_or_else(|| "unknown".to_owned(), |ms| format!("{:+.3} s", ms as f64 / 1000.0))
}
