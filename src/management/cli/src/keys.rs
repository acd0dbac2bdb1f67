//! Access keys of users, and the key ring of the broker.

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::objects::uptime;
use super::table::cell;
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
    /// Create an access key and print its id and secret. The secret is shown only once
    Add {
        /// The key's owner; defaults to the current user
        #[arg(value_name = "NAME")]
        owner: Option<String>,
        /// Import an existing key with this id; its secret is read from --secret-file
        #[arg(long, value_name = "ID", requires = "secret_file")]
        id: Option<String>,
        /// A file containing the imported key's secret; must be readable only by its owner
        #[arg(long, value_name = "FILE", requires = "id")]
        secret_file: Option<PathBuf>,
    },
    /// Disable an access key until it is enabled again
    Disable {
        /// The access key id
        id: String,
    },
    /// Enable a disabled access key
    Enable {
        /// The access key id
        id: String,
    },
    /// Revoke an access key permanently
    Revoke {
        /// The access key id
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
    /// Rotate the key ring. Data encrypted with the previous key can still be read
    Rotate {
        /// Discard a key ring that the broker cannot decrypt. This revokes all access keys
        #[arg(long)]
        discard: bool,
    },
}

/// How long ago a time in milliseconds since 1970 was.
pub(super) fn ago(at: &Value) -> Value {
    let Some(at) = at.as_u64() else { return Value::Null };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    format!("{} ago", uptime(now.saturating_sub(at / 1000))).into()
}

/// A list with times as people say them, unless it is printed as JSON.
fn with_ages(broker: &Broker, mut list: Value) -> Value {
    let rows = list.as_array_mut().map_or(&mut [][..], Vec::as_mut_slice);
    for row in rows.iter_mut().filter(|_| !broker.json) {
        for field in ["created_at", "last_used_at"] {
            row[field] = ago(&row[field]);
        }
    }
    list
}

pub(super) fn access_keys(broker: &Broker, args: &AccessKeysArgs) -> Result<(), ManageError> {
    let path = |id: &str| format!("/api/access-keys/{}", segment(id));
    match &args.command {
        None => {
            let list = with_ages(broker, broker.old_get("/api/access-keys")?);
            let columns = [
                ("user", "user"),
                ("id", "id"),
                ("active", "active"),
                ("usable", "usable"),
                ("created", "created_at"),
                ("last used", "last_used_at"),
            ];
            broker.old_show(&list, &columns);
        }
        Some(AccessKeysCommand::Add { owner, id, secret_file }) => {
            let secret = secret_file.as_ref().map(password_from_file).transpose()?;
            let body = json!({ "user": owner, "id": id, "secret": secret });
            let made = broker.old_post("/api/access-keys", &body)?;
            if broker.json {
                say(&format!("{made:#}"));
            } else {
                // As AWS' tools read them from the environment.
                say(&format!("AWS_ACCESS_KEY_ID={}", cell(&made["id"])));
                say(&format!("AWS_SECRET_ACCESS_KEY={}", cell(&made["secret"])));
            }
        }
        Some(AccessKeysCommand::Disable { id }) => {
            broker.old_put(&path(id), &json!({ "active": false }))?;
            say(&format!("access key {id} disabled"));
        }
        Some(AccessKeysCommand::Enable { id }) => {
            broker.old_put(&path(id), &json!({ "active": true }))?;
            say(&format!("access key {id} enabled"));
        }
        Some(AccessKeysCommand::Revoke { id }) => {
            broker.delete(&path(id))?;
            say(&format!("access key {id} revoked"));
        }
    }
    Ok(())
}

pub(super) fn keys(broker: &Broker, args: &KeysArgs) -> Result<(), ManageError> {
    match &args.command {
        None => {
            let ring = broker.old_get("/api/keys")?;
            if broker.json {
                say(&format!("{ring:#}"));
                return Ok(());
            }
            say(&format!("the key ring is {}", cell(&ring["state"])));
            if let Some(reason) = ring["reason"].as_str() {
                say(reason);
            }
            let list = with_ages(broker, ring["keys"].clone());
            broker.old_show(&list, &[("key", "number"), ("created", "created_at")]);
        }
        Some(KeysCommand::Rotate { discard }) => {
            broker.old_post("/api/keys/rotate", &json!({ "discard": discard }))?;
            say("key ring rotated");
        }
    }
    Ok(())
}
