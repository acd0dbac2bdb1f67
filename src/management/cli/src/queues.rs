//! `isthmus queues`

pub(crate) mod jobs;
mod messages;
mod settings;

use std::cmp::Reverse;

use clap::{Args, Subcommand};
use isthmus_api::previews::LossLimits;
use isthmus_api::queues::{DeclareQueue, Queue, QueueDetails};
use isthmus_api::sqs::SqsSettings;
use isthmus_api::trash::TrashOperation;
use serde_json::json;

use self::jobs::RedriveArgs;
use self::messages::{DeleteMessageArgs, ReceiveArgs, SendArgs};
use self::settings::Settings;
use super::objects::{arguments, list_path};
use super::{Broker, ManageError, Target, say};
use crate::api_client::{ApiError, Reply, segment};
use crate::confirm::{Confirm, counted};
use crate::table::table;
use crate::trash::{Deletion, Permanent};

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

#[derive(Clone, Debug, Default, Args)]
struct Selection {
    /// Omit internal queues, such as those of MQTT sessions
    #[arg(long)]
    no_internal: bool,
    /// Only queues whose name contains this text
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
    /// Sort by this count, the highest first
    #[arg(long, value_name = "FIELD", value_parser = ["ready", "unacked", "messages", "consumers"])]
    sort: Option<String>,
    /// The maximum number of queues
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

#[derive(Debug, Subcommand)]
enum QueuesCommand {
    /// List queues; this is the default
    List(Selection),
    /// Show a queue with its URL, ARN and settings
    Show {
        /// The queue name
        name: String,
    },
    /// Create a queue; a name that ends in .fifo gives a FIFO queue
    Create {
        /// The queue name
        name: String,
        /// The queue type: classic, quorum or stream
        #[arg(long = "type", value_name = "TYPE")]
        kind: Option<String>,
        /// An argument, e.g. x-max-length=1000; numbers, true and false are recognized
        #[arg(long, value_name = "KEY=VALUE")]
        argument: Vec<String>,
        /// Where a FIFO queue looks for duplicates; it cannot be changed later
        #[arg(long, value_name = "SCOPE", value_parser = ["queue", "messageGroup"])]
        deduplication_scope: Option<String>,
        #[command(flatten)]
        settings: Settings,
    },
    /// Update the SQS settings and the tags of a queue
    Update {
        /// The queue name
        name: String,
        #[command(flatten)]
        settings: Settings,
        /// Remove a tag
        #[arg(long, value_name = "KEY")]
        untag: Vec<String>,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// Publish a message as SQS clients do
    Publish(SendArgs),
    /// Receive messages as SQS clients do; they return unless they are deleted in time
    Receive(ReceiveArgs),
    /// Delete a message that was received
    DeleteMessage(DeleteMessageArgs),
    /// Return dead letters or parked messages to the queues, bridges or subscriptions that they came from
    Redrive(RedriveArgs),
    /// Move messages to another queue, up to its length limit
    #[command(mut_arg("to", |to| to.required(true).help("The queue that gets them")))]
    #[command(mut_arg("name", |name| name.help("The queue that has them")))]
    Move(RedriveArgs),
    /// Stop delivering a queue's messages; it still accepts new ones
    Pause {
        /// The queue name
        name: String,
    },
    /// Deliver the messages of a paused queue again
    Resume {
        /// The queue name
        name: String,
    },
    /// Delete all ready messages in a queue
    Purge {
        /// The queue name
        name: String,
        #[command(flatten)]
        permanent: Permanent,
        #[command(flatten)]
        confirm: Confirm,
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
        #[command(flatten)]
        permanent: Permanent,
        #[command(flatten)]
        confirm: Confirm,
    },
}

pub(super) fn run(broker: &Broker, args: &QueuesArgs) -> Result<(), ManageError> {
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let path = |name: &str| format!("/api/queues/{vhost}/{}", segment(name));
    match args.command.as_ref().unwrap_or(&QueuesCommand::List(Selection::default())) {
        QueuesCommand::List(selection) => {
            let no_internal = args.no_internal || selection.no_internal;
            list(broker, args.vhost.as_deref(), Selection { no_internal, ..selection.clone() })?
        }
        QueuesCommand::Pause { name } => {
            broker.put(&format!("{}/pause", path(name)), &json!({}))?;
            say(&format!("queue {name} paused"));
        }
        QueuesCommand::Resume { name } => {
            broker.put(&format!("{}/resume", path(name)), &json!({}))?;
            say(&format!("queue {name} resumed"));
        }
        QueuesCommand::Create { name, kind, argument, deduplication_scope, settings } => {
            let mut arguments = arguments(argument)?;
            if let Some(kind) = kind {
                arguments.insert("x-queue-type".to_owned(), kind.as_str().into());
            }
            let SqsSettings { mut attributes, tags } = settings.body()?;
            if let Some(scope) = deduplication_scope {
                attributes.insert("DeduplicationScope".to_owned(), scope.as_str().into());
            }
            settings::keep_retention(broker, &path(name), &attributes)?;
            let tags = tags.into_iter().map(|(key, value)| (key, value.into())).collect();
            let body = DeclareQueue { attributes, tags, ..DeclareQueue::durable(arguments) };
            broker.put(&path(name), &body)?;
            say(&format!("queue {name} declared"));
        }
        QueuesCommand::Update { name, settings, untag, deletion } => {
            let mut body = settings.body()?;
            body.tags.extend(untag.iter().map(|key| (key.clone(), None)));
            if body.attributes.is_empty() && body.tags.is_empty() {
                return Err(ManageError::NoChange("queues"));
            }
            let settings = deletion.permanent.path(&format!("{}/settings", path(name)));
            let nothing = LossLimits { messages: Some(0), targets: Some(0) };
            deletion
                .confirm
                .send(broker, &settings, (nothing, None), |path| broker.put(path, &body))?;
            say(&format!("queue {name} changed"));
        }
        QueuesCommand::Show { name } => {
            let queue = broker.get::<QueueDetails>(&path(name))?;
            broker.show(&queue, &settings::describe(&queue));
        }
        QueuesCommand::Publish(args) => messages::send(broker, &path(&args.name), args)?,
        QueuesCommand::Receive(args) => messages::receive(broker, &path(&args.name), args)?,
        QueuesCommand::DeleteMessage(args) => messages::delete(broker, &path(&args.name), args)?,
        QueuesCommand::Redrive(args) | QueuesCommand::Move(args) => {
            jobs::redrive(broker, &path(&args.name), args)?
        }
        QueuesCommand::Purge { name, permanent, confirm } => {
            let undo = permanent.plan(broker, &path(name), TrashOperation::Purge);
            confirm
                .ask(broker, &format!("{} all ready messages of queue '{name}'", undo.verb()))?;
            let before = broker.get::<QueueDetails>(&path(name)).ok();
            broker.delete(&format!("{}/contents?{}", path(name), undo.query()))?;
            say(&format!("queue {name} purged"));
            if before.as_ref().is_none_or(|it| it.queue.lengths.messages_ready > 0) {
                undo.report(name, args.vhost.as_deref());
            }
            let lengths = before.as_ref().map(|it| &it.queue.lengths);
            let held = lengths.map_or(0, |it| it.messages.saturating_sub(it.messages_ready));
            if held > 0 {
                let held = counted(held, "unacknowledged or delayed message");
                crate::complain(&format!("note: the queue still has {held}"));
            }
        }
        QueuesCommand::Delete { name, if_empty, if_unused, permanent, confirm } => {
            let mut count = None;
            let contents = match broker.get::<QueueDetails>(&path(name)) {
                Ok(details) => {
                    let parked = details.parked.as_ref().map_or(0, |it| it.messages);
                    count = (!if_empty).then_some(details.queue.lengths.messages + parked);
                    contents(&details)
                }
                Err(
                    error @ ManageError::Api(
                        ApiError::Request { .. } | ApiError::Refused { status: 401 | 404, .. },
                    ),
                ) => return Err(error),
                // A queue whose details cannot be read must still be deletable.
                Err(_) => String::new(),
            };
            let undo = permanent.plan(broker, &path(name), TrashOperation::Delete);
            if !if_empty {
                confirm.ask(broker, &format!("{} queue '{name}'{contents}", undo.verb()))?;
            }
            let conditions = format!("?if-empty={if_empty}&if-unused={if_unused}&{}", undo.query());
            confirm.delete(broker, &(path(name) + &conditions), count)?;
            say(&format!("queue {name} deleted{contents}"));
            if !contents.is_empty() {
                undo.report(name, args.vhost.as_deref());
            }
        }
    }
    Ok(())
}

/// What is deleted with a queue, as the end of a sentence.
fn contents(QueueDetails { queue, messages_delayed, parked, .. }: &QueueDetails) -> String {
    let delayed = messages_delayed.unwrap_or(0);
    let counts = [
        (queue.lengths.messages.saturating_sub(delayed), "message"),
        (delayed, "delayed message"),
        (parked.as_ref().map_or(0, |parked| parked.messages), "parked message"),
        (queue.consumers.into(), "consumer"),
    ];
    let present = counts.into_iter().filter(|(count, _)| *count > 0);
    let parts = Vec::from_iter(present.map(|(count, noun)| counted(count, noun)));
    if parts.is_empty() { String::new() } else { format!(" with {}", parts.join(" and ")) }
}

fn list(broker: &Broker, vhost: Option<&str>, selection: Selection) -> Result<(), ManageError> {
    let filter = if selection.no_internal { "?without=internal" } else { "" };
    let mut queues = broker.get_rows::<Queue>(&(list_path("/api/queues", vhost) + filter))?;
    let text = selection.filter.unwrap_or_default().to_lowercase();
    queues.retain(|queue| queue.name.to_lowercase().contains(&text));
    if let Some(field) = selection.sort.as_deref() {
        queues.sort_by_key(|queue| {
            Reverse(match field {
                "ready" => queue.lengths.messages_ready,
                "unacked" => queue.lengths.messages_unacknowledged,
                "consumers" => queue.consumers.into(),
                _ => queue.lengths.messages,
            })
        });
    }
    queues.truncate(selection.limit.unwrap_or(usize::MAX));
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
    broker.show(&Reply { body: (), json: json!(queues) }, &text);
    Ok(())
}
