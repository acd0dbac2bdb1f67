//! Commands that change users and permissions.

use std::io::{self, IsTerminal};

use clap::Subcommand;
use isthmus_api::users::{PutUser, SetUserTags, User};
use serde_json::{Value, json};

use super::failure::{Code, Failure, found};
use super::{Context, non_empty, path};
use crate::api_client::{ApiClient, ApiError, password_from_stdin, password_from_terminal};
use crate::{complain, say};

#[derive(Subcommand)]
#[command(rename_all = "snake_case")]
pub(super) enum Command {
    /// Create a user; an omitted password is read from standard input
    AddUser {
        #[arg(value_parser = non_empty)]
        user: String,
        password: Option<String>,
        /// The password is one of RabbitMQ's SHA-256 hashes
        #[arg(long = "pre-hashed-password")]
        is_hashed: bool,
    },
    /// Delete a user
    DeleteUser { user: String },
    /// Change a user's password
    ChangePassword { user: String, password: Option<String> },
    /// Remove a user's password
    ClearPassword { user: String },
    /// Check a user's password
    AuthenticateUser { user: String, password: Option<String> },
    /// Evaluate the one expression with which Puppet checks a password
    Eval { expression: String },
    /// Replace a user's tags
    SetUserTags { user: String, tags: Vec<String> },
    /// Set a user's permissions in a virtual host
    SetPermissions { user: String, configure: String, write: String, read: String },
    /// Set a user's permissions in all virtual hosts
    SetPermissionsGlobally { user: String, configure: String, write: String, read: String },
    /// Remove a user's permissions in a virtual host
    ClearPermissions {
        #[arg(value_parser = non_empty)]
        user: String,
    },
    /// Set a user's topic permissions on an exchange
    SetTopicPermissions { user: String, exchange: String, write: String, read: String },
    /// Remove a user's topic permissions
    ClearTopicPermissions {
        #[arg(value_parser = non_empty)]
        user: String,
        #[arg(value_parser = non_empty)]
        exchange: Option<String>,
    },
}

pub(super) fn run(cx: &Context, command: Command) -> Result<(), Failure> {
    let Context { broker, output, vhost, .. } = cx;
    let whose = |user: &str| format!("for user \"{user}\" in vhost \"{vhost}\"");
    match command {
        Command::AddUser { user, password, is_hashed } => {
            output.banner(&format!("Adding user \"{user}\""));
            let body = with_password(given_or_read(password)?, is_hashed, Vec::new());
            if found(broker.get::<User>(&path("users", &[&user])))?.is_some() {
                return Err(Code::Software.with(format!("User \"{user}\" already exists")));
            }
            broker.put(&path("users", &[&user]), &body)?;
            output.info("Done. Grant permissions with 'rabbitmqctl set_permissions'.");
        }
        Command::DeleteUser { user } => {
            output.banner(&format!("Deleting user \"{user}\""));
            found(broker.delete(&path("users", &[&user])))?;
        }
        Command::ChangePassword { user, password } => {
            output.banner(&format!("Changing password for user \"{user}\""));
            let body = with_password(given_or_read(password)?, false, existing(cx, &user)?.tags);
            broker.update(&path("users", &[&user]), &body)?;
        }
        Command::ClearPassword { user } => {
            output.banner(&format!("Clearing password for user \"{user}\""));
            let body = with_password(String::new(), false, existing(cx, &user)?.tags);
            broker.update(&path("users", &[&user]), &body)?;
        }
        Command::AuthenticateUser { user, password } => {
            output.banner(&format!("Authenticating user \"{user}\""));
            if !is_password_of(cx, &user, &given_or_read(password)?)? {
                return Err(Code::Data.with(format!("failed to authenticate user \"{user}\"")));
            }
            output.passed("Success");
            return Ok(());
        }
        Command::Eval { expression } => return eval(cx, &expression),
        Command::SetUserTags { user, tags } => {
            output.banner(&format!("Setting tags for user \"{user}\" to [{}]", tags.join(", ")));
            existing(cx, &user)?;
            broker.put(&path("users", &[&user, "tags"]), &SetUserTags { tags })?;
        }
        Command::SetPermissions { user, configure, write, read } => {
            output.banner(&format!("Setting permissions {}", whose(&user)));
            existing(cx, &user)?;
            let body = json!({ "configure": configure, "write": write, "read": read });
            broker.put(&path("permissions", &[vhost, &user]), &body)?;
        }
        Command::SetPermissionsGlobally { user, configure, write, read } => {
            output.banner(&format!("Setting permissions for user \"{user}\" in all virtual hosts"));
            existing(cx, &user)?;
            let body = json!({ "configure": configure, "write": write, "read": read });
            let vhosts = broker.get::<Vec<Value>>("/api/vhosts")?;
            for vhost in vhosts.iter().filter_map(|vhost| vhost["name"].as_str()) {
                broker.put(&path("permissions", &[vhost, &user]), &body)?;
            }
        }
        Command::ClearPermissions { user } => {
            output.banner(&format!("Clearing permissions {}", whose(&user)));
            clear(cx, &path("permissions", &[vhost, &user]))?;
        }
        Command::SetTopicPermissions { user, exchange, write, read } => {
            output.banner(&format!("Setting topic permissions on \"{exchange}\" {}", whose(&user)));
            existing(cx, &user)?;
            let body = json!({ "exchange": exchange, "write": write, "read": read });
            broker.put(&path("topic-permissions", &[vhost, &user]), &body)?;
        }
        Command::ClearTopicPermissions { user, exchange } => {
            let on = exchange.as_ref().map(|name| format!("on \"{name}\" ")).unwrap_or_default();
            output.banner(&format!("Clearing topic permissions {on}{}", whose(&user)));
            let mut names = vec![vhost.as_str(), user.as_str()];
            names.extend(exchange.as_deref());
            clear(cx, &path("topic-permissions", &names))?;
        }
    }
    output.changed(&cx.node);
    Ok(())
}

