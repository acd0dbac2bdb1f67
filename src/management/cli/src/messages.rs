//! Publishing messages, and looking at those in a queue.

use std::io::{self, Read};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use isthmus_api::field;
use isthmus_api::messages::{
    FetchedMessage, GetMessages, MessageContent, MessagePage, PayloadEncoding, PublishMessage,
    PublishOutcome,
};
use isthmus_api::queues::Queue;
use serde_json::{Value, json};

use super::objects::{headers, texts};
use super::table::cell;
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;

/// Bytes of all bodies in a page of browsed messages.
pub(super) const BODIES_BYTES_MAX: u32 = 16 << 20;

#[derive(Debug, Args)]
pub struct PublishArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The routing key; without --exchange it is the name of a queue
    key: String,
    /// The body; without it, standard input is read
    body: Option<String>,
    /// The exchange; defaults to the default exchange, which routes by queue name
    #[arg(long, value_name = "NAME", default_value = "")]
    exchange: String,
    /// The virtual host
    #[arg(long, value_name = "NAME", default_value = "/")]
    vhost: String,
    /// A property, e.g. content_type=application/json
    #[arg(long, value_name = "KEY=VALUE")]
    property: Vec<String>,
    /// A header; numbers, true and false are recognized
    #[arg(long, value_name = "KEY=VALUE")]
    header: Vec<String>,
    /// Publish a transient message, which may be lost in a crash
    #[arg(long)]
    transient: bool,
}

#[derive(Debug, Args)]
pub struct GetArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The name of the queue
    queue: String,
    /// The maximum number of messages
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    count: u32,
    /// The virtual host
    #[arg(long, value_name = "NAME", default_value = "/")]
    vhost: String,
    /// Remove the messages from the queue
    #[arg(long)]
    take: bool,
}

pub(super) fn publish(broker: &Broker, args: &PublishArgs) -> Result<(), ManageError> {
    let mut body = Vec::new();
    match &args.body {
        Some(text) => body.extend(text.as_bytes()),
        None => {
            io::stdin().lock().read_to_end(&mut body).map_err(|error| ManageError::File {
                path: "standard input".to_owned(),
                what: error.to_string(),
            })?;
        }
    }
    // The API reads numbers from text, but takes no number for a text.
    let mut properties = texts(&args.property)?;
    let mode = if args.transient { 1 } else { 2 };
    properties.entry("delivery_mode").or_insert_with(|| mode.into());
    let headers = headers(&args.header)?;
    if !headers.is_empty() {
        properties.insert("headers".to_owned(), headers.into());
    }
    // The path of an API cannot have an empty name.
    let exchange = if args.exchange.is_empty() { "amq.default" } else { &args.exchange };
    let path = format!("/api/exchanges/{}/{}/publish", segment(&args.vhost), segment(exchange));
    let (payload, encoding) = match String::from_utf8(body) {
        Ok(text) => (text, "string"),
        Err(error) => (STANDARD.encode(error.as_bytes()), "base64"),
    };
    let message = PublishMessage {
        routing_key: args.key.clone(),
        properties,
        payload,
        payload_encoding: encoding.to_owned(),
    };
    let outcome = broker.post_for::<PublishOutcome>(&path, &message)?;
    if broker.json {
        say(&format!("{:#}", outcome.json));
    }
    if !outcome.routed {
        let key = &args.key;
        return Err(ManageError::Usage(format!(
            "no queue is bound for `{key}`: the message is lost; see `isthmus bindings list`"
        )));
    }
    if !broker.json {
        say("published");
    }
    Ok(())
}

pub(super) fn get(broker: &Broker, args: &GetArgs) -> Result<(), ManageError> {
    let path = format!("/api/queues/{}/{}", segment(&args.vhost), segment(&args.queue));
    let count = args.count;
    if args.take {
        let request = GetMessages {
            count,
            ackmode: Some("ack_requeue_false".to_owned()),
            requeue: None,
            encoding: "auto".to_owned(),
            truncate: None,
        };
        let messages = broker.post_for::<Vec<FetchedMessage>>(&format!("{path}/get"), &request)?;
        if messages.is_empty() && !broker.json && broker.get::<Queue>(&path)?.state == "paused" {
            say("the queue is paused; run `isthmus queues resume` to take its messages");
            return Ok(());
        }
        print(broker, &messages.json, messages.iter().map(|message| &message.content));
    } else {
        // As much of each body as one response may have.
        let truncate = BODIES_BYTES_MAX / count;
        let page = broker
            .get::<MessagePage>(&format!("{path}/messages?limit={count}&truncate={truncate}"))?;
        let json = &page.json[field!(MessagePage, messages)];
        print(broker, json, page.messages.iter().map(|message| &message.content));
    }
    Ok(())
}

fn print<'a>(
    broker: &Broker,
    json: &Value,
    messages: impl ExactSizeIterator<Item = &'a MessageContent>,
) {
    if broker.json {
        say(&format!("{json:#}"));
    } else if messages.len() == 0 {
        say("no message is ready");
    } else {
        messages.for_each(|message| say(&text(message)));
    }
}

/// A message for people: where it came from, its properties, and its body.
pub(super) fn text(message: &MessageContent) -> String {
    let mut lines = vec![format!(
        "exchange `{}`, routing key `{}`{}",
        cell(&message.exchange),
        cell(&message.routing_key),
        if message.redelivered { ", redelivered" } else { "" },
    )];
    for (name, value) in json!(message.properties).as_object().into_iter().flatten() {
        lines.push(format!("  {}: {}", cell(&name.as_str()), cell(value)));
    }
    let payload = &message.payload;
    if message.payload_encoding == PayloadEncoding::Base64 {
        lines.push(format!("  (binary, in base64) {payload}"));
    } else {
        lines.push(printable(payload));
    }
    lines.join("\n")
}

/// A body with its line ends and tabs. Other control characters could confuse the terminal.
pub(super) fn printable(body: &str) -> String {
    let plain = |c: char| match c {
        '\n' | '\t' => c.to_string(),
        c if c.is_control() => c.escape_default().to_string(),
        c => c.to_string(),
    };
    body.chars().map(plain).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_ids_are_shown() {
        let message = json!({
            "exchange": "", "routing_key": "", "redelivered": false,
            "properties": { "message_id": null, "correlation_id": null, "delivery_mode": 1 },
            "payload_bytes": 0,
            "payload": "", "payload_encoding": "string",
        });
        let shown = text(&serde_json::from_value(message).expect("a message"));
        assert!(
            shown.ends_with("  correlation_id: -\n  delivery_mode: 1\n  message_id: -\n"),
            "{shown}"
        );
    }

    #[test]
    fn bodies_cannot_control_the_terminal() {
        let message = json!({
            "exchange": "", "routing_key": "jobs", "redelivered": true,
            "properties": { "message_id": "7", "delivery_mode": 2 }, "payload_bytes": 6,
            "payload": "a\n\u{1b}[2J", "payload_encoding": "string",
        });
        assert_eq!(
            text(&serde_json::from_value(message).expect("a message")),
            "exchange ``, routing key `jobs`, redelivered\n  delivery_mode: 2\n  \
             message_id: 7\na\n\\u{1b}[2J"
        );
    }
}
