//! `isthmus exchanges` and `isthmus bindings`.

use clap::{Args, Subcommand};
use isthmus_api::exchanges::{Binding, CreateBinding, DeclareExchange, Exchange};
use isthmus_api::trash::TrashKind;

use super::objects::{arguments, headers, list_path};
use super::table::{cell, table};
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;
use crate::confirm::Confirm;
use crate::trash::Deletion;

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
    /// List exchanges; this is the default
    List,
    /// Show an exchange
    Show {
        /// The name
        name: String,
    },
    /// Create a durable exchange
    Create {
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
        /// An argument, e.g. alternate-exchange=unrouted; numbers, true and false are recognized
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
        #[command(flatten)]
        deletion: Deletion,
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
    /// List bindings; this is the default
    List,
    /// Bind a queue, or another exchange, to an exchange
    Create(BindingArgs),
    /// Delete a binding; its routing key and arguments must match
    Delete {
        #[command(flatten)]
        binding: BindingArgs,
        #[command(flatten)]
        confirm: Confirm,
    },
}

#[derive(Debug, Args)]
struct BindingArgs {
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
    /// An argument, e.g. x-match=all; numbers, true and false are recognized
    #[arg(long, value_name = "KEY=VALUE")]
    argument: Vec<String>,
}

pub(super) fn exchanges(broker: &Broker, args: &ExchangesArgs) -> Result<(), ManageError> {
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let path = |name: &str| format!("/api/exchanges/{vhost}/{}", segment(name));
    match &args.command {
        None | Some(ExchangesCommand::List) => {
            let path = list_path("/api/exchanges", args.vhost.as_deref());
            let exchanges = broker.get::<Vec<Exchange>>(&path)?;
            let text = table!(exchanges, |exchange| {
                "vhost" => exchange.vhost,
                "name" => exchange.name,
                "type" => exchange.kind,
                "durable" => exchange.durable,
                "internal" => exchange.internal,
                "policy" => exchange.policy,
                "arguments" => exchange.arguments,
            });
            broker.show(&exchanges, &text);
        }
        Some(ExchangesCommand::Show { name }) => broker.describe(&path(name))?,
        Some(ExchangesCommand::Create { name, kind, auto_delete, internal, argument }) => {
            let body = DeclareExchange {
                kind: kind.clone(),
                durable: Some(true),
                auto_delete: *auto_delete,
                internal: *internal,
                arguments: arguments(argument)?,
            };
            broker.put(&path(name), &body)?;
            say(&format!("exchange {name} declared"));
        }
        Some(ExchangesCommand::Delete { name, if_unused, deletion }) => {
            let exchange = (TrashKind::Exchange, args.vhost.as_deref(), name.as_str());
            let path = format!("{}?if-unused={if_unused}", path(name));
            deletion.run(broker, exchange, "its delayed messages", (&path, None))?;
            say(&format!("exchange {name} deleted"));
        }
    }
    Ok(())
}

pub(super) fn bindings(broker: &Broker, args: &BindingsArgs) -> Result<(), ManageError> {
    let vhost = args.vhost.as_deref().unwrap_or("/");
    match &args.command {
        None | Some(BindingsCommand::List) => {
            let path = list_path("/api/bindings", args.vhost.as_deref());
            let bindings = broker.get::<Vec<Binding>>(&path)?;
            let text = table!(bindings, |binding| {
                "vhost" => binding.vhost,
                "source" => binding.source,
                "destination" => binding.destination,
                "type" => binding.destination_type,
                "routing key" => binding.routing_key,
                "arguments" => binding.arguments,
            });
            broker.show(&bindings, &text);
        }
        Some(BindingsCommand::Create(binding)) => {
            let arguments = headers(&binding.argument)?;
            let body = CreateBinding { routing_key: binding.routing_key.clone(), arguments };
            broker.post(&binding.path(vhost), &body)?;
            say(&format!("{} bound to {}", binding.destination, binding.source));
        }
        Some(BindingsCommand::Delete { binding, confirm }) => {
            let path = binding.path(vhost);
            let key = binding.properties_key(&broker.get::<Vec<Binding>>(&path)?)?;
            confirm.delete(broker, &format!("{path}/{}", segment(&key)), None)?;
            say(&format!("the binding of {} to {} deleted", binding.destination, binding.source));
        }
    }
    Ok(())
}

impl BindingArgs {
    fn path(&self, vhost: &str) -> String {
        let kind = if self.to_exchange { "e" } else { "q" };
        let [vhost, source, destination] = [vhost, &self.source, &self.destination].map(segment);
        format!("/api/bindings/{vhost}/e/{source}/{kind}/{destination}")
    }

    /// The API's ID of this binding among `existing`, which have the same source and destination.
    fn properties_key(&self, existing: &[Binding]) -> Result<String, ManageError> {
        let arguments = headers(&self.argument)?;
        let is_this =
            |one: &&Binding| one.routing_key == self.routing_key && one.arguments == arguments;
        existing.iter().find(is_this).map(|one| one.properties_key.clone()).ok_or_else(|| {
            let BindingArgs { source, destination, routing_key, .. } = self;
            let others = existing.iter().take(5).map(|one| {
                format!("; there is '{}' {}", cell(&one.routing_key), cell(&one.arguments))
            });
            let others: String = others.map(|other| other.trim_end().to_owned()).collect();
            ManageError::Usage(format!(
                "{destination} is not bound to {source} with the routing key '{routing_key}' and \
                 these arguments{others}"
            ))
        })
    }
}