/// RabbitMQ succeeds if there is nothing to clear, but a mistyped name must not go unnoticed.
fn clear(cx: &Context, path: &str) -> Result<(), Failure> {
    if found(cx.broker.delete(path))?.is_none() {
        complain(&"warning: nothing was cleared; check the user and the virtual host");
    }
    Ok(())
}

fn existing(cx: &Context, name: &str) -> Result<User, Failure> {
    let user = found(cx.broker.get::<User>(&path("users", &[name])))?.map(|reply| reply.body);
    user.ok_or_else(|| Code::NoUser.with(format!("User \"{name}\" does not exist")))
}

/// An empty password disables logins with a password.
fn with_password(password: String, is_hashed: bool, tags: Vec<String>) -> PutUser {
    let user = PutUser { tags: Some(tags), ..PutUser::default() };
    match is_hashed || password.is_empty() {
        true => PutUser { password_hash: Some(password), ..user },
        false => PutUser { password: Some(password), ..user },
    }
}

fn given_or_read(password: Option<String>) -> Result<String, Failure> {
    let read = match password {
        Some(password) => return Ok(password),
        None if io::stdin().is_terminal() => password_from_terminal("Password").ok(),
        None => match password_from_stdin() {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Err(Code::Data.with(format!("standard input: {error}")));
            }
            read => read.ok(),
        },
    };
    read.filter(|password| !password.is_empty())
        .ok_or_else(|| Code::Data.with("give the password as an argument or on standard input"))
}

/// Puppet inserts the user and the password into a fixed text, and escapes only quotes.
fn eval(cx: &Context, expression: &str) -> Result<(), Failure> {
    let arguments = expression
        .strip_prefix("rabbit_access_control:check_user_pass_login(list_to_binary(\"")
        .and_then(|rest| rest.strip_suffix("\"))."))
        .and_then(|rest| rest.split_once("\"), list_to_binary(\""));
    let (user, password) = arguments.ok_or_else(|| {
        Code::Usage.with("Isthmus does not run Erlang: eval supports only Puppet's password check")
    })?;
    say(&match is_password_of(cx, user, &password.replace("\\\"", "\""))? {
        true => format!("{{ok,{{user,<<\"{user}\">>}}}}"),
        false => format!(
            "{{refused,<<\"{user}\">>,\"user '~ts' - invalid credentials\",[<<\"{user}\">>]}}"
        ),
    });
    Ok(())
}

fn is_password_of(cx: &Context, user: &str, password: &str) -> Result<bool, Failure> {
    if user.contains(':') {
        return Err(Code::Usage.with("HTTP cannot authenticate a user name with a colon"));
    }
    let api = ApiClient::new(&cx.url, cx.address.tls_files(), user, password)?;
    match api.ask("login", "GET", "/api/whoami", None) {
        Ok(_) => Ok(true),
        // Tags are checked after the password.
        Err(ApiError::Refused { reason, .. }) if reason.starts_with("Not a management user") => {
            Ok(true)
        }
        Err(ApiError::Refused { status: 401, .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
