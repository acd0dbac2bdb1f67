//! IAM policies of users, and roles.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use isthmus_api::iam::{IamRole, IamUser, PutIamRole, PutIamUser};
use serde_json::Value;

use super::table::table;
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;

#[derive(Debug, Args)]
pub struct IamArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: IamCommand,
}

#[derive(Debug, Subcommand)]
enum IamCommand {
    /// List the users that policies apply to; with --json, the documents too
    Users,
    /// List roles; with --json, the documents too
    Roles,
    /// Add or replace a policy of a user, who may then do only what policies allow
    PutUserPolicy {
        /// The user
        name: String,
        #[command(flatten)]
        document: Document,
    },
    /// Delete a policy of a user. The user stays restricted, also without any policy
    DeleteUserPolicy {
        /// The user
        name: String,
        /// The policy's name
        policy: String,
    },
    /// Delete all policies of a user, so that only the broker's permissions apply
    ClearUser {
        /// The user
        name: String,
    },
    /// Replace the tags of a user who has policies; conditions see them as aws:PrincipalTag/NAME
    SetUserTags {
        /// The user
        name: String,
        #[command(flatten)]
        tags: Tags,
    },
    /// Replace the tags of a role
    SetRoleTags {
        #[command(flatten)]
        role: Role,
        #[command(flatten)]
        tags: Tags,
    },
    /// Create or change a role. It keeps its policies and tags
    PutRole {
        #[command(flatten)]
        role: Role,
        /// A JSON file with the trust policy, which says who may assume the role
        file: PathBuf,
        /// The user whose permissions limit the role; defaults to the user who assumes it
        #[arg(long, value_name = "USER")]
        acts_as: Option<String>,
        /// The maximum session duration
        #[arg(long, value_name = "SECONDS", default_value_t = 3600)]
        max_session_duration: u32,
    },
    /// Delete a role, and end its sessions
    DeleteRole(Role),
    /// Add or replace a policy of a role
    PutRolePolicy {
        #[command(flatten)]
        role: Role,
        #[command(flatten)]
        document: Document,
    },
    /// Delete a policy of a role
    DeleteRolePolicy {
        #[command(flatten)]
        role: Role,
        /// The policy's name
        policy: String,
    },
}

#[derive(Debug, Args)]
struct Role {
    /// The role
    name: String,
    /// The role's virtual host
    #[arg(long, default_value = "/")]
    vhost: String,
}

#[derive(Debug, Args)]
struct Document {
    /// The policy's name
    policy: String,
    /// A JSON file with the policy
    file: PathBuf,
}

#[derive(Debug, Args)]
struct Tags {
    /// The new tags; none removes all
    #[arg(value_name = "NAME=VALUE", value_parser = tag)]
    pairs: Vec<(String, String)>,
}

fn tag(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write it like team=billing")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// A policy as text, so that the broker's errors name lines of the file.
fn read(file: &Path) -> Result<Value, ManageError> {
    std::fs::read_to_string(file).map(Value::String).map_err(|error| ManageError::File {
        path: file.display().to_string(),
        what: error.to_string(),
    })
}

fn put_policy(broker: &Broker, owner: &str, document: &Document) -> Result<(), ManageError> {
    let Document { policy, file } = document;
    broker.put(&format!("{owner}/policies/{}", segment(policy)), &read(file)?)?;
    say(&format!("policy {policy} set"));
    Ok(())
}

fn delete_policy(broker: &Broker, owner: &str, policy: &str) -> Result<(), ManageError> {
    broker.delete(&format!("{owner}/policies/{}", segment(policy)))?;
    say(&format!("policy {policy} deleted"));
    Ok(())
}

pub(super) fn run(broker: &Broker, args: &IamArgs) -> Result<(), ManageError> {
    const USERS: &str = "/api/iam/users";
    const ROLES: &str = "/api/iam/roles";
    let of_user = |name: &str| format!("{USERS}/{}", segment(name));
    let of_role = |role: &Role| format!("{ROLES}/{}/{}", segment(&role.vhost), segment(&role.name));
    match &args.command {
        IamCommand::Users => {
            let list = broker.get::<Vec<IamUser>>(USERS)?;
            let text = table!(list, |user| {
                "name" => user.name,
                "vhost" => user.vhost,
                "policies" => user.policies.keys().collect::<Vec<_>>(),
            });
            broker.show(&list, &text);
        }
        IamCommand::Roles => {
            let list = broker.get::<Vec<IamRole>>(ROLES)?;
            let text = table!(list, |role| {
                "name" => role.name,
                "vhost" => role.vhost,
                "policies" => role.policies.keys().collect::<Vec<_>>(),
                "acts as" => role.user,
            });
            broker.show(&list, &text);
        }
        IamCommand::PutUserPolicy { name, document } => {
            put_policy(broker, &of_user(name), document)?
        }
        IamCommand::PutRolePolicy { role, document } => {
            put_policy(broker, &of_role(role), document)?
        }
        IamCommand::DeleteUserPolicy { name, policy } => {
            delete_policy(broker, &of_user(name), policy)?
        }
        IamCommand::DeleteRolePolicy { role, policy } => {
            delete_policy(broker, &of_role(role), policy)?
        }
        IamCommand::SetUserTags { name, tags } => {
            let IamUser { policies, vhost, .. } = broker.get(&of_user(name))?.body;
            let tags = tags.pairs.iter().cloned().collect();
            let body = PutIamUser { policies, vhost, tags };
            broker.put(&of_user(name), &body)?;
            say("tags set");
        }
        IamCommand::SetRoleTags { role, tags } => {
            let IamRole { trust_policy, policies, user, max_session_duration, .. } =
                broker.get(&of_role(role))?.body;
            let tags = tags.pairs.iter().cloned().collect();
            let body = PutIamRole { trust_policy, policies, user, max_session_duration, tags };
            broker.put(&of_role(role), &body)?;
            say("tags set");
        }
        IamCommand::ClearUser { name } => {
            broker.delete(&of_user(name))?;
            say(&format!("{name} has no policies; the broker's permissions apply"));
        }
        IamCommand::DeleteRole(role) => {
            broker.delete(&of_role(role))?;
            say(&format!("role {} deleted", role.name));
        }
        IamCommand::PutRole { role, file, acts_as, max_session_duration } => {
            let mut all = broker.get::<Vec<IamRole>>(ROLES)?.body.into_iter();
            let before = all.find(|each| each.name == role.name && each.vhost == role.vhost);
            let (policies, tags) =
                before.map(|role| (role.policies, role.tags)).unwrap_or_default();
            let body = PutIamRole {
                trust_policy: read(file)?,
                policies,
                user: acts_as.clone(),
                max_session_duration: Some(i64::from(*max_session_duration)),
                tags,
            };
            broker.put(&of_role(role), &body)?;
            say(&format!("role {} set", role.name));
        }
    }
    Ok(())
}
