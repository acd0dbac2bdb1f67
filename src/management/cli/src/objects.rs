//! Connections and consumers.

use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, Subcommand};
use isthmus_api::connections::{Connection, Consumer, RefusedClient};
use serde_json::{Map, Value};

use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;
use crate::table::table;

#[derive(Debug, Args)]
pub struct ConnectionsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<ConnectionsCommand>,
}

#[derive(Debug, Subcommand)]
enum ConnectionsCommand {
    /// List connections; this is the default
    List,
    /// Show a connection
    Show {
        /// The connection name, as shown in the list
        name: String,
    },
    /// List recently rejected clients, with the cause
    Refused,
    /// Close a connection
    Close {
        /// The connection name, as shown in the list
        name: String,
    },
}

#[derive(Debug, Args)]
pub struct ConsumersArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// Only those in this virtual host
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<ConsumersCommand>,
}

#[derive(Debug, Subcommand)]
enum ConsumersCommand {
    /// List consumers; this is the default
    List,
}

/// A time in its two largest units.
pub(super) fn uptime(seconds: u64) -> String {
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, _) => format!("{minutes} min {} s", seconds % 60),
        (0, ..) => format!("{hours} h {} min", minutes % 60),
        _ => format!("{days} d {} h", hours % 24),
    }
}

pub(super) fn connections(broker: &Broker, args: &ConnectionsArgs) -> Result<(), ManageError> {
    match &args.command {
        None | Some(ConnectionsCommand::List) => {
            let connections = broker.get::<Vec<Connection>>("/api/connections")?;
            let text = table!(connections, |connection| {
                "name" => connection.name,
                "user" => connection.user,
                "vhost" => connection.vhost,
                "protocol" => connection.protocol,
                "tls" => connection.ssl,
                "received" => connection.recv_oct,
                "sent" => connection.send_oct,
                "state" => connection.state,
                "client" => connection.user_provided_name,
                "certificate expiry" => connection.peer_cert_expires_at.map(relative_time),
            });
            broker.show(&connections, &text);
        }
        Some(ConnectionsCommand::Show { name }) => {
            broker.describe(&format!("/api/connections/{}", segment(name)))?
        }
        Some(ConnectionsCommand::Refused) => {
            let clients = broker.get::<Vec<RefusedClient>>("/api/refused-clients")?;
            let age = |ms| (UNIX_EPOCH + Duration::from_millis(ms)).elapsed().unwrap_or_default();
            let text = table!(clients, |refused| {
                "age" => uptime(age(refused.last_at).as_secs()),
                "attempts" => refused.count,
                "address" => refused.peer_host,
                "client" => refused.client,
                "user" => refused.user,
                "reason" => refused.reason,
                "remedy" => refused.remedy,
            });
            broker.show(&clients, &text);
        }
        Some(ConnectionsCommand::Close { name }) => {
            broker.delete(&format!("/api/connections/{}", segment(name)))?;
            say(&format!("connection {name} closed"));
        }
    }
    Ok(())
}

pub(super) fn consumers(broker: &Broker, args: &ConsumersArgs) -> Result<(), ManageError> {
    let (None | Some(ConsumersCommand::List)) = args.command;
    let consumers =
        broker.get::<Vec<Consumer>>(&list_path("/api/consumers", args.vhost.as_deref()))?;
    let text = table!(consumers, |consumer| {
        "vhost" => consumer.queue.vhost,
        "queue" => consumer.queue.name,
        "consumer" => consumer.consumer_tag,
        "prefetch" => consumer.prefetch_count,
        "unacked" => consumer.messages_unacknowledged,
        "silent for" => consumer.silent_seconds.map(uptime),
        "acknowledges" => consumer.ack_required,
        "connection" => consumer.channel_details.connection_name(),
        "selector" => consumer.selector,
    });
    broker.show(&consumers, &text);
    Ok(())
}

/// A time in milliseconds since 1970, such as `in 2 h 5 min` or `3 d 4 h ago`.
pub(super) fn relative_time(at_ms: u64) -> String {
    let now_ms = isthmus_model::now_ms();
    let span = uptime(at_ms.abs_diff(now_ms).div_ceil(1000));
    if at_ms < now_ms { format!("{span} ago") } else { format!("in {span}") }
}

