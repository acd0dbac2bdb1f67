//! `isthmus streams`: streams and super streams, their messages and their stored offsets.

use std::time::Duration;

use clap::{Args, Subcommand};
use isthmus_model::stream::{MAX_AGE, SEGMENT_BYTES, Start, parse_age};
use serde_json::{Value, json};

use super::messages::{self, BODIES_BYTES_MAX};
use super::objects::{arguments, list_path};
use super::table::cell;
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;
use isthmus_api::units::{ByteSize, TimeSpan};

const SUPER_STREAMS: &str = "/api/stream/super-streams";

#[derive(Debug, Args)]
pub struct StreamsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to all for lists, and to "/" otherwise
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<StreamsCommand>,
}

#[derive(Debug, Subcommand)]
enum StreamsCommand {
    /// List streams; this is the default
    List {
        /// List super streams with their partitions instead
        #[arg(long = "super")]
        is_super: bool,
    },
    /// Show a stream with its offsets, retention and consumers
    Show {
        /// The stream name
        name: String,
    },
    /// Create a stream, or a super stream with --partitions or --binding-keys
    #[command(visible_alias = "declare")]
    Create(CreateArgs),
    /// Delete a stream with its messages and stored offsets
    Delete {
        /// The stream name
        name: String,
        /// Delete the super stream of this name, with all its partitions
        #[arg(long = "super")]
        is_super: bool,
    },
    /// Show messages from an offset or a time on
    Browse {
        /// The stream name
        name: String,
        /// first, last, an offset, an age such as 1h, or a time such as 2026-01-31T12:00:00Z
        #[arg(long, value_name = "POSITION", default_value = "first", value_parser = position)]
        from: String,
        /// The maximum number of messages
        #[arg(long, value_name = "NUMBER", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
        count: u32,
    },
    /// List the stored offsets with their lag
    Offsets {
        /// The stream name
        name: String,
    },
    /// Set the offset that a consumer reads next
    ResetOffset {
        /// The stream name
        name: String,
        /// The name that the offset is stored under
        consumer: String,
        /// first, last, next, an offset, an age such as 1h, or a time such as 2026-01-31T12:00:00Z
        #[arg(long, value_name = "POSITION", value_parser = position)]
        to: String,
    },
    /// Delete a stored offset
    DeleteOffset {
        /// The stream name
        name: String,
        /// The name that the offset is stored under
        consumer: String,
    },
    /// List the named publishers with their highest publishing id
    Publishers {
        /// The stream name
        name: String,
    },
    /// Forget the highest publishing id of a publisher, so that it can start again at 0
    ForgetPublisher {
        /// The stream name
        name: String,
        /// The publisher name
        publisher: String,
    },
}

#[derive(Debug, Args)]
struct CreateArgs {
    /// The stream name
    name: String,
    /// How long messages are kept, e.g. 7D; the units are Y, M, D, h, m and s
    #[arg(long, value_name = "AGE", value_parser = age)]
    max_age: Option<String>,
    /// How much is kept, e.g. 10GiB; in a super stream, of each partition
    #[arg(long, value_name = "SIZE", value_parser = size_limit)]
    max_size: Option<ByteSize>,
    /// The largest size of a segment
    #[arg(long, value_name = "SIZE")]
    max_segment_size: Option<ByteSize>,
    /// Any other argument, e.g. x-stream-filter-size-bytes=32
    #[arg(long, value_name = "KEY=VALUE")]
    argument: Vec<String>,
    /// Create a super stream with the partitions NAME-0, NAME-1 and so on
    #[arg(long, value_name = "NUMBER", conflicts_with = "binding_keys")]
    partitions: Option<u32>,
    /// Create a super stream with a partition NAME-KEY for each key, e.g. eu,us
    #[arg(long, value_name = "KEYS", value_delimiter = ',')]
    binding_keys: Vec<String>,
}

fn position(text: &str) -> Result<String, String> {
    Start::parse(text).map(|_| text.to_owned()).ok_or_else(|| format!("use {}", Start::FORMS))
}

/// Other commands write days as `d`, which RabbitMQ's ages do not.
fn age(text: &str) -> Result<String, String> {
    let age = text.replace('d', "D");
    let expected = "use a number with Y, M, D, h, m or s, such as 7D";
    parse_age(&age).map(|_| age).ok_or_else(|| expected.to_owned())
}

fn size_limit(text: &str) -> Result<ByteSize, String> {
    match text.parse::<ByteSize>()? {
        ByteSize(0) => Err("that would keep nothing; omit the option for no limit".to_owned()),
        size => Ok(size),
    }
}

