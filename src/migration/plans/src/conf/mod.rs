//! What the planners for RabbitMQ and Mosquitto share: both read lists of keys and values.

mod entry;
mod keys;
mod listeners;
mod objects;
pub(crate) mod placeholders;
mod users;

pub(crate) use entry::{Entry, Limit, last};
pub(crate) use keys::{Group, Keys, nearest};
pub(crate) use listeners::{ClientAuth, Listeners, Tls, address, is_loopback};
pub(crate) use objects::Objects;
pub(crate) use users::{hashing, turn_guest_off, unused_name};

/// What becomes of a bridge, shovel or upstream if a broker starts from the plan.
pub(crate) const LIVE_BRIDGES: &str =
    "runs if definitions.start_bridges is set, and is paused otherwise";
