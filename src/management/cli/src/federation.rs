//! `isthmus federation` and `isthmus mesh`

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::bridges::body;
use super::objects::list_path;
use super::table::cell;
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;

#[derive(Debug, Args)]
pub struct FederationArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to "/" for set and delete, and to all otherwise
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<FederationCommand>,
}

#[derive(Debug, Subcommand)]
enum FederationCommand {
    /// List federation links with their state, backlog and error
    Status {
        /// Only the links that are down
        #[arg(long)]
        only_down: bool,
    },
    /// Create or replace an upstream. Its links run with your permissions
    Set {
        /// The upstream
        name: String,
        /// JSON, such as {"uri": "amqps://user:password@host"}; with - it is read from standard
        /// input, which keeps passwords off the command line
        definition: String,
    },
    /// Delete an upstream and its links
    Delete {
        /// The upstream
        name: String,
    },
    /// Restart a link, or all links of an upstream or mesh member
    Restart {
        /// The ID of a link, or the name of an upstream or mesh member
        name: String,
    },
    /// Resume imported upstreams. Their links then run with your permissions
    Resume {
        /// The upstream; defaults to all that are paused
        name: Option<String>,
    },
}

#[derive(Debug, Args)]
pub struct MeshArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<MeshCommand>,
}

#[derive(Debug, Subcommand)]
enum MeshCommand {
    /// Show the links to and from each other member
    Status,
}

const LINK_COLUMNS: [(&str, &str); 10] = [
    ("vhost", "vhost"),
    ("type", "type"),
    ("name", "name"),
    ("upstream", "upstream"),
    ("state", "state"),
    ("backlog", "backlog"),
    ("rate/s", "rate"),
    ("forwarded", "forwarded"),
    ("id", "id"),
    ("error", "error"),
];

const MEMBER_COLUMNS: [(&str, &str); 8] = [
    ("member", "name"),
    ("state", "incoming.state"),
    ("links", "incoming.links"),
    ("in/s", "incoming.rate"),
    ("backlog in", "incoming.backlog"),
    ("out/s", "outgoing.rate"),
    ("backlog out", "outgoing.backlog"),
    ("error", "incoming.error"),
];

pub(super) fn federation(broker: &Broker, args: &FederationArgs) -> Result<(), ManageError> {
    let vhost = args.vhost.as_deref();
    let parameter = |name: &str| {
        format!(
            "/api/parameters/federation-upstream/{}/{}",
            segment(vhost.unwrap_or("/")),
            segment(name)
        )
    };
    match args.command.as_ref().unwrap_or(&FederationCommand::Status { only_down: false }) {
        FederationCommand::Status { only_down } => status(broker, vhost, *only_down),
        FederationCommand::Set { name, definition } => {
            broker.old_put(&parameter(name), &body(definition)?).map(drop)
        }
        FederationCommand::Delete { name } => broker.delete(&parameter(name)),
        FederationCommand::Restart { name } => restart(broker, vhost, name),
        FederationCommand::Resume { name } => resume(broker, vhost, name.as_deref()),
    }
}

