//! `isthmus permissions`

use std::io;
use std::path::Path;

use clap::{Args, Subcommand};
use isthmus_api::users::{Permission, SetPermission};

use super::table::table;
use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;
use crate::conditions::{IF_EXISTS, with_query};

#[derive(Debug, Args)]
pub struct PermissionsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to all for lists, and to "/" otherwise
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<PermissionsCommand>,
}

#[derive(Debug, Subcommand)]
enum PermissionsCommand {
    /// List permissions; this is the default
    List,
    /// Show a user's permissions in a virtual host
    Show {
        /// The user
        user: String,
    },
    /// Create or replace a user's permissions in a virtual host, as MQTT topic filters or as regular expressions
    /// for queue and exchange names. Omitted permissions are denied
    Create {
        /// The user
        user: String,
        /// What the user may declare and delete
        #[arg(long, value_name = "REGEX", default_value = "")]
        configure: String,
        /// What the user may publish to
        #[arg(long, value_name = "REGEX", default_value = "")]
        write: String,
        /// What the user may consume from
        #[arg(long, value_name = "REGEX", default_value = "")]
        read: String,
        #[command(flatten)]
        filters: Filters,
    },
    /// Update a user's permissions in a virtual host. Omitted permissions are kept
    Update {
        /// The user
        user: String,
        /// What the user may declare and delete
        #[arg(long, value_name = "REGEX")]
        configure: Option<String>,
        /// What the user may publish to
        #[arg(long, value_name = "REGEX")]
        write: Option<String>,
        /// What the user may consume from
        #[arg(long, value_name = "REGEX")]
        read: Option<String>,
        #[command(flatten)]
        filters: Filters,
    },
    /// Revoke all of a user's permissions in a virtual host
    Delete {
        /// The user
        user: String,
    },
}

#[derive(Debug, Args)]
struct Filters {
    /// MQTT topics that the user may publish to, e.g. 'devices/{username}/#'. Can contain +, #, {username} and
    /// {client_id}, and can be repeated; '' means none
    #[arg(long, value_name = "FILTER")]
    publish: Option<Vec<String>>,
    /// MQTT topics that the user may subscribe to, in the same form
    #[arg(long, value_name = "FILTER")]
    subscribe: Option<Vec<String>>,
}

pub(super) fn permission(vhost: &str, user: &str) -> String {
    format!("/api/permissions/{}/{}", segment(vhost), segment(user))
}

/// Stores `body`, with its lists replaced by those that `filters` has.
fn set_permission(
    broker: &Broker,
    path: &str,
    mut body: SetPermission,
    filters: &Filters,
) -> Result<(), ManageError> {
    for (list, given) in
        [(&mut body.publish, &filters.publish), (&mut body.subscribe, &filters.subscribe)]
    {
        if let Some(given) = given {
            *list = Some(given.iter().filter(|filter| !filter.is_empty()).cloned().collect());
        }
    }
    if body.publish.iter().chain(&body.subscribe).any(|list| !list.is_empty()) {
        // RabbitMQ would ignore the filters, and replace the permissions with the rest.
        broker.require_isthmus()?;
    }
    broker.put(path, &body)
}

pub(super) fn permissions(broker: &Broker, args: &PermissionsArgs) -> Result<(), ManageError> {
    let vhost = args.vhost.as_deref().unwrap_or("/");
    match &args.command {
        None | Some(PermissionsCommand::List) => {
            let within = args.vhost.as_ref().map(|vhost| format!("/vhosts/{}", segment(vhost)));
            let path = format!("/api{}/permissions", within.unwrap_or_default());
            let list = broker.get::<Vec<Permission>>(&path)?;
            let text = table!(list, |permission| {
                "user" => permission.user,
                "vhost" => permission.vhost,
                "configure" => permission.configure,
                "write" => permission.write,
                "read" => permission.read,
                "publish" => permission.publish,
                "subscribe" => permission.subscribe,
            });
            broker.show(&list, &text);
        }
        Some(PermissionsCommand::Create { user, configure, write, read, filters }) => {
            let [configure, write, read] = [configure, write, read].map(String::clone);
            let body = SetPermission { configure, write, read, ..SetPermission::default() };
            set_permission(broker, &permission(vhost, user), body, filters)?;
            say(&format!("permissions of {user} in {vhost} set"));
        }
        Some(PermissionsCommand::Show { user }) => broker.describe(&permission(vhost, user))?,
        Some(PermissionsCommand::Update {
            configure: None,
            write: None,
            read: None,
            filters: Filters { publish: None, subscribe: None },
            ..
        }) => {
            return Err(ManageError::NoChange("permissions"));
        }
        Some(PermissionsCommand::Update { user, configure, write, read, filters }) => {
            let before = broker.get::<Permission>(&permission(vhost, user))?.body;
            let body = SetPermission {
                configure: configure.clone().unwrap_or(before.configure),
                write: write.clone().unwrap_or(before.write),
                read: read.clone().unwrap_or(before.read),
                publish: Some(before.publish),
                subscribe: Some(before.subscribe),
                topic_exchange: before.topic_exchange,
            };
            let path = with_query(&permission(vhost, user), [IF_EXISTS]);
            set_permission(broker, &path, body, filters)?;
            say(&format!("permissions of {user} in {vhost} updated"));
        }
        Some(PermissionsCommand::Delete { user }) => {
            broker.delete(&permission(vhost, user))?;
            say(&format!("permissions of {user} in {vhost} cleared"));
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
    use crate::objects::list_path;

    #[test]
    fn paths_name_any_object() {
        assert_eq!(permission("/", "a/b"), "/api/permissions/%2F/a%2Fb");
        assert_eq!(list_path("/api/queues", Some("a b")), "/api/queues/a%20b");
    }
}
