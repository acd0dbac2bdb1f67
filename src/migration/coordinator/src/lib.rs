//! Migrates a whole RabbitMQ or ActiveMQ, with one broker in charge at a time.
//!
//! The stored `stage` says which broker that is, and so whether clients are relayed, held or served.
//! A `switch` changes it: the `planner` judges a `snapshot`, and `backlogs` moves the messages. These
//! reach both brokers only through [`brokers::Brokers`], which is `live` or a `simulation`.
//! [`Coordinator`] runs them as a leader service, for the requests of `start`, `switch` and `finish`.

mod backlogs;
mod brokers;
mod coordinator;
mod finish;
mod live;
mod planner;
mod record;
#[cfg(test)]
mod simulation;
mod snapshot;
mod stage;
mod start;
mod switch;

pub use coordinator::Coordinator;
pub use isthmus_bridge::old_broker::Side;