fn rows(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn in_path(object: &Value, field: &str) -> String {
    segment(object[field].as_str().unwrap_or_default())
}

fn describe(upstream: &Value) -> String {
    format!("upstream '{}' in virtual host '{}'", cell(&upstream["name"]), cell(&upstream["vhost"]))
}

/// Rounds the rate of a link or a summary for a table.
fn round_rate(object: &mut Value) {
    object["rate"] = object["rate"].as_f64().map(|rate| rate.round() as u64).into();
}

fn upstreams(broker: &Broker, vhost: Option<&str>) -> Result<Vec<Value>, ManageError> {
    let mut upstreams = rows(&broker.old_get("/api/mesh")?["upstreams"]).to_vec();
    upstreams.retain(|upstream| vhost.is_none_or(|vhost| upstream["vhost"] == vhost));
    Ok(upstreams)
}

fn status(broker: &Broker, vhost: Option<&str>, only_down: bool) -> Result<(), ManageError> {
    let state = if only_down { "/state/down" } else { "" };
    let mut links = broker.old_get(&(list_path("/api/federation-links", vhost) + state))?;
    links.as_array_mut().into_iter().flatten().filter(|_| !broker.json).for_each(round_rate);
    broker.old_show(&links, &LINK_COLUMNS);
    if !broker.json {
        for upstream in upstreams(broker, vhost)?.iter().filter(|one| one["paused"] == true) {
            say(&format!("{} is paused; run `isthmus federation resume`", describe(upstream)));
        }
    }
    Ok(())
}

fn restart(broker: &Broker, vhost: Option<&str>, name: &str) -> Result<(), ManageError> {
    let links = broker.old_get(&list_path("/api/federation-links", vhost))?;
    let is_named = |link: &&Value| link["id"] == name || link["upstream"] == name;
    let links: Vec<&Value> = rows(&links).iter().filter(is_named).collect();
    if links.is_empty() {
        let text =
            format!("no link has the ID or the upstream '{name}'; see `isthmus federation status`");
        return Err(ManageError::Usage(text));
    }
    for link in &links {
        let [vhost, id, node] = ["vhost", "id", "node"].map(|field| in_path(link, field));
        broker.delete(&format!("/api/federation-links/vhost/{vhost}/{id}/{node}/restart"))?;
    }
    say(&match links.len() {
        count if broker.json => json!({ "restarted": count }).to_string(),
        1 => "restarted 1 link".to_owned(),
        count => format!("restarted {count} links"),
    });
    Ok(())
}

/// An upstream that cannot be resumed does not hold up the others.
fn resume(broker: &Broker, vhost: Option<&str>, name: Option<&str>) -> Result<(), ManageError> {
    let mut upstreams = upstreams(broker, vhost)?;
    upstreams.retain(|upstream| name.is_none_or(|name| upstream["name"] == name));
    if let Some(name) = name.filter(|_| upstreams.is_empty()) {
        return Err(ManageError::Usage(format!("there is no upstream '{name}'")));
    }
    let (mut resumed, mut errors) = (Vec::new(), Vec::new());
    for upstream in upstreams.iter().filter(|upstream| upstream["paused"] == true) {
        let [vhost, name] = ["vhost", "name"].map(|field| in_path(upstream, field));
        match broker
            .old_post(&format!("/api/federation-upstreams/{vhost}/{name}/resume"), &json!({}))
        {
            Ok(_) => resumed.push(upstream),
            Err(error) => errors.push(format!("{}: {error}", describe(upstream))),
        }
    }
    if broker.json {
        let names = resumed.iter().map(|one| json!({ "vhost": one["vhost"], "name": one["name"] }));
        say(&json!({ "resumed": names.collect::<Value>() }).to_string());
    } else if resumed.is_empty() && errors.is_empty() {
        say("no upstream is paused");
    } else {
        resumed.iter().for_each(|upstream| say(&format!("resumed {}", describe(upstream))));
    }
    if errors.is_empty() { Ok(()) } else { Err(ManageError::Usage(errors.join("\n"))) }
}

pub(super) fn mesh(broker: &Broker, args: &MeshArgs) -> Result<(), ManageError> {
    let (None | Some(MeshCommand::Status)) = args.command;
    let mut mesh = broker.old_get("/api/mesh")?;
    if broker.json {
        say(&format!("{mesh:#}"));
        return Ok(());
    }
    if mesh["enabled"] != true {
        say("this broker is not in a mesh; see [mesh] in the configuration");
        return Ok(());
    }
    let lines = [
        ("member", "name"),
        ("vhosts", "vhosts"),
        ("queues", "queues"),
        ("exchanges", "exchanges"),
    ];
    for (label, field) in lines {
        say(&format!("{label:12} {}", cell(&mesh[field])));
    }
    say("");
    for member in mesh["members"].as_array_mut().into_iter().flatten() {
        ["incoming", "outgoing"].into_iter().for_each(|side| round_rate(&mut member[side]));
    }
    broker.old_show(&mesh["members"], &MEMBER_COLUMNS);
    for removed in rows(&mesh["downstreams"]).iter().filter(|one| one["mesh"] == true) {
        let [name, vhost] = ["name", "vhost"].map(|field| cell(&removed[field]));
        say(&format!(
            "'{name}' is not a member; if it was removed, delete its queues 'mesh: … -> {name}' in \
             virtual host '{vhost}'"
        ));
    }
    Ok(())
}
