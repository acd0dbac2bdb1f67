//! The JSON form of each kind of object. A document and the management API's routes for single
//! objects use the same one.

pub mod behaviour;
pub mod binding;
pub mod exchange;
pub mod iam;
pub mod lenient;
pub mod parameter;
pub mod permission;
pub mod policy;
pub mod query;
pub mod queue;
pub mod user;
pub mod vhost;
