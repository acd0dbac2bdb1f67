//! `isthmus trash`, and the use of the trash by the commands that delete messages.

use clap::{Args, Subcommand};
use isthmus_api::field;
use isthmus_api::trash::{
    RestoreFromTrash, TrashItem, TrashKind, TrashOperation, TrashPreview, TrashRestore,
};
use serde_json::json;

use crate::api_client::{Reply, segment};
use crate::conditions::with_query;
use crate::confirm::{Confirm, counted};
use crate::objects::{relative_time, uptime};
use crate::queues::jobs;
use crate::streams::time_text;
use crate::table::{cell, printable, shell_word, table};
use crate::{Broker, ManageError, Target, complain, say};

const PATH: &str = "/api/trash";

const PERMANENT: &str = "permanent=true";

const UNDO: &str = "undo this";

#[derive(Debug, Args)]
pub struct TrashArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to all for lists and IDs, and to "/" for a name
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<TrashCommand>,
}

#[derive(Debug, Subcommand)]
enum TrashCommand {
    /// List what can be restored, newest first; this is the default
    List,
    /// Put the messages back; what was deleted is created again with its bindings
    Restore {
        #[command(flatten)]
        selection: Selection,
        /// Put the messages into this existing queue instead, or give a stream this name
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
    /// The name of the queue, stream, virtual host or other object
    #[arg(value_name = "NAME")]
    queue: Option<String>,
    /// The item's ID, if several have the name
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
            Some(name) => {
                item.queue == *name
                    && (item.kind == TrashKind::Vhost || item.vhost == vhost.unwrap_or("/"))
            }
            None => self.id == Some(item.id),
        };
        let wanted = match &self.queue {
            Some(queue) => format!("'{queue}' of virtual host '{}'", vhost.unwrap_or("/")),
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
                "kind" => item.kind,
                "name" => item.queue,
                "operation" => item.operation,
                "messages" => item.messages,
                "user" => item.user,
                "time" => time_text(item.timestamp),
                "expires" => item.expires_at.map_or_else(|| "never".to_owned(), relative_time),
            });
            broker.show(&Reply { body: (), json: json!(items) }, &text);
        }
        TrashCommand::Restore { selection, to } => {
            restore(broker, selection.find(&items, vhost)?, to.as_deref())?
        }
        TrashCommand::Delete { selection, confirm } => {
            let item = selection.find(&items, vhost)?;
            let messages = counted(item.messages, "message");
            let what = format!("{messages} of {} '{}'", item.kind.noun(), cell(&item.queue));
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

fn restore(broker: &Broker, item: &TrashItem, to: Option<&str>) -> Result<(), ManageError> {
    let declares = to.is_none() && item.operation == TrashOperation::Delete;
    let path = format!("{PATH}/{}/restore", item.id);
    let Reply { body, mut json } =
        broker.post_for::<TrashRestore>(&path, &RestoreFromTrash { to: to.map(str::to_owned) })?;
    for one in &body.left_out {
        complain(&printable(&format!(
            "warning: {} was not restored: {}; {}",
            one.described(),
            one.reason,
            one.action
        )));
    }
    let job = body.job.map(|body| Reply { body, json: json[field!(TrashRestore, job)].take() });
    let job = job.map(|job| jobs::wait(broker, job)).transpose()?;
    if let Some(job) = &job {
        json[field!(TrashRestore, job)] = job.json.clone();
    }
    let messages = body.messages + job.as_ref().map_or(0, |job| job.progress.done);
    let (messages, name) = (counted(messages, "message"), cell(to.unwrap_or(&item.queue)));
    let text = match job {
        None if body.messages == 0 && body.messages_left > 0 => "restored no messages".to_owned(),
        _ if declares => format!("restored {} {name} with {messages}", item.kind.noun()),
        Some(_) => format!("restored {messages} to queue {name}"),
        None => format!("restored {messages} to stream {name}"),
    };
    broker.show(&Reply { body: (), json }, &text);
    job.map_or(Ok(()), |job| jobs::outcome(&job, "restore"))
        .inspect_err(|_| complain(&"note: the other messages stay in the trash"))?;
    match body.messages_left {
        0 => Ok(()),
        left => {
            let why = format!("the trash still has {}", counted(left, "message"));
            Err(ManageError::Incomplete("restore", why))
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Permanent {
    /// Do not keep the messages in the trash, from which they could be restored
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
        self.preview(broker, &format!("{queue_path}/trash-preview?operation={}", cell(&operation)))
    }

    fn preview(&self, broker: &Broker, path: &str) -> Undo {
        if self.permanent {
            return Undo::Unwanted;
        }
        broker.get(path).map_or(Undo::Unknown, |preview| Undo::Previewed(preview.body))
    }

    /// The path of a request for which no preview has promised anything.
    pub(crate) fn path(&self, path: &str) -> String {
        with_query(path, self.permanent.then_some(PERMANENT))
    }
}

// The options of a command that deletes messages. A doc comment would become its help.
#[derive(Debug, Args)]
pub struct Deletion {
    #[command(flatten)]
    pub(crate) permanent: Permanent,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
}

impl Deletion {
    /// Asks, deletes the object at `path`, and says how to undo that. `contents` ends the question.
    pub(crate) fn run(
        &self,
        broker: &Broker,
        (kind, vhost, name): (TrashKind, Option<&str>, &str),
        contents: &str,
        (path, count): (&str, Option<u64>),
    ) -> Result<(), ManageError> {
        use TrashKind::{DataStream, DeliveryStream, Exchange, Stream, Vhost};
        let host = segment(if kind == Vhost { name } else { vhost.unwrap_or("/") });
        let preview =
            format!("/api/trash-preview/{host}?kind={}&name={}", cell(&kind), segment(name));
        let undo = self.permanent.preview(broker, &preview);
        let has_messages = matches!(&undo, Undo::Previewed(it) if it.messages > 0);
        let retained = if let Undo::Previewed(it) = &undo { it.retained_messages } else { 0 };
        let mut question = format!("{} {} '{name}' with {contents}", undo.verb(), kind.noun());
        if retained > 0 {
            let retained = counted(retained, "retained message");
            if !self.confirm.is_given() {
                return Err(ManageError::Usage(format!(
                    "nothing was deleted, because the trash would not keep its {retained}; add --yes \
                     to lose only those, or --permanent to keep nothing"
                )));
            }
            question += &format!(", and lose its {retained}");
        }
        // Most exchanges hold nothing.
        if kind != Exchange || has_messages || retained > 0 {
            self.confirm.ask(broker, &question)?;
        }
        let path = with_query(path, Some(undo.query()).filter(|query| !query.is_empty()));
        match kind {
            // The broker can compare the loss of these with what was confirmed.
            Stream | DataStream | DeliveryStream | Exchange | Vhost => {
                self.confirm.delete(broker, &path, count)?
            }
            _ => broker.delete(&path)?,
        }
        if has_messages {
            let is_drained = matches!(kind, TrashKind::Topic | TrashKind::Subscription);
            let what = match is_drained {
                true => "restore the messages that are neither delivered nor dead-lettered",
                false => UNDO,
            };
            undo.explain(what, name, vhost);
        }
        Ok(())
    }

    /// Asks before messages are deleted that the trash cannot keep, and returns the request's path. A
    /// script that has not said that it means it is refused by the broker.
    pub(crate) fn erase(
        &self,
        broker: &Broker,
        question: &str,
        path: &str,
    ) -> Result<String, ManageError> {
        self.confirm.ask(broker, question)?;
        Ok(with_query(
            path,
            (self.permanent.permanent || self.confirm.is_given()).then_some(PERMANENT),
        ))
    }
}

impl Undo {
    pub(crate) fn verb(&self) -> &'static str {
        match self {
            Undo::Previewed(TrashPreview {
                kept: true,
                transient_messages: 0,
                retained_messages: 0,
                ..
            })
            | Undo::Previewed(TrashPreview { messages: 0, retained_messages: 0, .. }) => "Delete",
            _ => "Permanently delete",
        }
    }

    /// The request fails rather than break a promise of the preview.
    pub(crate) fn query(&self) -> &'static str {
        match self {
            Undo::Unwanted => PERMANENT,
            Undo::Previewed(TrashPreview { kept: true, retained_messages: 0, .. }) => {
                "permanent=false"
            }
            Undo::Previewed(_) | Undo::Unknown => "",
        }
    }

    pub(crate) fn report(&self, queue: &str, vhost: Option<&str>) {
        self.explain(UNDO, queue, vhost);
    }

    /// On standard error, because scripts may compare the output.
    fn explain(&self, what: &str, queue: &str, vhost: Option<&str>) {
        let Undo::Previewed(preview) = self else { return };
        let vhost = vhost
            .filter(|vhost| *vhost != "/")
            .map(|vhost| format!(" --vhost {}", shell_word(vhost)))
            .unwrap_or_default();
        let queue = shell_word(queue);
        let lost = match preview.transient_messages {
            0 => String::new(),
            count => format!(", except for {} that only memory held", counted(count, "message")),
        };
        complain(&printable(&match &preview.reason {
            Some(reason) => format!("note: the messages cannot be restored: {reason}"),
            None => format!(
                "note: for {}, an administrator, or a policymaker who made this change, can {what} with `isthmus trash restore {queue}{vhost}`{lost}",
                uptime(preview.retention_seconds)
            ),
        }));
    }
}
