//! Users, permissions and policies.

use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;

use super::objects::{arguments, list_path};
use super::user_import::{ImportArgs, import};
use super::{Broker, ManageError, Target, say};
use crate::api_client::{password_from_file, password_from_terminal, segment};

/// The variable that can have the password of a user who is added.
const NEW_PASSWORD_VARIABLE: &str = "ISTHMUS_NEW_PASSWORD";

#[derive(Debug, Args)]
pub(crate) struct UsersArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<UsersCommand>,
}

#[derive(Debug, Subcommand)]
enum UsersCommand {
    /// Add users, or change their password and tags. The password is read from ISTHMUS_NEW_PASSWORD
    /// or --new-password-file, or prompted for
    Add {
        /// The user names
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        /// A file with additional names, one per line
        #[arg(long = "names", value_name = "FILE")]
        file: Option<PathBuf>,
        /// Tags like administrator or monitoring, separated by commas
        #[arg(long, value_name = "TAGS", default_value = "")]
        tags: String,
        /// Create the users without a password, for certificate logins and anonymous clients
        #[arg(long, visible_alias = "no-password")]
        certificate: bool,
        /// A file containing the password; must be readable only by its owner
        #[arg(long, value_name = "FILE", conflicts_with = "certificate")]
        new_password_file: Option<PathBuf>,
        /// Grant the users full permissions in this virtual host
        #[arg(long, value_name = "NAME")]
        full_access: Option<String>,
    },
    /// Import users from a password file of Mosquitto, Artemis or ActiveMQ
    Import(ImportArgs),
    /// Delete a user and close its connections
    Delete {
        /// The user name
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct PermissionsArgs {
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
pub(crate) struct PoliciesArgs {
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

pub(super) fn users(broker: &Broker, args: &UsersArgs) -> Result<(), ManageError> {
    match &args.command {
        None => {
            let list = broker.get("/api/users")?;
            let columns =
                [("name", "name"), ("tags", "tags"), ("this machine only", "loopback_only")];
            broker.show(&list, &columns);
        }
        Some(UsersCommand::Add {
            names,
            file,
            tags,
            certificate,
            new_password_file,
            full_access,
        }) => {
            let mut names = names.clone();
            if let Some(file) = file {
                let text = std::fs::read_to_string(file).map_err(|error| failed(file, &error))?;
                names.extend(
                    text.lines().map(str::trim).filter(|l| !l.is_empty()).map(str::to_owned),
                );
            }
            if names.is_empty() {
                return Err(ManageError::Usage("specify at least one user".to_owned()));
            }
            let body = match certificate {
                true => json!({ "password_hash": "", "tags": tags }),
                false => json!({ "password": new_password(new_password_file)?, "tags": tags }),
            };
            for name in &names {
                broker.put(&format!("/api/users/{}", segment(name)), &body)?;
                if let Some(vhost) = full_access {
                    let all = json!({ "configure": ".*", "write": ".*", "read": ".*" });
                    broker.put(&permission(vhost, name), &all)?;
                }
            }
            say(&match &names[..] {
                [name] => format!("user {name} added"),
                names => format!("{} users added", names.len()),
            });
        }
        Some(UsersCommand::Import(args)) => import(broker, args)?,
        Some(UsersCommand::Delete { name }) => {
            broker.delete(&format!("/api/users/{}", segment(name)))?;
            say(&format!("user {name} deleted"));
        }
    }
    Ok(())
}

fn new_password(file: &Option<PathBuf>) -> Result<String, ManageError> {
    if let Some(file) = file {
        return Ok(password_from_file(file)?);
    }
    if let Ok(password) = std::env::var(NEW_PASSWORD_VARIABLE) {
        return Ok(password);
    }
    password_from_terminal("New password").map_err(|error| {
        ManageError::Usage(format!(
            "no password: set {NEW_PASSWORD_VARIABLE} or --new-password-file, or use --certificate \
             ({error})"
        ))
    })
}

fn permission(vhost: &str, user: &str) -> String {
    format!("/api/permissions/{}/{}", segment(vhost), segment(user))
}

pub(super) fn permissions(broker: &Broker, args: &PermissionsArgs) -> Result<(), ManageError> {
    match &args.command {
        None => {
            let list = broker.get("/api/permissions")?;
            broker.show(
                &list,
                &[
                    ("user", "user"),
                    ("vhost", "vhost"),
                    ("configure", "configure"),
                    ("write", "write"),
                    ("read", "read"),
                ],
            );
        }
        Some(PermissionsCommand::Set { user, vhost, configure, write, read }) => {
            let body = json!({ "configure": configure, "write": write, "read": read });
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
            let list = broker.get(&list_path("/api/policies", args.vhost.as_deref()))?;
            broker.show(
                &list,
                &[
                    ("vhost", "vhost"),
                    ("name", "name"),
                    ("pattern", "pattern"),
                    ("applies to", "apply-to"),
                    ("priority", "priority"),
                    ("definition", "definition"),
                ],
            );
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
            let body = json!({
                "pattern": pattern,
                "definition": arguments(definition)?,
                "apply-to": apply_to,
                "priority": priority,
            });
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
