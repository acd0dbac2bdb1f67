//! The SQS settings of a queue, in the units that people use.

use std::path::Path;

use clap::Args;
use isthmus_api::common::Object;
use isthmus_api::queues::QueueDetails;
use isthmus_api::sqs::SqsSettings;
use isthmus_api::units::{ByteSize, TimeSpan};
use serde::Serialize;
use serde_json::{Value, json};

use crate::conditions::exists;
use crate::data_streams::tag_changes;
use crate::objects::texts;
use crate::table::cell;
use crate::units::seconds;
use crate::{Broker, ManageError};

/// The value that removes a setting.
const NONE: &str = "none";

#[derive(Debug, Args)]
#[command(next_help_heading = "SQS settings")]
pub(super) struct Settings {
    /// Require a FIFO queue; this converts a .fifo queue that another protocol has declared
    #[arg(long)]
    fifo: bool,
    /// How long a received message stays hidden, e.g. 30s; at most 12h
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    visibility_timeout: Option<u64>,
    /// How long new messages stay hidden; at most 15m
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    delay: Option<u64>,
    /// How long messages are kept, from 1m to 14d, or "none" for no limit
    #[arg(long, value_name = "DURATION", value_parser = retention)]
    retention: Option<Value>,
    /// The largest message, e.g. 256KiB; at most 1MiB
    #[arg(long, value_name = "SIZE")]
    max_message_size: Option<ByteSize>,
    /// How long a receive waits for messages; at most 20s
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    receive_wait: Option<u64>,
    /// Enable content-based deduplication in a FIFO queue
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    content_deduplication: Option<bool>,
    /// The queue for messages that were received too often, or "none"
    #[arg(long, value_name = "NAME")]
    dead_letter_queue: Option<String>,
    /// The number of receives before a message is dead-lettered
    #[arg(long, value_name = "NUMBER", requires = "dead_letter_queue", default_value_t = 10)]
    max_receives: u32,
    /// The queues that may use this one as their dead-letter queue: "all", "none", or their names
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    redrive_allow: Vec<String>,
    /// A file with the access policy in JSON, or "none"
    #[arg(long, value_name = "FILE")]
    access_policy: Option<String>,
    /// Any other attribute by its name in SQS, e.g. FifoThroughputLimit=perQueue
    #[arg(long, value_name = "NAME=VALUE")]
    attribute: Vec<String>,
    /// Set a tag
    #[arg(long, value_name = "KEY=VALUE")]
    tag: Vec<String>,
}

fn retention(text: &str) -> Result<Value, String> {
    if text == NONE { Ok(Value::Null) } else { seconds(text).map(Value::from) }
}

impl Settings {
    pub(super) fn body(&self) -> Result<SqsSettings, ManageError> {
        let redrive = self.dead_letter_queue.as_deref().map(|queue| match queue {
            NONE => Value::Null,
            _ => json!({ "deadLetterTargetArn": queue, "maxReceiveCount": self.max_receives }),
        });
        let redrive_allow = match &self.redrive_allow[..] {
            [] => None,
            [word] if word == "all" => Some(json!({ "redrivePermission": "allowAll" })),
            [word] if word == NONE => Some(json!({ "redrivePermission": "denyAll" })),
            names => Some(json!({ "redrivePermission": "byQueue", "sourceQueueArns": names })),
        };
        let policy = match self.access_policy.as_deref() {
            None => None,
            Some(NONE) => Some(Value::Null),
            Some(file) => Some(read_policy(Path::new(file))?.into()),
        };
        let named = [
            ("FifoQueue", self.fifo.then_some(Value::Bool(true))),
            ("VisibilityTimeout", self.visibility_timeout.map(Value::from)),
            ("DelaySeconds", self.delay.map(Value::from)),
            ("MessageRetentionPeriod", self.retention.clone()),
            ("MaximumMessageSize", self.max_message_size.map(|size| size.0.into())),
            ("ReceiveMessageWaitTimeSeconds", self.receive_wait.map(Value::from)),
            ("ContentBasedDeduplication", self.content_deduplication.map(Value::from)),
            ("RedrivePolicy", redrive),
            ("RedriveAllowPolicy", redrive_allow),
            ("Policy", policy),
        ];
        let mut attributes = texts(&self.attribute)?;
        attributes
            .extend(named.into_iter().filter_map(|(name, value)| Some((name.into(), value?))));
        Ok(SqsSettings { attributes, tags: tag_changes(&self.tag, &[])? })
    }
}

