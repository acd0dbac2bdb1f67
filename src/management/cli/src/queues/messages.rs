//! Sending, receiving and deleting messages as SQS clients do.

use std::io;

use clap::Args;
use isthmus_api::field;
use isthmus_api::sqs::{
    AcceptedMessage, DeleteSqsMessage, ReceiveSqsMessages, SendSqsMessage, SqsMessage,
    SqsMessageAttribute, SqsMessages,
};
use serde_json::{Number, json};

use crate::messages::printable;
use crate::objects::texts;
use crate::table::cell;
use crate::units::seconds;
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
    /// For FIFO queues: a message with the same ID is dropped for five minutes
    #[arg(long, value_name = "ID")]
    deduplication_id: Option<String>,
    /// For standard queues: how long the message stays hidden, e.g. 30s
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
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
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    visibility_timeout: Option<u64>,
    /// How long to wait for a message; at most 20s
    #[arg(long, value_name = "DURATION", value_parser = seconds, default_value = "0s")]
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
        let attribute = SqsMessageAttribute { data_type: kind.to_owned(), value: text.to_owned() };
        attributes[name] = json!(attribute);
    }
    let message = SendSqsMessage {
        body,
        group_id: args.group_id.clone(),
        deduplication_id: args.deduplication_id.clone(),
        delay_seconds: args.delay.map(u64::cast_signed),
        attributes,
    };
    let sent = broker.post_for::<AcceptedMessage>(&format!("{queue}/send"), &message)?;
    broker.show(&sent, &format!("sent message {}", cell(&sent.message_id)));
    Ok(())
}

pub(super) fn receive(broker: &Broker, queue: &str, args: &ReceiveArgs) -> Result<(), ManageError> {
    let request = ReceiveSqsMessages {
        count: Some(args.count.into()),
        visibility_timeout: args.visibility_timeout.map(u64::cast_signed),
        wait_seconds: args.wait.cast_signed(),
    };
    let reply = broker.post_for::<SqsMessages>(&format!("{queue}/receive"), &request)?;
    match &reply.messages[..] {
        _ if broker.json => say(&format!("{:#}", reply.json[field!(SqsMessages, messages)])),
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
    let request = DeleteSqsMessage { receipt_handle: args.receipt_handle.clone() };
    broker.post(&format!("{queue}/delete-message"), &request)?;
    say("message deleted");
    Ok(())
}

fn text(message: &SqsMessage) -> String {
    let mut lines = vec![format!("message {}", cell(&message.message_id))];
    let fields = [
        ("receipt handle", Some(cell(&message.receipt_handle))),
        ("receive count", message.receive_count.as_ref().map(cell)),
        ("group id", message.group_id.as_ref().map(cell)),
        ("deduplication id", message.deduplication_id.as_ref().map(cell)),
    ];
    lines.extend(
        fields.into_iter().filter_map(|(label, value)| Some(format!("  {label}: {}", value?))),
    );
    for (name, attribute) in &message.attributes {
        lines.push(format!("  attribute {}: {}", cell(name), cell(&attribute.value)));
    }
    lines.push(printable(&message.body));
    lines.join("\n")
}
