//! Access keys of users, and the key ring of the broker.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use isthmus_api::users::{
    AccessKey, CreateAccessKey, CreatedAccessKey, KeyRingStatus, RotateKeyRing, UpdateAccessKey,
};
use isthmus_model::now_ms;

use super::objects::uptime;
use super::table::{cell, table};
use super::{Broker, ManageError, Target, say};
use crate::api_client::{password_from_file, segment};

#[derive(Debug, Args)]
pub struct AccessKeysArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<AccessKeysCommand>,
}

#[derive(Debug, Subcommand)]
enum AccessKeysCommand {
    /// List access keys; this is the default
    List,
    /// Show an access key, without its secret
    Show {
        /// The access key ID
        id: String,
    },
    /// Create an access key and print its ID and secret. The secret is shown only once
    Create {
        /// The key's owner; defaults to the current user, or to guest without a login
        #[arg(value_name = "NAME")]
        owner: Option<String>,
        /// Import an existing key with this ID; its secret is read from --secret-file
        #[arg(long, value_name = "ID", requires = "secret_file")]
        id: Option<String>,
        /// A file containing the imported key's secret; must not be world-readable
        #[arg(long, value_name = "FILE", requires = "id")]
        secret_file: Option<PathBuf>,
    },
    /// Disable an access key until it is enabled again
    Disable {
        /// The access key ID
        id: String,
    },
    /// Enable a disabled access key
    Enable {
        /// The access key ID
        id: String,
    },
    /// Delete an access key permanently
    Delete {
        /// The access key ID
        id: String,
    },
}

#[derive(Debug, Args)]
pub struct KeysArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<KeysCommand>,
}

#[derive(Debug, Subcommand)]
enum KeysCommand {
    /// List the keys of the key ring; this is the default
    List,
    /// Rotate the key ring. Data encrypted with the previous key can still be read
    Rotate {
        /// Discard a key ring that the broker cannot decrypt. This revokes all access keys
        #[arg(long)]
        discard: bool,
    },
}

/// How long ago a time in milliseconds since 1970 was.
pub(super) fn time_ago(at_ms: impl TryInto<u64>) -> Option<String> {
    let at_ms: u64 = at_ms.try_into().ok()?;
    let now = now_ms() / 1000;
    Some(format!("{} ago", uptime(now.saturating_sub(at_ms / 1000))))
}

pub(super) fn access_keys(broker: &Broker, args: &AccessKeysArgs) -> Result<(), ManageError> {
    let path = |id: &str| format!("/api/access-keys/{}", segment(id));
    match &args.command {
        None | Some(AccessKeysCommand::List) => {
            let list = broker.get::<Vec<AccessKey>>("/api/access-keys")?;
            let text = table!(list, |key| {
                "user" => key.user,
                "id" => key.id,
                "active" => key.active,
                "usable" => key.usable,
                "created" => key.created_at.and_then(time_ago),
                "last used" => key.last_used_at.and_then(time_ago),
            });
            broker.show(&list, &text);
        }
        Some(AccessKeysCommand::Show { id }) => broker.describe(&path(id))?,
        Some(AccessKeysCommand::Create { owner, id, secret_file }) => {
            let secret = secret_file.as_ref().map(password_from_file).transpose()?;
            // The local administrator cannot log in, so it has no keys.
            let user =
                owner.clone().or_else(|| broker.api.is_local().then(|| crate::GUEST.to_owned()));
            let body = CreateAccessKey { user, id: id.clone(), secret };
            let key = broker.post_for::<CreatedAccessKey>("/api/access-keys", &body)?;
            if broker.json {
                say(&format!("{:#}", key.json));
            } else {
                // As AWS' tools read them from the environment.
                say(&format!("AWS_ACCESS_KEY_ID={}", cell(&key.id)));
                say(&format!("AWS_SECRET_ACCESS_KEY={}", cell(&key.secret)));
            }
        }
        Some(AccessKeysCommand::Disable { id }) => {
            broker.put(&path(id), &UpdateAccessKey { active: false })?;
            say(&format!("access key {id} disabled"));
        }
        Some(AccessKeysCommand::Enable { id }) => {
            broker.put(&path(id), &UpdateAccessKey { active: true })?;
            say(&format!("access key {id} enabled"));
        }
        Some(AccessKeysCommand::Delete { id }) => {
            broker.delete(&path(id))?;
            say(&format!("access key {id} revoked"));
        }
    }
    Ok(())
}

pub(super) fn keys(broker: &Broker, args: &KeysArgs) -> Result<(), ManageError> {
    match &args.command {
        None | Some(KeysCommand::List) => {
            let ring = broker.get::<KeyRingStatus>("/api/keys")?;
            let mut lines = vec![format!("the key ring is {}", cell(&ring.state))];
            lines.extend(ring.reason.clone());
            lines.push(table!(ring.keys, |key| {
                "key" => key.number,
                "created" => time_ago(key.created_at),
            }));
            broker.show(&ring, &lines.join("\n"));
        }
        Some(KeysCommand::Rotate { discard }) => {
            broker.post("/api/keys/rotate", &RotateKeyRing { discard: *discard })?;
            say("key ring rotated");
        }
    }
    Ok(())
}
