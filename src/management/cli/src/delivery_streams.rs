//! `isthmus delivery-streams` and `isthmus table-schemas`: Firehose.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use isthmus_api::field;
use isthmus_api::firehose::{
    DeliveryReading, DeliveryStreamStatus, ErrorRecordCount, ErrorRecordPage, FirehoseRecordId,
    PutFirehoseRecord, ReplayDeliveryStream, ReplayStarted, StoredTableSchema, TagDeliveryStream,
};
use isthmus_api::kinesis::RecordEncoding;
use isthmus_api::trash::TrashKind;
use isthmus_api::units::ByteSize;
use serde_json::{Value, json};

use super::data_streams::{show_field, span, tag_changes};
use super::objects::list_path;
use super::streams::time_text;
use super::table::table;
use super::{Broker, ManageError, Target, complain, json_file, say};
use crate::api_client::{Reply, segment};
use crate::confirm::{Confirm, counted};
use crate::trash::Deletion;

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
    /// Update the destination or the tags of a delivery stream
    Update {
        /// The delivery stream name
        name: String,
        /// The input of UpdateDestination; the version and DestinationId are optional; - for stdin
        #[arg(required_unless_present_any = ["tag", "untag"])]
        file: Option<PathBuf>,
        /// Set a tag; can be repeated
        #[arg(long, value_name = "KEY=VALUE")]
        tag: Vec<String>,
        /// Remove a tag; can be repeated
        #[arg(long, value_name = "KEY")]
        untag: Vec<String>,
    },
    /// Delete a delivery stream; its undelivered direct puts and its error queue go to the trash
    Delete {
        /// The delivery stream name
        name: String,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// List the records in the error queue with their reasons, oldest first
    Errors {
        /// The delivery stream name
        name: String,
        /// Skip this many records
        #[arg(long, value_name = "N", default_value_t = 0)]
        offset: u64,
        /// List at most this many, up to 1000
        #[arg(long, value_name = "N", default_value_t = 20)]
        limit: u64,
    },
    /// Send the records in the error queue to the destination again
    Redrive {
        /// The delivery stream name
        name: String,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Deliver the records since a time again, as far as the source still has them
    Replay {
        /// The delivery stream name
        name: String,
        /// first, an age such as 1h, or a time such as 2026-01-31T12:00:00Z
        #[arg(long, value_name = "POSITION")]
        from: String,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Resume a delivery stream that an upgrade or an import has paused
    Resume {
        /// The delivery stream name
        name: String,
    },
    /// Acknowledge the records that the destination may lack, which ends their finding
    AcknowledgeLosses {
        /// The delivery stream name
        name: String,
    },
    /// Delete all records in the error queue, which may have their only copy
    PurgeErrors {
        /// The delivery stream name
        name: String,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// Publish a test record
    Publish {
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
    /// Create a table schema
    Create(Schema),
    /// Replace an existing table schema
    Update(Schema),
    /// Delete a table schema
    Delete {
        /// DATABASE.TABLE
        name: String,
    },
}

#[derive(Debug, Args)]
pub struct Schema {
    /// DATABASE.TABLE
    name: String,
    /// The output of `aws glue get-table`, a TableInput, or a list of columns; - for stdin
    file: PathBuf,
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
        StreamsCommand::Update { name, file, tag, untag } => {
            let tags = tag_changes(tag, untag)?;
            if let Some(file) = file {
                broker.put(&path(name, "/destination"), &json_file::read(file)?)?;
            }
            if !tags.is_empty() {
                broker.put(&path(name, "/tags"), &TagDeliveryStream { tags })?;
            }
            format!("delivery stream {name} updated")
        }
        StreamsCommand::Delete { name, deletion } => {
            let stream = (TrashKind::DeliveryStream, args.vhost.as_deref(), name.as_str());
            deletion.run(broker, stream, "its undelivered records", (&path(name, ""), None))?;
            format!("delivery stream {name} deleted")
        }
        StreamsCommand::Errors { name, offset, limit } => {
            return errors(broker, &path(name, &format!("/errors?offset={offset}&limit={limit}")));
        }
        StreamsCommand::Redrive { name, confirm } => {
            if upserts(broker, &path(name, "")) {
                complain(
                    &"note: a record whose key exists stays in the error queue, because its row \
                      may be newer. A replay from the oldest error record updates such rows in order.",
                );
                confirm.ask(broker, &format!("Redrive '{name}'"))?;
            }
            let path = path(name, "/errors/redrive");
            let started = broker.post_for::<ErrorRecordCount>(&path, &json!({}))?;
            match started.records {
                _ if broker.json => format!("{:#}", started.json),
                0 => format!("the error queue of {name} is empty"),
                1 => "redrive of 1 record started".to_owned(),
                count => format!("redrive of {count} records started"),
            }
        }
        StreamsCommand::Replay { name, from, confirm } => {
            confirm.ask(
                broker,
                &format!("Replay '{name}' from {from}, which can duplicate records"),
            )?;
            let request = ReplayDeliveryStream { from: from.clone() };
            let started = broker.post_for::<ReplayStarted>(&path(name, "/replay"), &request)?;
            match started.oldest_at {
                _ if broker.json => format!("{:#}", started.json),
                None => format!("{name} has no delivered records since then"),
                Some(oldest) => {
                    let count = counted(started.records, "record");
                    format!("replay of {count} started; the oldest is from {}", time_text(oldest))
                }
            }
        }
        StreamsCommand::Resume { name } => {
            broker.post(&path(name, "/resume"), &json!({}))?;
            format!("delivery stream {name} resumed")
        }
        StreamsCommand::AcknowledgeLosses { name } => {
            broker.delete(&path(name, "/losses"))?;
            format!("losses of {name} acknowledged")
        }
        StreamsCommand::PurgeErrors { name, deletion } => {
            // If the status cannot be read, the next request reports why.
            let status = broker.get::<DeliveryStreamStatus>(&path(name, "")).ok();
            let count = status.map(|status| status.reading.error_queue.records);
            let records = count
                .map_or_else(|| "all error records".to_owned(), |it| counted(it, "error record"));
            let action =
                format!("The error queue may have the only copy. Delete {records} of '{name}'");
            let path = deletion.erase(broker, &action, &path(name, "/errors"))?;
            deletion.confirm.delete(broker, &path, count)?;
            format!("error queue of {name} purged")
        }
        StreamsCommand::Publish { name, data } => {
            let record = PutFirehoseRecord { data: data.clone(), encoding: RecordEncoding::String };
            let put = broker.post_for::<FirehoseRecordId>(&path(name, "/records"), &record)?;
            if broker.json { format!("{:#}", put.json) } else { format!("record put into {name}") }
        }
    };
    say(&done);
    Ok(())
}

/// False if the status cannot be read; the next request then reports why.
fn upserts(broker: &Broker, path: &str) -> bool {
    let reply = broker.get::<DeliveryStreamStatus>(path);
    reply.is_ok_and(|reply| reply.reading.database.as_ref().is_some_and(|it| it.upserts))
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

fn errors(broker: &Broker, path: &str) -> Result<(), ManageError> {
    const DATA_CHARS_MAX: usize = 60;
    let page = broker.get::<ErrorRecordPage>(path)?;
    if broker.json {
        say(&format!("{:#}", page.json));
        return Ok(());
    }
    if page.total == 0 {
        say("the error queue is empty");
        return Ok(());
    }
    let Reply { body: ErrorRecordPage { total, records }, mut json } = page;
    let records = Reply { body: records, json: json[field!(ErrorRecordPage, records)].take() };
    // Records must not send control sequences to the terminal.
    let line = |text: &str| text.replace(char::is_control, " ");
    let text = table!(records, |record| {
        "failed at" => time_text(record.failed_at),
        "code" => record.error_code,
        "encoding" => String::from(match record.encoding {
            RecordEncoding::String => "text",
            RecordEncoding::Base64 => "base64",
        }),
        "data" => line(&String::from_iter(record.data.chars().take(DATA_CHARS_MAX))),
        "reason" => line(&record.error_message),
    });
    let (text, count) = (text.trim_end(), records.len());
    say(&format!("{text}\n{count} of {total} shown; --json has the complete data"));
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
    show_field("paused because", &stream.pause_reason);
    show_field("waiting for", &stream.waiting_for);
    show_field("source", &source(stream));
    show_field("destination type", &stream.destination);
    show_field("destination", &stream.target);
    show_field("buffer", &format!("{size} or {}", span(stream.buffer_seconds)));
    show_field("lag", &stream.lag);
    show_field("backlog", &ByteSize::rounded(stream.lag_bytes).to_string());
    show_field(
        "backlog limit",
        &stream.lag_bytes_max.map(|max| ByteSize::rounded(max).to_string()),
    );
    show_field("throttled", &stream.counts.throttled);
    show_field("oldest record", &stream.oldest_seconds.map(span));
    show_field("received", &stream.counts.received);
    show_field("deaggregated", &stream.counts.deaggregated);
    show_field("redriven", &stream.counts.redriven);
    show_field("delivered", &stream.counts.delivered);
    show_field("error records", &stream.counts.error_records);
    show_field("in error queue", &stream.error_queue.records);
    show_field("being redriven", &stream.error_queue.redriving);
    show_field("error prefix", &stream.error_queue.prefix_error);
    show_field("purged records", &stream.counts.purged);
    show_field("dropped records", &stream.counts.dropped);
    show_field("skipped records", &stream.counts.skipped);
    show_field("lost records", &stream.counts.lost);
    if let Some(database) = &stream.database {
        show_field("reloaded records", &stream.counts.reloaded);
        show_field("last rollback", &time(database.last_rollback_at));
        show_field("missing records", &database.missing_records);
        show_field("lost replay from", &time(database.lost_replay_from));
        show_field("lost redrive from", &time(database.lost_redrive_from));
        show_field("positions missing", &time(database.positions_missing_at));
        show_field("positions outdated", &time(database.positions_outdated_at));
        show_field("table replaced", &time(database.table_replaced_at));
    }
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
        SchemasCommand::Create(Schema { name, file })
        | SchemasCommand::Update(Schema { name, file }) => {
            let is_update = matches!(args.command, Some(SchemasCommand::Update(_)));
            let path = args.path(SCHEMAS, name);
            broker.store(is_update, &path, &json_file::read(file)?, "table-schemas")?;
            say(&format!("table schema {name} stored"));
        }
        SchemasCommand::Delete { name } => {
            broker.delete(&args.path(SCHEMAS, name))?;
            say(&format!("table schema {name} deleted"));
        }
    }
    Ok(())
}
