//! Converts the definitions of earlier releases, so that no other code needs to know their rules.
//!
//! The same conversions run on stored data, at the start of each term until the log is in format 7,
//! and on imported documents. Each one must leave its own result unchanged, and write only what
//! release 0.5 runs identically, because a member with that release can still become the leader.

mod bridges;
mod conversion;
mod delivery_streams;
mod document;
mod flags;
mod losses;
mod migration;
mod mqtt_queues;
mod notice;
mod policies;
mod queries;
mod review;
mod stored;
mod subscriptions;
mod users;

pub use conversion::Conversion;
pub use document::convert_document;
pub use flags::Flag;
pub use notice::{Action, Notice};
pub use review::{Review, Route};
pub use stored::{Upgrade, adapt_to_format};

impl Conversion {
    fn run(&mut self) {
        policies::convert(self);
        bridges::convert(self);
        queries::convert(self);
        delivery_streams::convert(self);
        subscriptions::convert(self);
        users::convert(self);
    }
}