pub(super) fn list_path(path: &str, vhost: Option<&str>) -> String {
    vhost.map_or_else(|| path.to_owned(), |vhost| format!("{path}/{}", segment(vhost)))
}

/// Arguments of queues and settings of policies that are text, whatever they look like. Those of
/// queues have `x-` before them.
const TEXTS: [&str; 7] = [
    "alternate-exchange",
    "dead-letter-exchange",
    "dead-letter-queue",
    "dead-letter-routing-key",
    "expiry-queue",
    "last-value-key",
    "order-by-header",
];

/// The setting of policies whose value is a list in JSON.
const LIST: &str = "forward-to";

/// Arguments of a queue like `x-max-length=1000`, or settings of a policy. Where text is not
/// expected, what is a number or a boolean in JSON is one here.
pub(super) fn arguments(pairs: &[String]) -> Result<Map<String, Value>, ManageError> {
    typed(pairs, |key| !TEXTS.contains(&key.strip_prefix("x-").unwrap_or(key)))
}

/// Headers of a message like `attempt=2`. What is a number or a boolean in JSON is one here.
pub(super) fn headers(pairs: &[String]) -> Result<Map<String, Value>, ManageError> {
    typed(pairs, |_| true)
}

/// Pairs whose values are numbers and booleans if they look so and `may_be` says that the key has
/// such.
fn typed(
    pairs: &[String],
    may_be: impl Fn(&str) -> bool,
) -> Result<Map<String, Value>, ManageError> {
    let mut arguments = texts(pairs)?;
    for (key, value) in arguments.iter_mut().filter(|(key, _)| may_be(key)) {
        let typed = value.as_str().and_then(|text| serde_json::from_str::<Value>(text).ok());
        // An integer beyond 64 bits would be rounded, so it stays text.
        let is_integer = value.as_str().is_some_and(|text| !text.contains(['.', 'e', 'E']));
        let typed = typed.filter(|typed| !(is_integer && typed.is_f64()));
        if let Some(typed) =
            typed.filter(|typed| typed.is_number() || typed.is_boolean() || key == LIST)
        {
            *value = typed;
        }
    }
    Ok(arguments)
}

/// Pairs like `message_id=7`, whose values are text whatever they look like.
pub(super) fn texts(pairs: &[String]) -> Result<Map<String, Value>, ManageError> {
    let pair = |pair: &String| {
        let (key, value) = pair
            .split_once('=')
            .ok_or_else(|| ManageError::Usage(format!("`{pair}` has no value; write KEY=VALUE")))?;
        Ok((key.to_owned(), Value::from(value)))
    };
    pairs.iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn arguments_have_types() {
        let pairs = ["x-max-length=10", "x-single-active-consumer=true", "x-overflow=drop-head"];
        let read = arguments(&pairs.map(str::to_owned)).expect("read");
        let expected = json!({
            "x-max-length": 10, "x-single-active-consumer": true, "x-overflow": "drop-head",
        });
        assert_eq!(Value::Object(read), expected);
        assert!(arguments(&["x".to_owned()]).is_err());
        let pairs = ["x-dead-letter-routing-key=7", "dead-letter-exchange=true", "expires=7"];
        let pairs = pairs.map(str::to_owned);
        let expected = json!({
            "x-dead-letter-routing-key": "7", "dead-letter-exchange": "true", "expires": 7,
        });
        assert_eq!(Value::Object(arguments(&pairs).expect("read")), expected);
        assert_eq!(headers(&pairs).expect("read")["dead-letter-exchange"], true);
        let id = texts(&["message_id=7".to_owned()]).expect("read");
        assert_eq!(Value::Object(id), json!({ "message_id": "7" }));
    }

    #[test]
    fn uptime_has_two_units() {
        assert_eq!(uptime(59), "59 s");
        assert_eq!(uptime(61), "1 min 1 s");
        assert_eq!(uptime(3_660), "1 h 1 min");
        assert_eq!(uptime(90_000), "1 d 1 h");
    }
}
