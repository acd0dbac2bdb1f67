//! `isthmus bridges`

use clap::{Args, Subcommand};
use isthmus_api::bridges::{BridgeStatus, BridgeTestResult, TestBridge};
use isthmus_api::common::Object;
use isthmus_api::policies::SetParameter;
use isthmus_api::trash::TrashKind;
use serde_json::{Value, json};

use super::keys::time_ago;
use super::objects::uptime;
use super::table::{cell, table};
use super::{Broker, ManageError, Target, say};
use crate::api_client::{Reply, segment};
use crate::trash::Deletion;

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

#[derive(Debug, Args)]
struct Definition {
    /// The bridge
    name: String,
    /// JSON, such as {"src-queue": "a", "dest-uri": "amqp://host", "dest-queue": "b"}; with -
    /// it is read from standard input, which keeps passwords off the command line
    definition: String,
}

#[derive(Debug, Subcommand)]
enum BridgesCommand {
    /// List bridges with their state, lag and last error
    List,
    /// Show a bridge's status and statistics
    Show(Named),
    /// Create a bridge. It runs with your permissions
    Create(Definition),
    /// Replace the definition of an existing bridge
    Update(Definition),
    /// Connect to both ends and look up the source, without moving messages; exits with 1 if
    /// that fails
    Test {
        /// The bridge
        name: String,
        /// A definition to test instead of the stored one, as for create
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
    Delete {
        /// The bridge
        name: String,
        #[command(flatten)]
        deletion: Deletion,
    },
}

#[derive(Debug, Args)]
struct Named {
    /// The bridge
    name: String,
}

pub(super) fn bridges(broker: &Broker, args: &BridgesArgs) -> Result<(), ManageError> {
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let path = |name: &str| format!("/api/bridges/{vhost}/{}", segment(name));
    let parameter = |name: &str| format!("/api/parameters/shovel/{vhost}/{}", segment(name));
    let act = |Named { name }: &Named, action| {
        broker.post(&format!("{}/{action}", path(name)), &Object::new())
    };
    match args.command.as_ref().unwrap_or(&BridgesCommand::List) {
        BridgesCommand::List => {
            let within = args.vhost.as_ref().map(|_| format!("/{vhost}")).unwrap_or_default();
            list(broker, &format!("/api/bridges{within}"))
        }
        BridgesCommand::Show(Named { name }) => {
            broker.get(&path(name)).map(|bridge| show(broker, &bridge))
        }
        BridgesCommand::Create(given) | BridgesCommand::Update(given) => {
            let Definition { name, definition } = given;
            let is_update = matches!(args.command, Some(BridgesCommand::Update(_)));
            broker.store(is_update, &parameter(name), &body(definition)?, "bridges")
        }
        BridgesCommand::Test { name, definition } => {
            let body = TestBridge { value: definition.as_deref().map(read).transpose()? };
            show_test(broker, &broker.post_for(&format!("{}/test", path(name)), &body)?)
        }
        BridgesCommand::Pause(bridge) => act(bridge, "pause"),
        BridgesCommand::Resume(bridge) => act(bridge, "resume"),
        BridgesCommand::Drain(bridge) => act(bridge, "drain"),
        BridgesCommand::Restart(bridge) => act(bridge, "restart"),
        BridgesCommand::Delete { name, deletion } => {
            let bridge = (TrashKind::Bridge, args.vhost.as_deref(), name.as_str());
            deletion.run(broker, bridge, "any queue that it created", (&parameter(name), None))
        }
    }
}

/// The request that sets a parameter to `definition`.
pub(super) fn body(definition: &str) -> Result<SetParameter, ManageError> {
    Ok(SetParameter { value: read(definition)? })
}

/// Parses a definition; `-` reads it from standard input.
fn read(definition: &str) -> Result<Value, ManageError> {
    let text = match definition {
        "-" => crate::json_file::read_text("-".as_ref())?,
        text => text.to_owned(),
    };
    serde_json::from_str(&text)
        .map_err(|error| ManageError::Usage(format!("cannot read the definition as JSON: {error}")))
}

fn backlog(bridge: &BridgeStatus) -> Option<u64> {
    bridge.backlog.map(|backlog| backlog + bridge.in_flight)
}

fn oldest(bridge: &BridgeStatus) -> Option<String> {
    bridge.oldest_seconds.map(|seconds| uptime(seconds as u64))
}

fn last_error(bridge: &BridgeStatus) -> Option<String> {
    match (&bridge.reason, &bridge.last_error) {
        (None, Some(last)) => Some(format!("{}, {}", last.text, cell(&time_ago(last.at)))),
        (reason, _) => reason.clone(),
    }
}

fn list(broker: &Broker, path: &str) -> Result<(), ManageError> {
    let bridges = broker.get::<Vec<BridgeStatus>>(path)?;
    let text = table!(bridges, |bridge| {
        "vhost" => bridge.vhost,
        "name" => bridge.name,
        "from" => bridge.from,
        "to" => bridge.to,
        "state" => bridge.state,
        "backlog" => backlog(bridge),
        "oldest" => oldest(bridge),
        "rate/s" => bridge.rate,
        "requests" => bridge.counts.requests,
        "last error" => last_error(bridge),
    });
    broker.show(&bridges, &text);
    Ok(())
}

fn show(broker: &Broker, bridge: &Reply<BridgeStatus>) {
    if broker.json {
        return say(&format!("{:#}", bridge.json));
    }
    let line = |label: &str, text: String| say(&format!("{label:16} {text}"));
    line("vhost", cell(&bridge.vhost));
    line("name", cell(&bridge.name));
    if let (Some(from), Some(to)) = (&bridge.from, &bridge.to) {
        line("from", cell(from));
        line("to", cell(to));
    }
    line("state", cell(&bridge.state));
    line("backlog", cell(&backlog(bridge)));
    if let Some(queue) = &bridge.parking_queue {
        line("parked", format!("{} in {}", bridge.parked, cell(queue)));
    }
    line("oldest", cell(&oldest(bridge)));
    line("rate/s", cell(&bridge.rate));
    if bridge.rate_limit.is_some() {
        line("rate limit/s", cell(&bridge.rate_limit));
    }
    line("last error", cell(&last_error(bridge)));
    line("owner", cell(&bridge.owner));
    line("in flight", cell(&bridge.in_flight));
    line("window bytes", cell(&bridge.window_bytes));
    line("lag seconds", cell(&bridge.lag_seconds));
    for (name, count) in json!(bridge.counts).as_object().into_iter().flatten() {
        line(&name.replace('_', " "), cell(count));
    }
}

fn show_test(broker: &Broker, result: &Reply<BridgeTestResult>) -> Result<(), ManageError> {
    if broker.json {
        say(&format!("{:#}", result.json));
    } else {
        for (label, end) in [("source", &result.source), ("destination", &result.destination)] {
            let passed = (end.unchecked.as_ref())
                .map_or_else(|| "ok".to_owned(), |what| format!("connected; not checked: {what}"));
            say(&format!("{label}: {}", cell(end.error.as_deref().unwrap_or(&passed))));
        }
        if let Some(message) = &result.message {
            say(&format!("first message: {}", cell(message)));
        }
    }
    let problem = match result.source.ok && result.destination.ok {
        true => "the test failed, because the first message would be dead-lettered",
        false => "the test failed",
    };
    if result.ok { Ok(()) } else { Err(ManageError::Usage(problem.to_owned())) }
}
