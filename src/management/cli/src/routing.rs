//! `isthmus exchanges` and `isthmus bindings`.

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::objects::{arguments, headers, list_path};
use super::table::cell;
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;

#[derive(Debug, Args)]
pub struct ExchangesArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; by default all for the list, otherwise "/"
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<ExchangesCommand>,
}

#[derive(Debug, Subcommand)]
enum ExchangesCommand {
    /// Declare a durable exchange
    #[command(visible_alias = "create")]
    Declare {
        /// The name
        name: String,
        /// direct, fanout, topic, headers, x-consistent-hash, x-delayed-message, …
        #[arg(long = "type", value_name = "TYPE", default_value = "direct")]
        kind: String,
        /// Delete it when its last binding is removed
        #[arg(long)]
        auto_delete: bool,
        /// Accept messages from other exchanges only
        #[arg(long)]
        internal: bool,
        /// An argument, e.g. alternate-exchange=unrouted; numbers, true and false are recognised
        #[arg(long, value_name = "KEY=VALUE")]
        argument: Vec<String>,
    },
    /// Delete an exchange with its bindings
    Delete {
        /// The name
        name: String,
        /// Only if it has no bindings
        #[arg(long)]
        if_unused: bool,
    },
}

#[derive(Debug, Args)]
pub struct BindingsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; by default all for the list, otherwise "/"
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<BindingsCommand>,
}

#[derive(Debug, Subcommand)]
enum BindingsCommand {
    /// Bind a queue, or another exchange, to an exchange
    #[command(visible_alias = "add", alias = "declare")]
    Create(Binding),
    /// Delete a binding; its routing key and arguments must match
    Delete(Binding),
}

#[derive(Debug, Args)]
struct Binding {
    /// The source exchange
    source: String,
    /// The destination queue, or exchange with --to-exchange
    destination: String,
    /// The routing key or pattern
    #[arg(default_value = "", hide_default_value = true)]
    routing_key: String,
    /// The destination is an exchange
    #[arg(long)]
    to_exchange: bool,
    /// An argument, e.g. x-match=all; numbers, true and false are recognised
    #[arg(long, value_name = "KEY=VALUE")]
    argument: Vec<String>,
}

pub(super) fn exchanges(broker: &Broker, args: &ExchangesArgs) -> Result<(), ManageError> {
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let path = |name: &str| format!("/api/exchanges/{vhost}/{}", segment(name));
    match &args.command {
        None => broker.old_show(
            &broker.old_get(&list_path("/api/exchanges", args.vhost.as_deref()))?,
            &[
                ("vhost", "vhost"),
                ("name", "name"),
                ("type", "type"),
                ("durable", "durable"),
                ("internal", "internal"),
                ("policy", "policy"),
                ("arguments", "arguments"),
            ],
        ),
        Some(ExchangesCommand::Declare { name, kind, auto_delete, internal, argument }) => {
            let body = json!({
                "type": kind, "durable": true, "auto_delete": auto_delete, "internal": internal,
                "arguments": arguments(argument)?,
            });
            broker.old_put(&path(name), &body)?;
            say(&format!("exchange {name} declared"));
        }
        Some(ExchangesCommand::Delete { name, if_unused }) => {
            broker.delete(&format!("{}?if-unused={if_unused}", path(name)))?;
            say(&format!("exchange {name} deleted"));
        }
    }
    Ok(())
}

pub(super) fn bindings(broker: &Broker, args: &BindingsArgs) -> Result<(), ManageError> {
    let vhost = args.vhost.as_deref().unwrap_or("/");
    match &args.command {
        None => broker.old_show(
            &broker.old_get(&list_path("/api/bindings", args.vhost.as_deref()))?,
            &[
                ("vhost", "vhost"),
                ("source", "source"),
                ("destination", "destination"),
                ("type", "destination_type"),
                ("routing key", "routing_key"),
                ("arguments", "arguments"),
            ],
        ),
        Some(BindingsCommand::Create(binding)) => {
            let arguments = headers(&binding.argument)?;
            let body = json!({ "routing_key": binding.routing_key, "arguments": arguments });
            broker.old_post(&binding.path(vhost), &body)?;
            say(&format!("{} bound to {}", binding.destination, binding.source));
        }
        Some(BindingsCommand::Delete(binding)) => {
            let path = binding.path(vhost);
            let key = binding.properties_key(&broker.old_get(&path)?)?;
            broker.delete(&format!("{path}/{}", segment(&key)))?;
            say(&format!("the binding of {} to {} deleted", binding.destination, binding.source));
        }
    }
    Ok(())
}

impl Binding {
    fn path(&self, vhost: &str) -> String {
        let kind = if self.to_exchange { "e" } else { "q" };
        let [vhost, source, destination] = [vhost, &self.source, &self.destination].map(segment);
        format!("/api/bindings/{vhost}/e/{source}/{kind}/{destination}")
    }

    /// The API's id of this binding among `existing`, which have the same source and destination.
    fn properties_key(&self, existing: &Value) -> Result<String, ManageError> {
        let arguments = Value::Object(headers(&self.argument)?);
        let existing = existing.as_array().map_or(&[][..], Vec::as_slice);
        let is_this = |one: &&Value| {
            one["routing_key"] == self.routing_key.as_str() && one["arguments"] == arguments
        };
        let key = existing.iter().find(is_this).and_then(|one| one["properties_key"].as_str());
        key.map(str::to_owned).ok_or_else(|| {
            let Binding { source, destination, routing_key, .. } = self;
            let others = existing.iter().take(5).map(|one| {
                format!("; there is '{}' {}", cell(&one["routing_key"]), cell(&one["arguments"]))
            });
            let others: String = others.map(|other| other.trim_end().to_owned()).collect();
            ManageError::Usage(format!(
                "{destination} is not bound to {source} with the routing key '{routing_key}' and \
                 these arguments{others}"
            ))
        })
    }
}
