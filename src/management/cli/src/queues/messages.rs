//! Sending, receiving and deleting messages as SQS clients do.

use std::io;

use clap::Args;
use serde_json::{Number, Value, json};

use super::settings::seconds;
use crate::messages::printable;
use crate::objects::texts;
use crate::table::cell;
use crate::{Broker, ManageError, say};

#[derive(Debug, Args)]
pub(super) struct SendArgs {
    /// The name of the queue
    pub(super) name: String,
    /// The body; without it, standard input is read
    body: Option<String>,
    /// The message group; FIFO queues require one
    #[arg(long, value_name = "ID")]
    group_id: Option<String>,
    /// For FIFO queues: a message with the same id is dropped for five minutes
    #[arg(long, value_name = "ID")]
    deduplication_id: Option<String>,
    /// For standard queues: how long the message stays hidden, e.g. 30s
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    delay: Option<u64>,
    /// A message attribute; numbers get the type Number
    #[arg(short, long, value_name = "NAME=VALUE")]
    attribute: Vec<String>,
}

#[derive(Debug, Args)]
pub(super) struct ReceiveArgs {
    /// The name of the queue
    pub(super) name: String,
    /// The maximum number of messages, up to 10
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    count: u32,
    /// How long they stay hidden; by default the queue's visibility timeout
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    visibility_timeout: Option<u64>,
    /// How long to wait for a message; at most 20s
    #[arg(long, value_name = "TIME", value_parser = seconds, default_value = "0s")]
    wait: u64,
}

#[derive(Debug, Args)]
pub(super) struct DeleteMessageArgs {
    /// The name of the queue
    pub(super) name: String,
    /// As `receive` has printed it
    #[arg(allow_hyphen_values = true)]
    receipt_handle: String,
}

pub(super) fn send(broker: &Broker, queue: &str, args: &SendArgs) -> Result<(), ManageError> {
    let body = args.body.clone().map_or_else(|| io::read_to_string(io::stdin()), Ok);
    let body = body.map_err(|error| ManageError::File {
        path: "standard input".to_owned(),
        what: error.to_string(),
    })?;
    let mut attributes = texts(&args.attribute)?;
    // SQS has no booleans, and JSON would round a long number.
    for (name, text) in args.attribute.iter().filter_map(|pair| pair.split_once('=')) {
        let kind = if serde_json::from_str::<Number>(text).is_ok() { "Number" } else { "String" };
        attributes[name] = json!({ "type": kind, "value": text });
    }
    let message = json!({
        "body": body,
        "group_id": args.group_id,
        "deduplication_id": args.deduplication_id,
        "delay_seconds": args.delay,
        "attributes": attributes,
    });
    let answer = broker.old_post(&format!("{queue}/send"), &message)?;
    match broker.json {
        true => say(&format!("{answer:#}")),
        false => say(&format!("sent message {}", cell(&answer["message_id"]))),
    }
    Ok(())
}

pub(super) fn receive(broker: &Broker, queue: &str, args: &ReceiveArgs) -> Result<(), ManageError> {
    let request = json!({
        "count": args.count,
        "visibility_timeout": args.visibility_timeout,
        "wait_seconds": args.wait,
    });
    let messages = broker.old_post(&format!("{queue}/receive"), &request)?["messages"].take();
    match messages.as_array().map_or(&[][..], Vec::as_slice) {
        _ if broker.json => say(&format!("{messages:#}")),
        [] => say("no message is available"),
        all => all.iter().for_each(|message| say(&text(message))),
    }
    Ok(())
}

pub(super) fn delete(
    broker: &Broker,
    queue: &str,
    args: &DeleteMessageArgs,
) -> Result<(), ManageError> {
    let request = json!({ "receipt_handle": args.receipt_handle });
    broker.old_post(&format!("{queue}/delete-message"), &request)?;
    say("message deleted");
    Ok(())
}

fn text(message: &Value) -> String {
    let mut lines = vec![format!("message {}", cell(&message["message_id"]))];
    for field in ["receipt_handle", "receive_count", "group_id", "deduplication_id"] {
        if !message[field].is_null() {
            lines.push(format!("  {}: {}", field.replace('_', " "), cell(&message[field])));
        }
    }
    for (name, attribute) in message["attributes"].as_object().into_iter().flatten() {
        let name = cell(&name.as_str());
        lines.push(format!("  attribute {name}: {}", cell(&attribute["value"])));
    }
    lines.push(printable(message["body"].as_str().unwrap_or_default()));
    lines.join("\n")
}