pub(super) fn run(broker: &Broker, args: &StreamsArgs) -> Result<(), ManageError> {
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let path = |name: &str| format!("/api/streams/{vhost}/{}", segment(name));
    let part = |name: &str, list: &str, of: &str| format!("{}/{list}/{}", path(name), segment(of));
    match args.command.as_ref().unwrap_or(&StreamsCommand::List { is_super: false }) {
        StreamsCommand::List { is_super: false } => list(broker, args.vhost.as_deref())?,
        StreamsCommand::List { is_super: true } => list_super(broker, args.vhost.as_deref())?,
        StreamsCommand::Show { name } => show(broker, &vhost, broker.old_get(&path(name))?)?,
        StreamsCommand::Create(create_args) => create(broker, &vhost, create_args)?,
        StreamsCommand::Delete { name, is_super: false } => {
            // A queue of this name must stay.
            broker.old_get(&path(name))?;
            broker.delete(&format!("/api/queues/{vhost}/{}", segment(name)))?;
            say(&format!("stream {name} deleted"));
        }
        StreamsCommand::Delete { name, is_super: true } => {
            broker.delete(&format!("{SUPER_STREAMS}/{vhost}/{}", segment(name)))?;
            say(&format!("super stream {name} deleted"));
        }
        StreamsCommand::Browse { name, from, count } => browse(broker, &path(name), from, *count)?,
        StreamsCommand::Offsets { name } => broker.old_show(
            &broker.old_get(&format!("{}/offsets", path(name)))?,
            &[
                ("name", "name"),
                ("next offset", "next_offset"),
                ("lag", "lag"),
                ("missed", "missed"),
            ],
        ),
        StreamsCommand::ResetOffset { name, consumer, to } => {
            let answer = broker.old_put(&part(name, "offsets", consumer), &json!({ "to": to }))?;
            let (next, lag) = (&answer["next_offset"], &answer["lag"]);
            say(&match &answer["previous_offset"] {
                _ if broker.json => format!("{answer:#}"),
                Value::Null => format!("offset {consumer} created at {next}; the lag is {lag}"),
                before => {
                    format!("offset {consumer} reset from {before} to {next}; the lag is {lag}")
                }
            });
        }
        StreamsCommand::DeleteOffset { name, consumer } => {
            broker.delete(&part(name, "offsets", consumer))?;
            say(&format!("offset {consumer} deleted"));
        }
        StreamsCommand::Publishers { name } => broker.old_show(
            &broker.old_get(&format!("{}/publishers", path(name)))?,
            &[("name", "name"), ("publishing id", "publishing_id")],
        ),
        StreamsCommand::ForgetPublisher { name, publisher } => {
            broker.delete(&part(name, "publishers", publisher))?;
            say(&format!("publisher {publisher} forgotten"));
        }
    }
    Ok(())
}

fn rows_mut(list: &mut Value) -> impl Iterator<Item = &mut Value> {
    list.as_array_mut().into_iter().flatten()
}

/// Adds the size and the retention of a stream in human units.
fn add_texts(stream: &mut Value) {
    let size = |field: &str| stream[field].as_u64().map(ByteSize::rounded);
    let age = stream["max_age_seconds"].as_u64().map(|seconds| TimeSpan::secs(seconds).to_string());
    let limits: Vec<String> = age.into_iter().chain(size("max_bytes")).collect();
    stream["size"] = size("bytes").into();
    stream["retention"] =
        if limits.is_empty() { "unlimited".into() } else { limits.join(", ").into() };
}

fn list(broker: &Broker, vhost: Option<&str>) -> Result<(), ManageError> {
    let mut list = broker.old_get(&list_path("/api/streams", vhost))?;
    rows_mut(&mut list).filter(|_| !broker.json).for_each(add_texts);
    let columns = [
        ("vhost", "vhost"),
        ("name", "name"),
        ("messages", "messages"),
        ("size", "size"),
        ("retention", "retention"),
        ("consumers", "consumers"),
        ("max lag", "max_lag"),
        ("super stream", "super_stream"),
    ];
    broker.old_show(&list, &columns);
    Ok(())
}

fn list_super(broker: &Broker, vhost: Option<&str>) -> Result<(), ManageError> {
    let mut list = broker.old_get(&list_path(SUPER_STREAMS, vhost))?;
    for row in rows_mut(&mut list).filter(|_| !broker.json) {
        row["partitions"] =
            rows_mut(&mut row["partitions"]).map(|one| one["name"].take()).collect();
    }
    broker.old_show(&list, &[("vhost", "vhost"), ("name", "name"), ("partitions", "partitions")]);
    Ok(())
}

