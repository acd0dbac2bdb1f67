//! IAM policies of users, and roles.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use isthmus_api::iam::{IamRole, IamUser, PutIamRole, PutIamUser};
use serde_json::{Value, json};

use super::table::table;
use super::{Broker, ManageError, Target, say};
use crate::api_client::{Reply, segment};
use crate::units::seconds_in;

#[derive(Debug, Args)]
pub struct IamArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: IamCommand,
}

#[derive(Debug, Subcommand)]
enum IamCommand {
    /// Manage the policies and tags of users
    Users {
        #[command(subcommand)]
        command: Option<UsersCommand>,
    },
    /// Manage roles and their policies
    Roles {
        #[command(subcommand)]
        command: Option<RolesCommand>,
    },
}

#[derive(Debug, Subcommand)]
enum UsersCommand {
    /// List the users that policies apply to; this is the default
    List,
    /// Show a user's policies and tags
    Show(User),
    /// Update the tags of a user who has policies
    Update {
        #[command(flatten)]
        user: User,
        #[command(flatten)]
        tags: TagChanges,
    },
    /// Create or replace a policy of a user, who may then do only what policies allow
    CreatePolicy(Document<User>),
    /// Delete a policy of a user. The user stays restricted, even without any policy
    DeletePolicy(Policy<User>),
    /// Delete all policies of a user, so that only the broker's permissions apply
    Unrestrict(User),
}

#[derive(Debug, Subcommand)]
enum RolesCommand {
    /// List roles; this is the default
    List {
        /// Only those in this virtual host
        #[arg(long, value_name = "NAME")]
        vhost: Option<String>,
    },
    /// Show a role with its policies and tags
    Show(Role),
    /// Create a role
    Create(NewRole),
    /// Update a role. Omitted options are kept
    Update {
        #[command(flatten)]
        role: Role,
        /// A JSON file with the trust policy
        file: Option<PathBuf>,
        /// The user whose permissions limit the role
        #[arg(long, value_name = "USER")]
        acts_as: Option<String>,
        /// The maximum session duration
        #[arg(long, value_name = "DURATION", value_parser = crate::units::seconds)]
        max_session_duration: Option<u64>,
        #[command(flatten)]
        tags: TagChanges,
    },
    /// Delete a role, and end its sessions
    Delete(Role),
    /// Create or replace a policy of a role
    CreatePolicy(Document<Role>),
    /// Delete a policy of a role
    DeletePolicy(Policy<Role>),
}

#[derive(Debug, Args)]
struct User {
    /// The user
    name: String,
}

#[derive(Debug, Args)]
struct Role {
    /// The role
    name: String,
    /// The role's virtual host
    #[arg(long, value_name = "NAME", default_value = "/")]
    vhost: String,
}

#[derive(Debug, Args)]
struct NewRole {
    #[command(flatten)]
    role: Role,
    /// A JSON file with the trust policy, which says who may assume the role
    file: PathBuf,
    /// The user whose permissions limit the role; defaults to the user who assumes it
    #[arg(long, value_name = "USER")]
    acts_as: Option<String>,
    /// The maximum session duration
    #[arg(long, value_name = "DURATION", default_value = "3600s")]
    #[arg(value_parser = seconds_in::<i64>(0..=u32::MAX.into()))]
    max_session_duration: i64,
}

#[derive(Debug, Args)]
struct Policy<O: Owner> {
    #[command(flatten)]
    owner: O,
    /// The policy's name
    policy: String,
}

#[derive(Debug, Args)]
struct Document<O: Owner> {
    #[command(flatten)]
    of: Policy<O>,
    /// A JSON file with the policy
    file: PathBuf,
}

#[derive(Debug, Args)]
struct TagChanges {
    /// Set a tag, which conditions see as aws:PrincipalTag/KEY; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = tag)]
    tag: Vec<(String, String)>,
    /// Remove a tag; can be repeated
    #[arg(long, value_name = "KEY")]
    untag: Vec<String>,
}

impl TagChanges {
    fn apply(&self, tags: &mut BTreeMap<String, String>) {
        tags.retain(|key, _| !self.untag.contains(key));
        tags.extend(self.tag.iter().cloned());
    }
}

const USERS: &str = "/api/iam/users";
const ROLES: &str = "/api/iam/roles";

/// A user or a role.
trait Owner: Args {
    fn path(&self) -> String;
}

impl Owner for User {
    fn path(&self) -> String {
        format!("{USERS}/{}", segment(&self.name))
    }
}

impl Owner for Role {
    fn path(&self) -> String {
        format!("{ROLES}/{}/{}", segment(&self.vhost), segment(&self.name))
    }
}

