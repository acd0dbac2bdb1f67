//! `isthmus delivery-streams` and `isthmus table-schemas`: Firehose.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::data_streams::{show_fields, span, tag_changes};
use super::objects::list_path;
use super::streams::time_text;
use super::table::cell;
use super::{Broker, ManageError, Target, json_file, say};
use crate::api_client::segment;
use isthmus_api::units::ByteSize;

const STREAMS: &str = "/api/delivery-streams";
const SCHEMAS: &str = "/api/table-schemas";

#[derive(Debug, Args)]
pub struct FirehoseArgs<Command: Subcommand> {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to all for lists, and to "/" otherwise
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<Command>,
}

impl<Command: Subcommand> FirehoseArgs<Command> {
    fn path(&self, base: &str, name: &str) -> String {
        format!("{base}/{}/{}", segment(self.vhost.as_deref().unwrap_or("/")), segment(name))
    }
}

#[derive(Debug, Subcommand)]
pub enum StreamsCommand {
    /// List delivery streams with their state and lag; this is the default
    List,
    /// Show a delivery stream with its counters and last error
    Show {
        /// The delivery stream name
        name: String,
        /// Print its configuration instead, as JSON without secrets
        #[arg(long)]
        configuration: bool,
    },
    /// Create a delivery stream
    Create {
        /// The delivery stream name
        name: String,
        /// The input of CreateDeliveryStream, as for the AWS CLI's --cli-input-json; - for stdin
        file: PathBuf,
    },
    /// Update the destination of a delivery stream
    Update {
        /// The delivery stream name
        name: String,
        /// The input of UpdateDestination; the version and DestinationId are optional; - for stdin
        file: PathBuf,
    },
    /// Set and remove tags
    Tag {
        /// The delivery stream name
        name: String,
        /// The tags to set
        #[arg(value_name = "KEY=VALUE", required_unless_present = "remove")]
        tags: Vec<String>,
        /// Remove a tag; can be repeated
        #[arg(long, value_name = "KEY")]
        remove: Vec<String>,
    },
    /// Delete a delivery stream; direct puts that are not delivered yet are lost
    Delete {
        /// The delivery stream name
        name: String,
    },
    /// Put a test record
    Put {
        /// The delivery stream name
        name: String,
        /// The record
        data: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum SchemasCommand {
    /// List table schemas; this is the default
    List,
    /// Show the columns of a table
    Show {
        /// DATABASE.TABLE
        name: String,
    },
    /// Store a table schema
    Set {
        /// DATABASE.TABLE
        name: String,
        /// The output of `aws glue get-table`, a TableInput, or a list of columns; - for stdin
        file: PathBuf,
    },
    /// Delete a table schema
    Delete {
        /// DATABASE.TABLE
        name: String,
    },
}

pub(super) fn streams(
    broker: &Broker,
    args: &FirehoseArgs<StreamsCommand>,
) -> Result<(), ManageError> {
    let path = |name: &str, part: &str| args.path(STREAMS, name) + part;
    let done = match args.command.as_ref().unwrap_or(&StreamsCommand::List) {
        StreamsCommand::List => return list(broker, args.vhost.as_deref()),
        StreamsCommand::Show { name, configuration: false } => {
            return show(broker, &path(name, ""));
        }
        StreamsCommand::Show { name, configuration: true } => {
            format!("{:#}", broker.old_get(&path(name, "/configuration"))?)
        }
        StreamsCommand::Create { name, file } => {
            broker.old_put(&path(name, ""), &json_file::read(file)?)?;
            format!("delivery stream {name} created")
        }
        StreamsCommand::Update { name, file } => {
            broker.old_put(&path(name, "/destination"), &json_file::read(file)?)?;
            format!("delivery stream {name} updated")
        }
        StreamsCommand::Tag { name, tags, remove } => {
            broker.old_put(&path(name, "/tags"), &json!({ "tags": tag_changes(tags, remove)? }))?;
            format!("delivery stream {name} updated")
        }
        StreamsCommand::Delete { name } => {
            broker.delete(&path(name, ""))?;
            format!("delivery stream {name} deleted")
        }
        StreamsCommand::Put { name, data } => {
            let put = broker.old_post(&path(name, "/records"), &json!({ "data": data }))?;
            if broker.json { format!("{put:#}") } else { format!("record put into {name}") }
        }
    };
    say(&done);
    Ok(())
}

fn add_texts(stream: &mut Value) {
    let size = stream["buffer_bytes"].as_u64().map(ByteSize::rounded);
    stream["buffer"] =
        format!("{} or {}", cell(&json!(size)), cell(&span(&stream["buffer_seconds"]))).into();
    stream["oldest"] = span(&stream["oldest_seconds"]);
    if stream["source"].is_null() {
        stream["source"] = "(direct put)".into();
    }
    for field in ["last_delivery_at", "failing_since", "last_error_at"] {
        stream[field] = time_text(&stream[field]);
    }
}

fn list(broker: &Broker, vhost: Option<&str>) -> Result<(), ManageError> {
    let mut list = broker.old_get(&list_path(STREAMS, vhost))?;
    list.as_array_mut().into_iter().flatten().filter(|_| !broker.json).for_each(add_texts);
    let columns = [
        ("vhost", "vhost"),
        ("name", "name"),
        ("state", "state"),
        ("source", "source"),
        ("destination", "target"),
        ("lag", "lag"),
        ("oldest", "oldest"),
        ("delivered", "counts.delivered"),
        ("errors", "counts.error_records"),
    ];
    broker.old_show(&list, &columns);
    Ok(())
}

fn show(broker: &Broker, path: &str) -> Result<(), ManageError> {
    let mut stream = broker.old_get(path)?;
    if broker.json {
        say(&format!("{stream:#}"));
        return Ok(());
    }
    add_texts(&mut stream);
    let fields = [
        ("name", "name"),
        ("virtual host", "vhost"),
        ("ARN", "arn"),
        ("state", "state"),
        ("source", "source"),
        ("destination type", "destination"),
        ("destination", "target"),
        ("buffer", "buffer"),
        ("lag", "lag"),
        ("oldest record", "oldest"),
        ("received", "counts.received"),
        ("delivered", "counts.delivered"),
        ("error records", "counts.error_records"),
        ("lost records", "counts.lost"),
        ("failed attempts", "counts.failed_attempts"),
        ("last delivery", "last_delivery_at"),
        ("failing since", "failing_since"),
        ("last error at", "last_error_at"),
        ("last error", "last_error"),
    ];
    show_fields(&stream, &fields);
    Ok(())
}

pub(super) fn schemas(
    broker: &Broker,
    args: &FirehoseArgs<SchemasCommand>,
) -> Result<(), ManageError> {
    match args.command.as_ref().unwrap_or(&SchemasCommand::List) {
        SchemasCommand::List => {
            let mut list = broker.old_get(&list_path(SCHEMAS, args.vhost.as_deref()))?;
            for row in list.as_array_mut().into_iter().flatten().filter(|_| !broker.json) {
                row["columns"] = row["columns"].as_array().map(Vec::len).into();
            }
            broker.old_show(&list, &[("vhost", "vhost"), ("name", "name"), ("columns", "columns")]);
        }
        SchemasCommand::Show { name } => {
            let schema = broker.old_get(&args.path(SCHEMAS, name))?;
            broker.old_show(&schema["columns"], &[("column", "Name"), ("type", "Type")]);
        }
        SchemasCommand::Set { name, file } => {
            broker.old_put(&args.path(SCHEMAS, name), &json_file::read(file)?)?;
            say(&format!("table schema {name} stored"));
        }
        SchemasCommand::Delete { name } => {
            broker.delete(&args.path(SCHEMAS, name))?;
            say(&format!("table schema {name} deleted"));
        }
    }
    Ok(())
}
