//! `isthmus devices`

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use isthmus_api::blocks::{Block, BlockResult, BlockedBy, SetBlock};
use isthmus_api::sessions::SetSessionOwner;
use isthmus_model::block::{BlockKind, BlockTarget};

use super::{Broker, ManageError, Target, complain, say};
use crate::api_client::{ApiError, segment};
use crate::objects::relative_time;
use crate::table::{printable, table};
use crate::units;

#[derive(Debug, Args)]
pub struct DevicesArgs {
    #[command(flatten)]
    pub(super) target: Target,
    #[command(subcommand)]
    command: Option<DevicesCommand>,
}

#[derive(Debug, Subcommand)]
enum DevicesCommand {
    /// List the blocks; this is the default
    List,
    /// Close the matching connections and deny further logins
    Block {
        #[command(flatten)]
        clients: Clients,
        /// End the block after this time, such as 1h
        #[arg(long = "for", value_name = "DURATION", value_parser = units::duration)]
        duration: Option<Duration>,
    },
    /// Remove a block
    Unblock {
        #[command(flatten)]
        clients: Clients,
    },
    /// Give an offline MQTT client's persistent session to another user
    TransferSession {
        /// Its client ID
        client_id: String,
        /// The new owner: a user, or a device as TEMPLATE/NAME
        #[arg(long, value_name = "USER")]
        to: String,
        /// Its virtual host
        #[arg(long, value_name = "NAME", default_value = "/")]
        vhost: String,
    },
}

// `--user` is the operator's login.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Clients {
    /// The name in a client certificate, or TEMPLATE/NAME for that of one template only
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// An MQTT or JMS client ID
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// A user, a device as TEMPLATE/NAME, or a template with all its devices
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    /// An IP address or a CIDR range
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<String>,
}

impl Clients {
    fn target(&self) -> Result<BlockTarget, ManageError> {
        let (kind, name) = match self {
            Clients { client_id: Some(id), .. } => (BlockKind::ClientId, id.as_str()),
            Clients { username: Some(user), .. } => (BlockKind::User, user.as_str()),
            Clients { ip: Some(address), .. } => (BlockKind::Address, address.as_str()),
            Clients { name, .. } => (BlockKind::Certificate, name.as_deref().unwrap_or_default()),
        };
        BlockTarget::new(kind, name).map_err(ManageError::Usage)
    }
}

const BLOCKS: &str = "/api/blocks";

fn path(target: &BlockTarget) -> String {
    format!("{BLOCKS}/{}/{}", words(target.kind).0, segment(&target.name))
}

/// A kind's name in the API, and its noun.
fn words(kind: BlockKind) -> (&'static str, &'static str) {
    match kind {
        BlockKind::Certificate => ("certificate", "device"),
        BlockKind::ClientId => ("client_id", "client ID"),
        BlockKind::User => ("user", "user"),
        BlockKind::Address => ("address", "address"),
    }
}

pub(super) fn run(broker: &Broker, args: &DevicesArgs) -> Result<(), ManageError> {
    match args.command.as_ref().unwrap_or(&DevicesCommand::List) {
        DevicesCommand::List => list(broker),
        DevicesCommand::Block { clients, duration } => block(broker, &clients.target()?, *duration),
        DevicesCommand::Unblock { clients } => {
            let target = clients.target()?;
            let (noun, name) = (words(target.kind).1, &target.name);
            broker.delete(&path(&target)).map_err(|error| match error {
                ManageError::Api(ApiError::Refused { status: 404, .. }) => ManageError::Usage(
                    format!("{noun} '{name}' is not blocked; see `isthmus devices list`"),
                ),
                other => other,
            })?;
            say(&format!("{noun} {name} unblocked"));
            Ok(())
        }
        DevicesCommand::TransferSession { client_id, to, vhost } => {
            let path = format!("/api/sessions/{}/{}/owner", segment(vhost), segment(client_id));
            broker.put(&path, &SetSessionOwner { user: to.clone() })?;
            say(&format!("session {client_id} transferred to {to}"));
            Ok(())
        }
    }
}

fn block(broker: &Broker, target: &BlockTarget, time: Option<Duration>) -> Result<(), ManageError> {
    let (noun, name) = (words(target.kind).1, &target.name);
    let is_certificate = target.kind == BlockKind::Certificate;
    let duration_ms = time.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    let result = broker.put_for::<BlockResult>(&path(target), &SetBlock { duration_ms })?;
    let BlockResult { block, connections_closed, connections, warning } = &result.body;
    if let Some(warning) = warning {
        if is_certificate && *connections_closed == 0 {
            return Err(ManageError::Usage(format!(
                "only certificates named '{name}' are blocked now: {warning} (see --username and \
                 --client-id)"
            )));
        }
        complain(&format_args!("warning: {warning}"));
    }
    let closed = match connections_closed {
        0 if is_certificate => "no open connection has a certificate of that name".to_owned(),
        0 => "no open connection matched".to_owned(),
        count => {
            let rows = table!(connections, |connection| {
                "address" => connection.peer_host,
                "protocol" => connection.protocol,
                "user" => connection.user,
                "client" => connection.client_id,
            });
            let noun = if *count == 1 { "connection" } else { "connections" };
            let more = if *count > connections.len() { ", including" } else { "" };
            format!("closed {count} {noun}{more}:\n{rows}")
        }
    };
    broker.show(&result, &format!("{noun} {name} blocked{}\n{closed}", expires(block.expires_at)));
    Ok(())
}

fn expires(at_ms: Option<u64>) -> String {
    at_ms.map(|at| format!(" (expires {})", relative_time(at))).unwrap_or_default()
}

/// Prints each block as the arguments of `unblock`.
fn list(broker: &Broker) -> Result<(), ManageError> {
    let all = broker.get::<Vec<Block>>(BLOCKS)?;
    let blocks = all.iter().map(|Block { kind, name, expires_at }| {
        let option = match kind {
            BlockedBy::Certificate => "",
            BlockedBy::ClientId => "--client-id ",
            BlockedBy::User => "--username ",
            BlockedBy::Address => "--ip ",
        };
        (format!("{option}{name}"), *expires_at)
    });
    if broker.json {
        say(&serde_json::Value::from_iter(blocks.map(|(arguments, _)| arguments)).to_string());
    } else {
        for (arguments, expires_at) in blocks {
            say(&format!("{}{}", printable(&arguments), expires(expires_at)));
        }
    }
    Ok(())
}
