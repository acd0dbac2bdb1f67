//! `isthmus streams`: streams and super streams, their messages and their stored offsets.

mod retention;

use clap::{Args, Subcommand};
use isthmus_api::connections::Consumer;
use isthmus_api::field;
use isthmus_api::messages::StreamMessagePage;
use isthmus_api::queues::DeclareQueue;
use isthmus_api::streams::{
    CreateSuperStream, NamedPublisher, ResetOffset, ResetOffsetResponse, StoredOffset, Stream,
    SuperStream,
};
use isthmus_api::trash::TrashKind;
use isthmus_api::units::{ByteSize, TimeSpan};
use isthmus_model::stream::{MAX_AGE, SEGMENT_BYTES, Start, parse_age};
use isthmus_model::utc;
use serde_json::Value;

use super::messages::{self, BODIES_BYTES_MAX};
use super::objects::{arguments, list_path};
use super::table::{cell, table};
use super::{Broker, ManageError, Target, say};
use crate::api_client::{Reply, segment};
use crate::confirm::counted;
use crate::trash::Deletion;
use crate::units::seconds;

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
    Create(CreateArgs),
    /// Update a stream's retention, through a policy for this stream alone
    Update(retention::UpdateArgs),
    /// Delete a stream with its messages and stored offsets
    Delete {
        /// The stream name
        name: String,
        /// Delete the super stream of this name, with all its partitions
        #[arg(long = "super")]
        is_super: bool,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// Show messages starting at an offset or time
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
    /// List the named publishers with their highest publishing ID
    Publishers {
        /// The stream name
        name: String,
    },
    /// Delete the highest publishing ID of a publisher, so that it can start again at 0
    DeletePublisher {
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
    /// How long messages are kept, e.g. 7d
    #[arg(long = "retention", value_name = "DURATION", value_parser = age)]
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

/// A duration as `x-max-age`. It keeps its unit, because redeclaring compares the text.
fn age(text: &str) -> Result<String, String> {
    let (seconds, age) = (seconds(text)?, text.replace('d', "D"));
    Ok(if parse_age(&age).is_some() { age } else { format!("{seconds}s") })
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
        StreamsCommand::Show { name } => show(broker, &vhost, broker.get(&path(name))?)?,
        StreamsCommand::Create(create_args) => create(broker, &vhost, create_args)?,
        StreamsCommand::Update(change) => {
            retention::update(broker, &broker.get::<Stream>(&path(&change.name))?.body, change)?
        }
        StreamsCommand::Delete { name, is_super: false, deletion } => {
            // A queue of this name must stay.
            let count = broker.get::<Stream>(&path(name))?.messages;
            let messages = counted(count, "message");
            let stream = (TrashKind::Stream, args.vhost.as_deref(), name.as_str());
            let path = format!("/api/queues/{vhost}/{}", segment(name));
            deletion.run(broker, stream, &messages, (&path, Some(count)))?;
            say(&format!("stream {name} deleted"));
        }
        StreamsCommand::Delete { name, is_super: true, deletion } => {
            let stream = (TrashKind::SuperStream, args.vhost.as_deref(), name.as_str());
            let path = format!("{SUPER_STREAMS}/{vhost}/{}", segment(name));
            deletion.run(broker, stream, "all its messages", (&path, None))?;
            say(&format!("super stream {name} deleted"));
        }
        StreamsCommand::Browse { name, from, count } => browse(broker, &path(name), from, *count)?,
        StreamsCommand::Offsets { name } => {
            let offsets = broker.get::<Vec<StoredOffset>>(&format!("{}/offsets", path(name)))?;
            let text = table!(offsets, |offset| {
                "name" => offset.name,
                "next offset" => offset.next_offset,
                "lag" => offset.lag,
                "missed" => offset.missed,
            });
            broker.show(&offsets, &text);
        }
        StreamsCommand::ResetOffset { name, consumer, to } => {
            let request = ResetOffset { to: to.as_str().into() };
            let reset = broker
                .put_for::<ResetOffsetResponse>(&part(name, "offsets", consumer), &request)?;
            let StoredOffset { next_offset, lag, .. } = reset.offset;
            let change = match reset.previous_offset {
                None => format!("created at {next_offset}"),
                Some(previous) => format!("reset from {previous} to {next_offset}"),
            };
            broker.show(&reset, &format!("offset {consumer} {change}; the lag is {lag}"));
        }
        StreamsCommand::DeleteOffset { name, consumer } => {
            broker.delete(&part(name, "offsets", consumer))?;
            say(&format!("offset {consumer} deleted"));
        }
        StreamsCommand::Publishers { name } => {
            let publishers =
                broker.get::<Vec<NamedPublisher>>(&format!("{}/publishers", path(name)))?;
            let text = table!(publishers, |publisher| {
                "name" => publisher.name,
                "publishing id" => publisher.publishing_id,
            });
            broker.show(&publishers, &text);
        }
        StreamsCommand::DeletePublisher { name, publisher } => {
            broker.delete(&part(name, "publishers", publisher))?;
            say(&format!("publisher {publisher} forgotten"));
        }
    }
    Ok(())
}

fn retention(stream: &Stream) -> String {
    let age = stream.max_age_seconds.map(|seconds| TimeSpan::secs(seconds).to_string());
    let limits = Vec::from_iter(age.into_iter().chain(stream.max_bytes.map(ByteSize::rounded)));
    if limits.is_empty() { "unlimited".into() } else { limits.join(", ") }
}

fn list(broker: &Broker, vhost: Option<&str>) -> Result<(), ManageError> {
    let streams = broker.get::<Vec<Stream>>(&list_path("/api/streams", vhost))?;
    let text = table!(streams, |stream| {
        "vhost" => stream.vhost,
        "name" => stream.name,
        "messages" => stream.messages,
        "size" => ByteSize::rounded(stream.bytes),
        "retention" => retention(stream),
        "consumers" => stream.consumers,
        "max lag" => stream.log.as_ref().and_then(|log| log.max_lag),
        "super stream" => stream.super_stream,
    });
    broker.show(&streams, &text);
    Ok(())
}

fn list_super(broker: &Broker, vhost: Option<&str>) -> Result<(), ManageError> {
    let streams = broker.get::<Vec<SuperStream>>(&list_path(SUPER_STREAMS, vhost))?;
    let text = table!(streams, |stream| {
        "vhost" => stream.vhost,
        "name" => stream.name,
        "partitions" => Vec::from_iter(stream.partitions.iter().map(|partition| &partition.name)),
    });
    broker.show(&streams, &text);
    Ok(())
}

/// A time in milliseconds since 1970, in the form that `--from` and `--to` accept.
pub(super) fn time_text(ms: u64) -> String {
    format!("{:.3}Z", utc(ms))
}

fn show(broker: &Broker, vhost: &str, mut stream: Reply<Stream>) -> Result<(), ManageError> {
    let path = format!("/api/consumers/{vhost}?queue={}", segment(&stream.name));
    let consumers = broker.get::<Vec<Consumer>>(&path)?;
    if broker.json {
        stream.json["consumer_details"] = consumers.json;
        say(&format!("{:#}", stream.json));
        return Ok(());
    }
    let log = stream.log.as_ref();
    for (label, value) in [
        ("name", Some(stream.name.clone())),
        ("virtual host", Some(stream.vhost.clone())),
        ("super stream", stream.super_stream.clone()),
        ("closed shard", log.filter(|log| log.closed).map(|log| log.closed.to_string())),
        ("messages", Some(stream.messages.to_string())),
        ("size", Some(ByteSize::rounded(stream.bytes))),
        ("segments", log.map(|log| log.segments.to_string())),
        ("first offset", log.map(|log| log.first_offset.to_string())),
        ("next offset", log.map(|log| log.next_offset.to_string())),
        ("oldest message", log.and_then(|log| log.first_timestamp).map(time_text)),
        ("newest message", log.and_then(|log| log.last_timestamp).map(time_text)),
        ("retention", Some(retention(&stream))),
        ("policy", stream.policy.clone()),
        ("operator policy", stream.operator_policy.clone()),
        ("stored offsets", log.map(|log| log.stored_offsets.to_string())),
        ("named publishers", log.map(|log| log.named_publishers.to_string())),
        ("consumers", Some(stream.consumers.to_string())),
    ] {
        if let Some(value) = value {
            say(&format!("{label:<17} {}", cell(&value)));
        }
    }
    if !consumers.is_empty() {
        say("");
        let text = table!(consumers, |consumer| {
            "consumer" => consumer.consumer_tag,
            "name" => consumer.consumer_name,
            "connection" => consumer.channel_details.connection_name(),
            "active" => consumer.active,
            "next offset" => consumer.next_offset,
            "lag" => consumer.lag,
        });
        say(text.trim_end());
    }
    Ok(())
}

fn create(broker: &Broker, vhost: &str, args: &CreateArgs) -> Result<(), ManageError> {
    let mut all = arguments(&args.argument)?;
    if all.get("x-queue-type").is_some_and(|given| given != "stream") {
        return Err(ManageError::Usage("use `isthmus queues create` for other queue types".into()));
    }
    let given = [
        ("x-queue-type", Some("stream".into())),
        (MAX_AGE, args.max_age.as_deref().map(Value::from)),
        ("x-max-length-bytes", args.max_size.map(|size| size.0.into())),
        (SEGMENT_BYTES, args.max_segment_size.map(|size| size.0.into())),
    ];
    all.extend(given.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    let path = |base: &str| format!("{base}/{vhost}/{}", segment(&args.name));
    let partitions = args.partitions.map(Value::from);
    let binding_keys = (!args.binding_keys.is_empty()).then(|| args.binding_keys.clone().into());
    if partitions.is_none() && binding_keys.is_none() {
        broker.put(&path("/api/queues"), &DeclareQueue::durable(all))?;
        say(&format!("stream {} created", args.name));
    } else {
        let request = CreateSuperStream { partitions, binding_keys, arguments: all };
        broker.put(&path(SUPER_STREAMS), &request)?;
        say(&format!("super stream {} created", args.name));
    }
    Ok(())
}

fn browse(broker: &Broker, stream: &str, from: &str, count: u32) -> Result<(), ManageError> {
    let (from, truncate) = (segment(from), BODIES_BYTES_MAX / count);
    let path = format!("{stream}/messages?from={from}&limit={count}&truncate={truncate}");
    let page = broker.get::<StreamMessagePage>(&path)?;
    if broker.json {
        say(&format!("{:#}", page.json[field!(StreamMessagePage, messages)]));
        return Ok(());
    }
    if page.messages.is_empty() {
        say("there is no message at or after this position");
    }
    for entry in &page.messages {
        let at = cell(&entry.appended_at.map(time_text));
        say(&format!("offset {}, {at}, {}", entry.offset, messages::text(&entry.message.content)));
    }
    if let Some(next) = page.next {
        say(&format!("continue with --from {next}"));
    }
    Ok(())
}
