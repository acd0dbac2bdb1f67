//! The log level of running nodes.

use std::time::Duration;

use clap::{Args, Subcommand};
use isthmus_api::diagnostics::{NodeLogLevel, SetLogLevel};
use serde_json::json;

use super::{Broker, ManageError, Target};
use crate::api_client::{Reply, segment};
use crate::streams::time_text;
use crate::table::table;

#[derive(Debug, Args)]
pub struct LogLevelArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// Only the node with this name or number
    #[arg(long, global = true)]
    node: Option<String>,
    #[command(subcommand)]
    command: Option<LogLevelCommand>,
}

#[derive(Debug, Subcommand)]
enum LogLevelCommand {
    /// Show the log level of each node
    Show,
    /// Change the log level, until it is reset or the node restarts
    Update {
        /// off, error, warn, info, debug or trace, optionally with modules: info,isthmus_broker=debug
        level: String,
        /// Restore the configured level after this time, such as 10m
        #[arg(long = "for", value_name = "DURATION", value_parser = crate::units::duration)]
        duration: Option<Duration>,
    },
    /// Restore the configured log level
    Reset,
}

pub(super) fn run(broker: &Broker, args: &LogLevelArgs) -> Result<(), ManageError> {
    let query = args.node.as_deref().map(|node| format!("?node={}", segment(node)));
    let path = format!("/api/log-level{}", query.unwrap_or_default());
    let (method, body) = match &args.command {
        None | Some(LogLevelCommand::Show) => ("GET", None),
        Some(LogLevelCommand::Reset) => ("DELETE", None),
        Some(LogLevelCommand::Update { level, duration }) => {
            let seconds = duration.map(|it| it.as_millis().div_ceil(1000));
            let duration_seconds = seconds.map(|it| u32::try_from(it).unwrap_or(u32::MAX));
            ("PUT", Some(json!(SetLogLevel { level: level.clone(), duration_seconds })))
        }
    };
    let response = broker.api.ask("request", method, &path, body.as_ref())?;
    let nodes = Reply::<Vec<NodeLogLevel>>::decode(&path, response)?;
    let text = table!(nodes, |node| {
        "node" => node.name,
        "level" => node.log.as_ref().map(|log| &log.level),
        "configured" => node.log.as_ref().map(|log| &log.configured),
        "expires" => node.log.as_ref().and_then(|log| log.expires_at).map(time_text),
        "error" => node.error,
    });
    broker.show(&nodes, &text);
    Ok(())
}
