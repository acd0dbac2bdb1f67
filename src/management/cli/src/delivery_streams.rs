//! `isthmus delivery-streams` and `isthmus table-schemas`: Firehose.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use isthmus_api::field;
use isthmus_api::firehose::{
    DeliveryReading, DeliveryStreamStatus, FirehoseRecordId, PutFirehoseRecord, StoredTableSchema,
    TagDeliveryStream,
};
use isthmus_api::kinesis::RecordEncoding;
use isthmus_api::units::ByteSize;
use serde_json::Value;

use super::data_streams::{show_field, span, tag_changes};
use super::objects::list_path;
use super::streams::time_text;
use super::table::table;
use super::{Broker, ManageError, Target, json_file, say};
use crate::api_client::{Reply, segment};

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
            format!("{:#}", broker.get::<Value>(&path(name, "/configuration"))?.json)
        }
        StreamsCommand::Create { name, file } => {
            broker.put(&path(name, ""), &json_file::read(file)?)?;
            format!("delivery stream {name} created")
        }
        StreamsCommand::Update { name, file } => {
            broker.put(&path(name, "/destination"), &json_file::read(file)?)?;
            format!("delivery stream {name} updated")
        }
        StreamsCommand::Tag { name, tags, remove } => {
            broker.put(
                &path(name, "/tags"),
                &TagDeliveryStream { tags: tag_changes(tags, remove)? },
            )?;
            format!("delivery stream {name} updated")
        }
        StreamsCommand::Delete { name } => {
            broker.delete(&path(name, ""))?;
            format!("delivery stream {name} deleted")
        }
        StreamsCommand::Put { name, data } => {
            let record = PutFirehoseRecord { data: data.clone(), encoding: RecordEncoding::String };
            let put = broker.post_for::<FirehoseRecordId>(&path(name, "/records"), &record)?;
            if broker.json { format!("{:#}", put.json) } else { format!("record put into {name}") }
        }
    };
    say(&done);
    Ok(())
}

fn source(stream: &DeliveryReading) -> &str {
    stream.source.as_deref().unwrap_or("(direct put)")
}

fn list(broker: &Broker, vhost: Option<&str>) -> Result<(), ManageError> {
    let streams = broker.get::<Vec<DeliveryStreamStatus>>(&list_path(STREAMS, vhost))?;
    let text = table!(streams, |DeliveryStreamStatus { reading: stream, .. }| {
        "vhost" => stream.vhost,
        "name" => stream.name,
        "state" => stream.state,
        "source" => source(stream),
        "destination" => stream.target,
        "lag" => stream.lag,
        "oldest" => stream.oldest_seconds.map(span),
        "delivered" => stream.counts.delivered,
        "errors" => stream.counts.error_records,
    });
    broker.show(&streams, &text);
    Ok(())
}

fn show(broker: &Broker, path: &str) -> Result<(), ManageError> {
    let reply = broker.get::<DeliveryStreamStatus>(path)?;
    if broker.json {
        say(&format!("{:#}", reply.json));
        return Ok(());
    }
    let stream = &reply.reading;
    let size = ByteSize::rounded(stream.buffer_bytes);
    let time = |ms: Option<u64>| ms.map(time_text);
    show_field("name", &stream.name);
    show_field("virtual host", &stream.vhost);
    show_field("ARN", &stream.arn);
    show_field("state", &stream.state);
    show_field("source", &source(stream));
    show_field("destination type", &stream.destination);
    show_field("destination", &stream.target);
    show_field("buffer", &format!("{size} or {}", span(stream.buffer_seconds)));
    show_field("lag", &stream.lag);
    show_field("oldest record", &stream.oldest_seconds.map(span));
    show_field("received", &stream.counts.received);
    show_field("delivered", &stream.counts.delivered);
    show_field("error records", &stream.counts.error_records);
    show_field("lost records", &stream.counts.lost);
    show_field("failed attempts", &stream.counts.failed_attempts);
    show_field("last delivery", &time(stream.last_delivery_at));
    show_field("failing since", &time(stream.failing_since));
    show_field("last error at", &time(stream.last_error_at));
    show_field("last error", &stream.last_error);
    Ok(())
}

pub(super) fn schemas(
    broker: &Broker,
    args: &FirehoseArgs<SchemasCommand>,
) -> Result<(), ManageError> {
    match args.command.as_ref().unwrap_or(&SchemasCommand::List) {
        SchemasCommand::List => {
            let path = list_path(SCHEMAS, args.vhost.as_deref());
            let schemas = broker.get::<Vec<StoredTableSchema>>(&path)?;
            let text = table!(schemas, |schema| {
                "vhost" => schema.vhost,
                "name" => schema.name,
                "columns" => schema.columns.len(),
            });
            broker.show(&schemas, &text);
        }
        SchemasCommand::Show { name } => {
            let Reply { body, mut json } =
                broker.get::<StoredTableSchema>(&args.path(SCHEMAS, name))?;
            let columns =
                Reply { body: body.columns, json: json[field!(StoredTableSchema, columns)].take() };
            let text = table!(columns, |column| {
                "column" => column.name,
                "type" => column.data_type,
            });
            broker.show(&columns, &text);
        }
        SchemasCommand::Set { name, file } => {
            broker.put(&args.path(SCHEMAS, name), &json_file::read(file)?)?;
            say(&format!("table schema {name} stored"));
        }
        SchemasCommand::Delete { name } => {
            broker.delete(&args.path(SCHEMAS, name))?;
            say(&format!("table schema {name} deleted"));
        }
    }
    Ok(())
}
