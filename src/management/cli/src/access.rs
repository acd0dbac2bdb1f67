//! Permissions and policies.

use std::io;
use std::path::Path;

use clap::{Args, Subcommand, ValueEnum};
use isthmus_api::policies::{Policy, PutPolicy};
use isthmus_api::users::{Permission, SetPermission};

use super::objects::{arguments, list_path};
use super::table::table;
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;

#[derive(Debug, Args)]
pub struct PermissionsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<PermissionsCommand>,
}

#[derive(Debug, Subcommand)]
enum PermissionsCommand {
    /// Set a user's permissions in a virtual host, as regular expressions for queue and exchange
    /// names. Omitted permissions are denied
    Set {
        /// The user
        user: String,
        /// The virtual host
        #[arg(long, value_name = "NAME", default_value = "/")]
        vhost: String,
        /// What the user may declare and delete
        #[arg(long, value_name = "REGEX", default_value = "")]
        configure: String,
        /// What the user may publish to
        #[arg(long, value_name = "REGEX", default_value = "")]
        write: String,
        /// What the user may consume from
        #[arg(long, value_name = "REGEX", default_value = "")]
        read: String,
    },
    /// Revoke all of a user's permissions in a virtual host
    Clear {
        /// The user
        user: String,
        /// The virtual host
        #[arg(long, value_name = "NAME", default_value = "/")]
        vhost: String,
    },
}

#[derive(Debug, Args)]
pub struct PoliciesArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to all for lists, and to "/" otherwise
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<PoliciesCommand>,
}

/// What a policy applies to.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum AppliesTo {
    /// Queues and exchanges
    All,
    /// Queues
    Queues,
    /// Classic queues
    #[value(name = "classic_queues")]
    ClassicQueues,
    /// Quorum queues
    #[value(name = "quorum_queues")]
    QuorumQueues,
    /// Streams
    Streams,
    /// Exchanges
    Exchanges,
    /// Topics, for forward-to
    Topics,
}

#[derive(Debug, Subcommand)]
enum PoliciesCommand {
    /// Set a policy
    Set {
        /// The policy name
        name: String,
        /// A regular expression for the names that it applies to
        pattern: String,
        /// The policy definition, e.g. max-length=1000
        #[arg(value_name = "KEY=VALUE", required = true)]
        definition: Vec<String>,
        /// What it applies to
        #[arg(long, value_enum, default_value = "queues")]
        apply_to: AppliesTo,
        /// If several policies match, the one with the highest priority applies
        #[arg(long, value_name = "NUMBER", default_value_t = 0, allow_negative_numbers = true)]
        priority: i32,
    },
    /// Delete a policy
    Delete {
        /// The policy name
        name: String,
    },
}

pub(super) fn permission(vhost: &str, user: &str) -> String {
    format!("/api/permissions/{}/{}", segment(vhost), segment(user))
}

pub(super) fn permissions(broker: &Broker, args: &PermissionsArgs) -> Result<(), ManageError> {
    match &args.command {
        None => {
            let list = broker.get::<Vec<Permission>>("/api/permissions")?;
            let text = table!(list, |permission| {
                "user" => permission.user,
                "vhost" => permission.vhost,
                "configure" => permission.configure,
                "write" => permission.write,
                "read" => permission.read,
            });
            broker.show(&list, &text);
        }
        Some(PermissionsCommand::Set { user, vhost, configure, write, read }) => {
            let [configure, write, read] = [configure, write, read].map(String::clone);
            let body = SetPermission { configure, write, read };
            broker.put(&permission(vhost, user), &body)?;
            say(&format!("permissions of {user} in {vhost} set"));
        }
        Some(PermissionsCommand::Clear { user, vhost }) => {
            broker.delete(&permission(vhost, user))?;
            say(&format!("permissions of {user} in {vhost} cleared"));
        }
    }
    Ok(())
}

pub(super) fn policies(broker: &Broker, args: &PoliciesArgs) -> Result<(), ManageError> {
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let path = |name: &str| format!("/api/policies/{vhost}/{}", segment(name));
    match &args.command {
        None => {
            let list =
                broker.get::<Vec<Policy>>(&list_path("/api/policies", args.vhost.as_deref()))?;
            let text = table!(list, |policy| {
                "vhost" => policy.vhost,
                "name" => policy.name,
                "pattern" => policy.pattern,
                "applies to" => policy.apply_to,
                "priority" => policy.priority,
                "definition" => policy.definition,
            });
            broker.show(&list, &text);
        }
        Some(PoliciesCommand::Set { name, pattern, definition, apply_to, priority }) => {
            let apply_to = match apply_to {
                AppliesTo::All => "all",
                AppliesTo::Queues => "queues",
                AppliesTo::ClassicQueues => "classic_queues",
                AppliesTo::QuorumQueues => "quorum_queues",
                AppliesTo::Streams => "streams",
                AppliesTo::Exchanges => "exchanges",
                AppliesTo::Topics => "topics",
            };
            let body = PutPolicy {
                pattern: pattern.clone(),
                definition: arguments(definition)?,
                apply_to: Some(apply_to.to_owned()),
                priority: i64::from(*priority),
            };
            broker.put(&path(name), &body)?;
            say(&format!("policy {name} set"));
        }
        Some(PoliciesCommand::Delete { name }) => {
            broker.delete(&path(name))?;
            say(&format!("policy {name} deleted"));
        }
    }
    Ok(())
}

pub(super) fn failed(path: &Path, what: &io::Error) -> ManageError {
    ManageError::File { path: path.display().to_string(), what: what.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_name_any_object() {
        assert_eq!(permission("/", "a/b"), "/api/permissions/%2F/a%2Fb");
        assert_eq!(list_path("/api/queues", Some("a b")), "/api/queues/a%20b");
    }
}
