//! Amazon Kinesis Data Streams. The stream NAME is the super stream NAME of the account's virtual host.
//!
//! - **What is stored**: the broker has the shards; everything else is in the `attributes`, and in the
//!   settings of the `account`. `definitions` exports and imports them.
//! - **Requests** are checked by `validate`, and `lookup` finds their stream among the cached
//!   `streams` and applies IAM policies. The broker's `permissions` apply as well.
//! - **Changes** are an `edit` under the stream's lock. `reshard` computes splits and merges, and
//!   `expiry` deletes the shards that they have closed.
//! - **Puts and reads** are in `records`.

mod account;
pub(crate) mod arn;
pub(crate) mod attributes;
mod consumers;
pub(crate) mod definitions;
mod edit;
pub(crate) mod errors;
mod expiry;
mod lifecycle;
mod listing;
pub(crate) mod lookup;
pub(crate) mod management;
mod operations;
mod paging;
pub(crate) mod permissions;
mod policies;
pub(crate) mod records;
mod reshard;
mod scaling;
mod settings;
mod shard_lists;
pub(crate) mod shards;
pub(crate) mod streams;
mod tags;
pub(crate) mod validate;

use isthmus_broker::Broker;
use isthmus_model::{SettingKey, SettingKind};

use self::edit::Locks;
pub(crate) use self::expiry::ShardExpiry;
use self::listing::Listings;
pub(crate) use self::operations::SERVICE;
use self::records::Records;
use self::streams::Streams;
use crate::common::shared::Shared;

/// The state of Kinesis on this node.
pub(crate) struct Kinesis {
    pub(crate) streams: Streams,
    locks: Locks,
    listings: Listings,
    pub(crate) records: Records,
}

impl Shared {
    fn kinesis(&self) -> &Kinesis {
        self.state()
    }
}

impl Kinesis {
    pub(crate) fn new(broker: &Broker) -> Kinesis {
        Kinesis {
            streams: Streams::new(broker),
            locks: Locks::default(),
            listings: Listings::default(),
            records: Records::default(),
        }
    }
}

/// The streams that request encryption.
pub(crate) fn requesting_encryption(shared: &Shared) -> Vec<SettingKey> {
    let settings = shared.broker.settings().borrow().clone();
    let streams = settings.of_kind(SettingKind::DataStream).filter(|(_, table)| {
        attributes::from_setting::<attributes::Attributes>(Some(table)).kms_key_id.is_some()
    });
    streams.map(|(key, _)| key.clone()).collect()
}
