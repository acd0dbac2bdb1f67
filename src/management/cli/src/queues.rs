//! `isthmus queues`: listing, declaring, editing and deleting queues.

mod messages;
mod settings;

use clap::{Args, Subcommand};
use isthmus_api::queues::{DeclareQueue, Queue, QueueDetails};
use isthmus_api::sqs::SqsSettings;

use self::messages::{DeleteMessageArgs, ReceiveArgs, SendArgs};
use self::settings::Settings;
use super::objects::{arguments, list_path};
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;
use crate::table::table;

#[derive(Debug, Args)]
pub struct QueuesArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to all for lists, and to "/" otherwise
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    /// Leave internal queues, such as those of MQTT sessions, out of the list
    #[arg(long)]
    no_internal: bool,
    #[command(subcommand)]
    command: Option<QueuesCommand>,
}

#[derive(Debug, Subcommand)]
enum QueuesCommand {
    /// Declare a queue; a name that ends in .fifo gives a FIFO queue
    #[command(visible_alias = "create")]
    Declare {
        /// The queue name
        name: String,
        /// The queue type: classic, quorum or stream
        #[arg(long = "type", value_name = "TYPE")]
        kind: Option<String>,
        /// An argument, e.g. x-max-length=1000; numbers, true and false are recognised
        #[arg(long, value_name = "KEY=VALUE")]
        argument: Vec<String>,
        /// Where a FIFO queue looks for duplicates; it cannot be changed later
        #[arg(long, value_name = "SCOPE", value_parser = ["queue", "messageGroup"])]
        deduplication_scope: Option<String>,
        #[command(flatten)]
        settings: Settings,
    },
    /// Change the SQS settings and the tags of a queue
    Edit {
        /// The queue name
        name: String,
        #[command(flatten)]
        settings: Settings,
        /// Remove a tag
        #[arg(long, value_name = "KEY")]
        remove_tag: Vec<String>,
    },
    /// Show a queue with its URL, ARN and settings
    Show {
        /// The queue name
        name: String,
    },
    /// Send a message as SQS clients do
    Send(SendArgs),
    /// Receive messages as SQS clients do; they return unless they are deleted in time
    #[command(visible_alias = "poll")]
    Receive(ReceiveArgs),
    /// Delete a message that was received
    DeleteMessage(DeleteMessageArgs),
    /// Delete all ready messages in a queue
    Purge {
        /// The queue name
        name: String,
    },
    /// Delete a queue with its messages
    Delete {
        /// The queue name
        name: String,
        /// Only if it has no messages
        #[arg(long)]
        if_empty: bool,
        /// Only if it has no consumers
        #[arg(long)]
        if_unused: bool,
    },
}

pub(super) fn run(broker: &Broker, args: &QueuesArgs) -> Result<(), ManageError> {
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let path = |name: &str| format!("/api/queues/{vhost}/{}", segment(name));
    let Some(command) = &args.command else { return list(broker, args) };
    match command {
        QueuesCommand::Declare { name, kind, argument, deduplication_scope, settings } => {
            let mut arguments = arguments(argument)?;
            if let Some(kind) = kind {
                arguments.insert("x-queue-type".to_owned(), kind.as_str().into());
            }
            let SqsSettings { mut attributes, tags } = settings.body()?;
            if let Some(scope) = deduplication_scope {
                attributes.insert("DeduplicationScope".to_owned(), scope.as_str().into());
            }
            let tags = tags.into_iter().map(|(key, value)| (key, value.into())).collect();
            let body = DeclareQueue { attributes, tags, ..DeclareQueue::durable(arguments) };
            broker.put(&path(name), &body)?;
            say(&format!("queue {name} declared"));
        }
        QueuesCommand::Edit { name, settings, remove_tag } => {
            let mut body = settings.body()?;
            body.tags.extend(remove_tag.iter().map(|key| (key.clone(), None)));
            if body.attributes.is_empty() && body.tags.is_empty() {
                let why = "nothing to change: `isthmus queues edit --help` lists the settings";
                return Err(ManageError::Usage(why.to_owned()));
            }
            broker.put(&format!("{}/settings", path(name)), &body)?;
            say(&format!("queue {name} changed"));
        }
        QueuesCommand::Show { name } => {
            let queue = broker.get::<QueueDetails>(&path(name))?;
            broker.show(&queue, &settings::describe(&queue));
        }
        QueuesCommand::Send(args) => messages::send(broker, &path(&args.name), args)?,
        QueuesCommand::Receive(args) => messages::receive(broker, &path(&args.name), args)?,
        QueuesCommand::DeleteMessage(args) => messages::delete(broker, &path(&args.name), args)?,
        QueuesCommand::Purge { name } => {
            broker.delete(&format!("{}/contents", path(name)))?;
            say(&format!("queue {name} purged"));
        }
        QueuesCommand::Delete { name, if_empty, if_unused } => {
            let conditions = format!("?if-empty={if_empty}&if-unused={if_unused}");
            broker.delete(&(path(name) + &conditions))?;
            say(&format!("queue {name} deleted"));
        }
    }
    Ok(())
}

fn list(broker: &Broker, args: &QueuesArgs) -> Result<(), ManageError> {
    let filter = if args.no_internal { "?without=internal" } else { "" };
    let path = list_path("/api/queues", args.vhost.as_deref()) + filter;
    let queues = broker.get::<Vec<Queue>>(&path)?;
    let text = table!(queues, |queue| {
        "vhost" => queue.vhost,
        "name" => queue.name,
        "type" => if queue.fifo { "fifo" } else { &queue.kind },
        "ready" => queue.lengths.messages_ready,
        "unacked" => queue.lengths.messages_unacknowledged,
        "consumers" => queue.consumers,
        "policy" => queue.policy,
        "state" => queue.state,
    });
    broker.show(&queues, &text);
    Ok(())
}
