//! Plans a migration: reads another broker's configuration, and says what becomes of each item.
//!
//! A [`Plan`] has the items, and the settings and definitions for Isthmus. Each kind of source has a
//! module that fills it in. Planning changes nothing; bridges move the messages.

pub mod activemq;
mod api;
mod artemis;
pub mod aws;
mod conf;
mod elasticmq;
mod error;
mod files;
mod jms;
mod mosquitto;
mod plan;
pub mod rabbitmq;
mod source;
mod start;
pub mod to_aws;
mod wider;

pub use api::Api;
pub use error::Error;
pub use files::{Disk, Files, LiveDisk, LocalDisk, MemoryDisk, SourceFile};
pub use plan::{ForStart, Item, Origin, Outcome, Plan};
pub use source::{Kind, plan_path};
pub use start::DefaultUser;
pub use wider::WiderAccess;
