//! Retained MQTT messages.

use clap::{Args, Subcommand};
use isthmus_api::messages::{RetainedRemoval, RetainedTopic};
use serde_json::json;

use super::{Broker, ManageError, Target, say};
use crate::api_client::{Reply, segment};
use crate::table::table;
use crate::trash::Deletion;

#[derive(Debug, Args)]
pub struct RetainedArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host
    #[arg(long, value_name = "NAME", default_value = "/", global = true)]
    vhost: String,
    /// Only those that this user has published; a device is TEMPLATE/NAME
    #[arg(long, value_name = "USER", global = true)]
    publisher: Option<String>,
    /// Only those that this client has published
    #[arg(long, value_name = "ID", global = true)]
    client_id: Option<String>,
    #[command(subcommand)]
    command: Option<RetainedCommand>,
}

#[derive(Debug, Subcommand)]
enum RetainedCommand {
    /// List retained messages; this is the default
    List {
        /// A topic or topic filter
        filter: Option<String>,
    },
    /// Delete retained messages; current subscribers receive an empty message for each
    Delete {
        /// A topic or topic filter; use '#' for all that the options select
        filter: String,
        #[command(flatten)]
        deletion: Deletion,
    },
}

pub(super) fn run(broker: &Broker, args: &RetainedArgs) -> Result<(), ManageError> {
    let mut path = format!("/api/mqtt/retained/{}?", segment(&args.vhost));
    let mut scope = String::new();
    for (parameter, noun, value) in
        [("user", "user", &args.publisher), ("client_id", "client", &args.client_id)]
    {
        if let Some(value) = value {
            path += &format!("{parameter}={}&", segment(value));
            scope += &format!(" from {noun} '{value}'");
        }
    }
    let filter = match &args.command {
        None => None,
        Some(RetainedCommand::List { filter }) => filter.as_deref(),
        Some(RetainedCommand::Delete { filter, deletion }) => {
            let question = format!("Delete the retained messages of '{filter}'{scope}");
            let path =
                deletion.erase(broker, &question, &format!("{path}topic={}", segment(filter)))?;
            let response = broker.api.ask("change", "DELETE", &path, None)?;
            let deleted = Reply::<RetainedRemoval>::decode(&path, response)?.deleted;
            say(&format!("retained messages deleted: {deleted}"));
            return Ok(());
        }
    };
    path += &filter.map_or("system=false".to_owned(), |it| format!("topic={}", segment(it)));
    let topics = broker.get_rows::<RetainedTopic>(&path)?;
    let text = table!(topics, |topic| {
        "topic" => topic.topic,
        "qos" => topic.qos,
        "bytes" => topic.payload_bytes,
        "user" => topic.user,
        "client id" => topic.client_id,
    });
    broker.show(&Reply { json: json!(topics), body: topics }, &text);
    Ok(())
}