/// A time in milliseconds since 1970, in the form that `--from` and `--to` accept.
pub(super) fn time_text(ms: &Value) -> Value {
    let text = |ms| {
        let at = time::OffsetDateTime::UNIX_EPOCH + Duration::from_millis(ms);
        let (hour, minute, second, ms) = at.to_hms_milli();
        format!("{}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z", at.date())
    };
    ms.as_u64().map(text).into()
}

fn show(broker: &Broker, vhost: &str, mut stream: Value) -> Result<(), ManageError> {
    let name = segment(stream["name"].as_str().unwrap_or_default());
    let consumers = broker.old_get(&format!("/api/consumers/{vhost}?queue={name}"))?;
    if broker.json {
        stream["consumer_details"] = consumers;
        say(&format!("{stream:#}"));
        return Ok(());
    }
    add_texts(&mut stream);
    for field in ["first_timestamp", "last_timestamp"] {
        stream[field] = time_text(&stream[field]);
    }
    for (label, field) in [
        ("name", "name"),
        ("virtual host", "vhost"),
        ("super stream", "super_stream"),
        ("closed shard", "closed"),
        ("messages", "messages"),
        ("size", "size"),
        ("segments", "segments"),
        ("first offset", "first_offset"),
        ("next offset", "next_offset"),
        ("oldest message", "first_timestamp"),
        ("newest message", "last_timestamp"),
        ("retention", "retention"),
        ("policy", "policy"),
        ("operator policy", "operator_policy"),
        ("stored offsets", "stored_offsets"),
        ("named publishers", "named_publishers"),
        ("consumers", "consumers"),
    ] {
        if !stream[field].is_null() && stream[field] != false {
            say(&format!("{label:<17} {}", cell(&stream[field])));
        }
    }
    if !consumers[0].is_null() {
        say("");
        let columns = [
            ("consumer", "consumer_tag"),
            ("name", "consumer_name"),
            ("connection", "channel_details.connection_name"),
            ("active", "active"),
            ("next offset", "next_offset"),
            ("lag", "lag"),
        ];
        broker.old_show(&consumers, &columns);
    }
    Ok(())
}

fn create(broker: &Broker, vhost: &str, args: &CreateArgs) -> Result<(), ManageError> {
    let mut all = arguments(&args.argument)?;
    if all.get("x-queue-type").is_some_and(|given| given != "stream") {
        return Err(ManageError::Usage(
            "use `isthmus queues declare` for other queue types".into(),
        ));
    }
    let given = [
        ("x-queue-type", Some("stream".into())),
        (MAX_AGE, args.max_age.as_deref().map(Value::from)),
        ("x-max-length-bytes", args.max_size.map(|size| size.0.into())),
        (SEGMENT_BYTES, args.max_segment_size.map(|size| size.0.into())),
    ];
    all.extend(given.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    let (what, base, mut body) = match (args.partitions, &args.binding_keys[..]) {
        (None, []) => ("stream", "/api/queues", json!({ "durable": true })),
        (Some(count), _) => ("super stream", SUPER_STREAMS, json!({ "partitions": count })),
        (None, keys) => ("super stream", SUPER_STREAMS, json!({ "binding-keys": keys })),
    };
    body["arguments"] = all.into();
    broker.old_put(&format!("{base}/{vhost}/{}", segment(&args.name)), &body)?;
    say(&format!("{what} {} created", args.name));
    Ok(())
}

fn browse(broker: &Broker, stream: &str, from: &str, count: u32) -> Result<(), ManageError> {
    let (from, truncate) = (segment(from), BODIES_BYTES_MAX / count);
    let page = broker
        .old_get(&format!("{stream}/messages?from={from}&limit={count}&truncate={truncate}"))?;
    let found = &page["messages"];
    if broker.json {
        say(&format!("{found:#}"));
        return Ok(());
    }
    if found[0].is_null() {
        say("there is no message at or after this position");
    }
    for message in found.as_array().into_iter().flatten() {
        let at = cell(&time_text(&message["appended_at"]));
        say(&format!("offset {}, {at}, {}", message["offset"], messages::text(message)));
    }
    if let Some(next) = page["next"].as_u64() {
        say(&format!("continue with --from {next}"));
    }
    Ok(())
}
