//! Amazon Data Firehose. A delivery stream is a named reader of a stream, with a destination.
//!
//! - **What is stored**: a `definition` is a setting, and the `catalog` has it parsed. Its source is a
//!   Kinesis stream, or a hidden stream that `put` appends to. `schemas` describe Parquet files, and
//!   `definitions` exports and imports both.
//! - **Requests** are `operations`, which check `access` and make `changes`. Operators also manage
//!   `error_records`, `replay` the source, acknowledge `losses`, and end a `pause`.
//! - **The `delivery`** runs on the leader, and reports its `status`. What is sent, and how, is the job
//!   of the crate `isthmus_firehose`.

mod access;
mod catalog;
mod changes;
mod definition;
pub(crate) mod definitions;
mod delivery;
mod error_records;
mod management;
mod missing;
mod operations;
mod parameters;
mod pause;
mod put;
mod replay;
pub(crate) mod schemas;
mod status;

use std::sync::Arc;

use isthmus_broker::{Broker, Client, Unrestricted};
use isthmus_firehose::{Invalid, Sinks};
use isthmus_model::{CommandError, SettingKey};
use tokio::sync::RwLock;

use self::catalog::Catalog;
pub(crate) use self::changes::renew_secrets;
pub(crate) use self::definition::Arn;
pub(crate) use self::delivery::Deliveries;
pub(crate) use self::operations::SERVICE;
pub(crate) use self::put::{may_put, put_as};
pub(crate) use self::status::statuses;
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;
use crate::kinesis::errors::invalid;

/// What the audit log and the statistics call it.
const PROTOCOL: &str = "Firehose";

/// Settings of Firehose.
pub struct FirehoseOptions {
    /// Where records may go.
    pub sinks: Sinks,
    /// The memory for running deliveries, over all delivery streams.
    pub memory_bytes: u64,
    /// The size at which an error queue pauses its delivery stream.
    pub error_queue_bytes: u64,
    /// The size of a delivery stream's undelivered direct puts at which new ones are throttled.
    pub backlog_bytes: u64,
}

/// No destination is allowed.
impl Default for FirehoseOptions {
    fn default() -> FirehoseOptions {
        FirehoseOptions {
            sinks: Sinks::default(),
            memory_bytes: 512 << 20,
            error_queue_bytes: 256 << 20,
            backlog_bytes: 1 << 30,
        }
    }
}

/// The state of Firehose on this node.
pub(crate) struct Firehose {
    sinks: Sinks,
    memory: delivery::Memory,
    error_queue_bytes: u64,
    backlog_bytes: u64,
    catalog: Catalog,
    /// Held exclusively from reading a definition until its change is committed. Deliveries share it
    /// while they store their progress, so that none writes for a deleted delivery stream.
    changing: Arc<RwLock<()>>,
}

impl Shared {
    fn firehose(&self) -> &Firehose {
        self.state()
    }
}

impl Firehose {
    pub(crate) fn new(broker: &Broker, options: FirehoseOptions) -> Firehose {
        Firehose {
            sinks: options.sinks,
            memory: delivery::Memory::new(options.memory_bytes),
            error_queue_bytes: options.error_queue_bytes,
            backlog_bytes: options.backlog_bytes,
            catalog: Catalog::new(broker.settings()),
            changing: Arc::default(),
        }
    }
}

/// The delivery streams that request encryption.
pub(crate) fn requesting_encryption(shared: &Shared) -> Vec<SettingKey> {
    let all = shared.firehose().catalog.all().into_iter();
    all.filter(|stream| stream.def.encryption.is_some()).map(|stream| stream.key.clone()).collect()
}

impl From<Invalid> for Error {
    fn from(Invalid(why): Invalid) -> Error {
        invalid(why)
    }
}

fn not_found(account: &str, name: &str) -> Error {
    Error::new(
        Code::ResourceNotFound,
        format!("Firehose {name} under account {account} not found."),
    )
    .explained(format!("delivery stream '{name}' does not exist"))
}

/// An error of Firehose in the terms of the management API.
fn command_error(error: Error) -> CommandError {
    let (code, why) = (error.code, error.into_explanation());
    match code {
        Code::ResourceNotFound => CommandError::NotFound(why),
        Code::AccessDenied => CommandError::Refused(why),
        Code::ServiceUnavailable => CommandError::NotLeader,
        _ => CommandError::Invalid(why),
    }
}

/// A session of Firehose itself. Its users' permissions are checked before it acts for them.
async fn service_client(broker: &Broker, vhost: &Arc<str>) -> Result<Client, CommandError> {
    broker.client_of_protocol(Arc::clone(vhost), Box::new(Unrestricted), PROTOCOL).await
}
