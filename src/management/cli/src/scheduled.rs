//! Scheduled messages.

use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use serde_json::Value;

use super::objects::uptime;
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;

#[derive(Debug, Args)]
pub struct ScheduledArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host
    #[arg(long, value_name = "NAME", default_value = "/", global = true)]
    vhost: String,
    /// Only those for this queue, or for topic://NAME
    #[arg(long, value_name = "NAME", global = true)]
    destination: Option<String>,
    #[command(subcommand)]
    command: Option<ScheduledCommand>,
}

#[derive(Debug, Subcommand)]
enum ScheduledCommand {
    /// Remove a scheduled message, with all its repeats
    Remove {
        /// The job id, as shown in the list
        id: String,
    },
    /// Remove all scheduled messages of the virtual host, or of --destination
    RemoveAll,
}

const COLUMNS: [(&str, &str); 7] = [
    ("id", "id"),
    ("destination", "destination"),
    ("next", "next_at"),
    ("period ms", "period"),
    ("repeat", "repeat"),
    ("cron", "cron"),
    ("fired", "fired"),
];

pub(super) fn run(broker: &Broker, args: &ScheduledArgs) -> Result<(), ManageError> {
    let path = format!("/api/scheduled/{}", segment(&args.vhost));
    let only = args.destination.as_ref().map(|to| format!("destination={}", segment(to)));
    let selected = format!("{path}?{}", only.unwrap_or_default());
    match &args.command {
        None => {
            let (mut jobs, mut next) = (Vec::new(), Some(0));
            while let Some(from) = next {
                let mut page = broker.old_get(&format!("{selected}&from={from}"))?;
                jobs.append(page["jobs"].as_array_mut().unwrap_or(&mut Vec::new()));
                next = page["next"].as_u64();
            }
            jobs.sort_by_key(|job| job["next_at"].as_u64());
            for job in jobs.iter_mut().filter(|_| !broker.json) {
                job["next_at"] = until(job["next_at"].as_u64().unwrap_or(0));
            }
            broker.old_show(&jobs.into(), &COLUMNS);
        }
        Some(ScheduledCommand::Remove { id }) => {
            broker.delete(&format!("{path}/{}", segment(id)))?;
            say(&format!("scheduled message {id} removed"));
        }
        Some(ScheduledCommand::RemoveAll) => {
            let answer = broker.api.ask("change", "DELETE", &selected, None)?;
            say(&format!("scheduled messages removed: {}", answer["removed"]));
        }
    }
    Ok(())
}

/// How far ahead a time in milliseconds since 1970 is.
fn until(at_ms: u64) -> Value {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    format!("in {}", uptime((at_ms / 1000).saturating_sub(now))).into()
}
