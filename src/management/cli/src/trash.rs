//! `isthmus trash`, and the use of the trash by `queues purge` and `queues delete`.

use clap::{Args, Subcommand};
use isthmus_api::field;
use isthmus_api::trash::{RestoreFromTrash, TrashItem, TrashOperation, TrashPreview, TrashRestore};
use serde_json::json;

use crate::api_client::Reply;
use crate::confirm::{Confirm, counted};
use crate::objects::{relative_time, uptime};
use crate::queues::jobs;
use crate::streams::time_text;
use crate::table::{cell, printable, table};
use crate::{Broker, ManageError, Target, complain, say};

const PATH: &str = "/api/trash";

#[derive(Debug, Args)]
pub struct TrashArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to all for lists and IDs, and to "/" for a queue's name
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<TrashCommand>,
}

#[derive(Debug, Subcommand)]
enum TrashCommand {
    /// List what can be restored, newest first; this is the default
    List,
    /// Put the messages back; a deleted queue is created again with its bindings
    Restore {
        #[command(flatten)]
        selection: Selection,
        /// Put the messages into this existing queue instead
        #[arg(long, value_name = "QUEUE")]
        to: Option<String>,
    },
    /// Delete an item permanently
    Delete {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Delete all items permanently
    Purge {
        #[command(flatten)]
        confirm: Confirm,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Selection {
    /// The name of the queue that was purged or deleted
    queue: Option<String>,
    /// The item's ID, if a queue has several
    #[arg(long, value_name = "ID")]
    id: Option<u64>,
}

impl Selection {
    fn find<'i>(
        &self,
        items: &'i [Reply<TrashItem>],
        vhost: Option<&str>,
    ) -> Result<&'i TrashItem, ManageError> {
        let matches = |item: &&Reply<TrashItem>| match &self.queue {
            Some(queue) => item.queue == *queue && item.vhost == vhost.unwrap_or("/"),
            None => self.id == Some(item.id),
        };
        let wanted = match &self.queue {
            Some(queue) => format!("queue '{queue}' in virtual host '{}'", vhost.unwrap_or("/")),
            None => format!("item {}", self.id.unwrap_or_default()),
        };
        Err(ManageError::Usage(match &Vec::from_iter(items.iter().filter(matches))[..] {
            [only] => return Ok(only),
            [] => format!("{wanted} is not in the trash; see `isthmus trash list`"),
            all => format!(
                "{wanted} is in the trash {} times; select one with --id from `isthmus trash list`",
                all.len()
            ),
        }))
    }
}

pub(super) fn run(broker: &Broker, args: &TrashArgs) -> Result<(), ManageError> {
    let (mut items, vhost) = (broker.get_rows::<TrashItem>(PATH)?, args.vhost.as_deref());
    items.retain(|item| vhost.is_none_or(|vhost| item.vhost == vhost));
    match args.command.as_ref().unwrap_or(&TrashCommand::List) {
        TrashCommand::List => {
            let text = table!(items, |item| {
                "id" => item.id,
                "vhost" => item.vhost,
                "queue" => item.queue,
                "operation" => item.operation,
                "messages" => item.messages,
                "user" => item.user,
                "time" => time_text(item.timestamp),
                "expires" => relative_time(item.expires_at),
            });
            broker.show(&Reply { body: (), json: json!(items) }, &text);
        }
        TrashCommand::Restore { selection, to } => {
            restore(broker, selection.find(&items, vhost)?, to.clone())?
        }
        TrashCommand::Delete { selection, confirm } => {
            let item = selection.find(&items, vhost)?;
            let what =
                format!("{} of queue '{}'", counted(item.messages, "message"), cell(&item.queue));
            confirm.ask(broker, &format!("Permanently delete {what}"))?;
            broker.delete(&format!("{PATH}/{}", item.id))?;
            say(&format!("deleted {what}"));
        }
        TrashCommand::Purge { confirm } => {
            let messages = counted(items.iter().map(|item| item.messages).sum(), "message");
            let what = format!("{} with {messages}", counted(items.len() as u64, "item"));
            confirm.ask(broker, &format!("Permanently delete {what}"))?;
            for item in &items {
                match broker.delete(&format!("{PATH}/{}", item.id)) {
                    // It has expired meanwhile.
                    Err(ManageError::Api(crate::ApiError::Refused { status: 404, .. })) => {}
                    result => result?,
                }
            }
            say(&format!("deleted {what}"));
        }
    }
    Ok(())
}

fn restore(broker: &Broker, item: &TrashItem, to: Option<String>) -> Result<(), ManageError> {
    let declares = to.is_none() && item.operation == TrashOperation::Delete;
    let path = format!("{PATH}/{}/restore", item.id);
    let Reply { body, mut json } =
        broker.post_for::<TrashRestore>(&path, &RestoreFromTrash { to })?;
    for one in &body.left_out {
        complain(&printable(&format!(
            "warning: {} was not restored: {}",
            one.described(),
            one.reason
        )));
    }
    let job =
        jobs::wait(broker, Reply { body: body.job, json: json[field!(TrashRestore, job)].take() })?;
    json[field!(TrashRestore, job)] = job.json.clone();
    let (messages, queue) = (counted(job.progress.done, "message"), cell(&job.task.to));
    let text = match declares {
        true => format!("restored queue {queue} with {messages}"),
        false => format!("restored {messages} to queue {queue}"),
    };
    broker.show(&Reply { body: (), json }, &text);
    jobs::outcome(&job, "restore")
        .inspect_err(|_| complain(&"note: the other messages stay in the trash"))
}

#[derive(Debug, Args)]
pub(crate) struct Permanent {
    /// Do not keep the messages in the trash, from which an administrator could restore them
    #[arg(long)]
    permanent: bool,
}

/// Whether a purge or a deletion can be undone.
pub(crate) enum Undo {
    Unwanted,
    /// The preview has failed.
    Unknown,
    Previewed(TrashPreview),
}

impl Permanent {
    pub(crate) fn plan(
        &self,
        broker: &Broker,
        queue_path: &str,
        operation: TrashOperation,
    ) -> Undo {
        if self.permanent {
            return Undo::Unwanted;
        }
        let preview =
            broker.get(&format!("{queue_path}/trash-preview?operation={}", cell(&operation)));
        preview.map_or(Undo::Unknown, |preview| Undo::Previewed(preview.body))
    }
}

impl Undo {
    pub(crate) fn verb(&self) -> &'static str {
        match self {
            Undo::Previewed(TrashPreview { kept: true, transient_messages: 0, .. }) => "Delete",
            _ => "Permanently delete",
        }
    }

    /// The request fails rather than break a promise of the preview.
    pub(crate) fn query(&self) -> &'static str {
        match self {
            Undo::Unwanted => "permanent=true",
            Undo::Previewed(TrashPreview { kept: true, .. }) => "permanent=false",
            Undo::Previewed(_) | Undo::Unknown => "",
        }
    }

    /// On standard error, because scripts may compare the output.
    pub(crate) fn report(&self, queue: &str, vhost: Option<&str>) {
        let Undo::Previewed(preview) = self else { return };
        let vhost = vhost
            .filter(|vhost| *vhost != "/")
            .map(|vhost| format!(" --vhost {vhost}"))
            .unwrap_or_default();
        let lost = match preview.transient_messages {
            0 => String::new(),
            count => format!(", except for {} that only memory held", counted(count, "message")),
        };
        complain(&printable(&match &preview.reason {
            Some(reason) => format!("note: the messages cannot be restored: {reason}"),
            None => format!(
                "note: for {}, an administrator can undo this with `isthmus trash restore {queue}{vhost}`{lost}",
                uptime(preview.retention_seconds)
            ),
        }));
    }
}
