//! `isthmus federation` and `isthmus mesh`

use clap::{Args, Subcommand};
use isthmus_api::common::Object;
use isthmus_api::diagnostics::redact_text;
use isthmus_api::federation::{FederationLinkDetails, FederationUpstream, MeshOverview};
use isthmus_api::field;
use isthmus_api::policies::SetParameter;
use serde_json::{Value, json};

use super::bridges::body;
use super::objects::list_path;
use super::table::{cell, properties, table};
use super::{Broker, ManageError, Target, say};
use crate::api_client::{Reply, segment};
use crate::confirm::Confirm;

#[derive(Debug, Args)]
pub struct FederationArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to "/" for show, create, update and delete, and to all otherwise
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<FederationCommand>,
}

#[derive(Debug, Args)]
struct Definition {
    /// The upstream
    name: String,
    /// JSON, such as {"uri": "amqps://user:password@host"}; with - it is read from standard
    /// input, which keeps passwords off the command line
    definition: String,
}

#[derive(Debug, Subcommand)]
enum FederationCommand {
    /// List federation links with their state, backlog and error; this is the default
    Status {
        /// Only the links that are down
        #[arg(long)]
        only_down: bool,
    },
    /// List upstreams
    List,
    /// Show an upstream; only --json has its complete URIs, with their credentials
    Show {
        /// The upstream
        name: String,
    },
    /// Create an upstream. Its links run with your permissions
    Create(Definition),
    /// Replace the definition of an existing upstream
    Update(Definition),
    /// Delete an upstream and its links
    Delete {
        /// The upstream
        name: String,
        #[command(flatten)]
        confirm: Confirm,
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
        FederationCommand::List => list(broker, vhost),
        FederationCommand::Show { name } => show(broker, &parameter(name)),
        FederationCommand::Create(given) | FederationCommand::Update(given) => {
            let Definition { name, definition } = given;
            let is_update = matches!(args.command, Some(FederationCommand::Update(_)));
            broker.store(is_update, &parameter(name), &body(definition)?, "federation")
        }
        FederationCommand::Delete { name, confirm } => {
            confirm
                .ask(broker, &format!("Delete upstream '{name}' with the backlog of its links"))?;
            broker.delete(&parameter(name))
        }
        FederationCommand::Restart { name } => restart(broker, vhost, name),
        FederationCommand::Resume { name } => resume(broker, vhost, name.as_deref()),
    }
}

fn describe(upstream: &FederationUpstream) -> String {
    format!("upstream '{}' in virtual host '{}'", cell(&upstream.name), cell(&upstream.vhost))
}

fn upstreams(broker: &Broker, vhost: Option<&str>) -> Result<Vec<FederationUpstream>, ManageError> {
    let mut upstreams = broker.get::<MeshOverview>("/api/mesh")?.body.upstreams;
    upstreams.retain(|upstream| vhost.is_none_or(|vhost| upstream.vhost == vhost));
    Ok(upstreams)
}

fn list(broker: &Broker, vhost: Option<&str>) -> Result<(), ManageError> {
    let all = upstreams(broker, vhost)?;
    let text = table!(all, |upstream| {
        "vhost" => upstream.vhost,
        "name" => upstream.name,
        "paused" => upstream.paused,
        "uris" => upstream.uris,
    });
    broker.show(&Reply { json: json!(all), body: all }, &text);
    Ok(())
}

fn show(broker: &Broker, path: &str) -> Result<(), ManageError> {
    let upstream = broker.get::<Value>(path)?;
    let mut keys = upstream.json[field!(SetParameter, value)].clone();
    if let Some(uris) = keys.get_mut("uri") {
        let redact = |uri: &Value| Value::from(redact_text(uri.as_str().unwrap_or_default()));
        *uris =
            uris.as_array().map_or_else(|| redact(uris), |all| all.iter().map(redact).collect());
    }
    broker.show(&upstream, &properties(&keys));
    Ok(())
}

