//! `isthmus bridges`

use std::io;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::keys::ago;
use super::objects::uptime;
use super::table::cell;
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;

#[derive(Debug, Args)]
pub struct BridgesArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to all for the list, and to "/" otherwise
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<BridgesCommand>,
}

#[derive(Debug, Subcommand)]
enum BridgesCommand {
    /// List bridges with their state, lag and last error
    List,
    /// Show a bridge's status and statistics
    Show(Named),
    /// Create or replace a bridge. It runs with your permissions
    Set {
        /// The bridge
        name: String,
        /// JSON, such as {"src-queue": "a", "dest-uri": "amqp://host", "dest-queue": "b"}; with -
        /// it is read from standard input, which keeps passwords off the command line
        definition: String,
    },
    /// Test the connection to both ends without moving messages; exits with 1 if either fails
    Test {
        /// The bridge
        name: String,
        /// A definition to test instead of the stored one, as for set
        definition: Option<String>,
    },
    /// Stop a bridge until it is resumed
    Pause(Named),
    /// Resume a paused bridge
    Resume(Named),
    /// Move the current backlog, then pause
    Drain(Named),
    /// Reconnect both ends
    Restart(Named),
    /// Delete a bridge, with the queue or session that it created at its source
    Delete(Named),
}

#[derive(Debug, Args)]
struct Named {
    /// The bridge
    name: String,
}

const COLUMNS: [(&str, &str); 10] = [
    ("vhost", "vhost"),
    ("name", "name"),
    ("from", "from"),
    ("to", "to"),
    ("state", "state"),
    ("backlog", "waiting"),
    ("oldest", "oldest"),
    ("rate/s", "rate"),
    ("requests", "counts.requests"),
    ("last error", "error"),
];

pub(super) fn bridges(broker: &Broker, args: &BridgesArgs) -> Result<(), ManageError> {
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let path = |name: &str| format!("/api/bridges/{vhost}/{}", segment(name));
    let parameter = |name: &str| format!("/api/parameters/shovel/{vhost}/{}", segment(name));
    let act = |Named { name }: &Named, action| {
        broker.old_post(&format!("{}/{action}", path(name)), &json!({})).map(drop)
    };
    match args.command.as_ref().unwrap_or(&BridgesCommand::List) {
        BridgesCommand::List => {
            let within = args.vhost.as_ref().map(|_| format!("/{vhost}")).unwrap_or_default();
            let mut list = broker.old_get(&format!("/api/bridges{within}"))?;
            list.as_array_mut().into_iter().flatten().filter(|_| !broker.json).for_each(add_words);
            broker.old_show(&list, &COLUMNS);
            Ok(())
        }
        BridgesCommand::Show(Named { name }) => {
            broker.old_get(&path(name)).map(|bridge| show(broker, bridge))
        }
        BridgesCommand::Set { name, definition } => {
            broker.old_put(&parameter(name), &body(definition)?).map(drop)
        }
        BridgesCommand::Test { name, definition } => {
            let body = definition.as_deref().map_or(Ok(json!({})), body)?;
            show_test(broker, &broker.old_post(&format!("{}/test", path(name)), &body)?)
        }
        BridgesCommand::Pause(bridge) => act(bridge, "pause"),
        BridgesCommand::Resume(bridge) => act(bridge, "resume"),
        BridgesCommand::Drain(bridge) => act(bridge, "drain"),
        BridgesCommand::Restart(bridge) => act(bridge, "restart"),
        BridgesCommand::Delete(Named { name }) => broker.delete(&parameter(name)),
    }
}

/// The request that sets a parameter to `definition`; `-` reads it from standard input.
pub(super) fn body(definition: &str) -> Result<Value, ManageError> {
    let text =
        if definition == "-" { io::read_to_string(io::stdin()) } else { Ok(definition.to_owned()) };
    let value = text.and_then(|text| Ok(serde_json::from_str::<Value>(&text)?));
    let value = value.map_err(|error| {
        ManageError::Usage(format!("cannot read the definition as JSON: {error}"))
    })?;
    Ok(json!({ "value": value }))
}

/// Adds the columns that are for people.
fn add_words(bridge: &mut Value) {
    let in_flight = bridge["in_flight"].as_u64().unwrap_or(0);
    bridge["waiting"] = bridge["backlog"].as_u64().map(|backlog| backlog + in_flight).into();
    bridge["oldest"] =
        bridge["oldest_seconds"].as_f64().map(|seconds| uptime(seconds as u64)).into();
    let last = &bridge["last_error"];
    bridge["error"] = match (&bridge["reason"], last["text"].as_str()) {
        (Value::Null, Some(text)) => format!("{text}, {}", cell(&ago(&last["at"]))).into(),
        (reason, _) => reason.clone(),
    };
}

fn show(broker: &Broker, mut bridge: Value) {
    if broker.json {
        return say(&format!("{bridge:#}"));
    }
    add_words(&mut bridge);
    let more = [
        ("owner", "owner"),
        ("in flight", "in_flight"),
        ("window bytes", "window_bytes"),
        ("lag seconds", "lag_seconds"),
    ];
    let columns = COLUMNS.iter().chain(&more);
    let fields = columns.filter_map(|(label, field)| Some((*label, bridge.get(field)?)));
    let counts = bridge["counts"].as_object().into_iter().flatten();
    for (label, value) in fields.chain(counts.map(|(label, count)| (label.as_str(), count))) {
        say(&format!("{:16} {}", label.replace('_', " "), cell(value)));
    }
}

fn show_test(broker: &Broker, result: &Value) -> Result<(), ManageError> {
    if broker.json {
        say(&format!("{result:#}"));
    } else {
        for end in ["source", "destination"] {
            say(&format!("{end}: {}", result[end].get("error").map_or("ok".to_owned(), cell)));
        }
        if !result["message"].is_null() {
            say(&format!("first message: {}", cell(&result["message"])));
        }
    }
    if result["ok"] == true {
        Ok(())
    } else {
        Err(ManageError::Usage("the test failed".to_owned()))
    }
}