/// Fails if `create` would shorten the retention of an existing queue, which deletes messages.
pub(super) fn keep_retention(
    broker: &Broker,
    path: &str,
    attributes: &Object,
) -> Result<(), ManageError> {
    const RETENTION: &str = "MessageRetentionPeriod";
    let seconds = |value: &Value| value.as_u64().or_else(|| value.as_str()?.parse().ok());
    let Some(given) = attributes.get(RETENTION).and_then(seconds) else { return Ok(()) };
    let Ok(queue) = broker.get::<QueueDetails>(path) else { return Ok(()) };
    let stored =
        queue.sqs.as_ref().and_then(|sqs| sqs.attributes.get(RETENTION)?.parse::<u64>().ok());
    if queue.queue.lengths.messages > 0 && stored.is_none_or(|stored| given < stored) {
        return Err(exists(path, "queues"));
    }
    Ok(())
}

fn read_policy(file: &Path) -> Result<String, ManageError> {
    let error = |what: String| ManageError::File { path: file.display().to_string(), what };
    let text = isthmus_text::read_text(file).map_err(|why| error(why.to_string()))?;
    match text.trim() {
        // The API would take that for removing the policy.
        "" => Err(error("it is empty; to remove the policy, use --access-policy none".to_owned())),
        text => Ok(text.to_owned()),
    }
}

/// `None` if the value is null or empty.
fn text(value: &impl Serialize) -> Option<String> {
    let value = json!(value);
    Some(cell(&value)).filter(|text| !value.is_null() && !text.is_empty())
}

fn pairs<'a>(all: impl Iterator<Item = (&'a String, impl Serialize)>) -> Option<String> {
    text(&Vec::from_iter(all.map(|(key, value)| format!("{key}={}", cell(&value)))))
}

/// One line for each property that the queue has.
pub(super) fn describe(details: &QueueDetails) -> String {
    let (queue, sqs) = (&details.queue, details.sqs.as_ref());
    let attribute = |name: &str| sqs?.attributes.get(name);
    let number = |name: &str| attribute(name)?.parse::<u64>().ok();
    let time = |name: &str| number(name).map(|seconds| TimeSpan::secs(seconds).to_string());
    let document = |name: &str| serde_json::from_str::<Value>(attribute(name)?).ok();
    let kind = match cell(&queue.kind) {
        kind if kind == "stream" => kind,
        kind if queue.fifo => format!("FIFO, {kind}"),
        kind => format!("standard, {kind}"),
    };
    let retention = time("MessageRetentionPeriod").unwrap_or_else(|| "unlimited".to_owned());
    let lines = [
        ("name", text(&queue.name)),
        ("virtual host", text(&queue.vhost)),
        ("type", Some(kind)),
        ("internal", text(&queue.internal)),
        ("URL", sqs.map(|sqs| cell(&sqs.url))),
        ("ARN", sqs.map(|sqs| cell(&sqs.arn))),
        ("ready", text(&queue.lengths.messages_ready)),
        ("in flight", text(&queue.lengths.messages_unacknowledged)),
        ("delayed", text(&details.messages_delayed)),
        (
            "parked",
            details.parked.as_ref().map(|it| format!("{} in {}", it.messages, cell(&it.queue))),
        ),
        ("consumers", text(&queue.consumers)),
        ("visibility timeout", time("VisibilityTimeout")),
        ("delay", time("DelaySeconds")),
        ("retention", sqs.map(|_| retention)),
        ("maximum message size", number("MaximumMessageSize").map(|n| ByteSize(n).to_string())),
        ("receive wait time", time("ReceiveMessageWaitTimeSeconds")),
        ("content deduplication", text(&attribute("ContentBasedDeduplication"))),
        ("deduplication scope", text(&attribute("DeduplicationScope"))),
        ("dead-letter queue", text(&queue.dead_letter_queue)),
        ("maximum receives", document("RedrivePolicy").map(|one| cell(&one["maxReceiveCount"]))),
        ("dead-letter exchange", text(&queue.dead_letter_exchange)),
        ("dead letters from", text(&details.dead_letter_sources)),
        ("redrive allow policy", document("RedriveAllowPolicy").as_ref().map(cell)),
        ("access policy", document("Policy").as_ref().map(cell)),
        ("tags", sqs.and_then(|sqs| pairs(sqs.tags.iter()))),
        ("arguments", pairs(queue.arguments.iter())),
        ("policy", text(&queue.policy)),
        ("operator policy", text(&queue.operator_policy)),
    ];
    let lines =
        lines.into_iter().filter_map(|(label, value)| Some(format!("{label:<22} {}", value?)));
    lines.collect::<Vec<_>>().join("\n")
}