fn status(broker: &Broker, vhost: Option<&str>, only_down: bool) -> Result<(), ManageError> {
    let state = if only_down { "/state/down" } else { "" };
    let path = list_path("/api/federation-links", vhost) + state;
    let links = broker.get::<Vec<FederationLinkDetails>>(&path)?;
    let text = table!(links, |FederationLinkDetails { link, .. }| {
        "vhost" => link.vhost,
        "type" => link.kind,
        "name" => link.name,
        "upstream" => link.upstream,
        "state" => link.state,
        "backlog" => link.backlog,
        "rate/s" => link.rate.round() as u64,
        "forwarded" => link.forwarded,
        "id" => link.id,
        "error" => link.error,
    });
    broker.show(&links, &text);
    if !broker.json {
        for upstream in upstreams(broker, vhost)?.iter().filter(|one| one.paused) {
            say(&format!("{} is paused; run `isthmus federation resume`", describe(upstream)));
        }
    }
    Ok(())
}

fn restart(broker: &Broker, vhost: Option<&str>, name: &str) -> Result<(), ManageError> {
    let path = list_path("/api/federation-links", vhost);
    let mut links = broker.get::<Vec<FederationLinkDetails>>(&path)?.body;
    links.retain(|FederationLinkDetails { link, .. }| link.id == name || *link.upstream == *name);
    if links.is_empty() {
        let text =
            format!("no link has the ID or the upstream '{name}'; see `isthmus federation status`");
        return Err(ManageError::Usage(text));
    }
    for FederationLinkDetails { link, node, .. } in &links {
        let [vhost, id, node] = [&*link.vhost, &link.id, node].map(segment);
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
    upstreams.retain(|upstream| name.is_none_or(|name| upstream.name == name));
    if let Some(name) = name.filter(|_| upstreams.is_empty()) {
        return Err(ManageError::Usage(format!(
            "there is no upstream '{name}'; see `isthmus federation list`"
        )));
    }
    let (mut resumed, mut errors) = (Vec::new(), Vec::new());
    for upstream in upstreams.iter().filter(|upstream| upstream.paused) {
        let (vhost, name) = (segment(&upstream.vhost), segment(&upstream.name));
        match broker
            .post(&format!("/api/federation-upstreams/{vhost}/{name}/resume"), &Object::new())
        {
            Ok(()) => resumed.push(upstream),
            Err(error) => errors.push(format!("{}: {error}", describe(upstream))),
        }
    }
    if broker.json {
        let names = resumed.iter().map(|one| json!({ "vhost": one.vhost, "name": one.name }));
        say(&json!({ "resumed": names.collect::<Vec<_>>() }).to_string());
    } else if resumed.is_empty() && errors.is_empty() {
        say("no upstream is paused");
    } else {
        resumed.iter().for_each(|upstream| say(&format!("resumed {}", describe(upstream))));
    }
    if errors.is_empty() { Ok(()) } else { Err(ManageError::Usage(errors.join("\n"))) }
}

pub(super) fn mesh(broker: &Broker, args: &MeshArgs) -> Result<(), ManageError> {
    let (None | Some(MeshCommand::Status)) = args.command;
    let mesh = broker.get::<MeshOverview>("/api/mesh")?;
    if broker.json {
        say(&format!("{:#}", mesh.json));
        return Ok(());
    }
    if !mesh.enabled {
        say("this broker is not in a mesh; see [mesh] in the configuration");
        return Ok(());
    }
    let line = |label: &str, text: String| say(&format!("{label:12} {text}"));
    line("member", cell(&mesh.name));
    line("vhosts", cell(&mesh.vhosts));
    line("queues", cell(&mesh.queues));
    line("exchanges", cell(&mesh.exchanges));
    say("");
    let members = table!(mesh.members, |member| {
        "member" => member.name,
        "state" => member.incoming.state,
        "links" => member.incoming.links,
        "in/s" => member.incoming.rate.round() as u64,
        "backlog in" => member.incoming.backlog,
        "out/s" => member.outgoing.rate.round() as u64,
        "backlog out" => member.outgoing.backlog,
        "error" => member.incoming.error,
    });
    say(members.trim_end());
    for removed in mesh.downstreams.iter().filter(|one| one.mesh) {
        let (name, vhost) = (cell(&removed.name), cell(&removed.vhost));
        say(&format!(
            "'{name}' is not a member; if it was removed, delete its queues 'mesh: … -> {name}' in \
             virtual host '{vhost}'"
        ));
    }
    Ok(())
}
