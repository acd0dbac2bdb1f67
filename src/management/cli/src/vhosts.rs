//! `isthmus vhosts` and `isthmus cluster-name`.

use clap::{Args, Subcommand};
use isthmus_api::cluster::{ClusterName, SetClusterName};
use isthmus_api::common::Object;
use isthmus_api::users::TagList;
use isthmus_api::vhosts::{PutVhost, Vhost};

use super::table::{cell, table};
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;

#[derive(Debug, Args)]
pub struct VhostsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<VhostsCommand>,
}

#[derive(Debug, Subcommand)]
enum VhostsCommand {
    /// Create a virtual host, or change its properties; its creator gets full permissions
    #[command(visible_alias = "add", alias = "declare")]
    Create {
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
    },
    /// Delete a virtual host with all its queues, messages, exchanges and permissions
    Delete {
        /// The name
        name: String,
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
    /// The new name
    name: Option<String>,
}

pub(super) fn run(broker: &Broker, args: &VhostsArgs) -> Result<(), ManageError> {
    let path = |name: &str| format!("/api/vhosts/{}", segment(name));
    match &args.command {
        None => {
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
        Some(VhostsCommand::Create { name, description, tags, default_queue_type }) => {
            let body = PutVhost {
                description: description.clone(),
                tags: tags.clone().map(TagList::Text),
                default_queue_type: default_queue_type.clone(),
                protected_from_deletion: None,
            };
            broker.put(&path(name), &body)?;
            say(&format!("virtual host {name} declared"));
        }
        Some(VhostsCommand::Delete { name }) => {
            broker.delete(&path(name))?;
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
    if let Some(name) = &args.name {
        broker.put("/api/cluster-name", &SetClusterName { name: name.as_str().into() })?;
    }
    let cluster = broker.get::<ClusterName>("/api/cluster-name")?;
    say(&if broker.json { format!("{:#}", cluster.json) } else { cell(&cluster.name) });
    Ok(())
}
