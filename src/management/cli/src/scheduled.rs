//! Scheduled messages.

use clap::{Args, Subcommand};
use isthmus_api::field;
use isthmus_api::messages::{ScheduledPage, ScheduledRemoval};
use isthmus_model::now_ms;
use serde_json::json;

use super::objects::uptime;
use super::{Broker, ManageError, Target, say};
use crate::api_client::{Reply, segment};
use crate::confirm::Confirm;
use crate::table::table;
use crate::trash::Deletion;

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
    /// List scheduled messages; this is the default
    List,
    /// Delete a scheduled message, with all its repeats
    Delete {
        /// The job ID, as shown in the list
        id: String,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Delete all scheduled messages of the virtual host, or of --destination
    Purge(Deletion),
}

pub(super) fn run(broker: &Broker, args: &ScheduledArgs) -> Result<(), ManageError> {
    let path = format!("/api/scheduled/{}", segment(&args.vhost));
    let only = args.destination.as_ref().map(|to| format!("destination={}", segment(to)));
    let selected = format!("{path}?{}", only.unwrap_or_default());
    match &args.command {
        None | Some(ScheduledCommand::List) => {
            let (mut jobs, mut next) = (Vec::new(), Some(0));
            while let Some(from) = next {
                let page = broker.get::<ScheduledPage>(&format!("{selected}&from={from}"))?;
                next = page.next;
                jobs.extend(Reply::rows(page.body.jobs, &page.json[field!(ScheduledPage, jobs)]));
            }
            jobs.sort_by_key(|job| job.next_at);
            let text = table!(jobs, |job| {
                "id" => job.id,
                "destination" => job.destination,
                "next" => until(job.next_at),
                "period ms" => job.period,
                "repeat" => job.repeat,
                "cron" => job.cron,
                "fired" => job.fired,
            });
            broker.show(&Reply { json: json!(jobs), body: jobs }, &text);
        }
        Some(ScheduledCommand::Delete { id, confirm }) => {
            confirm.ask(broker, &format!("Delete scheduled message '{id}'"))?;

            broker.delete(&format!("{path}/{}", segment(id)))?;
            say(&format!("scheduled message {id} removed"));
        }
        Some(ScheduledCommand::Purge(deletion)) => {
            let scope = args.destination.as_ref().unwrap_or(&args.vhost);
            let question = format!("Delete all scheduled messages of '{scope}'");
            let selected = deletion.erase(broker, &question, &selected)?;
            let response = broker.api.ask("change", "DELETE", &selected, None)?;
            let removed = Reply::<ScheduledRemoval>::decode(&selected, response)?.removed;
            say(&format!("scheduled messages removed: {removed}"));
        }
    }
    Ok(())
}

/// How far ahead a time in milliseconds since 1970 is.
fn until(at_ms: u64) -> String {
    let now = now_ms() / 1000;
    format!("in {}", uptime((at_ms / 1000).saturating_sub(now)))
}
