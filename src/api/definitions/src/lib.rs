//! Definitions: everything that operators and applications have declared, as one JSON document in
//! RabbitMQ's format (<https://www.rabbitmq.com/docs/definitions>). It includes users and their
//! password hashes.
//!
//! | to | use |
//! |---|---|
//! | parse or build a document | [`Document::parse`], [`Document::push`] |
//! | check it without a broker | [`preview`] |
//! | check it against a broker | [`Definitions::plan`] |
//! | see what it would change | [`Definitions::preview_import`], [`Definitions::policy_effects`] |
//! | import it | [`Definitions::apply`], or [`Definitions::import`] for both steps |
//! | import it for a team, or with pruning | [`Definitions::prepare_import`], [`Definitions::apply`], [`Definitions::delete`] |
//! | export | [`Definitions::export`], [`Definitions::export_vhost`] |
//! | undo a deletion | [`Definitions::restore`] |
//! | create or delete a user | [`Definitions::release_user_name`], [`Definitions::revoke_grants`] |
//!
//! An object that cannot be imported does not stop an import; it is reported as [`LeftOut`]. Only
//! [`Definitions::prepare_import`] checks all permissions, so other imports are for administrators.
//!
//! ```
//! use isthmus_definitions::{Definitions, Document, Error};
//! use serde_json::json;
//!
//! async fn migrate(file: &[u8], target: &Definitions) -> Result<(), Error> {
//!     let mut document = Document::parse(file)?;
//!     document.push("queues", json!({ "vhost": "/", "name": "migration.errors" }));
//!     let plan = target.plan(document, None).await?;
//!     if plan.left_out().is_empty() {
//!         for refused in target.apply(plan).await? {
//!             eprintln!("{}: {}", refused.described(), refused.reason);
//!         }
//!     }
//!     Ok(())
//! }
//! ```

mod apply;
mod aws;
mod check;
mod definitions;
mod diff;
mod document;
mod effects;
mod error;
mod export;
mod import;
mod left_out;
mod links;
mod lockouts;
pub mod objects;
mod ownership;
mod plan;
mod policy_refusal;
mod prepare;
mod preview;
mod prune;
mod queue_attributes;
mod redirections;
mod restore;
mod sources;
mod team;
mod unknown_fields;
mod unsupported;

pub use aws::{AwsDefinitions, AwsErrors, AwsPreviews, AwsSections, QueueName};
pub use definitions::Definitions;
pub use document::Document;
pub use effects::{PolicyChange, effective_definition};
pub use error::Error;
pub use isthmus_api::definitions::{LeftOut, LeftOutCode};
pub use isthmus_upgrade::{Action, Notice};
pub use left_out::refused;
pub use links::{FILE_USER, LinkUses, Links};
pub use ownership::{acts_as, owned_by};
pub use plan::Plan;
pub use prepare::{ImportOptions, Prepared};
pub use preview::preview;
pub use prune::{Deletion, Target};
pub use queue_attributes::retention_effect;
pub use sources::{Sources, Variables};
pub use unsupported::paused_kind;

/// The prefix of names that only the broker gives.
const RESERVED_PREFIX: &str = "amq.";
