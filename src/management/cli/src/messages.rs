//! Publishing messages, and looking at those in a queue.

use std::io::{self, Read};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde_json::{Value, json};

use super::objects::{headers, texts};
use super::table::cell;
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;

/// Bytes of all bodies in an answer of the API, if messages are looked at.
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
    /// A header; numbers, true and false are recognised
    #[arg(long, value_name = "KEY=VALUE")]
    header: Vec<String>,
    /// Publish a transient message, which may be lost when the broker stops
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
    let message = json!({
        "routing_key": args.key,
        "properties": properties,
        "payload": payload,
        "payload_encoding": encoding,
    });
    let answer = broker.old_post(&path, &message)?;
    if broker.json {
        say(&format!("{answer:#}"));
    }
    if answer["routed"] == false {
        let key = &args.key;
        return Err(ManageError::Usage(format!(
            "no queue is bound for `{key}`: the message is lost"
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
    let messages = if args.take {
        let asked = json!({ "count": count, "ackmode": "ack_requeue_false", "encoding": "auto" });
        broker.old_post(&format!("{path}/get"), &asked)?
    } else {
        // As much of each body as one answer may have.
        let truncate = BODIES_BYTES_MAX / count;
        let asked = format!("{path}/messages?limit={count}&truncate={truncate}");
        broker.old_get(&asked)?["messages"].take()
    };
    if broker.json {
        say(&format!("{messages:#}"));
        return Ok(());
    }
    let messages = messages.as_array().map_or(&[][..], Vec::as_slice);
    if messages.is_empty() {
        say("no message is ready");
    }
    for message in messages {
        say(&text(message));
    }
    Ok(())
}

/// A message for people: where it came from, its properties, and its body.
pub(super) fn text(message: &Value) -> String {
    let mut lines = vec![format!(
        "exchange `{}`, routing key `{}`{}",
        cell(&message["exchange"]),
        cell(&message["routing_key"]),
        if message["redelivered"] == true { ", delivered before" } else { "" },
    )];
    for (name, value) in message["properties"].as_object().into_iter().flatten() {
        lines.push(format!("  {}: {}", cell(&name.as_str()), cell(value)));
    }
    let payload = message["payload"].as_str().unwrap_or_default();
    if message["payload_encoding"] == "base64" {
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
    fn bodies_cannot_control_the_terminal() {
        let message = json!({
            "exchange": "", "routing_key": "jobs", "redelivered": true,
            "properties": { "message_id": "7" },
            "payload": "a\n\u{1b}[2J", "payload_encoding": "string",
        });
        assert_eq!(
            text(&message),
            "exchange ``, routing key `jobs`, delivered before\n  message_id: 7\na\n\\u{1b}[2J"
        );
    }
}
