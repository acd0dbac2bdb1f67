//! `isthmus backup-schedule`

use std::time::Duration;

use clap::{Args, Subcommand};
use isthmus_api::backup::{BackupSchedule, BackupScheduleStatus};
use isthmus_api::units::{ByteSize, TimeSpan};

use crate::objects::relative_time;
use crate::streams::time_text;
use crate::table::cell;
use crate::{Broker, ManageError, Target, say};

const PATH: &str = "/api/backup-schedule";

#[derive(Debug, Args)]
pub struct BackupScheduleArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<BackupScheduleCommand>,
}

#[derive(Debug, Subcommand)]
enum BackupScheduleCommand {
    /// Show the schedule and the last backup; exits with 1 if that has failed. This is the default
    Show,
    /// Set the schedule; the first backup to a destination starts at once
    Enable {
        /// An existing directory on every node, or s3://BUCKET/PREFIX
        destination: String,
        /// The interval, counted from midnight UTC; by default the current one, or 1d
        #[arg(long, value_name = "DURATION", value_parser = crate::units::seconds)]
        every: Option<u64>,
        /// How many backups are kept; by default the current number, or 7
        #[arg(long, value_name = "N")]
        keep: Option<u32>,
    },
    /// Stop making backups; existing ones are kept
    Disable,
}

pub(super) fn run(broker: &Broker, args: &BackupScheduleArgs) -> Result<(), ManageError> {
    match args.command.as_ref().unwrap_or(&BackupScheduleCommand::Show) {
        BackupScheduleCommand::Show => {
            let status = broker.get::<BackupScheduleStatus>(PATH)?;
            broker.show(&status, &describe(&status));
            if status.error.is_some() {
                return Err(ManageError::BackupFailed);
            }
        }
        BackupScheduleCommand::Enable { destination, every, keep } => {
            let current = broker.get::<BackupScheduleStatus>(PATH)?.body.schedule;
            let (interval, count) =
                current.map_or((86_400, 7), |it| (it.interval_seconds, it.keep));
            let (interval_seconds, keep) = (every.unwrap_or(interval), keep.unwrap_or(count));
            let destination = destination.clone();
            broker.put(PATH, &BackupSchedule { destination, interval_seconds, keep })?;
            say(&format!(
                "backups are scheduled every {}, keeping {keep}; check the result with `isthmus backup-schedule show`",
                TimeSpan(Duration::from_secs(interval_seconds))
            ));
        }
        BackupScheduleCommand::Disable => {
            broker.delete(PATH)?;
            say("no backups are scheduled");
        }
    }
    Ok(())
}

fn describe(status: &BackupScheduleStatus) -> String {
    let Some(schedule) = &status.schedule else { return "no backups are scheduled".to_owned() };
    let next = match status.next_at {
        _ if status.running => "running now".to_owned(),
        Some(at) => format!("{} ({})", time_text(at), relative_time(at)),
        None => "paused until `isthmus resume-outgoing`".to_owned(),
    };
    let last = status.last.as_ref().map_or_else(
        || "none".to_owned(),
        |last| {
            format!(
                "{} ({}, {}, by {})",
                last.location,
                ByteSize::rounded(last.bytes),
                relative_time(last.timestamp),
                last.node
            )
        },
    );
    let lines = [
        ("destination", schedule.destination.clone()),
        ("every", TimeSpan(Duration::from_secs(schedule.interval_seconds)).to_string()),
        ("keep", schedule.keep.to_string()),
        ("last", last),
        ("next", next),
    ];
    let lines = lines.into_iter().chain(status.error.clone().map(|error| ("error", error)));
    Vec::from_iter(lines.map(|(what, value)| format!("{what:<12} {}", cell(&value)))).join("\n")
}
