//! `isthmus vhosts` and `isthmus cluster-name`.

use clap::{Args, Subcommand};
use isthmus_api::cluster::{ClusterName, SetClusterName};
use isthmus_api::common::Object;
use isthmus_api::trash::TrashKind;
use isthmus_api::users::TagList;
use isthmus_api::users::User;
use isthmus_api::vhosts::{PutVhost, Vhost};

use super::table::{cell, table};
use super::{Broker, ManageError, Target, say};
use crate::GUEST;
use crate::api_client::segment;
use crate::confirm::counted;
use crate::trash::Deletion;

#[derive(Debug, Args)]
pub struct VhostsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<VhostsCommand>,
}

#[derive(Debug, Args)]
struct Properties {
    /// The name
    name: String,
    /// A description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Tags, separated by commas
    #[arg(long, value_name = "TAGS")]
    tags: Option<String>,
    /// The type of queues that are declared without one
    #[arg(long, value_name = "TYPE", value_parser = ["classic", "quorum", "stream"])]
    default_queue_type: Option<String>,
}

#[derive(Debug, Subcommand)]
enum VhostsCommand {
    /// List virtual hosts; this is the default
    List,
    /// Show a virtual host
    Show {
        /// The name
        name: String,
    },
    /// Create a virtual host, or change its properties; its creator gets full permissions
    Create(Properties),
    /// Update the properties of a virtual host
    Update(Properties),
    /// Delete a virtual host with all its queues, messages, exchanges and permissions
    Delete {
        /// The name
        name: String,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// Enable deletion protection
    Protect {
        /// The name
        name: String,
    },
    /// Disable deletion protection
    Unprotect {
        /// The name
        name: String,
    },
}

#[derive(Debug, Args)]
pub struct ClusterNameArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<ClusterNameCommand>,
}

#[derive(Debug, Subcommand)]
enum ClusterNameCommand {
    /// Show the cluster name; this is the default
    #[command(alias = "list")]
    Show,
    /// Rename the cluster
    Update {
        /// The new name
        name: String,
    },
}

pub(super) fn run(broker: &Broker, args: &VhostsArgs) -> Result<(), ManageError> {
    let path = |name: &str| format!("/api/vhosts/{}", segment(name));
    match &args.command {
        None | Some(VhostsCommand::List) => {
            let list = broker.get::<Vec<Vhost>>("/api/vhosts")?;
            let text = table!(list, |vhost| {
                "name" => vhost.definition.name,
                "ready" => vhost.messages_ready,
                "unacked" => vhost.messages_unacknowledged,
                "default queue type" => vhost.definition.default_queue_type,
                "protected" => vhost.definition.protected_from_deletion,
                "tags" => vhost.definition.tags,
                "description" => vhost.definition.description,
            });
            broker.show(&list, &text);
        }
        Some(VhostsCommand::Show { name }) => broker.describe(&path(name))?,
        Some(VhostsCommand::Create(given) | VhostsCommand::Update(given)) => {
            let Properties { name, description, tags, default_queue_type } = given;
            let is_update = matches!(args.command, Some(VhostsCommand::Update(_)));
            if is_update {
                broker.require(&path(name))?;
            }
            let body = PutVhost {
                description: description.clone(),
                tags: tags.clone().map(TagList::Text),
                default_queue_type: default_queue_type.clone(),
                protected_from_deletion: None,
            };
            if is_update { broker.update(&path(name), &body) } else { put(broker, name, &body) }?;
            say(&format!("virtual host {name} {}", if is_update { "updated" } else { "declared" }));
        }
        Some(VhostsCommand::Delete { name, deletion }) => {
            let count = broker.get::<Vhost>(&path(name))?.messages;
            let messages = counted(count, "message");
            deletion.run(
                broker,
                (TrashKind::Vhost, None, name),
                &messages,
                (&path(name), Some(count)),
            )?;
            say(&format!("virtual host {name} deleted"));
        }
        Some(VhostsCommand::Protect { name }) => {
            broker.post(&format!("{}/deletion/protection", path(name)), &Object::new())?;
            say(&format!("virtual host {name} protected from deletion"));
        }
        Some(VhostsCommand::Unprotect { name }) => {
            broker.delete(&format!("{}/deletion/protection", path(name)))?;
            say(&format!("virtual host {name} is no longer protected"));
        }
    }
    Ok(())
}

pub(super) fn cluster_name(broker: &Broker, args: &ClusterNameArgs) -> Result<(), ManageError> {
    if let Some(ClusterNameCommand::Update { name }) = &args.command {
        broker.put("/api/cluster-name", &SetClusterName { name: name.as_str().into() })?;
    }
    let cluster = broker.get::<ClusterName>("/api/cluster-name")?;
    say(&if broker.json { format!("{:#}", cluster.json) } else { cell(&cluster.name) });
    Ok(())
}

/// Creates or updates a virtual host. Without a login, guest counts as its creator and gets all
/// permissions, because scripts then connect as guest.
pub(super) fn put(broker: &Broker, name: &str, body: &PutVhost) -> Result<(), ManageError> {
    let path = format!("/api/vhosts/{}", segment(name));
    let is_guests = broker.api.is_local()
        && broker.require(&path).is_err()
        && (broker.get::<User>(&format!("/api/users/{GUEST}")))
            .is_ok_and(|guest| guest.tags.iter().any(|tag| tag == "administrator"));
    broker.put(&path, body)?;
    if is_guests {
        let all = serde_json::json!({ "configure": ".*", "write": ".*", "read": ".*" });
        broker.put(&format!("/api/permissions/{}/{GUEST}", segment(name)), &all)?;
    }
    Ok(())
}