fn tag(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write it like team=billing")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// A policy as text, so that the broker's errors name lines of the file.
fn read(file: &Path) -> Result<Value, ManageError> {
    isthmus_text::read_text(file).map(Value::String).map_err(|error| ManageError::File {
        path: file.display().to_string(),
        what: error.to_string(),
    })
}

pub(super) fn run(broker: &Broker, args: &IamArgs) -> Result<(), ManageError> {
    match &args.command {
        IamCommand::Users { command } => {
            users(broker, command.as_ref().unwrap_or(&UsersCommand::List))
        }
        IamCommand::Roles { command } => {
            roles(broker, command.as_ref().unwrap_or(&RolesCommand::List { vhost: None }))
        }
    }
}

fn users(broker: &Broker, command: &UsersCommand) -> Result<(), ManageError> {
    match command {
        UsersCommand::List => {
            let list = broker.get::<Vec<IamUser>>(USERS)?;
            let text = table!(list, |user| {
                "name" => user.name,
                "vhost" => user.vhost,
                "policies" => user.policies.keys().collect::<Vec<_>>(),
            });
            broker.show(&list, &text);
            Ok(())
        }
        UsersCommand::Show(user) => broker.describe(&user.path()),
        UsersCommand::Update { user, tags } => {
            update_user(broker, user, |user| tags.apply(&mut user.tags))
        }
        UsersCommand::CreatePolicy(document) => put_policy(broker, document),
        UsersCommand::DeletePolicy(policy) => delete_policy(broker, policy),
        UsersCommand::Unrestrict(user) => unrestrict(broker, user),
    }
}

fn roles(broker: &Broker, command: &RolesCommand) -> Result<(), ManageError> {
    match command {
        RolesCommand::List { vhost } => {
            let mut list = broker.get_rows::<IamRole>(ROLES)?;
            list.retain(|role| vhost.as_ref().is_none_or(|vhost| role.vhost == *vhost));
            let text = table!(list, |role| {
                "name" => role.name,
                "vhost" => role.vhost,
                "policies" => role.policies.keys().collect::<Vec<_>>(),
                "acts as" => role.user,
            });
            broker.show(&Reply { json: json!(list), body: list }, &text);
            Ok(())
        }
        RolesCommand::Show(role) => broker.describe(&role.path()),
        RolesCommand::Create(role) => create_role(broker, role),
        RolesCommand::Update { role, file, acts_as, max_session_duration, tags } => {
            let trust_policy = file.as_deref().map(read).transpose()?;
            update_role(broker, role, |role| {
                if let Some(policy) = trust_policy {
                    role.trust_policy = policy;
                }
                role.user = acts_as.clone().or(role.user.take());
                role.max_session_duration =
                    max_session_duration.map(u64::cast_signed).or(role.max_session_duration);
                tags.apply(&mut role.tags);
            })?;
            say(&format!("role {} updated", role.name));
            Ok(())
        }
        RolesCommand::Delete(role) => delete_role(broker, role),
        RolesCommand::CreatePolicy(document) => put_policy(broker, document),
        RolesCommand::DeletePolicy(policy) => delete_policy(broker, policy),
    }
}

fn put_policy(broker: &Broker, document: &Document<impl Owner>) -> Result<(), ManageError> {
    let Document { of: Policy { owner, policy }, file } = document;
    broker.put(&format!("{}/policies/{}", owner.path(), segment(policy)), &read(file)?)?;
    say(&format!("policy {policy} set"));
    Ok(())
}

fn delete_policy(
    broker: &Broker,
    Policy { owner, policy }: &Policy<impl Owner>,
) -> Result<(), ManageError> {
    broker.delete(&format!("{}/policies/{}", owner.path(), segment(policy)))?;
    say(&format!("policy {policy} deleted"));
    Ok(())
}

fn update_user(
    broker: &Broker,
    user: &User,
    change: impl FnOnce(&mut PutIamUser),
) -> Result<(), ManageError> {
    let IamUser { policies, vhost, tags, .. } = broker.get(&user.path())?.body;
    let mut body = PutIamUser { policies, vhost, tags };
    change(&mut body);
    broker.update(&user.path(), &body)?;
    say("tags set");
    Ok(())
}

fn unrestrict(broker: &Broker, user: &User) -> Result<(), ManageError> {
    broker.delete(&user.path())?;
    say(&format!("{} has no policies; the broker's permissions apply", user.name));
    Ok(())
}

fn create_role(broker: &Broker, new: &NewRole) -> Result<(), ManageError> {
    let NewRole { role, file, acts_as, max_session_duration } = new;
    let mut all = broker.get::<Vec<IamRole>>(ROLES)?.body.into_iter();
    let before = all.find(|each| each.name == role.name && each.vhost == role.vhost);
    let (policies, tags) = before.map(|role| (role.policies, role.tags)).unwrap_or_default();
    let body = PutIamRole {
        trust_policy: read(file)?,
        policies,
        user: acts_as.clone(),
        max_session_duration: Some(*max_session_duration),
        tags,
    };
    broker.create(&role.path(), &body, "iam roles")?;
    say(&format!("role {} set", role.name));
    Ok(())
}

fn update_role(
    broker: &Broker,
    role: &Role,
    change: impl FnOnce(&mut PutIamRole),
) -> Result<(), ManageError> {
    let IamRole { trust_policy, policies, user, max_session_duration, tags, .. } =
        broker.get(&role.path())?.body;
    let mut body = PutIamRole { trust_policy, policies, user, max_session_duration, tags };
    change(&mut body);
    broker.update(&role.path(), &body)
}

fn delete_role(broker: &Broker, role: &Role) -> Result<(), ManageError> {
    broker.delete(&role.path())?;
    say(&format!("role {} deleted", role.name));
    Ok(())
}
